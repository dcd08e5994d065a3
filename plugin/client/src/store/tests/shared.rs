//! Home directories with the same path that share one kernel keyring.

use std::path::Path;
use std::sync::Arc;

use data_encoding::HEXLOWER;
use gatepass_api::Token;

use super::{BREAK_GLASS_KEY, CREDENTIAL, FakeBackend, SESSION, load};
use crate::os::clock::from_unix;
use crate::session::Session;
use crate::store::encryption_key::{KEY_ENTRY, KeySource};
use crate::store::tagged::Tagged;
use crate::store::untagged::Untagged;
use crate::store::{Attributes, Backend, Entry, Store, StoreError};
use crate::testing::fixtures::test_session;

const STATE_DIR: &str = "/home/user/.local/state/gatepass";
const LEASE: Entry<'_> = Entry::HostLease {
    issuer: "https://issuer.example.com",
    profile: "",
    host: "bastion",
};

/// The encryption key of the samples. They contain a session that 0.8.0 wrote for a test login.
const SAMPLE_KEY: [u8; 32] = [7; 32];
/// The name under which 0.8.0 stored [`SESSION`], and the hexadecimal ciphertext.
const UNTAGGED_NAME: &str =
    "session:https%3A//idp.example.com:gatepass:work:/home/user/.local/state/gatepass";
const UNTAGGED_SAMPLE: &str = include_str!("shared/untagged-session.hex");
/// The same session as 0.9.0 stores it.
const TAGGED_NAME: &str = "session:https%3A//idp.example.com:gatepass:work:\
    /home/user/.local/state/gatepass@4bb06f8e4e3a7715";
const TAGGED_SAMPLE: &str = include_str!("shared/tagged-session.hex");

/// The places that hold a home's key: its own directory, and its container's memory.
#[derive(Default)]
struct Home {
    key_file: FakeBackend,
    memory: FakeBackend,
}

impl Home {
    fn with_sample_key() -> Self {
        let home = Self::default();
        put(&home.key_file, KEY_ENTRY, &SAMPLE_KEY);
        home
    }

    fn store(&self, kernel: &FakeBackend) -> Store {
        let keys = || KeySource {
            backends: vec![
                Box::new(self.key_file.clone()),
                Box::new(self.memory.clone()),
            ],
            lock_file: std::env::temp_dir().join("gatepass-test-key.lock"),
        };
        let untagged = Untagged {
            backend: kernel.clone(),
            keys: keys(),
        };
        let tagged = Tagged {
            backend: kernel.clone(),
            keys: keys(),
        };

        let volatile: Vec<Arc<dyn Backend>> = vec![Arc::new(untagged), Arc::new(tagged)];
        Store::with_backends(Path::new(STATE_DIR), None, volatile)
    }
}

fn put(backend: &FakeBackend, name: &str, value: &[u8]) {
    backend.set(name, value, &Attributes::default()).unwrap();
}

fn kernel_with(name: &str, sample: &str) -> FakeBackend {
    let kernel = FakeBackend::default();
    let ciphertext = HEXLOWER.decode(sample.trim().as_bytes()).unwrap();
    put(&kernel, name, &ciphertext);
    kernel
}

fn session(store: &Store) -> Session {
    let found = store.find_session(&SESSION).unwrap().unwrap();
    Session::read_ignoring_age(&found.secret).unwrap()
}

#[test]
fn homes_neither_read_nor_replace_each_others_entries() {
    let kernel = FakeBackend::default();
    let [alice, bob] = [(); 2].map(|()| Home::default().store(&kernel));

    for entry in [SESSION, CREDENTIAL, LEASE, BREAK_GLASS_KEY] {
        alice.save(&entry, b"of alice", None).unwrap();
        assert_eq!(load(&bob, &entry), None);
        assert_eq!(bob.sessions().unwrap(), []);

        bob.save(&entry, b"of bob", None).unwrap();
        assert_eq!(load(&bob, &entry).unwrap(), b"of bob");
        assert!(bob.delete(&entry).unwrap());
        assert_eq!(load(&alice, &entry).unwrap(), b"of alice");
    }

    assert_eq!(alice.sessions().unwrap().len(), 1);
    for stored in kernel.stored_secrets() {
        assert!(!stored.windows(5).any(|part| part == b"alice"));
    }
}

#[test]
fn ciphertext_is_valid_only_under_its_own_name() {
    let other_name = TAGGED_NAME.replace(":work:", ":admin:");
    let store = Home::with_sample_key().store(&kernel_with(&other_name, TAGGED_SAMPLE));

    let [name] = &store.sessions().unwrap()[..] else {
        panic!("the entry has this home's tag");
    };
    assert_eq!(load(&store, &name.entry()), None);
}

