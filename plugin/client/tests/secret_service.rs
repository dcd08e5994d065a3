//! Tests of the store with a real Secret Service and without one. The user-facing messages for
//! other keyring states are tested in `tests/e2e/sessions/keyring.rs`.
//!
//! Each ignored test needs the keyring state that it is named after. `tests/run` or a test below
//! sets up that state and runs it.
#![cfg(target_os = "linux")]

use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{env, thread};

use gatepass_client::store::{Entry, SessionName, Store, StoreError, StoreKind};

const TIMEOUT: Duration = Duration::from_secs(60);
const SESSION: Entry<'_> = Entry::Session {
    idp: "https://idp.example.com",
    client_id: "gatepass",
    profile: "test",
};
const OTHER_SESSION: Entry<'_> = Entry::Session {
    idp: "https://other.example.com",
    client_id: "gatepass",
    profile: "test",
};

fn keyring_store(state_dir: &Path) -> Store {
    Store::new(StoreKind::Keyring, Some(false), state_dir, TIMEOUT)
        .expect("creating a store performs no I/O")
}

#[test]
#[ignore = "needs an unlocked Secret Service: run by make test"]
fn unlocked() {
    let state_dir = tempfile::tempdir().unwrap();
    let store = keyring_store(state_dir.path());
    assert_eq!(store.load(&SESSION).unwrap(), None);
    assert!(!store.delete(&SESSION).unwrap());
    let long_secret = "0123456789".repeat(1024);
    for secret in ["one", "two", &long_secret] {
        store.save(&SESSION, secret.as_bytes(), None).unwrap();
        assert_eq!(
            store.load(&SESSION).unwrap().unwrap().as_slice(),
            secret.as_bytes()
        );
    }
    let name = SessionName {
        idp: "https://idp.example.com".into(),
        client_id: "gatepass".into(),
        profile: "test".into(),
    };
    assert_eq!(store.sessions().unwrap(), [name]);
    store.save(&OTHER_SESSION, b"other", None).unwrap();

    // Each session is stored as exactly one keyring item, which other programs such as secret-tool
    // can find.
    let search_output = Command::new("secret-tool")
        .args(["search", "--all", "service", "gatepass"])
        .output()
        .unwrap();
    let search_output = String::from_utf8(search_output.stdout).unwrap();
    assert_eq!(
        search_output
            .matches("label = Gatepass session at https://idp.example.com\n")
            .count(),
        1,
        "{search_output}"
    );
    assert_eq!(
        search_output
            .matches("label = Gatepass session at https://other.example.com\n")
            .count(),
        1,
        "{search_output}"
    );

    // A store with another state directory does not see these sessions.
    let other_state_dir = tempfile::tempdir().unwrap();
    let other_store = Store::new(
        StoreKind::Keyring,
        Some(false),
        other_state_dir.path(),
        TIMEOUT,
    )
    .unwrap();
    assert_eq!(other_store.load(&SESSION).unwrap(), None);
    assert_eq!(other_store.sessions().unwrap(), []);

    assert!(store.delete(&SESSION).unwrap());
    assert_eq!(store.load(&SESSION).unwrap(), None);
    assert_eq!(
        store.load(&OTHER_SESSION).unwrap().unwrap().as_slice(),
        b"other"
    );
    assert!(store.delete(&OTHER_SESSION).unwrap());
}

#[test]
#[ignore = "needs an unlocked Secret Service: run by make test"]
fn unlocked_in_parallel() {
    let state_dir = tempfile::tempdir().unwrap();
    keyring_store(state_dir.path())
        .save(&SESSION, b"s3cret", None)
        .unwrap();
    thread::scope(|scope| {
        for _ in 0..20 {
            scope.spawn(|| {
                let store = Store::new(
                    StoreKind::Keyring,
                    Some(false),
                    state_dir.path(),
                    Duration::from_secs(20),
                )
                .unwrap();
                assert_eq!(store.load(&SESSION).unwrap().unwrap().as_slice(), b"s3cret");
            });
        }
    });
    assert!(keyring_store(state_dir.path()).delete(&SESSION).unwrap());
}

#[test]
#[ignore = "needs a locked Secret Service: run by make test"]
fn locked() {
    let state_dir = tempfile::tempdir().unwrap();
    let store = keyring_store(state_dir.path());
    assert_eq!(store.load(&SESSION).unwrap(), None);
    store.save(&SESSION, b"s3cret", None).unwrap();
    assert_eq!(store.find(&SESSION).unwrap().unwrap().backend, "memory");
    assert!(store.delete(&SESSION).unwrap());
}

