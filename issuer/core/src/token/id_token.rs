//! Verifies ID tokens (OpenID Connect Core section 2).
//!
//! An [`UnverifiedToken`] is only parsed, and may be used only to select a configured provider and
//! key. [`Claims`] exist only after the signature and the claims have been checked.

pub(crate) mod claims;
pub(crate) mod keys;
mod login_token;
mod unverified;

use std::time::Duration;

pub use claims::Claims;
pub use keys::{Algorithm, KeySet, KeySetError, KeySets};
pub use login_token::{LoginTokenError, verify_login_token};
use serde_json::{Map, Value};
pub use unverified::UnverifiedToken;

use crate::timestamp::Timestamp;
use crate::token::idp::IdentityProvider;
use crate::token::jws;

/// The tolerated clock skew. It applies only to `exp`, `nbf`, `iat` and the login time that the
/// client reports.
pub(crate) const LEEWAY: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("the token is malformed: {0}")]
    Malformed(#[from] jws::Error),
    #[error("the token is malformed: claim `{0}` is missing or of the wrong type")]
    Claim(&'static str),
    #[error("the token's identity provider (`iss`) is not configured for this cluster")]
    UnknownIdp,
    #[error("the identity provider's keys are currently unavailable")]
    KeysUnavailable,
    #[error(
        "the token's `alg` must be RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, ES512, \
         EdDSA, Ed25519, ML-DSA-44, ML-DSA-65 or ML-DSA-87, not HS256 or none; give this client an \
         RSA or EC signing key at the identity provider"
    )]
    UnsupportedAlgorithm,
    #[error(
        "none of the identity provider's signing keys matches the token's `kid` and `alg`; \
         the key must be published, and an RSA key needs at least 2048 bits"
    )]
    UnknownKey,
    #[error("the token's signature does not match the identity provider's signing key")]
    BadSignature,
    #[error("the token's {0} indicates that it is not an ID token")]
    NotAnIdToken(&'static str),
    #[error("the token's audience (`aud`) is not a client ID that is configured for this cluster")]
    WrongAudience,
    #[error(
        "the token's authorized party (`azp`) must be a configured client ID that is also in \
         `aud`; `azp` is required if `aud` has several values"
    )]
    WrongParty,
    #[error("the token expired {} s ago", .0.as_secs())]
    Expired(Duration),
    #[error("the token is not valid yet; it becomes valid in {} s", .0.as_secs())]
    NotYetValid(Duration),
    #[error(
        "the token was issued {} s ago; the maximum age is {} s",
        .age.as_secs(), .max.as_secs()
    )]
    NotFresh { age: Duration, max: Duration },
}

/// The purpose for which a token is verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenUse {
    /// The token proves the user's current identity. It must not be expired or too old.
    Fresh,
    /// The token only identifies a session, as a login token or in a logout request. It may be
    /// expired or old.
    Login,
}

/// Verifies a token's type, signature, claims and times. [`crate::token::binding`] and
/// [`crate::policy::mapping`] run afterwards.
///
/// `keys` are the provider's published keys; `None` if they could not be fetched.
pub fn verify(
    token: UnverifiedToken<'_>,
    idp: &IdentityProvider,
    keys: Option<&KeySet>,
    usage: TokenUse,
    now: Timestamp,
) -> Result<Claims, Error> {
    // Reject other kinds of tokens that the provider signs with the same key, such as `at+jwt`
    // (RFC 9068) and `logout+jwt`. See RFC 8725, section 3.11.
    if let Some(typ) = token.typ()
        && !typ.eq_ignore_ascii_case("JWT")
    {
        return Err(Error::NotAnIdToken("header `typ`"));
    }

    let payload = verify_signature(token, idp, keys)?;
    let claims = Claims::from_signed(payload, idp)?;
    claims.check_times(usage, idp.max_token_age, now)?;

    Ok(claims)
}

/// A token's claims without any verification, for display only.
pub fn unverified_claims(text: &str) -> Result<Map<String, Value>, Error> {
    Ok(UnverifiedToken::parse(text)?.jws.payload)
}

/// Verifies the signature and returns the payload. The caller checks what kind of token it is.
pub(crate) fn verify_signature(
    token: UnverifiedToken<'_>,
    idp: &IdentityProvider,
    keys: Option<&KeySet>,
) -> Result<Map<String, Value>, Error> {
    if token.issuer() != idp.issuer {
        return Err(Error::UnknownIdp);
    }

    let algorithm = Algorithm::from_name(&token.jws.alg).ok_or(Error::UnsupportedAlgorithm)?;
    let keys = keys.ok_or(Error::KeysUnavailable)?;
    let candidates = keys.candidates(algorithm, token.jws.kid.as_deref());
    if candidates.is_empty() {
        return Err(Error::UnknownKey);
    }

    let is_signed = candidates
        .iter()
        .any(|key| key.verifies(token.jws.signing_input, &token.jws.signature));
    if !is_signed {
        return Err(Error::BadSignature);
    }

    Ok(token.jws.payload)
}

#[cfg(test)]
mod tests;
