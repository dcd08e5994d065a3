//! `/v1/people`: shows active users, blocks and recent refusals to any user who may list
//! revocations. The *Revoke* button creates a revocation as the logged-in user.

mod api;
mod blocks;
mod creation;
mod filter;
mod page;
mod result;

use std::fmt::Display;
use std::time::Duration;

use api::ApiFailure;
use axum::Json;
use axum::body::Body;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Redirect, Response};
use blocks::BlockTable;
use filter::Filter;
use gatepass_api::path;
use gatepass_api::revocation::verdict::{CONFIRMATION_TIMEOUT, SETTLE_TIME, Verdict};
use gatepass_api::revocation::{MAX_SESSION_SECONDS, RevocationSpec, Target};
use gatepass_core::flows::credential::GatewayCredential;
use gatepass_enforcement::gateway::{CredentialSource, Rejection};
use gatepass_escape::check_typed_name;
use page::{ActiveUsersPage, Lists};
use result::{ActionResult, CreatedRevocation};
use tokio::time::timeout;
use url::form_urlencoded::Serializer;

use super::browser_request::{BrowserRequest, EarlyResponse};
use super::login::{access_denied, unavailable};
use crate::routes::page::{Link, html_page, sentence};
use crate::routes::replicas;

/// The lifetime of a revocation that is not a block, the same as with `kubectl gatepass revoke`.
const REVOCATION_TTL: Duration = Duration::from_secs(MAX_SESSION_SECONDS);
/// How long the page waits for the API server. It is longer than a call to a slow etcd.
const READ_TIMEOUT: Duration = Duration::from_secs(15);
const NO_RESPONSE: &str = "the API server did not respond in time";

/// Returns HTML to browsers and JSON to kubectl.
pub(super) async fn show(browser: BrowserRequest) -> Result<Response, EarlyResponse> {
    if !CredentialSource::has_credential(
        &browser.context.head.headers,
        &browser.context.head.extensions,
    ) {
        return render_page(&browser).await;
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
        Ok(_) => api::list_revocations(&browser, CredentialSource::TokenOrCertificate).await,
        Err(refusal) => refusal.into_response(false),
    };
    if !response.status().is_success() {
        return Ok(response);
    }

    Ok(
        Json(replicas::cluster_activity(&browser.app, &browser.gateway, browser.cluster()).await)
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

    let created = creation::create_once(&browser, operator.session_id(), &spec).await;
    let name = created.map_err(creation_failed)?;

    // The next page reads the status, and says so if there is none.
    let settled = browser.app.statuses.settled_status(&name);
    let _settled = timeout(CONFIRMATION_TIMEOUT + SETTLE_TIME, settled).await;

    let stored = CreatedRevocation {
        session: operator.session_id().to_owned(),
        name,
        spec,
    };
    let query = Serializer::new(String::new())
        .append_pair("filter", &browser.field("filter"))
        .append_pair(result::PARAMETER, &stored.encode(&browser))
        .finish();
    Ok(Redirect::to(&format!("{}?{query}", path::PEOPLE)).into_response())
}

fn creation_failed(ApiFailure { status, detail }: ApiFailure) -> EarlyResponse {
    if !status.is_server_error() {
        return not_revoked(
            status,
            format!("the request was refused. Details: {detail}"),
        );
    }

    let message = format!(
        "the cluster is unavailable, and may or may not have stored the revocation. Try again, or \
         run `kubectl gatepass revoke` with an administrator's kubeconfig. Details: {detail}"
    );
    let title = "The user may still have access";
    EarlyResponse::with_links(status, title, message, [link_to_list()])
}

fn not_revoked(status: StatusCode, why: impl Display) -> EarlyResponse {
    EarlyResponse::with_links(status, "Access was not revoked", why, [link_to_list()])
}

fn link_to_list() -> Link {
    Link {
        label: "Open the list again",
        url: path::PEOPLE.into(),
    }
}

async fn render_page(browser: &BrowserRequest) -> Result<Response, EarlyResponse> {
    // During an outage, the gateway admits nobody. An operator must still learn of their own action.
    let viewer = match browser.require_login() {
        Ok(viewer) => viewer,
        Err(refusal) if refusal.is_outage() => browser.last_credential().ok_or(refusal)?,
        Err(refusal) => return Err(refusal),
    };

    let filter = Filter::new(&browser.field("filter"));
    let (result, lists) = tokio::join!(read_result(browser, &viewer), read_lists(browser, &filter));
    let (status, warnings, lists) = match lists {
        Ok(lists) => (StatusCode::OK, missing_replicas(&lists), Some(lists)),
        Err(failure) if result.is_some() => {
            (failure.status, vec![sentence(&explain(&failure))], None)
        }
        Err(failure) if failure.status == StatusCode::FORBIDDEN => {
            let page = access_denied(failure.status, explain(&failure), path::PEOPLE);
            return Err(page.with_viewer(browser, path::PEOPLE));
        }
        Err(failure) => return Err(unavailable(failure.status, explain(&failure), path::PEOPLE)),
    };

    let page = ActiveUsersPage {
        cluster: &browser.cluster().name,
        viewer: &viewer.identity().username,
        result,
        warnings,
        filter,
        lists,
    };
    Ok((status, html_page("Active users", &page)).into_response())
}

async fn read_result(browser: &BrowserRequest, viewer: &GatewayCredential) -> Option<ActionResult> {
    let stored = CreatedRevocation::decode(browser, viewer.session_id())?;

    let status = timeout(READ_TIMEOUT, browser.app.statuses.status(&stored.name)).await;
    Some(stored.describe(status.unwrap_or_else(|_| Err(NO_RESPONSE.into()))))
}

/// Fails unless the gateway admits the viewer, and the API server lets them list revocations.
async fn read_lists(browser: &BrowserRequest, filter: &Filter) -> Result<Lists, ApiFailure> {
    let permissions = async {
        api::read_object(api::list_revocations(browser, CredentialSource::Cookie).await).await?;
        Ok(api::may_revoke(browser).await)
    };
    let may_revoke = timeout(READ_TIMEOUT, permissions)
        .await
        .unwrap_or_else(|_| {
            Err(ApiFailure {
                status: StatusCode::GATEWAY_TIMEOUT,
                detail: NO_RESPONSE.into(),
            })
        })?;

    let skip = browser.field(blocks::SKIP_PARAMETER).parse().unwrap_or(0);
    let accounts = browser.app.statuses.known_accounts();
    let blocks = BlockTable::new(
        &browser.app.blocks(),
        &accounts,
        filter,
        skip,
        browser.now(),
    );

    Ok(Lists {
        activity: replicas::cluster_activity(&browser.app, &browser.gateway, browser.cluster())
            .await,
        blocks,
        may_revoke,
    })
}

fn explain(ApiFailure { status, detail }: &ApiFailure) -> String {
    let cause = match *status {
        StatusCode::FORBIDDEN => {
            "this page requires permission to list revocations, and its buttons also require \
             permission to revoke access"
        }
        _ => "the active users cannot be listed while the cluster is unavailable",
    };
    format!("{cause}. Details: {detail}")
}

fn missing_replicas(lists: &Lists) -> Vec<String> {
    let warn = |cause: &String| {
        format!("An issuer replica did not respond, so its users are not listed: {cause}")
    };
    lists.activity.missing.iter().map(warn).collect()
}
