//! The macOS Keychain and the Windows Credential Manager, through keyring-core's stores, with a
//! timeout.
//!
//! `make test-extended` runs this module's test under Wine, and `.github/workflows/test.yml` runs
//! it on both systems.

use std::collections::HashMap;
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use keyring_core::{CredentialStore, Entry, Error};
use zeroize::Zeroizing;

use super::encrypted::{CachedKey, Encrypted};
use super::encryption_key::KeySource;
use super::file::Files;
use super::timeout::Timeout;
use super::{Attributes, Backend, Keyrings, SERVICE, Secret, StoreError};

#[cfg(target_os = "macos")]
mod platform {
    pub(super) use apple_native_keyring_store::keychain::Store;

    pub(super) const NAME: &str = "the macOS keychain";
    pub(super) const MODIFIERS: [(&str, &str); 0] = [];
}

#[cfg(windows)]
mod platform {
    pub(super) use windows_native_keyring_store::Store;

    pub(super) const NAME: &str = "the Windows Credential Manager";
    /// By default, Windows would copy entries to the user's other machines. A session belongs to
    /// one machine.
    pub(super) const MODIFIERS: [(&str, &str); 1] = [("persistence", "Local")];
}

use platform::NAME;

/// The minimum timeout for keyring calls. It is long because macOS may prompt the user to allow
/// access to the entry, in particular after an update of the plugin.
const PROMPT_TIMEOUT: Duration = Duration::from_secs(60);

/// Opens the system keyring. There are no volatile backends, because neither system has a kernel
/// keyring.
pub(super) fn keyrings(
    dir: &Path,
    _: Option<bool>,
    limit: Duration,
) -> Result<Keyrings, StoreError> {
    /// One process may open several stores, which all have the same key.
    static KEY: LazyLock<CachedKey> = LazyLock::new(CachedKey::default);

    let encrypted = Encrypted {
        name: NAME,
        backend: Files::new(dir.join("sealed")),
        keys: KeySource {
            backends: vec![Box::new(Keyring::new(limit.max(PROMPT_TIMEOUT))?)],
            // All home directories of a user share the key. On both systems, the temporary
            // directory is per user.
            lock_file: std::env::temp_dir().join("gatepass-session-key.lock"),
        },
        cached_key: Arc::clone(&KEY),
    };
    Ok((Arc::new(encrypted), Vec::new()))
}

/// The system keyring. Every call has a timeout, because the system may open a dialog.
#[derive(Debug)]
struct Keyring {
    store: Arc<CredentialStore>,
    timeout: Timeout,
}

impl Keyring {
    fn new(limit: Duration) -> Result<Self, StoreError> {
        Ok(Self {
            store: platform::Store::new().map_err(|error| store_error(&error))?,
            timeout: Timeout::new(limit),
        })
    }

    /// Returns `None` if the entry is missing or unreadable.
    fn run<T: Send + 'static>(
        &self,
        key: &str,
        operation: impl FnOnce(&Entry) -> Result<T, Error> + Send + 'static,
    ) -> Result<Option<T>, StoreError> {
        let store = Arc::clone(&self.store);
        let key = key.to_owned();

        self.timeout.run(move || {
            // These stores support neither an expiry nor a label, and refuse unknown modifiers.
            let entry = store.build(SERVICE, &key, Some(&HashMap::from(platform::MODIFIERS)));
            match entry.and_then(|entry| operation(&entry)) {
                Ok(value) => Ok(Some(value)),
                // Treat an unreadable entry as missing, because Gatepass did not write it. Never
                // display these errors: they contain the secret.
                Err(
                    Error::NoEntry
                    | Error::BadEncoding(_)
                    | Error::BadDataFormat(..)
                    | Error::BadStoreFormat(_),
                ) => Ok(None),
                Err(error) => Err(store_error(&error)),
            }
        })
    }
}

impl Backend for Keyring {
    fn name(&self) -> &'static str {
        NAME
    }

    fn get(&self, key: &str) -> Result<Option<Secret>, StoreError> {
        self.run(key, |entry| entry.get_secret().map(Zeroizing::new))
    }

    fn set(&self, key: &str, secret: &[u8], _: &Attributes) -> Result<(), StoreError> {
        let secret = Zeroizing::new(secret.to_vec());
        self.run(key, move |entry| entry.set_secret(&secret))
            .map(drop)
    }

    fn delete(&self, key: &str) -> Result<bool, StoreError> {
        Ok(self.run(key, Entry::delete_credential)?.is_some())
    }

    /// Listing is not needed, because the only entry is [`Encrypted`]'s key.
    fn keys(&self) -> Result<Vec<String>, StoreError> {
        Ok(Vec::new())
    }
}

fn store_error(error: &Error) -> StoreError {
    #[cfg(target_os = "macos")]
    if let Error::PlatformFailure(source) = error
        && let Some(status) = source.downcast_ref::<security_framework::base::Error>()
        // errSecUserCanceled, errSecAuthFailed, errSecInteractionNotAllowed and
        // errSecInteractionRequired.
        && matches!(status.code(), -128 | -25293 | -25308 | -25315)
    {
        return StoreError::KeychainLocked;
    }

    StoreError::Failed {
        store: NAME,
        reason: error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Uses a separate entry name, so that macOS does not prompt the developer for access to their
    /// real encryption key.
    #[test]
    fn round_trips_key_through_system_keyring() {
        let (keyring, key) = (Keyring::new(PROMPT_TIMEOUT).unwrap(), [200; 32]);
        keyring.set("test", &key, &Attributes::default()).unwrap();
        assert_eq!(*keyring.get("test").unwrap().unwrap(), key);
        assert!(keyring.delete("test").unwrap());
        assert!(keyring.get("test").unwrap().is_none());
    }
}
