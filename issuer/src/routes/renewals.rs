//! Renewals of open requests, for `gateway.streams.requireRenewal`. A client presents its newest
//! token to any replica, which forwards it to the others. Each replica verifies the token itself,
//! so none has to trust another.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue};
use axum::{Extension, Json};
use gatepass_api::Code;
use gatepass_api::gateway::renewal::{
    INTERMEDIATE_SESSIONS_HEADER, RenewalRequest, RenewalResponse,
};
use gatepass_api::revocation::is_session_id;
use gatepass_core::flows::credential::{AccessDenied, CredentialError, is_handover_revoked};
use gatepass_enforcement::gateway::Gateway;

use super::problem::Problem;
use super::request_context::RequestContext;
use crate::app::App;
use crate::peers::{self, REPLICA_ID, Responses};

/// Applies a renewal only to the replica that receives it.
pub(super) const LOCAL_PATH: &str = "/v1/renewals/here";
/// Twice as many as the plugin remembers.
const MAX_INTERMEDIATE_SESSIONS: usize = 64;
const MEDIA_TYPE: &str = "application/json";

/// `POST /v1/renewals`.
pub(super) async fn renew_everywhere(
    State(app): State<Arc<App>>,
    Extension(gateway): Extension<Arc<Gateway>>,
    request: Request,
) -> Result<Json<RenewalResponse>, Problem> {
    let context = RequestContext::read(&app, request, MEDIA_TYPE).await?;
    let Applied {
        request,
        intermediate_sessions,
        mut response,
        overdue,
    } = apply(&app, &gateway, &context)?;
    let config = Arc::clone(&context.config);

    // Forward the request without any padding that the client has added.
    drop(context);
    let mut forwarded = peers::post(LOCAL_PATH, &request);
    if !intermediate_sessions.is_empty() {
        let list = HeaderValue::try_from(intermediate_sessions.join(","));
        let list = list.expect("session IDs are ASCII");
        forwarded
            .headers_mut()
            .insert(INTERMEDIATE_SESSIONS_HEADER, list);
    }
    let calls = config.peers.call_all(&config.cluster.replicas, &forwarded);
    let Responses::<usize> { others, missing } = calls.await;
    if !missing.is_empty() && app.may_log("missed renewal") {
        tracing::warn!(
            ?missing,
            "some of listen.replicas missed a renewal; if this persists, their shells and watches \
             are closed"
        );
    }

    response.open_requests += others.values().sum::<usize>();
    response.missing_replicas = missing.len();

    // Tell the client to stop if its token is of no further use. A missing replica may have a
    // request that it keeps open during an outage of the identity provider.
    let is_nothing_open = response.open_requests == 0 && missing.is_empty();
    if let Some(expired) = overdue
        && is_nothing_open
    {
        return Err(Problem::new(Code::NotPermitted, expired));
    }
    Ok(Json(response))
}

/// `POST /v1/renewals/here`: returns this replica's ID and the number of its requests that the
/// renewal keeps open.
pub(super) async fn renew_locally(
    State(app): State<Arc<App>>,
    Extension(gateway): Extension<Arc<Gateway>>,
    request: Request,
) -> Result<Json<(u64, usize)>, Problem> {
    let context = RequestContext::read(&app, request, MEDIA_TYPE).await?;
    let Applied { response, .. } = apply(&app, &gateway, &context)?;
    Ok(Json((*REPLICA_ID, response.open_requests)))
}

struct Applied {
    request: RenewalRequest,
    intermediate_sessions: Vec<String>,
    response: RenewalResponse,
    /// Present if the token expired more than a grace period ago.
    overdue: Option<CredentialError>,
}

fn apply(app: &App, gateway: &Gateway, context: &RequestContext) -> Result<Applied, Problem> {
    let cluster = &context.config.cluster;
    if !cluster.requires_renewal {
        let detail = "this gateway does not require renewals";
        return Err(Problem::new(Code::NotFound, detail));
    }

    let grace = cluster.lifetimes.grace;
    let request = parse(&context.body)?;
    let intermediate_sessions = parse_intermediate_sessions(&context.head.headers)?;

    let now = (app.clock)();
    let renewal = cluster.authenticate_renewal(request.token.expose(), &app.revocations, now);
    let renewal = renewal.map_err(|denied| match denied {
        AccessDenied::RevocationsUnknown(_) => Problem::new(Code::RevocationViewStale, denied),
        AccessDenied::Revoked { .. } => Problem::new(Code::Revoked, denied),
        _ => Problem::new(Code::NotPermitted, denied),
    })?;

    let mut response = RenewalResponse::default();
    if !is_handover_revoked(&intermediate_sessions, &app.revocations, now) {
        response.open_requests = gateway.renew(&renewal, request.earlier_session.as_deref());
    }
    response.grace_seconds = grace.as_secs().try_into().unwrap_or(u32::MAX);
    Ok(Applied {
        request,
        intermediate_sessions,
        response,
        overdue: renewal.check_expiry(now - grace).err(),
    })
}

fn parse(body: &[u8]) -> Result<RenewalRequest, Problem> {
    // Discard the parser's error, which could quote the token.
    let request: RenewalRequest = serde_json::from_slice(body).map_err(|_| {
        Problem::new(
            Code::MalformedRequest,
            "the body must be a JSON object with only the member `token`, and optionally \
             `earlierSession`",
        )
    })?;

    if !request.earlier_session.as_deref().is_none_or(is_session_id) {
        let detail = "`earlierSession` must be a session ID";
        return Err(Problem::new(Code::MalformedRequest, detail));
    }
    Ok(request)
}

/// A proxy may split a list into several headers, or add spaces to it.
fn parse_intermediate_sessions(headers: &HeaderMap) -> Result<Vec<String>, Problem> {
    let lists = headers.get_all(INTERMEDIATE_SESSIONS_HEADER).into_iter();
    let ids = lists.flat_map(|list| list.to_str().unwrap_or_default().split(','));
    let ids = ids.take(MAX_INTERMEDIATE_SESSIONS + 1);
    let ids = Vec::from_iter(ids.map(|id| id.trim().to_owned()));

    if ids.len() > MAX_INTERMEDIATE_SESSIONS || !ids.iter().all(|id| is_session_id(id)) {
        let detail = format!(
            "`{INTERMEDIATE_SESSIONS_HEADER}` must list 1 to {MAX_INTERMEDIATE_SESSIONS} session IDs"
        );
        return Err(Problem::new(Code::MalformedRequest, detail));
    }
    Ok(ids)
}
