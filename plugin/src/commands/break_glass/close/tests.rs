use std::fs;
use std::sync::Arc;

use gatepass_break_glass::kit::Hash;
use gatepass_client::config::settings::{ConfigFile, Settings};
use gatepass_client::os::paths::Paths;
use gatepass_client::store::{Store, StoreKind};
use gatepass_client::testing::fixtures::FixedClock;
use time::{Duration, OffsetDateTime};

use super::*;
use crate::break_glass::session::State;
use crate::break_glass::session::tests::{
    NOW, certificate_and_key, open_session, paths_and_stores, session_for, test_kit_hash,
};
use crate::break_glass::terminal::CeremonyTerminal;

struct Machine {
    _dir: tempfile::TempDir,
    paths: Paths,
    sessions: EmergencySessionStore,
    store: Store,
}

impl Machine {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (paths, sessions, store) = paths_and_stores(dir.path());
        Self {
            _dir: dir,
            paths,
            sessions,
            store,
        }
    }

    fn open(&self, kit_hash: Hash) -> EmergencySession {
        let (certificate, key) = certificate_and_key(NOW);
        let mut session = session_for(&certificate);
        session.kit_hash = kit_hash;
        open_session(&self.sessions, &self.store, &session, &key)
    }

    fn close(&self, now: OffsetDateTime) -> Result<(), BreakGlassError> {
        let settings = Settings {
            file: ConfigFile {
                store: StoreKind::File,
                ..ConfigFile::default()
            },
            ..Settings::default()
        };
        let ctx = BreakGlassContext {
            settings,
            env: &gatepass_client::config::settings::Environment::default(),
            paths: &self.paths,
            clock: &FixedClock(now),
            terminal: Arc::new(CeremonyTerminal::stdio(None)),
            user: None,
        };
        close(&ctx)
    }

    fn has_key(&self, session: &EmergencySession) -> bool {
        self.sessions.load_key(session, Ok(&self.store)).is_ok()
    }
}

#[test]
fn closes_session_despite_unwritable_log() {
    let machine = Machine::new();
    let session = machine.open(test_kit_hash('a'));
    fs::create_dir(machine.paths.break_glass_dir().join("log.jsonl")).unwrap();
    machine.close(NOW).unwrap();
    assert!(machine.sessions.list(NOW).is_empty() && !machine.has_key(&session));
}

#[test]
fn closes_session_after_clock_is_set_back() {
    let machine = Machine::new();
    let session = machine.open(test_kit_hash('a'));
    let before_opening = NOW - Duration::hours(5);
    assert_eq!(session.state(before_opening), State::ClockSetBack);
    machine.close(before_opening).unwrap();
    assert!(machine.sessions.list(NOW).is_empty() && !machine.has_key(&session));
    let error = machine.close(before_opening).unwrap_err();
    assert!(matches!(error, BreakGlassError::NoSession), "{error}");
}

#[test]
fn continues_after_key_deletion_fails() {
    let machine = Machine::new();
    let first = machine.open(test_kit_hash('a'));
    // Replace the key file with a directory, so that deleting it fails.
    let secrets = fs::read_dir(machine.paths.state_dir().join("secrets")).unwrap();
    let [key_file] = &secrets
        .flatten()
        .map(|file| file.path())
        .collect::<Vec<_>>()[..]
    else {
        panic!("expected exactly one key file");
    };
    fs::remove_file(key_file).unwrap();
    fs::create_dir(key_file).unwrap();
    let second = machine.open(test_kit_hash('b'));
    let error = machine.close(NOW).unwrap_err();
    assert!(matches!(error, BreakGlassError::NotClosed), "{error}");
    assert!(machine.sessions.list(NOW).is_empty() && !machine.has_key(&second));

    // A key that cannot be read cannot revoke its certificate either.
    let key = machine.sessions.load_key(&first, Ok(&machine.store));
    let error = NotStored::Key(key.map(drop).unwrap_err());
    let message = revocation::warn_of_all(&first, &error).remove(0);
    assert!(
        message.ends_with(&format!("--credential-id {}", first.credential_id)),
        "{message}"
    );
}
