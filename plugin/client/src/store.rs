//! Stores secrets: the credential of each cluster, the session of each identity provider, and the
//! keys of emergency sessions.
//!
//! Each storage location implements [`Backend`]. The macOS and Windows keyrings are accessed
//! through keyring-core. The kernel keyring, Secret Service and file backends are written here,
//! because ready-made ones open unlock dialogs on reads and lack timeouts and expiry.

#[cfg(any(not(target_os = "linux"), test, feature = "testing"))]
mod encrypted;
mod encryption_key;
mod entry;
mod error;
#[cfg(any(test, feature = "testing"))]
mod fake_keychain;
mod file;
#[cfg(target_os = "linux")]
mod kernel;
pub mod lock;
mod memory;
#[cfg(not(target_os = "linux"))]
mod native;
#[cfg(target_os = "linux")]
mod secret_service;
mod sessions;
mod tagged;
mod timeout;
mod untagged;

use std::fmt::Debug;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

pub(crate) use entry::is_credential_from;
pub use entry::{Entry, SessionName};
pub use error::StoreError;
use serde::Deserialize;
use zeroize::Zeroizing;

use crate::os::memory_dir::fallback_for;

/// The `store` setting of the configuration file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StoreKind {
    /// Stores credentials in the kernel keyring if it is allowed and has room, and in memory
    /// otherwise. Sessions go to the desktop keyring or, without a desktop, to the same backend as
    /// credentials. On macOS and Windows, all secrets are encrypted files whose key is in the
    /// system keyring.
    #[default]
    Keyring,
    /// Stores everything in the kernel keyring or its fallback. This needs no desktop, but a reboot
    /// deletes all secrets.
    Kernel,
    /// Stores everything in unencrypted files with mode 0600. Anyone with access to the disk or a
    /// backup can read them.
    File,
}

/// Timeout for keyring calls. A keyring that serves fifty processes at once on a busy machine may
/// take seconds.
pub(crate) const KEYRING_TIMEOUT: Duration = Duration::from_secs(6);

/// The secrets of one home directory.
#[derive(Debug)]
pub struct Store {
    state_dir: PathBuf,
    /// The backend that survives a reboot: the desktop keyring or files. Preferred for sessions.
    persistent: Option<Arc<dyn Backend>>,
    /// The backends that a reboot clears, in order of preference.
    volatile: Vec<Arc<dyn Backend>>,
    last_hint: Mutex<Option<String>>,
}

/// Stores secrets by key, which here means an entry's name ([`Entry::key`]). A backend opens
/// nothing until it is first used.
trait Backend: Debug + Send + Sync {
    fn name(&self) -> &'static str;
    /// Returns `None` if the secret is missing or unreadable.
    fn get(&self, key: &str) -> Result<Option<Secret>, StoreError>;
    /// Whether [`Self::set`] may be called with this secret.
    fn accepts(&self, _key: &str, _secret: &[u8]) -> bool {
        true
    }
    /// Replaces a secret atomically: after a crash, either the old or the new value is stored.
    fn set(&self, key: &str, secret: &[u8], attributes: &Attributes) -> Result<(), StoreError>;
    /// Deletes a secret and returns whether it existed.
    fn delete(&self, key: &str) -> Result<bool, StoreError>;
    /// Deletes what interrupted calls of [`Self::set`] have left behind.
    fn delete_unfinished(&self) -> Result<(), StoreError> {
        Ok(())
    }
    /// The keys of all secrets that Gatepass has stored in this backend.
    fn keys(&self) -> Result<Vec<String>, StoreError>;
    /// See [`Store::check_keyring_started`].
    fn check_started(&self) -> Result<(), StoreError> {
        Ok(())
    }
    /// See [`Store::has_found_no_bus`].
    fn has_found_no_bus(&self) -> bool {
        false
    }
    /// See [`Store::forget_timeout`].
    fn forget_timeout(&self) {}
    /// See [`Store::recovers_from_timeout`].
    fn recovers_from_timeout(&self, _key: &str) -> bool {
        false
    }
}

type Secret = Zeroizing<Vec<u8>>;

