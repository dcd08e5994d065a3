//! The audit webhook, `POST /v1/audit`.

use gatepass_api::revocation::{RevocationSpec, Target};
use gatepass_core::policy::revocation::ValidRevocation;
use gatepass_transport::server::ClientName;

use super::*;

const CREDENTIAL_ID: &str =
    "X509SHA256=0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

fn event(user: &str, groups: &[&str]) -> Value {
    json!({
        "level": "Metadata",
        "auditID": "0a1b",
        "stage": "ResponseComplete",
        "requestURI": "/api",
        "verb": "get",
        "user": {
            "username": user,
            "groups": groups,
            "extra": {"authentication.kubernetes.io/credential-id": [CREDENTIAL_ID]},
        },
        "sourceIPs": ["192.0.2.7"],
        "userAgent": "kubectl",
        "requestReceivedTimestamp": "2026-09-21T14:13:20.123456Z",
    })
}

fn event_list(events: &[Value]) -> String {
    json!({"kind": "EventList", "apiVersion": "audit.k8s.io/v1", "metadata": {}, "items": events})
        .to_string()
}

async fn post_as(
    issuer: &TestIssuer,
    client_name: Option<&str>,
    body: impl Into<Body>,
) -> Response {
    let mut request =
        Request::post("/v1/audit?timeout=30s").header("Content-Type", "application/json");
    if let Some(client_name) = client_name {
        request = request.extension(ClientName(client_name.into()));
    }
    let request = request.body(body.into()).unwrap();
    webhooks_router(issuer.app.clone())
        .oneshot(request)
        .await
        .unwrap()
}

async fn post_events(issuer: &TestIssuer, body: impl Into<Body>) -> StatusCode {
    post_as(issuer, Some("kube-apiserver"), body).await.status()
}

fn has_metric(issuer: &TestIssuer, line: &str) -> bool {
    let text = issuer.app.metrics.render(&issuer.app.revocations, NOW);
    text.lines().any(|metric| metric == line)
}

#[tokio::test]
async fn counts_each_finding_once() {
    let issuer = TestIssuer::new();
    let foreign_event = event("idp:mallory", &["sre", "system:authenticated"]);
    let scheduler_event = event("system:kube-scheduler", &["system:authenticated"]);
    let body = event_list(&[
        foreign_event.clone(),
        json!({"user": 7}),
        scheduler_event,
        foreign_event,
    ]);
    assert_eq!(post_events(&issuer, body.clone()).await, 200);
    assert_eq!(post_events(&issuer, body).await, 200);
    for line in [
        r#"gatepass_findings_total{finding="foreign-certificate"} 1"#,
        r#"gatepass_findings_total{finding="unexpected-group"} 0"#,
        r#"gatepass_findings_total{finding="unexpected-username"} 0"#,
        "gatepass_audit_events_total 8",
        "gatepass_audit_events_unreadable_total 2",
    ] {
        assert!(has_metric(&issuer, line), "{line}");
    }
}

#[tokio::test]
async fn stale_cache_still_flags_revoked_credentials() {
    let issuer = TestIssuer::configured(|yaml| yaml.replace("mode: best-effort", "mode: strict"));
    let spec = RevocationSpec {
        target: Target::CredentialId(CREDENTIAL_ID.into()),
        logged_in_before: None,
        block_issuance: false,
        reason: None,
        expires_at: None,
    };
    let cache = &issuer.cache;
    cache.update(|view| view.insert("r", &ValidRevocation::new(&spec, Some(NOW)).unwrap()));
    cache.mark_synced(NOW.add_seconds(-60));
    let body = event_list(&[event("system:kube-scheduler", &["system:authenticated"])]);
    assert_eq!(post_events(&issuer, body).await, 200);
    assert!(has_metric(
        &issuer,
        r#"gatepass_findings_total{finding="known-bad-credential"} 1"#
    ));
}

#[tokio::test]
async fn rejects_body_that_is_not_an_event_list() {
    let issuer = TestIssuer::new();
    for body in [
        "",
        "{",
        "[]",
        r#"{"kind":"EventList","apiVersion":"audit.k8s.io/v2","items":[]}"#,
        r#"{"kind":"SubjectAccessReview","apiVersion":"authorization.k8s.io/v1"}"#,
    ] {
        assert_eq!(post_events(&issuer, body).await, 400, "{body}");
    }
}

#[tokio::test]
async fn invalid_utf8_does_not_hide_events() {
    let issuer = TestIssuer::new();
    let body = event_list(&[
        json!({"requestObject": "PATCH"}),
        event("idp:mallory", &["system:authenticated"]),
    ]);
    let offset = body.find("PATCH").unwrap();
    let mut body = body.into_bytes();
    body[offset] = 0xff;
    assert_eq!(post_events(&issuer, body).await, 200);
    assert!(has_metric(
        &issuer,
        r#"gatepass_findings_total{finding="foreign-certificate"} 1"#
    ));
}

