//! `close`: closes emergency sessions before they expire.

mod clusters;
mod evidence;
mod revocation;

use clusters::{Clusters, NotStored};
use futures_util::future::join;
use gatepass_break_glass::event::Event;
use gatepass_client::error::{CommandError as _, with_hint};
use gatepass_client::os::runtime::block_on;
use gatepass_client::text::escape::Escaped;
use zeroize::Zeroizing;

use super::BreakGlassContext;
use crate::break_glass::error::BreakGlassError;
use crate::break_glass::session::{EmergencySession, EmergencySessionError, EmergencySessionStore};
use crate::readiness::selection::Selection;

/// Closes every emergency session. Deleting the keys has priority, so this continues even if
/// closing one session or writing the log fails.
pub(super) fn close(ctx: &BreakGlassContext<'_>) -> Result<(), BreakGlassError> {
    let sessions = EmergencySessionStore::new(ctx.paths);
    let stored = sessions.list(ctx.clock.now());
    for warning in &stored.warnings {
        ctx.terminal.say(&format!("kubectl-gatepass: {warning}"));
    }

    let store = ctx.settings.store(ctx.paths);
    let mut any_closed = false;
    let mut any_failed = false;
    let mut to_revoke = Vec::new();
    for session in stored.open.iter().chain(&stored.opened_in_future) {
        let key = sessions.load_key(session, store.as_ref());
        let outcome = sessions.close(session, store.as_ref());
        ctx.terminal.say(&describe_outcome(session, &outcome));
        any_failed |= outcome.is_err();
        if matches!(
            outcome,
            Ok(()) | Err(EmergencySessionError::KeyNotDeleted(_))
        ) {
            any_closed = true;
            ctx.log_event(Event::Closed {
                credential: session.credential_id.clone(),
            });
            to_revoke.push((session, key));
        }
    }

    for expired in &stored.expired {
        let _ = sessions.close(expired, store.as_ref());
    }

    // Contact the servers only after deleting all stored keys, because a request may hang until it
    // times out.
    for (session, key) in to_revoke {
        let messages = make_last_requests(session, key, ctx);
        for message in messages.unwrap_or_else(|error| revocation::warn_of_all(session, &error)) {
            ctx.terminal.say(&message);
        }
    }

    match (any_failed, any_closed) {
        (true, _) => Err(BreakGlassError::NotClosed),
        (false, true) => Ok(()),
        (false, false) => Err(BreakGlassError::NoSession),
    }
}

fn describe_outcome(
    session: &EmergencySession,
    outcome: &Result<(), EmergencySessionError>,
) -> String {
    let cluster = Escaped(&session.cluster);
    match outcome {
        Ok(()) => format!("The emergency session for {cluster} is closed, and its key is deleted."),
        Err(error) => format!(
            "Failed to completely remove the emergency session for {cluster}: {}",
            with_hint(error, error.hint())
        ),
    }
}

/// Returns the messages for the user.
fn make_last_requests(
    session: &EmergencySession,
    key: Result<Zeroizing<String>, EmergencySessionError>,
    ctx: &BreakGlassContext<'_>,
) -> Result<Vec<String>, NotStored> {
    let key = key.map_err(NotStored::Key)?;
    let clusters = Clusters::new(session, key, &Selection::all(ctx.resolver()));

    // A gateway accepts the evidence of a revoked certificate, so neither request waits.
    let (warning, messages) = block_on(join(
        evidence::send(session, &clusters),
        revocation::revoke_all(session, &clusters),
    ))?;
    Ok(warning.into_iter().chain(messages).collect())
}

/// Sends the evidence of a session that `open` has replaced.
pub(super) fn send_evidence(
    session: &EmergencySession,
    key: Zeroizing<String>,
    ctx: &BreakGlassContext<'_>,
) {
    let clusters = Clusters::new(session, key, &Selection::all(ctx.resolver()));
    if let Ok(Some(warning)) = block_on(evidence::send(session, &clusters)) {
        ctx.terminal.say(&warning);
    }
}

#[cfg(test)]
mod tests;
