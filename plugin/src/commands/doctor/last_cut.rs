//! Asks a gateway why it last closed one of the user's streams, and when its replicas started.
//! The request is signed with the session key, so it also works for a user who can no longer get a
//! credential.

use gatepass_api::gateway::last_cut::{LastCutRequest, LastCutResponse};
use gatepass_api::people::Cut;
use gatepass_client::config::settings::{IssuerUrl, Settings};
use gatepass_client::config::trusted_issuers::TrustedIssuer;
use gatepass_client::error::Error;
use gatepass_client::http::Route;
use gatepass_client::issuer::{IssuerClient, IssuerRequest};
use gatepass_client::os::clock::from_rfc3339;
use gatepass_client::session::Session;
use gatepass_client::ssh_agent::SshAgent;
use gatepass_client::store::Store;
use gatepass_client::store::lock::Locks;
use time::OffsetDateTime;
use tokio::time::timeout;

use super::{CheckResult, NETWORK_TIMEOUT, sessions_by_profile};
use crate::output::in_words;
use crate::system::System;

const CHECK: &str = "last cut";
const RESTARTS: &str = "restarts";
const RESTART_EFFECT: &str = "A restart, as for a new release or a drained node, closes each shell, \
    port forward and watch at that replica";

/// Returns a result for each account on this machine that has had a cut, and a note on restarts.
pub(super) async fn check(
    trusted: &TrustedIssuer,
    route: Option<&Route>,
    settings: &Settings,
    store: Option<&Store>,
    system: &System<'_>,
) -> Vec<CheckResult> {
    let Some(store) = store else {
        return Vec::new();
    };
    let now = system.clock.now();
    let agent = SshAgent {
        settings,
        locks: Locks::new(store.metadata_dir().join("locks")),
        ui: system.ui,
    };
    let unknown = |cause: &str| {
        let message = format!("cannot ask {} for closed streams: {cause}", trusted.url);
        CheckResult::unknown(CHECK, message, None)
    };

    let mut results = Vec::new();
    let mut note = None;
    for (profile, session) in sessions_by_profile(trusted, Some(store), now) {
        for signer in sessions_to_ask_with(&session, profile, trusted, now) {
            if is_key_in_agent(signer) {
                note.get_or_insert_with(|| not_asked(trusted));
                continue;
            }

            let request = Box::pin(ask(trusted, route, signer, &agent, system));
            let result = match timeout(NETWORK_TIMEOUT, request).await {
                Ok(Ok(LastCutResponse { cut, started })) => {
                    note = describe_starts(&started, trusted, now).or(note);
                    cut.and_then(|cut| describe(&cut, signer, &session, trusted, now))
                }
                // An older gateway, or a login so old that the provider has withdrawn its signing
                // key.
                Ok(Err(Error::Issuer(error))) if error.is_permanent() => None,
                Ok(Err(error)) => Some(unknown(&error.to_string())),
                Err(_) => Some(unknown("the gateway did not respond in time")),
            };
            results.extend(result.filter(|result| !results.contains(result)));
        }
    }
    results.extend(note);
    results
}

/// For each account, the newest session that the issuer already knows. It must not learn of any
/// other.
fn sessions_to_ask_with<'a>(
    session: &'a Session,
    profile: &str,
    trusted: &TrustedIssuer,
    now: OffsetDateTime,
) -> Vec<&'a Session> {
    let mut known = Vec::new();
    if trusted.has_seen(profile, &session.fingerprint()) {
        known.push(session);
    }

    for old in session.replaced.iter().rev() {
        let has_account = known.iter().any(|new| new.subject == old.session.subject);
        if !has_account && trusted.may_accept(old, now) {
            known.push(&old.session);
        }
    }
    known
}

/// Such a key may need a touch for each cluster.
fn is_key_in_agent(session: &Session) -> bool {
    (session.key()).is_ok_and(|key| key.agent_fingerprint().is_some())
}

fn not_asked(trusted: &TrustedIssuer) -> CheckResult {
    let message = format!(
        "{} was not asked for closed streams and restarts, because your session key may need a \
         touch. {RESTART_EFFECT}. Your platform team sees both with: kubectl gatepass who",
        trusted.url
    );
    CheckResult::ok(RESTARTS, message)
}

async fn ask(
    trusted: &TrustedIssuer,
    route: Option<&Route>,
    session: &Session,
    agent: &SshAgent<'_>,
    system: &System<'_>,
) -> Result<LastCutResponse, Error> {
    let url = IssuerUrl::parse(&trusted.url)?;
    let ca = trusted.certificate_authority.as_deref();
    let client = IssuerClient::new(&url, agent.settings.trust(ca), route, system.clock)?;

    let request = LastCutRequest {
        token: session.login_token.clone(),
    };
    let call = IssuerRequest {
        issuer: trusted,
        session,
        agent,
        request: &request,
    };
    Ok(client.last_cut(&call).await?)
}

