use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use gatepass_algorithm::KeyAlgorithm;
use gatepass_transport::sync::lock;
use hyper::{Request, Response};
use kube::client::Body;
use rcgen::{CertificateParams, KeyPair, PublicKeyData as _};

use super::*;
use crate::ca::pki;
use crate::ca::signer::CaCertificate;

const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);

fn pod_ca() -> PodCa {
    let [users, pods] = ["users", "pods"]
        .map(|name| pki::generate_ca(KeyAlgorithm::DEFAULT, name, &[], NOW).unwrap());
    let user_ca = CaCertificate::from_pem(&users.pem(), NOW).unwrap();
    let key = pods.key().serialize_pem();
    PodCa::new(&pods.pem(), &key, "https://example.com", &user_ca, NOW).unwrap()
}

/// The status that the signer writes for a request with this field, or null if it writes none.
async fn written_status(field: &str, der: &[u8]) -> Value {
    let patch = Arc::new(Mutex::new(Value::Null));
    let received = Arc::clone(&patch);
    let api_server = tower::service_fn(move |request: Request<Body>| {
        let received = Arc::clone(&received);
        async move {
            let body = request.into_body().collect_bytes().await.unwrap();
            *lock(&received) = serde_json::from_slice(&body).unwrap();
            Ok::<_, Infallible>(Response::new(Body::from(body.to_vec())))
        }
    });
    let signer = PodSigner {
        ca: pod_ca(),
        client: Client::new(api_server, "default"),
        audit: AuditLog::start(tempfile::tempfile().unwrap()).unwrap().0,
        clock: Arc::new(|| NOW),
        cluster_id: "test".into(),
    };

    let request: Object = serde_json::from_value(json!({
        "metadata": {"name": "web", "namespace": "shop", "resourceVersion": "1"},
        "spec": {"serviceAccountName": "web", field: BASE64.encode(der)},
    }))
    .unwrap();
    let kind = GroupVersionKind::gvk(GROUP, "v1", "PodCertificateRequest");
    let resource = ApiResource::from_gvk(&kind);
    signer.issue(&request, &resource).await.ok();

    lock(&patch)["status"].clone()
}

#[tokio::test]
async fn denies_an_ml_dsa_key() {
    let key = KeyPair::generate_for(&rcgen::PKCS_ML_DSA_65).unwrap();
    let csr = CertificateParams::default()
        .serialize_request(&key)
        .unwrap();

    for (field, der) in [
        ("pkixPublicKey", key.subject_public_key_info()),
        ("stubPKCS10Request", csr.der().to_vec()),
    ] {
        let status = written_status(field, &der).await;

        assert_eq!(status["conditions"][0]["type"], "Denied", "{field}");
        assert_eq!(status["conditions"][0]["reason"], "UnsupportedKeyType");
        assert!(status["certificateChain"].is_null());
    }
}

#[tokio::test]
async fn issues_a_certificate_for_an_ecdsa_key() {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).unwrap();

    let status = written_status("pkixPublicKey", &key.subject_public_key_info()).await;

    assert_eq!(status["conditions"][0]["type"], "Issued");
    assert!(status["certificateChain"].is_string());
}

#[tokio::test]
async fn leaves_a_request_pending_after_any_other_error() {
    assert!(written_status("pkixPublicKey", b"no key").await.is_null());
}
