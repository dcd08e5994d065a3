//! The break-glass CA's private key never appears in a file or in the memory of a process.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use data_encoding::{BASE64, BASE64URL_NOPAD, HEXLOWER, HEXUPPER};
use e2e::break_glass::participant::{KeyKind, Participant};
use e2e::break_glass::quorum::{OPEN, Quorum, log_file};
use e2e::system::memory::count;
use e2e::system::test_dirs::TestDirs;
use frost_ed25519::keys::{KeyPackage, reconstruct};
use gatepass_break_glass::share::Share;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::break_glass::offline::share;

static DIRS: TestDirs = TestDirs::new("key_exposure");

/// Reconstructs the CA's private scalar from all shares. The Gatepass binaries never do this.
#[expect(
    clippy::disallowed_methods,
    reason = "the test needs the key in order to search for it; the Gatepass binaries never reconstruct it"
)]
fn ca_key(shares: &[Share]) -> Vec<u8> {
    let keys: Vec<KeyPackage> = shares.iter().map(|share| share.key().clone()).collect();
    let key = reconstruct(&keys).expect("the shares form a quorum");
    let public_key = frost_ed25519::VerifyingKey::from(&key);
    assert_eq!(
        &public_key,
        shares[0].key().verifying_key(),
        "the reconstructed key is the CA's"
    );
    key.serialize()
}

/// The encodings in which a scalar could appear in a file or in memory: both byte orders, raw and in every encoding that Gatepass uses.
fn encodings(scalar: &[u8]) -> Vec<Vec<u8>> {
    let reversed: Vec<u8> = scalar.iter().rev().copied().collect();
    let mut encodings = vec![scalar.to_vec(), reversed.clone()];
    for bytes in [scalar, &reversed] {
        encodings.push(HEXLOWER.encode(bytes).into_bytes());
        encodings.push(HEXUPPER.encode(bytes).into_bytes());
        // Inside a longer Base64 string, the scalar can have three alignments. Omit the characters that depend on adjacent bytes.
        for shift in 0..3 {
            let shifted = [&[0; 2][..shift], bytes].concat();
            let whole = bytes.len() + shift;
            for encoded in [BASE64.encode(&shifted), BASE64URL_NOPAD.encode(&shifted)] {
                let from = [0, 2, 3][shift];
                let to = whole / 3 * 4;
                encodings.push(encoded.as_bytes()[from..to].to_vec());
            }
        }
        let list: Vec<_> = bytes.iter().map(u8::to_string).collect();
        encodings.push(list.join(",").into_bytes());
    }
    encodings
}

/// Lists the files in a directory recursively.
fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).expect("a directory") {
        let path = entry.expect("the directory is readable").path();
        let kind = fs::symlink_metadata(&path).expect("the path exists").file_type();
        if kind.is_dir() {
            found.extend(files(&path));
        } else if kind.is_file() {
            found.push(path);
        }
    }
    found
}

/// Returns the files that contain any of `needles`. Also searches each file with its whitespace removed, because ASCII armor wraps lines.
fn files_containing(files: &[PathBuf], needles: &[Vec<u8>]) -> BTreeSet<PathBuf> {
    let contains_needle = |path: &&PathBuf| {
        let bytes = fs::read(path).expect("the path is readable");
        let joined: Vec<u8> = bytes
            .iter()
            .copied()
            .filter(|byte| !byte.is_ascii_whitespace())
            .collect();
        let within = |bytes: &[u8], needle: &[u8]| bytes.windows(needle.len()).any(|at| at == needle);
        needles
            .iter()
            .any(|needle| within(&bytes, needle) || within(&joined, needle))
    };
    files.iter().filter(contains_needle).cloned().collect()
}

