//! The stores of macOS and of a Linux desktop, for tests on any system.

use std::path::Path;
use std::sync::Arc;

use zeroize::Zeroizing;

use super::encrypted::{CachedKey, Encrypted};
use super::encryption_key::KeySource;
use super::file::Files;
use super::{Attributes, Backend, Secret, Store, StoreError};

impl Store {
    /// Encrypted files, whose key is in a keychain. They can be deleted even while it is locked.
    pub fn with_keychain(state_dir: &Path, is_locked: bool) -> Self {
        let files = Files::new(state_dir.join("sealed"));
        let encrypted = Encrypted {
            name: files.name(),
            backend: files,
            keys: KeySource {
                backends: vec![Box::new(FakeKeychain { is_locked })],
                ..KeySource::in_home(state_dir)
            },
            cached_key: CachedKey::default(),
        };
        Self::with_backends(state_dir, Some(Arc::new(encrypted)), Vec::new())
    }

    /// A Linux desktop's store as a program sees it with the session bus, and without it. Files
    /// stand in for both keyrings.
    pub fn with_and_without_desktop(state_dir: &Path) -> (Self, Self) {
        let keyring = |name| Arc::new(Files::new(state_dir.join(name))) as Arc<dyn Backend>;
        let store = |desktop| Self::with_backends(state_dir, desktop, vec![keyring("kernel")]);
        (store(Some(keyring("desktop"))), store(None))
    }
}

/// Already holds an encryption key, so it is only ever read.
#[derive(Debug)]
struct FakeKeychain {
    is_locked: bool,
}

impl Backend for FakeKeychain {
    fn name(&self) -> &'static str {
        "the fake keychain"
    }

    fn get(&self, _: &str) -> Result<Option<Secret>, StoreError> {
        if self.is_locked {
            return Err(StoreError::KeychainLocked);
        }
        Ok(Some(Zeroizing::new(vec![7; 32])))
    }

    fn set(&self, _: &str, _: &[u8], _: &Attributes) -> Result<(), StoreError> {
        unreachable!("the key exists")
    }

    fn delete(&self, _: &str) -> Result<bool, StoreError> {
        unreachable!("the key is never deleted")
    }

    fn keys(&self) -> Result<Vec<String>, StoreError> {
        Ok(Vec::new())
    }
}
