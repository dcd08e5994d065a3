//! Reads and writes `Revocation` objects, and stores `SudoRequest` objects.
//!
//! Every replica keeps a view of all revocations, and must know how old that view is in order to
//! fail closed. [`watch`] confirms the view while the cluster is healthy, and [`slow_checks`] while
//! it is not. Both pass their results to the [`mirror`], and [`progress`] has the rule for what a
//! result proves. [`write`](mod@write) creates revocations, and [`report`] writes their status.

mod change_log;
mod claim;
mod failure;
#[cfg(test)]
pub(crate) mod fake;
mod hedge;
mod lookalikes;
mod mirror;
mod object;
mod probing;
mod progress;
mod report;
mod resource;
mod revocation_object;
mod seen;
mod slow_checks;
mod spelling;
mod status;
mod sudo_requests;
mod superseded;
mod sweep;
mod watch;
mod write;

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use change_log::ChangeLog;
pub(crate) use change_log::RevocationRecorder;
pub(crate) use claim::Claim;
pub(crate) use failure::error_message;
use failure::remedy;
use gatepass_api::revocation::{KIND, RevocationSpec};
use gatepass_core::policy::revocation::RevocationCache;
use kube::Config;
use kube::api::ListParams;
use mirror::Mirror;
pub(crate) use object::Object;
use probing::Probes;
use report::{Observations, STATUS_QUEUE_SIZE, StatusQueue};
pub(crate) use resource::{ResourceClient, WatchChange};
pub(crate) use seen::Sighting;
use slow_checks::SlowChecks;
use sudo_requests::SudoRequests;
pub(crate) use sudo_requests::{StoredRequest, WriteOutcome};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tower::util::rng::{HasherRng, Rng};
pub use write::WriteError;

use crate::clock::Clock;
use crate::kubernetes::api_server::{self, Connections, Endpoint};

/// The read timeout for calls that must notice a failed API server quickly. It is longer than any
/// watch, because a watch may have no events.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// The read timeout for all other calls, which may wait for a slow etcd or an admission webhook.
const SLOW_CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of attempts for a write that conflicts with concurrent updates.
pub(crate) const MAX_WRITE_ATTEMPTS: usize = 5;

/// Gatepass's objects in the cluster.
pub struct Store {
    connections: Box<dyn Connections>,
    /// The client for `Revocation` objects, with [`SLOW_CALL_TIMEOUT`].
    resource: ResourceClient,
    /// The same with [`READ_TIMEOUT`], on the watch's connections.
    quick: ResourceClient,
    pub(crate) sudo_requests: SudoRequests,
    revocations: Arc<RevocationCache>,
    mirror: Mirror,
    slow_checks: SlowChecks,
    clock: Clock,
    observations: Observations,
    probes: Probes,
    /// A logout holds one of these locks while it checks the limit and writes. All logouts of one
    /// user take the same lock. Each holds the last revocation that was written under it.
    logout_locks: [tokio::sync::Mutex<Option<RevocationSpec>>; 32],
    /// Varies the delay before a retry.
    jitter: Mutex<Box<dyn Rng + Send>>,
}

/// Errors from creating the API server client.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error(
        "no pod service account was found: {0}. An issuer outside the cluster needs \
         `revocation.kubeconfig`. To create one, run `gatepass-issuer init --dir NEW_DIR \
         --kubeconfig ADMIN_KUBECONFIG` and use NEW_DIR/issuer.kubeconfig"
    )]
    InCluster(#[from] kube::config::InClusterError),
    #[error("the kubeconfig cannot be used: {0}")]
    Kubeconfig(#[from] kube::config::KubeconfigError),
    /// Certificates or keys cannot be used.
    #[error("cannot set up the connection to the API server: {0}")]
    Client(#[from] kube::Error),
}

/// Loads the client configuration from the kubeconfig, or from the pod's service account if there
/// is none.
pub async fn client_config(kubeconfig: Option<&Path>) -> Result<Config, ConnectError> {
    match kubeconfig {
        Some(path) => Ok(api_server::config_from_kubeconfig(super::kubeconfig::read(path)?).await?),
        None => Ok(Config::incluster()?),
    }
}

impl Store {
    /// Creates the store without connecting. [`Store::watch_forever`] makes the first connection
    /// and keeps `revocations` up to date.
    pub fn new(
        mut config: Config,
        revocations: Arc<RevocationCache>,
        clock: Clock,
    ) -> Result<Self, ConnectError> {
        config.connect_timeout = Some(api_server::connect_timeout(&config));
        config.read_timeout = Some(READ_TIMEOUT);
        Ok(Self::with_connections(
            Box::new(Endpoint::new(&config)?),
            revocations,
            clock,
        ))
    }

    fn with_connections(
        connections: Box<dyn Connections>,
        revocations: Arc<RevocationCache>,
        clock: Clock,
    ) -> Self {
        let quick_client = connections.client();
        let slow_client = connections.slow_client(SLOW_CALL_TIMEOUT);
        Self {
            connections,
            resource: ResourceClient::gatepass(slow_client.clone(), KIND),
            quick: ResourceClient::gatepass(quick_client.clone(), KIND),
            sudo_requests: SudoRequests::new(slow_client, quick_client),
            mirror: Mirror::new(Arc::clone(&revocations), Arc::clone(&clock)),
            slow_checks: SlowChecks::default(),
            revocations,
            observations: Observations::new(clock()),
            probes: Probes::default(),
            clock,
            logout_locks: Default::default(),
            jitter: Mutex::new(Box::new(HasherRng::new())),
        }
    }

    pub(crate) fn change_log(&self) -> &ChangeLog {
        &self.mirror.change_log
    }

    /// Checks that the issuer can list revocations. The error includes a remedy.
    pub async fn check(&self) -> Result<(), String> {
        let result = self
            .resource
            .api
            .list(&ListParams::default().limit(1))
            .await;
        result
            .map(drop)
            .map_err(|error| format!("{}; {}", error_message(&error), remedy(&error)))
    }

    /// Keeps the revocation cache up to date, writes statuses and deletes expired revocations.
    /// Returns only if one of its tasks panics.
    pub async fn watch_forever(self: Arc<Self>) {
        let (status_queue, status_receiver) = mpsc::channel(STATUS_QUEUE_SIZE);

        // Lists and statuses can compute for a long time, which must not delay the watch.
        let mut tasks = JoinSet::new();
        let (store, queue) = (Arc::clone(&self), status_queue.clone());
        tasks.spawn(async move { store.run_slow_checks(&queue).await });
        let store = Arc::clone(&self);
        tasks.spawn(async move { store.write_statuses(status_receiver).await });

        tokio::select! {
            biased;
            () = self.follow_forever(&status_queue) => {}
            () = self.sweep_forever() => {}
            _ = tasks.join_next() => {}
        }
    }
}

#[cfg(test)]
mod tests;