/// A client controls the size of its own audit events, so large events must not cause other events
/// to be lost.
#[tokio::test]
async fn limits_event_size_but_not_batch_size() {
    let event_of_length = |length: usize| json!({"requestURI": "x".repeat(length)});
    let foreign_event = event("idp:mallory", &["system:authenticated"]);
    let finding_metric = r#"gatepass_findings_total{finding="foreign-certificate"} 1"#;
    const MIB: usize = 1024 * 1024;
    let mut batch = vec![event_of_length(6 * MIB); 12];
    batch.push(foreign_event.clone());
    let issuer = TestIssuer::new();
    assert_eq!(post_events(&issuer, event_list(&batch)).await, 200);
    assert!(has_metric(&issuer, finding_metric));

    let issuer = TestIssuer::new();
    assert_eq!(
        post_events(
            &issuer,
            event_list(&[foreign_event.clone(), event_of_length(33 * MIB)])
        )
        .await,
        400
    );
    assert!(
        has_metric(&issuer, finding_metric),
        "earlier events were analyzed"
    );
}

#[tokio::test]
async fn handles_utf8_split_across_chunks() {
    let mut foreign_event = event("idp:mällory😀", &["system:authenticated"]);
    foreign_event["requestObject"] = json!("PATCH");
    let mut body = event_list(&[foreign_event]).into_bytes();
    let offset = body
        .windows(5)
        .position(|window| window == b"PATCH")
        .unwrap();
    body[offset] = 0xf0;
    for length in 1..7 {
        let issuer = TestIssuer::new();
        let chunks: Vec<_> = body
            .chunks(length)
            .map(|chunk| {
                Ok::<_, std::convert::Infallible>(axum::body::Bytes::copy_from_slice(chunk))
            })
            .collect();
        let body = Body::from_stream(futures_util::stream::iter(chunks));
        assert_eq!(post_events(&issuer, body).await, 200, "{length}");
        let finding_metric = r#"gatepass_findings_total{finding="foreign-certificate"} 1"#;
        assert!(has_metric(&issuer, finding_metric), "{length}");
    }
}

/// A body that never arrives.
struct PendingBody;

impl hyper::body::Body for PendingBody {
    type Data = axum::body::Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        self: std::pin::Pin<&mut Self>,
        _: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Result<hyper::body::Frame<Self::Data>, Self::Error>>> {
        std::task::Poll::Pending
    }
}

#[tokio::test(start_paused = true)]
async fn reads_at_most_four_bodies_concurrently() {
    let issuer = TestIssuer::new();
    let router = webhooks_router(issuer.app.clone());
    let send = |body: Body| {
        let request = Request::post("/v1/audit")
            .header("Content-Type", "application/json")
            .extension(ClientName("kube-apiserver".into()));
        router.clone().oneshot(request.body(body).unwrap())
    };
    let started = tokio::time::Instant::now();
    let stalled_requests: Vec<_> = (0..4)
        .map(|_| tokio::spawn(send(Body::new(PendingBody))))
        .collect();
    tokio::task::yield_now().await;
    let fifth_response = send(Body::from(event_list(&[]))).await.unwrap();
    assert_eq!(
        (
            fifth_response.status().as_u16(),
            started.elapsed().as_secs()
        ),
        (429, 10)
    );
    for request in stalled_requests {
        assert_eq!(request.await.unwrap().unwrap().status(), 400);
    }
    assert_eq!(started.elapsed().as_secs(), 30);
    assert_eq!(
        send(Body::from(event_list(&[]))).await.unwrap().status(),
        200
    );
}

#[tokio::test]
async fn accepts_only_configured_clients() {
    let issuer = TestIssuer::new();
    for name in [None, Some("kube-apiserver2"), Some("")] {
        let response = post_as(&issuer, name, event_list(&[])).await;
        Outcome::read(response)
            .await
            .assert_refused(403, "not_permitted");
    }
    // The main listener does not serve this path, even to the API server.
    let request = Request::post("/v1/audit").extension(ClientName("kube-apiserver".into()));
    let response = issuer.send(request.body(Body::empty()).unwrap()).await;
    Outcome::read(response)
        .await
        .assert_refused(404, "not_found");
}

#[tokio::test]
async fn notifies_only_of_first_break_glass_use() {
    let mut issuer =
        TestIssuer::configured(|yaml| yaml + "\nnotifications: {format: teams, urlFile: url}\n");
    let break_glass_event = event("break-glass:bob", &["gatepass:break-glass"]);
    let body = event_list(&[
        event("idp:mallory", &[]),
        break_glass_event.clone(),
        break_glass_event,
    ]);
    assert_eq!(post_events(&issuer, body).await, 200);
    assert_eq!(issuer.outbox.drain(), ["break_glass.used"]);
}
