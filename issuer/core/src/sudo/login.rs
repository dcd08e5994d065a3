//! The login by which a person confirms that they ask, or that they agree.
//!
//! Anybody can cut parameters from a login's URL, so only what the ID token says counts.

use std::collections::BTreeMap;

use gatepass_api::is_entra;
use serde_json::json;

use crate::id_token::claims::seconds;
use crate::id_token::{self, Claims};

/// Seconds from the provider's check of the person to the token's arrival here: for further pages, a pasted address, and clocks.
const UNDER_WAY: u32 = 120;

/// What a role asks of a login.
#[derive(Clone, Debug)]
pub struct LoginRule {
    /// The provider's name for how the person must be proven, such as with a second factor.
    pub acr: Option<String>,
    /// How many seconds ago the provider may have checked the person; `None`: at any time.
    pub max_age: Option<u32>,
}

/// Why a login confirms nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum LoginError {
    #[error("the new login does not count: {0}")]
    Token(#[from] id_token::Error),
    #[error("the new login is another account's: use the one that you are logged in with")]
    OtherAccount,
    #[error("the new login confirms something else than this request")]
    OtherTerms,
    #[error(
        "the identity provider did not confirm a login of the kind `{0}`: use your second factor, or ask your platform team"
    )]
    Weak(String),
    #[error(
        "the identity provider does not say when it checked you. Your platform team adds the claim `auth_time` there, or sets \
         `login: {{maxAge: off}}` for the role"
    )]
    NoTime,
    #[error(
        "the identity provider last checked you {0} s ago, which is too long: log out there, and try again"
    )]
    Old(i64),
}

impl LoginRule {
    /// What to ask this provider for (OpenID Connect Core, section 3.1.2.1).
    pub fn parameters(&self, provider: &str) -> BTreeMap<String, String> {
        let acr = self.acr.as_ref().map(|acr| match is_entra(provider) {
            true => (
                "claims",
                json!({"id_token": {"acrs": {"essential": true, "value": acr}}}).to_string(),
            ),
            false => ("acr_values", acr.clone()),
        });
        // authentik ignores an age of 0, and with a small one GitLab asks again and again.
        let max_age = self
            .max_age
            .map(|age| ("max_age", age.max(UNDER_WAY).to_string()));
        let prompt = self
            .max_age
            .filter(|age| *age < UNDER_WAY)
            .map(|_| ("prompt", "login".to_owned()));
        let all = [acr, max_age, prompt].into_iter().flatten();
        all.map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// The rule for a colleague who agrees: an earlier login, which a link could use unseen, is not enough.
    pub(crate) fn for_approver(&self) -> Self {
        Self {
            acr: self.acr.clone(),
            max_age: self.max_age.map(|_| 0),
        }
    }

    /// Checks that a login was made for this nonce, and is strong and new enough.
    pub(crate) fn check(&self, token: &Claims, nonce: &str, now: i64) -> Result<(), LoginError> {
        if token.nonce() != Some(nonce) {
            return Err(LoginError::OtherTerms);
        }
        let claims = token.all();
        if let Some(acr) = &self.acr {
            // Entra ID has a list `acrs`. authentik, Authelia and Zitadel only list methods, such as `mfa`.
            let listed = ["acrs", "amr"]
                .into_iter()
                .filter_map(|list| claims.get(list)?.as_array())
                .flatten();
            if !listed.chain(claims.get("acr")).any(|named| named == acr) {
                return Err(LoginError::Weak(acr.clone()));
            }
        }
        if let Some(max_age) = self.max_age {
            let age = now - seconds(claims, "auth_time", f64::floor)?.ok_or(LoginError::NoTime)?;
            if age > i64::from(max_age + UNDER_WAY) {
                return Err(LoginError::Old(age));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_age_that_is_too_small_to_ask_for_forces_a_login() {
        for (age, is_forced) in [(119, true), (120, false)] {
            let (acr, max_age) = (None, Some(age));
            let asked = LoginRule { acr, max_age }.parameters("https://idp.test");
            assert_eq!(
                (&*asked["max_age"], asked.contains_key("prompt")),
                ("120", is_forced)
            );
        }
    }
}
