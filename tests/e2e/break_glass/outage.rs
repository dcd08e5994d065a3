//! Break-glass after the identity provider and the issuer have stopped. Unlike the tests in
//! `offline`, this needs no network namespace.

use harness::break_glass::participant::{KeyKind, Participant};
use harness::break_glass::quorum::{Quorum, install_kit, log_file};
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
fn login_and_doctor_name_the_clusters_kit_in_an_outage() {
    const ADVICE: &str = "if you still cannot log in, run: kubectl gatepass break-glass open";
    const LIMIT: &str = "a kit that only the gateway accepts cannot help";
    let world = World::new(&DIRS, "advice");
    let [alice, bob] = ["alice", "bob"].map(|name| {
        let machine = world.machine_without_desktop(name);
        machine.whoami();
        Participant::on_machine(machine, name, KeyKind::X25519)
    });
    let carol = Participant::new(&world.dir, "carol", KeyKind::X25519);
    let quorum = Quorum::create_by_holder(alice, vec![carol], &[]);
    let alice = &quorum.participant("alice").machine;
    // Bob has only the kit of another cluster.
    install_kit(&bob, &Quorum::new(&world.dir.join("other")).file);

    let assert_advice = |check: &str| {
        for (machine, has_kit) in [(alice, true), (&bob.machine, false)] {
            let names_limit = has_kit && check == "issuer";
            let login = machine
                .gatepass(&["login"])
                .expect_refused(&["cannot be reached"]);
            assert_eq!(login.stderr.contains(ADVICE), has_kit, "{login:?}");
            assert_eq!(login.stderr.contains(LIMIT), names_limit, "{login:?}");
            assert!(!login.stderr.contains("gatepass login"), "{login:?}");

            let report = machine.gatepass(&["doctor"]).stdout;
            let mut lines = report.lines();
            let failure = lines.find(|line| line.starts_with(&format!("FAILED   {check} ")));
            assert_eq!(failure.expect(check).contains(ADVICE), has_kit, "{report}");
            assert_eq!(
                failure.expect(check).contains(LIMIT),
                names_limit,
                "{report}"
            );
        }
    };

    drop(world.idp);
    assert_advice("idp");

    world.issuer.stop();
    assert_advice("issuer");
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