/// Asserts that the memory of a process contains `shares` but not the key. `what` names the process in failure messages.
fn assert_key_absent(what: &str, process: u32, key: &[u8], shares: &[&Share]) {
    let scalars = shares.iter().map(|share| share.key().signing_share().serialize());
    // Positive control: a scan that finds the shares would also find the key.
    let found = count(process, &scalars.collect::<Vec<_>>());
    assert!(
        found.iter().all(|count| *count > 0),
        "{what}: the scan did not find every share in memory: {found:?}"
    );
    let found = count(process, &encodings(key));
    assert!(
        found.iter().all(|count| *count == 0),
        "{what}: the CA key is in memory: {found:?}"
    );
}

#[test]
fn ca_key_never_appears_in_files_or_memory() {
    let dir = DIRS.dir("scan");
    let quorum = Quorum::new(&dir);
    let shares = ["alice", "bob", "carol"].map(|name| share(quorum.participant(name)));
    let key = ca_key(&shares);
    let [alices, bobs, carols] = &shares;

    // Remote ceremony: each machine has one share. Each process is scanned while it waits for input.
    let mut requester = quorum.start_with_share("alice", &OPEN);
    let request = requester.next_message();
    assert_key_absent("open", requester.pid(), &key, &[alices]);
    let mut without_share = quorum.participant("carol").start_piped(&OPEN);
    without_share.wait_for("Share file of a holder");
    without_share.send("");
    let (bob, _) = quorum.approve_request("bob", &without_share.next_message());
    assert_key_absent("approve", bob.pid(), &key, &[bobs]);
    let others = [alices, carols].map(|share| share.key().signing_share().serialize());
    assert_eq!(
        count(bob.pid(), &others),
        [0, 0],
        "Bob's process must not contain another holder's share"
    );
    requester.send(&quorum.approve_request("carol", &request).1);
    requester.finish().expect_ok();
    quorum.participant("alice").run(&["close"]).expect_ok();

    // Local ceremony: one process has a quorum of shares, but still not the key.
    let both = quorum.shares(&["alice", "bob"]);
    let open: Vec<_> = OPEN.into_iter().chain(both.iter().map(String::as_str)).collect();
    let mut requester = quorum.participant("alice").start_piped(&open);
    requester.wait_for("bob: do you agree");
    assert_key_absent("local open", requester.pid(), &key, &[alices, bobs]);
    requester.send("yes");
    requester.finish().expect_ok();

    // Search every file that any participant's process wrote.
    let all = files(&dir);
    assert!(all.len() > 15, "{all:?}");
    assert_eq!(files_containing(&all, &encodings(&key)), BTreeSet::new());
    for share in &shares {
        let scalar = share.key().signing_share().serialize();
        assert_eq!(
            files_containing(&all, &encodings(&scalar)),
            BTreeSet::new(),
            "a file contains an unencrypted share"
        );
    }
    // Positive control: the search finds a planted key.
    let planted = dir.join("planted");
    let base64 = BASE64.encode(&[b"{\"key\":", &*key, b"}"].concat());
    let (one, two) = base64.split_at(25);
    fs::write(&planted, format!("{one}\n{two}\n")).expect("the test directory is writable");
    assert_eq!(
        files_containing(&files(&dir), &encodings(&key)),
        BTreeSet::from([planted.clone()])
    );
    fs::remove_file(planted).expect("the file was just written");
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
    let all = Rlimit {
        current: limit.maximum,
        ..limit
    };
    setrlimit(Resource::Core, all).expect("any user may raise the soft limit");
    let quorum = Quorum::new(&DIRS.dir("dumps"));
    let mut requester = quorum.start_with_share("alice", &OPEN);
    requester.next_message();
    let mut approver = quorum.approve("bob");
    approver.wait_for("Paste the request");
    for party in [&requester, &approver] {
        let limits = format!("/proc/{}/limits", party.pid());
        let limits = fs::read_to_string(limits).expect("the process runs");
        let core = limits
            .lines()
            .find_map(|line| line.strip_prefix("Max core file size"));
        let core: Vec<_> = core
            .expect("the core file size limit is listed")
            .split_whitespace()
            .collect();
        assert_eq!(core, ["0", "0", "bytes"], "{}", party.name);
    }
}
