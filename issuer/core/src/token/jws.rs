//! Parses compact JWS (RFC 7515 section 7.1) strictly. Callers verify the signature.

use data_encoding::BASE64URL_NOPAD;
use serde_json::{Map, Value};

use crate::encoding::strict_json;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("it is not a JWT with three dot-separated parts")]
    Parts,
    #[error("it is encrypted; turn off token encryption for this client at the identity provider")]
    Encrypted,
    #[error("one of its parts is not unpadded base64url")]
    Base64,
    #[error("invalid header: {0}")]
    Header(strict_json::Error),
    #[error("invalid payload: {0}")]
    Payload(strict_json::Error),
    #[error("its header's `{0}` is missing or not a string")]
    Member(&'static str),
    #[error("its header has the `crit` parameter, which is not supported")]
    Critical,
    #[error("its header contains a private key")]
    PrivateKey,
}

/// Members that only a private or symmetric JWK has (RFC 7518 section 6, and RFC 9964).
const PRIVATE_MEMBERS: [&str; 9] = ["d", "p", "q", "dp", "dq", "qi", "oth", "k", "priv"];

/// Whether `jwk` has a member that belongs to a private or symmetric key.
pub(crate) fn is_private(jwk: &Map<String, Value>) -> bool {
    PRIVATE_MEMBERS.iter().any(|name| jwk.contains_key(*name))
}

/// Decodes base64url without padding. Unused bits must be zero, so no two strings decode to the
/// same bytes.
pub(crate) fn base64url(text: &str) -> Result<Vec<u8>, Error> {
    BASE64URL_NOPAD
        .decode(text.as_bytes())
        .map_err(|_| Error::Base64)
}

/// A compact JWS whose signature was not verified.
pub(crate) struct UnverifiedJws<'a> {
    pub(crate) alg: String,
    pub(crate) kid: Option<String>,
    pub(crate) typ: Option<String>,
    /// The header's `jwk`, if it is an object.
    pub(crate) jwk: Option<Map<String, Value>>,
    pub(crate) payload: Map<String, Value>,
    pub(crate) signing_input: &'a [u8],
    pub(crate) signature: Vec<u8>,
}

impl<'a> UnverifiedJws<'a> {
    /// Splits and decodes a JWS. The caller must limit the size of `text`.
    pub(crate) fn parse(text: &'a str) -> Result<Self, Error> {
        // A compact JWE has five parts (RFC 7516 section 9).
        if text.split('.').count() == 5 && !text.starts_with('.') {
            return Err(Error::Encrypted);
        }

        let (signing_input, signature) = text.rsplit_once('.').ok_or(Error::Parts)?;
        let (header, payload) = signing_input.split_once('.').ok_or(Error::Parts)?;
        if payload.contains('.') {
            return Err(Error::Parts);
        }

        let mut header = strict_json::parse_object(&base64url(header)?).map_err(Error::Header)?;
        if header.contains_key("crit") {
            return Err(Error::Critical);
        }

        let jwk = match header.remove("jwk") {
            Some(Value::Object(jwk)) => Some(jwk),
            _ => None,
        };
        if is_private(&header) || jwk.as_ref().is_some_and(is_private) {
            return Err(Error::PrivateKey);
        }

        Ok(Self {
            alg: take_string(&mut header, "alg")?.ok_or(Error::Member("alg"))?,
            kid: take_string(&mut header, "kid")?,
            typ: take_string(&mut header, "typ")?,
            jwk,
            payload: strict_json::parse_object(&base64url(payload)?).map_err(Error::Payload)?,
            signing_input: signing_input.as_bytes(),
            signature: base64url(signature)?,
        })
    }
}

fn take_string(
    header: &mut Map<String, Value>,
    name: &'static str,
) -> Result<Option<String>, Error> {
    match header.remove(name) {
        None => Ok(None),
        Some(Value::String(text)) => Ok(Some(text)),
        Some(_) => Err(Error::Member(name)),
    }
}

#[cfg(test)]
mod tests;
