//! What a draining replica still serves, and what it asks of the others.

use std::sync::Arc;

use axum::extract::State;
use axum::http::header::RETRY_AFTER;
use axum::http::{HeaderMap, StatusCode};
use axum::{Extension, Json, Router};
use gatepass_enforcement::gateway::Gateway;

use super::replicas::{as_replica, require_replica};
use super::{replica_routes, with_common_layers};
use crate::app::App;
use crate::config::stream_policy::StreamPolicy;
use crate::peers::{self, REPLICA_ID, Responses};

/// A draining replica does not serve this path, so two of them cannot confirm each other's policy.
pub(super) const POLICY_PATH: &str = "/v1/stream-policy/here";

/// `POST /v1/stream-policy/here`: returns this replica's ID and policy to a draining replica. A
/// caller with another marker key gets no policy. An error would look like an outage to it.
pub(super) async fn stream_policy(
    State(app): State<Arc<App>>,
    headers: HeaderMap,
) -> Json<(u64, Option<StreamPolicy>)> {
    let is_replica = require_replica(&app, &headers).is_ok();
    let policy = is_replica.then(|| app.config.load().stream_policy.clone());
    Json((*REPLICA_ID, policy))
}

pub(crate) async fn query_stream_policies(app: &App) -> Responses<Option<StreamPolicy>> {
    let config = app.config.load_full();
    let query = peers::post(POLICY_PATH, &());
    let query = as_replica(query, &config.cluster, (app.clock)());

    let replicas = &config.cluster.replicas;
    config.peers.call_all(replicas, &query).await
}

/// Builds the router of a draining replica. It issues no credential and forwards no request.
pub(crate) fn draining_router(app: Arc<App>, gateway: Arc<Gateway>) -> Router {
    let refuse = async || {
        let message = "this replica is stopping, and another one must serve the request\n";
        let status = StatusCode::SERVICE_UNAVAILABLE;
        (status, [(RETRY_AFTER, "1")], message)
    };

    let routes = replica_routes().layer(Extension(gateway));
    with_common_layers(routes.fallback(refuse), app)
}
