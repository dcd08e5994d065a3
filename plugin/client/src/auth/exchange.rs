//! The certificate request: the issuer exchanges a session's ID token for a certificate. Logins and
//! renewals make the same request.

use gatepass_api::gateway::Issued;
use gatepass_api::{CertificateRequest, Delegation};
use time::Duration;

use crate::auth::certificate::check;
use crate::auth::context::{AuthContext, TrustedContext};
use crate::auth::credential::{Credential, Origin};
use crate::auth::groups;
use crate::error::Error;
use crate::issuer::{IssuerClient, IssuerError, IssuerRequest, clock_offset};
use crate::keys::{CredentialKey, KeyError, random};
use crate::os::clock::from_rfc3339;
use crate::session::Session;

/// The scope of the gateway token to request.
#[derive(Clone, Copy)]
pub enum Scope<'a> {
    Standard,
    Delegated(&'a Delegation),
    /// The permissions of the approved `sudo` request with this ID.
    Elevated(&'a str),
}

/// Obtains the user's credential for kubectl.
pub async fn request_credential(
    ctx: &TrustedContext<'_>,
    client: &IssuerClient<'_>,
    session: &Session,
) -> Result<Credential, Error> {
    let origin = Origin::Login(&session.fingerprint());
    let (key, previous) = choose_key(ctx, |cached| cached.origin() == origin)?;

    let issued = send(ctx, client, session, key.csr()?, Scope::Standard).await?;
    record_lifetime(ctx, &issued, session);

    let mut credential = accept(ctx, issued, &key)?.with_origin(origin, previous);
    credential.lost_groups = groups::track(ctx, session, &credential);
    Ok(credential)
}

/// Obtains a certificate for this CSR, and records the lifetime that the issuer grants the session.
pub async fn certificate(
    ctx: &TrustedContext<'_>,
    session: &Session,
    csr: String,
    scope: Scope<'_>,
) -> Result<Issued, Error> {
    let issued = send(ctx, &ctx.client()?, session, csr, scope).await?;
    record_lifetime(ctx, &issued, session);
    Ok(issued)
}

fn record_lifetime(ctx: &TrustedContext<'_>, issued: &Issued, session: &Session) {
    let lifetime = session_lifetime(issued, session);
    if lifetime > ctx.pins.longest_session {
        ctx.update_issuer(|trusted| {
            trusted.longest_session = lifetime.max(trusted.longest_session)
        });
    }
}

/// Sends the request. The caller must record the [`session_lifetime`].
pub(super) async fn send(
    ctx: &TrustedContext<'_>,
    client: &IssuerClient<'_>,
    session: &Session,
    csr: String,
    scope: Scope<'_>,
) -> Result<Issued, Error> {
    // The protocol calls the terms of `lend` a `purpose`.
    let (purpose, sudo) = match scope {
        Scope::Standard => (None, None),
        Scope::Delegated(delegation) => (Some(delegation.clone()), None),
        Scope::Elevated(id) => (None, Some(id.to_owned())),
    };
    if purpose.is_some() {
        require_scope(ctx, "read").await?;
    }

    let request = &CertificateRequest {
        id_token: session.id_token().clone(),
        login_token: session.login_token_to_send().cloned(),
        csr,
        purpose,
        sudo,
    };
    let call = IssuerRequest {
        issuer: &ctx.pins,
        session,
        agent: &ctx.agent(),
        request,
    };

    tracing::trace!(
        login_token = request.login_token.is_some(),
        offset = %ctx.pins.clock_offset(),
        "requesting a certificate"
    );
    let (issued, offset) = client.request_certificate(&call).await?;

    ctx.save_clock_offset(offset);
    ctx.attempts().record_success();
    Ok(issued)
}

pub(super) fn session_lifetime(issued: &Issued, session: &Session) -> Option<Duration> {
    Some(from_rfc3339(&issued.response.session_end)?.truncate_to_second() - session.login_time())
}

/// Fails with a clear error unless the issuer supports this scope. Direct mode supports none.
pub async fn require_scope(ctx: &TrustedContext<'_>, scope: &str) -> Result<(), Error> {
    let (info, offset) = ctx.client()?.cluster().await?;
    ctx.save_clock_offset(offset);

    if !info.purposes.iter().any(|supported| supported == scope) {
        return Err(Error::NoGateway(ctx.issuer.clone()));
    }
    Ok(())
}

/// Returns the key for the next credential, and the cached credential if it has the same key.
///
/// kubectl drops its connections when its certificate changes. At a gateway it therefore keeps the
/// login's first certificate, and each new gateway token must be bound to that certificate's key.
pub fn choose_key(
    ctx: &AuthContext<'_>,
    is_same_login: impl Fn(&Credential) -> bool,
) -> Result<(CredentialKey, Option<Credential>), KeyError> {
    match ctx.credential() {
        Some(cached) if cached.gateway_token().is_some() && is_same_login(&cached) => {
            Ok((CredentialKey::from_pem(&cached.key)?, Some(cached)))
        }
        _ => Ok((CredentialKey::generate()?, None)),
    }
}

/// Checks the issuer's response, and combines it with the key.
pub fn accept(
    ctx: &AuthContext<'_>,
    issued: Issued,
    key: &CredentialKey,
) -> Result<Credential, Error> {
    let offset = clock_offset(ctx.issuer, ctx.clock, &issued.response.server_time)?;
    let not_after = check(&issued.response, key)
        .map_err(|problem| IssuerError::InvalidResponse(ctx.issuer.clone(), problem.to_string()))?;

    let jitter = u16::from_be_bytes(random()?);
    let now = ctx.clock.now();
    let mut credential =
        Credential::new(issued.response, not_after, key.pem(), now, offset, jitter);
    credential.gateway = issued.gateway;
    credential.bearer_token = issued.bearer_token;
    if credential.requires_renewal() {
        credential.route = ctx.route.cloned();
    }

    Ok(credential.with_cluster_ca(ctx.cluster_ca, ctx.credential().as_ref()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fake_home::{FakeHome, UNREACHABLE_URL};
    use crate::testing::fixtures::{issuer_response, test_credential};

    #[test]
    fn reuses_key_only_for_same_login_at_gateway() {
        let home = FakeHome::new(UNREACHABLE_URL, false);
        let ctx = home.context();
        for (token, login, is_reused) in [
            (Some("t"), "a", true),
            (Some("t"), "b", false),
            (None, "a", false),
        ] {
            let mut response = issuer_response("alice");
            response.pass = token.map(Into::into);
            let mut cached =
                test_credential(response, ctx.clock.now()).with_origin(Origin::Login("a"), None);
            cached.key = CredentialKey::generate().unwrap().pem();
            ctx.save_credential(&cached);
            let (key, _) =
                choose_key(&ctx, |cached| cached.origin() == Origin::Login(login)).unwrap();
            assert_eq!(key.pem() == cached.key, is_reused, "{token:?} {login}");
        }
    }
}
