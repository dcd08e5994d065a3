//! `POST /v1/sudo`: users request a role with more permissions, and approvers approve or deny the
//! request.
//!
//! Each call is authenticated with the user's regular session. To request or approve a role, the
//! user also logs in again. The ID token of that second login is the *confirmation*. Its nonce is
//! the digest of the [`Terms`], so it cannot confirm any other request.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Token;

/// How a problem's `detail` begins if the cluster defines no roles. Other refusals have the same
/// error code, so the text is part of the protocol.
pub const NO_ROLES: &str = "this cluster has no roles";

/// The prefix of the group that a role grants. The role's name follows.
pub const ROLE_GROUP_PREFIX: &str = "gatepass:sudo:";

/// Body of `POST /v1/sudo`.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SudoCall {
    /// The session's latest ID token.
    pub id_token: Token,
    /// The session's first ID token. See [`crate::CertificateRequest::login_token`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login_token: Option<Token>,
    /// The operation to perform.
    pub action: Action,
    /// The ID token of the second login, which confirms the action. Without it, `ask` and `approve`
    /// change nothing and only return the role request that the user must confirm.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirmation: Option<Token>,
}

/// The operation of a call. String values are request IDs.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Action {
    /// Requests a role.
    Ask(Wish),
    /// Approves another user's request.
    Approve(String),
    /// Denies another user's request, or withdraws the caller's own.
    Deny(String),
    /// Lists the caller's requests, and the requests for roles that the caller may approve.
    List,
}

/// The parameters of a new role request.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Wish {
    /// The role. May be omitted if the user is eligible for only one role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// The user's justification.
    pub reason: String,
    /// The duration. Defaults to the role's maximum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seconds: Option<u32>,
    /// The key that the token will be bound to: the SHA-256 of its uncompressed point, in
    /// base64url.
    pub key: String,
}

/// The details of a role request. The requester and the approvers confirm exactly these values.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Terms {
    /// The requester's username.
    pub user: String,
    /// The session ID that the token will have. It is derived from the user's account, their login
    /// and the key.
    pub session: String,
    /// The name of the role.
    pub role: String,
    /// The user's justification.
    pub reason: String,
    /// The duration, measured from the last approval.
    pub seconds: u32,
}

impl Terms {
    /// The hash input for the nonce of a confirmation. The nonce is the SHA-256 of this string, in
    /// base64url without padding.
    pub fn preimage(&self, cluster_id: &str) -> String {
        let Self {
            user,
            session,
            role,
            reason,
            seconds,
        } = self;
        format!("gatepass/sudo/v1\0{cluster_id}\0{user}\0{session}\0{role}\0{reason}\0{seconds}")
    }

    /// The duration, formatted for display.
    pub fn duration(&self) -> String {
        duration(self.seconds)
    }
}

/// Formats seconds as a duration such as `30m` or `90s`.
pub fn duration(seconds: u32) -> String {
    match seconds % 60 {
        0 => format!("{}m", seconds / 60),
        _ => format!("{seconds}s"),
    }
}

/// The 200 response to a call. `list` returns an array of these, newest first.
#[derive(Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SudoRequest {
    /// The request ID: eight letters and digits.
    pub id: String,
    /// The requester, role, reason and duration.
    #[serde(flatten)]
    pub terms: Terms,
    /// The current state.
    pub state: State,
    /// When the request was made, RFC 3339.
    pub asked: String,
    /// When the granted role expires, RFC 3339. Absent until it is granted.
    pub until: Option<String>,
    /// The groups whose members may approve.
    pub approvers: Vec<String>,
    /// The number of approvals required.
    pub needed: usize,
    /// The users who have approved.
    pub approved_by: Vec<String>,
    /// The user who denied the request.
    pub denied_by: Option<String>,
    /// A token for [`crate::path::SUDO_WAIT`]. It lets the requester wait without signing with the
    /// session key, because a hardware key may require a touch for each signature.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub ticket: String,
    /// Whether approvers can respond in a browser, at [`crate::path::APPROVE`].
    #[serde(default)]
    pub has_page: bool,
    /// For a call without a confirmation: the parameters of the confirming login, from
    /// [`crate::LOGIN_PARAMETERS`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub login: BTreeMap<String, String>,
}

/// Omits the ticket.
impl std::fmt::Debug for SudoRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SudoRequest")
            .field("id", &self.id)
            .field("terms", &self.terms)
            .field("state", &self.state)
            .finish_non_exhaustive()
    }
}

/// The state of a role request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum State {
    /// The request is waiting for approval.
    Waiting,
    /// The user has the role.
    Granted,
    /// The role has expired, its command has exited, or it was revoked.
    Ended,
    /// An approver denied the request.
    Denied,
    /// The requester withdrew the request.
    Withdrawn,
    /// The request was not approved within an hour.
    Expired,
    /// An unrecognized state, such as one from a newer issuer.
    #[serde(other)]
    Unknown,
}

impl State {
    /// The state's name in the protocol.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Granted => "granted",
            Self::Ended => "ended",
            Self::Denied => "denied",
            Self::Withdrawn => "withdrawn",
            Self::Expired => "expired",
            Self::Unknown => "unknown",
        }
    }
}
