//! The desktop keyring: the Secret Service on the session bus (gnome-keyring, KWallet).
//!
//! This module never opens an unlock dialog, so a keyring that needs one is an error. Secrets cross
//! D-Bus unencrypted. Encryption would cost 10 ms and protect nothing, because a process that can
//! monitor the bus can also request the secret.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fmt, thread};

use data_encoding::BASE64;
use dbus_secret_service::{
    EncryptionType, Error as ServiceError, Item, SearchItemsResult, SecretService,
};
use zeroize::Zeroizing;

use super::timeout::Timeout;
use super::{Attributes, Backend, KEYRING_TIMEOUT, SERVICE, Secret, StoreError};

const NAME: &str = "the Secret Service";
const USERNAME: &str = "username";
/// Marks a secret that [`encode`] has encoded.
const BASE64_PREFIX: &[u8] = b"base64:";

/// Whether a call has waited in vain for the keyring to start. One process may open several stores,
/// and only the first should wait.
static HAS_FAILED_TO_START: AtomicBool = AtomicBool::new(false);

/// Items of the default collection, found by the attributes `service` and `username`.
#[derive(Debug)]
pub(super) struct DesktopKeyring {
    timeout: Timeout,
    connection: Connection,
    has_found_no_bus: AtomicBool,
}

impl DesktopKeyring {
    /// No call takes longer than `limit`.
    pub(super) fn new(limit: Duration) -> Self {
        Self {
            timeout: Timeout::new(limit),
            connection: Connection::default(),
            has_found_no_bus: AtomicBool::new(false),
        }
    }

    /// Runs `operation` on the keyring with the item's attributes, subject to the timeout.
    fn run<T: Send + 'static>(
        &self,
        key: &str,
        operation: impl Fn(&SecretService, HashMap<&str, &str>) -> Result<T, ServiceError>
        + Send
        + 'static,
    ) -> Result<T, StoreError> {
        let key = key.to_owned();
        let connection = self.connection.clone();
        let result = self.timeout.run(move || {
            connection.run(|keyring| {
                let attributes = HashMap::from([("service", SERVICE), (USERNAME, key.as_str())]);
                operation(keyring, attributes)
            })
        });

        if matches!(result, Err(StoreError::NoBus)) {
            self.has_found_no_bus.store(true, Ordering::Relaxed);
        }
        result
    }
}

impl Backend for DesktopKeyring {
    fn name(&self) -> &'static str {
        NAME
    }

    fn get(&self, key: &str) -> Result<Option<Secret>, StoreError> {
        self.run(key, |keyring, attributes| {
            let found = search(keyring, attributes)?;
            match newest(&found.unlocked)? {
                Some(item) => Ok(decode(Zeroizing::new(item.get_secret()?))),
                None if found.locked.is_empty() => Ok(None),
                None => Err(ServiceError::Locked),
            }
        })
    }

    fn set(&self, key: &str, secret: &[u8], metadata: &Attributes) -> Result<(), StoreError> {
        let secret = encode(secret);
        let label = metadata.label.clone();

        self.run(key, move |keyring, attributes| {
            let collection = keyring.get_default_collection()?;
            if collection.is_locked()? && collection.unlock().is_err() {
                // Another backend may take the secret, unless an older version of it here would
                // shadow the new one after an unlock.
                let found = keyring.search_items(attributes)?;
                let is_new = found.locked.is_empty() && found.unlocked.is_empty();
                return Err(if is_new {
                    ServiceError::NoResult
                } else {
                    ServiceError::Locked
                });
            }

            let created =
                collection.create_item(&label, attributes.clone(), &secret, true, "text/plain")?;

            // Delete duplicates of the item in any collection. `get` returns the most recently
            // modified item, so it could otherwise return a stale duplicate later.
            let found = keyring.search_items(attributes)?.unlocked;
            for duplicate in found.iter().filter(|item| item.path != created.path) {
                if let Err(error) = duplicate.delete() {
                    tracing::debug!(%error, "failed to delete a duplicate keyring item");
                }
            }
            Ok(())
        })
    }

    fn delete(&self, key: &str) -> Result<bool, StoreError> {
        self.run(key, |keyring, attributes| {
            let found = search(keyring, attributes)?;
            if !found.locked.is_empty() {
                return Err(ServiceError::Locked);
            }

            found.unlocked.iter().try_for_each(Item::delete)?;
            Ok(!found.unlocked.is_empty())
        })
    }

    fn keys(&self) -> Result<Vec<String>, StoreError> {
        let connection = self.connection.clone();
        self.timeout.run(move || {
            connection.run(|keyring| {
                let found = keyring.search_items(HashMap::from([("service", SERVICE)]))?;
                let mut keys = Vec::new();
                for item in found.unlocked.iter().chain(&found.locked) {
                    keys.extend(item.get_attributes()?.remove(USERNAME));
                }
                Ok(keys)
            })
        })
    }

    fn check_started(&self) -> Result<(), StoreError> {
        if HAS_FAILED_TO_START.load(Ordering::Relaxed) {
            return Err(StoreError::NotStarted);
        }
        Ok(())
    }

    fn has_found_no_bus(&self) -> bool {
        self.has_found_no_bus.load(Ordering::Relaxed)
    }

    fn forget_timeout(&self) {
        self.timeout.forget_failure();
    }

    fn recovers_from_timeout(&self, key: &str) -> bool {
        const RETRIES: usize = 2;

        (0..RETRIES).any(|_| {
            let was_slow = self.timeout.forget_failure();
            let was_starting = HAS_FAILED_TO_START.swap(false, Ordering::Relaxed);
            (was_slow || was_starting) && self.get(key).is_ok()
        })
    }
}

