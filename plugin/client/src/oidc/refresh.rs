//! Exchanges a refresh token for new tokens (RFC 6749 section 6).

use std::time::Duration;

use gatepass_api::Token;
use oauth2::{RefreshToken, Scope, TokenUrl};

use super::transport::{Transport, unreachable_error};
use super::{
    CheckedTokens, ErrorKind, OidcError, TOKEN_ENDPOINT, check_token_response, oauth_client,
};
use crate::config::trusted_issuers::PinnedIdp;
use crate::http::{self, Trust};

/// Exchanges a refresh token at the endpoint recorded at login. `scopes` are the login's scopes:
/// some providers return an ID token only if `openid` is requested, and include only the claims of
/// the requested scopes.
pub async fn refresh(
    idp: &PinnedIdp,
    trust: Trust<'_>,
    token_endpoint: &str,
    refresh_token: &Token,
    scopes: &[String],
    nonce: &str,
    timeout: Duration,
) -> Result<CheckedTokens, OidcError> {
    let endpoint = TokenUrl::new(token_endpoint.to_owned());
    let endpoint = endpoint.map_err(|error| OidcError::new(idp, ErrorKind::Metadata, error))?;
    let client = oauth_client(idp).set_token_uri(endpoint);
    let http = http::client_with_timeout(trust, timeout);
    let http = http.map_err(|error| unreachable_error(idp, &error))?;
    let transport = Transport::new(idp, &http, TOKEN_ENDPOINT);

    let refresh_token = RefreshToken::new(refresh_token.expose().to_owned());
    let exchange = async |scopes: &[String]| {
        let request = client.exchange_refresh_token(&refresh_token);
        let request = request.add_scopes(scopes.iter().cloned().map(Scope::new));
        let response = request
            .request_async(&|request| transport.send(request))
            .await;
        response.map_err(|error| OidcError {
            is_refresh: true,
            ..transport.classify_error(error)
        })
    };

    let response = match exchange(scopes).await {
        // Some providers ignore unknown scopes at login but reject them here, so retry without
        // scopes. The rejection does not consume the refresh token.
        Err(error) if &*error.code == "invalid_scope" => exchange(&[]).await,
        result => result,
    }?;
    Ok(check_token_response(idp, &response, nonce))
}
