//! P-384 kits, whose remote holders each respond once.

use std::fs;

use gatepass_break_glass::kit::{Kit, KitAlgorithm};
use harness::break_glass::participant::{KeyKind, Participant};
use harness::break_glass::quorum::{OPEN_ARGS, Quorum, YES, emergency_sessions, path_arg};
use harness::issuer::findings::{credential_id, findings_for};
use harness::net::pki::TestCa;
use harness::system::process::until;
use harness::system::terminal::Terminal;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::json;

use super::fleet::identity_at;

static DIRS: TestDirs = TestDirs::new("break_glass_one_round");

const P384: &str = "--algorithm=ecdsa-p384";
const GATEWAY: &str = "--cluster=prod --server-ca=ca.crt --server=https://localhost:1";
const API_SERVER: &str = "--cluster=prod --server-ca=ca.crt --server=https://localhost:2";
const ISSUER: &str = "--issuer=https://localhost:1";

/// Dave creates a kit for the gateway, and holds no share.
fn set_up(world: &World, is_fleet: bool) -> (Participant, Quorum) {
    let machine = world.machine_via_gateway("alice");
    let dave = Participant::on_machine(machine, "dave", KeyKind::X25519);
    dave.machine.whoami();

    let holders = ["alice", "bob", "carol"]
        .map(|name| Participant::new(&world.dir.join("holders"), name, KeyKind::X25519));
    let name = if is_fleet {
        "--fleet=acme"
    } else {
        "--cluster=prod"
    };
    let quorum = Quorum::create(&dave, holders.into(), &[P384, name]);
    world
        .issuer
        .trust_kits(&json!([{"kit": quorum.file, "fleet": is_fleet}]));
    (dave, quorum)
}

/// Each of two holders pastes the request, and the requester pastes their responses.
fn ask_carol_and_bob(requester: &Participant, quorum: &Quorum, args: &[&str]) {
    let mut requester = requester.start_piped(args);
    requester.wait_for("press Enter to print the request");
    requester.send("");
    let request = requester.next_message();

    for holder in ["carol", "bob"] {
        let (approver, response) = quorum.approve_request(holder, &request);
        approver.finish().expect_ok();
        requester.send(&response);
    }
    requester.finish().expect_ok();
}

#[test]
fn next_steps_fit_the_terminal() {
    let world = World::behind_gateway(&DIRS, "next-steps");
    let (_, quorum) = set_up(&world, false);

    let (_, steps) = quorum.output.split_once("Next steps:").expect("a list");
    let mut prose = steps.lines().filter(|line| !line.starts_with("       "));
    assert!(prose.all(|line| line.len() <= 100), "{steps}");
}

#[test]
fn narrow_terminal_gets_a_kits_verification_words_on_one_line() {
    let world = World::behind_gateway(&DIRS, "narrow");
    let machine = world.machine_via_gateway("alice");
    machine.whoami();
    let [bob, carol] = ["bob", "carol"].map(|name| {
        Participant::new(&world.dir.join("holders"), name, KeyKind::X25519).holder_arg()
    });
    let line = format!(
        "stty cols 40; kubectl-gatepass break-glass init --threshold 2 --holder '{bob}' \
         --holder '{carol}'"
    );

    let init = Terminal::start(machine.command("sh").args(["-c", &line]));
    let output = init.answer_prompts(&[YES]).expect_ok().output;

    let (before_steps, _) = output.split_once("Next steps:").expect("a list");
    let words = before_steps.trim_end().lines().last().unwrap_or_default();
    assert_eq!(words.split_whitespace().count(), 12, "{output}");
}

#[test]
fn two_remote_holders_give_access_in_four_pastes() {
    for (name, is_fleet) in [("cluster", false), ("fleet", true)] {
        let world = World::behind_gateway(&DIRS, name);
        let (dave, quorum) = set_up(&world, is_fleet);
        ask_carol_and_bob(&dave, &quorum, &["drill"]);
        drop(world.idp);

        ask_carol_and_bob(&dave, &quorum, &OPEN_ARGS);

        dave.kubectl_in_emergency_session(&["get", "secrets"]);
        let id = emergency_sessions(&dave)[0]["credentialId"].take();
        let records = world.issuer.audit();
        let grant = records.iter().find_map(|record| record.get("grant"));
        let grant = grant.expect("a record");
        assert_eq!(grant["holders"], json!(["bob", "carol"]));
        assert_eq!(grant["credentialId"], id);

        let report = dave.run(&["report"]).expect_ok().stdout;
        assert_eq!(report.matches("verified: signed by bob, carol").count(), 2);
        dave.run(&["close"]).expect_ok();
    }
}

