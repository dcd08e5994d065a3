use std::fmt;
use std::time::Duration;

use gatepass_api::{Binding, seconds_dated_back};
use serde_json::{Map, Value};

use super::{Error, LEEWAY, TokenUse};
use crate::timestamp::Timestamp;
use crate::token::idp::{Client, IdentityProvider};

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

        let (client, audience_nonce) = find_client(&payload, idp)?;
        let subject = string_claim(&payload, "sub")?
            .filter(|subject| !subject.is_empty())
            .ok_or(Error::Claim("sub"))?;

        let expires_at = numeric_date(&payload, "exp", f64::floor)?.ok_or(Error::Claim("exp"))?;
        let issued_at = numeric_date(&payload, "iat", f64::floor)?.ok_or(Error::Claim("iat"))?;
        let not_before = numeric_date(&payload, "nbf", f64::ceil)?;
        let nonce_claim = string_claim(&payload, "nonce")?;

        Ok(Self {
            issuer: idp.issuer.clone(),
            subject: subject.to_owned(),
            client_id: client.id.clone(),
            expires_at,
            issued_at,
            not_before,
            nonce: audience_nonce.or(nonce_claim).map(str::to_owned),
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
        let must_be_fresh = match usage {
            TokenUse::Fresh => true,
            TokenUse::Login => false,
        };

        if must_be_fresh && now >= self.expires_at + LEEWAY {
            return Err(Error::Expired(now.since(self.expires_at)));
        }

        let valid_from = match self.not_before {
            Some(not_before) => not_before.max(self.issued_at),
            None => self.issued_at,
        };
        if valid_from > now + LEEWAY {
            return Err(Error::NotYetValid(valid_from.since(now)));
        }

        let age = now.since(self.claims_time());
        // No leeway: `max_age` limits how long a group membership that was removed at the provider
        // remains in effect here.
        if must_be_fresh && age > max_age {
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
        match self.all.get("jti").and_then(Value::as_str) {
            Some(id) => id.to_owned(),
            None => self.issued_at.to_unix().to_string(),
        }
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

/// Finds the configured client that the token was issued to, from `aud` and `azp`. Also returns the
/// nonce, if a workload's audience has one.
fn find_client<'a, 'p>(
    payload: &'p Map<String, Value>,
    idp: &'a IdentityProvider,
) -> Result<(&'a Client, Option<&'p str>), Error> {
    let audiences = audiences(payload)?;
    let authorized_party = string_claim(payload, "azp")?;

    let (client, nonce) = audiences
        .iter()
        .find_map(|audience| idp.resolve_audience(audience))
        .ok_or(Error::WrongAudience)?;

    // A single audience needs no `azp`. A workload's is ignored, because some platforms put the
    // workload's own identity there.
    if audiences.len() == 1 && (authorized_party.is_none() || client.is_for_workloads()) {
        return Ok((client, nonce));
    }

    let authorized_party = authorized_party.ok_or(Error::WrongParty)?;
    if !audiences.contains(&authorized_party) {
        return Err(Error::WrongParty);
    }

    idp.resolve_audience(authorized_party)
        .ok_or(Error::WrongParty)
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
