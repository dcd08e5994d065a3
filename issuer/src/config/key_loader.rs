//! Tries a version of the keys' Secret with the code that loads keys at startup. A configuration
//! under which no version loads is itself at fault, so the previous one keeps deciding.

use std::collections::BTreeSet;
use std::fs;
use std::panic::catch_unwind;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use gatepass_core::timestamp::Timestamp;
use gatepass_transport::sync::lock;

use super::build::{check_key_material, check_serving_keys};
use super::file::redact_pem;
use super::referenced_file::{File, FileKind};
use super::{ConfigError, Configuration, InvalidSetting, at_key};
use crate::ca::keys::secret::KeyLoader;
use crate::ca::keys::secret::dropped::DroppedKeys;
use crate::ca::keys::secret::entries::{Entries, ROTATION};

pub(crate) struct ConfiguredLoader {
    /// The directory that the Secret is copied to.
    directory: PathBuf,
    /// Its files have not been read.
    configuration: Mutex<Configuration>,
    /// The bytes of that configuration, so that not every poll parses it.
    source: Mutex<Vec<u8>>,
}

impl ConfiguredLoader {
    pub(crate) fn new(file: &Path, directory: &Path) -> Result<Self, ConfigError> {
        Ok(Self {
            directory: directory.to_owned(),
            source: fs::read(file).unwrap_or_default().into(),
            configuration: Configuration::read_without_files(file)?.into(),
        })
    }

    fn load_with(
        &self,
        mut configuration: Configuration,
        entries: &Entries,
        now: Timestamp,
    ) -> Result<(), InvalidSetting> {
        let has_serving_key = self.entry_name(&configuration.listen.tls.key).is_some();
        self.read_files(&mut configuration, entries)?;

        let check = || {
            check_key_material(&configuration, now)?;
            // The local copy shows the key service's key, unless the signer is being changed.
            if let Ok(local) = configuration.signer.reload_certificates()
                && local.own_section().is_some()
            {
                configuration.signer.check_successor_of(&local)?;
            }
            if has_serving_key {
                check_serving_keys(&configuration, now)?;
            }
            Ok(())
        };
        // One bad entry must not crash every replica.
        catch_unwind(check).unwrap_or_else(|_| {
            Err(InvalidSetting::without_key(
                "panicked while loading the keys",
            ))
        })
    }

    /// Reads the configured files as if `entries` had been copied to the directory.
    fn read_files(
        &self,
        configuration: &mut Configuration,
        entries: &Entries,
    ) -> Result<(), InvalidSetting> {
        let base = configuration.directory().to_owned();
        for (key, file, kind) in configuration.files() {
            let Some(name) = self.entry_name(file) else {
                // An unreadable file stays empty, which matters only if it should hold a key.
                file.read(&base, kind).ok();
                continue;
            };
            let Some(content) = entries.0.get(&name) else {
                return Err(InvalidSetting::new(
                    key,
                    format!("the entry {name} is missing"),
                ));
            };
            file.decode(&content.0, kind).map_err(at_key(key))?;
        }

        configuration.rotation = self.directory.join(ROTATION).into();
        if let Some(content) = entries.0.get(ROTATION) {
            let decoded = configuration.rotation.decode(&content.0, FileKind::Secret);
            decoded.map_err(at_key(ROTATION))?;
        }

        configuration.dropped_keys =
            DroppedKeys::read(&self.directory).map_err(at_key("dropped keys"))?;
        Ok(())
    }

    fn entry_name(&self, file: &File) -> Option<String> {
        let name = file.path.strip_prefix(&self.directory).ok()?;
        Some(name.display().to_string())
    }
}

impl KeyLoader for ConfiguredLoader {
    fn follow_configuration(&self, sets: &[&Entries], now: Timestamp) {
        let mut current = lock(&self.configuration);
        let source = fs::read(&current.file).unwrap_or_default();
        if source == *lock(&self.source) {
            return;
        }

        if let Ok(new) = Configuration::read_without_files(&current.file)
            && sets
                .iter()
                .any(|set| self.load_with(new.clone(), set, now).is_ok())
        {
            *current = new;
            *lock(&self.source) = source;
        }
    }

    fn load(&self, entries: &Entries, now: Timestamp) -> Result<(), String> {
        let configuration = lock(&self.configuration).clone();
        let result = self.load_with(configuration, entries, now);
        result.map_err(|problem| redact_pem(problem).to_string())
    }

    fn configured_entries(&self) -> BTreeSet<String> {
        let mut configuration = lock(&self.configuration);
        let files = configuration.files().into_iter();
        files
            .filter_map(|(_, file, _)| self.entry_name(file))
            .collect()
    }
}
