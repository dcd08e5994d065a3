//! The provider's discovery document (OpenID Connect Discovery section 3).

use serde::{Deserialize, Deserializer};
use serde_json::Value;
use url::Url;

/// The members that the plugin uses. All others are ignored, so that a malformed one cannot prevent
/// a login.
#[derive(Debug, Deserialize)]
pub struct Metadata {
    pub(super) issuer: String,
    pub(super) authorization_endpoint: Url,
    pub(super) token_endpoint: Option<Url>,
    /// Whether the provider includes `iss` in its authorization responses (RFC 9207 section 3).
    #[serde(default, deserialize_with = "lenient_bool")]
    pub(super) authorization_response_iss_parameter_supported: bool,
    /// RFC 8414 section 2. Validated when it is used, because logins work without it.
    #[serde(default, deserialize_with = "optional_string")]
    pub(super) revocation_endpoint: Option<String>,
    /// RFC 8628 section 4. Validated when it is used, because browser logins work without it.
    #[serde(default, deserialize_with = "optional_string")]
    pub(super) device_authorization_endpoint: Option<String>,
}

/// A value of any other type is treated as absent, so that it cannot prevent a login.
fn optional_string<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    Ok(Value::deserialize(deserializer)?
        .as_str()
        .map(str::to_owned))
}

/// Reads a boolean, which some providers put in quotes.
fn lenient_bool<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    let value = Value::deserialize(deserializer)?;
    Ok(value == true || value == "true")
}
