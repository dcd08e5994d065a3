//! Tracks recently active sessions, rejected requests and closed streams at this replica. The data
//! is in memory only; the audit log is the durable record.

mod cuts;
mod plugins;

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub use cuts::Cuts;
use gatepass_api::gateway::MESSAGE_PREFIX;
use gatepass_api::people::{ActiveSession, Activity, Refused};
use gatepass_core::encoding::escape::sanitize;
use gatepass_core::flows::credential::{GatewayCredential, Origin};
use gatepass_core::policy::delegation;
use gatepass_core::policy::scope::ScopeKind;
use gatepass_core::timestamp::Timestamp;
use gatepass_transport::sync::lock;
pub use plugins::{PluginReport, Plugins};

/// The time without a request after which a session is forgotten.
const IDLE_TIMEOUT: Duration = Duration::from_mins(10);
/// The maximum number of addresses kept per session. A second address can indicate a stolen
/// credential.
const MAX_ADDRESSES: usize = 4;
/// The maximum number of rejections kept in total. `MAX_REFUSALS_PER_USER` is the limit per user,
/// so that one user cannot evict other users' entries.
const MAX_REFUSALS: usize = 100;
const MAX_REFUSALS_PER_USER: usize = 3;
const MAX_REASON_LEN: usize = 300;

/// Recent activity at this replica.
#[derive(Debug, Default)]
pub struct ActivityTracker {
    /// Keyed by session ID.
    sessions: Mutex<HashMap<String, SessionActivity>>,
    /// Newest first.
    refusals: Mutex<VecDeque<Refused>>,
    pub cuts: Cuts,
    pub plugins: Plugins,
}

#[derive(Clone, Debug)]
struct SessionActivity {
    credential: Arc<GatewayCredential>,
    addresses: Vec<IpAddr>,
    last_seen: Timestamp,
}

/// The paths of open watches, logs and shells, by session id.
pub(crate) type OpenPaths = HashMap<String, Vec<String>>;

impl ActivityTracker {
    pub(crate) fn record_request(
        &self,
        credential: &Arc<GatewayCredential>,
        address: IpAddr,
        now: Timestamp,
    ) {
        let address = address.to_canonical();
        let mut sessions = lock(&self.sessions);
        let Some(activity) = sessions.get_mut(credential.session_id()) else {
            let activity = SessionActivity {
                credential: Arc::clone(credential),
                addresses: vec![address],
                last_seen: now,
            };
            sessions.insert(credential.session_id().to_owned(), activity);
            return;
        };

        activity.credential = Arc::clone(credential);
        activity.last_seen = now;
        if !activity.addresses.contains(&address) {
            activity.addresses.insert(0, address);
            activity.addresses.truncate(MAX_ADDRESSES);
        }
    }

    /// Records the rejection of an authenticated user's request.
    pub fn record_refusal(&self, user: &str, address: IpAddr, reason: &str, now: Timestamp) {
        let reason =
            sanitize(reason.trim_start_matches(MESSAGE_PREFIX), MAX_REASON_LEN).into_owned();
        // Drop this user's earlier entry with the same reason, and their oldest entries above the
        // limit. The count includes the new entry.
        let mut refusals = lock(&self.refusals);
        let mut user_entry_count = 1;
        refusals.retain(|entry| {
            user_entry_count += usize::from(entry.user == user && entry.why != reason);
            entry.user != user || entry.why != reason && user_entry_count <= MAX_REFUSALS_PER_USER
        });
        refusals.push_front(Refused {
            time: now.to_rfc3339(),
            user: user.to_owned(),
            from: address.to_canonical().to_string(),
            why: reason,
        });
        refusals.truncate(MAX_REFUSALS);
    }

    pub(crate) fn forget_idle(&self, open_paths: &OpenPaths, now: Timestamp) {
        lock(&self.sessions).retain(|session, activity| {
            now.since(activity.last_seen) < IDLE_TIMEOUT || open_paths.contains_key(session)
        });
        self.plugins.forget_unused(open_paths, now);
    }

    /// Returns the sessions for which `is_authorized` is true, and the recent rejections.
    pub fn snapshot(
        &self,
        mut open_paths: OpenPaths,
        is_authorized: impl Fn(&GatewayCredential) -> bool,
    ) -> Activity {
        // Authorize a copy, because every request needs this lock.
        let activities = lock(&self.sessions).clone();
        let sessions = activities
            .iter()
            .filter(|(_, activity)| is_authorized(&activity.credential))
            .map(|(session, activity)| ActiveSession {
                user: activity.credential.identity().username.clone(),
                groups: Some(activity.credential.identity().groups.clone()),
                plugin_version: None,
                session: session.clone(),
                by: client_description(&activity.credential),
                since: session_start(&activity.credential).to_rfc3339(),
                last_seen: activity.last_seen.to_rfc3339(),
                from: activity.addresses.iter().map(IpAddr::to_string).collect(),
                open: open_paths.remove(session).unwrap_or_default(),
            });
        Activity {
            sessions: sessions.collect(),
            refused: lock(&self.refusals).clone().into(),
            ..Activity::default()
        }
    }
}

fn session_start(credential: &GatewayCredential) -> Timestamp {
    match credential.origin() {
        Origin::Login(login) => login.login_time,
        Origin::Emergency(session) => session.not_before,
    }
}

fn client_description(credential: &GatewayCredential) -> String {
    match credential.origin() {
        Origin::Login(login) => match login.scope.as_ref().map(|scope| &scope.kind) {
            Some(ScopeKind::Delegation(delegation)) => {
                format!("lent to {}", delegation::describe(delegation))
            }
            Some(ScopeKind::Sudo(elevation)) => {
                format!("sudo {}: {}", elevation.role, elevation.reason)
            }
            Some(ScopeKind::Browser { .. }) => "browser".into(),
            None if login.is_workload => "workload".into(),
            None => "kubectl".into(),
        },
        Origin::Emergency(_) => "break-glass".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_rejections_kept_per_user() {
        let (tracker, address) = (ActivityTracker::default(), IpAddr::from([192, 0, 2, 1]));
        tracker.record_refusal("alice", address, "revoked", Timestamp::from_unix(0));
        for reason in (0..500).chain([499]) {
            tracker.record_refusal(
                "mallory",
                address,
                &reason.to_string(),
                Timestamp::from_unix(0),
            );
        }
        let refused = tracker.snapshot(OpenPaths::new(), |_| true).refused;
        assert_eq!(
            refused
                .iter()
                .map(|refusal| &refusal.why)
                .collect::<Vec<_>>(),
            ["499", "498", "497", "revoked"]
        );
    }
}
