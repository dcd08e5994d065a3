//! The wire format of the API server's SubjectAccessReview (authorization.k8s.io/v1) and of the
//! response.

use std::borrow::Cow;
use std::collections::HashMap;

use gatepass_api::sudo::ROLE_GROUP_PREFIX;
use serde::{Deserialize, Serialize};

use super::{Decision, EXTRA_CREDENTIAL_ID, EXTRA_SESSION, UserInfo};

const API_VERSION: &str = "authorization.k8s.io/v1";
const KIND: &str = "SubjectAccessReview";

/// The fields that Gatepass uses. All others are ignored.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SubjectAccessReview<'a> {
    #[serde(borrow)]
    api_version: Cow<'a, str>,
    #[serde(borrow)]
    kind: Cow<'a, str>,
    #[serde(borrow)]
    spec: Spec<'a>,
}

#[derive(Debug, Deserialize)]
struct Spec<'a> {
    #[serde(borrow, default)]
    user: Cow<'a, str>,
    #[serde(borrow, default)]
    uid: Cow<'a, str>,
    #[serde(borrow, default)]
    groups: Strings<'a>,
    #[serde(borrow, default)]
    extra: Option<HashMap<Cow<'a, str>, Strings<'a>>>,
}

/// Go writes an absent list or map as `null`.
type Strings<'a> = Option<Vec<Cow<'a, str>>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReviewError {
    #[error("the body is not a SubjectAccessReview")]
    Malformed,
    #[error("the body must have kind SubjectAccessReview and apiVersion authorization.k8s.io/v1")]
    Kind,
}

impl<'a> SubjectAccessReview<'a> {
    pub fn parse(json: &'a [u8]) -> Result<Self, ReviewError> {
        let review: Self = serde_json::from_slice(json).map_err(|_| ReviewError::Malformed)?;
        if review.api_version != API_VERSION || review.kind != KIND {
            return Err(ReviewError::Kind);
        }

        Ok(review)
    }

    /// The user whose request is reviewed.
    pub fn user_info(&self) -> UserInfo<'_> {
        let spec = &self.spec;
        let extra_values = |key| {
            let values = spec
                .extra
                .as_ref()
                .and_then(|extra| extra.get(key)?.as_ref());
            values.into_iter().flatten().map(|value| &**value)
        };

        let groups = spec.groups.iter().flatten().map(|group| &**group);

        // Ignore sudo role groups in requests from the gateway: it adds them itself, so the session
        // marker's MAC does not cover them. In other requests they are kept, so that a certificate
        // with such a group is denied as forged.
        let is_from_gateway = extra_values(EXTRA_SESSION).next().is_some();
        let groups =
            groups.filter(|group| !(is_from_gateway && group.starts_with(ROLE_GROUP_PREFIX)));

        UserInfo {
            user: &spec.user,
            uid: &spec.uid,
            groups: groups.chain(extra_values(EXTRA_SESSION)).collect(),
            credential_ids: extra_values(EXTRA_CREDENTIAL_ID).collect(),
        }
    }
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ReviewResponse {
    api_version: &'static str,
    kind: &'static str,
    status: Status,
}

/// `allowed` is always false. Only a denial has a reason: if a "no opinion" response had one, the
/// API server would append it to every RBAC denial.
#[derive(Debug, Serialize)]
struct Status {
    allowed: bool,
    denied: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
}

impl From<&Decision> for ReviewResponse {
    fn from(decision: &Decision) -> Self {
        let reason = match decision {
            Decision::NoOpinion => None,
            Decision::Deny(reason) => Some(reason.to_string()),
        };

        Self {
            api_version: API_VERSION,
            kind: KIND,
            status: Status {
                allowed: false,
                denied: reason.is_some(),
                reason,
            },
        }
    }
}
