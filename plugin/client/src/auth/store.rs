//! Stores a new credential in the keyring, unless its session was logged out or replaced meanwhile.

use crate::auth::context::TrustedContext;
use crate::error::Error;
use crate::session::Session;

#[must_use]
pub(crate) enum Stored {
    Done,
    /// A login replaced the session during the request, perhaps with another account. Nothing was
    /// stored.
    SessionReplaced(Box<Session>),
}

/// Calls `save` unless the session was logged out or replaced during the request to the issuer.
pub(crate) async fn unless_replaced(
    ctx: &TrustedContext<'_>,
    session: &Session,
    save: impl FnOnce(),
) -> Result<Stored, Error> {
    let _session_lock = ctx.lock_session().await?;
    match ctx.session() {
        // The user logged out after this command started. The command still gets its credential,
        // without a login prompt.
        Ok(None) => return Ok(Stored::Done),
        Ok(Some(stored)) if !stored.is_same_login(session) => {
            return Ok(Stored::SessionReplaced(stored.into()));
        }
        Ok(Some(_)) => {}
        // The session cannot be read now. Store the new credential anyway.
        Err(error) => tracing::warn!(%error, "failed to check whether the session is still stored"),
    }

    save();
    Ok(Stored::Done)
}
