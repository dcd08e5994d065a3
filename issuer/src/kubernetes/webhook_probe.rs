//! Tests whether the API server enforces revocations in direct mode. The probe asks it to review
//! requests that only Gatepass's authorization webhook denies.

use std::time::Duration;

use futures_util::future::join_all;
use gatepass_api::gateway::MESSAGE_PREFIX;
use gatepass_core::encoding::escape::sanitize;
use gatepass_core::policy::authorize::{AUTHENTICATED_GROUP, UserInfo};
use k8s_openapi::api::authorization::v1::{
    NonResourceAttributes, SubjectAccessReview, SubjectAccessReviewStatus,
};
use kube::Client;
use kube::api::{Api, PostParams};
use tower::util::rng::{HasherRng, Rng as _};

use crate::https::error_chain;

const USER_PREFIX: &str = "gatepass:probe:";
/// Each webhook entry of `authorization.yaml`, and a group that selects it. Neither group is a
/// valid session marker, so every release of the webhook denies both.
const ENTRIES: [(&str, &str); 2] = [
    ("gatepass", "gatepass:session:probe"),
    ("gatepass-others", "gatepass:probe"),
];
/// Longer than the API server waits for the webhook. `revoke` has time for two probes in a row.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(8);
/// The maximum number of bytes shown of the API server's error.
const MAX_ERROR_LEN: usize = 400;

/// The operator's next step after a [`ProbeFailure`].
pub(crate) const REMEDY: &str = "See docs/direct-mode.md#check-that-revocation-works";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ProbeResult {
    Passed,
    Failed(ProbeFailure),
    /// The issuer may not create SubjectAccessReviews, as with the ClusterRole of an older release.
    NotTested,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ProbeFailure {
    #[error("the API server cannot call the issuer's authorization webhook ({0})")]
    CallFailed(String),
    #[error(
        "the API server does not call the issuer's authorization webhook: its \
         --authorization-config lacks the entry `{0}`, or lists another authorizer first"
    )]
    NotCalled(&'static str),
    #[error("the API server did not complete a test of the issuer's authorization webhook ({0})")]
    NoReview(String),
}

impl ProbeResult {
    /// The value of the metric's label.
    pub(crate) fn label(&self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Failed(_) => "failed",
            Self::NotTested => "not_tested",
        }
    }
}

/// Whether a review comes from a probe. A forged certificate could have the same name, but the API
/// server would add its credential ID.
pub(crate) fn is_probe(user: &UserInfo<'_>) -> bool {
    user.user.starts_with(USER_PREFIX) && user.credential_ids.is_empty()
}

pub(crate) async fn probe(client: &Client) -> ProbeResult {
    // The API server can have no cached decision for a new name.
    let user = format!("{USER_PREFIX}{:016x}", HasherRng::new().next_u64());

    // RBAC allows the request for authenticated users, which exposes a webhook that comes after
    // RBAC. But the API server reports a webhook's error only if nothing allows the request.
    let unprivileged = ENTRIES.map(|(entry, group)| (entry, vec![group]));
    let authenticated = ENTRIES.map(|(entry, group)| (entry, vec![group, AUTHENTICATED_GROUP]));
    let mut reviews = Vec::new();
    for (entry, groups) in unprivileged.iter().chain(&authenticated) {
        reviews.push(review(client, entry, &user, groups));
    }

    let Ok(results) = tokio::time::timeout(TIMEOUT, join_all(reviews)).await else {
        return ProbeResult::Failed(ProbeFailure::NoReview("timed out".into()));
    };
    let problem = results
        .into_iter()
        .find(|result| *result != ProbeResult::Passed);
    problem.unwrap_or(ProbeResult::Passed)
}

async fn review(client: &Client, entry: &'static str, user: &str, groups: &[&str]) -> ProbeResult {
    let mut review = SubjectAccessReview::default();
    review.spec.user = Some(user.into());
    review.spec.groups = Some(groups.iter().map(|&group| group.into()).collect());
    review.spec.non_resource_attributes = Some(NonResourceAttributes {
        verb: Some("get".into()),
        path: Some("/version".into()),
    });

    let reviews = Api::all(client.clone());
    let error = match reviews.create(&PostParams::default(), &review).await {
        Ok(review) => return evaluate(entry, review.status.unwrap_or_default()),
        Err(kube::Error::Api(status)) if status.code == 403 => return ProbeResult::NotTested,
        Err(kube::Error::Api(status)) => status.message,
        Err(error) => error_chain(&error),
    };
    ProbeResult::Failed(ProbeFailure::NoReview(
        sanitize(&error, MAX_ERROR_LEN).into(),
    ))
}

fn evaluate(entry: &'static str, status: SubjectAccessReviewStatus) -> ProbeResult {
    // A denial alone proves nothing: `failurePolicy: Deny` and other authorizers deny too.
    let has_our_reason = status
        .reason
        .is_some_and(|reason| reason.starts_with(MESSAGE_PREFIX));
    if status.denied == Some(true) && has_our_reason {
        return ProbeResult::Passed;
    }

    ProbeResult::Failed(match status.evaluation_error {
        Some(error) => ProbeFailure::CallFailed(sanitize(&error, MAX_ERROR_LEN).into()),
        None => ProbeFailure::NotCalled(entry),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_denial_with_our_reason_passes() {
        let not_called = || ProbeResult::Failed(ProbeFailure::NotCalled("gatepass"));
        let call_failed = ProbeResult::Failed(ProbeFailure::CallFailed("refused".into()));

        for (mut status, expected) in [
            (
                json!({"denied": true, "reason": "Gatepass: forged"}),
                ProbeResult::Passed,
            ),
            (
                json!({"denied": true, "reason": "another policy"}),
                not_called(),
            ),
            (json!({"reason": "Gatepass: forged"}), not_called()),
            (
                json!({"denied": true, "evaluationError": "refused"}),
                call_failed,
            ),
        ] {
            status["allowed"] = false.into();
            assert_eq!(
                evaluate("gatepass", serde_json::from_value(status).unwrap()),
                expected
            );
        }
    }
}
