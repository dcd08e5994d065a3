//! Records what this replica sees, and writes it to the status of revocations. The watch never
//! waits for these writes.

mod accounts;
mod probing;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use gatepass_api::revocation::CHECKED;
use gatepass_api::revocation::status::{ACCEPTED, Status};
use gatepass_api::revocation::verdict::{CONFIRMATION_TIMEOUT, SETTLE_TIME};
use gatepass_core::cluster::Cluster;
use gatepass_core::flows::credential::{GatewayCredential, Origin};
use gatepass_core::policy::revocation::RevocationCache;
use gatepass_core::timestamp::Timestamp;
use gatepass_enforcement::clock::Clock;
use gatepass_enforcement::kubernetes::clients::Clients;
use gatepass_enforcement::kubernetes::failure::error_message;
use gatepass_enforcement::kubernetes::lookup::get_if_exists;
use gatepass_enforcement::kubernetes::server_time::server_time;
use gatepass_enforcement::revocations::{RevocationObject, STATUS_QUEUE_SIZE, StatusQueue, View};
use gatepass_transport::sync::lock;
use kube::api::{Patch, PatchParams};
use kube::core::response::reason::{CONFLICT, NOT_FOUND};
use probing::Probes;
use serde_json::Value;
use tokio::sync::{Notify, mpsc};
use tokio::task::{JoinSet, yield_now};
use tokio::time::{Instant, sleep, sleep_until};

use super::status::{ReplicaView, StatusUpdate};
use super::superseded::SupersededVersions;
use crate::accounts::lookalikes::Candidates;
use crate::accounts::{Accounts, Sighting};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The age until which an operator may be waiting for a revocation's status.
const MAX_URGENT_AGE: Duration = Duration::from_mins(1);

/// Revocations that wait for a probe or for their delay, each with a time.
type Queue = mpsc::Sender<(Instant, RevocationObject)>;

type ActiveCluster = Box<dyn Fn() -> Arc<Cluster> + Send + Sync>;

/// Writes the status of revocations, from what this replica has seen.
pub struct StatusReporter {
    clients: Clients,
    revocations: Arc<RevocationCache>,
    clock: Clock,
    probes: Probes,
    accounts: Arc<Accounts>,
    cluster: OnceLock<ActiveCluster>,
    is_enforcing: AtomicBool,
    is_direct: AtomicBool,
    is_draining: AtomicBool,
    /// The names of unchanged revocations about which this replica has learned something.
    outdated: Mutex<BTreeSet<String>>,
    has_outdated: Notify,
    superseded: SupersededVersions,
    is_error_logged: AtomicBool,
}

impl StatusReporter {
    pub(crate) fn new(
        clients: &Clients,
        revocations: Arc<RevocationCache>,
        accounts: Arc<Accounts>,
        clock: Clock,
    ) -> Self {
        Self {
            clients: clients.clone(),
            revocations,
            probes: Probes::default(),
            accounts,
            clock,
            cluster: OnceLock::new(),
            is_enforcing: AtomicBool::new(false),
            is_direct: AtomicBool::new(false),
            is_draining: AtomicBool::new(false),
            outdated: Mutex::default(),
            has_outdated: Notify::new(),
            superseded: SupersededVersions::default(),
            is_error_logged: AtomicBool::new(false),
        }
    }

    /// Has the names of revocations compared with the prefixes in the active configuration.
    pub(crate) fn check_prefixes(&self, cluster: ActiveCluster) {
        self.cluster.get_or_init(|| cluster);
    }

    /// Runs `view`, and writes the status of the revocations that it reads. Returns only if a task
    /// panics.
    pub async fn run(self: Arc<Self>, view: Arc<View>) {
        let reporter = Arc::clone(&self);
        let clock = Arc::clone(&self.clock);
        let queue = Arc::new(StatusQueue::new(
            move |revocation| reporter.may_need_status(revocation),
            move |revocation| is_urgent(revocation, clock()),
        ));

        // A status can compute for a long time, which must not delay the watch.
        let mut tasks = JoinSet::new();
        let own_queue = Arc::clone(&queue);
        tasks.spawn(async move { self.write_statuses(&own_queue).await });

        tokio::select! {
            biased;
            () = view.run(queue) => {}
            _ = tasks.join_next() => {}
        }
    }

