//! Shares one login between all processes that need it at the same time.

use std::time::Duration;

use super::{LoggedIn, LoginOptions, Trigger, lock_login, log_in};
use crate::auth::cache;
use crate::auth::context::TrustedContext;
use crate::auth::credential_renewal::renew;
use crate::error::Error;
use crate::os::platform::kubectl_run_time;

pub struct LoginNeed<'a> {
    pub ctx: TrustedContext<'a>,
    pub reason: String,
    /// Identifies the session that could not be renewed.
    pub old_fingerprint: Option<String>,
}

/// Logs in under the login lock, while other processes wait for the result.
pub async fn once(need: LoginNeed<'_>) -> Result<LoggedIn<'_>, Error> {
    let ctx = &need.ctx;
    let started = ctx.clock.now();
    // A slow keyring may hold a session. Wait before locking, so that processes wait in parallel.
    let has_keyring_recovered =
        !would_undo_logout(ctx) && ctx.store.recovers_from_timeout(&ctx.session_entry());
    let lock = lock_login(ctx, None).await?;

    // Wait for any renewal in progress, which may make the login unnecessary: another process may
    // have read the session even though the keyring timed out for this one.
    drop(ctx.lock_credential().await?);
    // Another process may have logged in meanwhile, for this cluster or one that shares the
    // session.
    if let Some(credential) = cache::load(ctx).fresh() {
        return Ok(LoggedIn::Credential(credential.into()));
    }
    if has_keyring_recovered || stored_fingerprint(ctx) != need.old_fingerprint {
        match renew(ctx, None).await {
            Err(Error::LoginRequired { .. }) => {}
            renewed => return Ok(LoggedIn::Credential(renewed?.into())),
        }
    }

    let logins = ctx.session_attempts();
    let requests = ctx.attempts();
    let concurrent_failure = || {
        logins
            .failure_since(started)
            .or(requests.failure_since(started))
    };
    if let Some(error) = logins.recent_login_failure().or_else(concurrent_failure) {
        return Err(error);
    }

    // The user may be busy with something else, so a background process must not keep opening
    // browsers.
    let would_disturb =
        !ctx.ui.interactive() && (requests.opened_browser_recently() || logins.is_unattended());
    if !ctx.ui.can_log_in() || would_disturb || would_undo_logout(ctx) {
        return Err(ctx.login_required(need.reason));
    }

    let trigger = Trigger::OnDemand {
        reason: &need.reason,
    };
    log_in(ctx, lock, &LoginOptions::default(), trigger).await
}

/// Calls `request`. If that needs a login, calls `announce`, logs in and calls `request` again.
pub async fn retry_after_login<T>(
    ctx: &TrustedContext<'_>,
    request: impl AsyncFn() -> Result<T, Error>,
    announce: impl AsyncFnOnce() -> Result<(), Error>,
) -> Result<T, Error> {
    let old_fingerprint = stored_fingerprint(ctx);
    let reason = match request().await {
        Err(Error::LoginRequired { why, .. }) => why,
        result => return result,
    };

    announce().await?;
    let need = LoginNeed {
        ctx: ctx.clone(),
        reason,
        old_fingerprint,
    };
    once(need).await?.exchange_and_store().await?;
    request().await
}

/// Whether an automatic login would restore access after a logout or revocation without the user's
/// intent. With single sign-on, merely opening the login page restores access. The login is
/// considered intentional only if the command was started at a terminal after the logout or
/// revocation. The start time is checked only if the caller is kubectl.
fn would_undo_logout(ctx: &TrustedContext<'_>) -> bool {
    /// Process start times are rounded to seconds.
    const LEEWAY: Duration = Duration::from_secs(2);
    let Some(since_ended) = ctx.session_attempts().since_session_ended() else {
        return false;
    };
    let started_earlier = |run_time: Duration| run_time.saturating_sub(LEEWAY) > since_ended.abs();
    !ctx.ui.interactive() || kubectl_run_time().is_some_and(started_earlier)
}

pub fn stored_fingerprint(ctx: &TrustedContext<'_>) -> Option<String> {
    let session = ctx.session().ok()??;
    Some(session.fingerprint())
}
