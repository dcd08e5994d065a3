//! Logs a browser out, from Headlamp or with the *Log out* button of the issuer's own pages.

use std::time::Duration;

use axum::body::Body;
use axum::http::HeaderMap;
use axum::response::{IntoResponse as _, Redirect, Response};
use gatepass_core::audit_context::AuditContext;
use gatepass_enforcement::gateway::cookie;

use super::browser_request::{BrowserRequest, EarlyResponse};
use super::login::safe_redirect_path;
use crate::routes::logout::{self, VerifiedLogout};
use crate::routes::problem::Problem;

/// `POST /v1/browser-logout`: returns to the button's page, which then says how the logout went.
pub(super) async fn submit(
    mut browser: BrowserRequest,
    body: Body,
) -> Result<Response, EarlyResponse> {
    browser.browser_auth()?;
    browser.read_form(body).await?;

    let (cookies, _shown_by_next_page) = end_session(&browser).await;
    let next = browser.field("next");
    Ok((cookies, Redirect::to(safe_redirect_path(&next))).into_response())
}

/// Returns the cookies that log this browser out, even if its session could not be revoked.
pub(super) async fn end_session(browser: &BrowserRequest) -> (HeaderMap, Result<(), Problem>) {
    let result = revoke_session(browser).await;

    // If the revocation failed, set a cookie that makes the logged-out page report the failure.
    // Otherwise, delete that cookie.
    let max_age = result.is_ok().then_some(Duration::ZERO);
    let mut cookies = HeaderMap::new();
    cookie::set_token(&mut cookies, cookie::LOGGED_OUT);
    cookie::set(&mut cookies, cookie::NOT_REVOKED, "1", max_age);
    (cookies, result)
}

/// Revokes the browser's session, which invalidates any copies of the cookie and closes the
/// session's shells.
async fn revoke_session(browser: &BrowserRequest) -> Result<(), Problem> {
    let BrowserRequest { app, context, .. } = browser;
    let Some(credential) = browser.last_credential() else {
        return Ok(());
    };

    let mut audit_context = AuditContext::default();
    audit_context.add("username", &credential.identity().username);
    audit_context.add("session", credential.session_id());

    // Set `loggedInBefore` to now, not to this cookie's login time, so that the revocation also
    // covers the session's newer cookies.
    let logout = browser
        .cluster()
        .session_logout(credential.session_id().to_owned(), browser.now());
    logout::complete(app, context, audit_context, VerifiedLogout::Session(logout)).await
}