/// Decides whether to try the next backend after an error.
type FallbackRule = fn(&StoreError) -> bool;

/// Metadata that only some backends can store with a secret.
#[derive(Default)]
struct Attributes {
    /// The name shown in the keyring's user interface.
    label: String,
    /// The time after which the backend deletes the secret.
    expires_in: Option<Duration>,
}

/// Marks Gatepass's entries in a backend: as a prefix of their names, or as the `service` attribute
/// by which `secret-tool` finds them.
const SERVICE: &str = "gatepass";

/// The kernel keyring's name in messages. A reboot clears this backend.
pub const KERNEL: &str = "the kernel keyring";
/// The in-memory backend's name in messages. Its files are lost when the machine or container
/// stops.
pub const MEMORY: &str = "memory";

/// A secret, and where it was found.
pub struct StoredSecret {
    pub secret: Zeroizing<Vec<u8>>,
    /// The backend's name, for messages.
    pub backend: &'static str,
}

impl Store {
    /// Creates the store without contacting the desktop keyring.
    ///
    /// `kernel_allowed` controls whether the kernel keyring may be used. It defaults to true,
    /// except for uid 0 with [`StoreKind::Keyring`], because root shares that keyring with every
    /// container that runs as root. `timeout` applies to every call that could hang.
    pub fn new(
        kind: StoreKind,
        kernel_allowed: Option<bool>,
        state_dir: &Path,
        timeout: Duration,
    ) -> Result<Self, StoreError> {
        match kind {
            StoreKind::Keyring => {
                let (desktop, volatile) = keyrings(state_dir, kernel_allowed, timeout)?;
                Ok(Self::with_backends(state_dir, Some(desktop), volatile))
            }
            StoreKind::Kernel => {
                let (_, volatile) = keyrings(state_dir, kernel_allowed.or(Some(true)), timeout)?;
                if volatile.is_empty() {
                    return Err(StoreError::Unsupported {
                        store: "kernel keyring",
                    });
                }
                Ok(Self::with_backends(state_dir, None, volatile))
            }
            StoreKind::File => Ok(Self::files(state_dir)),
        }
    }

    /// The store of [`StoreKind::File`].
    pub fn files(state_dir: &Path) -> Self {
        let files = file::Files::new(Self::files_dir(state_dir));
        Self::with_backends(state_dir, Some(Arc::new(files)), Vec::new())
    }

    /// The directory of [`Store::files`]. On Linux, the other stores keep their encryption key
    /// there.
    pub fn files_dir(state_dir: &Path) -> PathBuf {
        state_dir.join("secrets")
    }

    fn with_backends(
        state_dir: &Path,
        persistent: Option<Arc<dyn Backend>>,
        volatile: Vec<Arc<dyn Backend>>,
    ) -> Self {
        Self {
            state_dir: state_dir.to_owned(),
            persistent,
            volatile,
            last_hint: Mutex::new(None),
        }
    }

    /// The directory for the state files and locks that belong to these secrets. If secrets are
    /// stored in memory, this directory is in memory too and is separate for each login UID.
    /// Administrators who share the root account then do not share locks or login records.
    pub fn metadata_dir(&self) -> PathBuf {
        let is_in_memory = self
            .volatile
            .first()
            .is_some_and(|backend| backend.name() == MEMORY);
        if is_in_memory && let Some(tmpfs_dir) = fallback_for(&self.state_dir, true) {
            return tmpfs_dir;
        }

        self.state_dir.clone()
    }

    /// Returns whether this error's hint was the last one shown, and records it as shown.
    pub(crate) fn check_hint_shown(&self, error: &StoreError) -> bool {
        let mut last_hint = self
            .last_hint
            .lock()
            .unwrap_or_else(PoisonError::into_inner);

        let hint = error.hint();
        last_hint.replace(hint.clone()) == Some(hint)
    }

    /// Fails if an earlier call skipped the desktop keyring because it did not start. That keyring
    /// may hold sessions.
    pub fn check_keyring_started(&self) -> Result<(), StoreError> {
        let keyring = self.persistent.as_ref();
        keyring.map_or(Ok(()), |keyring| keyring.check_started())
    }

