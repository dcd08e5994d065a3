//! The OIDC redirect endpoint, which completes a browser login.

use std::time::Duration;

use axum::response::{IntoResponse as _, Redirect, Response};
use gatepass_api::{Code, path};
use gatepass_core::audit_context::AuditContext;
use gatepass_core::cluster::BrowserAuth;
use gatepass_core::encoding::escape::sanitize;
use gatepass_core::flows::browser_login::BrowserLogin;
use gatepass_core::refusal::Refusal;
use gatepass_core::timestamp::Timestamp;
use gatepass_core::token::csr::VerifiedCsr;
use gatepass_core::token::id_token::Claims;
use gatepass_core::token::marker::MacDomain;
use gatepass_enforcement::audit::Event;
use gatepass_enforcement::gateway::{CredentialSource, cookie};
use gatepass_http::oauth::single_line;
use rcgen::{CertificateParams, KeyPair};

use super::approval;
use super::browser_request::{BrowserRequest, EarlyResponse};
use super::login::{
    LoginGoal, PendingLogin, access_revoked, login_failed, safe_redirect_path, with_next,
};
use crate::routes::certificates;
use crate::routes::problem::Problem;

/// `GET /v1/callback`.
pub(super) async fn complete_login(browser: BrowserRequest) -> Result<Response, EarlyResponse> {
    let auth = browser.browser_auth()?;
    let state = browser.field("state");
    let pending = cookie::get(&browser.context.head.headers, &state);
    let pending = pending.and_then(|encoded| {
        browser
            .cluster()
            .decode_with_mac::<PendingLogin>(MacDomain::BrowserLogin, encoded)
    });
    let pending = pending
        .filter(|pending| pending.begun.state == state)
        .ok_or_else(|| {
            login_failed(
                "this login has expired or was started in another browser, or this browser blocks \
                 cookies",
                "/",
            )
        })?;

    let mut response = redeem_code(&browser, auth, pending).await.into_response();
    cookie::set(response.headers_mut(), &state, "", Some(Duration::ZERO));
    Ok(response)
}

async fn redeem_code(
    browser: &BrowserRequest,
    auth: &BrowserAuth,
    PendingLogin {
        begun: flow_state,
        goal,
    }: PendingLogin,
) -> Result<Response, EarlyResponse> {
    let BrowserRequest { app, context, .. } = browser;
    let next_path = match &goal {
        LoginGoal::Page(next_path) => next_path.clone(),
        LoginGoal::Approval(id) => format!("{}{id}", path::APPROVE),
    };

    let code = browser.field("code");
    let nonce = flow_state.nonce.clone();
    if code.is_empty() {
        let detail = format!(
            "{} {}",
            browser.field("error"),
            browser.field("error_description")
        );
        let detail = sanitize(&single_line(&detail), 300).into_owned();
        return Err(match &goal {
            LoginGoal::Approval(id) => approval::not_confirmed(id, &detail),
            LoginGoal::Page(_) => login_failed(
                format!("the identity provider refused the login: {detail}"),
                &next_path,
            ),
        });
    }

    let token = browser
        .code_flow()?
        .redeem(code, flow_state)
        .await
        .map_err(|error| login_failed(error, &next_path))?;

    let refuse = |refusal: Refusal, audit_context: &AuditContext| {
        let problem = context.refuse(app, Event::CertificateRefused, audit_context, refusal);
        app.metrics.certificate_refused(&problem.code);
        refusal_page(&problem, &next_path, browser.now())
    };
    let mut audit_context = AuditContext::default();
    let token = context.verify(app, &mut audit_context, |keys, now, audit_context| {
        auth.verify(token.expose(), keys, now, audit_context)
    });
    let token = token
        .await
        .map_err(|refusal| refuse(refusal, &audit_context))?;

    if let LoginGoal::Approval(id) = goal {
        return approval::confirm(browser, &id, token, audit_context).await;
    }

    let username = auth.username(&token);
    let gateway_token = issue_gateway_token(browser, auth, token, &nonce, &audit_context).await;
    let gateway_token = gateway_token.map_err(|refusal| {
        refuse(refusal, &audit_context).with_username(username, browser, &next_path)
    })?;
    let mut response = Redirect::to(&with_next("/v1/welcome", &next_path)).into_response();
    cookie::set_token(response.headers_mut(), &gateway_token);
    Ok(response)
}

/// The page for a login that the issuer has refused.
fn refusal_page(problem: &Problem, next_path: &str, now: Timestamp) -> EarlyResponse {
    let cause = problem.client_message();
    if problem.code != Code::Revoked {
        return login_failed(cause, next_path);
    }

    let Some(login_after) = problem.login_after else {
        let advice = "Logging in again will not help, because your account is blocked in this \
            cluster. Only your platform team can restore your access";
        return access_revoked(&cause, advice, None);
    };
    let seconds = login_after.add_seconds(1).since(now).as_secs();
    let advice = format!("You can log in again in {seconds} s");
    access_revoked(&cause, &advice, Some(next_path))
}

/// Issues the token for the browser's cookie. The token is a certificate whose key is never used,
/// so the key is generated and discarded.
async fn issue_gateway_token(
    browser: &BrowserRequest,
    auth: &BrowserAuth,
    token: Claims,
    nonce: &str,
    audit_context: &AuditContext,
) -> Result<String, Refusal> {
    let BrowserRequest { app, context, .. } = browser;
    let csr = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
        .and_then(|key| CertificateParams::default().serialize_request(&key)?.pem());
    let csr = VerifiedCsr::verify(
        &csr.map_err(|error| Refusal::Internal(error.to_string()))?,
        &[],
    )?;

    let previous_credential = browser.last_credential();
    let ca_validity = context.config.signer.ca().validity();
    let login = BrowserLogin {
        token,
        nonce,
        previous: previous_credential.as_deref(),
        csr,
    };
    let approved_login = auth.decide(
        browser.cluster(),
        login,
        &app.revocations,
        ca_validity,
        browser.now(),
    )?;

    let leaf = context.config.signer.sign(&approved_login).await?;
    let receipt =
        certificates::record_issuance(app, context, &approved_login, &leaf, audit_context).await?;

    app.metrics.certificate_issued();
    Ok(leaf.to_token(&receipt))
}

/// `GET /v1/welcome`: checks that the browser stored the login cookies. Without this check, a
/// browser that rejects them would be redirected to the login forever.
pub(super) async fn check_cookies(browser: BrowserRequest) -> Result<Redirect, EarlyResponse> {
    let next_path = browser.field("next");
    match browser.authenticate(CredentialSource::Cookie) {
        Err(refusal) if refusal.status == 401 => Err(login_failed(
            "this browser did not store the login cookies. Allow cookies for this site. If you are \
             a member of hundreds of groups, the cookies may be too large for this browser, so try \
             another browser",
            &next_path,
        )),
        _ => Ok(Redirect::to(safe_redirect_path(&next_path))),
    }
}
