mod sessions;
mod shared;

use std::collections::HashMap;
use std::sync::Barrier;
use std::thread;

use super::encrypted::{CachedKey, Encrypted};
use super::encryption_key::KeySource;
use super::tagged::Tagged;
use super::*;

const CREDENTIAL: Entry<'_> = Entry::Credential {
    issuer: "https://issuer.example.com",
    profile: "",
};
const BREAK_GLASS_KEY: Entry<'_> = Entry::BreakGlass { credential: "1" };
const SESSION: Entry<'_> = Entry::Session {
    idp: "https://idp.example.com",
    client_id: "gatepass",
    profile: "work",
};

fn file_store(state_dir: &Path) -> Store {
    Store::new(StoreKind::File, Some(false), state_dir, KEYRING_TIMEOUT).unwrap()
}

fn load(store: &Store, entry: &Entry<'_>) -> Option<Vec<u8>> {
    store.load(entry).unwrap().map(|secret| secret.to_vec())
}

#[test]
fn round_trips_secrets() {
    let home = tempfile::tempdir().unwrap();
    let store = file_store(home.path());
    assert_eq!(load(&store, &SESSION), None);
    store.save(&SESSION, b"one", None).unwrap();
    store.save(&SESSION, b"two\n\0", None).unwrap();
    store
        .save(&CREDENTIAL, &[7; 10_000], Some(Duration::from_secs(600)))
        .unwrap();
    assert_eq!(load(&store, &SESSION).unwrap(), b"two\n\0");
    assert_eq!(
        load(&file_store(home.path()), &CREDENTIAL).unwrap(),
        [7; 10_000]
    );
    assert_eq!(
        store.find(&SESSION).unwrap().unwrap().backend,
        "the file store"
    );
    assert!(store.delete(&SESSION).unwrap());
    assert!(!store.delete(&SESSION).unwrap());
    assert_eq!(load(&store, &SESSION), None);
    assert!(load(&store, &CREDENTIAL).is_some());
}

#[test]
fn sessions_are_listed_by_home() {
    let homes = tempfile::tempdir().unwrap();
    let (alice, bob) = (
        file_store(&homes.path().join("alice")),
        file_store(&homes.path().join("bob")),
    );
    assert_eq!(alice.sessions().unwrap(), []);
    alice.save(&SESSION, b"s", None).unwrap();
    alice.save(&CREDENTIAL, b"c", None).unwrap();
    bob.save(&SESSION, b"b", None).unwrap();
    let name = SessionName {
        idp: "https://idp.example.com".into(),
        client_id: "gatepass".into(),
        profile: "work".into(),
    };
    assert_eq!(alice.sessions().unwrap(), [name]);
}

/// An in-memory backend. If `error` is set, every call fails with it.
#[derive(Debug, Clone, Default)]
struct FakeBackend {
    secrets: Arc<Mutex<HashMap<String, Vec<u8>>>>,
    error: Option<StoreError>,
    calls: Arc<Mutex<usize>>,
}

impl FakeBackend {
    fn failing(error: StoreError) -> Self {
        Self {
            error: Some(error),
            ..Self::default()
        }
    }

    fn calls(&self) -> usize {
        *self.calls.lock().unwrap()
    }

    fn stored_secrets(&self) -> Vec<Vec<u8>> {
        self.secrets.lock().unwrap().values().cloned().collect()
    }

    fn access<T>(
        &self,
        operation: impl FnOnce(&mut HashMap<String, Vec<u8>>) -> T,
    ) -> Result<T, StoreError> {
        *self.calls.lock().unwrap() += 1;
        match &self.error {
            Some(error) => Err(error.clone()),
            None => Ok(operation(&mut self.secrets.lock().unwrap())),
        }
    }
}

impl Backend for FakeBackend {
    fn name(&self) -> &'static str {
        KERNEL
    }

    fn get(&self, key: &str) -> Result<Option<Secret>, StoreError> {
        self.access(|secrets| secrets.get(key).cloned().map(Zeroizing::new))
    }

    fn set(&self, key: &str, secret: &[u8], _: &Attributes) -> Result<(), StoreError> {
        self.access(|secrets| drop(secrets.insert(key.into(), secret.into())))
    }

    fn delete(&self, key: &str) -> Result<bool, StoreError> {
        self.access(|secrets| secrets.remove(key).is_some())
    }

    fn keys(&self) -> Result<Vec<String>, StoreError> {
        self.access(|secrets| secrets.keys().cloned().collect())
    }
}

