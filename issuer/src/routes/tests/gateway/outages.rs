//! What clients receive while the API server fails.

use gatepass_enforcement::testing::CapturedLog;
use gatepass_transport::api_server::{ApiServer, Repeated};

use super::*;

#[tokio::test]
async fn returns_503_if_api_server_rejects_issuer_credentials() {
    let unauthorized_routes =
        |_: &TestIssuer| Router::new().route("/version", get(async || StatusCode::UNAUTHORIZED));
    let (status, body) = GatewayFixture::with_api_routes(unauthorized_routes)
        .await
        .list_pods(&[("x-status", "401")])
        .await;
    assert_eq!(status, 503);
    assert!(
        body["message"]
            .as_str()
            .unwrap()
            .contains("the issuer's own credentials"),
        "{body}"
    );
    // A 401 from a pod, a kubelet or another API is forwarded to the client.
    let fixture = GatewayFixture::new().await;
    for path in [
        "/api/v1/namespaces/default/pods/web/proxy/admin",
        "/api/v1/namespaces/default/pods/web/log",
        "/apis/metrics.k8s.io/v1beta1/nodes",
    ] {
        let (status, body) = fixture
            .get_with_key(path, Some(&fixture.key_id), &[("x-status", "401")])
            .await;
        assert_eq!(status, 401, "{path}: {body}");
    }
}

#[tokio::test]
async fn impersonation_review_times_out() {
    let never_responds = async || {
        // From here on, the clock advances automatically to the next timer.
        tokio::time::pause();
        std::future::pending::<()>().await;
    };
    let fixture = GatewayFixture::with_api_routes(|_| {
        Router::new().route(SELF_ACCESS_REVIEWS, post(never_responds))
    })
    .await;
    let started = tokio::time::Instant::now();
    let response = fixture
        .start_request(Request::get("/api/v1/pods"), &[("impersonate-user", "bob")])
        .await;
    assert_eq!(response.status(), 503);
    assert!(response.headers().contains_key("retry-after"));
    assert!(
        started.elapsed().as_secs() < 60,
        "the gateway must time out the review"
    );
}

#[tokio::test]
async fn sends_retry_after_only_when_retry_is_safe() {
    let fixture = GatewayFixture::with_api_routes(|_| {
        let disconnects = async || -> () { panic!("the API server closes the connection") };
        let routes = Router::new().route("/api/v1/pods", get(disconnects).post(disconnects));
        routes.route(
            SELF_ACCESS_REVIEWS,
            post(async || StatusCode::INTERNAL_SERVER_ERROR),
        )
    })
    .await;
    for (method, is_retry_safe) in [("GET", true), ("POST", false)] {
        let response = fixture
            .start_request(Request::get("/api/v1/pods").method(method), &[])
            .await;
        let has_retry_after = response.headers().contains_key("retry-after");
        assert_eq!(
            (response.status().as_u16(), has_retry_after),
            (503, is_retry_safe),
            "{method}"
        );
    }
    // A failed impersonation review is an outage, not a denial.
    assert_eq!(
        fixture.list_pods(&[("impersonate-user", "bob")]).await.0,
        503
    );
}

async fn with_throttled_reviews() -> GatewayFixture {
    let routes = Router::new().route(SELF_ACCESS_REVIEWS, post(StatusCode::TOO_MANY_REQUESTS));
    GatewayFixture::with_api_routes(|_| routes).await
}

#[tokio::test]
async fn throttled_impersonation_review_is_an_outage_and_not_a_refusal() {
    let fixture = with_throttled_reviews().await;

    let (status, body) = fixture.list_pods(&[("impersonate-user", "bob")]).await;

    assert_eq!(status, 503);
    assert!(body.to_string().contains("too busy"), "{body}");
    assert!(fixture.refusal_reasons().await.is_empty());
}

#[tokio::test]
async fn client_gets_the_429_for_its_own_review() {
    let fixture = delegation::with_delegation(with_throttled_reviews().await).await;

    let (status, _) = fixture.post(SELF_ACCESS_REVIEWS, &[], &json!({})).await;

    assert_eq!(status, 429);
}

#[tokio::test]
async fn forwards_nothing_while_impersonation_is_lost() {
    let fixture = GatewayFixture::new().await;

    fixture.gateway.set_impersonation_lost(true);
    let (status, body) = fixture.list_pods(&[]).await;
    assert_eq!(status, 503);
    assert!(body.to_string().contains("Impersonate-*"), "{body}");

    fixture.gateway.set_impersonation_lost(false);
    assert_eq!(fixture.list_pods(&[]).await.0, 200);
}

#[tokio::test]
async fn logs_the_user_and_the_path_of_a_failed_request() {
    let disconnects = async || -> () { panic!("the API server closes the connection") };
    let routes = |_: &TestIssuer| Router::new().route("/api/v1/pods", get(disconnects));
    let fixture = GatewayFixture::with_api_routes(routes).await;
    let log = CapturedLog::start();

    let request = Request::get("/api/v1/pods?labelSelector=private");
    let upgrade = [("connection", "upgrade"), ("upgrade", "websocket")];
    fixture.start_request(request, &upgrade).await;

    let log = log.text();
    for part in [
        "did not respond",
        "idp:alice",
        "\"/api/v1/pods\"",
        "audit_id",
    ] {
        assert!(log.contains(part), "{log}");
    }
    assert!(!log.contains("private"), "{log}");
}

#[tokio::test]
async fn logs_the_user_and_the_audit_id_of_a_repeated_read() {
    let mut fixture = GatewayFixture::new().await;
    let api_server = ApiServer::fake(|_| {
        let response = Response::builder()
            .header("audit-id", "id-1")
            .extension(Repeated);
        response.body(Body::empty()).unwrap()
    });
    let services = fixture.issuer.app.for_gateway();
    fixture.gateway = Arc::new(Gateway::with_api_server(services, api_server, 1, None));
    let log = CapturedLog::start();

    fixture.list_pods(&[]).await;

    let log = log.text();
    for part in ["twice", "idp:alice", "/pods", "id-1"] {
        assert!(log.contains(part), "{log}");
    }
}
