//! Tests whether the gateway may impersonate users. Their own requests cannot show that, because
//! the API server also responds with 403 if a user lacks a permission.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use gatepass_core::cluster::Cluster;
use gatepass_core::policy::authorize::{EXTRA_CREDENTIAL_ID, EXTRA_SESSION};
use kube::{Client, Config};
use tokio::time::sleep;

use crate::kubernetes::api_server;

/// The name and every other attribute of the user that is impersonated.
pub(super) const NAME: &str = "gatepass-check";
const INTERVAL: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_secs(10);

/// Tells `observer` whether each probe was denied. Other failures say nothing about permissions.
pub(super) async fn probe_forever(
    config: Config,
    current_cluster: impl Fn() -> Arc<Cluster>,
    observer: impl Fn(bool),
) {
    loop {
        sleep(INTERVAL).await;
        let cluster = current_cluster();

        match probe(&config, &mapped_extra_keys(&cluster)).await {
            Ok(_) => observer(false),
            Err(kube::Error::Api(status)) if matches!(status.code, 401 | 403) => {
                tracing::error!(
                    error = status.message,
                    "the API server does not let the gateway impersonate users; run \
                     `gatepass-issuer check --online`"
                );
                observer(true);
            }
            Err(_) => {}
        }
    }
}

/// Sends one impersonated request, and returns the API server's minor version.
pub(super) async fn probe(config: &Config, extra_keys: &[&str]) -> kube::Result<u32> {
    api_server::minor_version(&client(config, NAME, extra_keys)?).await
}

/// A client that impersonates a member of `group`. It sends `extra_keys` and each attribute that
/// every user has, because each needs a permission of its own.
pub(super) fn client(config: &Config, group: &str, extra_keys: &[&str]) -> kube::Result<Client> {
    let keys = [EXTRA_CREDENTIAL_ID, EXTRA_SESSION]
        .iter()
        .chain(extra_keys);
    let extra = keys.map(|&key| (key.into(), vec![NAME.into()]));

    let mut config = config.clone();
    config.read_timeout = Some(TIMEOUT);
    config.auth_info.impersonate = Some(NAME.into());
    config.auth_info.impersonate_uid = Some(NAME.into());
    config.auth_info.impersonate_groups = Some(vec![group.into()]);
    config.auth_info.impersonate_user_extra = Some(extra.collect());
    api_server::client(&config)
}

/// The distinct keys of `claimMappings.extra`.
pub(super) fn mapped_extra_keys(cluster: &Cluster) -> Vec<&str> {
    let authenticators = cluster.authenticators.iter();
    let extra = authenticators.flat_map(|authenticator| &authenticator.mapping.extra);
    let keys: BTreeSet<_> = extra.map(|(key, _)| key.as_str()).collect();
    keys.into_iter().collect()
}
