//! Storage for emergency sessions and their keys.

use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use std::{fs, io};

use gatepass_client::os::files::write_atomically;
use gatepass_client::os::paths::{Paths, create_private_dir};
use gatepass_client::store::{Entry, Store, StoreError};
use gatepass_client::text::escape;
use time::OffsetDateTime;
use zeroize::Zeroizing;

use super::{EmergencySession, EmergencySessionError, MAX_LIFETIME, State, VERSION};
use crate::break_glass::files::read_regular;

/// The emergency sessions of one home directory. Each has its own file, so removing one session
/// cannot affect another.
pub struct EmergencySessionStore {
    pub(super) dir: PathBuf,
    /// Holds the keys that the user chose to store in a file.
    file_store: Store,
}

/// The stored sessions, grouped by state.
#[derive(Debug, Default, PartialEq)]
pub struct EmergencySessions {
    /// Newest first, because the sessions of a fleet can overlap, and a new one may replace a
    /// revoked one.
    pub open: Vec<EmergencySession>,
    /// Expired sessions, which the caller should remove.
    pub expired: Vec<EmergencySession>,
    /// Sessions whose state is unknown because the clock shows a time before they were opened. Each
    /// has an entry in `warnings`.
    pub opened_in_future: Vec<EmergencySession>,
    /// Messages for the user about sessions that cannot be used.
    pub warnings: Vec<String>,
}

#[cfg(test)]
impl EmergencySessions {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

const MAX_FILE_SIZE: u64 = 256 * 1024;

impl EmergencySessionStore {
    /// Does not access the file system.
    pub fn new(paths: &Paths) -> Self {
        Self {
            dir: paths.break_glass_dir(),
            file_store: Store::files(paths.state_dir()),
        }
    }

    /// Opens a session by saving it, and saves its key (PKCS#8, PEM) in `store`. A failure leaves
    /// nothing behind, so the call can be retried.
    pub fn open(
        &self,
        session: &EmergencySession,
        key: &str,
        store: Result<&Store, &StoreError>,
    ) -> Result<(), EmergencySessionError> {
        create_private_dir(&self.dir)?;
        let path = self.path(session);

        // Write the session before its key, so that a killed process leaves no orphaned key.
        self.write(session)?;

        let lifetime = MAX_LIFETIME.unsigned_abs();
        let saved = store
            .map_err(Clone::clone)
            .and_then(|store| store.save(&key_entry(session), key.as_bytes(), Some(lifetime)));
        saved.map_err(|error| {
            // If the file cannot be deleted, the session remains without a key, and kubectl does
            // not use it.
            let _ = fs::remove_file(&path);
            EmergencySessionError::KeyNotSaved(error)
        })
    }

    /// Saves a change to a session, unless it has been closed meanwhile.
    pub fn update(&self, session: &EmergencySession) -> Result<(), EmergencySessionError> {
        if !self.path(session).exists() {
            return Ok(());
        }
        self.write(session)
    }

    fn write(&self, session: &EmergencySession) -> Result<(), EmergencySessionError> {
        let path = self.path(session);
        let json =
            serde_json::to_vec_pretty(session).expect("an emergency session serializes to JSON");
        write_atomically(&path, &json)
            .map_err(|source| EmergencySessionError::File { path, source })
    }

    /// Lists all sessions. If no session was ever opened, this costs a single failed directory
    /// lookup.
    pub fn list(&self, now: OffsetDateTime) -> EmergencySessions {
        let mut sessions = EmergencySessions::default();
        let entries = match fs::read_dir(&self.dir) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return sessions,
            Err(error) => {
                sessions.warnings.push(format!(
                    "failed to list the emergency sessions in {}: {error}",
                    escape::path(&self.dir)
                ));
                return sessions;
            }
        };

