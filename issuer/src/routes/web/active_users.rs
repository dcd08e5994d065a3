//! `/v1/people`: shows active users and recent refusals to any user who may list revocations. The *Revoke* button creates a revocation by
//! impersonating the logged-in user, so the API server's RBAC decides whether it is allowed.

mod tables;

use std::sync::Arc;

use axum::Json;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, UPGRADE};
use axum::http::{HeaderValue, Method, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use gatepass_api::page::text;
use gatepass_api::revocation::{API_VERSION, KIND, Target};
use gatepass_break_glass::certificate::USER_PREFIX;
use gatepass_core::encoding::timestamp::rfc3339;
use gatepass_escape::argument;
use serde_json::{Value, json};

use super::browser_request::{BrowserRequest, EarlyResponse};
use crate::gateway::{CredentialSource, Rejection};
use crate::routes::page::html_page;
use crate::routes::replicas;
pub(super) use tables::format_minute;

const REVOCATIONS_URI: &str = "/apis/gatepass.dev/v1alpha1/revocations?limit=1";
/// Lifetime of a revocation in seconds, the same as with `kubectl gatepass revoke`.
const REVOCATION_TTL: i64 = 30 * 24 * 3600;
const NOT_REVOKED_TITLE: &str = "Access was not revoked";
const LINK_TO_LIST: &str = r#"<a class="button" href="/v1/people">Open the list again</a>"#;

/// Returns HTML to browsers and JSON to kubectl.
pub(super) async fn show(browser: BrowserRequest) -> Result<Response, EarlyResponse> {
    if !CredentialSource::has_credential(&browser.context.head.headers, &browser.context.head.extensions) {
        return render_page(&browser, None).await;
    }
    let response = match browser.authenticate(CredentialSource::TokenOrCertificate) {
        Ok(credential) if credential.delegation().is_some() => Rejection::forbidden(
            "Gatepass: a credential from `kubectl gatepass lend` cannot list active users",
        )
        .into_response(false),
        Ok(_) => call_revocations_api(&browser, CredentialSource::TokenOrCertificate, None).await,
        Err(refusal) => refusal.into_response(false),
    };
    if !response.status().is_success() {
        return Ok(response);
    }
    Ok(
        Json(replicas::cluster_activity(&browser.gateway, browser.cluster(), browser.now()).await)
            .into_response(),
    )
}

/// Revokes the user named in the form. The target is the user rather than one session, because a new login would start another session.
pub(super) async fn revoke(mut browser: BrowserRequest, body: Body) -> Result<Response, EarlyResponse> {
    browser.read_form(body).await?;
    let operator = browser
        .authenticate(CredentialSource::Cookie)
        .map_err(|refusal| {
            EarlyResponse::with_links(refusal.status, NOT_REVOKED_TITLE, refusal.message, LINK_TO_LIST)
        })?;
    let (user, block_issuance) = (browser.field("user"), !browser.field("block").is_empty());
    let user = if is_username_typed(&browser) {
        user.trim()
    } else {
        &user
    };
    if let Some(reason) = revocation_error(user, &operator.identity.username) {
        return Err(EarlyResponse::with_links(
            StatusCode::BAD_REQUEST,
            NOT_REVOKED_TITLE,
            reason,
            LINK_TO_LIST,
        ));
    }
    let revocation = json!({
        "apiVersion": API_VERSION, "kind": KIND, "metadata": {"generateName": "user-"},
        "spec": {
            "target": {"user": user}, "blockIssuance": block_issuance, "reason": format!("ended by {}", operator.identity.username),
            "expiresAt": rfc3339(browser.now() + REVOCATION_TTL),
        },
    });
    require_success(
        call_revocations_api(&browser, CredentialSource::Cookie, Some(revocation)).await,
        NOT_REVOKED_TITLE,
    )
    .await?;
    render_page(&browser, Some(user)).await
}

/// Returns an error message if revoking `user` would be invalid, have no effect, or lock the operator out.
fn revocation_error(user: &str, operator: &str) -> Option<String> {
    if user == operator {
        Some("you cannot revoke your own access on this page. To do so, run `kubectl gatepass revoke`".into())
    } else if user.starts_with(USER_PREFIX) {
        Some(
            "break-glass access cannot be revoked by username. Run `kubectl gatepass revoke --credential-id ID` with the \
             certificate's ID, which the list of active users shows"
                .into(),
        )
    } else {
        Target::User(user.into())
            .check()
            .err()
            .map(|error| error.to_string())
    }
}

/// Sends a request through the gateway as the requesting user. It creates `new_revocation`. If that is `None`, it lists revocations, which
/// callers do only to check that the user has permission to.
async fn call_revocations_api(
    browser: &BrowserRequest,
    source: CredentialSource,
    new_revocation: Option<Value>,
) -> Response {
    let mut head = browser.context.head.clone();
    (head.method, head.uri) = (
        if new_revocation.is_some() {
            Method::POST
        } else {
            Method::GET
        },
        Uri::from_static(REVOCATIONS_URI),
    );
    for name in [ACCEPT, ACCEPT_ENCODING, CONTENT_LENGTH, UPGRADE] {
        head.headers.remove(name);
    }
    head.headers
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    let request = Request::from_parts(
        head,
        new_revocation.map_or(Body::empty(), |json| json.to_string().into()),
    );
    let response = Arc::clone(&browser.gateway).forward(request, source).await;
    response.unwrap_or_else(|refusal| refusal.into_response(false))
}

async fn require_success(response: Response, error_title: &str) -> Result<(), EarlyResponse> {
    let (status, body) = (response.status(), to_bytes(response.into_body(), 64 * 1024).await);
    if status.is_success() {
        return Ok(());
    }
    let status_object: Value = serde_json::from_slice(&body.unwrap_or_default()).unwrap_or_default();
    let detail = status_object["message"].as_str().unwrap_or(status.as_str());
    let cause = match status {
        StatusCode::FORBIDDEN => {
            "this page requires permission to list revocations, and its buttons also require permission to revoke access"
        }
        _ => "the request to the API server failed",
    };
    Err(EarlyResponse::new(
        status,
        error_title,
        format!("{cause}. Details: {detail}"),
    ))
}

async fn render_page(
    browser: &BrowserRequest,
    revoked_user: Option<&str>,
) -> Result<Response, EarlyResponse> {
    let viewer = browser.require_login()?;
    require_success(
        call_revocations_api(browser, CredentialSource::Cookie, None).await,
        "Access denied",
    )
    .await?;
    let mut activity = replicas::cluster_activity(&browser.gateway, browser.cluster(), browser.now()).await;
    // Hide the user who was just revoked, because the replicas may not have received the revocation yet.
    activity
        .sessions
        .retain(|entry| Some(&*entry.user) != revoked_user);
    let mut notices = revoked_user.map_or(String::new(), |user| revocation_notices(browser, user));
    for cause in &activity.missing {
        notices += &warning_html(&format!(
            "An issuer replica did not respond, so its users are not listed: {cause}"
        ));
    }
    let filter = browser.field("filter");
    let filter = filter.trim();
    let body = format!(
        include_str!("active_users.html"),
        cluster = text(&browser.cluster().name),
        viewer = text(&viewer.identity.username),
        notices = notices,
        filter = text(filter),
        sessions = tables::sessions(&activity.sessions, &viewer.identity.username, filter),
        refusals = tables::refusals(&activity.refused, filter),
    );
    Ok(html_page("Active users", &body))
}

/// Returns the HTML that confirms a revocation. It includes a warning if the operator typed an unknown name, because revoking a mistyped
/// name succeeds but leaves the intended user's access intact.
fn revocation_notices(browser: &BrowserRequest, user: &str) -> String {
    let mut notices = format!(
        r#"<p class="notice" role="status">Revoked access for {}. To undo this, run: kubectl gatepass unrevoke --user {}</p>"#,
        text(user),
        text(&argument(user, "NAME")),
    );
    let (names, target) = (&browser.app.store.issued_names, Target::User(user.into()));
    if is_username_typed(browser) && !names.contains(&target) {
        let details = names.unknown_name_warning(&target, browser.now());
        notices += &warning_html(&format!(
            "Check the username's spelling and prefix, because the issuer replica that served this page has no record of it. {details}"
        ));
    }
    notices
}

/// Whether the operator typed the username, as opposed to pressing a button in its row.
fn is_username_typed(browser: &BrowserRequest) -> bool {
    !browser.field("typed").is_empty()
}

fn warning_html(message: &str) -> String {
    format!(r#"<p class="notice warning" role="status">{}</p>"#, text(message))
}
