use super::Error;
use crate::token::jws::UnverifiedJws;

/// A well-formed token whose signature has not been verified.
///
/// Its `iss`, `kid` and `alg` may be used only to select a configured provider and its published
/// key.
pub struct UnverifiedToken<'a> {
    pub(super) jws: UnverifiedJws<'a>,
    issuer: String,
}

impl<'a> UnverifiedToken<'a> {
    pub fn parse(text: &'a str) -> Result<Self, Error> {
        let jws = UnverifiedJws::parse(text)?;
        let issuer = match jws.payload.get("iss") {
            Some(serde_json::Value::String(issuer)) => issuer.clone(),
            _ => return Err(Error::Claim("iss")),
        };

        Ok(Self { jws, issuer })
    }

    pub(crate) fn typ(&self) -> Option<&str> {
        self.jws.typ.as_deref()
    }

    /// The claimed `iss`.
    pub fn issuer(&self) -> &str {
        &self.issuer
    }
}
