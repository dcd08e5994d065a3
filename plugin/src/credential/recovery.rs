//! A fresh credential is renewed only after the plugin has seen the cluster reject it with a 401.
//! That renewal never involves the user, and replaces only a login's own credential.
//!
//! A cluster rejects one if its keys were rotated, or if the local clock stood still during sleep.
//!
//! For each cluster and profile, the plugin probes at most every ten seconds, or a minute after a
//! timeout, and renews at most once a minute. It probes only for client-go, never during shell
//! completion, and cannot recognize a repeated call behind a wrapper that does not `exec` it. A
//! failed renewal leaves the cached credential in place, unless the session is revoked or only a
//! login can help.

mod probe;

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::Path;

use aws_lc_rs::digest::{SHA256, digest};
use gatepass_client::auth::cache;
use gatepass_client::auth::context::AuthContext;
use gatepass_client::auth::credential::{Credential, Origin};
use gatepass_client::auth::credential_renewal::replace;
use gatepass_client::auth::login::check_settings;
use gatepass_client::error::{Error, with_hint};
use gatepass_client::exec_credential::ExecCredential;
use gatepass_client::os::files::open_regular;
use gatepass_client::os::memory_dir::fallback_for;
use gatepass_client::os::paths::create_private_dir;
use gatepass_client::os::runtime::block_on;
use gatepass_client::os::terminal::is_completing;

use super::invocation::Invocation;
use crate::scoped::ancestor;

/// Returns the caller's parts of `cached`, or of its replacement if the cluster rejects it.
///
/// client-go reports a 401 only by running the plugin again. It also does so for a piped manifest
/// and for a pod's own 401, so a repeated call is just a reason to [`probe`].
pub fn replace_if_rejected(
    invocation: &Invocation,
    ctx: &AuthContext<'_>,
    caller: Option<String>,
    cached: Credential,
) -> Result<ExecCredential, Error> {
    let has_received = |caller| is_repeated(ctx, &format!("{caller} {}", cached.credential_id));
    let may_be_rejected =
        invocation.info.is_client_go && is_from_login(&cached) && caller.is_some_and(has_received);
    let cached = invocation.select(cached)?;
    if !may_be_rejected || is_completing() || !ctx.attempts().claim_probe() {
        return Ok(cached);
    }

    let is_rejected = block_on(probe::is_rejected(ctx, &invocation.info, &cached)).unwrap_or(false);
    if !is_rejected || !ctx.attempts().claim_recovery() {
        return Ok(cached);
    }

    match block_on(renew_rejected(invocation, ctx, &cached))? {
        Ok(renewed) => Ok(renewed.unwrap_or(cached)),
        // The renewal has deleted the credential, because the session has ended.
        Err(error) if ctx.credential().is_none() => Err(error),
        Err(error) => {
            let problem = "the cluster rejected the credential, which could not be renewed";
            ctx.say(&with_hint(format!("{problem}: {error}"), error.hint()));
            Ok(cached)
        }
    }
}

/// Replaces a credential that got a 401. Returns `None` unless a login's credential is cached.
pub async fn renew_rejected(
    invocation: &Invocation,
    ctx: &AuthContext<'_>,
    rejected: &ExecCredential,
) -> Result<Option<ExecCredential>, Error> {
    let load_cached = || {
        let cached = cache::load(ctx).fresh().filter(is_from_login);
        cached.map(|cached| invocation.select(cached)).transpose()
    };
    ancestor::refuse_descendant()?;

    // Another command, or another context of this one, may have replaced it already.
    let lock = ctx.lock_credential().await?;
    let cached = load_cached()?;
    if cached.as_ref() != Some(rejected) {
        return Ok(cached);
    }

    let ctx = &ctx.pinned()?;
    check_settings(ctx, &ctx.pins)?;
    if ctx.settings.file.session_key.is_some() {
        return Err(ctx.login_required("your hardware key may need a touch".into()));
    }
    if ctx.session_attempts().since_session_ended().is_some() {
        return Err(ctx.login_required("your session was logged out or revoked".into()));
    }

    let renewed = replace(ctx, ctx.clock.now(), lock).await;

    // No login starts while a credential is cached, so every command would get a 401. But this
    // context may name the wrong server, and the credential may still work in others.
    let needs_login = matches!(renewed, Err(Error::LoginRequired { .. }));
    if needs_login
        && !probe::works_at_published_server(ctx, rejected).await
        && load_cached()?.as_ref() == Some(rejected)
        && let Err(error) = ctx.store.delete(&ctx.credential_entry())
    {
        tracing::warn!(%error, "cannot delete a rejected credential");
    }

    // After a concurrent logout, the new credential is not stored and must not be used.
    renewed?;
    load_cached()
}

/// A job has no session, and renewing a forwarded credential could prompt at the SSH client.
fn is_from_login(credential: &Credential) -> bool {
    matches!(credential.origin(), Origin::Login(_))
}

/// Records a delivery, and returns whether it was recorded before.
///
/// Every kubectl command runs this, so the record is a hash table of 256 digests, without locks or
/// `fsync`. A lost entry only delays the recovery by one request.
fn is_repeated(ctx: &AuthContext<'_>, delivery: &str) -> bool {
    let digest = digest(&SHA256, delivery.as_bytes());
    let digest = digest.as_ref();
    let record_in = |dir: &Path| {
        create_private_dir(dir).map_err(io::Error::other)?;
        let path = dir.join("deliveries");
        let mut file = open_regular(&path, File::options().read(true).write(true).create(true))?;

        let mut previous = [0; 32];
        let slot = SeekFrom::Start(u64::from(digest[0]) * 32);
        file.seek(slot)?;
        let is_repeated = file.read_exact(&mut previous).is_ok() && previous == digest;

        file.seek(slot)?;
        file.write_all(digest).map(|()| is_repeated)
    };

    let dir = ctx.paths.state_dir();
    let recorded =
        record_in(dir).or_else(|error| record_in(&fallback_for(dir, true).ok_or(error)?));
    recorded.unwrap_or(false)
}

#[cfg(test)]
pub(crate) mod tests;
