//! Rotates the client CA and the marker key in the chart's Secret.
//! [`gatepass_core::policy::key_rotation`] describes the steps.
//!
//! There is no leader. The Secret holds all state, each write is conditional on its resource
//! version, and any replica takes the next step. Replicas report the keys that they have loaded in
//! an annotation of the Secret. The list of pods determines who must report, because a replica that
//! is terminating, is not ready or cannot read the Secret may still serve requests.

mod migration;
mod snapshot;

use std::path::PathBuf;
use std::time::Duration;

use gatepass_algorithm::KeyAlgorithm;
use gatepass_core::policy::key_rotation::{Action, IssuerKeySet, Keys, Step};
use gatepass_core::timestamp::Timestamp;
use gatepass_enforcement::clock::Clock;
use gatepass_enforcement::kubernetes::failure::error_message;
use k8s_openapi::api::core::v1::Secret;
use kube::Config;
use kube::api::{Api, ListParams, ResourceExt as _};
use kube::config::InClusterError;
use migration::MigrationError;
use snapshot::Snapshot;
use tokio::time::{Instant, sleep};

use crate::ca::keys::secret::dropped::DroppedKeysRecord;
use crate::ca::keys::secret::entries::{Entries, current_algorithm};
use crate::ca::keys::secret::last_good::LastGood;
use crate::ca::keys::secret::{self, SecretError};
use crate::ca::keys::{GenerateError, generate_key_set};
use crate::config::active::SharedConfig;
use crate::config::sections::key_rotation::{LoadedKeys, Unsupported};
use crate::kubernetes::in_cluster;
use crate::kubernetes::pod::{self, Pod, may_be_running};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a step may be delayed before that is logged, and the interval between such warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// The chart sets these variables. Unlike flags, they also reach `kubectl exec`.
const VARIABLES: [&str; 3] = [
    "GATEPASS_KEYS_SECRET",
    "GATEPASS_POD_SELECTOR",
    pod::NAME_VARIABLE,
];

/// Why a rotation cannot start, or has not advanced.
#[derive(Debug, thiserror::Error)]
pub enum RotationError {
    #[error("cannot rotate the keys: {0}")]
    Unsupported(#[from] Unsupported),
    #[error(
        "key rotation requires a pod of the Helm chart, which sets {}. Without the chart, \
         follow docs/rotating-keys-by-hand.md",
        VARIABLES.join(", ")
    )]
    NoChart,
    #[error("key rotation requires the issuer to run in a pod: {0}")]
    NoPod(#[from] InClusterError),
    #[error(
        "failed to list the issuer's pods or to access the Secret that holds the keys: {}",
        error_message(.0)
    )]
    Api(#[from] kube::Error),
    #[error(transparent)]
    Migration(#[from] MigrationError),
    #[error(transparent)]
    Generate(#[from] GenerateError),
    #[error(transparent)]
    Record(#[from] SecretError),
    #[error(
        "every replica rejects the old keys, but an old copy of the Secret could bring them back: \
         {0}. Restore the chart's Role if it was changed, and keep this pod running: it retries \
         until the keys are recorded"
    )]
    Unrecorded(SecretError),
    #[error("the Secret that holds the keys has no valid entry {0}: restore it from a backup")]
    MissingEntry(&'static str),
    #[error(
        "this pod does not have the labels {0}, so the replicas cannot be listed: restore the \
         labels that the chart sets"
    )]
    NotListed(String),
    #[error(
        "the rotation is at the step `{step}`, which these pods have not loaded: {}. Check their \
         logs, or delete them. The rotation then continues by itself",
        pods.join(", ")
    )]
    Waiting {
        step: &'static str,
        pods: Vec<String>,
    },
    #[error(
        "the previous rotation is still at the step `{0}`, so no new one was started. \
         `gatepass-issuer check` shows its progress. If the keys were stolen, add --emergency"
    )]
    InProgress(&'static str),
    #[error(
        "the keys in the Secret were replaced during the rotation: find out what wrote them, then \
         run the command again"
    )]
    Superseded,
    #[error(
        "the keys in the Secret were replaced during the rotation, so its result is unconfirmed. \
         If a tool wrote the old keys back, the replicas replace them, and `gatepass-issuer check` \
         names the tool: give it new keys, as in docs/reference/keys.md#dropped-keys. Otherwise, \
         run the command again"
    )]
    EmergencySuperseded,
    #[error(
        "timed out at the step `{0}`, which every pod has loaded. If `gatepass-issuer check` keeps \
         showing it, check the pods' logs"
    )]
    Timeout(&'static str),
    #[error("other clients keep updating the Secret that holds the keys: run the command again")]
    Conflict,
}

/// The Secret and the pods of the Helm release that this pod belongs to.
pub(crate) struct Installation {
    secrets: Api<Secret>,
    pods: Api<Pod>,
    record: DroppedKeysRecord,
    /// This pod's copy of the Secret.
    directory: PathBuf,
    secret_name: String,
    selector: String,
    own_pod: String,
}

