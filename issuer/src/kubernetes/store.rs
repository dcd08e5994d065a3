//! Reads and writes `Revocation` objects, and stores `SudoRequest` objects.
//!
//! Every replica keeps a view of all revocations, and must know how old that view is in order to
//! fail closed. `watch` confirms the view while the cluster is healthy, and `slow_checks` while
//! it is not. Both pass their results to the [`mirror`], and [`progress`] has the rule for what a
//! result proves. [`write`](mod@write) creates revocations, and [`report`] writes their status.

mod change_log;
mod claim;
mod clients;
mod failure;
#[cfg(test)]
pub(crate) mod fake;
mod hedge;
mod lookalikes;
mod mirror;
mod object;
mod progress;
mod report;
mod resource;
mod revocation_object;
mod seen;
mod spelling;
mod status;
mod status_queue;
mod sudo_requests;
mod superseded;
mod sweep;
mod view;
mod write;

use std::path::Path;
use std::sync::Arc;

pub(crate) use change_log::RevocationRecorder;
pub(crate) use claim::{Claim, Claims};
pub use clients::Clients;
pub(crate) use clients::MAX_WRITE_ATTEMPTS;
pub(crate) use failure::error_message;
use gatepass_api::revocation::KIND;
use gatepass_core::policy::revocation::RevocationCache;
use kube::Config;
pub(crate) use object::Object;
pub use report::StatusReporter;
pub(crate) use resource::{ResourceClient, WatchChange};
pub(crate) use seen::Sighting;
use status_queue::StatusQueue;
pub(crate) use sudo_requests::{StoredRequest, SudoRequests, WriteOutcome};
use sweep::Sweeper;
use tokio::task::JoinSet;
pub use view::View;
pub use write::{WriteError, Writer};

use crate::clock::Clock;
use crate::kubernetes::api_server;

/// The parts of a replica that read and write `Revocation` objects.
pub struct Store {
    pub(crate) view: Arc<View>,
    pub(crate) writer: Writer,
    pub(crate) statuses: Arc<StatusReporter>,
    pub(crate) sweeper: Sweeper,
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
    pub(crate) fn new(clients: &Clients, revocations: &Arc<RevocationCache>, clock: Clock) -> Self {
        let view = View::new(clients, Arc::clone(revocations), Arc::clone(&clock));
        let statuses = StatusReporter::new(clients, Arc::clone(revocations), Arc::clone(&clock));
        let statuses = Arc::new(statuses);

        Self {
            writer: Writer::new(&view),
            view: Arc::new(view),
            sweeper: Sweeper {
                resource: ResourceClient::gatepass(clients.slow.clone(), KIND),
                sudo_requests: SudoRequests::new(clients),
                revocations: Arc::clone(revocations),
                statuses: Arc::clone(&statuses),
                clock,
            },
            statuses,
        }
    }

    /// Keeps the revocation cache up to date, writes statuses and deletes expired revocations.
    /// Returns only if one of its tasks panics.
    pub async fn watch_forever(self: Arc<Self>) {
        let statuses = Arc::clone(&self.statuses);
        let (status_queue, status_receiver) =
            StatusQueue::new(move |revocation| statuses.may_need_status(revocation));

        // Lists and statuses can compute for a long time, which must not delay the watch.
        let mut tasks = JoinSet::new();
        let (view, queue) = (Arc::clone(&self.view), status_queue.clone());
        tasks.spawn(async move { view.run_slow_checks(&queue).await });
        let statuses = Arc::clone(&self.statuses);
        tasks.spawn(async move { statuses.write_statuses(status_receiver).await });

        tokio::select! {
            biased;
            () = self.view.follow_forever(&status_queue) => {}
            () = self.sweeper.sweep_forever() => {}
            _ = tasks.join_next() => {}
        }
    }
}

#[cfg(test)]
mod tests;