#[test]
fn reading_and_probing_create_no_key() {
    let home = Home::default();
    let store = home.store(&kernel_with(UNTAGGED_NAME, UNTAGGED_SAMPLE));

    assert_eq!(load(&store, &SESSION), None);
    assert!(!store.delete(&CREDENTIAL).unwrap());
    store.save(&Entry::Probe, b"trial", None).unwrap();
    assert_eq!(load(&store, &Entry::Probe).unwrap(), b"trial");
    assert!(store.delete(&Entry::Probe).unwrap());

    assert_eq!(home.key_file.keys().unwrap(), [""; 0]);
}

#[test]
fn replaces_a_key_that_another_program_has_overwritten() {
    let home = Home::default();
    put(&home.key_file, KEY_ENTRY, b"junk");
    let store = home.store(&FakeBackend::default());

    store.save(&SESSION, b"secret", None).unwrap();

    assert_eq!(load(&store, &SESSION).unwrap(), b"secret");
}

#[test]
fn unreadable_key_is_an_error_only_if_it_may_hide_the_entry() {
    let error = StoreError::Denied { store: "the key" };
    let home = Home {
        key_file: FakeBackend::failing(error.clone()),
        ..Home::default()
    };
    let store = home.store(&kernel_with(TAGGED_NAME, TAGGED_SAMPLE));

    assert_eq!(store.sessions().unwrap().len(), 1);
    assert_eq!(store.load(&SESSION).unwrap_err(), error);
    assert_eq!(store.delete(&SESSION).unwrap_err(), error);
    assert_eq!(load(&store, &CREDENTIAL), None);
}

#[test]
fn entry_moves_from_the_key_in_memory_once_the_home_is_writable() {
    let kernel = FakeBackend::default();
    let mut home = Home {
        key_file: FakeBackend::failing(StoreError::Full { store: "the disk" }),
        ..Home::default()
    };
    home.store(&kernel).save(&SESSION, b"old", None).unwrap();

    home.key_file = FakeBackend::default();
    let store = home.store(&kernel);
    assert_eq!(load(&store, &SESSION).unwrap(), b"old");
    store.save(&SESSION, b"new", None).unwrap();

    assert_eq!(load(&store, &SESSION).unwrap(), b"new");
    assert_eq!(kernel.keys().unwrap().len(), 1);
}

#[test]
fn stored_session_keeps_its_name_until_it_ends() {
    for (name, sample) in [
        (UNTAGGED_NAME, UNTAGGED_SAMPLE),
        (TAGGED_NAME, TAGGED_SAMPLE),
    ] {
        let kernel = kernel_with(name, sample);
        let store = Home::with_sample_key().store(&kernel);
        assert_eq!(store.sessions().unwrap().len(), 1);
        let mut refreshed = session(&store);
        assert_eq!(refreshed.subject, "id-of-alice");

        refreshed.apply_refresh(None, Some(Token::new("rotated".into())));
        store.save_session(&SESSION, &refreshed, None).unwrap();
        assert_eq!(session(&store).write(), refreshed.write());
        assert_eq!(kernel.keys().unwrap(), [name]);

        let next_login = test_session("alice", from_unix(2_000_000_000), "token");
        store.save_session(&SESSION, &next_login, None).unwrap();
        assert_eq!(kernel.keys().unwrap(), [TAGGED_NAME]);
    }
}

#[test]
fn finds_and_deletes_the_sessions_of_both_releases() {
    let kernel = kernel_with(TAGGED_NAME, TAGGED_SAMPLE);
    let old = kernel_with(UNTAGGED_NAME, UNTAGGED_SAMPLE);
    put(&kernel, UNTAGGED_NAME, &old.stored_secrets()[0]);
    let store = Home::with_sample_key().store(&kernel);

    assert_eq!(store.all(&SESSION).unwrap().len(), 2);
    assert!(store.delete(&SESSION).unwrap());
    assert_eq!(kernel.keys().unwrap(), [""; 0]);
}

#[test]
fn leaves_the_untagged_session_of_another_home_alone() {
    let kernel = kernel_with(UNTAGGED_NAME, UNTAGGED_SAMPLE);
    let bob = Home::default().store(&kernel);
    assert_eq!(bob.sessions().unwrap(), []);

    let login = test_session("bob", from_unix(1), "token");
    bob.save_session(&SESSION, &login, None).unwrap();
    assert!(bob.delete(&SESSION).unwrap());

    let alice = Home::with_sample_key().store(&kernel);
    assert_eq!(session(&alice).subject, "id-of-alice");
}

#[test]
fn of_the_unencrypted_entries_only_an_emergency_key_is_read() {
    let kernel = FakeBackend::default();
    let store = Home::default().store(&kernel);

    for (entry, is_read) in [(CREDENTIAL, false), (LEASE, false), (BREAK_GLASS_KEY, true)] {
        put(&kernel, &entry.key(Path::new(STATE_DIR)), b"secret");

        assert_eq!(load(&store, &entry).is_some(), is_read, "{entry:?}");
        assert!(store.delete(&entry).unwrap());
    }
}
