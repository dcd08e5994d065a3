//! Reads and writes `Revocation` objects. Every replica watches them, and the replica that handles
//! a logout creates one. `report.rs` writes their status, `sudo_requests.rs` stores `SudoRequest`
//! objects, and `resource.rs` has the client for both kinds.
//!
//! A watch without events is indistinguishable from a dead connection. The issuer therefore
//! considers its revocation cache up to date only after it has confirmed two conditions:
//!
//! - *The watch ended cleanly.* The API server closes each watch after a few seconds. If the
//!   connection was interrupted, the body ends with an error instead.
//! - *The API server can reach etcd.* Watches keep working without etcd, but a list without a
//!   resource version is a consistent read. The issuer sends such a list during each watch,
//!   selecting a name that no object has.

mod change_log;
mod claim;
#[cfg(test)]
pub(crate) mod fake;
mod object;
mod probing;
mod report;
mod resource;
mod revocation_object;
mod seen;
mod spelling;
mod status;
mod sudo_requests;
mod sweep;
mod write;

use std::collections::HashSet;
use std::path::Path;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub(crate) use change_log::RevocationRecorder;
use change_log::{ChangeLog, Snapshot};
pub(crate) use claim::Claim;
use futures_util::TryStreamExt as _;
use gatepass_api::revocation::KIND;
use gatepass_core::policy::revocation::{RevocationCache, RevocationView};
use hyper_util::client::legacy::connect::capture_connection;
use kube::Config;
use kube::api::{ListParams, ObjectList, Request, WatchParams};
pub(crate) use object::Object;
use probing::Probes;
use report::{Observations, STATUS_QUEUE_SIZE, StatusQueue};
pub(crate) use resource::{ResourceClient, WatchChange};
use revocation_object::RevocationObject;
pub(crate) use seen::Sighting;
use sudo_requests::SudoRequests;
pub(crate) use sudo_requests::{StoredRequest, WriteOutcome};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tower::util::rng::{HasherRng, Rng};
pub use write::WriteError;

use crate::clock::Clock;
use crate::https::error_chain;
use crate::kubernetes::api_server::{self, Connections, Endpoint};
use crate::sync::lock;

/// The server-side timeout of each watch, in seconds.
const WATCH_TIMEOUT: u32 = 2;
/// The timeout for the consistent read. The API server waits up to 3 s for its watch cache to catch
/// up with etcd, so a slower response does not prove that the watch is current. A read within this
/// limit spans at most two watches, so the revocation cache is confirmed before it is 10 s old.
const CONSISTENT_READ_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to keep watching after the consistent read returns, so that all earlier events can
/// arrive on the watch.
const WATCH_LAG: Duration = Duration::from_millis(500);
/// The read timeout. It is longer than [`WATCH_TIMEOUT`], because a watch may have no events.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum delay before a retry. It is short because a newly started API server rejects watches
/// for a while, but already stores revocations and serves users. During that time, the issuer only
/// sees new revocations by relisting.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The retry delay if there are more than [`LARGE_LIST`] revocations, which are expensive for the
/// API server to list.
const LONG_RETRY_INTERVAL: Duration = Duration::from_secs(4);
const LARGE_LIST: usize = 2000;
/// How long the same API server error must persist before it is logged. The API server briefly
/// rejects all requests while it starts or installs a CRD.
const LOG_DELAY: Duration = Duration::from_secs(5);
/// The maximum number of attempts for a write that conflicts with concurrent updates.
pub(crate) const MAX_WRITE_ATTEMPTS: usize = 5;

