//! Obtains a credential when the keyring has no usable one, by renewal or else by login.

use crate::{
    auth::{
        context::AuthContext,
        credential::{Credential, Freshness},
        login::{self, WorkloadError},
        renewal::{Renewal, concurrent_result, lock_credential, renew},
    },
    commands::lend::ancestor,
    config::trusted_issuers::TrustedIssuer,
    error::{Error, with_hint},
    store::lock::LockKind,
};

/// Obtains a credential with the least expensive method that works.
pub(super) async fn obtain(ctx: &AuthContext<'_>) -> Result<Credential, Error> {
    // The earlier `refuse_descendant_fast` misses a parent `lend` process if `XDG_STATE_HOME` was not inherited, so run the full check.
    ancestor::refuse_descendant()?;
    if let Some(source) = &ctx.settings.workload {
        return login::workload_credential(ctx, source).await;
    }
    let cached = unexpired_credential(ctx).filter(|cached| cached.matches_cluster(ctx.cluster_ca));
    #[cfg(unix)]
    if let Some(credential) = crate::commands::ssh::request_credential(ctx, cached.as_ref()).await? {
        return Ok(credential);
    }
    let trusted = login::ensure_trusted(ctx).await?;
    let started = ctx.clock.now();
    let issue_lock = ctx.locks().try_acquire(&ctx.credential_entry(), LockKind::Issue);
    if issue_lock.is_none() {
        // Another process is renewing the credential. Use the cached one if it is still valid.
        if let Some(cached) = cached {
            return Ok(cached);
        }
        // Wait for that process before reading the session, because a desktop keyring fails when hundreds of processes query it at once.
        drop(lock_credential(ctx).await?);
        if let Some(outcome) = concurrent_result(ctx, started) {
            return outcome;
        }
    }
    let old_fingerprint = login::stored_fingerprint(ctx, &trusted);
    let error = match renew(ctx, &trusted, issue_lock).await {
        Ok(Renewal::Success(credential)) => return Ok(*credential),
        Ok(Renewal::LoginNeeded(reason)) => ctx.login_required(reason),
        Err(error) => error,
    };
    // Do not start a login while the cached credential is still valid.
    if let Some(cached) = fall_back_to_cached(ctx, &trusted, &error) {
        return Ok(cached);
    }
    let login_reason = match error {
        // In CI, report the missing workload token, because a hint about the keyring or a browser would be misleading.
        Error::LoginRequired { .. } | Error::Store(_) if ctx.settings.in_ci && !ctx.ui.interactive() => {
            return Err(WorkloadError::NoToken.into());
        }
        Error::LoginRequired { why, .. } if ctx.ui.can_log_in() => why,
        // An unresponsive keyring must not lock out a user who can log in.
        Error::Store(error) if ctx.ui.interactive() => error.to_string(),
        error => return Err(error),
    };
    login::log_in_once(ctx, &trusted, &login_reason, old_fingerprint).await
}

/// The stored credential, if it is still valid.
pub(super) fn unexpired_credential(ctx: &AuthContext<'_>) -> Option<Credential> {
    ctx.credential()
        .filter(|cached| cached.freshness(ctx.clock.now()) != Freshness::Expired)
}

/// Returns the stored credential if it is still valid. Warns that renewal failed, unless the stored credential is fresh. The credential is
/// read again, because a logout, another login or a revocation may have deleted or replaced it in the meantime.
fn fall_back_to_cached(ctx: &AuthContext<'_>, trusted: &TrustedIssuer, error: &Error) -> Option<Credential> {
    if let Some(fresh) = ctx.fresh_credential() {
        return Some(fresh);
    }
    let cached = unexpired_credential(ctx)?;
    // Postpone the next renewal attempt. Otherwise, an outage would delay every command until the credential expires. Write only while
    // holding both locks: a renewal holds the `Issue` lock, and a logout or login holds the `Refresh` lock while it deletes the credential.
    let locks = ctx.locks();
    let issue_lock = locks.try_acquire(&ctx.credential_entry(), LockKind::Issue);
    let refresh_lock = locks.try_acquire(&ctx.session_entry(trusted), LockKind::Refresh);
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
