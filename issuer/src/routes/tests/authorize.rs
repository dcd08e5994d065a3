//! The authorization webhook, `POST /v1/authorize`.

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use gatepass_api::revocation::{RevocationSpec, Target};
use gatepass_core::policy::revocation::ValidRevocation;
use gatepass_transport::server::ClientName;

use super::*;

const CREDENTIAL_ID: &str =
    "X509SHA256=0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

fn review() -> Value {
    json!({
        "kind": "SubjectAccessReview",
        "apiVersion": "authorization.k8s.io/v1",
        "metadata": {},
        "spec": {
            "resourceAttributes": {
                "namespace": "default",
                "verb": "list",
                "version": "v1",
                "resource": "pods",
            },
            "user": "mallory",
            "groups": ["dev", "system:authenticated"],
            "extra": {"authentication.kubernetes.io/credential-id": [CREDENTIAL_ID]},
            "uid": "u-1",
        },
        "status": {"allowed": false},
    })
}

async fn send_review(
    issuer: &TestIssuer,
    client_name: Option<&str>,
    body: impl Into<Body>,
) -> Outcome {
    let mut request = Request::post("/v1/authorize?timeout=3s")
        .header("Content-Type", "application/json")
        .body(body.into())
        .unwrap();
    if let Some(client_name) = client_name {
        request
            .extensions_mut()
            .insert(ClientName(client_name.into()));
    }
    let router = webhooks_router(issuer.app.clone());
    Outcome::read(router.oneshot(request).await.unwrap()).await
}

async fn post_review(issuer: &TestIssuer, review: &Value) -> Outcome {
    send_review(issuer, Some("kube-apiserver"), review.to_string()).await
}

fn revoke(issuer: &TestIssuer, target: Target) {
    let spec = RevocationSpec {
        target,
        logged_in_before: None,
        block_issuance: false,
        reason: Some("stolen\u{202e}".into()),
        expires_at: None,
    };
    let validated = ValidRevocation::new(&spec, Some(NOW)).unwrap();
    issuer.cache.update(|view| view.insert("r", &validated));
}

#[tokio::test]
async fn denial_includes_escaped_reason() {
    let issuer = TestIssuer::new();
    let response = post_review(&issuer, &review()).await;
    assert_eq!(
        response.body,
        json!({
            "apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview",
            "status": {"allowed": false, "denied": false},
        })
    );
    for target in [
        Target::User("mallory".into()),
        Target::Uid("u-1".into()),
        Target::CredentialId(CREDENTIAL_ID.into()),
    ] {
        let issuer = TestIssuer::new();
        revoke(&issuer, target);
        let response = post_review(&issuer, &review()).await;
        assert_eq!(
            response.body["status"],
            json!({
                "allowed": false,
                "denied": true,
                "reason": "Gatepass: access was revoked: stolen\\u{202e}",
            })
        );
    }
}

#[tokio::test]
async fn tolerates_unknown_or_missing_fields() {
    let issuer = TestIssuer::new();
    revoke(&issuer, Target::User("mallory".into()));
    let mut review = review();
    review["spec"]["conditionsMode"] = json!({"new": [1, 2, {"deep": null}]});
    review["future"] = json!("x");
    assert_eq!(
        post_review(&issuer, &review).await.body["status"]["denied"],
        true
    );
    review["spec"] =
        json!({"user": "mallory", "nonResourceAttributes": {"path": "/version", "verb": "get"}});
    assert_eq!(
        post_review(&issuer, &review).await.body["status"]["denied"],
        true
    );
}

#[tokio::test]
async fn rejects_malformed_review() {
    let issuer = TestIssuer::new();
    for (member, value) in [
        ("kind", json!("TokenReview")),
        ("apiVersion", json!("authorization.k8s.io/v1beta1")),
        ("spec", json!(null)),
        ("spec", json!({"user": 7})),
    ] {
        let mut review = review();
        review[member] = value;
        post_review(&issuer, &review)
            .await
            .assert_refused(400, "malformed_request");
    }
    for body in ["", "{}", "[]", "not json"] {
        send_review(&issuer, Some("kube-apiserver"), body)
            .await
            .assert_refused(400, "malformed_request");
    }
}

#[tokio::test]
async fn accepts_only_configured_clients() {
    let issuer = TestIssuer::new();
    for name in [
        None,
        Some(""),
        Some("alice"),
        Some("kube-apiserver2"),
        Some("Kube-apiserver"),
    ] {
        send_review(&issuer, name, review().to_string())
            .await
            .assert_refused(403, "not_permitted");
    }
    let unknown_path_request = Request::get("/v1/certificates")
        .body(Body::empty())
        .unwrap();
    let router = webhooks_router(issuer.app.clone());
    Outcome::read(router.oneshot(unknown_path_request).await.unwrap())
        .await
        .assert_refused(403, "not_permitted");
}

#[tokio::test]
async fn is_not_served_on_the_user_listener() {
    let issuer = TestIssuer::new();
    let mut request = Request::post("/v1/authorize")
        .body(Body::from(review().to_string()))
        .unwrap();
    request
        .extensions_mut()
        .insert(ClientName("kube-apiserver".into()));
    Outcome::read(issuer.send(request).await)
        .await
        .assert_refused(404, "not_found");
}

