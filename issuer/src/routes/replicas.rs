//! Collects the activity of all replicas. Each replica tracks only the requests that it serves, so
//! the one that is asked for the active users queries the others.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, Request};
use axum::{Extension, Json};
use gatepass_api::Code;
use gatepass_api::people::{ActiveSession, Activity};
use gatepass_core::cluster::Cluster;
use gatepass_core::timestamp::Timestamp;
use gatepass_core::token::marker::MacDomain;
use gatepass_enforcement::activity::PluginReport;
use gatepass_enforcement::gateway::Gateway;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

use super::problem::Problem;
use crate::app::App;
use crate::peers::{Peers, REPLICA_ID, Responses};

pub(super) const PATH: &str = "/v1/people/here";
/// The header that authenticates a request from another replica. It contains a timestamp and its
/// MAC, and is valid for `MAX_AUTH_AGE`.
const AUTH_HEADER: &str = "gatepass-replica";
const MAX_AUTH_AGE: Duration = Duration::from_mins(1);

#[derive(Deserialize, Serialize)]
pub(super) struct ReplicaActivity {
    #[serde(flatten)]
    activity: Activity,
    /// By session ID. These sessions may be active only at other replicas.
    #[serde(default)]
    plugins: HashMap<String, PluginReport>,
}

impl ReplicaActivity {
    fn own(app: &App, gateway: &Gateway) -> Self {
        Self {
            activity: Activity {
                started: vec![app.started_at.to_rfc3339()],
                ..gateway.activity()
            },
            plugins: app.activity.plugins.all(),
        }
    }
}

/// `GET /v1/people/here`: returns this replica's ID and activity to another replica.
pub(super) async fn local_activity(
    State(app): State<Arc<App>>,
    Extension(gateway): Extension<Arc<Gateway>>,
    headers: HeaderMap,
) -> Result<Json<(u64, ReplicaActivity)>, Problem> {
    require_replica(&app, &headers)?;
    Ok(Json((*REPLICA_ID, ReplicaActivity::own(&app, &gateway))))
}

pub(super) async fn cluster_activity(app: &App, gateway: &Gateway, cluster: &Cluster) -> Activity {
    let Responses { others, missing } = query_activity(cluster, (app.clock)()).await;
    let own = ReplicaActivity::own(app, gateway);
    Activity {
        missing,
        ..merge(others.into_values().chain([own]))
    }
}

/// Calls the replicas as they call each other, and returns an error for each failed address.
pub(crate) async fn unreachable_replicas(cluster: &Cluster, now: Timestamp) -> Vec<String> {
    query_activity::<IgnoredAny>(cluster, now).await.missing
}

/// Operators rarely ask, so this keeps no connections.
async fn query_activity<T: DeserializeOwned>(cluster: &Cluster, now: Timestamp) -> Responses<T> {
    let request = Request::get(PATH).body(Bytes::new());
    let request = as_replica(request.expect("the request is valid"), cluster, now);
    Peers::default().call_all(&cluster.replicas, &request).await
}

/// Adds the header that [`require_replica`] checks.
pub(super) fn as_replica(
    mut request: Request<Bytes>,
    cluster: &Cluster,
    now: Timestamp,
) -> Request<Bytes> {
    let auth = cluster.encode_with_mac(MacDomain::ReplicaRequest, &now);
    let auth = auth.try_into().expect("an encoded value is ASCII");
    request.headers_mut().insert(AUTH_HEADER, auth);
    request
}

pub(super) fn require_replica(app: &App, headers: &HeaderMap) -> Result<(), Problem> {
    let cluster = &app.config.load().cluster;
    let sent_at = headers.get(AUTH_HEADER).and_then(|value| {
        cluster.decode_with_mac::<Timestamp>(MacDomain::ReplicaRequest, value.to_str().ok()?)
    });

    if sent_at.is_none_or(|sent_at| sent_at.abs_diff((app.clock)()) > MAX_AUTH_AGE) {
        let detail = "only replicas of this issuer may call this endpoint";
        return Err(Problem::new(Code::NotPermitted, detail));
    }
    Ok(())
}

/// Merges the replicas' activity into one entry per session, sorted by user.
fn merge(replicas: impl Iterator<Item = ReplicaActivity>) -> Activity {
    let mut sessions = BTreeMap::<_, ActiveSession>::new();
    let mut refused = Vec::new();
    let mut cuts = Vec::new();
    let mut started = Vec::new();
    let mut reports = Vec::new();
    for ReplicaActivity { activity, plugins } in replicas {
        started.extend(activity.started);
        reports.extend(plugins);
        refused.extend(activity.refused);
        cuts.extend(activity.cuts);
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

    // Of a session's reports, the last one stays in the map.
    reports.sort_by_key(|(_, report)| report.issued_at);
    let mut latest_reports: HashMap<_, _> = reports.into_iter().collect();
    for entry in sessions.values_mut() {
        let report = latest_reports.remove(&entry.session);
        entry.plugin_version = report.map(|report| report.version);
    }

    started.sort_by(|a, b| b.cmp(a));

    refused.sort_by(|a, b| b.time.cmp(&a.time));
    refused.dedup_by(|a, b| (&a.user, &a.why) == (&b.user, &b.why));

    cuts.sort_by(|a, b| (&b.time, &a.session).cmp(&(&a.time, &b.session)));
    let mut cut_sessions = BTreeSet::new();
    cuts.retain(|cut| cut_sessions.insert(cut.session.clone()));

    Activity {
        sessions: sessions.into_values().collect(),
        refused,
        cuts,
        missing: Vec::new(),
        started,
    }
}
