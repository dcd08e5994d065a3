//! A logged-in user, with the attributes that rules and revocations need.

use gatepass_api::revocation::subject_id_of;
use serde::{Deserialize, Serialize};

use crate::policy::revocation::{IssuanceDenial, LoginSession, Principal, RevocationView};
use crate::timestamp::Timestamp;
use crate::token::ids;

/// A user and one of their login sessions.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct UserSession {
    /// The OIDC issuer URL, if known. It is not stored, because replicas ignore a stored request
    /// that has an unknown field.
    #[serde(skip)]
    pub(crate) provider: Option<String>,
    pub(crate) user: String,
    pub(crate) uid: String,
    pub(crate) groups: Vec<String>,
    pub(crate) session: String,
    pub(crate) login_time: Timestamp,
}

impl UserSession {
    pub fn username(&self) -> &str {
        &self.user
    }

    pub fn uid(&self) -> &str {
        &self.uid
    }

    /// The ID of the login session.
    pub fn session(&self) -> &str {
        &self.session
    }

    pub fn login_time(&self) -> Timestamp {
        self.login_time
    }

    /// The ID of the user's account at the identity provider.
    pub fn subject_id(&self) -> &str {
        subject_id_of(&self.session)
    }

    /// The session ID for a scoped credential with the key ID `key`. It differs from the login's
    /// session ID, so that the credential can be revoked on its own, and is stable for the same
    /// login and key.
    pub(crate) fn scoped_session_id(&self, key: &str) -> String {
        format!("{}-{}", self.subject_id(), ids::hash(&[&self.session, key]))
    }

    /// Whether the subject or the username matches. Neither is enough alone: an account can be
    /// renamed, and in Entra ID one user has a different subject for each client.
    pub(crate) fn is_same_user(&self, other: &Self) -> bool {
        self.subject_id() == other.subject_id() || self.user == other.user
    }

    pub(crate) fn is_in_any(&self, groups: &[String]) -> bool {
        groups.iter().any(|group| self.groups.contains(group))
    }

    /// A copy of the user that keeps only the groups that are also in `groups`.
    pub(crate) fn with_groups_limited_to(&self, groups: &[String]) -> Self {
        let mut user = self.clone();
        user.groups.retain(|group| groups.contains(group));
        user
    }

    /// The revocation that denies this user a certificate for `session`, which is the ID of their
    /// login session or of a `lend` or `sudo` credential derived from it. A revocation of the login
    /// session also applies to such a credential.
    pub(crate) fn issuance_denial(
        &self,
        session: &str,
        view: &RevocationView,
        now: Timestamp,
    ) -> Option<IssuanceDenial> {
        let groups: Vec<&str> = self.groups.iter().map(String::as_str).collect();
        let denial_of = |session: &str| {
            let login = LoginSession {
                provider: self.provider.as_deref(),
                session,
                subject_id: self.subject_id(),
                time: self.login_time,
            };
            let principal = Principal {
                user: &self.user,
                uid: &self.uid,
                groups: &groups,
                login: Some(login),
            };
            view.denies_issuance(&principal, now)
        };

        denial_of(&self.session).or_else(|| denial_of(session))
    }
}
