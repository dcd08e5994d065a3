//! `/ui`: serves the files of Headlamp, a Kubernetes dashboard. Also emulates the few backend
//! endpoints that Headlamp needs, and proxies its Kubernetes API requests.

use std::sync::Arc;

use axum::Json;
use axum::extract::Request;
use axum::http::header::{
    CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, VARY,
};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{Html, IntoResponse as _, Redirect, Response};
use gatepass_core::flows::credential::GatewayCredential;
use gatepass_enforcement::gateway::{CredentialSource, Rejection};
use serde_json::{Value, json};

use super::browser_request::{BrowserRequest, EarlyResponse};
use super::logout;
use crate::config::headlamp::{Headlamp, media_type};
use crate::routes::replicas;

/// Path prefix of Kubernetes API requests.
const API_PREFIX: &str = "/ui/clusters/main";
/// A response header that makes Headlamp reload its page. The reload starts a login or shows why
/// access is denied.
const RELOAD_HEADER: [(&str, &str); 1] = [("x-reload", "reload")];
/// The response headers that are forwarded to the browser. All others are dropped, because the
/// response may come from a pod, and a header such as `Set-Cookie` would affect the issuer's whole
/// origin.
const FORWARDED_HEADERS: [&str; 9] = [
    "connection",
    "content-encoding",
    "content-length",
    "content-type",
    "retry-after",
    "sec-websocket-accept",
    "sec-websocket-extensions",
    "sec-websocket-protocol",
    "upgrade",
];

fn headlamp(browser: &BrowserRequest) -> Result<&Headlamp, EarlyResponse> {
    browser
        .context
        .config
        .web
        .headlamp
        .as_ref()
        .ok_or_else(EarlyResponse::disabled)
}

/// Serves a static file without authentication, or a Headlamp page after login.
pub(super) async fn file_or_page(browser: BrowserRequest) -> Result<Response, EarlyResponse> {
    let headlamp = headlamp(&browser)?;
    let path = browser.context.head.uri.path();
    let policy = [
        (CONTENT_SECURITY_POLICY, &*headlamp.policy),
        (REFERRER_POLICY, "same-origin"),
    ];

    if browser.header("sec-fetch-dest") == "document" || path == "/ui/" {
        browser.require_login()?;
        return Ok((policy, Html(headlamp.page.clone())).into_response());
    }

    let accepts_brotli = browser
        .header("accept-encoding")
        .split(',')
        .any(|encoding| encoding.trim() == "br");
    let compressed_file = accepts_brotli
        .then(|| headlamp.file(&format!("{path}.br")))
        .flatten();
    let encoding = compressed_file
        .is_some()
        .then_some([(CONTENT_ENCODING, "br")]);
    let Some((media_type, file)) =
        media_type(path).zip(compressed_file.or_else(|| headlamp.file(path)))
    else {
        return Ok(StatusCode::NOT_FOUND.into_response());
    };

    let headers = [
        (CONTENT_TYPE, media_type),
        (CACHE_CONTROL, "max-age=86400"),
        (VARY, "accept-encoding"),
    ];
    Ok((policy, headers, encoding, file).into_response())
}

pub(super) async fn config(browser: BrowserRequest) -> Result<Json<Value>, EarlyResponse> {
    let cluster = json!({"name": "main", "auth_type": "oidc", "meta_data": {"source": "incluster", "namespace": "", "extensions": {}}});
    headlamp(&browser)
        .map(|_| Json(json!({"clusters": [cluster], "isDynamicClusterEnabled": false})))
}

pub(super) async fn plugins(browser: BrowserRequest) -> Result<Json<Value>, EarlyResponse> {
    headlamp(&browser).map(|_| Json(json!([])))
}

/// `GET /ui/oidc`: Headlamp's *Sign in* button opens this path in a popup. It redirects to
/// Headlamp's `auth` page, which starts a login if needed and then closes the popup. The main
/// window does not reload, so its shells stay open.
pub(super) async fn sign_in(browser: BrowserRequest) -> Result<Redirect, EarlyResponse> {
    headlamp(&browser).map(|_| Redirect::to("/ui/auth?cluster=main"))
}

