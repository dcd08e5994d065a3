//! Scoped credentials, which have fewer or more permissions than the user's regular credential, or
//! belong to a browser.

use gatepass_api::Delegation;
use gatepass_api::sudo::ROLE_GROUP_PREFIX;
use serde::{Deserialize, Serialize};

use crate::timestamp::Timestamp;

/// The scope of a credential that was derived from a regular session.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Scope {
    #[serde(rename = "purpose")]
    pub kind: ScopeKind,
    /// The ID of the parent session. The credential is valid only as long as that session is.
    pub session: String,
}

/// The kind of a scoped credential. A replica that cannot parse a variant rejects the credential.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(untagged)]
pub enum ScopeKind {
    /// Read-only access: see [`crate::policy::delegation`].
    Delegation(Delegation),
    /// A role: see [`crate::policy::sudo`].
    Sudo(Elevation),
    /// A browser's cookie, which has no key: see [`crate::flows::browser_login`].
    Browser {
        /// The ID of the OIDC client that the browser logged in with.
        browser: String,
    },
}

/// A role that was granted.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Elevation {
    pub role: String,
    /// The user's justification.
    pub reason: String,
    /// The ID of the role request.
    pub request: String,
    pub approved_by: Vec<String>,
    /// When the role expires.
    pub until: Timestamp,
}

impl Scope {
    /// When the scope expires; `None` if it lasts as long as the session.
    pub fn until(&self) -> Option<Timestamp> {
        match &self.kind {
            ScopeKind::Delegation(delegation) => Some(Timestamp::from_unix(delegation.until)),
            ScopeKind::Sudo(elevation) => Some(elevation.until),
            ScopeKind::Browser { .. } => None,
        }
    }

    pub(crate) fn delegation(&self) -> Option<&Delegation> {
        match &self.kind {
            ScopeKind::Delegation(delegation) => Some(delegation),
            ScopeKind::Sudo(_) | ScopeKind::Browser { .. } => None,
        }
    }

    pub(crate) fn elevation(&self) -> Option<&Elevation> {
        match &self.kind {
            ScopeKind::Sudo(elevation) => Some(elevation),
            ScopeKind::Delegation(_) | ScopeKind::Browser { .. } => None,
        }
    }
}

impl Elevation {
    /// The role's group, which the gateway adds when it impersonates the user. No certificate
    /// contains it, and no claim can map to it.
    pub fn group(&self) -> String {
        format!("{ROLE_GROUP_PREFIX}{}", self.role)
    }
}
