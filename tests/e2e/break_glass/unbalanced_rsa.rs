//! The age tool opens shares and recordings for an RSA key with primes of unequal size, which
//! Gatepass cannot read. Each test follows the procedure that the error names.

use std::fs;
use std::path::Path;
use std::process::Command;

use harness::break_glass::age_plugin::generate_native_key;
use harness::break_glass::participant::{KeyKind, Participant};
use harness::break_glass::quorum::{OPEN_ARGS, Quorum, SHARE_FILE};
use harness::system::markdown::code_blocks;
use harness::system::paths::age;
use harness::system::process::combined_output;
use harness::system::test_dirs::TestDirs;

static DIRS: TestDirs = TestDirs::new("unbalanced_rsa");

/// python-rsa generated this key. Its primes have 1088 and 960 bits.
const PRIVATE_KEY: &str = include_str!("../../fakes/keys/unbalanced-rsa.key");
const PUBLIC_KEY: &str = include_str!("../../fakes/keys/unbalanced-rsa.pub");

/// Runs a script in `dir`, with the age tool available.
fn run_script(dir: &Path, script: &str) {
    let output = Command::new("bash")
        .args(["-eo", "pipefail", "-c"])
        .arg(format!("age() {{ \"$AGE\" \"$@\"; }}\n{script}"))
        .env("AGE", age("age"))
        .current_dir(dir)
        .output()
        .expect("bash runs");
    assert!(output.status.success(), "{}", combined_output(&output));
}

#[test]
#[ignore = "tools: needs age"]
fn share_signs_after_age_has_encrypted_it_to_a_new_key() {
    let dir = DIRS.dir("share");
    let [mut alice, bob] =
        ["alice", "bob"].map(|name| Participant::new(&dir, name, KeyKind::X25519));
    alice.recipient = PUBLIC_KEY.trim().to_owned();
    let quorum = Quorum::with_participants(&dir, vec![alice, bob]);

    let alice = quorum.participant("alice");
    fs::write(alice.file("rsa.key"), PRIVATE_KEY).expect("the home directory is writable");
    fs::remove_file(alice.identity_file()).expect("the participant has a key file");
    let new_key = generate_native_key(&alice.identity_file());
    run_script(
        &alice.home(),
        &format!(
            "mv {SHARE_FILE} old.share
             sed '/BEGIN AGE/,$d' old.share > {SHARE_FILE}
             sed -n '/BEGIN AGE/,/END AGE/p' old.share > section
             age -d -i rsa.key section | age -a -r {new_key} >> {SHARE_FILE}"
        ),
    );

    quorum.run_ceremony(&OPEN_ARGS).expect_open_without_access();
}

#[test]
#[ignore = "tools: needs age"]
fn age_decrypts_a_recording() {
    let dir = DIRS.dir("recording");
    let segments = dir.join("2026-10-01/example");
    fs::create_dir_all(&segments).expect("the directory is writable");
    fs::write(dir.join("auditor.key"), PRIVATE_KEY).expect("the directory is writable");

    #[expect(deprecated, reason = "SSH keys remain supported")]
    let recipient: age::ssh::Recipient = PUBLIC_KEY.trim().parse().expect("an SSH key");
    for (name, text) in [("0.age", "header\n"), ("1.age", "output\n")] {
        let segment = age::encrypt(&recipient, text.as_bytes()).expect("the key is valid");
        fs::write(segments.join(name), segment).expect("the directory is writable");
    }

    let blocks = code_blocks("docs/reference/recordings.md", "sh");
    let command = blocks.iter().find(|block| block.contains("age --decrypt"));
    let command = command.expect("the manual has the command");
    run_script(&dir, &format!("STORAGE=. ID=example\n{command}"));

    let recording = fs::read_to_string(dir.join("session.cast")).expect("the command wrote it");
    assert_eq!(recording, "header\noutput\n");
}