    /// Whether an earlier call skipped the desktop keyring because it found no session bus.
    pub(crate) fn has_found_no_bus(&self) -> bool {
        let keyring = self.persistent.as_ref();
        keyring.is_some_and(|keyring| keyring.has_found_no_bus())
    }

    /// Makes the next call try a Secret Service that has timed out, instead of failing at once.
    pub(crate) fn forget_timeout(&self) {
        if let Some(keyring) = &self.persistent {
            keyring.forget_timeout();
        }
    }

    /// Gives a Secret Service that has timed out more time, and returns whether it then responded.
    /// Without an earlier timeout, this makes no call and returns false. On macOS, a timeout means
    /// an unanswered dialog, which must not be repeated.
    pub(crate) fn recovers_from_timeout(&self, entry: &Entry<'_>) -> bool {
        let keyring = self.persistent.as_ref();
        keyring.is_some_and(|keyring| keyring.recovers_from_timeout(&entry.key(&self.state_dir)))
    }

    pub fn load(&self, entry: &Entry<'_>) -> Result<Option<Zeroizing<Vec<u8>>>, StoreError> {
        Ok(self.find(entry)?.map(|stored| stored.secret))
    }

    /// Like [`Store::load`], but also returns the backend's name.
    ///
    /// Stops at the first backend that has the entry.
    pub fn find(&self, entry: &Entry<'_>) -> Result<Option<StoredSecret>, StoreError> {
        self.read_backends(entry).next().transpose()
    }

    /// Returns an entry's secrets from all backends. A user who logged in both on the desktop and
    /// over SSH has two sessions.
    pub fn all(&self, entry: &Entry<'_>) -> Result<Vec<StoredSecret>, StoreError> {
        let mut secrets = Vec::new();
        for result in self.read_backends(entry) {
            match result {
                Ok(stored) => secrets.push(stored),
                Err(error) if secrets.is_empty() => return Err(error),
                Err(error) => {
                    tracing::warn!(%error, "failed to read the secret from another backend")
                }
            }
        }

        Ok(secrets)
    }

    fn read_backends(
        &self,
        entry: &Entry<'_>,
    ) -> impl Iterator<Item = Result<StoredSecret, StoreError>> {
        let key = entry.key(&self.state_dir);

        self.backends(entry)
            .filter_map(move |(backend, falls_back)| match backend.get(&key) {
                Ok(secret) => Some(Ok(StoredSecret {
                    secret: secret?,
                    backend: backend.name(),
                })),
                Err(error) if falls_back(&error) => {
                    tracing::debug!(%error, "looking for the secret in the next backend");
                    None
                }
                Err(error) => Some(Err(error)),
            })
    }

    /// Stores a secret, replacing any previous one. The kernel keyring deletes it after
    /// `expires_in`.
    pub fn save(
        &self,
        entry: &Entry<'_>,
        secret: &[u8],
        expires_in: Option<Duration>,
    ) -> Result<(), StoreError> {
        self.save_in(self.backends(entry), entry, secret, expires_in)
    }

    fn save_in<'a>(
        &self,
        backends: impl Iterator<Item = (&'a dyn Backend, FallbackRule)>,
        entry: &Entry<'_>,
        secret: &[u8],
        expires_in: Option<Duration>,
    ) -> Result<(), StoreError> {
        let key = entry.key(&self.state_dir);
        let attributes = Attributes {
            label: entry.label(),
            expires_in,
        };

        let (writable, others): (Vec<_>, Vec<_>) =
            backends.partition(|(backend, _)| backend.accepts(&key, secret));
        let mut backends = writable.into_iter();

        let mut previous_error = None;
        loop {
            let Some((backend, falls_back)) = backends.next() else {
                return Err(previous_error.expect("at least one backend was tried"));
            };
            match backend.set(&key, secret, &attributes) {
                Ok(()) => break,
                Err(error) if falls_back(&error) => {
                    // Delete any stale secret in this backend, because it would shadow the new
                    // secret in the fallback.
                    let _ = backend.delete(&key);
                    tracing::debug!(%error, "storing the secret in the next backend");
                    previous_error = Some(error);
                }
                // If this backend is unavailable, report the previous backend's error instead,
                // because its hint is more useful.
                Err(error) if error.is_unavailable() => return Err(previous_error.unwrap_or(error)),
                Err(error) => return Err(error),
            }
        }

        // Delete the session from the remaining backends. A shell without a desktop would otherwise
        // find an older session there, whose refresh token may already have been used.
        if matches!(entry, Entry::Session { .. }) {
            for (backend, _) in backends.chain(others) {
                let _ = backend.delete(&key);
            }
        }
        Ok(())
    }

