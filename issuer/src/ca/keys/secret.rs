//! The Kubernetes Secret that holds the keys. Each replica copies it to a local directory, and the configuration refers to the files
//! there.
//!
//! The Secret is installed empty, and the first replica fills it. A replica never copies a Secret that cannot work or that holds
//! [`dropped`] keys: it repairs the Secret from its own copy. If no replica has keys to repair it with, one generates them.

pub(crate) mod dropped;
pub(crate) mod entries;

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::rand::SystemRandom;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, PostParams, ResourceExt as _};
use kube::config::InClusterError;
use kube::{Client, Config};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::GenerateError;
use crate::clock::Clock;
use crate::kubernetes::store::error_message;
use dropped::{DroppedKeys, Record};
use entries::{CA_CERTIFICATE, DIRECT_MODE_CA, Entries, ROTATION, SIGNING, fingerprints};

/// The directory in the pod that the Secret is copied to.
pub(crate) const DIRECTORY: &str = "/run/gatepass";
pub(crate) const FIELD_MANAGER: &str = "gatepass-issuer";
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a replica without usable keys waits for another one to restore the Secret.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an unusable entry is left in the Secret, so that a script can replace a certificate and its key one after the other.
const EDIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Placeholder for the issuer's address in the webhook kubeconfigs. An operator replaces it.
const ADDRESS_PLACEHOLDER: &str = "ADDRESS";

