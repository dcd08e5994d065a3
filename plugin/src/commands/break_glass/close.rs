//! `close`: closes emergency sessions before they expire.

use gatepass_break_glass::event::Event;
use gatepass_break_glass::request::format_time;
use gatepass_client::error::{CommandError as _, with_hint};
use gatepass_client::text::escape::Escaped;

use super::BreakGlassContext;
use crate::break_glass::error::BreakGlassError;
use crate::break_glass::probe;
use crate::break_glass::session::{EmergencySession, EmergencySessionError, EmergencySessionStore};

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
    let mut to_report = Vec::new();
    for session in stored.open.iter().chain(&stored.opened_in_future) {
        let key = sessions.load_key(session, store.as_ref());
        let outcome = sessions.close(session, store.as_ref());
        ctx.terminal.say(&describe_outcome(session, &outcome));
        any_failed |= outcome.is_err();
        if matches!(
            outcome,
            Ok(()) | Err(EmergencySessionError::KeyNotDeleted { .. })
        ) {
            any_closed = true;
            ctx.log_event(Event::Closed {
                credential: session.credential_id.clone(),
            });
            to_report.extend(key.ok().map(|key| (session, key)));
        }
    }

    for expired in &stored.expired {
        let _ = sessions.close(expired, store.as_ref());
    }

    // Contact the servers only after deleting all stored keys, because a request may hang until it
    // times out.
    for (session, key) in &to_report {
        probe::trigger_audit_event(session, key);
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
        Ok(()) => format!(
            "The emergency session for {cluster} is closed, and its key is deleted. The \
             certificate remains valid until {} UTC. {}",
            format_time(session.not_after),
            session.revocation_advice()
        ),
        Err(error) => format!(
            "Failed to completely remove the emergency session for {cluster}: {}",
            with_hint(error, error.hint())
        ),
    }
}

#[cfg(test)]
mod tests;
