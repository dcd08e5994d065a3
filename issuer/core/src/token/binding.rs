//! Checks that the tokens are bound to the key pair that the client generated for this session, and
//! determines the login time.

use std::time::Duration;

use gatepass_api::seconds_dated_back;

use crate::timestamp::Timestamp;
use crate::token::id_token::{Claims, LEEWAY};
use crate::token::proof::VerifiedProof;

const ID_TOKEN: &str = "the ID token";
const FIRST_ID_TOKEN: &str = "the session's first ID token";

/// Why the tokens are not bound to the key that signed the request's DPoP proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error(
        "{0} has no `nonce` claim; the identity provider must include the nonce from the login \
         request"
    )]
    Missing(&'static str),
    #[error(
        "{0} belongs to a different login: its `nonce` does not match the key that signed this \
         request"
    )]
    Mismatch(&'static str),
    #[error(
        "the ID token was issued before the login began; check the clocks of the issuer and the \
         identity provider"
    )]
    LoginTime,
    #[error("the session expired {} s ago", .0.as_secs())]
    SessionExpired(Duration),
}

/// A verified login. Either its tokens are bound to the client's key, or its OIDC client is
/// configured to accept unbound tokens.
#[derive(Debug)]
pub struct Binding {
    is_bound: bool,
    nonce: String,
    login_time: Timestamp,
    session_end: Timestamp,
}

/// Checks each token's nonce, the login time, and that the session has not expired.
///
/// `login_token` is the session's first ID token. It is needed if the identity provider omits
/// `nonce` from refreshed tokens.
pub fn bind(
    id_token: &Claims,
    login_token: Option<&Claims>,
    proof: &VerifiedProof,
    max_session_age: Duration,
    now: Timestamp,
) -> Result<Binding, Error> {
    let binding = bind_ignoring_expiry(id_token, login_token, proof, max_session_age)?;
    if now >= binding.session_end {
        return Err(Error::SessionExpired(now.since(binding.session_end)));
    }

    Ok(binding)
}

/// Like [`bind`], but accepts an expired session.
pub fn bind_ignoring_expiry(
    id_token: &Claims,
    login_token: Option<&Claims>,
    proof: &VerifiedProof,
    max_session_age: Duration,
) -> Result<Binding, Error> {
    let commitment = proof.commitment();
    let bound_iat = check_nonces(id_token, login_token, &commitment)?;
    let is_bound = bound_iat.is_some();

    if !id_token.may_be_unbound() {
        if login_token.is_some_and(|token| token.nonce().is_none()) {
            return Err(Error::Missing(FIRST_ID_TOKEN));
        }
        if !is_bound {
            return Err(Error::Missing(ID_TOKEN));
        }
    }

    let earliest_iat = bound_iat.unwrap_or(id_token.issued_at());
    let login_time = check_login_time(proof, earliest_iat, id_token.issuer())?;

    // The session ID is derived from this value. An unbound token works with any key and salt, so
    // use the token's own ID: the client cannot change it to evade a session revocation.
    let nonce = if is_bound { commitment } else { id_token.id() };

    Ok(Binding {
        is_bound,
        nonce,
        login_time,
        session_end: login_time + max_session_age,
    })
}

/// Checks that every nonce in the tokens is `commitment`. Returns the earliest `iat` of the tokens
/// that have a nonce, or `None` if neither has one.
fn check_nonces(
    id_token: &Claims,
    login_token: Option<&Claims>,
    commitment: &str,
) -> Result<Option<Timestamp>, Error> {
    let mut earliest_iat = None;
    for (name, token) in [(ID_TOKEN, Some(id_token)), (FIRST_ID_TOKEN, login_token)] {
        let Some(token) = token else { continue };
        let Some(nonce) = token.nonce() else { continue };

        // A wrong nonce indicates a stolen token, even if the other token's nonce matches.
        if nonce != commitment {
            return Err(Error::Mismatch(name));
        }

        if earliest_iat.is_none_or(|earliest| token.issued_at() < earliest) {
            earliest_iat = Some(token.issued_at());
        }
    }

    Ok(earliest_iat)
}

/// Returns the login time that the client reports. A login cannot have begun after `provider`
/// issued one of its tokens.
fn check_login_time(
    proof: &VerifiedProof,
    earliest_iat: Timestamp,
    provider: &str,
) -> Result<Timestamp, Error> {
    let seconds = i64::try_from(proof.login_time()).map_err(|_| Error::LoginTime)?;
    let login_time = Timestamp::from_unix(seconds);

    let latest_possible = earliest_iat.add_seconds(seconds_dated_back(provider)) + LEEWAY;
    if login_time > latest_possible {
        return Err(Error::LoginTime);
    }

    Ok(login_time)
}

impl Binding {
    /// A login to the issuer's web pages, in which the issuer is the OIDC client. It is unbound,
    /// because a browser has no session key.
    pub(crate) fn for_browser(nonce: &str, max_session_age: Duration, now: Timestamp) -> Self {
        Self {
            is_bound: false,
            nonce: nonce.to_owned(),
            login_time: now,
            session_end: now + max_session_age,
        }
    }

    /// Whether a token has the nonce that binds it to the session key. Anyone who has an unbound
    /// token can use it with any key.
    pub fn is_bound(&self) -> bool {
        self.is_bound
    }

    /// The value from which the session ID is derived: the token's nonce or, if it has none, the
    /// token's ID.
    pub fn nonce(&self) -> &str {
        &self.nonce
    }

    pub fn login_time(&self) -> Timestamp {
        self.login_time
    }

    /// When the session expires. This is independent of the tokens' `exp`.
    pub fn session_end(&self) -> Timestamp {
        self.session_end
    }
}

#[cfg(test)]
mod tests;
