//! The `whois` command: previews the username and groups that a configuration maps claims to.

mod login;

use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};

use gatepass_core::cluster::JwtAuthenticator;
use gatepass_core::encoding::escape::sanitize;
use gatepass_core::policy::mapping;
use gatepass_core::token::id_token::{self, unverified_claims};
use gatepass_text::Reader;
pub(crate) use login::log_in;
use serde_json::{Map, Value};

/// The maximum number of bytes shown for one value.
const MAX_VALUE_LEN: usize = 2000;

#[derive(Debug, thiserror::Error)]
pub enum WhoisError {
    #[error("{0}: {1}")]
    File(PathBuf, io::Error),
    #[error("invalid JSON claims: {0}")]
    Claims(#[from] serde_json::Error),
    #[error("invalid ID token: {0}")]
    Token(#[from] id_token::Error),
    #[error(
        "the claim `iss` must be the URL of an identity provider in this configuration, but it is \
         {0}"
    )]
    UnknownIssuer(String),
    #[error("cannot log in: {0}")]
    Login(String),
    #[error("a login with these claims would be rejected: {0}")]
    Rejected(#[from] mapping::Error),
}

/// Reads claims from a file that contains a JSON object or an ID token. The token is not verified.
pub(crate) fn read_claims(file: &Path) -> Result<Map<String, Value>, WhoisError> {
    let text = if file == "-" {
        Reader::SMALL.read_from(io::stdin())
    } else {
        Reader::SMALL.read(file)
    };
    let text = text.map_err(|error| WhoisError::File(file.to_owned(), error))?;

    let text = text.trim();
    if text.starts_with('{') {
        return Ok(serde_json::from_str(text)?);
    }
    Ok(unverified_claims(text)?)
}

/// Finds the authenticator for an OIDC issuer URL. Without a URL, returns the authenticator if
/// there is exactly one.
fn authenticator_for<'a>(
    authenticators: &'a [JwtAuthenticator],
    issuer: Option<&str>,
) -> Option<&'a JwtAuthenticator> {
    match (issuer, authenticators) {
        (None, [only]) => Some(only),
        _ => authenticators
            .iter()
            .find(|authenticator| Some(authenticator.idp.issuer.as_str()) == issuer),
    }
}

/// Returns a human-readable report of each rule's result and the mapped identity, and whether the
/// login would be accepted.
pub(crate) fn whois(
    authenticators: &[JwtAuthenticator],
    claims: &Map<String, Value>,
    requested_scopes: &[String],
) -> Result<(String, Result<(), mapping::Error>), WhoisError> {
    let issuer = claims.get("iss").and_then(Value::as_str);
    let authenticator = authenticator_for(authenticators, issuer).ok_or_else(|| {
        WhoisError::UnknownIssuer(issuer.map_or("missing".to_owned(), |url| format!("{url:?}")))
    })?;

    let mut report = String::new();
    let mut add_line = |name: &str, value: &str| {
        writeln!(report, "{name:<26}{}", sanitize(value, MAX_VALUE_LEN))
            .expect("writing to a String cannot fail");
    };
    for verdict in authenticator.rule_results(claims) {
        let outcome = if verdict.result.is_ok() { "yes" } else { "NO" };
        add_line(&verdict.location, &format!("{outcome:<5}{}", verdict.rule));
    }

    let identity = match authenticator.identity_with_scopes(claims, requested_scopes) {
        Ok(identity) => identity,
        Err(error) => return Ok((report, Err(error))),
    };

    add_line("username", identity.username());
    add_line("groups", &identity.groups().join(", "));
    add_line("uid", identity.uid());
    for (key, values) in identity.extra() {
        add_line(key, &values.join(", "));
    }
    for warning in identity.warnings() {
        add_line("warning", warning);
    }
    Ok((report, Ok(())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_saved_forms_of_claims() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (form, bytes) in gatepass_text::saved_forms::of("{\n\"sub\": \"Zoë\"\n}\n") {
            std::fs::write(&file, bytes).unwrap();
            assert_eq!(
                read_claims(file.path()).expect(form)["sub"],
                "Zoë",
                "{form}"
            );
        }
    }
}
