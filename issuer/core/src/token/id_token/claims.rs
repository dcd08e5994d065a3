use std::fmt;
use std::time::Duration;

use gatepass_api::{Binding, seconds_dated_back};
use serde_json::{Map, Value};

use super::{Error, LEEWAY, TokenUse};
use crate::timestamp::Timestamp;
use crate::token::idp::IdentityProvider;

/// Last second of the year 9999: later times cannot be written in a certificate or in RFC 3339.
const LAST_SECOND: f64 = 253_402_300_799.0;

/// The claims of an ID token whose signature, audience and authorized party were verified.
pub struct Claims {
    issuer: String,
    subject: String,
    client_id: String,
    expires_at: Timestamp,
    issued_at: Timestamp,
    not_before: Option<Timestamp>,
    nonce: Option<String>,
    may_be_unbound: bool,
    all: Map<String, Value>,
}

impl Claims {
    /// Reads the claims of a payload whose signature has been verified.
    pub(super) fn from_signed(
        payload: Map<String, Value>,
        idp: &IdentityProvider,
    ) -> Result<Self, Error> {
        // Logout tokens have `events` (OpenID Connect Back-Channel Logout section 2.4), ID tokens
        // do not.
        if payload.contains_key("events") {
            return Err(Error::NotAnIdToken("claim `events`"));
        }
        // Some providers state the kind of token in the payload: "ID" for an ID token, and "Bearer"
        // or "Refresh" for the others.
        if payload.get("typ").is_some_and(|typ| typ != "ID") {
            return Err(Error::NotAnIdToken("claim `typ`"));
        }
        let audiences = audiences(&payload)?;
        let authorized_party = string_claim(&payload, "azp")?;
        if !audiences
            .iter()
            .any(|audience| idp.resolve_audience(audience).is_some())
        {
            return Err(Error::WrongAudience);
        }
        let audience = match (authorized_party, audiences.as_slice()) {
            (None, [only]) => *only,
            // Ignore `azp` for workloads, because some platforms put the workload's own identity
            // there.
            (_, [only])
                if idp
                    .resolve_audience(only)
                    .is_some_and(|(client, _)| client.is_for_workloads()) =>
            {
                *only
            }
            (Some(authorized_party), _) => authorized_party,
            (None, _) => return Err(Error::WrongParty),
        };
        let (client, nonce) = idp
            .resolve_audience(audience)
            .filter(|_| audiences.contains(&audience))
            .ok_or(Error::WrongParty)?;
        let subject = string_claim(&payload, "sub")?
            .filter(|subject| !subject.is_empty())
            .ok_or(Error::Claim("sub"))?;
        Ok(Self {
            issuer: idp.issuer.clone(),
            subject: subject.to_owned(),
            client_id: client.id.clone(),
            expires_at: numeric_date(&payload, "exp", f64::floor)?.ok_or(Error::Claim("exp"))?,
            issued_at: numeric_date(&payload, "iat", f64::floor)?.ok_or(Error::Claim("iat"))?,
            not_before: numeric_date(&payload, "nbf", f64::ceil)?,
            nonce: nonce
                .or(string_claim(&payload, "nonce")?)
                .map(str::to_owned),
            may_be_unbound: client.binding == Binding::Off,
            all: payload,
        })
    }

    pub(super) fn check_times(
        &self,
        usage: TokenUse,
        max_age: Duration,
        now: Timestamp,
    ) -> Result<(), Error> {
        if usage == TokenUse::Fresh && now >= self.expires_at + LEEWAY {
            return Err(Error::Expired(now.since(self.expires_at)));
        }
        let valid_from = self
            .not_before
            .unwrap_or(self.issued_at)
            .max(self.issued_at);
        if valid_from > now + LEEWAY {
            return Err(Error::NotYetValid(valid_from.since(now)));
        }
        let age = now.since(self.claims_time());
        // No leeway: `max_age` limits how long a group membership that was removed at the provider
        // remains in effect here.
        if usage == TokenUse::Fresh && age > max_age {
            return Err(Error::NotFresh { age, max: max_age });
        }
        Ok(())
    }

    pub fn issuer(&self) -> &str {
        &self.issuer
    }

    pub fn subject(&self) -> &str {
        &self.subject
    }

    pub fn client_id(&self) -> &str {
        &self.client_id
    }

    pub fn expires_at(&self) -> Timestamp {
        self.expires_at
    }

    pub fn issued_at(&self) -> Timestamp {
        self.issued_at
    }

    /// When the identity provider stated these claims.
    pub fn claims_time(&self) -> Timestamp {
        self.issued_at.add_seconds(seconds_dated_back(&self.issuer))
    }

    /// The nonce from a workload's audience (`<client id>/<nonce>`), or else the `nonce` claim.
    pub fn nonce(&self) -> Option<&str> {
        self.nonce.as_deref()
    }

    /// An ID that distinguishes the token from the subject's other tokens: `jti`, or `iat` if there
    /// is no `jti`.
    pub fn id(&self) -> String {
        let id = self.all.get("jti").and_then(Value::as_str);
        id.map_or_else(|| self.issued_at.to_unix().to_string(), str::to_owned)
    }

    /// Whether the client's configuration accepts a token without a nonce.
    pub fn may_be_unbound(&self) -> bool {
        self.may_be_unbound
    }

    pub fn all(&self) -> &Map<String, Value> {
        &self.all
    }
}

impl fmt::Debug for Claims {
    /// Shows only `iss`, because the other claims are personal data.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Claims")
            .field("issuer", &self.issuer)
            .finish_non_exhaustive()
    }
}

pub(crate) fn string_claim<'a>(
    claims: &'a Map<String, Value>,
    name: &'static str,
) -> Result<Option<&'a str>, Error> {
    match claims.get(name) {
        None => Ok(None),
        Some(Value::String(text)) => Ok(Some(text)),
        // Treating a claim of the wrong type as absent would skip the checks on `nonce` and `azp`.
        Some(_) => Err(Error::Claim(name)),
    }
}

pub(crate) fn audiences(claims: &Map<String, Value>) -> Result<Vec<&str>, Error> {
    match claims.get("aud") {
        Some(Value::String(audience)) => Ok(vec![audience]),
        Some(Value::Array(list)) => list
            .iter()
            .map(|audience| audience.as_str().ok_or(Error::Claim("aud")))
            .collect(),
        _ => Err(Error::Claim("aud")),
    }
}

/// Reads a NumericDate (RFC 7519 section 2), which may have a fraction. Callers choose `round` so
/// that the token is valid for less time, never for more.
pub(crate) fn numeric_date(
    claims: &Map<String, Value>,
    name: &'static str,
    round: fn(f64) -> f64,
) -> Result<Option<Timestamp>, Error> {
    let Some(value) = claims.get(name) else {
        return Ok(None);
    };
    let number = round(value.as_f64().ok_or(Error::Claim(name))?);
    if !(0.0..=LAST_SECOND).contains(&number) {
        return Err(Error::Claim(name));
    }
    #[expect(
        clippy::cast_possible_truncation,
        reason = "a whole number within the range checked above"
    )]
    let seconds = number as i64;
    Ok(Some(Timestamp::from_unix(seconds)))
}
