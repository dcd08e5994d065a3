//! The limits on connections from clients and to the API server.

use super::*;

#[tokio::test]
async fn only_short_requests_hold_dedicated_slots() {
    let fixture = GatewayFixture::new().await;
    let free_slots = || fixture.gateway.dedicated_slots.available_permits();
    let list = fixture
        .start_request(Request::get("/api/v1/pods"), &[])
        .await;
    assert_eq!(free_slots(), 63);
    list.into_body().collect().await.unwrap();
    assert_eq!(free_slots(), 64);
    let watch = fixture
        .start_request(Request::get("/api/v1/pods?watch=1"), &[])
        .await;
    assert_eq!((watch.status(), free_slots()), (StatusCode::OK, 64));
}

#[tokio::test]
async fn cleans_up_after_abandoned_upgrade() {
    let fixture = GatewayFixture::with_connection_limit(sudo::issuer(), 1, |_| Router::new()).await;
    let upgrade = [
        ("connection", "upgrade"),
        ("upgrade", "websocket"),
        ("x-status", "101"),
    ];
    assert_eq!(fixture.list_pods(&upgrade).await.0, 101);
    let app = &fixture.issuer.app;
    let metrics = app.metrics.render(&app.revocations, NOW);
    assert!(
        metrics.contains("gatepass_gateway_open_requests 0\n"),
        "{metrics}"
    );
    assert_eq!(
        fixture.list_pods(&[]).await.0,
        200,
        "the only slot was not released"
    );
}

#[tokio::test]
async fn enforces_authenticated_connection_limit() {
    let fixture = GatewayFixture::new().await;
    let authenticates = |connection: &Connection| {
        let request = Request::get("/api")
            .header("authorization", format!("Bearer {}", fixture.gateway_token));
        let request = request
            .extension(connection.clone())
            .extension(RemoteAddr("192.0.2.1:1".parse().unwrap()));
        let (head, ()) = request.body(()).unwrap().into_parts();
        fixture
            .gateway
            .authenticate(&head, CredentialSource::TokenOrCertificate)
            .is_ok()
    };
    let [excess_connection, connections @ ..] =
        [(); MAX_CONNECTIONS + 1].map(|()| connection_with_key(Some(&fixture.key_id)));
    assert!(connections.iter().chain(&connections).all(authenticates));
    assert!(!authenticates(&excess_connection));
}
