use std::path::Path;

use time::{Duration, OffsetDateTime};

use crate::auth::attempts::Attempts;
use crate::store::{Entry, Store};

fn attempts_at(dir: &Path, seconds: i64) -> Attempts {
    let now = OffsetDateTime::UNIX_EPOCH + Duration::seconds(seconds);
    let entry = Entry::Credential {
        issuer: "https://a",
        profile: "default",
    };
    Attempts::new(&Store::files(&dir.join("state")), &entry, now)
}

#[test]
fn grants_one_claim_in_each_interval() {
    let dir = tempfile::tempdir().unwrap();
    let at = |seconds| attempts_at(dir.path(), seconds);

    let probes = [0, 9, 10].map(|seconds| at(seconds).claim_probe());
    let recoveries = [0, 59, 60].map(|seconds| at(seconds).claim_recovery());

    assert_eq!(probes, [true, false, true]);
    assert_eq!(recoveries, [true, false, true]);
}

#[test]
fn session_ends_with_first_logout() {
    let dir = tempfile::tempdir().unwrap();
    let at = |seconds| attempts_at(dir.path(), seconds);

    at(0).record_session_ended();
    at(30).record_session_ended();

    assert_eq!(at(60).since_session_ended(), Some(Duration::MINUTE));
}

/// In a container, every kubectl has the same process ID, and so looks like the same caller.
#[test]
fn new_credential_ends_the_silence_after_a_reported_failure() {
    let dir = tempfile::tempdir().unwrap();
    let attempts = attempts_at(dir.path(), 0);
    attempts.record_reported("kubectl");
    assert!(attempts.was_reported("kubectl"));

    attempts.record_success();

    assert!(!attempts.was_reported("kubectl"));
}
