//! `/v1/people`: shows active users and recent refusals to any user who may list revocations. The
//! *Revoke* button creates a revocation by impersonating the logged-in user, so the API server's
//! RBAC decides whether it is allowed.

mod page;

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, UPGRADE};
use axum::http::{HeaderValue, Method, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use gatepass_api::path;
use gatepass_api::revocation::verdict::{AccountReport, Verdict};
use gatepass_api::revocation::{API_VERSION, KIND, MAX_SESSION_SECONDS, RevocationSpec, Target};
use gatepass_enforcement::gateway::{CredentialSource, Rejection};
use gatepass_escape::{argument, check_typed_name};
use gatepass_transport::upload::Upload;
use page::{ActiveUsersPage, Banner};
use serde_json::{Value, json};

use super::browser_request::{BrowserRequest, EarlyResponse};
use crate::routes::page::{Link, html_page};
use crate::routes::replicas;

const REVOCATIONS_URI: &str = "/apis/gatepass.dev/v1alpha1/revocations?limit=1";
/// The lifetime of a revocation that is not a block, the same as with `kubectl gatepass revoke`.
const REVOCATION_TTL: Duration = Duration::from_secs(MAX_SESSION_SECONDS);
const NOT_REVOKED_TITLE: &str = "Access was not revoked";

/// Returns HTML to browsers and JSON to kubectl.
pub(super) async fn show(browser: BrowserRequest) -> Result<Response, EarlyResponse> {
    if !CredentialSource::has_credential(
        &browser.context.head.headers,
        &browser.context.head.extensions,
    ) {
        return render_page(&browser, Vec::new()).await;
    }

    let response = match browser.authenticate(CredentialSource::TokenOrCertificate) {
        Ok(credential) if credential.delegation().is_some() => {
            let refusal = Rejection::outside_delegation(
                "a credential from `kubectl gatepass lend` cannot list active users",
            );
            browser
                .gateway
                .audit_refusal(&browser.context.head, &credential, &refusal);
            refusal.into_response(false)
        }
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

/// Revokes the user named in the form. The target is the user rather than one session, because a
/// new login would start another session.
pub(super) async fn revoke(
    mut browser: BrowserRequest,
    body: Body,
) -> Result<Response, EarlyResponse> {
    browser.read_form(body).await?;
    let operator = browser
        .authenticate(CredentialSource::Cookie)
        .map_err(|refusal| not_revoked(refusal.status, refusal.message))?;

    let user = browser.field("user");
    let is_typed = !browser.field("typed").is_empty();
    let user = if is_typed { user.trim() } else { &user };
    let is_block = !browser.field("block").is_empty();
    let spec = RevocationSpec {
        target: Target::User(user.into()),
        logged_in_before: None,
        block_issuance: is_block,
        reason: Some(format!("ended by {}", operator.identity().username)),
        expires_at: (!is_block).then(|| (browser.now() + REVOCATION_TTL).to_rfc3339()),
    };

    let refuse = |why| not_revoked(StatusCode::BAD_REQUEST, why);
    if user == operator.identity().username {
        let why = "you cannot revoke your own access on this page. To do so, run `kubectl gatepass \
                   revoke`";
        return Err(refuse(why.to_owned()));
    }
    if is_typed && let Err(problem) = check_typed_name(user) {
        return Err(refuse(format!(
            "{problem}. Correct it, or run `kubectl gatepass revoke --exact`"
        )));
    }
    if let Some(why) = Verdict::refusal(&spec.target) {
        return Err(refuse(why));
    }

    let revocation = json!({"apiVersion": API_VERSION, "kind": KIND, "metadata": {"generateName": "user-"}, "spec": spec});
    let response = call_revocations_api(&browser, CredentialSource::Cookie, Some(revocation)).await;
    let created = require_success(response, NOT_REVOKED_TITLE).await?;
    let name = created["metadata"]["name"].as_str().unwrap_or_default();

    let banners = match browser.app.statuses.settled_status(name).await {
        Ok(status) => verdict_banners(
            &spec,
            Verdict::new(&spec.target, &status, false),
            AccountReport::new(&spec, &status),
        ),
        Err(error) => vec![unconfirmed(user, &error)],
    };
    render_page(&browser, banners).await
}

fn not_revoked(status: StatusCode, why: impl Display) -> EarlyResponse {
    let link = Link {
        label: "Open the list again",
        url: path::PEOPLE.into(),
    };
    EarlyResponse::with_links(status, NOT_REVOKED_TITLE, why, [link])
}

/// Sends a request through the gateway as the requesting user. It creates `new_revocation`. If that
/// is `None`, it lists revocations, which callers do only to check that the user has permission to.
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
    head.extensions.remove::<Upload>();

    let request = Request::from_parts(
        head,
        new_revocation.map_or(Body::empty(), |json| json.to_string().into()),
    );
    let response = Arc::clone(&browser.gateway).forward(request, source).await;
    response.unwrap_or_else(|refusal| refusal.into_response(false))
}

/// Returns the object in a successful response. It is null if the object is large.
async fn require_success(
    response: Response,
    error_title: &'static str,
) -> Result<Value, EarlyResponse> {
    let status = response.status();
    let body = to_bytes(response.into_body(), 64 * 1024).await;
    let object: Value = serde_json::from_slice(&body.unwrap_or_default()).unwrap_or_default();
    if status.is_success() {
        return Ok(object);
    }

    let detail = object["message"].as_str().unwrap_or(status.as_str());
    let cause = match status {
        StatusCode::FORBIDDEN => {
            "this page requires permission to list revocations, and its buttons also require \
             permission to revoke access"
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
    mut banners: Vec<Banner>,
) -> Result<Response, EarlyResponse> {
    let viewer = browser.require_login()?;
    require_success(
        call_revocations_api(browser, CredentialSource::Cookie, None).await,
        "Access denied",
    )
    .await?;

    let activity =
        replicas::cluster_activity(&browser.gateway, browser.cluster(), browser.now()).await;
    for cause in &activity.missing {
        banners.push(Banner::Warning(format!(
            "An issuer replica did not respond, so its users are not listed: {cause}"
        )));
    }

    let filter = browser.field("filter");
    let page = ActiveUsersPage {
        cluster: &browser.cluster().name,
        viewer: &viewer.identity().username,
        banners,
        filter: filter.trim(),
        activity,
    };
    Ok(html_page("Active users", &page))
}

/// Tells the operator whether the user is out.
fn verdict_banners(
    spec: &RevocationSpec,
    verdict: Verdict,
    accounts: AccountReport,
) -> Vec<Banner> {
    let user = spec.target.value();
    let undo = format!(
        "To undo this, run: kubectl gatepass unrevoke --user {}",
        argument(user, "NAME")
    );

    let mut banners = match verdict {
        Verdict::Revoked => vec![Banner::Notice(format!("Revoked access for {user}. {undo}"))],
        Verdict::NotSeen(note) => vec![Banner::Warning(format!(
            "The user may still have access, because no issuer knows the name {user}. Check its \
             spelling. {note} The revocation is stored. {undo}"
        ))],
        Verdict::ProbablyMissed(others) => {
            let names: Vec<_> = others.iter().map(Target::value).collect();
            vec![Banner::Warning(format!(
                "The user may still have access as {}. Only {user} was revoked. Unless those names \
                 belong to other users, revoke them too.",
                names.join(", ")
            ))]
        }
        Verdict::Unconfirmed(why) | Verdict::Refused(why) => return vec![unconfirmed(user, &why)],
    };

    banners.extend(match accounts {
        AccountReport::Notes(notes) if notes.is_empty() => None,
        AccountReport::Notes(notes) => Some(Banner::Notice(notes.join(" "))),
        AccountReport::Warning(warning) => Some(Banner::Warning(format!("Warning: {warning}."))),
    });
    banners
}

fn unconfirmed(user: &str, why: &str) -> Banner {
    Banner::Warning(format!("{user} may still have access: {why}"))
}
