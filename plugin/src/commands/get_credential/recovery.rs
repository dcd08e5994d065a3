//! Replaces a cached credential that the cluster has rejected, because the local clock stood still during sleep or the keys were rotated.
//!
//! client-go reports a 401 only by running the plugin again. That can also have other reasons, so recovery never involves the user.

use std::{
    fs::File,
    io::{self, Read as _, Seek as _, SeekFrom, Write as _},
    path::Path,
};

use aws_lc_rs::digest::{SHA256, digest};

use crate::{
    auth::{
        cache,
        context::AuthContext,
        credential::{Credential, Origin},
        login::check_settings,
        renewal::replace,
    },
    commands::lend::ancestor,
    error::{Error, with_hint},
    os::{files::open_regular, memory_dir::fallback_for, paths::create_private_dir, runtime::block_on},
    store::lock::LockKind,
    text::hints::login_command,
};

/// Returns `cached`, unless this client-go process has received it before and it can be renewed. Fails only if it was revoked.
pub(super) fn replace_if_rejected(
    ctx: &AuthContext<'_>,
    caller: Option<String>,
    cached: Credential,
) -> Result<Credential, Error> {
    let has_received = |caller| is_repeated(ctx, &format!("{caller} {}", cached.credential_id));
    // Renewing a forwarded credential could prompt the user at the SSH client.
    let is_own = matches!(cached.origin(), Origin::Login(_));
    if !(is_own && caller.is_some_and(has_received) && ctx.attempts().claim_recovery()) {
        return Ok(cached);
    }
    let renewed = renew_silently(ctx);
    // The renewal may have replaced or deleted the credential. After a concurrent logout, its result is not stored and must not be used.
    let Some(current) = cache::load(ctx).valid() else {
        return renewed.map(|()| cached);
    };
    if let Err(error) = renewed {
        let problem = "the cluster may have rejected the credential, which could not be renewed";
        ctx.say(&with_hint(format!("{problem}: {error}"), error.hint()));
    }
    Ok(current)
}

fn renew_silently(ctx: &AuthContext<'_>) -> Result<(), Error> {
    ancestor::refuse_descendant()?;
    let ctx = &ctx.pinned()?;
    check_settings(ctx, &ctx.pins)?;
    // A hardware key may need a touch for each signature.
    if ctx.settings.file.session_key.is_some() || ctx.session_attempts().since_session_ended().is_some() {
        let login = login_command(ctx.issuer.as_str(), &ctx.settings.profile);
        ctx.say(&format!("if the cluster rejects your credential, run: {login}"));
    } else if let Some(lock) = ctx.locks().try_acquire(&ctx.credential_entry(), LockKind::Issue) {
        block_on(replace(ctx, ctx.clock.now(), lock))??;
    }
    Ok(())
}

/// Records a delivery, and returns whether it was recorded before.
///
/// Every kubectl command runs this, so the record is a hash table of 256 digests, without locks or `fsync`. A lost entry only delays the
/// recovery by one request.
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
    let recorded = record_in(dir).or_else(|error| record_in(&fallback_for(dir, true).ok_or(error)?));
    recorded.unwrap_or(false)
}

#[cfg(test)]
mod tests;