/// Gatepass's objects in the cluster.
pub struct Store {
    connections: Box<dyn Connections>,
    /// The client for `Revocation` objects.
    resource: ResourceClient,
    pub(crate) sudo_requests: SudoRequests,
    revocations: Arc<RevocationCache>,
    clock: Clock,
    observations: Observations,
    probes: Probes,
    pub(crate) change_log: ChangeLog,
    /// Revocations that this replica writes during a relist. `None` at other times.
    pending_writes: Mutex<Option<Vec<RevocationObject>>>,
    /// A logout holds one of these locks while it checks the limit and writes. All logouts of one
    /// user take the same lock.
    logout_locks: [tokio::sync::Mutex<()>; 32],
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

/// State that persists across reconnects to the API server.
struct RetryState {
    /// The remedy for the current error, and when that error first occurred.
    error: Option<(&'static str, Instant)>,
    /// The last remedy that was logged, or `None` while healthy.
    logged_remedy: Option<&'static str>,
    delay: Duration,
    /// The resource version of the latest list or consistent read. A lower version later on means
    /// that etcd was restored.
    newest_version: u64,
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
        let client = connections.client();
        Self {
            connections,
            resource: ResourceClient::gatepass(client.clone(), KIND),
            sudo_requests: SudoRequests::new(client),
            revocations,
            observations: Observations::new(clock()),
            probes: Probes::default(),
            change_log: ChangeLog::new(Arc::clone(&clock)),
            clock,
            pending_writes: Mutex::default(),
            logout_locks: Default::default(),
            jitter: Mutex::new(Box::new(HasherRng::new())),
        }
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

    /// Keeps the revocation cache up to date and deletes expired revocations. Never returns. The
    /// cached revocations stay in effect during a relist.
    pub async fn watch_forever(self: Arc<Self>) {
        let (status_queue, status_receiver) = mpsc::channel(STATUS_QUEUE_SIZE);
        let watch_loop = async {
            let mut retry = RetryState {
                error: None,
                logged_remedy: None,
                delay: RETRY_INTERVAL,
                newest_version: 0,
            };
            loop {
                if let Err(error) = self.list_and_watch(&status_queue, &mut retry).await {
                    self.revocations.mark_disconnected(user_message(&error));
                    retry.log_once(&error);
                    // The idle connections may lead to the same failed API server.
                    self.connections.reconnect();
                    // Add jitter, because all replicas lose the API server at the same time.
                    let jitter = lock(&self.jitter).next_f64().midpoint(1.0);
                    tokio::time::sleep(retry.delay.mul_f64(jitter)).await;
                }
            }
        };
        tokio::join!(
            watch_loop,
            self.write_statuses(status_receiver),
            self.sweep_forever()
        );
    }

    /// Lists, then watches. Returns `Ok` if an immediate relist is needed.
    async fn list_and_watch(
        &self,
        status_queue: &StatusQueue,
        retry: &mut RetryState,
    ) -> Result<(), kube::Error> {
        let (mut version, mut invalid_names) = self.relist(status_queue).await?;
        let list_version = parse_version(&version);
        if list_version < retry.newest_version {
            tracing::error!(
                next = "recreate the revocations that were made after the backup",
                "etcd was restored from a backup: later revocations are lost, and the affected \
                 users have access again"
            );
        }
        retry.newest_version = list_version;

        if self.revocations.count() > LARGE_LIST {
            retry.delay = LONG_RETRY_INTERVAL;
        }

        loop {
            let started_at = (self.clock)();
            let mut pending_read = pin!(self.consistent_read());
            // Only a watch that ends after the consistent read has all events up to that read. A
            // slow read needs a second watch.
            let read_result = loop {
                let mut watch = pin!(self.watch(&mut version, &mut invalid_names, status_queue));
                tokio::select! {
                    // Start the read first, so that it takes the connection of the previous watch.
                    // Otherwise, a healthy API server could keep vouching for one without etcd.
                    biased;
                    read_result = &mut pending_read => {
                        watch.await?;
                        break read_result;
                    }
                    watch_result = &mut watch => watch_result?,
                }
            };
            match read_result {
                // The resource version went backwards, as after an etcd restore. Relist, because
                // the watch would miss all events until etcd reaches the old version again.
                Ok(etcd_version) if etcd_version < retry.newest_version => return Ok(()),
                Ok(etcd_version) => {
                    retry.newest_version = etcd_version;
                    retry.delay = RETRY_INTERVAL;
                    retry.error = None;
                    self.revocations.mark_synced(started_at);
                    if retry.logged_remedy.take().is_some() {
                        tracing::info!("the revocations can be read from the API server again");
                    }
                }
                Err(error) => {
                    retry.log_once(&error);
                    // A read that reached no server says nothing about the watch's connection.
                    if !api_server::was_not_sent(&error) {
                        self.connections.reconnect();
                    }
                }
            }
        }
    }

    /// Lists all revocations and replaces the cache's contents. Returns the resource version and
    /// the names of the invalid revocations.
    async fn relist(
        &self,
        status_queue: &StatusQueue,
    ) -> Result<(String, HashSet<String>), kube::Error> {
        let started_at = (self.clock)();
        *lock(&self.pending_writes) = Some(Vec::new());

        let mut view = RevocationView::default();
        let mut invalid_names = HashSet::new();
        let mut outdated = Vec::new();
        let mut snapshot = Snapshot::default();
        let listing = self
            .resource
            .list(ListParams::default(), |revocation: RevocationObject| {
                apply_to_view(&revocation, &mut view, &mut invalid_names);
                snapshot.add(&revocation);
                if outdated.len() < STATUS_QUEUE_SIZE && self.may_need_status(&revocation) {
                    outdated.push(revocation);
                }
            });
        let version = listing.await?;

        // Writes also take this lock, so a concurrent write cannot be lost when the cache's
        // contents are replaced.
        let mut pending = lock(&self.pending_writes);
        for revocation in pending.take().unwrap_or_default() {
            // Older writes are already in the list, unless they have since been deleted.
            if parse_version(&revocation.version) > parse_version(&version) {
                apply_to_view(&revocation, &mut view, &mut invalid_names);
                snapshot.add(&revocation);
            }
        }

        // Swap instead of assigning, so that the old contents are dropped after the cache's lock is
        // released.
        self.revocations
            .update(|old| std::mem::swap(old, &mut view));
        self.revocations.set_invalid_count(invalid_names.len());
        self.revocations.mark_synced(started_at);
        self.change_log.list_installed(snapshot);

        // Queue these only now, because a status must not confirm a revocation before it is in
        // effect.
        for revocation in outdated {
            queue_status(revocation, status_queue);
        }
        Ok((version, invalid_names))
    }

    /// Applies all changes after `version` until the API server closes the watch.
    async fn watch(
        &self,
        version: &mut String,
        invalid_names: &mut HashSet<String>,
        status_queue: &StatusQueue,
    ) -> Result<(), kube::Error> {
        let parameters = WatchParams::default().timeout(WATCH_TIMEOUT);
        let mut changes = self.resource.watch(&parameters, version).await?;

        while let Some(change) = changes.try_next().await? {
            let (object, exists) = match change {
                WatchChange::Applied(object) => (object, true),
                WatchChange::Deleted(object) => (object, false),
                WatchChange::Bookmark(bookmark_version) => {
                    *version = bookmark_version;
                    continue;
                }
            };
            let revocation = RevocationObject::new(object);
            revocation.version.clone_into(version);
            if exists {
                self.revocations
                    .update(|view| apply_to_view(&revocation, view, invalid_names));
                self.change_log.object_applied(&revocation);
                queue_status(revocation, status_queue);
            } else {
                self.revocations
                    .update(|view| remove_from_view(&revocation, view));
                self.change_log.object_deleted(&revocation);
                invalid_names.remove(&revocation.name);
            }
            self.revocations.set_invalid_count(invalid_names.len());
        }
        Ok(())
    }

    /// Performs a consistent read from etcd and returns its resource version.
    async fn consistent_read(&self) -> Result<u64, kube::Error> {
        let version = self.etcd_version().await?;
        tokio::time::sleep(WATCH_LAG).await;
        Ok(version)
    }

    async fn etcd_version(&self) -> Result<u64, kube::Error> {
        const TIMED_OUT: &str = "timed out waiting for the API server to read from etcd";

        // No object can have this name.
        let no_objects = ListParams::default().fields("metadata.name=-");
        let request = Request::new(self.resource.api.resource_url()).list(&no_objects);
        let mut request = request.map_err(kube::Error::BuildRequest)?;

        // Connecting has its own timeout, and its duration says nothing about etcd.
        let mut connection = capture_connection(&mut request);
        let deadline = async {
            connection.wait_for_connection_metadata().await;
            tokio::time::sleep(CONSISTENT_READ_TIMEOUT).await;
        };

        let list: ObjectList<Object> = tokio::select! {
            biased;
            response = self.resource.client.request(request) => response?,
            () = deadline => return Err(kube::Error::Service(TIMED_OUT.into())),
        };
        Ok(parse_version(
            &list.metadata.resource_version.unwrap_or_default(),
        ))
    }
}

/// Parses a resource version. Returns 0 if it is not a number.
fn parse_version(version: &str) -> u64 {
    version.parse().unwrap_or_default()
}

fn queue_status(revocation: RevocationObject, status_queue: &StatusQueue) {
    let _full = status_queue.try_send((Instant::now(), revocation));
}

/// Adds a revocation to `view`, replacing any earlier version, or records its name in
/// `invalid_names` if it is invalid. The earlier version is looked up by target, which is
/// immutable.
fn apply_to_view(
    revocation: &RevocationObject,
    view: &mut RevocationView,
    invalid_names: &mut HashSet<String>,
) {
    if let Ok(validated) = revocation.validate() {
        view.insert(&revocation.name, &validated);
        invalid_names.remove(&revocation.name);
    } else {
        remove_from_view(revocation, view);
        invalid_names.insert(revocation.name.clone());
    }
}

fn remove_from_view(revocation: &RevocationObject, view: &mut RevocationView) {
    if let Some(target) = revocation.target() {
        view.remove(&revocation.name, target);
    }
}

impl RetryState {
    /// Logs an error, unless its remedy was the last one logged. An API server error must first
    /// persist for [`LOG_DELAY`].
    fn log_once(&mut self, error: &kube::Error) {
        let next = remedy(error);
        let is_api_error = matches!(error, kube::Error::Api(_));
        let now = Instant::now();
        let ongoing = self
            .error
            .filter(|(previous_remedy, _)| *previous_remedy == next);
        let (_, first_seen) = *self.error.insert(ongoing.unwrap_or((next, now)));
        if (!is_api_error || now - first_seen >= LOG_DELAY)
            && self.logged_remedy.replace(next) != Some(next)
        {
            tracing::error!(
                error = error_message(error),
                next,
                "the revocations cannot be read from the API server, so new revocations may not be \
                 enforced"
            );
        }
    }
}

/// Returns the operator's next step for an error.
fn remedy(error: &kube::Error) -> &'static str {
    let code = match error {
        kube::Error::Api(status) => status.code,
        kube::Error::SerdeError(_) => {
            return "the response is malformed: check any proxy between the issuer and the API \
                    server";
        }
        _ => 0,
    };
    match code {
        401 => {
            "the API server rejected the issuer's credentials: check the service account or the \
             kubeconfig"
        }
        403 => {
            "restore the issuer's ClusterRole and its binding: see \
             docs/upgrades.md#upgrade-the-issuer"
        }
        404 => {
            "install the Revocation CRD: kubectl apply --server-side --force-conflicts -f \
             deploy/chart/crds"
        }
        _ => {
            "check that the API server and etcd are running, and that the issuer can reach the API \
             server; if requests time out, also look for very large Revocation objects"
        }
    }
}

/// The description of an error that the gateway shows to users.
fn user_message(error: &kube::Error) -> &'static str {
    match error {
        kube::Error::Api(status) if status.code == 401 => {
            "the API server does not accept the issuer's own account"
        }
        kube::Error::Api(_) => "the API server refuses to list revocations",
        kube::Error::SerdeError(_) => "the API server's response is malformed",
        _ => "the API server is not responding",
    }
}

/// The API server's message, or the error with all its causes.
pub(crate) fn error_message(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => status.message.clone(),
        other => error_chain(other),
    }
}

#[cfg(test)]
mod tests;
