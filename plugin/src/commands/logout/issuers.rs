//! Revokes a session at the issuers where it was used.

use gatepass_api::revocation::is_session_id;
use gatepass_client::auth::credential::Credential;
use gatepass_client::auth::logout::{LOGOUT_TIMEOUT, revoke_at};
use gatepass_client::config::trusted_issuers::TrustedIssuer;
use gatepass_client::error::{Error, with_hint};
use gatepass_client::http::Route;
use gatepass_client::issuer::IssuerError;
use gatepass_client::os::clock::Clock;
use gatepass_client::session::Session;
use gatepass_client::ssh_agent::{SshAgent, extra_timeout, with_signing_queue};
use gatepass_client::text::escape::argument;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use super::LogoutContext;
use crate::kubernetes::context::Contexts;
use crate::parallel::for_each_cluster;

/// Revokes the session, and the earlier sessions that it replaced, at each issuer where they were
/// used. Issuers are called in parallel, so that an unresponsive issuer does not delay the others.
/// Returns the names of the clusters that confirmed the revocation.
pub(super) async fn revoke_everywhere(
    ctx: &mut LogoutContext<'_>,
    session: &Session,
    matching_issuers: &[&TrustedIssuer],
    profile: &str,
) -> Vec<String> {
    let session_uses = session_uses(ctx, session, matching_issuers, profile);
    let agent = SshAgent {
        settings: ctx.settings,
        locks: ctx.locks.clone(),
        ui: ctx.ui,
    };
    let request_timeout = LOGOUT_TIMEOUT + extra_timeout(ctx.settings);

    let revoke_by = async |usage: &SessionUse<'_>, route: Option<&Route>| {
        let mut outcome = Ok(());
        for session in &usage.sessions {
            // After a rejection, continue with the next session. After a timeout, skip this
            // issuer's remaining sessions.
            let request = revoke_at(session, &usage.trusted, route, ctx.clock, &agent, None);
            let result = timeout(request_timeout, request).await?;
            outcome = outcome.and(result);
        }
        Ok::<_, Elapsed>(outcome)
    };

    // The session is deleted afterwards, so there is no second chance to try another route.
    let calls = for_each_cluster(&session_uses, async |usage| {
        let (first, others) = usage
            .routes
            .split_first()
            .expect("an issuer has its own URL");
        let mut result = revoke_by(usage, first.as_ref()).await;
        for route in others {
            if !is_unreachable(&result) {
                break;
            }
            result = revoke_by(usage, route.as_ref()).await;
        }
        result
    });
    let results = with_signing_queue(calls).await;

    let mut revoked_clusters = Vec::new();
    for (usage, result) in session_uses.iter().zip(results) {
        let trusted = &usage.trusted;
        let is_forgotten = ctx.forgotten.is_some_and(|url| url.as_str() == trusted.url);
        let may_be_uninstalled = is_forgotten && is_unreachable(&result);
        let reason = match result {
            Ok(Ok(())) => {
                revoked_clusters.push(trusted.cluster_name.clone());
                continue;
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("it did not respond within {} s", request_timeout.as_secs()),
        };

        let (message, hint) = describe_failure(usage, &reason, ctx.clock);
        if may_be_uninstalled {
            let hint = format!("if the cluster still exists: {hint}");
            let warning = with_hint(message, Some(hint));
            ctx.footnotes
                .say(&format!("kubectl-gatepass: WARNING: {warning}"));
        } else {
            ctx.failures.add(message, hint);
        }
    }
    revoked_clusters
}

