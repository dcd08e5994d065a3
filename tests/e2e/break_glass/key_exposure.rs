//! The break-glass CA's private key never appears in a file or in the memory of a process.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use data_encoding::{BASE64, BASE64URL_NOPAD, HEXLOWER, HEXUPPER};
use frost_ed25519::keys::{KeyPackage, reconstruct};
use gatepass_ceremony::share::Share;
use harness::break_glass::participant::{KeyKind, Participant};
use harness::break_glass::quorum::{OPEN_ARGS, Quorum, log_file};
use harness::system::memory::count_occurrences;
use harness::system::test_dirs::TestDirs;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::break_glass::offline::decrypt_share;

static DIRS: TestDirs = TestDirs::new("key_exposure");

pub(super) fn key_package(share: &Share) -> KeyPackage {
    KeyPackage::deserialize(share.secret()).expect("a share of an Ed25519 kit")
}

/// Reconstructs the CA's private scalar from all shares. The Gatepass binaries never do this.
#[expect(
    clippy::disallowed_methods,
    reason = "the test needs the key in order to search for it; the Gatepass binaries never \
              reconstruct it"
)]
fn reconstruct_ca_key(shares: &[Share]) -> Vec<u8> {
    let keys: Vec<KeyPackage> = shares.iter().map(key_package).collect();
    let key = reconstruct(&keys).expect("the shares form a quorum");
    let public_key = frost_ed25519::VerifyingKey::from(&key);
    assert_eq!(
        &public_key,
        keys[0].verifying_key(),
        "the reconstructed key is the CA's"
    );
    key.serialize()
}

/// The encodings in which a scalar could appear in a file or in memory: both byte orders, raw and
/// in every encoding that Gatepass uses.
fn encodings(scalar: &[u8]) -> Vec<Vec<u8>> {
    let reversed: Vec<u8> = scalar.iter().rev().copied().collect();
    let mut encodings = vec![scalar.to_vec(), reversed.clone()];
    for bytes in [scalar, &reversed] {
        encodings.push(HEXLOWER.encode(bytes).into_bytes());
        encodings.push(HEXUPPER.encode(bytes).into_bytes());
        // Inside a longer Base64 string, the scalar can have three alignments. Omit the characters
        // that depend on adjacent bytes.
        for shift in 0..3 {
            let shifted = [&[0; 2][..shift], bytes].concat();
            let shifted_len = bytes.len() + shift;
            for encoded in [BASE64.encode(&shifted), BASE64URL_NOPAD.encode(&shifted)] {
                let start = [0, 2, 3][shift];
                let end = shifted_len / 3 * 4;
                encodings.push(encoded.as_bytes()[start..end].to_vec());
            }
        }
        let decimals: Vec<_> = bytes.iter().map(u8::to_string).collect();
        encodings.push(decimals.join(",").into_bytes());
    }
    encodings
}

/// Lists the files in a directory recursively.
fn list_files(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).expect("a directory") {
        let path = entry.expect("the directory is readable").path();
        let file_type = fs::symlink_metadata(&path)
            .expect("the path exists")
            .file_type();
        if file_type.is_dir() {
            files.extend(list_files(&path));
        } else if file_type.is_file() {
            files.push(path);
        }
    }
    files
}

/// Returns the files that contain any of `needles`. Also searches each file with its whitespace
/// removed, because ASCII armor wraps lines.
fn files_containing(files: &[PathBuf], needles: &[Vec<u8>]) -> BTreeSet<PathBuf> {
    let contains_needle = |path: &&PathBuf| {
        let bytes = fs::read(path).expect("the path is readable");
        let without_whitespace: Vec<u8> = bytes
            .iter()
            .copied()
            .filter(|byte| !byte.is_ascii_whitespace())
            .collect();
        let contains = |bytes: &[u8], needle: &[u8]| {
            bytes.windows(needle.len()).any(|window| window == needle)
        };
        needles
            .iter()
            .any(|needle| contains(&bytes, needle) || contains(&without_whitespace, needle))
    };
    files.iter().filter(contains_needle).cloned().collect()
}

/// Asserts that the memory of a process contains `shares` but not the key. `label` names the
/// process in failure messages.
fn assert_key_absent(label: &str, pid: u32, key: &[u8], shares: &[&Share]) {
    let scalars = shares
        .iter()
        .map(|share| key_package(share).signing_share().serialize());
    // Positive control: a scan that finds the shares would also find the key.
    let counts = count_occurrences(pid, &scalars.collect::<Vec<_>>());
    assert!(
        counts.iter().all(|count| *count > 0),
        "{label}: the scan did not find every share in memory: {counts:?}"
    );
    let counts = count_occurrences(pid, &encodings(key));
    assert!(
        counts.iter().all(|count| *count == 0),
        "{label}: the CA key is in memory: {counts:?}"
    );
}