impl Installation {
    #[expect(
        clippy::disallowed_methods,
        reason = "the chart describes the release in the environment"
    )]
    pub(crate) fn of_this_pod() -> Result<Self, RotationError> {
        let [Ok(secret_name), Ok(selector), Ok(own_pod)] = VARIABLES.map(std::env::var) else {
            return Err(RotationError::NoChart);
        };
        let client = in_cluster::polling_client(Config::incluster()?)?;
        Ok(Self {
            secrets: Api::default_namespaced(client.clone()),
            pods: pod::api(client.clone()),
            record: DroppedKeysRecord::new(client, &secret_name, secret::DIRECTORY.into()),
            directory: secret::DIRECTORY.into(),
            secret_name,
            selector,
            own_pod,
        })
    }

    /// Starts a rotation, or joins one that has yet to switch keys. Returns the new keys. Without
    /// `algorithm`, a new rotation keeps the current one.
    pub(crate) async fn start(
        &self,
        is_emergency: bool,
        algorithm: Option<KeyAlgorithm>,
        now: Timestamp,
    ) -> Result<IssuerKeySet, RotationError> {
        for _ in 0..10 {
            let snapshot = self.read().await?;
            snapshot.check_manager()?;
            if !is_emergency && let Some(algorithm) = algorithm {
                migration::check_running_rotation(&snapshot.keys, algorithm)?;
            }

            let algorithm = algorithm.unwrap_or_else(|| self.algorithm(&snapshot));
            let new = generate_key_set(algorithm, now)?;
            let step = &snapshot.keys.rotation.step;
            let keys = match step {
                _ if is_emergency => {
                    self.drop_keys(&snapshot, now).await?;
                    Keys::replace_all(new.clone())
                }
                Step::Trust { .. } | Step::Sign { .. } => {
                    return Ok(snapshot.keys.newest().clone());
                }
                _ => {
                    let started = snapshot.keys.clone().start(new.clone());
                    started.ok_or(RotationError::InProgress(step.name()))?
                }
            };
            if secret::replace(&self.secrets, &snapshot.with_keys(&keys)).await? {
                return Ok(new);
            }
        }
        Err(RotationError::Conflict)
    }

    /// The client CA's algorithm. This pod's copy decides while the Secret holds an unusable CA.
    fn algorithm(&self, snapshot: &Snapshot) -> KeyAlgorithm {
        let local = Entries::read(&self.directory).unwrap_or_default();
        current_algorithm(&[&Entries::of(&snapshot.secret), &local])
    }

    /// Records the keys before they are replaced. If this process ends in between, the replicas
    /// find dropped keys and replace them.
    async fn drop_keys(&self, snapshot: &Snapshot, now: Timestamp) -> Result<(), SecretError> {
        let last_good = LastGood::new(self.secrets.clone(), &self.secret_name);
        if let Ok(saved) = last_good.read().await {
            self.record.add_keys(&saved.entries(), now)?;
        }
        self.record.add_keys(&Entries::of(&snapshot.secret), now)?;

        // A record that cannot be written must not keep stolen keys in use: `finish` reports it.
        // After five seconds, this pod's replica would take the unchanged Secret for a write-back.
        tokio::time::timeout(Duration::from_secs(2), self.record.publish())
            .await
            .ok();
        Ok(())
    }

    /// Waits for the effect of [`Self::start`], and returns the step that follows.
    pub(crate) async fn finish(
        &self,
        new: &IssuerKeySet,
        is_emergency: bool,
        timeout: Duration,
    ) -> Result<Step, RotationError> {
        let result = self.wait_for(new, timeout).await;
        if !is_emergency {
            return result;
        }
        if matches!(result, Err(RotationError::Superseded)) {
            return Err(RotationError::EmergencySuperseded);
        }

        let step = result?;
        self.record
            .publish()
            .await
            .map_err(RotationError::Unrecorded)?;
        Ok(step)
    }

    /// Waits until every replica has loaded `new` as its signing keys.
    async fn wait_for(&self, new: &IssuerKeySet, timeout: Duration) -> Result<Step, RotationError> {
        let started_at = Instant::now();
        loop {
            let attempt = async {
                let snapshot = self.read().await?;
                if snapshot.keys.newest() != new {
                    return Err(RotationError::Superseded);
                }
                self.check_loaded(&snapshot).await?;
                Ok(snapshot.keys.rotation.step)
            };
            let is_late = started_at.elapsed() >= timeout;
            match attempt.await {
                Ok(step) if !step.waits_for_replicas() => return Ok(step),
                Err(error) if is_late || matches!(error, RotationError::Superseded) => {
                    return Err(error);
                }
                Ok(step) if is_late => return Err(RotationError::Timeout(step.name())),
                Ok(_) | Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Fails if a rotation waits for a replica, or if a scheduled one could not start.
    pub(crate) async fn check(&self, is_scheduled: bool) -> Result<(), RotationError> {
        let snapshot = self.read().await?;
        if is_scheduled {
            snapshot.check_manager()?;
        }
        self.check_loaded(&snapshot).await
    }

    pub(crate) async fn stored_entries(&self) -> kube::Result<Entries> {
        Ok(Entries::of(&self.secrets.get(&self.secret_name).await?))
    }

    /// Does this replica's part of every rotation. Never returns.
    pub(crate) async fn rotate_forever(&self, config: &SharedConfig, clock: &Clock) {
        let mut quiet_since = Instant::now();
        loop {
            sleep(POLL_INTERVAL).await;
            let loaded = config.load_full();
            match self.reconcile(&loaded.keys, clock()).await {
                Ok(()) => quiet_since = Instant::now(),
                Err(error) if quiet_since.elapsed() >= WARNING_INTERVAL => {
                    quiet_since = Instant::now();
                    tracing::warn!(%error, "key rotation is delayed");
                }
                Err(_) => {}
            }
        }
    }

    /// For a draining replica: reports its keys, so that it delays no rotation. It takes no step,
    /// because its schedule may be outdated. Never returns.
    pub(crate) async fn report_forever(&self, config: &SharedConfig) {
        loop {
            sleep(POLL_INTERVAL).await;
            // The other replicas log the delay if this keeps failing.
            let _failed = self.report(&config.load_full().keys).await;
        }
    }

    async fn report(&self, loaded: &LoadedKeys) -> Result<(), RotationError> {
        if !loaded.rotation.step.waits_for_replicas() {
            return Ok(());
        }

        let mut snapshot = self.read().await?;
        let is_current = loaded.fingerprint.as_ref() == Ok(&snapshot.fingerprint);
        if is_current && !snapshot.is_loaded_by(&self.own_pod) {
            snapshot.report(&self.own_pod);
            secret::replace(&self.secrets, &snapshot.secret).await?;
        }
        Ok(())
    }

    /// Reports the keys that this replica has loaded, and takes the next step if it is due. Makes
    /// no request while nothing is due.
    async fn reconcile(&self, loaded: &LoadedKeys, now: Timestamp) -> Result<(), RotationError> {
        let Some(action) = loaded.rotation.next_action(loaded.timing, now) else {
            return Ok(());
        };

        let fingerprint = loaded.fingerprint.clone()?;
        let mut snapshot = self.read().await?;
        // The action applies only to the keys that it was derived from. A replica that is behind
        // would otherwise repeat or skip a step.
        if fingerprint != snapshot.fingerprint {
            return Ok(());
        }

        let keys = match action {
            Action::Start => {
                snapshot.check_manager()?;
                let new = generate_key_set(self.algorithm(&snapshot), now)?;
                let started = snapshot.keys.clone().start(new);
                started.ok_or(RotationError::Superseded)?
            }
            Action::AwaitReplicas if !snapshot.is_loaded_by(&self.own_pod) => {
                snapshot.report(&self.own_pod);
                secret::replace(&self.secrets, &snapshot.secret).await?;
                return Ok(());
            }
            Action::AwaitReplicas => {
                self.check_loaded(&snapshot).await?;
                snapshot.keys.clone().advance(now)
            }
            Action::Advance => snapshot.keys.clone().advance(now),
        };

        if secret::replace(&self.secrets, &snapshot.with_keys(&keys)).await? {
            tracing::info!(step = keys.rotation.step.name(), "key rotation advanced");
        }
        Ok(())
    }

    /// Fails if the current step waits for a replica. The pods are listed after the Secret was
    /// read, so a pod that is not listed yet will start with these keys or later ones.
    async fn check_loaded(&self, snapshot: &Snapshot) -> Result<(), RotationError> {
        let step = &snapshot.keys.rotation.step;
        if !step.waits_for_replicas() {
            return Ok(());
        }

        let mut pods: Vec<_> = self.replicas().await?.iter().map(Pod::name_any).collect();
        pods.retain(|pod| !snapshot.is_loaded_by(pod));
        if pods.is_empty() {
            return Ok(());
        }

        let step = step.name();
        Err(RotationError::Waiting { step, pods })
    }

    /// The pods that may be running, including this one.
    async fn replicas(&self) -> Result<Vec<Pod>, RotationError> {
        let parameters = ListParams::default().labels(&self.selector);
        let mut pods = self.pods.list(&parameters).await?.items;
        pods.retain(may_be_running);

        if !pods.iter().any(|pod| pod.name_any() == self.own_pod) {
            return Err(RotationError::NotListed(self.selector.clone()));
        }
        Ok(pods)
    }

    async fn read(&self) -> Result<Snapshot, RotationError> {
        Snapshot::new(self.secrets.get(&self.secret_name).await?)
            .map_err(RotationError::MissingEntry)
    }
}

#[cfg(test)]
mod tests;