/// The message and the hint for a session that was not revoked.
fn describe_failure(usage: &SessionUse<'_>, reason: &str, clock: &dyn Clock) -> (String, String) {
    let credential = usage.credential.as_ref();
    let validity = match credential {
        Some(cached) => {
            let seconds = cached.remaining(clock.now()).whole_seconds();
            format!("for at most {} min", (seconds.max(0) + 59) / 60)
        }
        None => "until they expire".into(),
    };
    let message = format!(
        "the session was not revoked at the issuer {}: {reason}; its credentials remain valid \
         {validity}, and nothing on this machine can renew them",
        usage.trusted.url
    );

    let session_id = credential.map(|cached| &cached.session);
    let session_id = session_id.filter(|session_id| is_session_id(session_id));
    let target_flag = match (session_id, &usage.username) {
        (Some(session_id), _) => format!("--session {session_id}"),
        (None, Some(username)) => format!("--user={}", argument(username, "<USER>")),
        (None, None) => "--user NAME".into(),
    };
    let hint = format!(
        "to revoke it immediately, ask your platform team to run: kubectl gatepass revoke \
         {target_flag}"
    );

    (message, hint)
}

fn is_unreachable(result: &Result<Result<(), Error>, Elapsed>) -> bool {
    use IssuerError::{InvalidResponse, Outage, Unreachable};

    matches!(
        result,
        Err(_)
            | Ok(Err(Error::Issuer(
                Unreachable(..) | Outage(..) | InvalidResponse(..)
            )))
    )
}

/// The distinct routes to an issuer: those of its contexts, that of the last renewal, and its URL.
fn routes_to(
    issuer: &str,
    contexts: &Contexts,
    credential: Option<&Credential>,
) -> Vec<Option<Route>> {
    let last_used = credential.and_then(|credential| credential.route.as_ref());

    let mut routes = Vec::new();
    for route in contexts
        .routes_to(issuer)
        .into_iter()
        .chain([last_used, None])
    {
        let route = route.cloned();
        if !routes.contains(&route) {
            routes.push(route);
        }
    }
    routes
}

/// An issuer and the sessions to revoke there.
struct SessionUse<'s> {
    trusted: TrustedIssuer,
    routes: Vec<Option<Route>>,
    sessions: Vec<&'s Session>,
    /// The stored credential, whose expiry and session ID appear in error messages. `None` if
    /// `sessions` includes a replaced session or one of another OIDC client, whose expiry and ID
    /// differ.
    credential: Option<Credential>,
    /// The name in the stored credential, if all `sessions` belong to that user.
    username: Option<String>,
}

/// Returns the issuers at which the session, or an earlier session that it replaced, was used. A
/// session was used at an issuer if the trusted issuers file (`accepted.json`) records that, or if
/// a credential from that issuer is still stored. The file is read again, because the session may
/// have been used at more issuers since the command started.
fn session_uses<'s>(
    ctx: &LogoutContext<'_>,
    session: &'s Session,
    matching_issuers: &[&TrustedIssuer],
    profile: &str,
) -> Vec<SessionUse<'s>> {
    let fingerprint = session.fingerprint();
    let now = ctx.clock.now();
    let issuers = ctx
        .issuers_file
        .all()
        .unwrap_or_else(|_| ctx.issuers.to_vec());

    let mut uses = Vec::new();
    for trusted in issuers {
        let cached = ctx.store.load(&trusted.credential_entry(profile));
        let credential = cached
            .ok()
            .flatten()
            .and_then(|bytes| Credential::read(&bytes));
        let routes = routes_to(&trusted.url, ctx.contexts, credential.as_ref());

        let is_matching = matching_issuers
            .iter()
            .any(|issuer| issuer.url == trusted.url);
        let was_used =
            trusted.has_seen(profile, &fingerprint) || credential.is_some() && is_matching;

        let replaced: Vec<_> = session
            .replaced
            .iter()
            .rev()
            .filter(|old| trusted.may_accept(old, now))
            .map(|old| &old.session)
            .collect();
        let is_one_user = is_matching && replaced.iter().all(|old| old.subject == session.subject);
        let username = credential.as_ref().map(|cached| cached.username.clone());
        let credential = credential.filter(|_| is_matching && replaced.is_empty());

        let mut sessions = replaced;
        if was_used {
            sessions.insert(0, session);
        }
        if sessions.is_empty() {
            continue;
        }

        uses.push(SessionUse {
            trusted,
            routes,
            sessions,
            credential,
            username: username.filter(|_| is_one_user),
        });
    }
    uses
}
