//! Lets one process renew a credential, while the others wait for its result or use the cached one.
//!
//! A renewal holds the `Issue` lock. A process that had to wait for that lock looks for the
//! holder's result before it makes an attempt of its own.

use time::OffsetDateTime;

use super::{no_session, obtain};
use crate::auth::cache;
use crate::auth::context::{AuthContext, Purpose, TrustedContext};
use crate::auth::credential::{Credential, Freshness};
use crate::error::{Error, with_hint};
use crate::os::files::LockGuard;
use crate::session::Session;
use crate::store::lock::LockKind;

/// The result of [`renew_or_use_cached`].
#[must_use]
pub struct Renewal {
    /// A new credential or the cached one, or else the error of this process's attempt.
    pub credential: Result<Credential, Error>,
    /// The [fingerprint](Session::fingerprint) of the session, if this process has read one.
    pub fingerprint: Option<String>,
}

/// Like [`renew`], for a command that must not be delayed or fail while a cached credential is
/// valid. `cached` is that credential. An error means that this process made no attempt: the wait
/// for another process has timed out, or that process has failed.
pub async fn renew_or_use_cached(
    ctx: &TrustedContext<'_>,
    cached: Option<Credential>,
) -> Result<Renewal, Error> {
    let without_attempt = |credential| Renewal {
        credential: Ok(credential),
        fingerprint: None,
    };

    let started = ctx.clock.now();
    let lock = ctx.try_lock_credential();
    if lock.is_none() {
        if let Some(cached) = cached {
            return Ok(without_attempt(cached));
        }

        // Wait for the other process before reading the session, because a desktop keyring fails
        // when hundreds of processes query it at once.
        drop(ctx.lock_credential().await?);
        if let Some(outcome) = concurrent_result(ctx, started) {
            return outcome.map(without_attempt);
        }
    }

    let (fingerprint, renewed) = match ctx.session() {
        Ok(stored) => (
            stored.as_ref().map(Session::fingerprint),
            renew_from(ctx, stored, lock).await,
        ),
        Err(error) => {
            // The fallback takes this lock again.
            drop(lock);
            (None, Err(error.into()))
        }
    };

    let credential = renewed.or_else(|error| fall_back_to_cached(ctx, &error).ok_or(error));
    Ok(Renewal {
        credential,
        fingerprint,
    })
}

/// Renews and stores the credential. `held_lock` is the guard from
/// [`AuthContext::lock_credential`], if the caller already has it.
pub async fn renew(
    ctx: &TrustedContext<'_>,
    held_lock: Option<LockGuard>,
) -> Result<Credential, Error> {
    // Read the session before locking. If the keyring hangs, all processes then time out in
    // parallel instead of one after another.
    renew_from(ctx, ctx.session()?, held_lock).await
}

/// Like [`renew`], even if the cached credential is fresh.
pub async fn replace(
    ctx: &TrustedContext<'_>,
    started: OffsetDateTime,
    lock: LockGuard,
) -> Result<Credential, Error> {
    share_failure(ctx, obtain(ctx, None, started, &lock).await)
}

/// Like [`renew`], for a caller that has just read the `stored` session.
async fn renew_from(
    ctx: &TrustedContext<'_>,
    stored: Option<Session>,
    held_lock: Option<LockGuard>,
) -> Result<Credential, Error> {
    let started = ctx.clock.now();
    if stored.is_none() {
        return Err(no_session(ctx));
    }

    let (lock, known_session) = match held_lock {
        Some(held_lock) => (held_lock, stored),
        // The user may log in or out during the wait.
        None => (ctx.lock_credential().await?, None),
    };
    if let Some(outcome) = concurrent_result(ctx, started) {
        return outcome;
    }

    share_failure(ctx, obtain(ctx, known_session, started, &lock).await)
}

/// Records a failure for the processes that wait for the lock.
fn share_failure(
    ctx: &AuthContext<'_>,
    renewed: Result<Credential, Error>,
) -> Result<Credential, Error> {
    // The background process may have an outdated environment, so a waiting command must make its
    // own attempt.
    let shares_failure = ctx.purpose != Purpose::Background;
    if shares_failure
        && let Err(error) = &renewed
        && !matches!(error, Error::LoginRequired { .. })
    {
        ctx.attempts().record_failure(error);
    }
    renewed
}

/// The result of another process's renewal, for a process that has been waiting since `started`.
fn concurrent_result(
    ctx: &AuthContext<'_>,
    started: OffsetDateTime,
) -> Option<Result<Credential, Error>> {
    if let Some(credential) = cache::load(ctx).fresh() {
        return Some(Ok(credential));
    }

    ctx.attempts().failure_since(started).map(Err)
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