    /// Deletes an entry from all backends and returns whether it existed. Fails if no session was
    /// found and the desktop keyring, which may hold it, is unreachable.
    pub fn delete(&self, entry: &Entry<'_>) -> Result<bool, StoreError> {
        let key = entry.key(&self.state_dir);
        let has_volatile_backend = !self.volatile.is_empty();

        let mut was_deleted = false;
        let mut skipped_error = None;
        let mut failure = None;
        for (backend, falls_back) in self.backends(entry) {
            match backend.delete(&key) {
                Ok(existed) => was_deleted |= existed,
                Err(error)
                    if falls_back(&error) || (error.is_unavailable() && has_volatile_backend) =>
                {
                    skipped_error = Some(error)
                }
                Err(error) => failure = Some(error),
            }
        }
        if let Some(error) = failure {
            return Err(error);
        }

        // The session may still be in a backend that was skipped.
        let is_session = matches!(entry, Entry::Session { .. });
        match skipped_error {
            Some(error) if is_session && !was_deleted => Err(error),
            _ => Ok(was_deleted),
        }
    }

    /// Deletes the secrets that killed processes were writing. They belong to no entry, so
    /// [`Store::delete`] does not find them.
    pub fn delete_unfinished(&self) -> Result<(), StoreError> {
        let mut backends = self.persistent.iter().chain(&self.volatile);
        backends.try_for_each(|backend| backend.delete_unfinished())
    }

    /// Lists the sessions of this home directory.
    pub fn sessions(&self) -> Result<Vec<SessionName>, StoreError> {
        // `Entry::Probe` selects the same backends as a session.
        let keys = self.keys_beside(&Entry::Probe)?;
        let names = keys
            .iter()
            .filter_map(|key| entry::parse_session_name(key, &self.state_dir));

        let mut names: Vec<_> = names.collect();
        names.sort();
        names.dedup();
        Ok(names)
    }

    /// Deletes an issuer's credentials and host leases in all profiles.
    pub(crate) fn delete_issued_by(&self, issuer: &str) -> Result<(), StoreError> {
        let any_credential = Entry::Credential {
            issuer,
            profile: "",
        };

        for key in self.keys_beside(&any_credential)? {
            if let Some([url, profile, _]) = &entry::parse_parts(&key, entry::CREDENTIAL)
                && url == issuer
            {
                self.delete(&Entry::Credential { issuer, profile })?;
            }
            if let Some([url, profile, host]) = &entry::parse_parts(&key, entry::HOST_LEASE)
                && url == issuer
            {
                self.delete(&Entry::HostLease {
                    issuer,
                    profile,
                    host,
                })?;
            }
        }

        Ok(())
    }

    /// Reads the tokens that `ssh` obtained from these issuers, for all hosts.
    pub(crate) fn load_host_leases(
        &self,
        issuers: &[&str],
        profile: &str,
    ) -> Result<Vec<Secret>, StoreError> {
        let mut leases = Vec::new();
        self.for_each_host_lease(issuers, profile, |entry| {
            leases.extend(self.load(entry)?);
            Ok(())
        })?;
        Ok(leases)
    }

    /// Deletes the tokens that `ssh` obtained from these issuers, for all hosts.
    pub fn delete_host_leases(&self, issuers: &[&str], profile: &str) -> Result<(), StoreError> {
        self.for_each_host_lease(issuers, profile, |entry| self.delete(entry).map(drop))
    }

