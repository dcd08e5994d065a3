//! Encrypts secrets with a key that is stored separately.
//!
//! On Linux, sessions in the kernel keyring are encrypted. That keyring belongs to a user ID, so
//! all containers with that ID on a machine share it, but they do not share the key file. All
//! secrets in the in-memory store are encrypted too, because containers may share it.
//!
//! On macOS and Windows, all secrets are encrypted files and the keyring holds only the key. This
//! is because Windows limits an entry to 2,560 bytes, and macOS prompts the user for each entry
//! after every update of the plugin.

use std::io::ErrorKind::TimedOut;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::rand;
use zeroize::Zeroizing;

use super::file::Files;
use super::memory::InMemory;
use super::{Attributes, Backend, KEYRING_TIMEOUT, Secret, Store, StoreError, entry};
use crate::os::files::{LockGuard, lock_with_timeout, parent_dir};
use crate::os::memory_dir;
use crate::os::paths::create_private_dir;

/// A backend for encrypted secrets, with the backends that may hold their key.
#[derive(Debug)]
pub(super) struct Encrypted<B> {
    /// The name used in messages.
    pub(super) name: &'static str,
    /// Stores the ciphertexts.
    pub(super) backend: B,
    /// The backends that may hold the encryption key. The key is created in the first writable one
    /// when the first secret is saved. A logout keeps the key, because other sessions may need it.
    pub(super) key_backends: Vec<Box<dyn Backend>>,
    /// The key that last worked. Each read of the macOS keychain may prompt the user, and a login
    /// needs the key nine times.
    pub(super) cached_key: CachedKey,
    /// The lock file. It must be the same for all processes that share the key.
    pub(super) lock_file: PathBuf,
    /// Selects the entries to encrypt, by name.
    pub(super) should_encrypt: fn(&str) -> bool,
}

pub(super) type CachedKey = Arc<Mutex<Option<RandomizedNonceKey>>>;

/// The name of the encryption key's entry. Despite the name, this is not a session's signing key.
const KEY_ENTRY: &str = "session-key";
const LOCK_FILE: &str = "session-key.lock";

impl<B: Backend> Encrypted<B> {
    /// Wraps `backend`. The encryption key will be stored in `state_dir`, or in memory if that is
    /// not writable.
    pub(super) fn new(state_dir: &Path, backend: B, should_encrypt: fn(&str) -> bool) -> Self {
        Self {
            name: backend.name(),
            backend,
            key_backends: vec![
                Box::new(Files::new(Store::files_dir(state_dir))),
                Box::new(InMemory),
            ],
            cached_key: CachedKey::default(),
            lock_file: state_dir.join(LOCK_FILE),
            should_encrypt,
        }
    }

    fn get_or_create_key(&self) -> Result<Secret, StoreError> {
        // Lock, because if two processes each created a key, one of their sessions could not be
        // decrypted. If locking is unavailable, accept that risk.
        let _guard = self.lock_key();

        let mut keys = self
            .key_backends
            .iter()
            .map(|backend| self.get_or_create_key_in(&**backend));
        let first = keys.next().expect("there is at least one key backend");
        first.or_else(|error| keys.find_map(Result::ok).ok_or(error))
    }

    /// Takes the key's lock. Falls back to a lock file in memory, for example if the home directory
    /// is read-only.
    fn lock_key(&self) -> Option<LockGuard> {
        // The directory does not exist yet at the first login.
        let _may_be_read_only = create_private_dir(parent_dir(&self.lock_file));
        match lock_with_timeout(&self.lock_file, KEYRING_TIMEOUT) {
            Err(error) if error.kind() != TimedOut => {
                lock_with_timeout(&memory_dir::dir(true)?.join(LOCK_FILE), KEYRING_TIMEOUT).ok()
            }
            result => result.ok(),
        }
    }

