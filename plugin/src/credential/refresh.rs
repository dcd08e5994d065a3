//! Obtains a new credential from the session, or else by a login.

use std::io::{self, IsTerminal as _};

use gatepass_client::auth::cache;
use gatepass_client::auth::context::{AuthContext, TrustedContext};
use gatepass_client::auth::credential::{Credential, Freshness};
use gatepass_client::auth::login::{self, LoginNeed, WorkloadError};
use gatepass_client::auth::renewal::{concurrent_result, renew_from};
use gatepass_client::error::{Error, with_hint};
use gatepass_client::session::Session;
use gatepass_client::store::lock::LockKind;

use crate::scoped::ancestor;

#[must_use]
enum Refreshed<'a> {
    /// A new credential, or the cached one if the renewal failed.
    Credential(Credential),
    LoginNeeded(LoginNeed<'a>),
}

/// On first use, this also asks the user to trust the issuer. `fallback` is the cached credential,
/// if it is still valid.
pub async fn renew_or_log_in(
    ctx: &AuthContext<'_>,
    fallback: Option<Credential>,
) -> Result<Credential, Error> {
    match trust_and_renew(ctx, fallback).await? {
        Refreshed::Credential(renewed) => Ok(renewed),
        Refreshed::LoginNeeded(need) => {
            let credential = login::once(need).await?.exchange_and_store().await?;
            if ctx.ui.interactive() && io::stderr().is_terminal() {
                ctx.say(&format!("logged in as {}", credential.username));
            }
            Ok(credential)
        }
    }
}

async fn trust_and_renew<'a>(
    ctx: &AuthContext<'a>,
    fallback: Option<Credential>,
) -> Result<Refreshed<'a>, Error> {
    // The earlier `refuse_descendant_fast` misses a parent `lend` process if `XDG_STATE_HOME` was
    // not inherited, so run the full check.
    ancestor::refuse_descendant()?;
    if let Some(credential) = without_session(ctx, fallback.as_ref()).await? {
        return Ok(Refreshed::Credential(credential));
    }

    let ctx = login::ensure_trusted(ctx).await?;
    let started = ctx.clock.now();
    let issue_lock = ctx.try_lock_credential();
    if issue_lock.is_none() {
        // Another process is renewing the credential. Use the cached one if it is still valid.
        if let Some(cached) = fallback {
            return Ok(Refreshed::Credential(cached));
        }

        // Wait for that process before reading the session, because a desktop keyring fails when
        // hundreds of processes query it at once.
        drop(ctx.lock_credential().await?);
        if let Some(outcome) = concurrent_result(&ctx, started) {
            return outcome.map(Refreshed::Credential);
        }
    }

    let (old_fingerprint, renewed) = match ctx.session() {
        Ok(stored) => (
            stored.as_ref().map(Session::fingerprint),
            renew_from(&ctx, stored, issue_lock).await,
        ),
        Err(error) => {
            // The fallback takes this lock again.
            drop(issue_lock);
            (None, Err(error.into()))
        }
    };
    let error = match renewed {
        Ok(credential) => return Ok(Refreshed::Credential(credential)),
        Err(error) => error,
    };

    // Do not start a login while the cached credential is still valid.
    if let Some(cached) = fall_back_to_cached(&ctx, &error) {
        return Ok(Refreshed::Credential(cached));
    }

    let reason = match error {
        // In CI, report the missing workload token, because a hint about the keyring or a browser
        // would be misleading.
        Error::LoginRequired { .. } | Error::Store(_)
            if ctx.settings.in_ci && !ctx.ui.interactive() =>
        {
            return Err(WorkloadError::NoToken.into());
        }
        Error::LoginRequired { why, .. } if ctx.ui.can_log_in() => why,
        // An unresponsive keyring must not lock out a user who can log in.
        Error::Store(error) if ctx.ui.interactive() => {
            ctx.warn_session_unreadable(&error);
            error.to_string()
        }
        error => return Err(error),
    };
    Ok(Refreshed::LoginNeeded(LoginNeed {
        ctx,
        reason,
        old_fingerprint,
    }))
}

/// Gets the credential of a workload, or the one that `kubectl gatepass ssh` forwards to this host.
#[cfg_attr(
    not(unix),
    expect(unused_variables, reason = "only Unix forwards credentials")
)]
pub(super) async fn without_session(
    ctx: &AuthContext<'_>,
    fallback: Option<&Credential>,
) -> Result<Option<Credential>, Error> {
    match &ctx.settings.workload {
        Some(source) => login::workload_credential(ctx, source).await.map(Some),
        #[cfg(unix)]
        None => crate::credential::forwarding::request_credential(ctx, fallback).await,
        #[cfg(not(unix))]
        None => Ok(None),
    }
}

/// Returns the stored credential if it is still valid. Warns that renewal failed, unless the stored
/// credential is fresh. The credential is read again, because a logout, another login or a
/// revocation may have deleted or replaced it in the meantime.
fn fall_back_to_cached(ctx: &TrustedContext<'_>, error: &Error) -> Option<Credential> {
    if let Some(fresh) = cache::load(ctx).fresh() {
        return Some(fresh);
    }

    let is_valid = |cached: &Credential| cached.freshness(ctx.clock.now()) != Freshness::Expired;
    let cached = ctx.credential().filter(is_valid)?;

    // Postpone the next renewal attempt. Otherwise, an outage would delay every command until the
    // credential expires. Write only while holding both locks: a renewal holds the `Issue` lock,
    // and a logout or login holds the `Refresh` lock while it deletes the credential.
    let issue_lock = ctx.try_lock_credential();
    let refresh_lock = ctx
        .locks()
        .try_acquire(&ctx.session_entry(), LockKind::Refresh);
    if issue_lock.is_some()
        && refresh_lock.is_some()
        && ctx.credential()?.credential_id == cached.credential_id
    {
        let postponed = cached.clone().postpone_renewal(ctx.clock.now());
        ctx.save_credential(&postponed.with_cluster_ca(ctx.cluster_ca, None));
    }

    ctx.say(&format!(
        "the credential could not be renewed and expires in {} s: {}",
        cached.remaining(ctx.clock.now()).whole_seconds(),
        with_hint(error, error.hint())
    ));
    Some(cached)
}

#[cfg(test)]
mod tests;
