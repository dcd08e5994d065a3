//! The WebSocket handshake of a recorded shell, and the requests that the gateway sends to the API
//! server before it.

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::header::{
    CONNECTION, CONTENT_LENGTH, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_EXTENSIONS,
    SEC_WEBSOCKET_PROTOCOL, UPGRADE,
};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use gatepass_core::shell::frames::PROTOCOLS;
use gatepass_core::shell::target::Shell;
use gatepass_transport::api_server::ApiServer;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use super::Caller;
use crate::gateway::open_request::is_websocket;
use crate::gateway::rejection::Rejection;
use crate::gateway::{SentRequest, headers, upstream_failure};

/// `v5.channel.k8s.io`, the WebSocket subprotocol that kubectl uses.
const V5_PROTOCOL: &str = PROTOCOLS[0];
/// The maximum size of an object in etcd, with room for its larger JSON form.
const MAX_POD_LEN: usize = 4 << 20;
const MAX_ERROR_LEN: usize = 16 << 10;

/// Returns a status above 400 if the API server would refuse the request. This is checked before
/// the recording starts, so that unauthorized users cannot fill the storage.
///
/// The request is sent without its `Upgrade` header. The API server applies authorization and
/// admission, looks up the pod, and only then responds with 400 because the header is missing.
pub(super) async fn preflight(
    api_server: &ApiServer,
    method: Method,
    uri: Uri,
    caller: &Caller<'_>,
) -> Result<StatusCode, Rejection> {
    Ok(send_as_caller(api_server, method, uri, caller)
        .await?
        .status())
}

/// Whether the container that `attach` connects to has a terminal. `false` if the user may not read
/// the pod.
pub(super) async fn has_tty(
    api_server: &ApiServer,
    shell: &Shell,
    caller: &Caller<'_>,
) -> Result<bool, Rejection> {
    let [namespace, name] = [&shell.pod.namespace, &shell.pod.name]
        .map(|part| utf8_percent_encode(part, NON_ALPHANUMERIC));
    let Ok(uri) = format!("/api/v1/namespaces/{namespace}/pods/{name}").parse() else {
        return Ok(false);
    };

    let response = send_as_caller(api_server, Method::GET, uri, caller).await?;
    let pod = to_bytes(response.into_body(), MAX_POD_LEN)
        .await
        .unwrap_or_default();
    let pod: Value = serde_json::from_slice(&pod).unwrap_or_default();

    let lists = ["containers", "initContainers", "ephemeralContainers"]
        .map(|list| pod["spec"][list].as_array());
    let mut containers = lists.into_iter().flatten().flatten();
    let container = containers.find(|container| {
        shell
            .container
            .as_ref()
            .is_none_or(|name| container["name"] == *name)
    });
    Ok(container.is_some_and(|container| container["tty"] == true))
}

async fn send_as_caller(
    api_server: &ApiServer,
    method: Method,
    uri: Uri,
    caller: &Caller<'_>,
) -> Result<Response, Rejection> {
    let mut request = Request::new(Body::empty());
    headers::rewrite(
        request.headers_mut(),
        caller.identity.clone(),
        caller.remote,
    );
    (*request.method_mut(), *request.uri_mut()) = (method, uri.clone());

    let sent = SentRequest {
        user: &caller.credential.identity().username,
        path: uri.path(),
        audit_id: None,
    };
    let response = api_server.send(request).await;
    response.map_err(|error| upstream_failure(&*error, &sent, true))
}

/// Edits a handshake to remove the subprotocols and extensions that the recorder cannot decode.
/// Returns `false` if the request is not a WebSocket handshake, or if it offers only unsupported
/// subprotocols.
pub(super) fn restrict(request: &mut Request) -> bool {
    if request.method() != Method::GET || !is_websocket(request.headers()) {
        return false;
    }

    // Drop the request body. A server that ignores it would parse its bytes as the first frames of
    // the stream, which would bypass the recorder.
    *request.body_mut() = Body::empty();
    let headers = request.headers_mut();
    headers.remove(CONTENT_LENGTH);
    headers.remove(SEC_WEBSOCKET_EXTENSIONS);
    if !headers.contains_key(SEC_WEBSOCKET_PROTOCOL) {
        return true;
    }

    let supported: Vec<_> = protocols(headers)
        .filter(|name| PROTOCOLS.contains(name))
        .collect();
    let supported = HeaderValue::try_from(supported.join(", ")).expect("protocol names are ASCII");
    let is_any_supported = !supported.is_empty();
    headers.insert(SEC_WEBSOCKET_PROTOCOL, supported);
    is_any_supported
}

/// Whether the server's response selects WebSocket without extensions, and with a subprotocol that
/// the recorder can decode.
pub(in crate::gateway) fn is_decodable(response: &HeaderMap) -> bool {
    is_websocket(response)
        && !response.contains_key(SEC_WEBSOCKET_EXTENSIONS)
        && protocols(response).all(|name| name.is_empty() || PROTOCOLS.contains(&name))
}

fn protocols(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let lists = headers.get_all(SEC_WEBSOCKET_PROTOCOL).iter();
    lists
        .flat_map(|list| list.to_str().unwrap_or("?").split(','))
        .map(str::trim)
}

/// Returns the `Sec-WebSocket-Accept` value if the client offers `v5.channel.k8s.io`.
///
/// The gateway needs this value if the kubelet refuses the handshake, for example because the
/// container is not running. The gateway then accepts the handshake itself and reports the error on
/// the status channel, as the API server does when it translates to SPDY. Otherwise kubectl would
/// retry with SPDY, and the user would see only the gateway's refusal of SPDY, not the real error.
pub(super) fn accept_key(request: &HeaderMap) -> Option<HeaderValue> {
    protocols(request).find(|name| *name == V5_PROTOCOL)?;
    headers::websocket_accept(request)
}

pub(super) fn accept(key: HeaderValue) -> Response {
    let headers = [
        (CONNECTION, "upgrade"),
        (UPGRADE, "websocket"),
        (SEC_WEBSOCKET_PROTOCOL, V5_PROTOCOL),
    ];
    (
        StatusCode::SWITCHING_PROTOCOLS,
        headers,
        [(SEC_WEBSOCKET_ACCEPT, key)],
    )
        .into_response()
}

/// Extracts the error message from a refused handshake. The API server sends a `Status` object, and
/// the kubelet sends plain text.
pub(super) async fn error_message(response: Response) -> String {
    let status = response.status();
    let body = to_bytes(response.into_body(), MAX_ERROR_LEN)
        .await
        .unwrap_or_default();
    let object = serde_json::from_slice::<Value>(&body).unwrap_or_default();
    let text = String::from_utf8_lossy(&body);
    format!(
        "{status}: {}",
        object["message"].as_str().unwrap_or(text.trim())
    )
}
