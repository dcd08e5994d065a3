//! The gateway's audit records, metrics and activity list.

use super::*;

impl GatewayFixture {
    /// Returns the method, path and status of each gateway audit record.
    async fn recorded(&self) -> Vec<String> {
        // Issuing a certificate waits for its audit record, which flushes all earlier records.
        self.issuer
            .exchange(&ExchangeRequest::new())
            .await
            .assert_issued();
        let records = self.issuer.memory.records().into_iter();
        let passed = records.filter(|record| record["event"] == "gateway.passed");
        passed
            .map(|record| {
                format!("{} {} {}", record["method"], record["path"], record["status"]).replace('"', "")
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
    let alice = GatewayFixture::new().await;
    alice.send_with_headers(&[]).await;
    alice.post(SELF_ACCESS_REVIEWS, &[], &json!({})).await;
    alice
        .post("/api/v1/secrets", &[("x-status", "201")], &json!({}))
        .await;
    alice.send("/api/v1/nodes?watch=1", Some(&alice.key), &[]).await;
    assert_eq!(
        alice.recorded().await,
        ["POST /api/v1/secrets 201", "GET /api/v1/nodes 200"]
    );
    // Watches are excluded because they would distort the latency metric.
    alice.assert_metric("seconds_count 3");

    let (alice, _) = elevated().await;
    let issued = alice.issuer.memory.records();
    assert!(
        issued
            .iter()
            .any(|record| record["event"] == "sudo.asked" && record["role"] == "debug")
    );
    assert_eq!(issued.last().unwrap()["sudo"]["role"], "debug");
    alice.send_with_headers(&[]).await;
    assert_eq!(alice.recorded().await, ["GET /api/v1/pods 200"]);
}

#[tokio::test]
async fn counts_refusals_separately_from_failures() {
    let alice = GatewayFixture::new().await;
    alice.send("/api/v1/pods", None, &[]).await;
    alice.issuer.clock.store(NOW + 31, Ordering::Relaxed);
    for _ in 0..2 {
        alice.send_with_headers(&[]).await;
    }
    alice.assert_metric(r#"requests_total{outcome="refused"} 1"#);
    alice.assert_metric(r#"requests_total{outcome="failed"} 2"#);
}

#[tokio::test]
async fn reports_user_activity() {
    let alice = GatewayFixture::new().await;
    let watch = alice.response(Request::get("/api/v1/%6eodes?watch=1"), &[]).await;
    let here = alice.gateway.activity().sessions.remove(0);
    assert_eq!(
        (&*here.user, &*here.by, &here.open[..]),
        ("idp:alice", "kubectl", &["/api/v1/nodes".into()][..])
    );
    assert_eq!(alice.issuer.memory.records()[0]["session"], here.session);
    drop(watch);
    assert_eq!(alice.gateway.activity().sessions[0].open, [""; 0]);

    revoke_dev(&alice.issuer.app.revocations);
    alice.send_with_headers(&[]).await;
    let activity = alice.gateway.activity();
    assert_eq!(
        (activity.sessions.len(), &*activity.refused[0].why),
        (0, "access was revoked: team closed")
    );
}

#[tokio::test]
async fn forgets_idle_sessions_in_background() {
    let alice = GatewayFixture::new().await;
    alice.send_with_headers(&[]).await;
    let remembered = || {
        alice
            .issuer
            .app
            .activity
            .snapshot([].into(), |_| true)
            .sessions
            .len()
    };
    tokio::time::pause();
    for (idle, expected) in [(599, 1), (600, 0)] {
        alice.issuer.clock.store(NOW + idle, Ordering::Relaxed);
        let watching = Arc::clone(&alice.gateway).reauthorize_streams();
        let _never_returns = tokio::time::timeout(Duration::from_secs(61), watching).await;
        assert_eq!(remembered(), expected);
    }
}
