//! Checks the background process that keeps shells open at gateways that require renewals.

use gatepass_client::auth::advice;
use gatepass_client::auth::credential::{Credential, Freshness};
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
    let Record { pid, progress } = renewal_process::state(store, &entry)?;

    if let Some(failure) = progress.failure {
        let message = format!(
            "shells and watches at {url} cannot be kept open: {}",
            failure.message
        );
        return Some(CheckResult::new(
            CHECK,
            CheckStatus::Warning,
            message,
            failure.hint,
        ));
    }

    if !session.can_refresh() {
        return None;
    }
    if let Some(pid) = pid {
        return Some(CheckResult::ok(
            CHECK,
            format!("process {pid} keeps shells and watches at {url} open"),
        ));
    }

    let credential = Credential::read(&store.load(&entry).ok()??)?;
    if !credential.requires_renewal() || credential.freshness(now) == Freshness::Expired {
        return None;
    }

    Some(CheckResult::warning(
        CHECK,
        format!("the process that keeps shells and watches at {url} open is not running"),
        "run any kubectl command in that cluster, which starts it",
    ))
}
