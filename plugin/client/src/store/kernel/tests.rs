use std::collections::HashSet;
use std::io::Write as _;
use std::thread;
use std::time::Instant;

use super::*;

/// The entries of one test, deleted on drop.
struct TestEntries {
    prefix: String,
    keys: HashSet<String>,
}

impl TestEntries {
    /// Returns `None` if the kernel keyring is missing or forbidden, as in most containers.
    fn new(test: &str) -> Option<Self> {
        let mut entries = Self {
            prefix: format!("test-{}-{test}:", std::process::id()),
            keys: HashSet::new(),
        };
        match entries.try_set("probe", b"probe", None) {
            Ok(()) => return Some(entries),
            // Write to stderr directly, because the test harness would capture `eprintln!`.
            Err(error) => writeln!(
                std::io::stderr(),
                "skipped {test}: the kernel keyring cannot be used here: {error}"
            )
            .unwrap(),
        }

        // `tests/run` looks for this line in the captured output.
        println!("skipped: needs the kernel keyring");
        None
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    fn get(&self, name: &str) -> Option<Vec<u8>> {
        let secret = UserKeyring.get(&self.key(name)).unwrap();
        secret.map(|secret| secret.to_vec())
    }

    fn try_set(
        &mut self,
        name: &str,
        secret: &[u8],
        expires_in: Option<Duration>,
    ) -> Result<(), StoreError> {
        let attributes = Attributes {
            expires_in,
            ..Attributes::default()
        };
        self.keys.insert(self.key(name));
        UserKeyring.set(&self.key(name), secret, &attributes)
    }

    fn set(&mut self, name: &str, secret: &[u8], expires_in: Option<Duration>) {
        self.try_set(name, secret, expires_in).unwrap();
    }
}

impl Drop for TestEntries {
    fn drop(&mut self) {
        for key in &self.keys {
            let _ = UserKeyring.delete(key);
        }
    }
}

#[test]
fn round_trips_entries() {
    let Some(mut entries) = TestEntries::new("round-trip") else {
        return;
    };
    assert_eq!(entries.get("a"), None);
    entries.set("a", b"one", None);
    entries.set("a", &[7; 10_000], None);
    entries.set("b", b"other", None);
    assert_eq!(entries.get("a").unwrap(), [7; 10_000]);
    assert!(UserKeyring.delete(&entries.key("a")).unwrap());
    assert_eq!(entries.get("a"), None);
    assert!(!UserKeyring.delete(&entries.key("a")).unwrap());
    assert_eq!(entries.get("b").unwrap(), b"other");
}

#[test]
fn replaced_entry_expires_after_timeout() {
    let Some(mut entries) = TestEntries::new("expiry") else {
        return;
    };
    entries.set("a", b"for ever", None);
    entries.set("a", b"for a second", Some(Duration::from_secs(1)));
    assert_eq!(entries.get("a").unwrap(), b"for a second");
    let start = Instant::now();
    while entries.get("a").is_some() {
        assert!(
            start.elapsed() < Duration::from_secs(180),
            "the entry has not expired"
        );
        thread::park_timeout(Duration::from_millis(50));
    }
    entries.set("a", b"again", None);
    assert_eq!(entries.get("a").unwrap(), b"again");
}

#[test]
fn other_users_have_no_access() {
    let Some(mut entries) = TestEntries::new("permissions") else {
        return;
    };
    entries.set("a", b"one", None);
    let metadata = find(&entries.key("a")).unwrap().metadata().unwrap();
    // Possessor: all. User: view, read and search. Group and others: none.
    assert_eq!(metadata.get_perms().bits(), 0x3f0b_0000);
}

#[test]
fn entries_are_listed() {
    let Some(mut entries) = TestEntries::new("listed") else {
        return;
    };
    let name = "session:https%3A//idp:gatepass:/home";
    entries.set(name, b"one", None);
    assert!(UserKeyring.keys().unwrap().contains(&entries.key(name)));
}

#[test]
fn rejects_oversized_secret() {
    let result = UserKeyring.set("long", &[0; MAX_PAYLOAD + 1], &Attributes::default());
    let bytes = MAX_PAYLOAD + 1;
    assert_eq!(result, Err(StoreError::TooLong { store: NAME, bytes }));
}

#[test]
fn parses_proc_keys_lines() {
    let line = "09a2e28d I--Q---     1 9m 3f0b0000  1000  1000 user      gatepass:session:a:b:: 5";
    assert_eq!(parse_entry_name(line), Some("session:a:b:"));
    for other_line in [
        line.replace("gatepass", "gate"),
        "3f2c3a1b I------ 2 perm 1f030000 0 65534 keyring gatepass:x: 7".into(),
        String::new(),
    ] {
        assert_eq!(parse_entry_name(&other_line), None, "{other_line}");
    }
}

#[test]
fn maps_kernel_errors() {
    for missing in [
        KeyError::KeyDoesNotExist,
        KeyError::KeyExpired,
        KeyError::KeyRevoked,
    ] {
        assert_eq!(none_if_missing::<()>(Err(missing)), Ok(None));
    }
    for (cause, expected) in [
        (KeyError::AccessDenied, StoreError::Denied { store: NAME }),
        (
            KeyError::PermissionDenied,
            StoreError::Denied { store: NAME },
        ),
        (KeyError::QuotaExceeded, StoreError::Full { store: NAME }),
        (
            KeyError::Unknown(38),
            StoreError::Unsupported {
                store: "kernel keyring",
            },
        ),
    ] {
        assert_eq!(StoreError::from(cause), expected);
        assert!(expected.allows_fallback());
    }
}
