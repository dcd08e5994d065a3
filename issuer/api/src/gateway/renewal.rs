//! How a client keeps its session's requests open at a gateway that [requires
//! renewals](super::Authentication::requires_renewal).
//!
//! A renewal applies only to the requests that are open when it arrives. A client therefore
//! presents its newest token at least once in each [`RenewalResponse::grace_seconds`], and obtains
//! a new token before that one expires if any request is open.

use serde::{Deserialize, Serialize};

use crate::Token;

/// `POST`: takes a [`RenewalRequest`] and returns a [`RenewalResponse`].
pub const PATH: &str = "/v1/renewals";

/// A request header with the comma-separated IDs of the sessions between
/// [`RenewalRequest::earlier_session`] and the token's own. If one of them is revoked, the renewal
/// keeps nothing open. It is no member of the body, because a replica refuses unknown members.
pub const INTERMEDIATE_SESSIONS_HEADER: &str = "gatepass-intermediate-sessions";

/// Body of `POST /v1/renewals`.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RenewalRequest {
    /// The session's newest gateway token. Its key is not needed, because the token only shows that
    /// the session has been renewed.
    pub token: Token,
    /// The ID of a session that this token's login has replaced. If it is set, the renewal applies
    /// only to that session's requests, and counts only those.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earlier_session: Option<String>,
}

/// The 200 response to `POST /v1/renewals`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct RenewalResponse {
    /// The number of requests that now stay open until `grace_seconds` after the token expires.
    pub open_requests: usize,
    /// The number of replicas that did not acknowledge the renewal. If it is not zero, present the
    /// token again soon.
    pub missing_replicas: usize,
    /// How long a request stays open after its newest token has expired.
    pub grace_seconds: u32,
}
