//! Checks that the replicas can pass renewals to each other, as `gateway.streams.requireRenewal`
//! needs.

use gatepass_core::cluster::Cluster;
use gatepass_core::timestamp::Timestamp;
use gatepass_terminal::wait::wait_for;

use super::CheckResult::{self, Passed, Warning};
use crate::routes::unreachable_replicas;

/// A problem is only a warning, because this machine may be outside the replicas' network.
pub(super) async fn check(cluster: &Cluster, now: Timestamp) -> Option<CheckResult> {
    if !cluster.requires_renewal || cluster.replicas.addresses.is_empty() {
        return None;
    }

    let problems = wait_for("the replicas", unreachable_replicas(cluster, now)).await;
    if problems.is_empty() {
        return Some(Passed(
            "replicas: every address in listen.replicas responds".into(),
        ));
    }
    Some(Warning(format!(
        "replicas: not all of listen.replicas can be reached ({}). A replica that misses renewals \
         closes its users' shells and watches after a few minutes. Make sure that the replicas are \
         running, can resolve these names, and may connect to each other",
        problems.join("; ")
    )))
}
