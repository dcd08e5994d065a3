//! Describes what still gives access on this machine after a logout.

use gatepass_client::auth::context::stored_session;
#[cfg(unix)]
use gatepass_client::auth::forwarded_sockets::{SOCKET_DIR, sockets};
use gatepass_client::config::settings::Settings;
use gatepass_client::error::with_hint;
use gatepass_client::os::paths::Paths;
use time::OffsetDateTime;

use super::describe_session;
use crate::break_glass::session::EmergencySessionStore;
use crate::unused_store;

pub(super) fn describe(settings: &Settings, paths: &Paths, now: OffsetDateTime) -> Vec<String> {
    let mut lines = Vec::new();
    if let Ok(store) = settings.store(paths) {
        for name in store.sessions().unwrap_or_default() {
            let is_unusable = matches!(stored_session(&store, &name.entry(), now), Ok((None, _)));
            if !is_unusable {
                lines.push(format!(
                    "you still have a session from {}; to end all sessions, run: kubectl gatepass \
                     logout --all",
                    describe_session(&name)
                ));
            }
        }
    }

    if let Some(warning) = unused_store::warning(settings, paths) {
        let warning = with_hint(warning, Some(unused_store::HINT.into()));
        lines.push(format!("WARNING: {warning}"));
    }

    // A logout leaves these open, because reopening one would take another ceremony.
    for session in EmergencySessionStore::new(paths).list(now).open {
        lines.push(format!(
            "an emergency session is still open\n  {}",
            session.announcement()
        ));
    }

    #[cfg(unix)]
    if sockets(SOCKET_DIR.as_ref()).next().is_some() {
        let note = "a session that `kubectl gatepass ssh` forwards to this machine gives access \
                    until that connection closes";
        lines.push(note.into());
    }
    lines
}
