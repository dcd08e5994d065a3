use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use gatepass_core::policy::detection::Finding;
use gatepass_core::timestamp::Timestamp;

/// How long duplicates of a finding are suppressed.
const DAY: Duration = Duration::from_hours(24);
/// The maximum number of remembered findings, which take about 1 MiB.
const MAX_ENTRIES: usize = 32 * 1024;

/// When each finding was last reported.
///
/// The map is cleared when it is full. An attacker with many certificates can therefore cause
/// duplicate reports, but cannot suppress one.
#[derive(Debug, Default)]
pub(super) struct ReportedFindings {
    /// Report times, by hash. The hash has a random secret key, so an attacker cannot craft
    /// collisions.
    reported: HashMap<u64, Timestamp>,
    hasher: RandomState,
}

impl ReportedFindings {
    /// Returns `true` if the finding has not been reported in the last day, and records it as
    /// reported at `now`.
    pub(super) fn is_new(
        &mut self,
        finding: Finding,
        credential_id: &str,
        username: &str,
        now: Timestamp,
    ) -> bool {
        let hash = self.hasher.hash_one((finding, credential_id, username));
        if self
            .reported
            .get(&hash)
            .is_some_and(|&reported_at| now.since(reported_at) < DAY)
        {
            return false;
        }
        if self.reported.len() >= MAX_ENTRIES {
            self.reported.clear();
        }
        self.reported.insert(hash, now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);

    #[test]
    fn reports_each_finding_once_a_day() {
        let mut findings = ReportedFindings::default();
        let mut is_new =
            |finding, id, user, elapsed| findings.is_new(finding, id, user, NOW + elapsed);
        use Finding::{ForeignCertificate, UnexpectedGroup};
        assert!(is_new(ForeignCertificate, "a", "u", Duration::from_secs(0)));
        assert!(!is_new(
            ForeignCertificate,
            "a",
            "u",
            DAY - Duration::from_secs(1)
        ));
        assert!(is_new(
            UnexpectedGroup,
            "a",
            "u",
            DAY - Duration::from_secs(1)
        ));
        assert!(is_new(
            ForeignCertificate,
            "b",
            "u",
            DAY - Duration::from_secs(1)
        ));
        assert!(is_new(
            ForeignCertificate,
            "a",
            "v",
            DAY - Duration::from_secs(1)
        ));
        assert!(is_new(ForeignCertificate, "a", "u", DAY));
        assert!(!is_new(UnexpectedGroup, "a", "u", DAY));
    }

    #[test]
    fn bounds_memory_without_hiding_findings() {
        let mut findings = ReportedFindings::default();
        for id in 0..=MAX_ENTRIES {
            assert!(findings.is_new(Finding::ForeignCertificate, &id.to_string(), "u", NOW));
        }
        assert_eq!(findings.reported.len(), 1);
        assert!(findings.is_new(Finding::ForeignCertificate, "0", "u", NOW));
    }
}