fn store_with(kernel: impl Backend + 'static, desktop: &FakeBackend) -> Store {
    let desktop: Arc<dyn Backend> = Arc::new(desktop.clone());
    Store::with_backends(
        Path::new("/home/alice"),
        Some(desktop),
        vec![Arc::new(kernel)],
    )
}

#[test]
fn credentials_never_use_desktop_keyring() {
    let (kernel, desktop) = (FakeBackend::default(), FakeBackend::default());
    let store = store_with(kernel.clone(), &desktop);
    assert_eq!(load(&store, &CREDENTIAL), None);
    store.save(&CREDENTIAL, b"c", None).unwrap();
    assert_eq!(load(&store, &CREDENTIAL).unwrap(), b"c");
    assert_eq!(desktop.calls(), 0);
}

#[test]
fn sessions_use_kernel_only_without_desktop() {
    for (error, falls_back) in [
        (StoreError::NoBus, true),
        (StoreError::NoService, true),
        (StoreError::NotStarted, true),
        (StoreError::NeedsPrompt, true),
        (StoreError::Locked, false),
        (StoreError::NoCollection, true),
        (StoreError::Denied { store: "desktop" }, false),
        (
            StoreError::Timeout {
                after: KEYRING_TIMEOUT,
            },
            false,
        ),
    ] {
        let (kernel, desktop) = (FakeBackend::default(), FakeBackend::failing(error.clone()));
        let store = store_with(kernel.clone(), &desktop);

        assert_eq!(
            store.save(&SESSION, b"s", None).is_ok(),
            falls_back,
            "{error}"
        );
        assert_eq!(
            store.sessions().map_or(0, |names| names.len()),
            kernel.stored_secrets().len()
        );
        assert_eq!(
            store.load(&SESSION).is_ok_and(|found| found.is_some()),
            falls_back
        );
        assert_eq!(
            store.delete(&SESSION),
            if falls_back { Ok(true) } else { Err(error) }
        );
        assert_eq!(kernel.stored_secrets(), Vec::<Vec<u8>>::new());
    }

    let (kernel, desktop) = (FakeBackend::default(), FakeBackend::default());
    let no_desktop = FakeBackend::failing(StoreError::NoBus);
    let headless_store = store_with(kernel.clone(), &no_desktop);
    headless_store.save(&SESSION, b"old", None).unwrap();

    let store = store_with(kernel.clone(), &desktop);
    assert_eq!(load(&store, &SESSION).unwrap(), b"old");
    store.save(&SESSION, b"new", None).unwrap();
    assert_eq!(load(&store, &SESSION).unwrap(), b"new");
    assert_eq!(kernel.stored_secrets(), Vec::<Vec<u8>>::new());
}

#[test]
fn finds_sessions_in_both_keyrings() {
    let (kernel, desktop) = (FakeBackend::default(), FakeBackend::default());
    store_with(kernel.clone(), &desktop)
        .save(&SESSION, b"on the desktop", None)
        .unwrap();
    store_with(kernel.clone(), &FakeBackend::failing(StoreError::NoBus))
        .save(&SESSION, b"over SSH", None)
        .unwrap();
    let sessions = store_with(kernel, &desktop).all(&SESSION).unwrap();
    let secrets: Vec<_> = sessions
        .iter()
        .map(|found| found.secret.as_slice())
        .collect();
    assert_eq!(secrets, [b"on the desktop".as_slice(), b"over SSH"]);
}

/// The store of one process on macOS or Windows.
fn with_key_in(keychain: &FakeBackend, files: &FakeBackend, home: &Path) -> Encrypted<FakeBackend> {
    Encrypted {
        name: "keychain",
        backend: files.clone(),
        keys: KeySource {
            backends: vec![Box::new(keychain.clone())],
            ..KeySource::in_home(home)
        },
        cached_key: CachedKey::default(),
    }
}

#[test]
fn reads_keychain_once_in_a_process() {
    let home = tempfile::tempdir().unwrap();
    let keychain = FakeBackend::default();
    let files = FakeBackend::default();
    let login = with_key_in(&keychain, &files, home.path());
    login.set("session", b"s", &Attributes::default()).unwrap();

    let calls_before = keychain.calls();
    let renewal = with_key_in(&keychain, &files, home.path());
    for _ in 0..3 {
        assert_eq!(*renewal.get("session").unwrap().unwrap(), b"s");
        renewal
            .set("credential", b"c", &Attributes::default())
            .unwrap();
    }
    assert_eq!(keychain.calls() - calls_before, 1);
}