    /// Records that revocations are enforced, either through the authorization webhook or by the
    /// gateway.
    pub(crate) fn mark_enforced(&self) {
        self.is_enforcing.store(true, Ordering::Relaxed);
    }

    /// Records that an API server enforces revocations through the authorization webhook.
    pub(crate) fn mark_webhook_called(&self) {
        self.is_direct.store(true, Ordering::Relaxed);
        self.mark_enforced();
    }

    /// Leaves the statuses to the other replicas, whose mappings and prefixes may be newer.
    pub(crate) fn mark_draining(&self) {
        self.is_draining.store(true, Ordering::Relaxed);
    }

    /// Remembers a user. If their username is blocked, the block is extended to their account.
    fn record_user(&self, sighting: &Sighting<'_>, cluster: &Cluster) {
        if self.accounts.add(sighting, cluster.prefixes()) {
            self.mark_outdated(self.blocks_of(sighting.username));
        }
    }

    /// Has the status of these revocations checked again.
    fn mark_outdated(&self, names: impl IntoIterator<Item = String>) {
        for name in names {
            lock(&self.outdated).insert(name);
            self.has_outdated.notify_one();
        }
    }

    /// Remembers the user of a login that a revocation refused. Only a blocked username is
    /// recorded. Otherwise, an attempt under a new name would make the account a bystander to the
    /// next block on its old name.
    pub(crate) fn record_refused_user(&self, sighting: &Sighting<'_>, cluster: &Cluster) {
        if !self.blocks_of(sighting.username).is_empty() {
            self.record_user(sighting, cluster);
        }
    }

    /// Remembers a certificate that this replica has issued, and its user.
    pub(crate) fn record_issuance(
        &self,
        credential_id: &str,
        sighting: &Sighting<'_>,
        cluster: &Cluster,
    ) {
        self.accounts.add_id(credential_id);
        self.record_user(sighting, cluster);
    }

    /// Remembers a credential that was presented to the gateway, and its user. Another replica may
    /// have issued it, or this one before a restart.
    pub(crate) fn record_credential(&self, credential: &GatewayCredential, cluster: &Cluster) {
        let is_new = self.accounts.add_id(credential.credential_id());
        let login = match credential.origin() {
            Origin::Login(login) => login,
            // Revoking a name has no effect on break-glass.
            Origin::Emergency(_) => return,
        };

        let sighting = Sighting {
            provider: &login.provider,
            policy: login.policy,
            username: &credential.identity().username,
            uid: &credential.identity().uid,
            groups: &credential.identity().groups,
            is_workload: login.is_workload,
            session: &login.session,
            login_time: login.login_time,
            issued_at: login.issued,
            claims_time: login.claims_time,
        };
        if is_new {
            self.record_user(&sighting, cluster);
        }
    }

    #[cfg(test)]
    pub(crate) fn has_seen(&self, target: &gatepass_api::revocation::Target) -> bool {
        self.accounts.seen().contains(target)
    }

    fn blocks_of(&self, username: &str) -> Vec<String> {
        let now = (self.clock)();
        self.revocations
            .inspect(|view| view.blocks_of(username, now).map(str::to_owned).collect())
    }

    /// Reads a revocation's status; `None` if the object does not exist.
    pub(crate) async fn status(&self, name: &str) -> Result<Option<Status>, String> {
        Ok(self.read(name).await?.map(|object| object.stored.status))
    }

