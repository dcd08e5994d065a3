//! Ends a session, or one of its scoped credentials, at an issuer.

use std::time::Duration;

use gatepass_api::LogoutRequest;

use crate::config::settings::IssuerUrl;
use crate::config::trusted_issuers::TrustedIssuer;
use crate::error::Error;
use crate::http::Route;
use crate::issuer::{IssuerClient, IssuerRequest};
use crate::os::clock::Clock;
use crate::session::Session;
use crate::ssh_agent::SshAgent;

/// How long to wait for [`revoke_at`]. The issuer's write can take ten seconds and still succeed, as
/// beside an admission webhook that does not respond and fails open.
pub const LOGOUT_TIMEOUT: Duration = Duration::from_secs(15);

/// Revokes the session at one issuer. If `scoped_session_id` is set, revokes only the scoped
/// credential with that session ID.
pub async fn revoke_at(
    session: &Session,
    trusted: &TrustedIssuer,
    route: Option<&Route>,
    clock: &dyn Clock,
    agent: &SshAgent<'_>,
    scoped_session_id: Option<String>,
) -> Result<(), Error> {
    let url = IssuerUrl::parse(&trusted.url)?;
    let trust = agent
        .settings
        .trust(trusted.certificate_authority.as_deref());
    let client = IssuerClient::new(&url, trust, route, clock)?;

    // Send the session's first ID token, because refreshed ID tokens may lack the nonce that binds
    // them to the session key.
    let request = LogoutRequest {
        token: session.login_token.clone(),
        lent: scoped_session_id,
    };
    let issuer_request = IssuerRequest {
        issuer: trusted,
        session,
        agent,
        request: &request,
    };
    Ok(client.logout(&issuer_request).await?)
}
