//! Tells a user why the gateway closed their last stream, at whichever replica that was, and when
//! the replicas started.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Request, State};
use axum::http::HeaderMap;
use gatepass_api::Code;
use gatepass_api::gateway::last_cut::LastCutResponse;
use gatepass_api::people::Cut;
use gatepass_core::audit_context::AuditContext;
use gatepass_core::cluster::Cluster;
use gatepass_core::timestamp::Timestamp;

use super::problem::Problem;
use super::replicas::{as_replica, require_replica};
use super::request_context::RequestContext;
use crate::app::App;
use crate::peers::{self, REPLICA_ID};

/// Asks only the replica that receives the request.
pub(super) const LOCAL_PATH: &str = "/v1/last-cut/here";
pub(super) const STARTED_PATH: &str = "/v1/started/here";
const MEDIA_TYPE: &str = "application/json";

/// `POST /v1/last-cut`. It changes nothing, so it has no audit record.
pub(super) async fn find_everywhere(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Json<LastCutResponse>, Problem> {
    let context = RequestContext::read(&app, request, MEDIA_TYPE).await?;
    let sessions = context
        .verify_with_proof(&app, &mut AuditContext::default(), Cluster::own_sessions)
        .await?;
    let config = Arc::clone(&context.config);
    drop(context);

    let now = (app.clock)();
    let cut_query = as_replica(peers::post(LOCAL_PATH, &sessions), &config.cluster, now);
    let start_query = as_replica(peers::post(STARTED_PATH, &()), &config.cluster, now);
    let (peers, replicas) = (&config.peers, &config.cluster.replicas);
    let (cuts, starts) = tokio::join!(
        peers.call_all::<Option<Cut>>(replicas, &cut_query),
        peers.call_all::<Timestamp>(replicas, &start_query),
    );

    let local = app.activity.cuts.last_of(&sessions, now);
    let cuts = cuts.others.into_values().flatten().chain(local);
    let cut = cuts.max_by(|a, b| a.time.cmp(&b.time));

    let starts = starts.others.into_values().chain([app.started_at]);
    let mut started: Vec<_> = starts.map(Timestamp::to_rfc3339).collect();
    started.sort_by(|a, b| b.cmp(a));
    Ok(Json(LastCutResponse { cut, started }))
}

/// `POST /v1/started/here`: returns this replica's ID and its start time to another replica.
pub(super) async fn start_time(
    State(app): State<Arc<App>>,
    headers: HeaderMap,
) -> Result<Json<(u64, Timestamp)>, Problem> {
    require_replica(&app, &headers)?;
    Ok(Json((*REPLICA_ID, app.started_at)))
}

/// `POST /v1/last-cut/here`: returns this replica's ID and its latest cut of some sessions to
/// another replica.
pub(super) async fn find_locally(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Json<(u64, Option<Cut>)>, Problem> {
    require_replica(&app, request.headers())?;

    let context = RequestContext::read(&app, request, MEDIA_TYPE).await?;
    let sessions = serde_json::from_slice(&context.body)
        .map_err(|_| Problem::new(Code::MalformedRequest, "the body names no sessions"))?;

    let cut = app.activity.cuts.last_of(&sessions, (app.clock)());
    Ok(Json((*REPLICA_ID, cut)))
}