        let mut paths: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
        paths.sort();
        for path in paths.iter().filter(|path| is_session_file(path)) {
            let escaped_path = escape::path(path);
            let session = match self.read(path) {
                Ok(session) => session,
                Err(error) => {
                    let warning =
                        format!("failed to read the emergency session {escaped_path}: {error}");
                    sessions.warnings.push(warning);
                    continue;
                }
            };
            match session.state(now) {
                State::Open(_) => sessions.open.push(session),
                State::Expired => sessions.expired.push(session),
                State::ClockSetBack => {
                    sessions.warnings.push(format!(
                        "ignoring the emergency session {escaped_path}, because this machine's \
                         clock was set back to before the session was opened; correct the clock, \
                         or close the session: kubectl gatepass break-glass close"
                    ));
                    sessions.opened_in_future.push(session);
                }
            }
        }

        sessions.open.sort_by_key(|session| Reverse(session.opened));
        sessions
    }

    fn read(&self, path: &Path) -> io::Result<EmergencySession> {
        let session = serde_json::from_slice(&read_regular(path, MAX_FILE_SIZE)?).ok();
        let is_valid =
            |session: &EmergencySession| session.version == VERSION && self.path(session) == path;
        session.filter(is_valid).ok_or_else(|| {
            io::Error::other(
                "it is corrupted or comes from a different version of the plugin, and was ignored; \
                 if this persists, delete the file",
            )
        })
    }

    /// Loads a session's private key (PEM).
    pub fn load_key(
        &self,
        session: &EmergencySession,
        store: Result<&Store, &StoreError>,
    ) -> Result<Zeroizing<String>, EmergencySessionError> {
        let load = |store: &Store| store.load(&key_entry(session));
        let bytes = match load(&self.file_store) {
            Ok(Some(key)) => Some(key),
            _ => store
                .map_err(Clone::clone)
                .and_then(load)
                .map_err(EmergencySessionError::KeyNotRead)?,
        };
        let pem =
            bytes.and_then(|bytes| Some(Zeroizing::new(str::from_utf8(&bytes).ok()?.to_owned())));
        // A key that does not match the certificate would only make kubectl fail.
        pem.filter(|pem| session.matches_key(pem))
            .ok_or(EmergencySessionError::KeyMissing)
    }

    /// Removes a session and its key. The session is removed even if the key cannot be deleted.
    pub fn close(
        &self,
        session: &EmergencySession,
        store: Result<&Store, &StoreError>,
    ) -> Result<(), EmergencySessionError> {
        let delete = |store: &Store| store.delete(&key_entry(session));
        // Delete the key file first, because an unresponsive keyring blocks for seconds and the
        // user may press Ctrl-C during that time.
        let file_deletion = delete(&self.file_store);

        // The keyring may also have the key, if an earlier write to it timed out but completed
        // later.
        let keyring_deletion = store.map_err(Clone::clone).and_then(delete);
        let key_deletion = match file_deletion {
            Ok(true) => Ok(true),
            other => keyring_deletion.and(other),
        };

        let path = self.path(session);
        if let Err(source) = fs::remove_file(&path)
            && source.kind() != io::ErrorKind::NotFound
        {
            return Err(EmergencySessionError::File { path, source });
        }
        key_deletion
            .map(drop)
            .map_err(EmergencySessionError::KeyNotDeleted)
    }

    fn path(&self, session: &EmergencySession) -> PathBuf {
        let hash = session.credential_id.rsplit('=').next().unwrap_or_default();
        let name: String = hash
            .chars()
            .filter(char::is_ascii_alphanumeric)
            .take(26)
            .collect();
        self.dir.join(format!("{FILE_PREFIX}{name}{FILE_SUFFIX}"))
    }
}

const FILE_PREFIX: &str = "window-";
const FILE_SUFFIX: &str = ".json";

fn is_session_file(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str());
    name.is_some_and(|name| name.starts_with(FILE_PREFIX) && name.ends_with(FILE_SUFFIX))
}

fn key_entry(session: &EmergencySession) -> Entry<'_> {
    Entry::BreakGlass {
        credential: &session.credential_id,
    }
}
