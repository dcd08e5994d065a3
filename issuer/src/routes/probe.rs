//! `GET /v1/probe`: reports how a request arrived, so that clients can diagnose the proxies in
//! front of the gateway.

use axum::Json;
use axum::extract::Request;
use axum::http::header::{AUTHORIZATION, CONNECTION, SEC_WEBSOCKET_ACCEPT, UPGRADE};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response};
use gatepass_api::gateway::probe::{CLIENT_NAME, Received};
use gatepass_enforcement::gateway::websocket_accept;
use gatepass_transport::server::{ClientName, Connection};
use hyper::upgrade::OnUpgrade;

/// Accepts an upgrade request, or else describes what arrived. The request is not authenticated, so
/// the response must not echo any request header values.
pub(super) async fn probe(request: Request) -> Response {
    let headers = request.headers();
    let extensions = request.extensions();
    if extensions.get::<OnUpgrade>().is_some() {
        return switch_protocols(headers);
    }
    let mut received = Received::default();
    received.client_certificate = extensions
        .get()
        .is_some_and(|ClientName(name)| **name == *CLIENT_NAME);
    received.authorization_bytes = headers.get(AUTHORIZATION).map_or(0, HeaderValue::len);
    received.trusted_proxy = extensions.get().is_some_and(Connection::is_shared);
    Json(received).into_response()
}

/// Completes the WebSocket or SPDY handshake, because some proxies verify it. The upgraded
/// connection is not used, so it is closed after the response.
fn switch_protocols(request_headers: &HeaderMap) -> Response {
    let mut headers = HeaderMap::from_iter([(CONNECTION, HeaderValue::from_static("upgrade"))]);
    let protocol = match websocket_accept(request_headers) {
        Some(accept) => {
            headers.insert(SEC_WEBSOCKET_ACCEPT, accept);
            "websocket"
        }
        None => "SPDY/3.1",
    };
    headers.insert(UPGRADE, HeaderValue::from_static(protocol));
    (StatusCode::SWITCHING_PROTOCOLS, headers).into_response()
}
