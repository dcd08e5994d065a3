//! Obtains a new credential from the session, or else by a login.

use std::io::{self, IsTerminal as _};

use gatepass_client::auth::context::AuthContext;
use gatepass_client::auth::credential::Credential;
use gatepass_client::auth::credential_renewal::renew_or_use_cached;
use gatepass_client::auth::login::{self, LoginNeed, WorkloadError};
use gatepass_client::error::Error;

use crate::scoped::ancestor;

#[must_use]
enum Outcome<'a> {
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
        Outcome::Credential(renewed) => Ok(renewed),
        Outcome::LoginNeeded(need) => {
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
) -> Result<Outcome<'a>, Error> {
    // The earlier `refuse_under_lend_fast` misses a parent `lend` process if `XDG_STATE_HOME` was
    // not inherited, so run the full check.
    ancestor::refuse_descendant()?;
    if let Some(credential) = without_session(ctx, fallback.as_ref()).await? {
        return Ok(Outcome::Credential(credential));
    }

    let ctx = login::ensure_trusted(ctx).await?;
    let renewal = renew_or_use_cached(&ctx, fallback).await?;
    let error = match renewal.credential {
        Ok(credential) => return Ok(Outcome::Credential(credential)),
        Err(error) => error,
    };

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
    Ok(Outcome::LoginNeeded(LoginNeed {
        ctx,
        reason,
        old_fingerprint: renewal.fingerprint,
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

#[cfg(test)]
mod tests;