/// Finds items, and unlocks them if that needs no dialog. A keyring without a password starts
/// locked too.
fn search<'a>(
    keyring: &'a SecretService,
    attributes: HashMap<&str, &str>,
) -> Result<SearchItemsResult<Item<'a>>, ServiceError> {
    let found = keyring.search_items(attributes.clone())?;
    let locked: Vec<_> = found.locked.iter().collect();
    if !locked.is_empty() && keyring.unlock_all(&locked).is_ok() {
        return keyring.search_items(attributes);
    }
    Ok(found)
}

/// Encodes a secret so that no keyring alters it. Without a password, gnome-keyring writes secrets
/// to a text file as they are, but unescapes them when it reads the file. A line break even makes
/// it discard the file, with all other programs' secrets. KWallet stores only UTF-8.
fn encode(secret: &[u8]) -> Secret {
    let encoded = Zeroizing::new(BASE64.encode(secret));
    Zeroizing::new([BASE64_PREFIX, encoded.as_bytes()].concat())
}

fn decode(stored: Secret) -> Option<Secret> {
    match stored.strip_prefix(BASE64_PREFIX) {
        Some(encoded) => BASE64.decode(encoded).ok().map(Zeroizing::new),
        // A stored session may lack the encoding. It is one line of JSON, so a line break in it is
        // a `\n` that gnome-keyring unescaped.
        None if stored.starts_with(b"{") => {
            let lines: Vec<_> = stored.split(|byte| *byte == b'\n').collect();
            Some(Zeroizing::new(lines.join(br"\n".as_slice())))
        }
        None => Some(stored),
    }
}

/// Returns the most recently modified item. There are several only if the user copied one into
/// another collection.
fn newest<'a, 'b>(items: &'a [Item<'b>]) -> Result<Option<&'a Item<'b>>, ServiceError> {
    let mut items_by_date = Vec::new();
    for item in items {
        // With a single item, skip the round trip for its date.
        let modified = if items.len() > 1 {
            item.get_modified()?
        } else {
            0
        };
        items_by_date.push((Reverse(modified), item));
    }

    items_by_date.sort_by_key(|(modified, _)| *modified);
    Ok(items_by_date.first().map(|(_, item)| *item))
}

/// The connection of the last call, if that succeeded. A call takes it out, so that one that hangs
/// does not block the next.
#[derive(Clone, Default)]
struct Connection(Arc<Mutex<Option<SecretService>>>);

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").finish_non_exhaustive()
    }
}

