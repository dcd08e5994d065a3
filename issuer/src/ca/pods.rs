//! Signs PodCertificateRequests. The kubelet generates the key and renews the certificate, and the
//! API server checks that a request names the pod's own service account.
//!
//! Every replica signs every request, and the API server keeps the first certificate that is
//! written. A request is denied only for its key type. After any other error it stays pending,
//! because a denial is final and would prevent a retry.

mod pod_ca;

use std::time::Duration;

use data_encoding::BASE64;
use futures_util::TryStreamExt as _;
use gatepass_core::audit_context::AuditContext;
use gatepass_core::timestamp::Timestamp;
use gatepass_enforcement::audit::{AuditLog, Event, Record};
use gatepass_enforcement::clock::Clock;
use gatepass_enforcement::kubernetes::object::Object;
use gatepass_enforcement::kubernetes::resource::{ResourceClient, WatchChange};
use kube::Client;
use kube::api::{
    Api, ApiResource, DynamicObject, GroupVersionKind, ListParams, Patch, PatchParams,
    ResourceExt as _, WatchParams,
};
use kube::core::response::reason::{CONFLICT, NOT_FOUND};
pub(crate) use pod_ca::PodCa;
use serde_json::{Value, json};
use tower::BoxError;
use x509_parser::prelude::{FromDer as _, X509CertificationRequest};

const GROUP: &str = "certificates.k8s.io";
const SIGNER_NAME: &str = "gatepass.dev/service";
const TRUST_BUNDLE_NAME: &str = "gatepass.dev:service:1";
/// The certificate lifetime, which is the minimum that Kubernetes allows. It includes `BACKDATE`
/// for clock skew.
const LIFETIME: Duration = Duration::from_hours(1);
const BACKDATE: Duration = Duration::from_mins(2);
/// Seconds from `notBefore` until the kubelet renews a certificate. The remaining 40 minutes let
/// pods survive an issuer outage.
const RENEW_AFTER: Duration = Duration::from_mins(20);
/// Seconds between full lists, which also retry requests that are still pending.
const RELIST_INTERVAL: u32 = 60;
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct PodSigner {
    pub(crate) ca: PodCa,
    pub(crate) client: Client,
    pub(crate) audit: AuditLog,
    pub(crate) clock: Clock,
    pub(crate) cluster_id: String,
}