#[test]
#[ignore = "needs an unlocked Secret Service, which it locks: run by make test"]
fn unlocked_then_locked() {
    let store = keyring_store(Path::new("/home/test"));
    store.save(&SESSION, b"s3cret", None).unwrap();
    let lock_args = "--session --print-reply --dest=org.freedesktop.secrets \
        /org/freedesktop/secrets org.freedesktop.Secret.Service.Lock \
        array:objpath:/org/freedesktop/secrets/collection/login";
    assert!(
        Command::new("dbus-send")
            .args(lock_args.split_ascii_whitespace())
            .output()
            .unwrap()
            .status
            .success()
    );
    for result in [
        store.load(&SESSION).map(drop),
        store.save(&SESSION, b"new", None),
        store.delete(&SESSION).map(drop),
    ] {
        assert_eq!(result.unwrap_err(), StoreError::Locked);
    }
    assert_eq!(store.sessions().unwrap().len(), 1);
}

#[test]
#[ignore = "needs an environment without a D-Bus session bus: run by the falls_back_to_memory \
            tests"]
fn no_bus() {
    let state_dir = tempfile::tempdir().unwrap();
    let store = keyring_store(state_dir.path());
    store.save(&SESSION, b"s3cret", None).unwrap();
    assert_eq!(store.find(&SESSION).unwrap().unwrap().backend, "memory");
    assert!(store.delete(&SESSION).unwrap());
    // The second delete fails instead of reporting "not found", because the unreachable desktop
    // keyring may still hold the session.
    assert_eq!(store.delete(&SESSION).unwrap_err(), StoreError::NoBus);
}

#[test]
#[ignore = "needs a bus that never responds: run by times_out_on_unresponsive_bus"]
fn hung() {
    type Call = fn(&Store) -> Result<(), StoreError>;
    let calls: [(&str, Call); 4] = [
        ("load", |store| store.load(&SESSION).map(drop)),
        ("save", |store| store.save(&SESSION, b"s3cret", None)),
        ("delete", |store| store.delete(&SESSION).map(drop)),
        ("sessions", |store| store.sessions().map(drop)),
    ];
    thread::scope(|scope| {
        for (name, call) in calls {
            scope.spawn(move || {
                let (state_dir, timeout) = (Path::new("/home/test"), Duration::from_millis(1500));
                let store =
                    Store::new(StoreKind::Keyring, Some(false), state_dir, timeout).unwrap();
                let error = call(&store).expect_err("the bus does not respond");
                assert!(
                    matches!(error, StoreError::Timeout { .. }),
                    "{name}: {error:?}"
                );
            });
        }
    });
}

/// Runs one of the tests above in a child process with a different bus address.
fn run_test_with_bus(address: Option<&str>, runtime_dir: &Path, test: &str) {
    let mut child = Command::new(env::current_exe().expect("the test binary has a path"));
    child
        .args(["--ignored", "--exact", test])
        .env("XDG_RUNTIME_DIR", runtime_dir);
    match address {
        Some(address) => child.env("DBUS_SESSION_BUS_ADDRESS", address),
        None => child.env_remove("DBUS_SESSION_BUS_ADDRESS"),
    };
    let output = child
        .env_remove("DISPLAY")
        .output()
        .expect("the test binary starts");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stdout)
    );
}

#[test]
fn times_out_on_unresponsive_bus() {
    let runtime_dir = tempfile::tempdir().unwrap();
    let socket = runtime_dir.path().join("bus");
    let _listener = UnixListener::bind(&socket).unwrap();
    run_test_with_bus(
        Some(&format!("unix:path={}", socket.display())),
        runtime_dir.path(),
        "hung",
    );
}

#[test]
fn falls_back_to_memory_without_bus() {
    let runtime_dir = tempfile::tempdir().unwrap();
    run_test_with_bus(
        Some(&format!(
            "unix:path={}",
            runtime_dir.path().join("bus").display()
        )),
        runtime_dir.path(),
        "no_bus",
    );
}

#[test]
fn falls_back_to_memory_without_bus_address() {
    let runtime_dir = tempfile::tempdir().unwrap();
    run_test_with_bus(None, runtime_dir.path(), "no_bus");
}
