//! Lets an operator end a drain by deleting the pod again. The kubelet ignores a shortened grace
//! period (Kubernetes issue 83916), so the replica reads it itself.

use std::time::Duration;

use axum::http::StatusCode;
use gatepass_core::timestamp::Timestamp;
use gatepass_enforcement::clock::Clock;
use gatepass_enforcement::kubernetes::failure::error_message;
use kube::{Api, Config};
use tower::BoxError;

use super::{Interruption, until_unconfirmed};
use crate::kubernetes::in_cluster;
use crate::kubernetes::pod::{self, Pod};

/// The time for telling the users and writing the last records, before the kubelet kills the
/// process.
const EXIT_MARGIN: Duration = Duration::from_secs(10);
/// A pod's token is refused once the pod or its service account has been deleted.
const REFUSALS: [StatusCode; 3] = [
    StatusCode::UNAUTHORIZED,
    StatusCode::FORBIDDEN,
    StatusCode::NOT_FOUND,
];

pub(super) struct OwnPod {
    pods: Api<Pod>,
    name: String,
}

impl OwnPod {
    /// Returns `None` outside a pod of the chart.
    #[expect(
        clippy::disallowed_methods,
        reason = "the chart describes the release in the environment"
    )]
    pub(super) fn find() -> Result<Option<Self>, BoxError> {
        let Ok(name) = std::env::var(pod::NAME_VARIABLE) else {
            return Ok(None);
        };

        let pods = pod::api(in_cluster::polling_client(Config::incluster()?)?);
        Ok(Some(Self { pods, name }))
    }

    pub(super) async fn until_deleted(self, clock: Clock) -> Interruption {
        until_unconfirmed(|| async { check(self.pods.get(&self.name).await, clock()) }).await
    }
}

/// Succeeds if the drain may continue.
fn check(response: kube::Result<Pod>, now: Timestamp) -> Result<(), Interruption> {
    let pod = match response {
        Ok(pod) => pod,
        Err(error) if is_refusal(&error) => {
            return Err(Interruption::PodUnreadable(error_message(&error)));
        }
        // If the API server is down for long, stale revocations close the streams.
        Err(_) => return Ok(()),
    };

    // After a failed probe, the container is not replaced until this process has exited.
    let deletion = pod.metadata.deletion_timestamp;
    let deletion = deletion.ok_or(Interruption::PodNotDeleted)?;

    if now + EXIT_MARGIN >= Timestamp::from_unix(deletion.0.as_second()) {
        return Err(Interruption::PodExpires);
    }
    Ok(())
}

fn is_refusal(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if REFUSALS.iter().any(|code| *code == status.code))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    const NOW: Timestamp = Timestamp::from_unix(1_800_000_000);

    #[test]
    fn drain_lasts_while_the_pod_is_being_deleted() {
        for (seconds_left, expected) in [
            (Some(11), Ok(())),
            (Some(10), Err(Interruption::PodExpires)),
            (Some(-3600), Err(Interruption::PodExpires)),
            (None, Err(Interruption::PodNotDeleted)),
        ] {
            let deletion = seconds_left.map(|seconds| NOW.add_seconds(seconds).to_rfc3339());
            let pod = json!({"metadata": {"deletionTimestamp": deletion}, "spec": {}});

            assert_eq!(check(Ok(from_value(pod).unwrap()), NOW), expected);
        }
    }

    #[test]
    fn only_a_refusal_shows_that_the_pod_is_gone() {
        let continues = [401, 403, 404, 429, 500, 503].map(|code| {
            let status = from_value(json!({"status": "Failure", "code": code})).unwrap();
            check(Err(kube::Error::Api(status)), NOW).is_ok()
        });

        assert_eq!(continues, [false, false, false, true, true, true]);
    }
}
