//! Finds out what helps when a cluster refuses the cached credential. kubectl's message does not
//! say, so this renews the credential, and the plugin's own error then has the advice.

use gatepass_client::auth::context::AuthContext;
use gatepass_client::auth::credential_renewal::replace;
use gatepass_client::auth::login::check_settings;
use gatepass_client::auth::streams::needs_user;
use gatepass_client::error::Error;
use gatepass_client::store::Store;

use crate::kubernetes::target::Target;
use crate::scoped::ancestor;
use crate::system::System;

#[must_use]
pub(super) enum Verdict {
    /// kubectl now has a new credential.
    Renewed,
    /// The issuer or the identity provider refuses the session.
    Refused(Error),
    /// The renewal failed for a reason that does not explain the refusal.
    Unknown,
}

/// Only the timeouts of the renewal's own requests limit this. Cancelling a refresh could lose a
/// rotated refresh token.
pub(super) async fn ask_issuer(target: &Target, store: &Store, system: &System<'_>) -> Verdict {
    match Box::pin(renew(target, store, system)).await {
        Ok(()) => Verdict::Renewed,
        Err(error) if needs_user(&error) => Verdict::Refused(error),
        Err(error) => {
            tracing::info!(%error, "cannot renew the refused credential");
            Verdict::Unknown
        }
    }
}

async fn renew(target: &Target, store: &Store, system: &System<'_>) -> Result<(), Error> {
    ancestor::refuse_under_lend(system.env)?;

    let cluster_ca = target.info.cluster.ca_digest();
    let ctx = AuthContext {
        cluster_ca: cluster_ca.as_deref(),
        route: target.route.as_ref(),
        ..system.auth_context(target.settings.issuer()?, &target.settings, store)
    };
    let ctx = &ctx.pinned()?;
    check_settings(ctx, &ctx.pins)?;

    let lock = ctx.lock_credential().await?;
    replace(ctx, ctx.clock.now(), lock).await.map(drop)
}