impl Connection {
    fn idle(&self) -> MutexGuard<'_, Option<SecretService>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `operation`, and tells a keyring that has not started from one that is slow.
    fn run<T>(
        &self,
        operation: impl Fn(&SecretService) -> Result<T, ServiceError>,
    ) -> Result<T, StoreError> {
        if HAS_FAILED_TO_START.load(Ordering::Relaxed) && is_absent_from_bus() {
            return Err(StoreError::NotStarted);
        }

        match self.run_with_retry(operation) {
            Err(StoreError::Timeout { .. }) if is_absent_from_bus() => {
                HAS_FAILED_TO_START.store(true, Ordering::Relaxed);
                Err(StoreError::NotStarted)
            }
            result => result,
        }
    }

    /// Runs `operation`, retrying once on a new connection if the keyring may have exited. When
    /// several clients open sessions concurrently, gnome-keyring crashes once in ten thousand calls
    /// and is then restarted.
    fn run_with_retry<T>(
        &self,
        operation: impl Fn(&SecretService) -> Result<T, ServiceError>,
    ) -> Result<T, StoreError> {
        const RESTART_DELAY: Duration = Duration::from_millis(300);
        // A zero prompt timeout stops dbus-secret-service from prompting, which would print to
        // stdout.
        let connect = || SecretService::connect_with_max_prompt_timeout(EncryptionType::Plain, 0);
        let try_once = || {
            let idle = self.idle().take();
            let keyring = idle.map_or_else(connect, Ok)?;
            operation(&keyring).inspect(|_| *self.idle() = Some(keyring))
        };

        let is_reused = self.idle().is_some();
        match try_once().map_err(|error| StoreError::from(&error)) {
            Err(StoreError::Disconnected) => {}
            // Without a usable collection, every write fails like this, and must not be delayed.
            Err(error @ StoreError::NoCollection) => return Err(error),
            // After a restart of the bus or the keyring, an old connection can fail in many ways.
            Err(_) if is_reused => {}
            result => return result,
        }

        #[expect(
            clippy::disallowed_methods,
            reason = "nothing announces that the restarted keyring is ready"
        )]
        thread::sleep(RESTART_DELAY);
        try_once().map_err(|error| match StoreError::from(&error) {
            // Report a timeout: dbus-secret-service waits two seconds for a reply, and there were
            // two attempts.
            StoreError::Disconnected => StoreError::Timeout {
                after: Duration::from_secs(4),
            },
            other => other,
        })
    }
}

/// Whether the bus confirms that no Secret Service is running. This does not launch one.
fn is_absent_from_bus() -> bool {
    const BUS: &str = "org.freedesktop.DBus";

    let has_owner = dbus::blocking::Connection::new_session().and_then(|connection| {
        let bus = connection.with_proxy(BUS, "/org/freedesktop/DBus", KEYRING_TIMEOUT);
        bus.method_call(BUS, "NameHasOwner", ("org.freedesktop.secrets",))
    });
    matches!(has_owner, Ok((false,)))
}

impl From<&ServiceError> for StoreError {
    fn from(error: &ServiceError) -> Self {
        match error {
            ServiceError::Locked => Self::Locked,
            // `set` and `delete` first check that the keyring is unlocked, so this prompt asks the
            // user to confirm the change.
            ServiceError::Prompt => Self::NeedsPrompt,
            ServiceError::NoResult => Self::NoCollection,
            ServiceError::Unavailable => Self::NoService,
            ServiceError::Dbus(error) => {
                from_dbus_name(error.name().unwrap_or_default(), || error.to_string())
            }
            other => store_error(other.to_string()),
        }
    }
}

fn store_error(reason: String) -> StoreError {
    StoreError::Failed {
        store: NAME,
        reason,
    }
}

