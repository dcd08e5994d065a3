//! A failed upload counts as a failure of the gateway only if the client is not the cause.

use std::future::pending;
use std::io;

use axum::body::Bytes;
use futures_util::{StreamExt as _, stream};

use super::*;

const CONFIG_MAPS: &str = "/api/v1/namespaces/shop/configmaps";

/// An API server that responds once it has the whole body.
async fn reading_api_server() -> GatewayFixture {
    let read = post(async |_body: Bytes| ());
    let routes = Router::new()
        .route(CONFIG_MAPS, read.clone())
        .route(SELF_ACCESS_REVIEWS, read);
    GatewayFixture::with_api_routes(|_| routes).await
}

/// A body of one byte, followed by the result of `rest`.
fn partial_body(rest: impl Future<Output = io::Result<&'static str>> + Send + 'static) -> Body {
    Body::from_stream(stream::iter([Ok("{")]).chain(stream::once(rest)))
}

fn interrupted_body() -> Body {
    partial_body(async { Err(io::ErrorKind::ConnectionReset.into()) })
}

/// Returns the status, and whether the gateway has counted a failure.
async fn upload(fixture: &GatewayFixture, path: &str, body: Body) -> (u16, bool) {
    let key = Some(fixture.key_id.as_str());
    let (status, _) = fixture
        .send_and_read(Request::post(path), key, &[], body)
        .await;

    let app = &fixture.issuer.app;
    let metrics = app.metrics.render(&app.revocations, NOW);
    let no_failure = r#"gatepass_gateway_requests_total{outcome="failed"} 0"#;
    (status, !metrics.contains(no_failure))
}

#[tokio::test]
async fn interrupted_write_is_a_bad_request() {
    let fixture = reading_api_server().await;

    let outcome = upload(&fixture, CONFIG_MAPS, interrupted_body()).await;

    assert_eq!(outcome, (400, false));
}

#[tokio::test]
async fn interrupted_review_is_a_bad_request() {
    let fixture = delegation::with_delegation(reading_api_server().await).await;

    let outcome = upload(&fixture, SELF_ACCESS_REVIEWS, interrupted_body()).await;

    assert_eq!(outcome, (400, false));
}

#[tokio::test]
async fn stalled_review_is_a_bad_request() {
    let fixture = delegation::with_delegation(reading_api_server().await).await;
    let stalled_body = partial_body(async {
        // From here on, the clock advances automatically to the next timer.
        tokio::time::pause();
        pending().await
    });

    let outcome = upload(&fixture, SELF_ACCESS_REVIEWS, stalled_body).await;

    assert_eq!(outcome, (400, false));
}

#[tokio::test]
async fn unanswered_review_is_a_failure() {
    let never_responds = async |_body: Bytes| {
        tokio::time::pause();
        pending::<()>().await;
    };
    let routes = Router::new().route(SELF_ACCESS_REVIEWS, post(never_responds));
    let fixture =
        delegation::with_delegation(GatewayFixture::with_api_routes(|_| routes).await).await;

    let outcome = upload(&fixture, SELF_ACCESS_REVIEWS, Body::from("{}")).await;

    assert_eq!(outcome, (503, true));
}

#[tokio::test]
async fn api_server_that_disconnects_during_an_upload_is_a_failure() {
    let disconnects = async || -> () { panic!("the API server closes the connection") };
    let routes = Router::new().route(CONFIG_MAPS, post(disconnects));
    let fixture = GatewayFixture::with_api_routes(|_| routes).await;

    let outcome = upload(&fixture, CONFIG_MAPS, partial_body(pending())).await;

    assert_eq!(outcome, (503, true));
}
