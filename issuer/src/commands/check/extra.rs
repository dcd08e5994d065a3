//! Checks the keys of `claimMappings.extra`. If the API server rejects a key, logins succeed but
//! every API request fails.

use futures_util::future::join_all;
use gatepass_core::cluster::Cluster;
use gatepass_enforcement::impersonation_probe::{Probe, mapped_extra_keys};
use gatepass_enforcement::kubernetes::failure::error_message;

use super::{CheckResult, connect};
use crate::config::Configuration;

/// Returns one result per key. Returns no results if impersonation fails even without these
/// keys, because the gateway check reports that failure.
pub(super) async fn check(configuration: &Configuration, cluster: &Cluster) -> Vec<CheckResult> {
    let keys = mapped_extra_keys(cluster);
    if keys.is_empty() {
        return Vec::new();
    }

    let Ok(api_server) = connect(configuration).await else {
        return Vec::new();
    };
    if Probe::send(&api_server, &[]).await.result().is_err() {
        return Vec::new();
    }

    let check_key = async |key| match Probe::send(&api_server, &[key]).await.result() {
        Ok(()) => CheckResult::Passed(format!("extra {key}: the API server accepts it")),
        Err(error) => CheckResult::Failed(format!(
            "extra {key}: the API server refuses requests with this key ({}). The key must \
             begin with a valid DNS name, and the issuer's ClusterRole must allow it to \
             impersonate userextras/{key}: add that resource to the role's rule for userextras",
            error_message(error)
        )),
    };
    join_all(keys.into_iter().map(check_key)).await
}