#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    /// The issuer has no in-cluster service account.
    #[error("--keys requires the issuer to run in a pod: {0}")]
    NoPod(#[from] InClusterError),
    #[error("failed to read or update the Secret named by --keys, or its record of dropped keys: {}", error_message(.0))]
    Api(#[from] kube::Error),
    #[error(transparent)]
    Generate(#[from] GenerateError),
    #[error("failed to read or write the key files in {DIRECTORY}: {0}")]
    Io(#[from] io::Error),
}

/// Returns the names of the entries that the configuration refers to, or `None` if the configuration is invalid.
pub(crate) type RequiredEntries = Box<dyn Fn() -> Option<BTreeSet<String>> + Send + Sync>;

/// The Secret and its local copy.
pub(crate) struct KeySecret {
    secrets: Api<Secret>,
    name: String,
    directory: PathBuf,
    record: Record,
    required: RequiredEntries,
    clock: Clock,
    /// Notified when the local copy has changed.
    pub(crate) changed: Arc<Notify>,
}

impl KeySecret {
    /// Copies the Secret `name` to [`DIRECTORY`], generating keys first if no replica has any. Also returns whether the installation is new.
    pub(crate) async fn start(
        name: String,
        required: RequiredEntries,
        clock: Clock,
    ) -> Result<(Self, bool), SecretError> {
        let client = Client::try_from(Config::incluster()?)?;
        let keys = Self {
            secrets: Api::default_namespaced(client.clone()),
            record: Record::new(client, &name, DIRECTORY.into()),
            name,
            directory: DIRECTORY.into(),
            required,
            clock,
            changed: Arc::default(),
        };
        let is_new = keys.sync().await?;
        Ok((keys, is_new))
    }

    /// Appends each string to its file in the Secret, and then refreshes the local copy. Appends nothing if the Secret has changed since it
    /// was last copied, so the caller must check the local files and retry.
    pub(crate) async fn append_to_files(&self, additions: &[(PathBuf, String)]) -> Result<(), SecretError> {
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
                let content = entries.0.entry(name.display().to_string()).or_default();
                content.0.extend(text.bytes());
                if name.ends_with(CA_CERTIFICATE) {
                    entries.set(DIRECT_MODE_CA, text.clone());
                }
            }
            secret.data = Some(entries.0);
            replace(&self.secrets, &secret).await?;
        }
        self.sync().await.map(drop)
    }

    /// Polls the Secret and keeps the local copy up to date.
    pub(crate) async fn sync_forever(self) {
        // Poll separately, so that a write to the record that hangs does not delay the keys.
        tokio::join!(
            poll_forever(|| self.sync()),
            poll_forever(|| self.record.publish())
        );
    }

    /// Polls until the Secret and the local copy are equal. Returns whether the installation is new.
    async fn sync(&self) -> Result<bool, SecretError> {
        let mut waiting_since = Instant::now();
        let mut version = None;
        loop {
            let secret = self.secrets.get(&self.name).await?;
            // Keys are recorded before they are replaced, so a record that is read after the Secret lists all that were written back.
            let dropped = self.record.load().await?;
            let stored = Entries::of(&secret);
            let local = Entries::read(&self.directory)?;
            let required = || (self.required)().unwrap_or_else(|| local.0.keys().cloned().collect());
            let Some(plan) = Plan::new(&stored, &local, &dropped, required) else {
                return Ok(false);
            };
            // Changes show that another replica is restoring the Secret. A running replica must give up dropped keys regardless.
            if local.0.is_empty() && version != secret.resource_version() {
                version = secret.resource_version();
                waiting_since = Instant::now();
            }
            if waiting_since.elapsed() >= plan.delay && self.execute(plan, secret, &local).await? {
                return Ok(stored.0.is_empty() && local.0.is_empty());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns false if another client has updated the Secret first.
    async fn execute(&self, plan: Plan, mut secret: Secret, local: &Entries) -> Result<bool, SecretError> {
        let mut entries = plan.entries;
        if plan.needs_keys {
            // Keep the other entries, above all the serving CA, which users have pinned.
            let replaced = [&SIGNING[..], &[DIRECT_MODE_CA, ROTATION]].concat();
            entries.0.retain(|name, _| !replaced.contains(&name.as_str()));
            for file in super::generate(ADDRESS_PLACEHOLDER, (self.clock)(), &SystemRandom::new())? {
                let name = file.name.trim_start_matches("apiserver/");
                if !entries.has(name) {
                    entries.set(name, file.content.as_bytes());
                }
            }
        }
        // Write the local copy first, so that a Secret that cannot be updated keeps no dropped key in use.
        if entries != *local {
            entries.write(&self.directory)?;
            self.changed.notify_one();
        }
        if entries == Entries::of(&secret) {
            return Ok(true);
        }
        if plan.is_write_back {
            let writer = key_managers(&secret).find(|name| *name != FIELD_MANAGER);
            let writer = writer.unwrap_or("unknown");
            tracing::error!(
                writer,
                "the Secret holds keys that `rotate --emergency` dropped; replacing them. See docs/reference/keys.md#dropped-keys"
            );
            self.record.add_write_back(writer, (self.clock)())?;
        } else if !local.0.is_empty() {
            tracing::warn!("the Secret that holds the keys has missing or unusable entries; restoring them");
        }
        secret.data = Some(entries.0);
        Ok(replace(&self.secrets, &secret).await?)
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

/// What the Secret and the local copy should hold.
struct Plan {
    entries: Entries,
    /// Whether `entries` lacks a client CA and a marker key that may be used.
    needs_keys: bool,
    is_write_back: bool,
    /// How long other replicas, or the client that is editing the Secret, get to act first.
    delay: Duration,
}

impl Plan {
    /// Returns `None` if there is nothing to do.
    fn new(
        stored: &Entries,
        local: &Entries,
        dropped: &DroppedKeys,
        required: impl Fn() -> BTreeSet<String>,
    ) -> Option<Self> {
        let is_write_back = dropped.contains_any(stored.fingerprints());
        let is_starting = local.0.is_empty();
        if stored == local && !is_starting && !is_write_back {
            return None;
        }
        let required = required();
        let mut entries = if is_write_back {
            // This is an old copy of the Secret, so its other entries were stolen too.
            local.repaired(stored, &required)
        } else {
            stored.repaired(local, &required)
        };
        let needs_keys = entries.0.is_empty() || dropped.contains_any(entries.fingerprints());
        let is_complete = required.iter().all(|name| stored.has(name));
        let delay = if needs_keys || is_starting && !is_complete {
            RESTORE_TIMEOUT
        } else if is_starting && !required.iter().all(|name| stored.is_usable(name)) {
            EDIT_TIMEOUT + RESTORE_TIMEOUT
        } else if is_complete && entries != *stored && !is_write_back {
            EDIT_TIMEOUT
        } else {
            Duration::ZERO
        };
        if dropped.contains_any(fingerprints(&entries.text(DIRECT_MODE_CA))) {
            entries.set(DIRECT_MODE_CA, entries.text(CA_CERTIFICATE));
        }
        Some(Self {
            entries,
            needs_keys,
            is_write_back,
            delay,
        })
    }
}

/// Writes the Secret. Returns false if another client has updated it since it was read.
pub(crate) async fn replace(secrets: &Api<Secret>, secret: &Secret) -> kube::Result<bool> {
    let parameters = PostParams {
        field_manager: Some(FIELD_MANAGER.into()),
        ..PostParams::default()
    };
    match secrets.replace(&secret.name_any(), &parameters, secret).await {
        Err(kube::Error::Api(status)) if status.is_conflict() => Ok(false),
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
