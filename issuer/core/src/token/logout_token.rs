//! Verifies logout tokens (OpenID Connect Back-Channel Logout 1.0, section 2.4), which state who
//! was logged out and when.
//!
//! The provider signs them with the same keys as ID tokens. To prevent one kind from being used as
//! the other, an ID token must not have `events`, and a logout token must not have a `nonce`.

use std::time::Duration;

use serde_json::{Map, Value};

use crate::timestamp::Timestamp;
use crate::token::id_token::claims::{audiences, numeric_date, string_claim};
use crate::token::id_token::{self, KeySet, LEEWAY, UnverifiedToken};
use crate::token::idp::IdentityProvider;

/// The member of `events` that makes a token a logout token.
const LOGOUT_EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";
/// The maximum age of a logout token. It leaves providers time to retry, but prevents an attacker
/// from using a captured token much later.
const MAX_AGE: Duration = Duration::from_mins(5);
/// The maximum length of a subject, which must fit in a revocation's target.
const MAX_SUBJECT_LEN: usize = gatepass_api::revocation::MAX_TARGET;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Token(#[from] id_token::Error),
    #[error("the token's header `typ` is neither `logout+jwt` nor `JWT`")]
    Type,
    #[error(
        "the token's `events` claim must contain the object \
         \"http://schemas.openid.net/event/backchannel-logout\""
    )]
    Event,
    #[error("the token has a `nonce`, which a logout token must not have")]
    Nonce,
    #[error(
        "the token has no `sub` claim of 1 to 1024 bytes: Gatepass revokes sessions by subject, so \
         `sid` alone is not enough; configure the identity provider to send `sub`"
    )]
    Subject,
    #[error("the token was issued {} s ago; the maximum age is 300 s", .0.as_secs())]
    TooOld(Duration),
}

#[derive(Debug)]
pub struct LogoutToken {
    client_id: String,
    subject: String,
    id: String,
    issued_at: Timestamp,
}

impl LogoutToken {
    /// Verifies a logout token (section 2.6).
    ///
    /// `exp` may be absent: drafts of the standard did not have it, and some providers still omit
    /// it. `iat` limits the age anyway. `jti` is not compared with earlier values, because a replay
    /// has no effect.
    pub fn verify(
        token: UnverifiedToken<'_>,
        idp: &IdentityProvider,
        keys: Option<&KeySet>,
        now: Timestamp,
    ) -> Result<Self, Error> {
        if let Some(typ) = token.typ()
            && !typ.eq_ignore_ascii_case("logout+jwt")
            && !typ.eq_ignore_ascii_case("JWT")
        {
            return Err(Error::Type);
        }

        let claims = id_token::verify_signature(token, idp, keys)?;

        let event = claims
            .get("events")
            .and_then(|events| events.get(LOGOUT_EVENT));
        if !event.is_some_and(Value::is_object) {
            return Err(Error::Event);
        }
        if claims.contains_key("nonce") {
            return Err(Error::Nonce);
        }

        let client_id = audiences(&claims)?
            .into_iter()
            .find(|audience| idp.client(audience).is_some())
            .ok_or(id_token::Error::WrongAudience)?
            .to_owned();
        let issued_at = check_times(&claims, now)?;

        let id = string_claim(&claims, "jti")?
            .filter(|id| !id.is_empty())
            .ok_or(id_token::Error::Claim("jti"))?;
        let subject = string_claim(&claims, "sub")?
            .filter(|subject| (1..=MAX_SUBJECT_LEN).contains(&subject.len()))
            .ok_or(Error::Subject)?;

        Ok(Self {
            client_id,
            subject: subject.to_owned(),
            id: id.to_owned(),
            issued_at,
        })
    }

    /// The configured client ID in the token's audience.
    pub fn client_id(&self) -> &str {
        &self.client_id
    }

    pub fn subject(&self) -> &str {
        &self.subject
    }

    /// The `jti` claim.
    pub fn id(&self) -> &str {
        &self.id
    }

    pub fn issued_at(&self) -> Timestamp {
        self.issued_at
    }
}

/// Checks `iat` and `exp`, and returns `iat`.
fn check_times(claims: &Map<String, Value>, now: Timestamp) -> Result<Timestamp, Error> {
    let issued_at =
        numeric_date(claims, "iat", f64::floor)?.ok_or(id_token::Error::Claim("iat"))?;
    if issued_at > now + LEEWAY {
        return Err(id_token::Error::NotYetValid(issued_at.since(now)).into());
    }

    let age = now.since(issued_at);
    if age > MAX_AGE {
        return Err(Error::TooOld(age));
    }

    if let Some(expires_at) = numeric_date(claims, "exp", f64::floor)?
        && now >= expires_at + LEEWAY
    {
        return Err(id_token::Error::Expired(now.since(expires_at)).into());
    }

    Ok(issued_at)
}
