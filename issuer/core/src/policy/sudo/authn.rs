//! How a user authenticated when they made or approved a request. This is stored in the role
//! request, so that it can be checked again if the role's `login` rule changes before the role is
//! granted.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::SudoPolicy;
use crate::policy::user::UserSession;
use crate::timestamp::Timestamp;
use crate::token::id_token::Claims;
use crate::token::id_token::claims::numeric_date;

/// An [`AuthnContext`] is stored as one of the user's groups, with this prefix. A new field would
/// not work during a rollout, because replicas ignore a request that has an unknown field. The
/// request's MAC covers the groups, and no claim can map to a `gatepass:` group.
const GROUP_PREFIX: &str = "gatepass:authn:";

/// The strength and age of a login, according to its ID token.
#[derive(Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct AuthnContext {
    /// The identity provider's issuer URL.
    pub(super) provider: String,
    /// The values of `acr`, `acrs` and `amr`.
    pub(super) acr: Vec<String>,
    /// The age of the login in seconds when the issuer received the ID token; `None` without a
    /// valid `auth_time`.
    pub(super) age: Option<i64>,
}

impl AuthnContext {
    pub(crate) fn from_token(token: &Claims, now: Timestamp) -> Self {
        let claims = token.all();

        // Entra ID reports authentication contexts in the list `acrs`. authentik, Authelia and
        // Zitadel report only methods, such as `mfa`, in `amr`.
        let list_values = ["acrs", "amr"]
            .into_iter()
            .filter_map(|name| claims.get(name)?.as_array())
            .flatten();
        let values = claims.get("acr").into_iter().chain(list_values);
        let auth_time = numeric_date(claims, "auth_time", f64::floor).ok().flatten();

        Self {
            provider: token.issuer().to_owned(),
            acr: values
                .filter_map(Value::as_str)
                .map(str::to_owned)
                .collect(),
            age: auth_time.map(|time| now.to_unix() - time.to_unix()),
        }
    }

    /// Whether the identity provider is still configured.
    pub(super) fn is_trusted_by(&self, policy: &SudoPolicy<'_>) -> bool {
        policy.providers.contains(&self.provider.as_str())
    }

    /// Adds this context to a user record that is about to be stored in a request.
    pub(super) fn store_in(&self, mut user: UserSession) -> UserSession {
        let json = serde_json::to_string(self).expect("the value serializes to JSON");
        user.groups.push(format!("{GROUP_PREFIX}{json}"));
        user
    }

    /// The context in a stored user record; `None` if the record has none.
    pub(super) fn stored_in(user: &UserSession) -> Option<Self> {
        let json = user
            .groups
            .iter()
            .find_map(|group| group.strip_prefix(GROUP_PREFIX))?;
        serde_json::from_str(json).ok()
    }
}
