//! The limits on connections from clients and to the API server.

use gatepass_enforcement::testing::CapturedLog;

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

/// Asserts that 20 more requests are told to retry, that all are counted, and that 10 are logged.
async fn assert_reports_limit(
    fixture: &GatewayFixture,
    connection: &Connection,
    label: &str,
    warning: &str,
) {
    let log = CapturedLog::start();

    for _ in 0..20 {
        let response = get_on(fixture, connection).await;
        assert_eq!(response.status(), 429);
        assert_eq!(response.headers()["retry-after"], "1");
    }

    let app = &fixture.issuer.app;
    let metrics = app.metrics.render(&app.revocations, NOW);
    let sample = format!("gatepass_gateway_limited_requests_total{{limit=\"{label}\"}} 20\n");
    assert!(metrics.contains(&sample), "{metrics}");

    let log = log.text();
    let is_warning = |line: &&str| line.contains(warning) && line.contains("alice");
    assert_eq!(log.lines().filter(is_warning).count(), 10, "{log}");
}

async fn get_on(fixture: &GatewayFixture, connection: &Connection) -> Response {
    let token = format!("Bearer {}", fixture.gateway_token);
    let request = Request::get("/api/v1/pods").header("authorization", token);
    fixture
        .send_on(request, connection.clone(), Body::empty())
        .await
}

#[tokio::test]
async fn reports_the_connection_limit_and_asks_for_a_retry() {
    let fixture = GatewayFixture::with_connection_limit(sudo::issuer(), 1, |_| Router::new()).await;
    let [first, second] = [(); 2].map(|()| connection_with_key(Some(&fixture.key_id)));
    assert_eq!(get_on(&fixture, &first).await.status(), 200);

    let warning = "gateway.maxConnections";
    assert_reports_limit(&fixture, &second, "max-connections", warning).await;

    drop(first);
    assert_eq!(get_on(&fixture, &second).await.status(), 200);
}

#[tokio::test]
async fn reports_the_user_limit_and_asks_for_a_retry() {
    let routes = Router::new().route("/api/v1/pods", get(async || "{}"));
    let fixture = GatewayFixture::with_api_routes(|_| routes).await;
    let connection = connection_with_key(Some(&fixture.key_id));
    let mut unread_responses = Vec::new();
    for _ in 0..1000 {
        unread_responses.push(get_on(&fixture, &connection).await);
    }

    let warning = "its user has reached the limit";
    assert_reports_limit(&fixture, &connection, "per-user", warning).await;

    unread_responses.pop();
    assert_eq!(get_on(&fixture, &connection).await.status(), 200);
}
