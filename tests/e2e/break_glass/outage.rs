//! Break-glass after the identity provider and the issuer have stopped. Unlike the tests in
//! `offline`, this needs no network namespace.

use harness::break_glass::participant::{KeyKind, Participant};
use harness::break_glass::quorum::{Quorum, log_file};
use harness::system::test_dirs::TestDirs;
use harness::world::World;

static DIRS: TestDirs = TestDirs::new("break_glass_outage");

#[test]
fn ceremony_needs_neither_provider_nor_issuer() {
    let world = World::new(&DIRS, "outage");
    let alice = Participant::on_machine(world.machine("alice"), "alice", KeyKind::X25519);
    let bob = Participant::new(&world.dir, "bob", KeyKind::X25519);
    let quorum = Quorum::create_by_holder(alice, vec![bob], &[]);
    quorum.grant_access_to(&world.cluster);
    let alice = quorum.participant("alice");
    let get_secrets = ["get", "--raw=/api/v1/secrets"];

    drop(world.idp);
    world.issuer.stop();
    alice
        .machine
        .kubectl(&get_secrets)
        .expect_refused(&["cannot be reached"]);

    quorum
        .run_ceremony(&["open", "--reason", "IdP down"])
        .expect_ok();
    alice.kubectl_in_emergency_session(&get_secrets);

    alice.run(&["close"]).expect_ok();
    alice
        .machine
        .kubectl(&get_secrets)
        .expect_refused(&["cannot be reached"]);
}

#[test]
fn holders_sign_a_reason_without_its_joiners() {
    let quorum = Quorum::new(&DIRS.dir("joiners"));

    quorum
        .run_ceremony(&["open", "--reason", "ورود نمی\u{200c}شود"])
        .expect_open_without_access();

    let log = std::fs::read_to_string(log_file(quorum.participant("bob"))).expect("a log");
    assert!(log.contains("ورود نمیشود"), "{log}");
}
