//! Checks the background process that keeps shells open at gateways that require renewals.

use gatepass_client::auth::advice;
use gatepass_client::auth::renewal_process::{self, Record};
use gatepass_client::config::trusted_issuers::TrustedIssuer;
use gatepass_client::session::Session;
use gatepass_client::store::Store;
use time::OffsetDateTime;

use super::{CheckResult, CheckStatus, sessions_by_profile};

const CHECK: &str = "renewal";

pub(super) fn check(
    trusted: &TrustedIssuer,
    store: &Store,
    now: OffsetDateTime,
) -> Vec<CheckResult> {
    let sessions = sessions_by_profile(trusted, Some(store), now);
    let mut results = Vec::new();

    for session in sessions.values() {
        if let Some((problem, hint)) = advice::for_session(session, &trusted.identity_provider) {
            let message = format!("{}: {problem}", trusted.url);
            results.push(CheckResult::warning(CHECK, message, hint));
        }
    }

    for (profile, session) in &sessions {
        results.extend(check_process(trusted, profile, session, store, now));
    }
    results
}

fn check_process(
    trusted: &TrustedIssuer,
    profile: &str,
    session: &Session,
    store: &Store,
    now: OffsetDateTime,
) -> Option<CheckResult> {
    let url = &trusted.url;
    let entry = trusted.credential_entry(profile);
    let Record { pid, progress } = renewal_process::state(store, &entry, now)?;

    let Some(failure) = progress.failure else {
        let message = format!("process {} keeps shells and watches at {url} open", pid?);
        return session
            .can_refresh()
            .then(|| CheckResult::ok(CHECK, message));
    };

    // The error's own hint is to log in again, which would end the streams during an outage.
    if failure.is_outage && pid.is_some() {
        let message = format!(
            "shells and watches at {url} cannot be renewed now: {}. The gateway keeps them open \
             while it sees the same outage, and otherwise closes them within minutes",
            failure.message
        );
        let hint = "wait for the outage to end. If it lasts, tell your platform team";
        return Some(CheckResult::warning(CHECK, message, hint));
    }

    let message = format!(
        "shells and watches at {url} cannot be kept open: {}",
        failure.message
    );
    Some(CheckResult::new(
        CHECK,
        CheckStatus::Warning,
        message,
        failure.hint,
    ))
}
