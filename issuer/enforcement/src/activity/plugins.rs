//! Remembers the version that each session's plugin has reported to this replica. The session's
//! requests come from kubectl, and may reach only other replicas.

use std::collections::HashMap;
use std::sync::Mutex;

use gatepass_core::encoding::escape::sanitize;
use gatepass_core::timestamp::Timestamp;
use gatepass_transport::sync::lock;
use serde::{Deserialize, Serialize};

use super::{IDLE_TIMEOUT, MAX_REASON_LEN, OpenPaths};

const MAX_SESSIONS: usize = 20_000;

#[derive(Debug, Default)]
pub struct Plugins {
    /// Keyed by session ID.
    reports: Mutex<HashMap<String, PluginReport>>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PluginReport {
    pub version: String,
    pub issued_at: Timestamp,
    /// The expiry of the certificate that the plugin received.
    not_after: Timestamp,
}

impl Plugins {
    /// Records the version of a plugin that has received a certificate.
    pub fn record(&self, session: &str, version: &str, not_after: Timestamp, now: Timestamp) {
        let report = PluginReport {
            version: sanitize(version, MAX_REASON_LEN).into_owned(),
            issued_at: now,
            not_after,
        };

        let mut reports = lock(&self.reports);
        if reports.len() < MAX_SESSIONS || reports.contains_key(session) {
            reports.insert(session.to_owned(), report);
        }
    }

    /// By session ID.
    pub fn all(&self) -> HashMap<String, PluginReport> {
        lock(&self.reports).clone()
    }

    pub(super) fn forget_unused(&self, open_paths: &OpenPaths, now: Timestamp) {
        lock(&self.reports).retain(|session, report| {
            now < report.not_after + IDLE_TIMEOUT || open_paths.contains_key(session)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_and_age_of_reports_are_limited() {
        let plugins = Plugins::default();
        let now = Timestamp::from_unix(0);
        for session in 0..=MAX_SESSIONS {
            plugins.record(&session.to_string(), "0.11.0", now, now);
        }
        assert_eq!(plugins.all().len(), MAX_SESSIONS);

        let open_paths = OpenPaths::from([("7".into(), Vec::new())]);
        plugins.forget_unused(&open_paths, now + IDLE_TIMEOUT);

        assert_eq!(Vec::from_iter(plugins.all().into_keys()), ["7"]);
    }
}
