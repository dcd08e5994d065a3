//! Checks an ID token's issuer, audience and nonce with the `openidconnect` crate.
//!
//! The signature is not checked here, because the token came directly from the identity provider
//! over TLS (OpenID Connect Core section 3.1.3.7, point 6). The Gatepass issuer verifies the
//! signature, the expiry and `azp`.

use data_encoding::BASE64URL_NOPAD;
use gatepass_api::Token;
use openidconnect::core::{CoreIdToken, CoreIdTokenVerifier, CoreJsonWebKeySet};
use openidconnect::{ClaimsVerificationError, ClientId, IssuerUrl, Nonce};
use serde_json::{Map, Value};

use crate::config::trusted_issuers::PinnedIdp;
use crate::os::clock::from_unix;
use crate::session::IdToken;

/// Why an ID token is rejected. The messages contain unescaped text from the provider.
#[derive(Debug, thiserror::Error)]
pub(super) enum IdTokenError {
    #[error("the ID token is not a signed JWT")]
    NotJwt,
    #[error(
        "the ID token is encrypted; turn off ID token encryption for this client at the provider"
    )]
    Encrypted,
    #[error("the ID token is malformed: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error("the identity provider's URL is invalid: {0}")]
    Url(#[from] url::ParseError),
    #[error(transparent)]
    Claims(#[from] ClaimsVerificationError),
}

/// Checks a token from the provider's token endpoint. A wrong nonce is an error; a missing one is
/// left to the caller.
pub(super) fn check(idp: &PinnedIdp, token: &Token, nonce: &str) -> Result<IdToken, IdTokenError> {
    let client_id = ClientId::new(idp.client_id.clone());
    let issuer = IssuerUrl::new(idp.issuer.clone())?;
    let verifier =
        CoreIdTokenVerifier::new_public_client(client_id, issuer, CoreJsonWebKeySet::default())
            .insecure_disable_signature_check()
            // Disables the expiry check, which is left to the Gatepass issuer.
            .set_time_fn(|| chrono::DateTime::UNIX_EPOCH)
            .set_other_audience_verifier_fn(|_| true);

    let verify_nonce = |token_nonce: Option<&Nonce>| match token_nonce {
        Some(token_nonce) if token_nonce.secret() != nonce => {
            Err("the nonce belongs to another login".to_owned())
        }
        _ => Ok(()),
    };
    let claims = parseable_copy(token)?.into_claims(&verifier, verify_nonce)?;

    let display_name = claims.preferred_username().map(|name| name.as_str());
    let display_name = display_name.or_else(|| claims.email().map(|email| email.as_str()));
    Ok(IdToken {
        token: token.clone(),
        iat: from_unix(claims.issue_time().timestamp()),
        exp: Some(from_unix(claims.expiration().timestamp())),
        subject: claims.subject().to_string(),
        display_name: display_name.unwrap_or(claims.subject()).to_owned(),
        has_nonce: claims.nonce().is_some(),
    })
}

/// A copy of the token with only the claims that the plugin uses. `openidconnect` parses every
/// standard claim strictly, so a malformed `updated_at` or `address` would otherwise prevent the
/// login.
fn parseable_copy(token: &Token) -> Result<CoreIdToken, IdTokenError> {
    let (header, payload, signature) = match token.expose().split('.').collect::<Vec<_>>()[..] {
        [header, payload, signature] => (header, payload, signature),
        [_header, _key, _iv, _ciphertext, _tag] => return Err(IdTokenError::Encrypted),
        _ => return Err(IdTokenError::NotJwt),
    };

    // `openidconnect` rejects an algorithm that it does not know, even if it checks no signature.
    let mut header = decode_object(header)?;
    header.insert("alg".into(), "RS256".into());

    let mut claims = decode_object(payload)?;
    claims.retain(|name, value| match name.as_str() {
        "iss" | "sub" | "aud" | "iat" | "exp" | "nonce" => true,
        "preferred_username" | "email" => value.is_string(),
        _ => false,
    });

    let header = BASE64URL_NOPAD.encode(&serde_json::to_vec(&header)?);
    let payload = BASE64URL_NOPAD.encode(&serde_json::to_vec(&claims)?);
    Ok(format!("{header}.{payload}.{signature}").parse()?)
}

fn decode_object(part: &str) -> Result<Map<String, Value>, IdTokenError> {
    let json = BASE64URL_NOPAD.decode(part.as_bytes());
    let json = json.map_err(|_| IdTokenError::NotJwt)?;
    Ok(serde_json::from_slice(&json)?)
}
