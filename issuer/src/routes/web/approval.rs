//! `/v1/approve/ID`: approves or denies a sudo request in the browser, under the same rules as the
//! CLI.

use askama::Template;
use axum::body::Body;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Redirect, Response};
use gatepass_api::path;
use gatepass_api::sudo::{State, SudoRequest};
use gatepass_core::audit_context::AuditContext;
use gatepass_core::flows::credential::GatewayCredential;
use gatepass_core::policy::sudo::Error;
use gatepass_core::refusal::Refusal;
use gatepass_core::token::id_token::Claims;
use gatepass_core::token::marker::MacDomain;
use gatepass_enforcement::audit::Event;
use gatepass_enforcement::gateway::CredentialSource;
use serde::{Deserialize, Serialize};

use super::browser_request::{BrowserRequest, EarlyResponse};
use super::login::{LoginGoal, access_denied, link_to_login, safe_redirect_path, unavailable};
use crate::routes::page::{Link, html_page};
use crate::routes::sudo::SudoHandler;

/// A hidden form field, protected by a MAC, which proves that the sudo request was displayed to
/// this browser session. The value appears only in the approval page. The dashboard's scripts share
/// that page's origin but cannot read it, so they cannot submit the form.
#[derive(Deserialize, Serialize)]
struct ApprovalForm {
    session: String,
    id: String,
    nonce: String,
}

#[derive(Template)]
#[template(path = "approval.html")]
struct ApprovalPage<'a> {
    cluster: &'a str,
    viewer: &'a str,
    path: &'a str,
    request: &'a SudoRequest,
    next_step: NextStep,
}

/// What the viewer can do about a request.
enum NextStep {
    SendLink,
    WaitForOthers,
    Decide {
        /// An [`ApprovalForm`] with its MAC.
        signed_form: String,
        has_invalid_approval: bool,
    },
    Granted {
        until: String,
    },
    Closed,
}

pub(super) async fn show(
    browser: BrowserRequest,
    Path(id): Path<String>,
) -> Result<Response, EarlyResponse> {
    let credential = browser.require_login()?;
    let mut audit_context = AuditContext::default();
    let page = render_page(&browser, &credential, id.clone(), &mut audit_context).await;

    page.map_err(|refusal| {
        let is_unknown = matches!(refusal, Refusal::Sudo(Error::NotFound));
        let (status, message) = audit_refusal(&browser, &audit_context, refusal);
        let path = request_path(&id);
        let page = if is_unknown {
            EarlyResponse::new(status, "Role request not found", message)
        } else if status.is_server_error() {
            unavailable(status, message, &path)
        } else {
            access_denied(status, message, &path)
        };
        page.with_viewer(&browser, &path)
    })
}

async fn render_page(
    browser: &BrowserRequest,
    credential: &GatewayCredential,
    id: String,
    audit_context: &mut AuditContext,
) -> Result<Response, Refusal> {
    let sudo = sudo_handler(browser, credential, None, audit_context)?;
    let cluster = browser.cluster();
    let stored_request = browser.app.sudo_requests.get(&id, cluster).await?.request;
    if !sudo.participant.can_view(&stored_request) {
        return Err(Error::NotAnApprover.into());
    }

    let request = sudo.to_api(&stored_request)?;
    let viewer = &credential.identity().username;
    let has_valid_approval = request.approved_by.contains(viewer);
    let next_step = match request.state {
        State::Waiting if request.terms.user == *viewer => NextStep::SendLink,
        // A waiting request can already have enough approvals, if a configuration change lowered
        // the required number. In that case, fall through to the form, because the request is
        // granted only when someone approves it again.
        State::Waiting if has_valid_approval && request.approved_by.len() < request.needed => {
            NextStep::WaitForOthers
        }
        State::Waiting => {
            let form = ApprovalForm {
                session: credential.session_id().to_owned(),
                id,
                nonce: stored_request.nonce(),
            };
            NextStep::Decide {
                signed_form: cluster.encode_with_mac(MacDomain::ApprovalForm, &form),
                has_invalid_approval: stored_request.was_approved_by(viewer) && !has_valid_approval,
            }
        }
        State::Granted => NextStep::Granted {
            until: request.until.clone().unwrap_or_default(),
        },
        _ => NextStep::Closed,
    };

    let page = ApprovalPage {
        cluster: &cluster.name,
        viewer,
        path: &request_path(&request.id),
        request: &request,
        next_step,
    };
    Ok(html_page("Role request", &page))
}

