//! Checks the keys of `claimMappings.extra`. If the API server rejects a key, logins succeed but
//! every API request fails.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use gatepass_core::cluster::Cluster;

use super::{CheckResult, kubeconfig_path};
use crate::config::Configuration;
use crate::kubernetes::{api_server, store};

/// Returns one result per key. Returns no results if impersonation fails even without extra
/// attributes, because the gateway check reports that failure.
pub(super) async fn check(configuration: &Configuration, cluster: &Cluster) -> Vec<CheckResult> {
    let extra = cluster
        .authenticators
        .iter()
        .flat_map(|authenticator| &authenticator.mapping.extra);
    let keys: BTreeSet<&str> = extra.map(|(key, _)| key.as_str()).collect();
    if keys.is_empty() {
        return Vec::new();
    }

    let Ok(config) = store::client_config(kubeconfig_path(configuration)).await else {
        return Vec::new();
    };
    if impersonate(&config, None).await.is_err() {
        return Vec::new();
    }

    let check_key = async |key| match impersonate(&config, Some(key)).await {
        Ok(()) => CheckResult::Passed(format!("extra {key}: the API server accepts it")),
        Err(error) => CheckResult::Failed(format!(
            "extra {key}: the API server refuses requests with this key ({error}). The key must \
             begin with a valid DNS name, and the issuer's ClusterRole must allow it to \
             impersonate userextras/{key}: add that resource to the role's rule for userextras"
        )),
    };
    join_all(keys.into_iter().map(check_key)).await
}

/// Sends one impersonated request, with `key` as an extra attribute if it is given.
async fn impersonate(config: &kube::Config, key: Option<&str>) -> Result<(), kube::Error> {
    const NAME: &str = "gatepass-check";
    let mut config = config.clone();
    config.read_timeout = config.connect_timeout;
    config.auth_info.impersonate = Some(NAME.into());
    config.auth_info.impersonate_user_extra =
        key.map(|key| [(key.into(), vec![NAME.into()])].into());
    api_server::client(&config)?
        .apiserver_version()
        .await
        .map(drop)
}
