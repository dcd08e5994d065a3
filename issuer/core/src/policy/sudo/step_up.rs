//! Step-up authentication: the login with which a user confirms a request or an approval.
//!
//! Anyone can remove parameters from a login URL, so only the ID token's claims are trusted.

use std::collections::BTreeMap;
use std::time::Duration;

use gatepass_api::is_entra;
use serde_json::json;

use super::AuthnContext;
use crate::encoding::escape::sanitize;
use crate::policy::user::UserSession;
use crate::token::id_token;

/// The time by which a login may exceed `max_age`. Entra ID sets `auth_time` when the password is
/// entered, so this must allow time for the second factor, for pasting the redirect URL into a
/// terminal, and for clock skew.
const GRACE_PERIOD: Duration = Duration::from_mins(5);
/// The smallest `max_age` to request. authentik ignores 0, and with a small value GitLab prompts in
/// a loop.
const MIN_REQUESTED_AGE: u32 = 120;
/// The maximum number of bytes of a token's `acr` values that an error quotes.
const MAX_DISPLAY_BYTES: usize = 200;

/// A role's requirements for the confirming login.
#[derive(Clone, Debug)]
pub struct StepUpRule {
    /// The accepted authentication levels (`acr` values), such as one that requires a second
    /// factor. The first is requested, and any of them is accepted. If the list is empty, any level
    /// is accepted.
    pub acr: Vec<String>,
    /// The maximum number of seconds since the provider authenticated the user; `None` for no
    /// limit.
    pub max_age: Option<u32>,
}

/// Why a confirming login is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StepUpError {
    #[error("the ID token from your sudo confirmation login is invalid: {0}")]
    Token(#[from] id_token::Error),
    #[error(
        "you confirmed the sudo request with a different account: try again with the account that \
         you use for kubectl"
    )]
    OtherAccount,
    #[error(
        "the ID token from your sudo confirmation login belongs to a different request: try again"
    )]
    NonceMismatch,
    #[error(
        "the identity provider did not confirm the authentication level `{}` (it reported {}): use \
         your second factor, or ask your platform team",
        .required.join("` or `"),
        format_acr_values(.reported)
    )]
    InsufficientAcr {
        required: Vec<String>,
        reported: Vec<String>,
    },
    #[error(
        "the identity provider did not report when you authenticated. Ask your platform team to \
         add the `auth_time` claim to ID tokens, or to set `login: {{maxAge: off}}` for the role"
    )]
    MissingAuthTime,
    #[error(
        "this role requires a recent login, but you last authenticated {} s ago: log out at the \
         identity provider and try again",
        .0.as_secs()
    )]
    TooOld(Duration),
}

fn format_acr_values(values: &[String]) -> String {
    match values {
        [] => "no `acr`, `acrs` or `amr`".into(),
        _ => format!("`{}`", sanitize(&values.join("`, `"), MAX_DISPLAY_BYTES)),
    }
}

impl StepUpRule {
    /// The parameters of the authentication request to this provider (OpenID Connect Core, section
    /// 3.1.2.1).
    pub fn parameters(&self, provider: &str) -> BTreeMap<String, String> {
        let mut parameters = BTreeMap::new();

        if let Some(acr) = self.acr.first() {
            if is_entra(provider) {
                let claims = json!({"id_token": {"acrs": {"essential": true, "value": acr}}});
                parameters.insert("claims".into(), claims.to_string());
            } else {
                parameters.insert("acr_values".into(), acr.clone());
            }
        }

        if let Some(age) = self.max_age {
            parameters.insert("max_age".into(), age.max(MIN_REQUESTED_AGE).to_string());
            // A lower limit cannot be requested, so ask for a new login instead.
            if age < MIN_REQUESTED_AGE {
                parameters.insert("prompt".into(), "login".into());
            }
        }

        parameters
    }

    /// The rule for an approver. If the role limits the age of a login, the approver must
    /// authenticate again. Otherwise, opening a crafted link could reuse an earlier login and
    /// approve a request unnoticed.
    pub(crate) fn for_approver(&self) -> Self {
        Self {
            acr: self.acr.clone(),
            max_age: self.max_age.map(|_| 0),
        }
    }

    /// Checks that a login is strong and recent enough.
    pub(crate) fn check(&self, login: &AuthnContext) -> Result<(), StepUpError> {
        let meets_acr = self.acr.is_empty() || self.acr.iter().any(|acr| login.acr.contains(acr));
        if !meets_acr {
            return Err(StepUpError::InsufficientAcr {
                required: self.acr.clone(),
                reported: login.acr.clone(),
            });
        }

        if let Some(max_age) = self.max_age {
            let age = login.age.ok_or(StepUpError::MissingAuthTime)?;
            let age = Duration::from_secs(age.max(0).unsigned_abs());
            if age > Duration::from_secs(max_age.into()) + GRACE_PERIOD {
                return Err(StepUpError::TooOld(age));
            }
        }

        Ok(())
    }

    /// Whether the login recorded for a user in a request meets this rule.
    pub(super) fn was_met_by(&self, user: &UserSession) -> bool {
        AuthnContext::stored_in(user).is_some_and(|login| self.check(&login).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forces_login_only_below_minimum_max_age() {
        for (age, is_forced) in [(119, true), (120, false)] {
            let (acr, max_age) = (Vec::new(), Some(age));
            let parameters = StepUpRule { acr, max_age }.parameters("https://idp.test");
            assert_eq!(
                (&*parameters["max_age"], parameters.contains_key("prompt")),
                ("120", is_forced)
            );
        }
    }
}