/// This is only a note, because a replica that has restarted does not know whose streams it closed.
fn describe_starts(
    started: &[String],
    trusted: &TrustedIssuer,
    now: OffsetDateTime,
) -> Option<CheckResult> {
    let times = started.iter().filter_map(|time| from_rfc3339(time));
    let mut ages: Vec<_> = times.map(|time| ago(time, trusted, now)).collect();
    ages.dedup();
    if ages.is_empty() {
        return None;
    }

    let message = format!(
        "the replicas of {} started {}. {RESTART_EFFECT}",
        trusted.url,
        ages.join(" and ")
    );
    Some(CheckResult::ok(RESTARTS, message))
}

fn ago(time: OffsetDateTime, trusted: &TrustedIssuer, now: OffsetDateTime) -> String {
    format!("{} ago", in_words(now + trusted.clock_offset() - time))
}

/// `signer` is the session that asked, which the `current` one may have replaced.
fn describe(
    cut: &Cut,
    signer: &Session,
    current: &Session,
    trusted: &TrustedIssuer,
    now: OffsetDateTime,
) -> Option<CheckResult> {
    let time = from_rfc3339(&cut.time);
    let message = format!(
        "{} closed your {} {}: {}",
        trusted.url,
        cut.stream_in_words(),
        time.map_or("recently".into(), |time| ago(time, trusted, now)),
        cut.why
    );

    let is_not_renewed = cut.reason == "not-renewed";
    if signer.subject != current.subject {
        // The earlier account's other cuts do not concern the current one.
        let is_since_switch = time.is_some_and(|time| time >= current.login_time());
        let message = format!("{message}, because you logged in with another account");
        let hint = "start the command again. To stay logged in to both accounts, use a profile: \
                    docs/for-users.md#use-several-accounts";
        let result = CheckResult::warning(CHECK, message, hint);
        return (is_not_renewed && is_since_switch).then_some(result);
    }

    // The gateway knows only that no renewal arrived. This machine may know why.
    let hint = match &current.cannot_refresh {
        Some(cause) if is_not_renewed => {
            let hint = "log in again; if you cannot, ask whether your account is disabled";
            return Some(CheckResult::warning(
                CHECK,
                format!("{message}, and {cause}"),
                hint,
            ));
        }
        None if is_not_renewed => {
            "if no other check gives a cause, that login has expired or was replaced, its machine \
             was asleep or offline, its keyring was locked, or its background process was stopped. \
             Start the command again"
        }
        _ => "if a command was running, check its effect before you repeat it",
    };
    Some(CheckResult::warning(CHECK, message, hint))
}

#[cfg(test)]
mod tests {
    use gatepass_client::session::CannotRefresh;
    use gatepass_client::testing::fake_home::FakeHome;
    use gatepass_client::testing::fixtures::test_session;

    use super::*;

    const URL: &str = "https://gatepass.test";

    #[test]
    fn adds_the_cause_that_only_this_machine_knows() {
        let trusted = FakeHome::new(URL, true).trust(|_| {});
        let now = from_rfc3339("2027-01-01T09:20:00Z").unwrap();
        let mut session = test_session("alice", now, "t");
        session.cannot_refresh = Some(CannotRefresh::refused("invalid_grant"));
        let cut = Cut {
            time: "2027-01-01T09:15:00Z".into(),
            user: "alice".into(),
            session: "s".into(),
            path: "/api/v1/namespaces/shop/pods/web/exec".into(),
            reason: "not-renewed".into(),
            why: "your session was not renewed in time".into(),
        };

        assert_eq!(
            describe(&cut, &session, &session, &trusted, now)
                .unwrap()
                .message,
            "https://gatepass.test closed your shell in shop/web 5 minutes ago: your session was \
             not renewed in time, and your session at the identity provider has ended: \
             invalid_grant"
        );
    }

    #[test]
    fn issuer_learns_of_no_session_that_it_has_not_seen() {
        let mut trusted = FakeHome::new(URL, true).trust(|_| {});
        let now = from_rfc3339("2027-01-01T09:20:00Z").unwrap();
        let first = test_session("alice", now, "first");
        let mut second = test_session("alice", now, "second");
        second.replaced = first.clone().into_replaced(Vec::new(), false);
        let chosen = |trusted: &TrustedIssuer| {
            let sessions = sessions_to_ask_with(&second, "default", trusted, now);
            Vec::from_iter(sessions.into_iter().map(Session::fingerprint))
        };
        assert!(chosen(&trusted).is_empty());

        for session in [&first, &second] {
            trusted.record_login("default", &session.fingerprint());
            assert_eq!(chosen(&trusted), [session.fingerprint()]);
        }
    }
}