/// Handles the approval form. *Deny* takes effect immediately. *Approve* starts a new login, whose
/// nonce is bound to the request that the page displayed.
pub(super) async fn submit(
    mut browser: BrowserRequest,
    Path(shown_id): Path<String>,
    body: Body,
) -> Result<Response, EarlyResponse> {
    browser.read_form(body).await?;
    // A login would return to the page, and drop the decision without a word.
    let authentication = browser.authenticate(CredentialSource::Cookie);
    if authentication.is_err_and(|refusal| refusal.status == StatusCode::UNAUTHORIZED) {
        return Err(login_expired(&shown_id));
    }
    let credential = browser.require_login()?;
    let mut audit_context = AuditContext::default();
    let form = browser
        .cluster()
        .decode_with_mac::<ApprovalForm>(MacDomain::ApprovalForm, &browser.field("shown"));

    let Some(ApprovalForm { id, nonce, .. }) =
        form.filter(|form| form.session == credential.session_id())
    else {
        let message = "this form is not valid for your current login";
        return Err(unchanged(StatusCode::FORBIDDEN, message, &shown_id));
    };

    let sudo = sudo_handler(&browser, &credential, None, &mut audit_context)
        .map_err(|refusal| refuse(&browser, &audit_context, refusal, &shown_id))?;
    let result = match browser.field("agree").as_str() {
        // Without a confirming ID token, `approve` records no approval. It returns the parameters
        // for the login that confirms it.
        "yes" => sudo.approve(&id, &mut audit_context).await.map(|request| {
            browser.begin_login(LoginGoal::Approval(id), request.login, Some(nonce))
        }),
        _ => match sudo.deny(&id, &mut audit_context).await {
            // A double click sends the form twice, and the browser shows only the second response.
            Err(refusal) if !has_denied(&browser, &sudo, &credential, &id).await => Err(refusal),
            _ => Ok(Ok(redirect_to_request(&id))),
        },
    };
    result.map_err(|refusal| refuse(&browser, &audit_context, refusal, &shown_id))?
}

async fn has_denied(
    browser: &BrowserRequest,
    sudo: &SudoHandler<'_>,
    viewer: &GatewayCredential,
    id: &str,
) -> bool {
    let stored = browser.app.sudo_requests.get(id, browser.cluster()).await;
    let request = stored.ok().and_then(|it| sudo.to_api(&it.request).ok());
    request.is_some_and(|it| it.denied_by.as_ref() == Some(&viewer.identity().username))
}

/// Completes an approval with the ID token from the login that `submit` started.
pub(super) async fn confirm(
    browser: &BrowserRequest,
    id: &str,
    token: Claims,
    mut audit_context: AuditContext,
) -> Result<Response, EarlyResponse> {
    let Ok(credential) = browser.authenticate(CredentialSource::Cookie) else {
        return Err(login_expired(id));
    };
    let approval = async {
        sudo_handler(browser, &credential, Some(token), &mut audit_context)?
            .approve(id, &mut audit_context)
            .await
    };
    approval
        .await
        .map_err(|refusal| refuse(browser, &audit_context, refusal, id))?;
    Ok(redirect_to_request(id))
}

fn sudo_handler<'a>(
    browser: &'a BrowserRequest,
    credential: &GatewayCredential,
    confirmation: Option<Claims>,
    audit_context: &mut AuditContext,
) -> Result<SudoHandler<'a>, Refusal> {
    let BrowserRequest { app, context, .. } = browser;
    let participant = browser.cluster().browser_sudo_participant(
        credential,
        confirmation,
        &app.revocations,
        browser.now(),
        audit_context,
    )?;
    Ok(SudoHandler {
        app,
        context,
        participant,
    })
}

/// The page for an approval or a denial that has failed.
fn refuse(
    browser: &BrowserRequest,
    audit_context: &AuditContext,
    refusal: Refusal,
    id: &str,
) -> EarlyResponse {
    let (status, message) = audit_refusal(browser, audit_context, refusal);
    // The API server may have stored the decision before it failed.
    if status.is_server_error() {
        return unavailable(status, message, &request_path(id));
    }
    unchanged(status, &message, id).with_viewer(browser, &request_path(id))
}

/// Records a refusal, and returns its status and its message for a browser.
fn audit_refusal(
    browser: &BrowserRequest,
    audit_context: &AuditContext,
    refusal: Refusal,
) -> (StatusCode, String) {
    let BrowserRequest { app, context, .. } = browser;
    let is_unknown = matches!(refusal, Refusal::Sudo(Error::NotFound));
    let problem = context.refuse(app, Event::SudoRefused, audit_context, refusal);

    // The refusal's own advice is for the command line.
    if is_unknown {
        let message = "this link does not lead to a role request in this cluster. The link may be \
            incomplete or too old, so ask the requester to send a new one";
        return (StatusCode::FORBIDDEN, message.into());
    }
    let message = problem.client_message();
    (problem.into_response().status(), message)
}

fn login_expired(id: &str) -> EarlyResponse {
    let message = "your login is no longer valid, so your decision was not recorded. Return to \
        the request, and decide again";
    unchanged(StatusCode::FORBIDDEN, message, id)
}

/// The page for a confirming login that failed with this error from the identity provider.
pub(super) fn not_confirmed(id: &str, error: &str) -> EarlyResponse {
    let message = format!(
        "the login that confirms your approval was canceled or refused. The identity provider \
         said: {error}"
    );
    let links = [link_to_request(id)];
    EarlyResponse::with_links(
        StatusCode::FORBIDDEN,
        "Nothing was approved",
        message,
        links,
    )
}

fn unchanged(status: StatusCode, message: &str, id: &str) -> EarlyResponse {
    let links = [link_to_request(id), link_to_login(&request_path(id))];
    EarlyResponse::with_links(status, "No changes were made", message, links)
}

fn link_to_request(id: &str) -> Link {
    Link {
        label: "Return to the request",
        url: request_path(id),
    }
}

fn redirect_to_request(id: &str) -> Response {
    Redirect::to(&request_path(id)).into_response()
}

fn request_path(id: &str) -> String {
    safe_redirect_path(&format!("{}{id}", path::APPROVE)).to_owned()
}
