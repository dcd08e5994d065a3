//! Remembers why the gateway closed each session's last stream.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use gatepass_api::people::Cut;
use gatepass_core::encoding::escape::sanitize;
use gatepass_core::flows::credential::{GatewayCredential, Origin};
use gatepass_core::flows::last_cut::OwnSessions;
use gatepass_core::timestamp::Timestamp;
use gatepass_transport::sync::lock;

use super::{MAX_REASON_LEN, session_start};

/// Long enough for a user who finds a closed shell the next morning.
const MAX_AGE: Duration = Duration::from_hours(24);
const MAX_ACCOUNTS: usize = 1000;
/// A limit of its own, so that one user cannot evict other users' entries.
const MAX_SESSIONS_PER_ACCOUNT: usize = 3;

#[derive(Debug, Default)]
pub struct Cuts {
    /// Keyed by subject ID, or for break-glass by credential ID. Each list has the newest first.
    accounts: Mutex<HashMap<String, Vec<Entry>>>,
}

#[derive(Debug)]
struct Entry {
    closed_at: Timestamp,
    login_time: Timestamp,
    cut: Cut,
}

impl Cuts {
    pub(crate) fn record(
        &self,
        credential: &GatewayCredential,
        path: &str,
        label: &str,
        reason: &str,
        now: Timestamp,
    ) {
        let account = match credential.origin() {
            Origin::Login(login) => &login.subject_id,
            Origin::Emergency(_) => credential.credential_id(),
        };
        let cut = Cut {
            time: now.to_rfc3339(),
            user: credential.identity().username.clone(),
            session: credential.session_id().to_owned(),
            path: path.to_owned(),
            reason: label.to_owned(),
            why: sanitize(reason, MAX_REASON_LEN).into_owned(),
        };

        let entry = Entry {
            closed_at: now,
            login_time: session_start(credential),
            cut,
        };
        self.insert(account, entry);
    }

    fn insert(&self, account: &str, entry: Entry) {
        let mut accounts = lock(&self.accounts);
        let entries = accounts.entry(account.to_owned()).or_default();
        entries.retain(|earlier| earlier.cut.session != entry.cut.session);
        entries.insert(0, entry);
        entries.truncate(MAX_SESSIONS_PER_ACCOUNT);

        if accounts.len() > MAX_ACCOUNTS
            && let Some(oldest) = least_recent(&accounts)
        {
            accounts.remove(&oldest);
        }
    }

    /// The latest cut of any of these sessions.
    pub fn last_of(&self, sessions: &OwnSessions, now: Timestamp) -> Option<Cut> {
        let accounts = lock(&self.accounts);
        let mut entries = accounts.get(&sessions.subject_id)?.iter();
        let entry = entries.find(|entry| entry.login_time <= sessions.latest_login)?;
        entry.is_recent(now).then(|| entry.cut.clone())
    }

    /// In no particular order.
    pub(crate) fn all(&self, now: Timestamp) -> Vec<Cut> {
        let accounts = lock(&self.accounts);
        let entries = accounts.values().flatten();
        let recent = entries.filter(|entry| entry.is_recent(now));
        recent.map(|entry| entry.cut.clone()).collect()
    }
}

impl Entry {
    fn is_recent(&self, now: Timestamp) -> bool {
        now.since(self.closed_at) < MAX_AGE
    }
}

fn least_recent(accounts: &HashMap<String, Vec<Entry>>) -> Option<String> {
    let (account, _) = accounts
        .iter()
        .min_by_key(|(_, entries)| entries.first().map(|entry| entry.closed_at))?;
    Some(account.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: usize) -> Timestamp {
        Timestamp::from_unix(seconds.try_into().unwrap())
    }

    fn entry(session: &str, seconds: usize) -> Entry {
        let cut = Cut {
            time: at(seconds).to_rfc3339(),
            user: "alice".into(),
            session: session.into(),
            path: "/api/v1/pods".into(),
            reason: "revoked".into(),
            why: "access was revoked".into(),
        };
        Entry {
            closed_at: at(seconds),
            login_time: at(0),
            cut,
        }
    }

    fn sessions(cuts: &Cuts, now: Timestamp) -> Vec<String> {
        let mut sessions: Vec<_> = cuts.all(now).into_iter().map(|cut| cut.session).collect();
        sessions.sort();
        sessions
    }

    #[test]
    fn one_account_cannot_evict_another() {
        let cuts = Cuts::default();
        cuts.insert("alice", entry("laptop", 0));

        for number in (0..2000).chain([1999]) {
            cuts.insert("mallory", entry(&number.to_string(), number));
        }

        assert_eq!(
            sessions(&cuts, at(2000)),
            ["1997", "1998", "1999", "laptop"]
        );
    }

    #[test]
    fn full_list_drops_the_account_with_the_oldest_cut() {
        let cuts = Cuts::default();

        for number in 0..=MAX_ACCOUNTS {
            cuts.insert(&number.to_string(), entry(&number.to_string(), number));
        }

        let sessions = sessions(&cuts, at(2000));
        assert_eq!((sessions.len(), &*sessions[0]), (MAX_ACCOUNTS, "1"));
    }

    #[test]
    fn cut_is_shown_for_a_day() {
        let cuts = Cuts::default();
        cuts.insert("alice", entry("laptop", 0));
        let own = OwnSessions {
            subject_id: "alice".into(),
            latest_login: at(0),
        };

        for (seconds, count) in [(86_399, 1), (86_400, 0)] {
            assert_eq!(cuts.all(at(seconds)).len(), count);
            assert_eq!(cuts.last_of(&own, at(seconds)).iter().count(), count);
        }
    }
}
