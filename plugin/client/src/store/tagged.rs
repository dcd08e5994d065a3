//! Separates the home directories that share a backend.
//!
//! The kernel keyring belongs to a user ID, and containers may also share `/dev/shm`. Containers
//! from one image have the same user ID and paths, but not the same key file. Each secret is
//! therefore encrypted, so that no other home can use it. Its name ends with a tag, the ID of the
//! key, so that no other home overwrites or deletes it.

use super::encryption_key::{EncryptionKey, KeySource};
use super::{Attributes, Backend, Secret, StoreError, entry};

/// The entries of a shared backend that belong to one home directory.
#[derive(Debug)]
pub(super) struct Tagged<B> {
    pub(super) backend: B,
    pub(super) keys: KeySource,
}

/// Precedes the tag. The parts of an entry's name never contain it, because they are
/// percent-encoded.
pub(super) const TAG_SEPARATOR: char = '@';

fn tagged_name(name: &str, key: &EncryptionKey) -> String {
    format!("{name}{TAG_SEPARATOR}{}", key.id)
}

/// The test entry of `doctor` is stored as it is. It would otherwise create a key while an image is
/// built, and all users of that image would share the key.
fn is_probe(name: &str) -> bool {
    entry::kind(name) == entry::PROBE
}

impl<B: Backend> Tagged<B> {
    /// The name and the tag of each entry, in all home directories.
    fn all_entries(&self) -> Result<Vec<(String, String)>, StoreError> {
        let names = self.backend.keys()?;
        let entries = names
            .iter()
            .filter_map(|name| name.split_once(TAG_SEPARATOR));
        Ok(entries
            .map(|(name, tag)| (name.into(), tag.into()))
            .collect())
    }

    /// Returns the error of an unreadable key, if an entry with this name may belong to that key.
    fn check_not_hidden(
        &self,
        name: &str,
        key_error: Option<StoreError>,
    ) -> Result<(), StoreError> {
        match key_error {
            Some(error) if self.all_entries()?.iter().any(|(other, _)| other == name) => Err(error),
            _ => Ok(()),
        }
    }
}

impl<B: Backend> Backend for Tagged<B> {
    fn name(&self) -> &'static str {
        self.backend.name()
    }

    fn get(&self, name: &str) -> Result<Option<Secret>, StoreError> {
        if is_probe(name) {
            return self.backend.get(name);
        }

        let mut key_error = None;
        for key in self.keys.existing() {
            let Ok(key) = key.map_err(|error| key_error = Some(error)) else {
                continue;
            };

            let name = tagged_name(name, &key);
            if let Some(ciphertext) = self.backend.get(&name)? {
                return Ok(key.decrypt(&name, &ciphertext));
            }
        }

        self.check_not_hidden(name, key_error)?;
        Ok(None)
    }

    fn set(&self, name: &str, secret: &[u8], attributes: &Attributes) -> Result<(), StoreError> {
        if is_probe(name) {
            return self.backend.set(name, secret, attributes);
        }

        let key = self.keys.get_or_create()?;
        let stored_name = tagged_name(name, &key);
        let ciphertext = key.encrypt(&stored_name, secret)?;
        self.backend.set(&stored_name, &ciphertext, attributes)?;

        // A key in memory remains from a time when the home directory was not writable.
        let other_keys = self.keys.existing().flatten();
        for other in other_keys.filter(|other| other.id != key.id) {
            let _ = self.backend.delete(&tagged_name(name, &other));
        }
        Ok(())
    }

    fn delete(&self, name: &str) -> Result<bool, StoreError> {
        if is_probe(name) {
            return self.backend.delete(name);
        }

        let mut was_deleted = false;
        let mut key_error = None;
        for key in self.keys.existing() {
            match key {
                Ok(key) => was_deleted |= self.backend.delete(&tagged_name(name, &key))?,
                Err(error) => key_error = Some(error),
            }
        }

        self.check_not_hidden(name, key_error)?;
        Ok(was_deleted)
    }

    fn delete_unfinished(&self) -> Result<(), StoreError> {
        self.backend.delete_unfinished()
    }

    /// If a key is unreadable, any entry may belong to it. Reading such an entry reports the error.
    fn keys(&self) -> Result<Vec<String>, StoreError> {
        let keys: Vec<_> = self.keys.existing().collect();
        let may_be_own = |tag: &str| {
            let mut keys = keys.iter();
            keys.any(|key| key.as_ref().map_or(true, |key| key.id == tag))
        };

        let entries = self.all_entries()?.into_iter();
        Ok(entries
            .filter_map(|(name, tag)| may_be_own(&tag).then_some(name))
            .collect())
    }
}
