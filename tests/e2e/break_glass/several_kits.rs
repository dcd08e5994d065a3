//! A team that has added or replaced a kit can tell its kits apart.

use std::fs;

use harness::break_glass::participant::{KeyKind, Participant};
use harness::break_glass::quorum::{OPEN_ARGS, Quorum, YES, install_kit, path_arg};
use harness::net::pki::TestCa;
use harness::system::process::{until, write_atomically};
use harness::system::terminal::Terminal;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::json;

use crate::assertions::{assert_contains, unwrap_lines};
use crate::deploy::manual::{BY_HAND_PAGE, block_with};

static DIRS: TestDirs = TestDirs::new("several_kits");

#[test]
fn open_names_the_other_kit_if_no_route_is_ready() {
    let dir = DIRS.dir("open");
    let [old, new] = ["old", "new"].map(|name| Quorum::new(&dir.join(name)));
    install_kit(old.participant("alice"), &new.file);
    let old_kit = format!("--kit={}", path_arg(&old.file));

    let args = [&OPEN_ARGS[..], &[old_kit.as_str()]].concat();
    let open = old.participant("alice").run(&args);

    let new_kit = format!("prod-{}.kit", new.kit().ca_id());
    open.expect_refused(&["Another kit on this machine", &new_kit, "the input ended"]);
}

#[test]
fn open_says_which_kit_can_work_now() {
    let world = World::behind_gateway(&DIRS, "readiness");
    let machine = world.machine_via_gateway("alice");
    machine.whoami();
    let alice = Participant::on_machine(machine, "alice", KeyKind::X25519);
    let bob = Participant::new(&world.dir, "bob", KeyKind::X25519);
    let trusted = Quorum::create_by_holder(alice, vec![bob], &[]);
    world.issuer.trust_kits(&json!([{"kit": trusted.file}]));
    let alice = trusted.participant("alice");
    let unreachable = Quorum::new(&world.dir.join("unreachable"));
    install_kit(alice, &unreachable.file);

    let assert_verdict = |quorum: &Quorum, verdict: &str| {
        // `open` waits only a few seconds, which may not be enough on a busy machine.
        let choice = until("the probes have ended in time", || {
            let open = alice.run(&OPEN_ARGS).expect_refused(&["Several kits"]);
            Some(unwrap_lines(&open.stderr)).filter(|text| !text.contains("no response within"))
        });
        let expected = format!("CA ID {} {verdict}", quorum.kit().ca_id());
        assert_contains(&choice, &expected);
    };
    assert_verdict(&trusted, "Can work now, through here");
    assert_verdict(&unreachable, "May not work now: ");

    world.issuer.stop();
    assert_verdict(&trusted, "Cannot work now: the gateway");
}

#[test]
fn manuals_kit_for_a_new_serving_ca_shows_as_p384_beside_the_old_one() {
    let old = Quorum::new(&DIRS.dir("kinds"));
    let alice = old.participant("alice");
    for name in ["alice", "bob", "carol"] {
        write_atomically(
            &alice.file(&format!("{name}.pub")),
            &old.participant(name).recipient,
        );
    }
    fs::create_dir(alice.file("new")).expect("the home directory is writable");
    write_atomically(&alice.file("new/serving-ca.crt"), &TestCa::new("new").pem());

    let init =
        block_with(BY_HAND_PAGE, "break-glass init").replace("gatepass.example.com", "localhost:2");
    let terminal = Terminal::start(alice.machine.command("bash").args(["-ec", &init]));
    terminal.answer_prompts(&[YES]).expect_ok();

    let choice = alice
        .run(&OPEN_ARGS)
        .expect_refused(&["Several kits"])
        .stderr;
    let status = alice.run(&["status"]).stdout;
    for algorithm in ["Ed25519", "ECDSA P-384"] {
        assert_contains(&unwrap_lines(&choice), &format!("), {algorithm}, created"));
        assert_contains(&status, &format!("algorithm   {algorithm}"));
    }
}

#[test]
fn approve_with_a_replaced_share_asks_for_the_new_one() {
    let dir = DIRS.dir("approve");
    let [old, new] = ["old", "new"].map(|name| Quorum::new(&dir.join(name)));
    let mut requester = new.start_with_share("alice", &["drill"]);

    let mut approver = old.approve("bob");
    approver.send(&requester.next_message());
    approver.close_stdin();

    let refusal = approver.finish();
    refusal.expect_refused(&["outdated or forged", "approve --share NEW-FILE"]);
}

#[test]
fn report_labels_both_identifiers_of_a_kit() {
    let dir = DIRS.dir("report");
    let [alice, bob] = ["alice", "bob"].map(|name| Participant::new(&dir, name, KeyKind::X25519));
    let quorum = Quorum::create_by_holder(alice, vec![bob], &["--fleet=acme"]);
    let kit = quorum.kit();

    let report = quorum.participant("alice").run(&["report"]).expect_ok();

    let hash = kit.hash().to_string();
    let identifiers = format!("CA ID {}, kit hash {hash:.8}", kit.ca_id());
    assert!(report.stdout.contains(&identifiers), "{report:?}");
}
