//! Calls the other replicas. Each replica tracks only the requests that it serves, so the one that
//! is asked for the active users queries the others.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderMap, Request};
use axum::{Extension, Json};
use futures_util::future::join_all;
use gatepass_api::Code;
use gatepass_api::people::{ActiveSession, Activity};
use gatepass_core::cluster::Cluster;
use gatepass_core::timestamp::Timestamp;
use gatepass_core::token::marker::MacDomain;
use gatepass_enforcement::gateway::Gateway;
use gatepass_transport::{api_server, https};
use serde::de::{DeserializeOwned, IgnoredAny};
use tokio::net::lookup_host;
use tokio::time::timeout;
use tower::BoxError;
use tower::util::rng::{HasherRng, Rng as _};

use super::problem::Problem;
use crate::app::App;

pub(super) const PATH: &str = "/v1/people/here";
/// The header that authenticates a request from another replica. It contains a timestamp and its
/// MAC, and is valid for `MAX_AUTH_AGE`.
const AUTH_HEADER: &str = "gatepass-replica";
const MAX_AUTH_AGE: Duration = Duration::from_mins(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// A random ID of this process, used to deduplicate responses. Duplicates occur because a replica
/// also queries its own address, and because a replica may have several addresses.
pub(super) static REPLICA_ID: LazyLock<u64> = LazyLock::new(|| HasherRng::new().next_u64());

/// `GET /v1/people/here`: returns this replica's ID, active sessions and recent refusals to another
/// replica.
pub(super) async fn local_activity(
    State(app): State<Arc<App>>,
    Extension(gateway): Extension<Arc<Gateway>>,
    headers: HeaderMap,
) -> Result<Json<(u64, Activity)>, Problem> {
    let cluster = &app.config.load().cluster;
    let sent_at = headers.get(AUTH_HEADER).and_then(|value| {
        cluster.decode_with_mac::<Timestamp>(MacDomain::ReplicaRequest, value.to_str().ok()?)
    });
    if sent_at.is_some_and(|sent_at| sent_at.abs_diff((app.clock)()) <= MAX_AUTH_AGE) {
        Ok(Json((*REPLICA_ID, gateway.activity())))
    } else {
        Err(Problem::new(
            Code::NotPermitted,
            "only replicas of this issuer may call this endpoint",
        ))
    }
}

pub(super) async fn cluster_activity(
    gateway: &Gateway,
    cluster: &Cluster,
    now: Timestamp,
) -> Activity {
    let request = || activity_request(cluster, now);
    let (mut replicas, missing) = call_all(cluster, request).await;
    replicas.insert(*REPLICA_ID, gateway.activity());
    Activity {
        missing,
        ..merge(replicas.into_values())
    }
}

/// Calls the replicas as they call each other, and returns an error for each failed address.
pub(crate) async fn unreachable_replicas(cluster: &Cluster, now: Timestamp) -> Vec<String> {
    let (_, missing) = call_all::<IgnoredAny>(cluster, || activity_request(cluster, now)).await;
    missing
}

fn activity_request(cluster: &Cluster, now: Timestamp) -> axum::http::Result<Request<Vec<u8>>> {
    let auth = cluster.encode_with_mac(MacDomain::ReplicaRequest, &now);
    Request::get(PATH)
        .header(AUTH_HEADER, auth)
        .body(Vec::new())
}

/// Sends a request to every address in `listen.replicas`. Returns the responses by replica ID, and
/// an error for each failed address.
pub(super) async fn call_all<T: DeserializeOwned>(
    cluster: &Cluster,
    request: impl Fn() -> axum::http::Result<Request<Vec<u8>>>,
) -> (BTreeMap<u64, T>, Vec<String>) {
    let mut addresses = Vec::new();
    let mut missing = Vec::new();
    for name in &cluster.replicas.addresses {
        match lookup_host(name).await {
            Ok(resolved) => addresses.extend(resolved),
            Err(error) => missing.push(format!("{name}: {error}")),
        }
    }

    let calls: Vec<_> = addresses
        .iter()
        .map(|address| call(*address, cluster, request()))
        .collect();

    let mut responses = BTreeMap::new();
    for (address, response) in addresses.iter().zip(join_all(calls).await) {
        match response {
            Ok(response) => responses.extend([response]),
            Err(error) => missing.push(format!("{address}: {}", https::root_cause(&*error))),
        }
    }
    (responses, missing)
}

/// Calls one replica, and authenticates that replica by its serving certificate.
async fn call<T: DeserializeOwned>(
    address: SocketAddr,
    cluster: &Cluster,
    request: axum::http::Result<Request<Vec<u8>>>,
) -> Result<(u64, T), BoxError> {
    let mut config = api_server::anonymous_config(
        &format!("https://{address}"),
        cluster.replicas.ca.as_deref(),
    )?;
    config.tls_server_name = Some(cluster.replicas.server_name.clone());
    Ok(timeout(
        REQUEST_TIMEOUT,
        api_server::client(&config)?.request(request?),
    )
    .await??)
}

/// Merges the replicas' activity into one entry per session, sorted by user.
fn merge(replicas: impl Iterator<Item = Activity>) -> Activity {
    let mut sessions = BTreeMap::<_, ActiveSession>::new();
    let mut refused = Vec::new();
    for activity in replicas {
        refused.extend(activity.refused);
        for mut entry in activity.sessions {
            let key = (entry.user.clone(), entry.session.clone());
            if let Some(duplicate) = sessions.remove(&key) {
                if duplicate.last_seen > entry.last_seen {
                    entry.last_seen = duplicate.last_seen;
                    entry.groups = duplicate.groups;
                }
                entry
                    .from
                    .retain(|address| !duplicate.from.contains(address));
                entry.from.extend(duplicate.from);
                entry.open.extend(duplicate.open);
            }
            sessions.insert(key, entry);
        }
    }

    refused.sort_by(|a, b| b.time.cmp(&a.time));
    refused.dedup_by(|a, b| (&a.user, &a.why) == (&b.user, &b.why));
    Activity {
        sessions: sessions.into_values().collect(),
        refused,
        missing: Vec::new(),
    }
}