#[test]
fn running_process_notices_replaced_key() {
    let home = tempfile::tempdir().unwrap();
    let keychain = FakeBackend::default();
    let files = FakeBackend::default();
    let running = with_key_in(&keychain, &files, home.path());
    running
        .set("session", b"old", &Attributes::default())
        .unwrap();

    keychain.delete("session-key").unwrap();
    let login = with_key_in(&keychain, &files, home.path());
    login
        .set("session", b"new", &Attributes::default())
        .unwrap();
    assert_eq!(*running.get("session").unwrap().unwrap(), b"new");
    running
        .set("credential", b"c", &Attributes::default())
        .unwrap();
    assert_eq!(*login.get("credential").unwrap().unwrap(), b"c");
}

/// Concurrent first saves occur when an IDE opens the clusters of several identity providers for
/// the first time.
#[test]
fn concurrent_first_saves_lose_no_secret() {
    let (kernel, home) = (FakeBackend::default(), tempfile::tempdir().unwrap());
    assert_concurrent_saves_succeed(|| Tagged {
        backend: kernel.clone(),
        keys: KeySource::in_home(&home.path().join("missing")),
    });
}

#[test]
fn first_save_creates_lock_in_state_directory() {
    let home = tempfile::tempdir().unwrap();
    let keys = KeySource::in_home(&home.path().join("missing"));

    keys.get_or_create().unwrap();

    assert!(keys.lock_file.exists());
}

#[test]
#[cfg(target_os = "linux")]
fn concurrent_first_saves_survive_read_only_home() {
    let (kernel, key_dir) = (FakeBackend::default(), tempfile::tempdir().unwrap());
    assert_concurrent_saves_succeed(|| Tagged {
        backend: kernel.clone(),
        keys: KeySource {
            // Use a temporary directory for the key, because the real in-memory store may already
            // have one.
            backends: vec![Box::new(file::Files::new(key_dir.path().join("keys")))],
            ..KeySource::in_home(Path::new("/proc/home"))
        },
    });
}

fn assert_concurrent_saves_succeed(new_backend: impl Fn() -> Tagged<FakeBackend> + Sync) {
    let names = ["session:a", "session:b", "session:c", "session:d"];
    let barrier = Barrier::new(names.len());
    thread::scope(|scope| {
        for name in names {
            scope.spawn(|| {
                barrier.wait();
                new_backend()
                    .set(name, b"s", &Attributes::default())
                    .unwrap();
            });
        }
    });
    for name in names {
        assert!(new_backend().get(name).unwrap().is_some(), "{name} is lost");
    }
}

#[test]
fn reads_entries_of_first_release() {
    const STATE_DIR: &str = "/home/alice/.local/state/gatepass";
    let session = format!("session:https%3A//idp.example.com:gatepass:default:{STATE_DIR}");
    // Encrypted with the key `[7; 32]`.
    let ciphertext = "79a19a156e7ab026198b7146dfe5d0454745667007fa8ca925000102030405060708090a0b";
    let ciphertext = data_encoding::HEXLOWER
        .decode(ciphertext.as_bytes())
        .unwrap();

    let (home, volatile, desktop) = (
        tempfile::tempdir().unwrap(),
        FakeBackend::default(),
        FakeBackend::default(),
    );
    let attributes = Attributes::default();
    volatile.set(&session, &ciphertext, &attributes).unwrap();
    desktop
        .set(&session, b"on the desktop", &attributes)
        .unwrap();

    for (desktop, expected) in [
        (
            FakeBackend::failing(StoreError::NoBus),
            b"a session".as_slice(),
        ),
        (desktop, b"on the desktop"),
    ] {
        KeySource::in_home(home.path()).backends[0]
            .set("session-key", &[7; 32], &attributes)
            .unwrap();
        let store = Store::with_backends(
            Path::new(STATE_DIR),
            Some(Arc::new(desktop)),
            super::shared(home.path(), volatile.clone()).into(),
        );

        let session = Entry::Session {
            idp: "https://idp.example.com",
            client_id: "gatepass",
            profile: "default",
        };
        assert_eq!(load(&store, &session).unwrap(), expected);
    }
}

#[test]
fn session_delete_reports_unreachable_desktop() {
    let store = store_with(
        FakeBackend::default(),
        &FakeBackend::failing(StoreError::NoBus),
    );
    assert_eq!(store.delete(&SESSION).unwrap_err(), StoreError::NoBus);
    assert!(!store.delete(&CREDENTIAL).unwrap());
}