pub(super) async fn current_user(browser: BrowserRequest) -> Result<Json<Value>, EarlyResponse> {
    let credential = authenticate_api_call(&browser).await?;
    Ok(Json(
        json!({"username": credential.identity().username, "groups": credential.identity().groups}),
    ))
}

/// `POST …/set-token`, which Headlamp calls to log out.
pub(super) async fn log_out(browser: BrowserRequest) -> Result<Response, EarlyResponse> {
    require_same_origin_script(&browser)?;

    let (cookies, result) = logout::end_session(&browser).await;
    Ok((cookies, RELOAD_HEADER, result.map(|()| Json(json!({})))).into_response())
}

pub(super) async fn proxy_api(
    browser: BrowserRequest,
    mut request: Request,
) -> Result<Response, EarlyResponse> {
    authenticate_api_call(&browser).await?;

    let path_and_query = request
        .uri()
        .path_and_query()
        .expect("a routed request has a path");
    *request.uri_mut() = path_and_query.as_str()[API_PREFIX.len()..]
        .parse()
        .expect("a path suffix is a valid path");

    let response = Arc::clone(&browser.gateway)
        .forward(request, CredentialSource::Cookie)
        .await;
    let mut response = response.map_err(|refusal| reject(&browser, refusal, false))?;

    let forwarded_headers = response
        .headers()
        .iter()
        .filter(|(name, _)| FORWARDED_HEADERS.contains(&name.as_str()));
    let mut headers: HeaderMap = forwarded_headers
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect();
    headers.insert(
        CONTENT_SECURITY_POLICY,
        HeaderValue::from_static("sandbox; default-src 'none'"),
    );
    *response.headers_mut() = headers;
    Ok(response)
}

/// Accepts only requests from scripts on the issuer's own pages. This prevents other sites from
/// calling the API. It also prevents a browser from navigating to a page that a pod serves, which
/// would then run on the issuer's origin.
fn require_same_origin_script(browser: &BrowserRequest) -> Result<(), EarlyResponse> {
    headlamp(browser)?;
    let is_allowed = match browser.header("upgrade") {
        "" => {
            browser.header("sec-fetch-site") == "same-origin"
                && browser.header("sec-fetch-dest") == "empty"
        }
        // Not all browsers send `Sec-Fetch-*` headers in a WebSocket handshake.
        _ => browser.header("origin") == browser.cluster().url,
    };
    let refusal = || Rejection::forbidden("only the dashboard may call this endpoint");
    is_allowed
        .then_some(())
        .ok_or_else(|| reject(browser, refusal(), false))
}

async fn authenticate_api_call(
    browser: &BrowserRequest,
) -> Result<Arc<GatewayCredential>, EarlyResponse> {
    require_same_origin_script(browser)?;
    let refusal = match browser.authenticate(CredentialSource::Cookie) {
        Ok(credential) => return Ok(credential),
        Err(refusal) => refusal,
    };
    let should_reload = match refusal.status {
        StatusCode::UNAUTHORIZED => !has_shell(browser).await,
        status => status == StatusCode::FORBIDDEN,
    };
    Err(reject(browser, refusal, should_reload))
}

/// Whether the session has an open shell on any replica. If so, the page must not be reloaded,
/// because that would close the shell.
async fn has_shell(browser: &BrowserRequest) -> bool {
    let Some(credential) = browser.last_credential() else {
        return false;
    };
    let activity =
        replicas::cluster_activity(&browser.app, &browser.gateway, browser.cluster()).await;
    activity
        .sessions
        .iter()
        .any(|entry| entry.session == credential.session_id() && entry.has_shell())
}

fn reject(browser: &BrowserRequest, refusal: Rejection, should_reload: bool) -> EarlyResponse {
    browser.app.metrics.gateway_rejection(refusal.is_failure());
    EarlyResponse(Box::new(
        (
            should_reload.then_some(RELOAD_HEADER),
            refusal.into_response(false),
        )
            .into_response(),
    ))
}
