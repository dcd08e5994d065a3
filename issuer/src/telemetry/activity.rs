//! Tracks recently active sessions and rejected requests at this replica. The data is in memory only; the audit log is the durable
//! record.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use gatepass_api::people::{People, Present, Refused};
use gatepass_core::encoding::escape::sanitize;
use gatepass_core::encoding::timestamp::rfc3339;
use gatepass_core::flows::credential::GatewayCredential;
use gatepass_core::policy::delegation;

/// Seconds without a request after which a session is forgotten.
const IDLE_TIMEOUT: i64 = 600;
/// The maximum number of addresses kept per session. A second address can indicate a stolen credential.
const MAX_ADDRESSES: usize = 4;
/// The maximum number of rejections kept in total. `MAX_REFUSALS_PER_USER` is the limit per user, so that one user cannot evict other
/// users' entries.
const MAX_REFUSALS: usize = 100;
const MAX_REFUSALS_PER_USER: usize = 3;

/// Recent activity at this replica.
#[derive(Debug, Default)]
pub struct ActivityTracker {
    /// Keyed by session ID.
    seen: Mutex<HashMap<String, SessionActivity>>,
    /// Newest first.
    refusals: Mutex<VecDeque<Refused>>,
}

#[derive(Debug)]
struct SessionActivity {
    credential: Arc<GatewayCredential>,
    from: Vec<IpAddr>,
    last: i64,
}

/// The paths of open watches, logs and shells, by session id.
pub(crate) type OpenPaths = HashMap<String, Vec<String>>;

impl ActivityTracker {
    /// Records an accepted request.
    pub(crate) fn record_request(&self, credential: &Arc<GatewayCredential>, from: IpAddr, now: i64) {
        let (session, from) = (credential.session_id().to_owned(), from.to_canonical());
        let mut all = lock(&self.seen);
        let seen = all.entry(session).or_insert_with(|| SessionActivity {
            credential: Arc::clone(credential),
            from: Vec::new(),
            last: now,
        });
        (seen.credential, seen.last) = (Arc::clone(credential), now);
        if !seen.from.contains(&from) {
            seen.from.insert(0, from);
            seen.from.truncate(MAX_ADDRESSES);
        }
    }

    /// Records the rejection of an authenticated user's request.
    pub(crate) fn record_refusal(&self, user: &str, from: IpAddr, why: &str, now: i64) {
        let why = sanitize(why.trim_start_matches("Gatepass: "), 300).into_owned();
        let (mut all, mut user_count) = (lock(&self.refusals), 1);
        all.retain(|old| {
            user_count += usize::from(old.user == user && old.why != why);
            old.user != user || old.why != why && user_count <= MAX_REFUSALS_PER_USER
        });
        all.push_front(Refused {
            time: rfc3339(now),
            user: user.to_owned(),
            from: from.to_canonical().to_string(),
            why,
        });
        all.truncate(MAX_REFUSALS);
    }

    pub(crate) fn forget_idle(&self, open: &OpenPaths, now: i64) {
        lock(&self.seen).retain(|session, seen| now - seen.last < IDLE_TIMEOUT || open.contains_key(session));
    }

    /// Returns the sessions for which `is_authorized` is true, and the recent rejections.
    pub(crate) fn snapshot(
        &self,
        mut open: OpenPaths,
        is_authorized: impl Fn(&GatewayCredential) -> bool,
    ) -> People {
        let all = lock(&self.seen);
        let sessions = all
            .iter()
            .filter(|(_, seen)| is_authorized(&seen.credential))
            .map(|(session, seen)| Present {
                user: seen.credential.username.clone(),
                session: session.clone(),
                by: client_description(&seen.credential),
                since: rfc3339(start(&seen.credential)),
                last_seen: rfc3339(seen.last),
                from: seen.from.iter().map(IpAddr::to_string).collect(),
                open: open.remove(session).unwrap_or_default(),
            });
        People {
            sessions: sessions.collect(),
            refused: lock(&self.refusals).clone().into(),
            missing: Vec::new(),
        }
    }
}

fn start(credential: &GatewayCredential) -> i64 {
    match &credential.emergency {
        Some(session) => session.not_before,
        None => credential.parsed_marker().map_or(0, |marker| marker.login_time),
    }
}

fn client_description(credential: &GatewayCredential) -> String {
    match (credential.delegation(), credential.elevation()) {
        (Some(delegation), _) => format!("lent to {}", delegation::describe(delegation)),
        (_, Some(elevation)) => format!("sudo {}: {}", elevation.role, elevation.reason),
        _ if credential.emergency.is_some() => "break-glass".into(),
        _ if credential.is_for_browser() => "browser".into(),
        _ if credential.is_workload => "workload".into(),
        _ => "kubectl".into(),
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_rejections_kept_per_user() {
        let (tracker, from) = (ActivityTracker::default(), IpAddr::from([192, 0, 2, 1]));
        tracker.record_refusal("alice", from, "revoked", 0);
        for why in (0..500).chain([499]) {
            tracker.record_refusal("mallory", from, &why.to_string(), 0);
        }
        let refused = tracker.snapshot(OpenPaths::new(), |_| true).refused;
        assert_eq!(
            refused.iter().map(|one| &one.why).collect::<Vec<_>>(),
            ["499", "498", "497", "revoked"]
        );
    }
}
