//! Deletes the cached credentials that would keep a change from taking effect. A failure does not
//! fail `setup`, because a credential is renewed within minutes anyway.

use gatepass_api::gateway::{BearerTokens, Discovery};
use gatepass_client::auth::context::AuthContext;
use gatepass_client::auth::discard::discard_credentials;
use gatepass_client::config::trusted_issuers::TrustedIssuer;

/// Credentials from another OIDC client or tenant may have another username and other groups.
pub(super) fn discard_if_client_changed(
    ctx: &AuthContext<'_>,
    old: &TrustedIssuer,
    new: &TrustedIssuer,
) {
    let (old_idp, new_idp) = (&old.identity_provider, &new.identity_provider);
    if old_idp.shares_session_with(new_idp) && old_idp.tenant == new_idp.tenant {
        return;
    }

    if let Err(error) = discard_credentials(&new.url, ctx.store, ctx.paths) {
        ctx.say(&format!(
            "WARNING: the previous OIDC client's certificates from {} cannot be deleted, so \
             kubectl may use them until they expire: {error}",
            ctx.issuer
        ));
    }
}

/// Behind a proxy that terminates TLS, the gateway rejects a credential without a bearer token.
pub(super) fn discard_if_token_missing(ctx: &AuthContext<'_>, discovery: &Discovery) {
    let needs_token = (discovery.gateway.as_ref())
        .is_some_and(|gateway| gateway.bearer_tokens == BearerTokens::Always);
    if needs_token
        && ctx
            .credential()
            .is_some_and(|cached| cached.bearer_token.is_none())
    {
        let _ = ctx.store.delete(&ctx.credential_entry());
    }
}
