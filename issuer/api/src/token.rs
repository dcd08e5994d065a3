use std::fmt;

use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

/// A secret token. It is redacted in `Debug`, zeroized on drop, and readable only through
/// [`Token::expose`].
///
/// ```
/// use gatepass_api::Token;
///
/// let token = Token::new("secret".to_owned());
///
/// assert_eq!(format!("{token:?}"), "Token(..)");
/// assert_eq!(token.expose(), "secret");
/// ```
#[derive(Clone, Deserialize, Serialize)]
#[serde(transparent)]
pub struct Token(Zeroizing<String>);

impl Token {
    /// Wraps a secret string.
    pub fn new(text: String) -> Self {
        Self(Zeroizing::new(text))
    }

    /// Returns the secret. To audit where secrets could leak, search for calls to this method.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(..)")
    }
}
