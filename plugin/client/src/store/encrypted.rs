//! The store of macOS and Windows: all secrets are encrypted files, and the keyring holds only the
//! key.
//!
//! This is because Windows limits an entry to 2,560 bytes, and macOS prompts the user for each
//! entry after every update of the plugin.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::encryption_key::{EncryptionKey, KeySource};
use super::{Attributes, Backend, Secret, StoreError};

/// A backend for encrypted secrets, with the source of their key.
#[derive(Debug)]
pub(super) struct Encrypted<B> {
    /// The name used in messages.
    pub(super) name: &'static str,
    /// Stores the ciphertexts.
    pub(super) backend: B,
    pub(super) keys: KeySource,
    /// The key that last worked. Each read of the macOS keychain may prompt the user, and a login
    /// needs the key nine times.
    pub(super) cached_key: CachedKey,
}

pub(super) type CachedKey = Arc<Mutex<Option<EncryptionKey>>>;

impl<B> Encrypted<B> {
    fn cached_key(&self) -> MutexGuard<'_, Option<EncryptionKey>> {
        self.cached_key
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl<B: Backend> Backend for Encrypted<B> {
    fn name(&self) -> &'static str {
        self.name
    }

    fn get(&self, name: &str) -> Result<Option<Secret>, StoreError> {
        let Some(ciphertext) = self.backend.get(name)? else {
            return Ok(None);
        };

        let mut cached_key = self.cached_key();
        if let Some(key) = cached_key.as_ref()
            && let Some(secret) = key.decrypt(name, &ciphertext)
        {
            return Ok(Some(secret));
        }

        // Read the key again if there is a cached one, because another process may have replaced
        // it.
        *cached_key = None;
        let (secret, key) = self.keys.decrypt(name, &ciphertext)?.unzip();
        *cached_key = key;
        Ok(secret)
    }

    fn set(&self, name: &str, secret: &[u8], attributes: &Attributes) -> Result<(), StoreError> {
        let mut cached_key = self.cached_key();
        let key = match cached_key.take() {
            Some(key) => key,
            None => self.keys.get_or_create()?,
        };
        let ciphertext = cached_key.insert(key).encrypt(name, secret)?;
        drop(cached_key);

        self.backend.set(name, &ciphertext, attributes)
    }

    fn delete(&self, name: &str) -> Result<bool, StoreError> {
        self.backend.delete(name)
    }

    fn delete_unfinished(&self) -> Result<(), StoreError> {
        self.backend.delete_unfinished()
    }

    fn keys(&self) -> Result<Vec<String>, StoreError> {
        self.backend.keys()
    }
}
