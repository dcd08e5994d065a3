//! A replica takes a version of the keys' Secret whole if the issuer's own loader accepts it and it
//! holds no [`dropped`] key. Otherwise it restores the [`last_good`] set whole, and generates keys
//! only if there is none.
//!
//! The Secret is installed empty. Each replica copies it to a local directory, and the
//! configuration refers to the files there.

pub(crate) mod dropped;
pub(crate) mod entries;
pub(crate) mod last_good;
mod plan;

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use dropped::{DroppedKeys, DroppedKeysRecord};
use entries::{CA_CERTIFICATE, DIRECT_MODE_CA, Entries, SIGNING};
use gatepass_core::timestamp::Timestamp;
use gatepass_enforcement::clock::Clock;
use gatepass_enforcement::kubernetes::failure::error_message;
use gatepass_transport::sync::lock;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, PostParams, ResourceExt as _};
use kube::config::InClusterError;
use kube::core::response::reason::CONFLICT;
use kube::{Client, Config};
use last_good::{LastGood, LastGoodError, SaveOutcome, SavedSet};
use plan::{Action, Candidates, Plan, SecretProblem};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::GenerateError;
use crate::kubernetes::in_cluster;

/// The directory in the pod that the Secret is copied to.
pub(crate) const DIRECTORY: &str = "/run/gatepass";
pub(crate) const FIELD_MANAGER: &str = "gatepass-issuer";
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    /// The issuer has no in-cluster service account.
    #[error("--keys requires the issuer to run in a pod: {0}")]
    NoPod(#[from] InClusterError),
    #[error(
        "failed to read or update the Secret named by --keys, or its record of dropped keys: {}",
        error_message(.0)
    )]
    Api(#[from] kube::Error),
    #[error(transparent)]
    Generate(#[from] GenerateError),
    #[error("failed to read or write the key files in {DIRECTORY}: {0}")]
    Io(#[from] io::Error),
    #[error(
        "neither the Secret named by --keys nor the last good keys can be loaded, so correct the \
         Secret: {0}"
    )]
    Unusable(String),
    #[error(
        "the Secret named by --keys is empty, and the last good keys could not be read; check the \
         API server"
    )]
    LastGoodUnknown,
}

/// The code that loads the configured keys.
pub(crate) trait KeyLoader: Send + Sync {
    /// Switches to the configuration that is now on disk, if one of `sets` loads with it.
    fn follow_configuration(&self, sets: &[&Entries], now: Timestamp);

    /// Fails, with the reason, if these keys would keep a replica from starting.
    fn load(&self, entries: &Entries, now: Timestamp) -> Result<(), String>;

    /// The names of the entries that the configuration refers to.
    fn configured_entries(&self) -> BTreeSet<String>;
}

/// The Secret and its local copy.
pub(crate) struct KeySecret {
    secrets: Api<Secret>,
    name: String,
    directory: PathBuf,
    record: DroppedKeysRecord,
    last_good: LastGood,
    /// What `last_good` held after the previous poll. The local copy is the same, or newer.
    known_last_good: Mutex<Entries>,
    loader: Box<dyn KeyLoader>,
    clock: Clock,
    /// Notified when the local copy has changed.
    pub(crate) changed: Arc<Notify>,
}

#[derive(Clone, Copy, PartialEq)]
enum Phase {
    Starting,
    Running,
}

/// What a replica finds in one poll.
struct Observation {
    saved: Option<SavedSet>,
    secret: Secret,
    dropped: DroppedKeys,
    local: Entries,
}

impl Observation {
    fn is_in_sync(&self) -> bool {
        let has_keys = !self.local.is_empty() && !self.dropped.is_in(&self.local);
        let is_saved = self
            .saved
            .iter()
            .all(|saved| saved.is_copy_of(&self.secret));
        has_keys && is_saved && Entries::of(&self.secret) == self.local
    }
}

impl KeySecret {
    /// Copies the Secret `name` to [`DIRECTORY`], generating keys first if no replica has any. Also
    /// returns whether the installation is new.
    pub(crate) async fn start(
        name: String,
        loader: Box<dyn KeyLoader>,
        clock: Clock,
    ) -> Result<(Self, bool), SecretError> {
        let client = in_cluster::client(Config::incluster()?)?;
        let keys = Self::new(client, name, DIRECTORY.into(), loader, clock);
        let is_new = keys.sync(Phase::Starting).await?;
        Ok((keys, is_new))
    }