    /// Returns the key in this backend. Creates one if it is missing or another program has
    /// overwritten it with something else.
    fn get_or_create_key_in(&self, backend: &dyn Backend) -> Result<Secret, StoreError> {
        if let Some(key) = backend.get(KEY_ENTRY)?
            && key.len() == AES_256_GCM.key_len()
        {
            return Ok(key);
        }

        let mut key = Zeroizing::new(vec![0; AES_256_GCM.key_len()]);
        rand::fill(&mut key).map_err(|error| self.store_error(error))?;
        backend.set(KEY_ENTRY, &key, &Attributes::default())?;
        Ok(key)
    }

    fn encrypt(&self, name: &str, secret: &[u8]) -> Result<Vec<u8>, StoreError> {
        let mut cached_key = self
            .cached_key
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let key = match cached_key.take() {
            Some(key) => key,
            None => RandomizedNonceKey::new(&AES_256_GCM, &self.get_or_create_key()?)
                .map_err(|error| self.store_error(error))?,
        };
        let key = cached_key.insert(key);

        // Reserve space for the tag and nonce, because a growing vector leaves a copy of the secret
        // in memory.
        let mut ciphertext = Vec::with_capacity(secret.len() + AES_256_GCM.tag_len() + NONCE_LEN);
        ciphertext.extend(secret);
        let nonce = key.seal_in_place_append_tag(Aad::from(name), &mut ciphertext);
        ciphertext.extend(nonce.map_err(|error| self.store_error(error))?.as_ref());
        Ok(ciphertext)
    }

    fn decrypt(&self, name: &str, ciphertext: &Secret) -> Result<Option<Secret>, StoreError> {
        let mut cached_key = self
            .cached_key
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if let Some(key) = cached_key.as_ref()
            && let Some(secret) = decrypt_with(key, name, ciphertext.clone())
        {
            return Ok(Some(secret));
        }

        // Read the key again if there is a cached one, because another process may have replaced
        // it.
        *cached_key = None;
        let mut outcome = Ok(None);
        for backend in &self.key_backends {
            let key = match backend.get(KEY_ENTRY) {
                Ok(Some(key)) => key,
                Ok(None) => continue,
                Err(error) => {
                    outcome = Err(error);
                    continue;
                }
            };

            if let Ok(key) = RandomizedNonceKey::new(&AES_256_GCM, &key)
                && let Some(secret) = decrypt_with(&key, name, ciphertext.clone())
            {
                *cached_key = Some(key);
                return Ok(Some(secret));
            }
        }

        outcome
    }

    fn store_error(&self, error: Unspecified) -> StoreError {
        StoreError::Failed {
            store: self.name,
            reason: error.to_string(),
        }
    }
}

/// Whether an entry is a session. Only sessions are encrypted in the kernel keyring: credentials
/// expire within minutes, and decrypting them would slow down every kubectl command.
pub(super) fn is_session(name: &str) -> bool {
    name.split(':').next() == Some(entry::SESSION)
}

/// Decrypts a secret. Returns `None` if it was encrypted with another key or name, or is not a
/// ciphertext.
fn decrypt_with(key: &RandomizedNonceKey, name: &str, mut ciphertext: Secret) -> Option<Secret> {
    let nonce_start = ciphertext.len().checked_sub(NONCE_LEN)?;
    let nonce = ciphertext.split_off(nonce_start);
    let nonce = Nonce::try_assume_unique_for_key(&nonce).ok()?;

    let length = key
        .open_in_place(nonce, Aad::from(name), &mut ciphertext)
        .ok()?
        .len();
    ciphertext.truncate(length);
    Some(ciphertext)
}

impl<B: Backend> Backend for Encrypted<B> {
    fn name(&self) -> &'static str {
        self.name
    }

    fn get(&self, name: &str) -> Result<Option<Secret>, StoreError> {
        match self.backend.get(name)? {
            Some(ciphertext) if (self.should_encrypt)(name) => self.decrypt(name, &ciphertext),
            found => Ok(found),
        }
    }

    fn set(&self, name: &str, secret: &[u8], attributes: &Attributes) -> Result<(), StoreError> {
        if !(self.should_encrypt)(name) {
            return self.backend.set(name, secret, attributes);
        }

        self.backend
            .set(name, &self.encrypt(name, secret)?, attributes)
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
