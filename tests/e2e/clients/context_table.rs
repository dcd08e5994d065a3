//! Every command in every kind of context. kubectl is the reference: each command must act on the
//! same cluster as the same account, by the only route that works.

mod fixture;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread;

use fixture::{CONTEXT, Fixture, Kind};
use harness::break_glass::participant::{KeyKind, Participant};
use harness::break_glass::quorum::{YES, find_file, path_arg};
use harness::system::process::until;
use serde_json::json;

const CONTEXTS: [(&str, Kind); 9] = [
    ("plain", Kind::Plain),
    ("proxy-url", Kind::Proxy),
    ("tunnel", Kind::Tunnel),
    ("server-name", Kind::ServerName),
    ("server-name-and-proxy", Kind::ServerNameAndProxy),
    ("profile", Kind::Profile),
    ("direct-mode", Kind::DirectMode),
    ("several-files", Kind::SeveralFiles),
    ("kuberc", Kind::Kuberc),
];

type Check = fn(&mut Fixture);

const COMMANDS: [(&str, Check); 11] = [
    ("login", login),
    ("renewal", renewal),
    ("recovery", recovery),
    ("status", status),
    ("doctor", doctor),
    ("revoke", revoke),
    ("who", who),
    ("lend", lend),
    ("sudo", sudo),
    ("drill", drill),
    ("logout", logout),
];

#[test]
fn commands_read_a_context_as_kubectl_does() {
    let mut failures = Vec::new();
    for contexts in CONTEXTS.chunks(3) {
        let start = |&(name, kind)| thread::spawn(move || failed_commands(name, kind));
        let rows: Vec<_> = contexts.iter().map(start).collect();
        for row in rows {
            failures.extend(row.join().expect("the servers start"));
        }
    }

    assert!(failures.is_empty(), "{failures:#?}");
}

fn failed_commands(context: &'static str, kind: Kind) -> Vec<String> {
    let mut fixture = Fixture::start(context, kind);

    let mut failures = Vec::new();
    for (command, check) in COMMANDS {
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            check(&mut fixture);
            fixture.assert_proxy_saw_only_the_server();
        }));
        if outcome.is_err() {
            failures.push(format!("{command} in {context}"));

            // Let kubectl log in if necessary, so that the other commands still get a result.
            fixture.machine().kubectl(&["auth", "whoami"]);
        }
    }
    failures
}

fn login(fixture: &mut Fixture) {
    fixture.gatepass("login").expect_ok();

    assert_eq!(fixture.whoami()["username"], fixture.username);
}

fn renewal(fixture: &mut Fixture) {
    let expired = fixture.credential_id();

    fixture.machine().forget_credential();

    assert_ne!(fixture.credential_id(), expired);
}

fn recovery(fixture: &mut Fixture) {
    let rejected = fixture.credential_id();
    let copy = fixture.copy_credential();
    fixture.invalidate_credential();
    until("the server rejects the credential", || {
        fixture.status_for(&copy) == 401
    });

    fixture.gatepass("revocations").expect_ok();

    assert_ne!(fixture.credential_id(), rejected);
}

fn status(fixture: &mut Fixture) {
    let credential_id = fixture.credential_id();

    let rows = fixture.gatepass("status -o json").expect_ok().json();

    let mut rows = rows.as_array().expect("a list").iter();
    let row = rows.find(|row| row["contexts"] == json!([CONTEXT]));
    let row = row.expect("a row names the context");
    assert_eq!(row["credential"]["credentialId"], credential_id);
}

fn doctor(fixture: &mut Fixture) {
    let report = fixture.gatepass("doctor").expect_ok().stdout;

    let identity = format!("authenticates you as {}", fixture.username);
    assert!(report.contains(&identity), "{report}");
}

fn revoke(fixture: &mut Fixture) {
    let target = format!("colleague-of-{}", fixture.username);
    let is_blocked = || {
        let blocks = "--output=jsonpath={.items[?(@.spec.blockIssuance==true)].spec.target}";
        let list = ["get", "revocations", blocks];
        let revocations = fixture.world.cluster.admin_ok(&list);
        revocations.contains(&format!("\"{target}\""))
    };
    let _elsewhere = fixture.switch_to_unreachable_context();

    let revoke = format!("revoke --context {CONTEXT} --user {target} --block --allow-unknown");
    let output = fixture.gatepass(&revoke).expect_ok();
    assert!(is_blocked());

    let output = output.stdout + &output.stderr;
    let (_, undo) = output.split_once("To undo it: ").expect(&output);
    let undo = undo.lines().next().expect("a command");
    fixture.shell(undo).expect_ok();
    assert!(!is_blocked());
}

fn who(fixture: &mut Fixture) {
    if let Some(table) = fixture.gateway_command("who") {
        assert!(table.contains(&fixture.username), "{table}");
    }
}

fn lend(fixture: &mut Fixture) {
    let command = "lend --read -- kubectl auth whoami";
    if let Some(identity) = fixture.gateway_command(command) {
        assert!(identity.contains(&fixture.username), "{identity}");
        assert!(!identity.contains(&fixture.credential_id()), "{identity}");
    }
}

fn sudo(fixture: &mut Fixture) {
    let command = "sudo --reason INC-42 -- kubectl auth whoami";
    if let Some(identity) = fixture.gateway_command(command) {
        assert!(identity.contains(&fixture.username), "{identity}");
        assert!(identity.contains("gatepass:sudo:"), "{identity}");
    }
}

fn drill(fixture: &mut Fixture) {
    let alice = &fixture.alice;
    let bob = Participant::new(&fixture.world.dir, "bob", KeyKind::X25519);
    let ceremony = |args: &[&str]| alice.start_in_terminal(args).answer_prompts(&[YES]);

    let [first, second] = [alice, &bob].map(|holder| format!("--holder={}", holder.holder_arg()));
    ceremony(&["init", "--threshold=2", &first, &second]).expect_ok();

    let mut drill = vec!["drill".to_owned()];
    for holder in [alice, &bob] {
        let share = find_file(alice, &format!(".{}.share", holder.name));
        drill.push(format!("--share={}", path_arg(&share)));
        drill.push(format!("--identity={}", path_arg(&holder.identity_file())));
    }
    let drill: Vec<_> = drill.iter().map(String::as_str).collect();
    ceremony(&drill).expect_refused("would not grant access");

    fixture.trust_kit(&find_file(alice, ".kit"));
    ceremony(&drill).expect_ok();
}

fn logout(fixture: &mut Fixture) {
    let copy = fixture.copy_credential();

    fixture.gatepass("logout").expect_ok();

    fixture
        .machine()
        .kubectl_without_terminal(&["get", "pods"])
        .expect_refused(&["kubectl gatepass login"]);
    until("the server refuses a copy of the credential", || {
        matches!(fixture.status_for(&copy), 401 | 403)
    });
}
