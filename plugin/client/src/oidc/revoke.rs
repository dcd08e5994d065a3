//! Revokes a refresh token at the identity provider (RFC 7009).

use std::time::Duration;

use gatepass_api::Token;
use oauth2::{ConfigurationError, RefreshToken, RevocationUrl};

use super::transport::{Transport, unreachable_error};
use super::{ErrorKind, OidcError, oauth_client};
use crate::config::trusted_issuers::PinnedIdp;
use crate::http::{self, Trust};

/// The timeout is short because the user is waiting for the logout to finish.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the revocation endpoint to store in the session, or `None` if it is missing, invalid or
/// not https. The login works without an endpoint, but a logout then cannot revoke the refresh
/// token.
pub(super) fn valid_endpoint(endpoint: Option<&str>) -> Option<String> {
    let endpoint = RevocationUrl::new(endpoint?.to_owned()).ok()?;
    (endpoint.url().scheme() == "https").then(|| endpoint.to_string())
}

/// Revokes a refresh token at the endpoint recorded at login, without retries.
///
/// `Ok` means that the token is no longer valid. Providers also report success for an unknown token
/// (RFC 7009 section 2.2).
pub async fn revoke(
    idp: &PinnedIdp,
    trust: Trust<'_>,
    endpoint: &str,
    refresh_token: &Token,
) -> Result<(), OidcError> {
    let metadata_error =
        |problem: &dyn ToString| OidcError::new(idp, ErrorKind::Metadata, problem.to_string());
    let endpoint =
        RevocationUrl::new(endpoint.to_owned()).map_err(|error| metadata_error(&error))?;

    let http = http::client(trust).map_err(|error| unreachable_error(idp, &error))?;
    let transport = Transport::new(idp, &http, "revocation");
    let client = oauth_client(idp).set_revocation_url(endpoint);
    let request = client
        .revoke_token(RefreshToken::new(refresh_token.expose().to_owned()).into())
        .map_err(|error: ConfigurationError| metadata_error(&error))?;

    let send = |request| transport.send(request);
    match tokio::time::timeout(TIMEOUT, request.request_async(&send)).await {
        Ok(Ok(())) => Ok(()),
        // Only the status matters (RFC 7009 section 2.2), and some providers respond with 204.
        Ok(Err(_)) if (200..300).contains(&transport.status.get()) => Ok(()),
        Ok(Err(error)) => Err(transport.classify_error(error)),
        Err(_) => Err(transport.outage(format!(
            "did not respond to the revocation request within {} s",
            TIMEOUT.as_secs()
        ))),
    }
}