impl PodSigner {
    /// Publishes the trust bundle and signs pending requests. Never returns.
    pub(crate) async fn run(self) {
        loop {
            let iteration = tokio::time::timeout(
                2 * Duration::from_secs(RELIST_INTERVAL.into()),
                self.list_and_watch(),
            );
            if let Ok(Err(error)) = iteration.await {
                tracing::error!(%error, "failed to process PodCertificateRequests");
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }

    async fn list_and_watch(&self) -> Result<(), BoxError> {
        self.publish_trust_bundle().await?;
        let resource = self.discover_resource("PodCertificateRequest").await?;
        let requests = ResourceClient {
            api: Api::all_with(self.client.clone(), &resource),
            client: self.client.clone(),
        };

        let selector = format!("spec.signerName={SIGNER_NAME}");
        let mut pending = Vec::new();
        let version = requests
            .list(ListParams::default().fields(&selector), |request| {
                pending.extend(Some(request).filter(is_pending))
            })
            .await?;

        let issue = async |request: Object| {
            if let Err(error) = self.issue(&request, &resource).await {
                tracing::error!(%error, namespace = request.namespace(), name = request.name_any(), "failed to issue a pod certificate");
            }
        };
        for request in pending {
            issue(request).await;
        }

        let mut changes = requests
            .watch(
                &WatchParams::default()
                    .fields(&selector)
                    .timeout(RELIST_INTERVAL),
                &version,
            )
            .await?;
        while let Some(change) = changes.try_next().await? {
            if let WatchChange::Applied(request) = change
                && is_pending(&request)
            {
                issue(request).await;
            }
        }
        Ok(())
    }

    /// Finds the newest API version in which the cluster serves `kind`.
    async fn discover_resource(&self, kind: &str) -> Result<ApiResource, BoxError> {
        for version in ["v1", "v1beta1"] {
            match self
                .client
                .list_api_group_resources(&format!("{GROUP}/{version}"))
                .await
            {
                Ok(list) if list.resources.iter().any(|resource| resource.kind == kind) => {
                    return Ok(ApiResource::from_gvk(&GroupVersionKind::gvk(
                        GROUP, version, kind,
                    )));
                }
                Err(error) if version == "v1" => return Err(error.into()),
                _ => {}
            }
        }
        Err(
            format!("the cluster does not serve the {kind} API: see docs/pod-certificates.md")
                .into(),
        )
    }

    async fn publish_trust_bundle(&self) -> Result<(), BoxError> {
        let resource = self.discover_resource("ClusterTrustBundle").await?;
        let bundle = DynamicObject::new(TRUST_BUNDLE_NAME, &resource)
            .data(json!({"spec": {"signerName": SIGNER_NAME, "trustBundle": self.ca.bundle}}));
        let api = Api::<DynamicObject>::all_with(self.client.clone(), &resource);
        api.patch(
            TRUST_BUNDLE_NAME,
            &PatchParams::apply("gatepass-issuer").force(),
            &Patch::Apply(bundle),
        )
        .await?;
        Ok(())
    }

    async fn issue(&self, request: &Object, resource: &ApiResource) -> Result<(), BoxError> {
        let spec = &request.data["spec"];
        let name = request.name_any();
        let namespace = request.namespace().unwrap_or_default();
        let [service_account, pod, node] = ["serviceAccountName", "podName", "nodeName"]
            .map(|key| spec[key].as_str().unwrap_or_default());

        let now = (self.clock)();
        let not_before = now - BACKDATE;
        let signed = self.ca.sign(
            &namespace,
            service_account,
            &public_key(spec)?,
            (not_before, not_before + LIFETIME),
        );
        if signed == Err(rcgen::Error::UnsupportedSignatureAlgorithm) {
            tracing::warn!(
                namespace,
                name,
                "denied a pod certificate for an unsupported key type"
            );
            return self
                .write_status(request, resource, unsupported_key_status(now))
                .await;
        }
        let certificate = signed?;

        let mut audit_context = AuditContext::default();
        audit_context.add("namespace", &namespace);
        audit_context.add("serviceAccount", service_account);
        audit_context.add("pod", pod);
        let record = Record {
            time: now.to_rfc3339(),
            event: Event::PodCertificateIssued,
            request_id: &name,
            remote: node,
            cluster: &self.cluster_id,
            refusal: None,
            context: &audit_context,
            certificate: None,
            gateway_request: None,
        };
        self.audit.record(&record).await?;

        let status = json!({
            "conditions": [{"type": "Issued", "status": "True", "reason": "Issued", "message": "", "lastTransitionTime": now.to_rfc3339()}],
            "certificateChain": certificate,
            "notBefore": not_before.to_rfc3339(), "beginRefreshAt": (not_before + RENEW_AFTER).to_rfc3339(),
            "notAfter": (not_before + LIFETIME).to_rfc3339(),
        });
        self.write_status(request, resource, status).await
    }

    /// Also succeeds if another replica has responded first, or if the request is gone.
    async fn write_status(
        &self,
        request: &Object,
        resource: &ApiResource,
        status: Value,
    ) -> Result<(), BoxError> {
        let patch = Patch::Merge(json!({
            "metadata": {"resourceVersion": request.resource_version()},
            "status": status,
        }));
        let namespace = request.namespace().unwrap_or_default();
        let api = Api::<Object>::namespaced_with(self.client.clone(), &namespace, resource);
        match api
            .patch_status(&request.name_any(), &PatchParams::default(), &patch)
            .await
        {
            Err(kube::Error::Api(status)) if matches!(&*status.reason, CONFLICT | NOT_FOUND) => {
                Ok(())
            }
            result => Ok(result.map(drop)?),
        }
    }
}

/// Kubernetes defines this reason for a signer that does not support the pod's key type.
fn unsupported_key_status(now: Timestamp) -> Value {
    json!({"conditions": [{
        "type": "Denied",
        "status": "True",
        "reason": "UnsupportedKeyType",
        "message": "Gatepass does not support this key type: set keyType to ECDSAP256 or ECDSAP384",
        "lastTransitionTime": now.to_rfc3339(),
    }]})
}

fn is_pending(request: &Object) -> bool {
    request.data["status"]["conditions"][0].is_null()
}

/// Returns the request's SubjectPublicKeyInfo in DER. Before Kubernetes 1.36, requests carry the
/// bare key instead of a CSR.
fn public_key(spec: &Value) -> Result<Vec<u8>, BoxError> {
    let bytes = |key: &str| BASE64.decode(spec[key].as_str().unwrap_or_default().as_bytes());
    match bytes("stubPKCS10Request")?.as_slice() {
        [] => Ok(bytes("pkixPublicKey")?),
        csr => Ok(X509CertificationRequest::from_der(csr)?
            .1
            .certification_request_info
            .subject_pki
            .raw
            .to_vec()),
    }
}

#[cfg(test)]
mod tests;
