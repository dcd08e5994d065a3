//! The record of the keys that `rotate --emergency` has dropped. It is a ConfigMap that the chart
//! does not render, so no sync, rollback or uninstallation resets it. Each pod keeps a copy, and
//! restores from it whatever the ConfigMap loses.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::{fs, io};

use gatepass_core::timestamp::Timestamp;
use gatepass_enforcement::kubernetes::lookup::get_if_exists;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Client;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;

use super::entries::{Entries, replace_file};
use super::{FIELD_MANAGER, SecretError};

const LOCAL_COPY: &str = "..dropped-keys";
const WRITE_BACK: &str = "written-back";
const REFUSAL: &str = "refused";

/// When each key was dropped, by fingerprint; when and by whom one was last written back; and when
/// and why an unusable version of the Secret was last undone. Every value starts with its time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DroppedKeys(BTreeMap<String, String>);

impl DroppedKeys {
    pub(crate) fn read(directory: &Path) -> io::Result<Self> {
        let path = directory.join(LOCAL_COPY);
        if !path.exists() {
            return Ok(Self::default());
        }
        Ok(Self(serde_json::from_slice(&fs::read(path)?)?))
    }

    pub(crate) fn contains_any(&self, fingerprints: impl IntoIterator<Item = String>) -> bool {
        fingerprints
            .into_iter()
            .any(|key| self.0.contains_key(&key))
    }

    /// Whether a client CA or a marker key of this set was dropped.
    pub(super) fn is_in(&self, entries: &Entries) -> bool {
        self.contains_any(entries.fingerprints())
    }

    pub(crate) fn last_write_back(&self) -> Option<(Timestamp, &str)> {
        self.event(WRITE_BACK)
    }

    pub(crate) fn last_refusal(&self) -> Option<(Timestamp, &str)> {
        self.event(REFUSAL)
    }

    fn event(&self, name: &str) -> Option<(Timestamp, &str)> {
        let (time, detail) = self.0.get(name)?.split_once(' ')?;
        Some((Timestamp::parse_rfc3339(time)?, detail))
    }
}

pub(crate) struct DroppedKeysRecord {
    config_maps: Api<ConfigMap>,
    name: String,
    directory: PathBuf,
    permission_warning: Once,
}

impl DroppedKeysRecord {
    pub(crate) fn new(client: Client, secret_name: &str, directory: PathBuf) -> Self {
        Self {
            config_maps: Api::default_namespaced(client),
            name: format!("{secret_name}-dropped"),
            directory,
            permission_warning: Once::new(),
        }
    }

    /// Adds the ConfigMap to the local copy, and returns that.
    pub(super) async fn load(&self) -> Result<DroppedKeys, SecretError> {
        match self.fetch().await {
            // With a damaged Role, a replica must still start, and must still give up stolen keys
            // after an emergency rotation.
            Err(kube::Error::Api(status)) if status.code == 403 => {
                self.permission_warning.call_once(|| {
                    tracing::warn!(
                        config_map = self.name,
                        "the issuer may not read its record of dropped keys, so a new pod would \
                         accept them; apply the current chart's Role"
                    );
                });
                self.merge([])
            }
            result => self.merge(result?),
        }
    }

    /// Adds the local copy to the ConfigMap. A merge patch removes nothing, so concurrent writers
    /// cannot lose each other's keys.
    pub(crate) async fn publish(&self) -> Result<(), SecretError> {
        let DroppedKeys(data) = DroppedKeys::read(&self.directory)?;
        if data.is_empty() || data == self.fetch().await? {
            return Ok(());
        }
        // Create the ConfigMap with server-side apply, because only then can RBAC limit `create` to
        // one name.
        let empty =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": self.name}});
        let parameters = PatchParams::apply(FIELD_MANAGER);
        for patch in [Patch::Apply(empty), Patch::Merge(json!({"data": data}))] {
            self.config_maps
                .patch(&self.name, &parameters, &patch)
                .await?;
        }
        Ok(())
    }

    /// Adds the keys in `stored` to the local copy, and the pod's own keys, which differ while the
    /// Secret holds an old copy.
    pub(crate) fn add_keys(
        &self,
        stored: &Entries,
        now: Timestamp,
    ) -> Result<DroppedKeys, SecretError> {
        let mut keys = stored.fingerprints();
        keys.extend(Entries::read(&self.directory)?.fingerprints());
        self.merge(keys.into_iter().map(|key| (key, now.to_rfc3339())))
    }

    pub(super) fn add_write_back(
        &self,
        writer: &str,
        now: Timestamp,
    ) -> Result<DroppedKeys, SecretError> {
        self.add_event(WRITE_BACK, writer, now)
    }

    pub(super) fn add_refusal(
        &self,
        reason: &str,
        now: Timestamp,
    ) -> Result<DroppedKeys, SecretError> {
        self.add_event(REFUSAL, reason, now)
    }

    fn add_event(
        &self,
        name: &str,
        detail: &str,
        now: Timestamp,
    ) -> Result<DroppedKeys, SecretError> {
        // Each change reloads every replica, so record at most one a minute.
        let minute = now.add_seconds(-now.to_unix() % 60);
        self.merge([(name.into(), format!("{} {detail}", minute.to_rfc3339()))])
    }

    async fn fetch(&self) -> kube::Result<BTreeMap<String, String>> {
        let config_map = get_if_exists(&self.config_maps, &self.name).await?;
        Ok(config_map
            .and_then(|object| object.data)
            .unwrap_or_default())
    }

    /// Of two values, the later one stays.
    fn merge(
        &self,
        new: impl IntoIterator<Item = (String, String)>,
    ) -> Result<DroppedKeys, SecretError> {
        let DroppedKeys(mut data) = DroppedKeys::read(&self.directory)?;
        let is_later = |(key, value): &(String, String)| data.get(key) < Some(value);
        let later: Vec<_> = new.into_iter().filter(is_later).collect();
        if !later.is_empty() {
            data.extend(later);
            replace_file(
                &self.directory.join(LOCAL_COPY),
                json!(data).to_string().as_bytes(),
            )?;
        }
        Ok(DroppedKeys(data))
    }
}
