//! The `gateway.refused` audit event.

use gatepass_core::audit_context::AuditContext;
use gatepass_enforcement::audit::{Event, Record};
use tokio::sync::Notify;

use super::delegation::with_delegation;
use super::*;

impl GatewayFixture {
    async fn refusals(&self) -> Vec<Value> {
        // Waiting for one record flushes all earlier records.
        let last_record = Record {
            time: String::new(),
            event: Event::SessionEnded,
            request_id: "",
            remote: "",
            cluster: "",
            refusal: None,
            context: &AuditContext::default(),
            certificate: None,
            gateway_request: None,
        };
        self.issuer.app.audit.record(&last_record).await.unwrap();

        let mut records = self.issuer.audit_sink.records();
        records.retain(|record| record["event"] == "gateway.refused");
        records
    }

    pub(super) async fn refusal_reasons(&self) -> Vec<Value> {
        let records = self.refusals().await.into_iter();
        records
            .map(|record| record["refused"]["reason"].clone())
            .collect()
    }
}

#[tokio::test]
async fn records_what_a_program_tried_beyond_its_delegation() {
    let fixture = with_delegation(GatewayFixture::new().await).await;
    let issued = fixture.issuer.audit_sink.records().pop().unwrap();

    for request in [
        Request::get("/api/v1/namespaces/a/pods"),
        Request::delete("/api/v1/namespaces/a/pods/web?dryRun=All"),
        Request::get(gatepass_api::path::PEOPLE),
    ] {
        fixture.start_request(request, &[]).await;
    }

    assert_eq!(fixture.refusal_reasons().await, ["outside-delegation"; 2]);
    let record = fixture.refusals().await.remove(0);
    let expected = json!({
        "username": "idp:alice",
        "lentTo": "agent",
        "session": issued["session"],
        "credentialId": issued["credentialId"],
        "method": "DELETE",
        "path": "/api/v1/namespaces/a/pods/web",
        "status": 403,
        "reason": "outside-delegation",
        "message": "this access was lent to agent, read-only in namespaces a, b: it cannot read \
                    Secrets, open shells or make changes",
    });
    assert_eq!(record["refused"], expected);
    assert_eq!(record["remote"], "203.0.113.9:1234");
}

#[tokio::test]
async fn records_forbidden_reserved_and_malformed_impersonation() {
    let fixture = GatewayFixture::new().await;
    let long_name = "\u{202e}".repeat(5000);

    for header in [
        ("impersonate-user", "bob"),
        ("impersonate-user", &long_name),
        ("impersonate-user", "system:admin"),
        ("impersonate-group", "dev"),
    ] {
        fixture.list_pods(&[header]).await;
    }

    assert_eq!(fixture.refusal_reasons().await, ["impersonation-denied"; 4]);
    let records = fixture.refusals().await;
    assert_eq!(records[0]["refused"]["actingAs"], "bob");
    let line = records[1].to_string();
    assert!(line.len() < 8192 && !line.contains('\u{202e}'), "{line}");
}

#[tokio::test]
async fn names_the_reserved_group_that_was_refused() {
    let fixture = GatewayFixture::new().await;
    let headers = [
        ("impersonate-user", "bob"),
        ("impersonate-group", "system:masters"),
    ];

    fixture.list_pods(&headers).await;

    let record = fixture.refusals().await.remove(0);
    let message = record["refused"]["message"].as_str().unwrap();
    assert!(message.contains("\"system:masters\""), "{message}");
}

#[tokio::test]
async fn records_a_revocation_before_or_during_an_access_review() {
    static HAS_REVIEW: Notify = Notify::const_new();
    let never_responds = async || {
        HAS_REVIEW.notify_one();
        std::future::pending::<()>().await;
    };
    let routes = Router::new().route(SELF_ACCESS_REVIEWS, post(never_responds));
    let fixture = GatewayFixture::with_api_routes(|_| routes).await;

    tokio::join!(fixture.list_pods(&[("impersonate-user", "bob")]), async {
        HAS_REVIEW.notified().await;
        revoke_dev(&fixture.issuer.cache);
        fixture.gateway.reauthorize();
    });
    fixture.list_pods(&[]).await;

    assert_eq!(fixture.refusal_reasons().await, ["revoked"; 2]);
}

#[tokio::test]
async fn omits_anonymous_callers_outages_and_expiry() {
    let fixture = GatewayFixture::new().await;
    let forged = ("authorization", "Bearer a.b");
    assert_eq!(fixture.list_pods(&[forged]).await.0, 401);

    // The revocations are stale, and later the token has expired.
    for (seconds, status) in [(31, 503), (600, 401)] {
        fixture
            .issuer
            .clock
            .store(NOW.add_seconds(seconds).to_unix(), Ordering::Relaxed);
        assert_eq!(fixture.list_pods(&[]).await.0, status);
    }

    assert!(fixture.refusals().await.is_empty());
}

#[tokio::test]
async fn reports_how_many_refusals_of_a_flood_were_left_out() {
    let fixture = with_delegation(GatewayFixture::new().await).await;
    for _ in 0..80 {
        assert_eq!(fixture.list_pods(&[]).await.0, 403);
    }

    tokio::time::pause();
    let timers = Arc::clone(&fixture.gateway).reauthorize_streams();
    let _never_returns = tokio::time::timeout(Duration::from_secs(3), timers).await;
    tokio::time::resume();

    let records = fixture.refusals().await;
    assert_eq!(records.len(), 51);
    assert_eq!(records[50]["leftOut"], 29);
    assert_eq!(fixture.issuer.app.audit.lost.get(), 0);
}