    /// Reads a revocation, and its age by the API server's clock.
    pub(crate) async fn read_with_age(
        &self,
        name: &str,
    ) -> Result<Option<(RevocationObject, Duration)>, String> {
        let Some(object) = self.read(name).await? else {
            return Ok(None);
        };

        let now = server_time(&self.clients.slow.client).await;
        let now = now.map_err(|error| error.to_string())?;
        let age = now.since(object.created_at().unwrap_or(Timestamp::MIN));
        Ok(Some((object, age)))
    }

    async fn read(&self, name: &str) -> Result<Option<RevocationObject>, String> {
        let object = get_if_exists(&self.clients.slow.api, name).await;
        let object = object.map_err(|error| error_message(&error))?;
        Ok(object.map(RevocationObject::new))
    }

    /// Waits until the replicas have written a new revocation's status, and returns it. The status
    /// is empty if none wrote it in time.
    pub(crate) async fn settled_status(&self, name: &str) -> Result<Status, String> {
        let read = async || self.status(name).await.map(Option::unwrap_or_default);

        let deadline = Instant::now() + CONFIRMATION_TIMEOUT;
        while read().await?.condition(ACCEPTED).is_none() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }

        sleep(SETTLE_TIME).await;
        read().await
    }

    /// Whether to check the status of a revocation from a list.
    fn may_need_status(&self, object: &RevocationObject) -> bool {
        let Ok(revocation) = object.validate() else {
            return true;
        };
        if !object.status.is_enforced() {
            return true;
        }

        let is_final = object.status.reason() == CHECKED && !revocation.follows_accounts();
        if is_final {
            return false;
        }

        // The blocks of earlier leavers would otherwise fill the queue after each list.
        self.accounts
            .seen()
            .contains_recent(&revocation.spec().target, (self.clock)())
    }

    /// Updates the status of each queued revocation, and of each that is marked as outdated.
    async fn write_statuses(&self, queue: &StatusQueue) {
        // Delayed updates have their own queue, so that they do not hold up an update that a client
        // is waiting for.
        let (delayed_sender, mut delayed) = mpsc::channel(STATUS_QUEUE_SIZE);
        let (probe_sender, awaiting_probe) = mpsc::channel(STATUS_QUEUE_SIZE);

        let write_urgent = async {
            loop {
                let (read_at, object) = queue.next_urgent().await;
                self.sync_accounts_for(&object);
                if self.probes.are_needed_for(&object) {
                    let _full = probe_sender.try_send((read_at, object));
                } else {
                    self.write_or_delay(read_at, object, &delayed_sender).await;
                }
            }
        };
        let write_delayed = async {
            while let Some((due_at, object)) = delayed.recv().await {
                sleep_until(due_at).await;
                self.write_status(&object).await;
            }
        };

        tokio::join!(
            write_urgent,
            write_delayed,
            self.probe_forever(awaiting_probe, &delayed_sender),
            self.write_outdated(queue),
            self.write_backlog(queue),
        );
    }

    /// Writes one status at a time, beside the urgent ones.
    async fn write_backlog(&self, queue: &StatusQueue) {
        loop {
            let backlog = queue.take_backlog().await;
            for (_, object) in &backlog {
                self.sync_accounts_for(object);
            }
            self.probe_for(&backlog).await;

            for (read_at, object) in backlog {
                let Some(update) = self.status_update(&object).await else {
                    continue;
                };

                let due_at = read_at + update.delay;
                if due_at <= Instant::now() {
                    self.patch_status(&object, update.patch).await;
                } else {
                    sleep_until(due_at).await;
                    self.write_status(&object).await;
                }
            }
        }
    }

    async fn write_or_delay(&self, read_at: Instant, object: RevocationObject, delayed: &Queue) {
        match self.status_update(&object).await {
            Some(update) if update.delay.is_zero() => {
                self.patch_status(&object, update.patch).await
            }
            Some(update) => drop(delayed.try_send((read_at + update.delay, object))),
            None => {}
        }
    }

    async fn write_outdated(&self, queue: &StatusQueue) {
        loop {
            self.has_outdated.notified().await;
            let names = std::mem::take(&mut *lock(&self.outdated));

            for name in names {
                let response = get_if_exists(&self.clients.slow.api, &name).await;
                match response.map(|object| object.map(RevocationObject::new)) {
                    Ok(Some(object)) if self.probes.are_needed_for(&object) => queue.push(object),
                    Ok(Some(object)) => self.write_status(&object).await,
                    Ok(None) => {}
                    Err(error) => self.log_status_error(&error),
                }
            }
        }
    }

    async fn status_update(&self, object: &RevocationObject) -> Option<StatusUpdate> {
        // Comparing with every known name takes long. It must hold up neither the requests that
        // need the lock, nor the watch if the runtime has one thread.
        yield_now().await;
        let target = object.target();
        let candidates = target.map(|target| self.accounts.seen().candidates(target));
        let lookalikes = candidates.map(Candidates::compare).unwrap_or_default();

        let prefixed_names = (self.cluster.get().zip(target))
            .map(|(cluster, target)| cluster().with_missing_prefix(target));

        let replica = ReplicaView {
            prefixed_names: prefixed_names.unwrap_or_default(),
            lookalikes: &lookalikes,
            seen: &self.accounts.seen(),
            is_enforcing: self.is_enforcing.load(Ordering::Relaxed),
            is_direct: self.is_direct.load(Ordering::Relaxed),
            probe: self.probes.latest(),
            revocations: &self.revocations,
            now: (self.clock)(),
        };
        replica.status_update(object)
    }

    async fn write_status(&self, object: &RevocationObject) {
        if let Some(update) = self.status_update(object).await {
            self.patch_status(object, update.patch).await;
        }
    }

    async fn patch_status(&self, object: &RevocationObject, patch: Value) {
        if self.is_draining.load(Ordering::Relaxed) || self.superseded.contains(object) {
            return;
        }

        let name = &object.name;
        if let Err(problem) = object.validate() {
            tracing::error!(name, %problem, "ignoring an invalid revocation");
        }

        // The watch's connections are known to work, whereas a new one may reach an API server that
        // has lost etcd. The patch names a version, so it is safe to repeat.
        let (parameters, patch) = (PatchParams::default(), Patch::Merge(patch));
        let Clients { quick, slow, .. } = &self.clients;
        let mut result = quick.api.patch_status(name, &parameters, &patch).await;
        if !matches!(result, Ok(_) | Err(kube::Error::Api(_))) {
            result = slow.api.patch_status(name, &parameters, &patch).await;
        }

        match result {
            Ok(stored) => {
                self.is_error_logged.store(false, Ordering::Relaxed);

                let stored = RevocationObject::new(stored);
                if stored.version != object.version {
                    self.superseded.record(object);
                }
            }
            // Another replica wrote the status first, or the object was changed or deleted.
            Err(kube::Error::Api(status)) if matches!(&*status.reason, CONFLICT | NOT_FOUND) => {
                self.superseded.record(object);
            }
            Err(error) => self.log_status_error(&error),
        }
    }

    fn log_status_error(&self, error: &kube::Error) {
        let was_logged = self.is_error_logged.swap(true, Ordering::Relaxed);
        if !was_logged {
            tracing::warn!(
                error = error_message(error),
                "failed to update the status of revocations; they are enforced for their targets, \
                 but until this is fixed, a new block does not follow a renamed account"
            );
        }
    }
}

/// `revoke` and the web page leave `loggedInBefore` unset. A restore, a logout and the replacement
/// of a block set it.
fn is_urgent(object: &RevocationObject, now: Timestamp) -> bool {
    let is_new = now.since(object.created_at().unwrap_or(now)) <= MAX_URGENT_AGE;
    let revocation = object.validate();
    is_new && revocation.is_ok_and(|it| it.spec().logged_in_before.is_none())
}