#[test]
fn ca_key_never_appears_in_files_or_memory() {
    let dir = DIRS.dir("scan");
    // A ceremony forbids other processes to read its memory. Without root, the test can do so only
    // because an offline participant runs in a user namespace that the test owns.
    let holders = ["alice", "bob", "carol"]
        .map(|name| Participant::new(&dir, name, KeyKind::X25519).offline());
    let quorum = Quorum::with_participants(&dir, holders.into());
    let shares = ["alice", "bob", "carol"].map(|name| decrypt_share(quorum.participant(name)));
    let key = reconstruct_ca_key(&shares);
    let [alice_share, bob_share, carol_share] = &shares;

    // Remote ceremony: each machine has one share. A requester and an approver are scanned while
    // they wait for input.
    let mut requester = quorum.start_with_share("alice", &OPEN_ARGS);
    let request = requester.next_message();
    assert_key_absent("open", requester.pid(), &key, &[alice_share]);
    // Carol requests without her share, so that Bob's approval is not the last one and his process
    // waits for round two.
    let mut requester_without_share = quorum.participant("carol").start_piped(&OPEN_ARGS);
    requester_without_share.wait_for("Share file of a holder");
    requester_without_share.send("");
    let (bob, _) = quorum.approve_request("bob", &requester_without_share.next_message());
    assert_key_absent("approve", bob.pid(), &key, &[bob_share]);
    let other_shares =
        [alice_share, carol_share].map(|share| key_package(share).signing_share().serialize());
    assert_eq!(
        count_occurrences(bob.pid(), &other_shares),
        [0, 0],
        "Bob's process must not contain another holder's share"
    );
    requester.send(&quorum.approve_request("carol", &request).1);
    requester.finish().expect_open_without_access();
    quorum.participant("alice").run(&["close"]).expect_ok();

    // Local ceremony: one process has a quorum of shares, but still not the key.
    let share_args = quorum.share_args(&["alice", "bob"]);
    let open_args: Vec<_> = OPEN_ARGS
        .into_iter()
        .chain(share_args.iter().map(String::as_str))
        .collect();
    let mut requester = quorum.participant("alice").start_piped(&open_args);
    requester.wait_for("bob: do you agree");
    assert_key_absent(
        "local open",
        requester.pid(),
        &key,
        &[alice_share, bob_share],
    );
    requester.send("yes");
    requester.finish().expect_open_without_access();

    // Search every file that any participant's process wrote.
    let written_files = list_files(&dir);
    assert!(written_files.len() > 15, "{written_files:?}");
    assert_eq!(
        files_containing(&written_files, &encodings(&key)),
        BTreeSet::new()
    );
    for share in &shares {
        let scalar = key_package(share).signing_share().serialize();
        assert_eq!(
            files_containing(&written_files, &encodings(&scalar)),
            BTreeSet::new(),
            "a file contains an unencrypted share"
        );
    }
    // Positive control: the search finds a planted key.
    let planted_file = dir.join("planted");
    let base64 = BASE64.encode(&[b"{\"key\":", &*key, b"}"].concat());
    let (first_line, second_line) = base64.split_at(25);
    fs::write(&planted_file, format!("{first_line}\n{second_line}\n"))
        .expect("the test directory is writable");
    assert_eq!(
        files_containing(&list_files(&dir), &encodings(&key)),
        BTreeSet::from([planted_file.clone()])
    );
    fs::remove_file(planted_file).expect("the file was just written");
    assert!(
        log_file(quorum.participant("carol")).exists(),
        "the ceremony was logged"
    );
}

#[test]
fn refuses_to_run_with_agedebug() {
    let alice = Participant::new(&DIRS.dir("debug"), "alice", KeyKind::X25519);
    let mut status = alice.command(&["status"]);
    alice
        .machine
        .run(status.env("AGEDEBUG", "plugin"))
        .expect_refused(&["unset AGEDEBUG"]);
    alice.machine.run(status.env("AGEDEBUG", "")).expect_ok();
}

#[test]
fn ceremony_disables_core_dumps() {
    // Raise the soft limit to the hard limit. Child processes inherit it.
    let limit = getrlimit(Resource::Core);
    let raised_limit = Rlimit {
        current: limit.maximum,
        ..limit
    };
    setrlimit(Resource::Core, raised_limit).expect("any user may raise the soft limit");
    let quorum = Quorum::new(&DIRS.dir("dumps"));
    let mut requester = quorum.start_with_share("alice", &OPEN_ARGS);
    requester.next_message();
    let mut approver = quorum.approve("bob");
    approver.wait_for("Paste the request");
    for process in [&requester, &approver] {
        let limits = format!("/proc/{}/limits", process.pid());
        let limits = fs::read_to_string(limits).expect("the process runs");
        let core_limit = limits
            .lines()
            .find_map(|line| line.strip_prefix("Max core file size"));
        let core_limit: Vec<_> = core_limit
            .expect("the core file size limit is listed")
            .split_whitespace()
            .collect();
        assert_eq!(core_limit, ["0", "0", "bytes"], "{}", process.name);
    }
}
