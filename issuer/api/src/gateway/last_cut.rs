//! How a user learns why the gateway closed a stream. Port forwards, followed logs and copies
//! cannot carry a reason.

use serde::{Deserialize, Serialize};

use crate::Token;
use crate::people::Cut;

/// `POST`: takes a [`LastCutRequest`] with a proof by the session key, and returns a
/// [`LastCutResponse`].
pub const PATH: &str = "/v1/last-cut";

/// Body of `POST /v1/last-cut`.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct LastCutRequest {
    /// The session's first ID token. It may have expired.
    pub token: Token,
}

/// The 200 response to `POST /v1/last-cut`.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct LastCutResponse {
    /// The latest cut of this session or an earlier one of the same account, if a replica that
    /// responded remembers one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut: Option<Cut>,
    /// When each replica started, newest first. A replica remembers no earlier cut, not even those
    /// of its own restart.
    #[serde(default)]
    pub started: Vec<String>,
}
