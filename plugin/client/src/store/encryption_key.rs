//! The key that encrypts stored secrets, and the places that hold it.

use std::io::ErrorKind::TimedOut;
use std::path::{Path, PathBuf};

use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::rand;
use zeroize::Zeroizing;

use super::file::Files;
use super::memory::InMemory;
use super::{Attributes, Backend, KEYRING_TIMEOUT, Secret, Store, StoreError};
use crate::keys::sha256_hex;
use crate::os::files::{LockGuard, lock_with_timeout, parent_dir};
use crate::os::memory_dir;
use crate::os::paths::create_private_dir;

/// The name of the encryption key's entry. Despite the name, this is not a session's signing key.
pub(super) const KEY_ENTRY: &str = "session-key";
const LOCK_FILE: &str = "session-key.lock";

/// Finds and creates the encryption key. A logout keeps the key, because other sessions may need
/// it.
#[derive(Debug)]
pub(super) struct KeySource {
    /// The backends that may hold the key. It is created in the first writable one.
    pub(super) backends: Vec<Box<dyn Backend>>,
    /// The lock file. It must be the same for all processes that share the key.
    pub(super) lock_file: PathBuf,
}

#[derive(Debug)]
pub(super) struct EncryptionKey {
    cipher: RandomizedNonceKey,
    /// Identifies the key without revealing it. It is part of stored names, so it must not change.
    pub(super) id: String,
}

impl KeySource {
    /// The key will be stored in `state_dir`, or in memory if that is not writable.
    pub(super) fn in_home(state_dir: &Path) -> Self {
        Self {
            backends: vec![
                Box::new(Files::new(Store::files_dir(state_dir))),
                Box::new(InMemory),
            ],
            lock_file: state_dir.join(LOCK_FILE),
        }
    }

    /// Reads the keys that exist, one backend at a time. This never creates a key, because an image
    /// whose build has run the plugin would give the same key to all its users.
    pub(super) fn existing(&self) -> impl Iterator<Item = Result<EncryptionKey, StoreError>> {
        self.backends
            .iter()
            .filter_map(|backend| read(&**backend).transpose())
    }

    /// Decrypts a secret, and returns it with the key that fits. Fails only if no key fits and one
    /// of them is unreadable.
    pub(super) fn decrypt(
        &self,
        name: &str,
        ciphertext: &Secret,
    ) -> Result<Option<(Secret, EncryptionKey)>, StoreError> {
        let mut outcome = Ok(None);
        for key in self.existing() {
            match key.map(|key| (key.decrypt(name, ciphertext), key)) {
                Ok((Some(secret), key)) => return Ok(Some((secret, key))),
                Ok((None, _)) => {}
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }

    pub(super) fn get_or_create(&self) -> Result<EncryptionKey, StoreError> {
        // Lock, because if two processes each created a key, one of their sessions could not be
        // decrypted. If locking is unavailable, accept that risk.
        let _guard = self.lock();

        let mut keys = self
            .backends
            .iter()
            .map(|backend| get_or_create_in(&**backend));
        let first = keys.next().expect("there is at least one key backend");
        first.or_else(|error| keys.find_map(Result::ok).ok_or(error))
    }

    /// Takes the key's lock. Falls back to a lock file in memory, for example if the home directory
    /// is read-only.
    fn lock(&self) -> Option<LockGuard> {
        // The directory does not exist yet at the first login.
        let _may_be_read_only = create_private_dir(parent_dir(&self.lock_file));
        match lock_with_timeout(&self.lock_file, KEYRING_TIMEOUT) {
            Err(error) if error.kind() != TimedOut => {
                lock_with_timeout(&memory_dir::dir(true)?.join(LOCK_FILE), KEYRING_TIMEOUT).ok()
            }
            result => result.ok(),
        }
    }
}

/// Returns `None` if the key is missing, or another program has overwritten it with something else.
fn read(backend: &dyn Backend) -> Result<Option<EncryptionKey>, StoreError> {
    let bytes = backend.get(KEY_ENTRY)?;
    Ok(bytes.and_then(|bytes| EncryptionKey::new(&bytes).ok()))
}

fn get_or_create_in(backend: &dyn Backend) -> Result<EncryptionKey, StoreError> {
    if let Some(key) = read(backend)? {
        return Ok(key);
    }

    let mut bytes = Zeroizing::new(vec![0; AES_256_GCM.key_len()]);
    rand::fill(&mut bytes).map_err(encryption_error)?;
    backend.set(KEY_ENTRY, &bytes, &Attributes::default())?;
    EncryptionKey::new(&bytes).map_err(encryption_error)
}

impl EncryptionKey {
    fn new(bytes: &[u8]) -> Result<Self, Unspecified> {
        const ID_LENGTH: usize = 16;

        let cipher = RandomizedNonceKey::new(&AES_256_GCM, bytes)?;
        let mut id = sha256_hex(bytes);
        id.truncate(ID_LENGTH);
        Ok(Self { cipher, id })
    }

    /// The ciphertext is valid only under this name.
    pub(super) fn encrypt(&self, name: &str, secret: &[u8]) -> Result<Vec<u8>, StoreError> {
        // Reserve space for the tag and nonce, because a growing vector leaves a copy of the secret
        // in memory.
        let mut ciphertext = Vec::with_capacity(secret.len() + AES_256_GCM.tag_len() + NONCE_LEN);
        ciphertext.extend(secret);

        let nonce = self
            .cipher
            .seal_in_place_append_tag(Aad::from(name), &mut ciphertext)
            .map_err(encryption_error)?;
        ciphertext.extend(nonce.as_ref());
        Ok(ciphertext)
    }

    /// Returns `None` if the secret was encrypted with another key or name, or is not a ciphertext.
    pub(super) fn decrypt(&self, name: &str, ciphertext: &Secret) -> Option<Secret> {
        let mut buffer = ciphertext.clone();
        let nonce_start = buffer.len().checked_sub(NONCE_LEN)?;
        let nonce = Nonce::try_assume_unique_for_key(&buffer.split_off(nonce_start)).ok()?;

        let length = self
            .cipher
            .open_in_place(nonce, Aad::from(name), &mut buffer)
            .ok()?
            .len();
        buffer.truncate(length);
        Some(buffer)
    }
}

fn encryption_error(error: Unspecified) -> StoreError {
    StoreError::Failed {
        store: "encryption",
        reason: error.to_string(),
    }
}