    fn new(
        client: Client,
        name: String,
        directory: PathBuf,
        loader: Box<dyn KeyLoader>,
        clock: Clock,
    ) -> Self {
        let secrets = Api::default_namespaced(client.clone());
        Self {
            record: DroppedKeysRecord::new(client, &name, directory.clone()),
            last_good: LastGood::new(secrets.clone(), &name),
            known_last_good: Mutex::default(),
            secrets,
            name,
            directory,
            loader,
            clock,
            changed: Arc::default(),
        }
    }

    /// Appends each string to its file in the Secret, and then refreshes the local copy. Appends
    /// nothing if the Secret has changed since it was last copied, so the caller must check the
    /// local files and retry.
    pub(crate) async fn append_to_files(
        &self,
        additions: &[(PathBuf, String)],
    ) -> Result<(), SecretError> {
        let mut secret = self.secrets.get(&self.name).await?;
        let mut entries = Entries::read(&self.directory)?;
        if secret.data.as_ref() == Some(&entries.0) {
            for (path, text) in additions {
                let name = path.strip_prefix(&self.directory).map_err(|_| {
                    io::Error::other(format!(
                        "the configured path {} is outside that directory",
                        path.display()
                    ))
                })?;
                let name = name.to_string_lossy();
                entries.set(&name, entries.text(&name) + text.as_str());
                if name == CA_CERTIFICATE {
                    entries.set(DIRECT_MODE_CA, text.clone());
                }
            }
            secret.data = Some(entries.0);
            replace(&self.secrets, &secret).await?;
        }

        self.sync(Phase::Starting).await.map(drop)
    }

    /// Polls the Secret and keeps the local copy up to date. Tells `observer` whether each poll has
    /// failed.
    pub(crate) async fn sync_forever(&self, observer: impl Fn(bool)) {
        let sync = || async {
            let result = self.sync(Phase::Running).await;
            observer(result.is_err());
            result
        };

        // Poll separately, so that a write to the record that hangs does not delay the keys.
        tokio::join!(poll_forever(sync), poll_forever(|| self.record.publish()));
    }

    /// For a draining replica: copies each usable version of the Secret, and writes nothing back.
    /// Its configuration may be too old to tell whether the other replicas can use a version.
    pub(crate) async fn follow_forever(&self) {
        poll_forever(|| self.follow()).await;
    }

    async fn follow(&self) -> Result<(), SecretError> {
        let found = self.observe().await?;
        let stored = Entries::of(&found.secret);
        if stored.is_empty() || stored == found.local || found.dropped.is_in(&stored) {
            return Ok(());
        }

        let result = self.loader.load(&stored, (self.clock)());
        result.map_err(SecretError::Unusable)?;
        stored.write(&self.directory)?;
        self.changed.notify_one();
        Ok(())
    }

