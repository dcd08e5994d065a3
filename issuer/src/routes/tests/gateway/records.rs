//! The gateway's audit records, metrics and activity list.

use super::*;

impl GatewayFixture {
    /// Returns the method, path and status of each `gateway.passed` audit record.
    async fn audited_requests(&self) -> Vec<String> {
        // Issuing a certificate waits for its audit record, which flushes all earlier records.
        self.issuer
            .exchange(&ExchangeRequest::new())
            .await
            .assert_issued();
        let records = self.issuer.audit_sink.records().into_iter();
        let forwarded_records = records.filter(|record| record["event"] == "gateway.passed");
        forwarded_records
            .map(|record| {
                format!(
                    "{} {} {}",
                    record["method"], record["path"], record["status"]
                )
                .replace('"', "")
            })
            .collect()
    }

    #[track_caller]
    pub(super) fn assert_metric(&self, line: &str) {
        let app = &self.issuer.app;
        let metrics = app.metrics.render(&app.revocations, NOW);
        assert!(
            metrics.contains(&format!("gatepass_gateway_{line}\n")),
            "{metrics}"
        );
    }
}

#[tokio::test]
async fn audits_plain_reads_only_under_sudo() {
    let fixture = GatewayFixture::new().await;
    fixture.list_pods(&[]).await;
    fixture.post(SELF_ACCESS_REVIEWS, &[], &json!({})).await;
    fixture
        .post("/api/v1/secrets", &[("x-status", "201")], &json!({}))
        .await;
    fixture
        .get_with_key("/api/v1/nodes?watch=1", Some(&fixture.key_id), &[])
        .await;
    assert_eq!(
        fixture.audited_requests().await,
        ["POST /api/v1/secrets 201", "GET /api/v1/nodes 200"]
    );
    // The latency metric counts three of the four requests. It excludes watches, which would
    // distort it.
    fixture.assert_metric("seconds_count 3");

    let (fixture, _) = sudo_fixture().await;
    let records = fixture.issuer.audit_sink.records();
    assert!(
        records
            .iter()
            .any(|record| record["event"] == "sudo.asked" && record["role"] == "debug")
    );
    assert_eq!(records.last().unwrap()["sudo"]["role"], "debug");
    fixture.list_pods(&[]).await;
    assert_eq!(fixture.audited_requests().await, ["GET /api/v1/pods 200"]);
}

#[tokio::test]
async fn counts_refusals_separately_from_failures() {
    let fixture = GatewayFixture::new().await;
    fixture.get_with_key("/api/v1/pods", None, &[]).await;
    // Let the revocation cache go stale, which makes requests fail.
    fixture
        .issuer
        .clock
        .store(NOW.add_seconds(31).to_unix(), Ordering::Relaxed);
    for _ in 0..2 {
        fixture.list_pods(&[]).await;
    }
    fixture.assert_metric(r#"requests_total{outcome="refused"} 1"#);
    fixture.assert_metric(r#"requests_total{outcome="failed"} 2"#);
}

#[tokio::test]
async fn reports_user_activity() {
    let fixture = GatewayFixture::new().await;
    let watch = fixture
        .start_request(Request::get("/api/v1/%6eodes?watch=1"), &[])
        .await;
    let session = fixture.gateway.activity().sessions.remove(0);
    assert_eq!(
        (&*session.user, &*session.by, &session.open[..]),
        ("idp:alice", "kubectl", &["/api/v1/nodes".into()][..])
    );
    assert_eq!(
        fixture.issuer.audit_sink.records()[0]["session"],
        session.session
    );
    drop(watch);
    assert_eq!(fixture.gateway.activity().sessions[0].open, [""; 0]);

    revoke_dev(&fixture.issuer.cache);
    fixture.list_pods(&[]).await;
    let activity = fixture.gateway.activity();
    assert_eq!(
        (activity.sessions.len(), &*activity.refused[0].why),
        (
            0,
            "access was revoked: team closed; log in again: kubectl gatepass login"
        )
    );
}

#[tokio::test]
async fn forgets_idle_sessions_in_background() {
    let fixture = GatewayFixture::new().await;
    fixture.list_pods(&[]).await;
    let session_count = || {
        fixture
            .issuer
            .app
            .activity
            .snapshot([].into(), |_| true)
            .sessions
            .len()
    };
    tokio::time::pause();
    for (idle_seconds, expected) in [(599, 1), (600, 0)] {
        fixture
            .issuer
            .clock
            .store(NOW.add_seconds(idle_seconds).to_unix(), Ordering::Relaxed);
        let reauthorization = Arc::clone(&fixture.gateway).reauthorize_streams();
        let _never_returns = tokio::time::timeout(Duration::from_secs(61), reauthorization).await;
        assert_eq!(session_count(), expected);
    }
}

#[tokio::test]
async fn audits_a_review_for_a_service_account_only_under_sudo() {
    let account = "system:serviceaccount:default:robot";
    let as_account = [("impersonate-user", account)];
    let fixture = GatewayFixture::with_api_routes(|_| authorizing_api_server(|_| true)).await;

    fixture
        .post(SELF_ACCESS_REVIEWS, &as_account, &json!({}))
        .await;
    assert!(fixture.audited_requests().await.is_empty());

    let (fixture, _) = with_sudo(fixture).await;
    fixture
        .post(SELF_ACCESS_REVIEWS, &as_account, &json!({}))
        .await;
    assert_eq!(
        fixture.audited_requests().await,
        [format!("POST {SELF_ACCESS_REVIEWS} 200")]
    );
    let records = fixture.issuer.audit_sink.records();
    assert!(records.iter().any(|record| record["actingAs"] == account));
}

#[tokio::test]
async fn records_each_read_of_secrets_once() {
    let fixture = GatewayFixture::new().await;
    for (path, status) in [
        ("/api/v1/namespaces/a/secrets/b", "200"),
        ("/api/v1/secrets?limit=500", "403"),
        ("/api/v1/namespaces/a/secrets?watch=1", "200"),
        ("/api/v1/namespaces/secrets/configmaps", "200"),
    ] {
        fixture
            .get_with_key(path, Some(&fixture.key_id), &[("x-status", status)])
            .await;
    }
    let (fixture, _) = with_sudo(fixture).await;
    fixture
        .get_with_key("/api/v1/secrets", Some(&fixture.key_id), &[])
        .await;

    assert_eq!(
        fixture.audited_requests().await,
        [
            "GET /api/v1/namespaces/a/secrets 200",
            "GET /api/v1/secrets 200"
        ]
    );
    let mut records = fixture.issuer.audit_sink.records();
    records.retain(|record| record["event"] == "gateway.read");
    let reads = records.iter().map(|record| {
        assert!(record["path"].is_null() && record["credentialId"].is_null());
        let read = &record["read"];
        json!([read["username"], read["path"], read["status"]])
    });
    assert_eq!(
        reads.collect::<Vec<_>>(),
        [
            json!(["idp:alice", "/api/v1/namespaces/a/secrets/b", 200]),
            json!(["idp:alice", "/api/v1/secrets", 403]),
        ]
    );
}