#[test]
fn missing_desktop_does_not_mask_kernel_result() {
    let denied = StoreError::Denied { store: KERNEL };
    let store = store_with(
        FakeBackend::failing(denied.clone()),
        &FakeBackend::failing(StoreError::NoBus),
    );
    for entry in [SESSION, CREDENTIAL] {
        assert_eq!(store.save(&entry, b"s", None).unwrap_err(), denied);
    }
    let store = store_with(
        FakeBackend::default(),
        &FakeBackend::failing(StoreError::NoBus),
    );
    store.save(&CREDENTIAL, b"c", None).unwrap();
    assert!(
        store.delete(&CREDENTIAL).unwrap(),
        "a credential can be deleted without a desktop keyring"
    );
}

#[test]
fn emergency_key_falls_back_to_desktop() {
    for error in [
        StoreError::Denied { store: "kernel" },
        StoreError::Full { store: "kernel" },
        StoreError::Unsupported { store: "kernel" },
        StoreError::TooLong {
            store: "kernel",
            bytes: 40_000,
        },
    ] {
        let (kernel, desktop) = (FakeBackend::failing(error), FakeBackend::default());
        let store = store_with(kernel.clone(), &desktop);
        store.save(&BREAK_GLASS_KEY, b"c", None).unwrap();
        assert_eq!(load(&store, &BREAK_GLASS_KEY).unwrap(), b"c");
        assert!(store.delete(&BREAK_GLASS_KEY).unwrap());
        assert_eq!(load(&store, &BREAK_GLASS_KEY), None);
    }
}

#[test]
fn fallback_save_deletes_stale_kernel_secret() {
    /// Rejects writes but keeps its existing entries.
    #[derive(Debug)]
    struct FullBackend(FakeBackend);
    impl Backend for FullBackend {
        fn name(&self) -> &'static str {
            "kernel"
        }
        fn get(&self, key: &str) -> Result<Option<Secret>, StoreError> {
            self.0.get(key)
        }
        fn set(&self, _: &str, _: &[u8], _: &Attributes) -> Result<(), StoreError> {
            Err(StoreError::Full { store: "kernel" })
        }
        fn delete(&self, key: &str) -> Result<bool, StoreError> {
            self.0.delete(key)
        }
        fn keys(&self) -> Result<Vec<String>, StoreError> {
            self.0.keys()
        }
    }
    let (kernel, desktop) = (FakeBackend::default(), FakeBackend::default());
    store_with(kernel.clone(), &desktop)
        .save(&BREAK_GLASS_KEY, b"old", None)
        .unwrap();
    let store = store_with(FullBackend(kernel.clone()), &desktop);
    store
        .save(&BREAK_GLASS_KEY, b"new", Some(Duration::from_secs(600)))
        .unwrap();
    assert_eq!(kernel.stored_secrets(), Vec::<Vec<u8>>::new());
    assert_eq!(load(&store, &BREAK_GLASS_KEY).unwrap(), b"new");
}

#[test]
fn reports_error_of_last_backend() {
    let (kernel, desktop) = (
        FakeBackend::default(),
        FakeBackend::failing(StoreError::Locked),
    );
    let store = store_with(kernel.clone(), &desktop);
    assert_eq!(
        store.load(&BREAK_GLASS_KEY).unwrap_err(),
        StoreError::Locked
    );
    assert_eq!(
        store.save(&SESSION, b"s", None).unwrap_err(),
        StoreError::Locked
    );
    store.save(&BREAK_GLASS_KEY, b"c", None).unwrap();
    assert_eq!(load(&store, &BREAK_GLASS_KEY).unwrap(), b"c");
    // The key is deleted from the kernel keyring, but the desktop keyring could not be checked.
    assert_eq!(
        store.delete(&BREAK_GLASS_KEY).unwrap_err(),
        StoreError::Locked
    );
    assert_eq!(kernel.stored_secrets(), Vec::<Vec<u8>>::new());
}

#[cfg(target_os = "linux")]
#[test]
fn kernel_store_uses_memory_if_kernel_keyring_is_disabled() {
    let home = tempfile::tempdir().unwrap();
    let store = Store::new(StoreKind::Kernel, Some(false), home.path(), KEYRING_TIMEOUT).unwrap();
    let names: Vec<_> = store
        .backends(&SESSION)
        .map(|(backend, _)| backend.name())
        .collect();
    assert_eq!(names, [MEMORY; 2]);
}