    /// Polls until the Secret and the local copy are equal. Returns whether the installation is
    /// new.
    async fn sync(&self, phase: Phase) -> Result<bool, SecretError> {
        let mut waiting_since = Instant::now();
        let mut version = None;
        loop {
            let found = self.observe().await?;
            let stored = Entries::of(&found.secret);
            let now = (self.clock)();
            self.loader
                .follow_configuration(&[&found.local, &stored], now);
            if found.is_in_sync() {
                self.remember(found.saved.as_ref());
                return Ok(false);
            }

            let candidates = Candidates {
                stored: &stored,
                shared: &self.shared_set(&found),
                local: &found.local,
                dropped: &found.dropped,
                loader: &*self.loader,
                is_starting: phase == Phase::Starting,
                now,
            };
            let plan = candidates.plan()?;

            // Changes show that another replica is restoring the Secret. Only one without keys
            // waits for that, because a running replica must give up dropped keys regardless.
            let depends_on_peers = found.local.is_empty() && plan.action != Action::Restore;
            if depends_on_peers && version != found.secret.resource_version() {
                version = found.secret.resource_version();
                waiting_since = Instant::now();
            }

            if waiting_since.elapsed() >= plan.delay && self.execute(&plan, &found).await? {
                return Ok(depends_on_peers && stored.is_empty());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn observe(&self) -> Result<Observation, SecretError> {
        // Read this first, so that saving an outdated version of the Secret causes a conflict.
        let saved = self.last_good.read().await;
        let secret = self.secrets.get(&self.name).await?;
        // Keys are recorded before they are replaced, so a record that is read last is complete.
        let dropped = self.record.load().await?;
        let local = Entries::read(&self.directory)?;

        // Generated keys would later overwrite what may be the only copy of the real ones.
        let has_no_keys = local.is_empty() && Entries::of(&secret).is_empty();
        if has_no_keys && matches!(saved, Err(LastGoodError::RequestFailed)) {
            return Err(SecretError::LastGoodUnknown);
        }

        Ok(Observation {
            saved: saved.ok(),
            secret,
            dropped,
            local,
        })
    }

    /// The set that another replica has saved since the previous poll, or else an empty one.
    fn shared_set(&self, found: &Observation) -> Entries {
        let Some(saved) = &found.saved else {
            return Entries::default();
        };

        // An operator who deletes the Secret while no replica runs wants new keys.
        let is_reset = Entries::of(&found.secret).is_empty() && !saved.belongs_to(&found.secret);
        if is_reset || saved.entries() == *lock(&self.known_last_good) {
            return Entries::default();
        }
        saved.entries()
    }

    fn remember(&self, saved: Option<&SavedSet>) {
        if let Some(saved) = saved {
            *lock(&self.known_last_good) = saved.entries();
        }
    }

    /// Returns false if another client has updated one of the Secrets first.
    async fn execute(&self, plan: &Plan, found: &Observation) -> Result<bool, SecretError> {
        let mut secret = found.secret.clone();
        secret.data = Some(plan.entries.0.clone());

        // Of several replicas with different replacements, the first to save its set wins.
        let outcome = match &found.saved {
            Some(saved) if plan.action != Action::TakeUnusable => {
                self.last_good.save(saved, &secret).await
            }
            _ => SaveOutcome::Unavailable,
        };
        if outcome == SaveOutcome::Conflict && plan.action != Action::Take {
            return Ok(false);
        }

        // This comes first, so that a Secret that cannot be updated keeps no dropped key in use.
        if plan.entries != found.local {
            plan.entries.write(&self.directory)?;
            self.changed.notify_one();
        }
        if outcome == SaveOutcome::Saved {
            lock(&self.known_last_good).clone_from(&plan.entries);
        } else {
            self.remember(found.saved.as_ref());
        }

        if secret == found.secret {
            return Ok(true);
        }
        self.report(plan, &found.secret)?;
        Ok(replace(&self.secrets, &secret).await?)
    }

    /// Tells the operator why this version of the Secret is replaced.
    fn report(&self, plan: &Plan, secret: &Secret) -> Result<(), SecretError> {
        match (&plan.problem, plan.action) {
            (None, _) | (Some(SecretProblem::Empty), Action::Generate) => {}
            (Some(problem @ SecretProblem::DroppedKey), _) => {
                let writer = key_managers(secret).find(|name| *name != FIELD_MANAGER);
                let writer = writer.unwrap_or("unknown");
                tracing::error!(
                    writer,
                    "{problem}; replacing them. See docs/reference/keys.md#dropped-keys"
                );
                self.record.add_write_back(writer, (self.clock)())?;
            }
            (Some(problem), _) => tracing::warn!(
                %problem,
                "the Secret that holds the keys has missing or unusable entries; restoring the \
                 last good set. See docs/reference/keys.md#the-secret"
            ),
        }

        if let Some(SecretProblem::Unusable(reason)) = &plan.problem {
            self.record.add_refusal(reason, (self.clock)())?;
        }
        Ok(())
    }
}

async fn poll_forever<T, F: Future<Output = Result<T, SecretError>>>(poll: impl Fn() -> F) {
    let mut is_error_logged = false;
    loop {
        sleep(POLL_INTERVAL).await;
        let result = poll().await;
        if let Err(error) = &result
            && !is_error_logged
        {
            tracing::warn!(%error, "failed to sync the keys; retrying");
        }
        is_error_logged = result.is_err();
    }
}

/// Writes the Secret. Returns false if another client has updated it since it was read.
pub(crate) async fn replace(secrets: &Api<Secret>, secret: &Secret) -> kube::Result<bool> {
    let parameters = PostParams {
        field_manager: Some(FIELD_MANAGER.into()),
        ..PostParams::default()
    };
    match secrets
        .replace(&secret.name_any(), &parameters, secret)
        .await
    {
        Err(kube::Error::Api(status)) if status.reason == CONFLICT => Ok(false),
        result => result.map(|_| true),
    }
}

/// The clients that have written the signing keys, according to the Secret's `managedFields`.
pub(crate) fn key_managers(secret: &Secret) -> impl Iterator<Item = &str> {
    secret.managed_fields().iter().filter_map(|managed| {
        let fields = &managed.fields_v1.as_ref()?.0;
        let maps = [&fields["f:data"], &fields["f:stringData"]];
        let owns = |name: &&str| maps.iter().any(|map| !map[format!("f:{name}")].is_null());
        let manager = managed.manager.as_deref().unwrap_or_default();
        SIGNING.iter().any(owns).then_some(manager)
    })
}

#[cfg(test)]
mod tests;