#[tokio::test]
async fn fails_when_revocations_are_unknown() {
    let stale_issuer =
        TestIssuer::configured(|yaml| yaml.replace("mode: best-effort", "mode: strict"));
    stale_issuer.cache.mark_synced(NOW.add_seconds(-11));
    post_review(&stale_issuer, &review())
        .await
        .assert_refused(503, "revocation_view_stale");
    let mut unsynced_issuer = TestIssuer::new();
    unsynced_issuer.restart();
    post_review(&unsynced_issuer, &review())
        .await
        .assert_refused(503, "revocation_view_stale");
}

#[tokio::test]
async fn treats_null_as_empty_list() {
    let issuer = TestIssuer::new();
    revoke(&issuer, Target::User("mallory".into()));
    for (groups, extra) in [
        (json!(null), json!(null)),
        (json!([]), json!({"a": null, "b": []})),
        (
            json!([]),
            json!({"authentication.kubernetes.io/credential-id": null}),
        ),
    ] {
        let mut review = review();
        review["spec"]["groups"] = groups;
        review["spec"]["extra"] = extra;
        assert_eq!(
            post_review(&issuer, &review).await.body["status"]["denied"],
            true
        );
    }
}

/// Returns a review of `length` bytes for a user who is not revoked.
fn long_review(length: usize) -> String {
    let text = review().to_string();
    " ".repeat(length - text.len()) + &text
}

/// These cases share one test, because the `LONG_REVIEWS` semaphore is global and parallel tests
/// would compete for its permits.
#[tokio::test(start_paused = true)]
async fn denies_reviews_above_size_limits() {
    const MIB: usize = 1024 * 1024;
    let issuer = TestIssuer::new();
    let is_denied = async |text: &str| {
        // Delay the last chunk until all reviews have started.
        let (end_sender, end_receiver) = tokio::sync::oneshot::channel();
        let last_chunk = async {
            tokio::task::yield_now().await;
            end_sender
                .send(())
                .map(|()| String::new())
                .map_err(|()| "the receiver was dropped")
        };
        let body = stream::iter([Ok(text.to_owned())]).chain(stream::once(last_chunk));
        let response = send_review(&issuer, Some("kube-apiserver"), Body::from_stream(body)).await;
        assert!(
            end_receiver.await.is_ok(),
            "the body was not read to the end, so the API server would see a TCP reset instead of \
             the response"
        );
        response.body["status"]["denied"].as_bool().unwrap()
    };
    let (long_body, short_body) = (long_review(MIB), review().to_string());
    assert!(!is_denied(&long_body).await);
    assert!(is_denied(&long_review(MIB + 1)).await);
    assert!(is_denied(&long_review(20 * MIB)).await);
    // `LONG_REVIEWS` has 32 permits. Once they are taken, a long review is denied, but a short one
    // is still evaluated.
    let (long_denials, is_short_denied) =
        tokio::join!(biased; join_all([&*long_body; 33].map(&is_denied)), is_denied(&short_body));
    assert!(long_denials.contains(&true) && !is_short_denied);
}

#[tokio::test]
async fn certificate_with_a_probes_name_counts_as_denied() {
    let issuer = TestIssuer::new();
    let mut certificate = review();
    certificate["spec"]["user"] = "gatepass:probe:1".into();
    certificate["spec"]["groups"] = json!(["gatepass:probe"]);
    let mut probe = certificate.clone();
    probe["spec"]["extra"].take();

    for (review, count) in [(probe, 0), (certificate, 1)] {
        assert_eq!(
            post_review(&issuer, &review).await.body["status"]["denied"],
            true
        );

        let metrics = issuer.app.metrics.render(&issuer.app.revocations, NOW);
        assert!(
            metrics.contains(&format!(r#"{{decision="deny"}} {count}"#)),
            "{metrics}"
        );
    }
}

#[tokio::test]
async fn old_view_denies_logins_and_still_applies_to_other_credentials() {
    let issuer = TestIssuer::new();
    let cluster = Arc::clone(&issuer.app.config.load().cluster);
    let session = "wgpt3ylysjjcwdof44ls52t7nq-nhrfgzxfee7glty55p4hlz7qhi";
    let marker = (cluster.hmac_keys).create(
        &cluster.id,
        "mallory",
        [],
        session,
        NOW,
        NOW.add_seconds(600),
    );
    let is_denied = async |group: &str| {
        let mut review = review();
        review["spec"]["groups"] = json!([group]);
        post_review(&issuer, &review).await.body["status"]["denied"] == true
    };

    issuer.cache.mark_synced(NOW.add_seconds(-30));
    assert!(!is_denied(&marker).await);

    issuer.cache.mark_synced(NOW.add_seconds(-31));
    assert!(is_denied(&marker).await);
    assert!(!is_denied("gatepass:break-glass").await && !is_denied("dev").await);

    revoke(&issuer, Target::CredentialId(CREDENTIAL_ID.into()));
    assert!(is_denied("gatepass:break-glass").await);
}