    fn for_each_host_lease(
        &self,
        issuers: &[&str],
        profile: &str,
        mut visit: impl FnMut(&Entry<'_>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let any_lease = Entry::HostLease {
            issuer: "",
            profile,
            host: "",
        };

        for key in self.keys_beside(&any_lease)? {
            if let Some([issuer, _, host]) = &entry::parse_parts(&key, entry::HOST_LEASE)
                && issuers.contains(&issuer.as_str())
            {
                visit(&Entry::HostLease {
                    issuer,
                    profile,
                    host,
                })?;
            }
        }

        Ok(())
    }

    /// The names of all secrets in the backends that may hold `entry`.
    fn keys_beside(&self, entry: &Entry<'_>) -> Result<Vec<String>, StoreError> {
        let mut all = Vec::new();
        for (backend, falls_back) in self.backends(entry) {
            match backend.keys() {
                Err(error) if falls_back(&error) => {}
                keys => all.extend(keys?),
            }
        }

        Ok(all)
    }

    /// The backends for an entry, in order of preference. Each comes with a predicate for the
    /// errors that allow falling back to the next.
    fn backends(&self, entry: &Entry<'_>) -> impl Iterator<Item = (&dyn Backend, FallbackRule)> {
        // Do not fall back from a desktop keyring that is unresponsive or has the session locked
        // away: it is usable again once it recovers.
        let persistent = self
            .persistent
            .iter()
            .map(|backend| (&**backend, StoreError::is_unavailable as FallbackRule));
        let volatile = self
            .volatile
            .iter()
            .map(|backend| (&**backend, StoreError::allows_fallback as FallbackRule));

        let mut backends: Vec<_> = match entry {
            // Keep credentials out of the desktop keyring. Every kubectl process reads one, and
            // hundreds at once would overload it.
            Entry::Credential { .. } | Entry::HostLease { .. } if !self.volatile.is_empty() => {
                volatile.collect()
            }
            // Prefer the volatile backends, because break-glass keys expire within an hour.
            // Credentials get here only if there are none.
            Entry::Credential { .. } | Entry::HostLease { .. } | Entry::BreakGlass { .. } => {
                volatile.chain(persistent).collect()
            }
            Entry::Session { .. } | Entry::Probe => persistent.chain(volatile).collect(),
        };

        let (_, last_falls_back) = backends.last_mut().expect("a store has a backend");
        *last_falls_back = |_| false;
        backends.into_iter()
    }
}

/// Returns the desktop keyring and the volatile backends. Encrypted files in memory hold whatever
/// does not fit in the kernel keyring, or everything if that keyring may not be used. These files
/// are on a tmpfs, and their key is in the state directory if that is writable.
#[cfg(target_os = "linux")]
fn keyrings(
    dir: &Path,
    kernel_allowed: Option<bool>,
    timeout: Duration,
) -> Result<Keyrings, StoreError> {
    let desktop = secret_service::DesktopKeyring::new(timeout);
    let is_root = rustix::process::getuid().is_root();

    let [untagged_memory, memory] = shared(dir, memory::InMemory);
    let volatile = if kernel_allowed.unwrap_or(!is_root) && kernel::is_usable() {
        let [untagged_kernel, kernel] = shared(dir, kernel::UserKeyring);
        vec![untagged_kernel, untagged_memory, kernel, memory]
    } else {
        vec![untagged_memory, memory]
    };

    Ok((Arc::new(desktop), volatile))
}
#[cfg(not(target_os = "linux"))]
use native::keyrings;

/// This home's two views of a backend that other homes may share. The untagged one must come first,
/// so that a session of an earlier release stays where it is.
fn shared(dir: &Path, backend: impl Backend + Clone + 'static) -> [Arc<dyn Backend>; 2] {
    let untagged = untagged::Untagged {
        backend: backend.clone(),
        keys: encryption_key::KeySource::in_home(dir),
    };
    let tagged = tagged::Tagged {
        backend,
        keys: encryption_key::KeySource::in_home(dir),
    };
    [Arc::new(untagged), Arc::new(tagged)]
}

/// The desktop keyring, and the volatile backends in order of preference.
type Keyrings = (Arc<dyn Backend>, Vec<Arc<dyn Backend>>);

#[cfg(test)]
mod tests;
