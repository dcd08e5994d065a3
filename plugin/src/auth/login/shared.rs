//! Shares one login between all processes that need it at the same time.

use std::time::Duration;

use super::{lock_login, log_in};
use crate::{
    auth::{
        context::AuthContext,
        credential::Credential,
        renewal::{Renewal, lock_credential, renew},
    },
    cli::LoginArgs,
    config::trusted_issuers::TrustedIssuer,
    error::Error,
    os::platform::kubectl_run_time,
    store::Entry,
};

/// Logs in under the login lock, while other processes wait for the result. `old_fingerprint` identifies the session that could not be
/// renewed.
pub async fn log_in_once(
    context: &AuthContext<'_>,
    trusted: &TrustedIssuer,
    reason: &str,
    old_fingerprint: Option<String>,
) -> Result<Credential, Error> {
    let started = context.clock.now();
    let _lock = lock_login(context, trusted, None).await?;
    let (credential_entry, session_entry) = (context.credential_entry(), context.session_entry(trusted));
    // Wait for any renewal in progress, which may make the login unnecessary: another process may have read the session even though the
    // keyring timed out for this one.
    drop(lock_credential(context).await?);
    // Another process may have logged in meanwhile, for this cluster or one that shares the session.
    if let Some(credential) = context.fresh_credential() {
        return Ok(credential);
    }
    if stored_fingerprint(context, trusted) != old_fingerprint
        && let Renewal::Success(credential) = renew(context, trusted, None).await?
    {
        return Ok(*credential);
    }
    let attempts = context.attempts();
    let failure = attempts
        .recent_login_failure(&session_entry)
        .or_else(|| attempts.failure_since(&session_entry, started))
        .or_else(|| attempts.failure_since(&credential_entry, started));
    match failure {
        Some(error) => Err(error),
        // The user may be busy with something else, so a background process must not keep opening browsers.
        None if !context.ui.interactive()
            && (attempts.opened_browser_recently(&credential_entry)
                || attempts.is_unattended(&session_entry)) =>
        {
            Err(context.login_required(reason.into()))
        }
        None if would_undo_logout(context, &session_entry) => Err(context.login_required(reason.into())),
        None => log_in(context, trusted, &LoginArgs::default(), Some(reason)).await,
    }
}

/// Whether an automatic login would restore access after a logout or revocation without the user's intent. With single sign-on, merely
/// opening the login page restores access. The login is considered intentional only if the command was started at a terminal after the
/// logout or revocation. The start time is checked only if the caller is kubectl.
fn would_undo_logout(context: &AuthContext<'_>, session_entry: &Entry<'_>) -> bool {
    /// Process start times are rounded to seconds.
    const LEEWAY: Duration = Duration::from_secs(2);
    context
        .attempts()
        .since_session_ended(session_entry)
        .is_some_and(|since_ended| {
            !context.ui.interactive()
                || kubectl_run_time()
                    .is_some_and(|run_time| run_time.saturating_sub(LEEWAY) > since_ended.abs())
        })
}

/// The fingerprint of the stored session.
pub fn stored_fingerprint(context: &AuthContext<'_>, trusted: &TrustedIssuer) -> Option<String> {
    let session = context.session(trusted).ok()??;
    Some(session.fingerprint())
}
