//! The status of a `Revocation`. Each replica of the issuer adds what it knows about the target.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{CHECKED, NOT_ASKED, Target, UNKNOWN_NAME};

/// The type of the condition that says whether the revocation is in effect.
pub const ACCEPTED: &str = "Accepted";
/// The type of the condition whose message is a JSON list of targets: other spellings of the target
/// that are not revoked as strictly.
pub const OTHER_SPELLINGS: &str = "OtherSpellings";
/// The type of the condition that says whether [`Status::accounts`] has all accounts that were seen
/// with the target. It is absent if there are none.
pub const ACCOUNTS_REVOKED: &str = "AccountsRevoked";
/// The type of the condition that is `False` in direct mode, where open watches and shells outlast
/// the revocation. It is absent otherwise.
pub const STREAMS_CLOSED: &str = "StreamsClosed";
/// The type of the condition that a replica adds in direct mode if it found an API server that did
/// not call the webhook while the revocation was new. It is never removed.
pub const PROBE_FAILED: &str = "ProbeFailed";
/// The maximum number of accounts that one revocation extends to. A name with more accounts is
/// shared by several users.
pub const MAX_ACCOUNTS: usize = 20;

/// The status of a revocation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Status {
    /// [`ACCEPTED`] first, then [`OTHER_SPELLINGS`], [`ACCOUNTS_REVOKED`], [`STREAMS_CLOSED`] and
    /// [`PROBE_FAILED`] if they apply.
    pub conditions: Vec<Condition>,
    /// The accounts that were seen with the blocked username or the revoked UID. The revocation
    /// also applies to them.
    pub accounts: Vec<Account>,
    /// Accounts that had the blocked username, but were seen with another one before the revocation
    /// was created. It does not apply to them.
    pub renamed_accounts: Vec<Account>,
}

/// A Kubernetes status condition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Condition {
    /// What the condition is about.
    #[serde(rename = "type")]
    pub kind: String,
    /// `True` or `False`.
    pub status: String,
    /// The cause, in one word.
    pub reason: String,
    /// The details. They may contain usernames, so escape them for display.
    pub message: String,
    /// When `status` last changed, RFC 3339.
    pub last_transition_time: String,
    /// The generation of the object that the condition describes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
}

/// A user's account at an identity provider.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Account {
    /// The provider's OIDC issuer URL.
    pub provider: String,
    /// The hash of the provider's URL and the `sub` claim. Each session ID of the account starts
    /// with it.
    pub subject_id: String,
    /// The UID. It equals the subject ID unless the issuer maps a claim to it.
    pub uid: String,
    /// When the account was last known to have the name, RFC 3339.
    pub seen: String,
}

impl Status {
    /// The condition of this type, if there is one.
    pub fn condition(&self, kind: &str) -> Option<&Condition> {
        self.conditions
            .iter()
            .find(|condition| condition.kind == kind)
    }

    /// The reason of the [`ACCEPTED`] condition. It is empty until an issuer has written one.
    pub fn reason(&self) -> &str {
        self.condition(ACCEPTED)
            .map_or("", |condition| &condition.reason)
    }

    /// Whether a replica enforces the revocation.
    pub fn is_enforced(&self) -> bool {
        [CHECKED, UNKNOWN_NAME].contains(&self.reason())
    }

    /// Whether an issuer has accepted the revocation as valid, even if it does not enforce it.
    pub fn is_accepted(&self) -> bool {
        self.is_enforced() || self.reason() == NOT_ASKED
    }

    /// Other spellings of the target that an issuer has seen, and that are not revoked as strictly.
    pub fn other_spellings(&self) -> Vec<Target> {
        let condition = self.condition(OTHER_SPELLINGS);
        let targets = condition.and_then(|condition| serde_json::from_str(&condition.message).ok());
        targets.unwrap_or_default()
    }
}

impl Account {
    /// Whether both accounts belong to one user. Entra ID gives a user another subject for each
    /// client, so the UID also identifies a user.
    pub fn is_same_user(&self, other: &Self) -> bool {
        self.subject_id == other.subject_id
            || self.provider == other.provider && self.uid == other.uid
    }

    /// Whether `id` is the account's subject ID or its UID.
    pub fn has_id(&self, id: &str) -> bool {
        self.subject_id == id || self.uid == id
    }
}

impl fmt::Display for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "UID {} at {}", self.uid, self.provider)?;
        if self.subject_id != self.uid {
            write!(f, " (subject ID {})", self.subject_id)?;
        }
        Ok(())
    }
}
