//! The `keyRotation` section, and the keys that a rotation adds to the configured ones.

use std::path::Path;
use std::time::Duration;

use gatepass_core::policy::key_rotation::{Rotation, Timing, fingerprint};
use gatepass_core::timestamp::Timestamp;
use serde::Deserialize;

use crate::ca::keys::secret::dropped::DroppedKeys;
use crate::ca::keys::secret::entries;
use crate::ca::pki::BACKDATING;
use crate::ca::signer::CaCertificate;
use crate::config::referenced_file::{File, FileKind};
use crate::config::values::BoundedDuration;
use crate::config::{Configuration, InvalidSetting, at_key};

const DAY: i64 = 24 * 3600;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct KeyRotation {
    /// The age at which the keys are rotated, from 1d to 365d.
    pub interval: BoundedDuration<DAY, { 365 * DAY }>,
}

/// Why the issuer does not rotate its keys.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unsupported {
    #[error(
        "in direct mode, the API servers must trust a new client CA before the issuer signs with \
         it: see docs/api-server-cas.md#replace-the-client-ca"
    )]
    DirectMode,
    #[error(
        "the CA key is in an external signer, or ca.crt still lists one. Create a new key there, \
         and configure it together with signer.switchedAt: see docs/keys.md#change-the-signer"
    )]
    ExternalSigner,
    #[error(
        "the keys are not the entries ca.crt, ca.key and marker.key of the Helm chart's Secret. \
         Make every replica trust new keys, sign with them, and remove the old ones after \
         session.maxAge: see docs/rotating-keys-by-hand.md"
    )]
    OtherFiles,
    #[error(
        "{0:?} writes the keys in the Secret, and would undo a rotation. At their source, make \
         every replica trust new keys, sign with them, and remove the old ones after \
         session.maxAge: see docs/rotating-keys-by-hand.md. If it no longer writes them, see \
         docs/reference/keys.md#a-secret-that-another-tool-writes"
    )]
    OtherManager(String),
}

/// The keys that a replica has loaded.
#[derive(Clone, Debug)]
pub struct LoadedKeys {
    pub(crate) rotation: Rotation,
    /// When the client CA was created.
    pub(crate) created_at: Timestamp,
    pub(crate) timing: Timing,
    pub(crate) dropped: DroppedKeys,
    /// The fingerprint of the signing keys and the rotation, or why the keys cannot be rotated.
    pub(crate) fingerprint: Result<String, Unsupported>,
}

impl LoadedKeys {
    /// The age of the client CA.
    pub(crate) fn age(&self, now: Timestamp) -> Duration {
        now.since(self.created_at)
    }
}

impl Configuration {
    /// Reads the state of the rotation and the dropped keys from `directory`, which holds the copy
    /// of the Secret. The configuration does not name those files.
    pub(crate) fn read_rotation(&mut self, directory: &Path) -> Result<(), InvalidSetting> {
        self.dropped_keys = DroppedKeys::read(directory).map_err(at_key("dropped keys"))?;
        self.rotation = File::from(directory.join(entries::ROTATION));
        if !self.rotation.path.exists() {
            return Ok(());
        }
        let result = self.rotation.read(directory, FileKind::Secret);
        result.map_err(at_key(entries::ROTATION))
    }

    /// The fingerprint of the keys, if the issuer can rotate them.
    pub(crate) fn rotatable_keys(&self) -> Result<String, Unsupported> {
        if self.gateway.is_none() || self.webhooks.is_some() || self.cluster.api_server.is_some() {
            return Err(Unsupported::DirectMode);
        }

        let (certificate, key) = self
            .signer
            .only_files()
            .ok_or(Unsupported::ExternalSigner)?;
        let is_entry = |file: &File, name| file.path == self.rotation.path.with_file_name(name);
        match &self.marker.keys[..] {
            [marker_key]
                if is_entry(certificate, entries::CA_CERTIFICATE)
                    && is_entry(key, entries::CA_KEY)
                    && is_entry(marker_key, entries::MARKER_KEY) =>
            {
                Ok(fingerprint(&[
                    &key.text,
                    &marker_key.text,
                    &self.rotation.text,
                ]))
            }
            _ => Err(Unsupported::OtherFiles),
        }
    }

    pub(in crate::config) fn loaded_keys(
        &self,
        ca: &CaCertificate,
        now: Timestamp,
    ) -> Result<LoadedKeys, InvalidSetting> {
        let fingerprint = self.rotatable_keys();
        let mut marker_keys = self.marker.keys.iter();
        let rotation = marker_keys.find_map(|key| Rotation::parse(&self.rotation.text, &key.text));
        let mut rotation = rotation.unwrap_or_default();

        // The configuration may name other files than the Secret's usual entries.
        let (_, cas, _) = self.signer.certificates();
        let files = cas
            .iter()
            .chain(self.marker.keys.iter().map(|key| &*key.text));
        let files = files.map(String::as_str).chain(rotation.key_files());

        let fingerprints = files.flat_map(entries::fingerprints);
        if self.dropped_keys.contains_any(fingerprints) {
            return Err(InvalidSetting::without_key(
                "`signer` or `marker.keys` names a key that `rotate --emergency` dropped: use a \
                 new key",
            ));
        }

        // No replica would complete the rotation, so its other keys would stay trusted forever.
        if fingerprint.is_err() {
            rotation.retire_other_keys(now);
        }
        let created_at = ca.validity().not_before + BACKDATING;

        Ok(LoadedKeys {
            dropped: self.dropped_keys.clone(),
            rotation,
            created_at,
            timing: Timing {
                session_max_age: self.session.max_age.0,
                due_at: self
                    .key_rotation
                    .map(|section| created_at + section.interval.0),
            },
            fingerprint,
        })
    }
}