fn from_dbus_name(name: &str, message: impl FnOnce() -> String) -> StoreError {
    let (prefix, name) = name.rsplit_once('.').unwrap_or(("", name));
    match (prefix, name) {
        ("org.freedesktop.Secret.Error", "IsLocked") => StoreError::Locked,
        // The keyring may have exited: the item or the Secret Service session has disappeared since
        // the last call, or there was no reply within two seconds.
        ("org.freedesktop.Secret.Error", "NoSession" | "NoSuchObject")
        | (
            "org.freedesktop.DBus.Error",
            "UnknownObject" | "UnknownMethod" | "NoReply" | "Timeout" | "TimedOut",
        ) => StoreError::Disconnected,
        // libdbus also returns one of these errors if no bus address is set and there is no display
        // for which to autolaunch a bus.
        (
            "org.freedesktop.DBus.Error",
            "NotSupported" | "NoServer" | "FileNotFound" | "BadAddress" | "Disconnected"
            | "IOError",
        ) => StoreError::NoBus,
        ("org.freedesktop.DBus.Error", "ServiceUnknown" | "NameHasNoOwner")
        | ("org.freedesktop.DBus.Error.Spawn", _) => StoreError::NoService,
        ("org.freedesktop.DBus.Error", "AccessDenied" | "AuthFailed") => {
            StoreError::Denied { store: NAME }
        }
        _ => store_error(message()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodes_whatever_a_keyring_could_alter() {
        let secrets: [&[u8]; 7] = [
            br#"{"idpCa":"line\nline","cannotRefresh":"\"quoted\""}"#,
            b"-----BEGIN PRIVATE KEY-----\nAAAA\n",
            b" leading space",
            b"\0\xff",
            "é".as_bytes(),
            b"base64:AAAA",
            b"",
        ];
        for secret in secrets {
            let encoded = encode(secret);
            assert!(encoded.iter().all(u8::is_ascii_graphic) && !encoded.contains(&b'\\'));
            assert_eq!(*decode(encoded).unwrap(), secret);
        }
    }

    #[test]
    fn reads_secrets_that_are_not_encoded() {
        let read = |stored: &str| {
            String::from_utf8(decode(Zeroizing::new(stored.into())).unwrap().to_vec())
        };
        let session = r#"{"version":1,"idpCa":"line\nline\n"}"#;
        assert_eq!(read(session).unwrap(), session);
        assert_eq!(read(&session.replace(r"\n", "\n")).unwrap(), session);
        let key = "-----BEGIN PRIVATE KEY-----\nAAAA\n";
        assert_eq!(read(key).unwrap(), key);
    }

    #[test]
    fn reads_stored_base64_entry() {
        let stored =
            b"base64:eyJ2ZXJzaW9uIjoxLCJzdWJqZWN0IjoiWm/DqyA/Pz8+Pj4iLCJpZHBDYSI6ImxpbmVcbmxpbmVcbiJ9";
        let session = r#"{"version":1,"subject":"Zoë ???>>>","idpCa":"line\nline\n"}"#.as_bytes();
        assert_eq!(*decode(Zeroizing::new(stored.into())).unwrap(), session);
        assert_eq!(
            *encode(session),
            stored,
            "that release reads today's entries"
        );
    }

    #[test]
    fn maps_dbus_errors() {
        for (name, expected) in [
            ("org.freedesktop.Secret.Error.IsLocked", StoreError::Locked),
            (
                "org.freedesktop.Secret.Error.NoSession",
                StoreError::Disconnected,
            ),
            ("org.freedesktop.DBus.Error.NotSupported", StoreError::NoBus),
            ("org.freedesktop.DBus.Error.FileNotFound", StoreError::NoBus),
            (
                "org.freedesktop.DBus.Error.ServiceUnknown",
                StoreError::NoService,
            ),
            (
                "org.freedesktop.DBus.Error.Spawn.ChildExited",
                StoreError::NoService,
            ),
            (
                "org.freedesktop.DBus.Error.NoReply",
                StoreError::Disconnected,
            ),
            (
                "org.freedesktop.DBus.Error.AccessDenied",
                StoreError::Denied { store: NAME },
            ),
            (
                "org.freedesktop.DBus.Error.LimitsExceeded",
                store_error("message".into()),
            ),
            ("", store_error("message".into())),
        ] {
            assert_eq!(
                from_dbus_name(name, || "message".into()),
                expected,
                "{name}"
            );
        }
        assert_eq!(
            StoreError::from(&ServiceError::Prompt),
            StoreError::NeedsPrompt
        );
    }
}
