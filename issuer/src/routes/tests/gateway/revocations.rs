//! Revoked users, and a gateway that cannot read revocations.

use super::*;

#[tokio::test]
async fn rechecks_revocation_after_impersonation_review() {
    let fixture = GatewayFixture::with_api_routes(|issuer| {
        let cache = Arc::clone(&issuer.cache);
        let review = async move || {
            revoke_dev(&cache);
            Json(json!({"status": {"allowed": true}}))
        };
        Router::new().route(SELF_ACCESS_REVIEWS, post(review))
    })
    .await;
    let (status, body) = fixture.list_pods(&[("impersonate-user", "bob")]).await;
    assert_eq!(status, 401, "{body}");
    assert!(
        body["message"].as_str().unwrap().contains("team closed"),
        "{body}"
    );
    assert_eq!(fixture.refusal_reasons().await, ["revoked"]);
}

#[tokio::test]
async fn revocation_closes_open_request_within_a_second() {
    let (arrival_sender, mut arrival_receiver) = tokio::sync::mpsc::unbounded_channel();
    let never_responds = async move || {
        arrival_sender.send(()).unwrap();
        std::future::pending::<()>().await;
    };
    let fixture = Arc::new(
        GatewayFixture::with_api_routes(|_| {
            Router::new().route("/api/v1/pods", get(never_responds))
        })
        .await,
    );
    tokio::spawn(Arc::clone(&fixture.gateway).reauthorize_streams());
    let cache = Arc::clone(&fixture.issuer.cache);
    let request = tokio::spawn(async move { fixture.list_pods(&[]).await.0 });
    arrival_receiver.recv().await;
    // Pause time so that the result does not depend on machine load.
    tokio::time::pause();
    revoke_dev(&cache);
    let status = tokio::time::timeout(Duration::from_secs(1), request).await;
    assert_eq!(status.unwrap().unwrap(), 401);
}

#[tokio::test]
async fn denies_when_revoked_or_cache_is_stale() {
    let fixture = GatewayFixture::new().await;
    let target = revoke_dev(&fixture.issuer.cache);
    let (status, body) = fixture.list_pods(&[]).await;
    assert_eq!(
        (status, &body["message"]),
        (
            401,
            &json!(
                "Gatepass: access was revoked: team closed; log in again: kubectl gatepass login"
            )
        )
    );
    fixture
        .issuer
        .cache
        .update(|view| view.remove("dev", &target));
    // The cache was last synced at `NOW`, and the gateway trusts it for 30 s.
    fixture
        .issuer
        .clock
        .store(NOW.add_seconds(30).to_unix(), Ordering::Relaxed);
    assert_eq!(fixture.list_pods(&[]).await.0, 200);
    fixture
        .issuer
        .clock
        .store(NOW.add_seconds(31).to_unix(), Ordering::Relaxed);
    assert_eq!(fixture.list_pods(&[]).await.0, 503);
}

#[tokio::test]
async fn rejects_requests_while_watch_is_disconnected() {
    let fixture = GatewayFixture::new().await;
    let TestIssuer { clock, .. } = &fixture.issuer;
    fixture.issuer.cache.mark_disconnected("connection refused");
    clock.store(NOW.add_seconds(10).to_unix(), Ordering::Relaxed);
    assert_eq!(fixture.list_pods(&[]).await.0, 200);
    clock.store(NOW.add_seconds(11).to_unix(), Ordering::Relaxed);
    let (status, body) = fixture.list_pods(&[]).await;
    let reason = "Gatepass: the issuer cannot read revocations, so it rejects this request: \
        connection refused; contact your platform team. To repair the cluster, use break-glass \
        without --as, or an administrator's kubeconfig: docs/troubleshooting.md#the-cluster-is-sick";
    assert_eq!((status, &body["message"]), (503, &json!(reason)));
    // Simulate a reconnect with a slow list call. The cache's timestamp is still old, but the
    // gateway accepts requests again, because the new watch delivers any later revocations.
    fixture.issuer.cache.mark_synced(NOW);
    assert_eq!(fixture.list_pods(&[]).await.0, 200);
}

#[tokio::test]
async fn repeats_the_cause_of_an_outage_in_a_warning() {
    let fixture = GatewayFixture::new().await;
    let cache = &fixture.issuer.cache;
    cache.mark_disconnected("the CRD is missing");
    let now = NOW.add_seconds(11).to_unix();
    fixture.issuer.clock.store(now, Ordering::Relaxed);

    for path in ["/api", "/openapi/v3"] {
        let response = fixture.start_request(Request::get(path), &[]).await;

        assert_eq!(response.status(), 503);
        assert_eq!(response.headers()["retry-after"], "1");
        let warning = response.headers()["warning"].to_str().unwrap();
        assert!(warning.starts_with("299 - \"Gatepass: "), "{warning}");
        assert!(warning.contains("the CRD is missing"), "{warning}");
    }
}