#[test]
fn open_who_and_revoke_derive_the_same_id() {
    let world = World::behind_gateway(&DIRS, "revocation");
    let (dave, quorum) = set_up(&world, false);
    ask_carol_and_bob(&dave, &quorum, &OPEN_ARGS);
    let id = emergency_sessions(&dave)[0]["credentialId"].take();
    let id = id.as_str().expect("a string");

    let who = dave.machine.gatepass(&["who", "-o", "json"]).expect_ok();
    assert!(who.stdout.contains(id), "{who:?}");

    let file = dave.file("session.crt");
    fs::write(&file, identity_at(&world.issuer, &dave.machine).certificate)
        .expect("the directory is writable");
    dave.machine
        .gatepass(&["revoke", "--certificate", &path_arg(&file)])
        .expect_ok();

    let revocations = world
        .cluster
        .admin_ok(&["get", "revocations", "-o", "json"]);
    assert!(revocations.contains(id), "{revocations}");
    dave.machine
        .kubectl(&["get", "--raw=/api/v1/secrets"])
        .expect_refused(&["access was revoked"]);
}

#[test]
fn reports_the_use_of_a_certificate_that_is_revoked_by_its_hash() {
    let world = World::behind_gateway(&DIRS, "hash");
    let (dave, quorum) = set_up(&world, false);
    ask_carol_and_bob(&dave, &quorum, &OPEN_ARGS);
    let id = emergency_sessions(&dave)[0]["credentialId"].take();
    let id = id.as_str().expect("a string");
    let hash = credential_id(&identity_at(&world.issuer, &dave.machine));
    assert_ne!(hash, id);

    let revocation = json!({"target": {"credentialId": hash}});
    world.cluster.revoke("one-round-hash", &revocation);
    let request = || dave.machine.kubectl(&["get", "--raw=/api/v1/secrets"]);
    until("the revocation applies", || {
        request().stderr.contains("access was revoked")
    });
    request().expect_refused(&["access was revoked"]);

    until("the refused requests have caused a second finding", || {
        findings_for(&world.issuer, id) == ["break-glass-used", "known-bad-credential"]
    });
}

/// A machine without a kubeconfig, for [`init`].
fn offline_creator(name: &'static str) -> Participant {
    let creator = Participant::new(&DIRS.dir(name), "creator", KeyKind::X25519);
    fs::write(creator.file("ca.crt"), TestCa::new("server").pem())
        .expect("the directory is writable");
    creator
}

/// Creates a kit, and keeps only its stored copy.
fn init(creator: &Participant, flags: &str) -> KitAlgorithm {
    let dir = tempfile::tempdir().expect("a directory");
    let holders = ["alice", "bob"].map(|name| Participant::new(dir.path(), name, KeyKind::X25519));
    let (file, _) = Quorum::init(creator, &holders, &Vec::from_iter(flags.split(' ')));

    let text = fs::read_to_string(&file).expect("`init` wrote the file");
    fs::remove_file(file).expect("the directory is writable");
    Kit::parse(&text).expect("the kit is valid").algorithm()
}

#[test]
fn first_kit_is_p384_unless_it_is_for_an_api_server() {
    let creator = offline_creator("default");

    for (flags, expected) in [
        (format!("{GATEWAY} {ISSUER}"), KitAlgorithm::EcdsaP384),
        ("--fleet=acme".into(), KitAlgorithm::EcdsaP384),
        (API_SERVER.into(), KitAlgorithm::Ed25519),
        (format!("{API_SERVER} {ISSUER}"), KitAlgorithm::Ed25519),
    ] {
        assert_eq!(init(&creator, &flags), expected, "{flags}");
    }
}

#[test]
fn replacement_keeps_the_algorithm_unless_it_is_for_an_api_server() {
    let creator = offline_creator("rotation");

    for (flags, expected) in [
        (
            format!("{GATEWAY} {ISSUER} --algorithm=ed25519"),
            KitAlgorithm::Ed25519,
        ),
        (
            format!("{GATEWAY} {ISSUER} --rotate"),
            KitAlgorithm::Ed25519,
        ),
        (
            format!("{GATEWAY} {ISSUER} --rotate {P384}"),
            KitAlgorithm::EcdsaP384,
        ),
        (format!("{GATEWAY} --rotate"), KitAlgorithm::EcdsaP384),
        (
            format!("{API_SERVER} {ISSUER} --rotate"),
            KitAlgorithm::Ed25519,
        ),
        (format!("{GATEWAY} --rotate"), KitAlgorithm::EcdsaP384),
        (
            format!("{GATEWAY} --rotate --algorithm=ed25519"),
            KitAlgorithm::Ed25519,
        ),
        (format!("--fleet=acme {P384}"), KitAlgorithm::EcdsaP384),
        ("--fleet=acme --rotate".into(), KitAlgorithm::EcdsaP384),
    ] {
        assert_eq!(init(&creator, &flags), expected, "{flags}");
    }
}

#[test]
fn p384_kit_is_refused_for_an_api_server() {
    let creator = offline_creator("api-server");
    let holders = "--threshold=2 --holder=alice=passphrase --holder=bob=passphrase";

    for server in [API_SERVER, &format!("{API_SERVER} {ISSUER}")] {
        let command = format!("init {P384} {holders} {server}");
        creator
            .run(&Vec::from_iter(command.split(' ')))
            .expect_refused(&["only gateways accept"]);
    }

    init(&creator, &format!("--fleet=acme {P384}"));
    creator
        .run(&["verify", "--ca"])
        .expect_refused(&["no API server can trust it"]);
}
