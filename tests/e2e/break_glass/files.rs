//! The files that `init` and `report` read, in the forms in which users save them.

use std::fs;

use gatepass_break_glass::kit::Kit;
use gatepass_text::saved_forms;
use harness::break_glass::participant::{KeyKind, Participant};
use harness::break_glass::quorum::{Quorum, YES, log_file};
use harness::net::pki::TestCa;
use harness::system::test_dirs::TestDirs;

static DIRS: TestDirs = TestDirs::new("break_glass_files");

#[test]
fn saved_forms_of_a_log_verify_unless_modified() {
    let quorum = Quorum::new(&DIRS.dir("log"));
    quorum
        .run_ceremony(&["open", "--reason", "Störung"])
        .expect_open_without_access();
    let log = fs::read_to_string(log_file(quorum.participant("alice"))).expect("the log exists");
    let carol = quorum.participant("carol");
    let report = |bytes: &[u8]| {
        fs::write(carol.file("saved.jsonl"), bytes).expect("the home directory is writable");
        carol.run(&["report", "saved.jsonl"])
    };

    for (form, bytes) in saved_forms::of(&log) {
        let report = report(&bytes).expect_ok().stdout;
        assert!(
            report.contains("verified: signed by alice, bob"),
            "{form}: {report}"
        );
    }
    for (_, bytes) in saved_forms::of(&log.replace("Störung", "Wartung")) {
        report(&bytes).expect_refused(&["need investigation"]);
    }

    let latin_1: Vec<_> = log
        .chars()
        .map(|c| u8::try_from(c).expect("Latin-1"))
        .collect();
    report(&latin_1).expect_refused(&["saved.jsonl", "UTF-8"]);
}

#[test]
fn init_reads_every_key_and_the_ca_in_each_saved_form() {
    let dir = DIRS.dir("init");
    let [alice, spare] =
        ["alice", "spare"].map(|name| Participant::new(&dir, name, KeyKind::SshEd25519));
    let bob = Participant::new(&dir, "bob", KeyKind::X25519).holder_arg();
    let write = |name: &str, bytes: &[u8]| {
        fs::write(alice.file(name), bytes).expect("the home directory is writable")
    };
    let init = format!(
        "init --threshold=2 --holder=alice=alice.pub --holder={bob} --cluster=prod \
         --server=https://localhost:1 --server-ca=ca.crt"
    );
    let init: Vec<_> = init.split(' ').collect();
    let keys = format!(
        "{} laptop\n# In the safe:\n{}\n",
        alice.recipient, spare.recipient
    );

    for (index, (form, saved_keys)) in saved_forms::of(&keys).into_iter().enumerate() {
        // As after a reinstallation, the CA is new, so the stored kits do not block `init`.
        let ca = TestCa::new("server").pem();
        write("ca.crt", &saved_forms::of(&ca)[index].1);
        write("alice.pub", &saved_keys);
        let output = alice
            .start_in_terminal(&init)
            .answer_prompts(&[YES])
            .expect_ok()
            .output;

        let mut words = output
            .split_whitespace()
            .skip_while(|word| *word != "--kit");
        let kit = fs::read_to_string(alice.file(words.nth(1).expect("the steps name the kit")));
        let kit = Kit::parse(&kit.expect("the kit exists")).expect("the kit is valid");
        assert_eq!(
            kit.payload().holders[0].lock.as_strings(),
            [&*alice.recipient, &*spare.recipient],
            "{form}"
        );
        assert_eq!(
            kit.server().expect("a server").ca.trim(),
            ca.trim(),
            "{form}"
        );
    }

    for (keys, error) in [
        (keys.replace('\n', ""), "several keys are on one line"),
        ("\n".into(), "contains no public key"),
    ] {
        write("alice.pub", keys.as_bytes());
        alice.run(&init).expect_refused(&[error]);
    }
}
