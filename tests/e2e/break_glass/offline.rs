//! Break-glass when only the API server is reachable, in a network namespace without external
//! routes.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use gatepass_ceremony::encryption::{Prompter, read_identities};
use gatepass_ceremony::share::Share;
use harness::break_glass::participant::{KeyKind, Participant};
use harness::break_glass::piped_process::PipedProcess;
use harness::break_glass::quorum::{
    OPEN_ARGS, Quorum, SHARE_FILE, YES, emergency_sessions, install_kit, log_file, path_arg,
};
use harness::client::machine::Machine;
use harness::kubernetes::cluster::Cluster;
use harness::system::clock::Clock;
use harness::system::leaks;
use harness::system::netns::run_isolated;
use harness::system::terminal::Input;
use harness::system::test_dirs::TestDirs;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use crate::assertions::assert_contains;

use super::key_exposure::key_package;

static DIRS: TestDirs = TestDirs::new("offline");
/// The URL of an issuer that is down.
const UNREACHABLE_ISSUER: &str = "https://localhost:1";
const HOUR: i64 = 3600;

/// Asserts that kubectl authenticates as the user who opened the emergency session, and that every
/// command prints the session's notice.
fn assert_access(participant: &Participant) {
    let whoami = participant.kubectl_in_emergency_session(&["auth", "whoami", "-o", "json"]);
    let user = &whoami.json()["status"]["userInfo"];
    assert_eq!(
        user["username"],
        format!("break-glass:{}", participant.name)
    );
    assert_eq!(
        user["groups"],
        json!(["gatepass:break-glass", "system:authenticated"])
    );
    let cluster_roles =
        participant.kubectl_in_emergency_session(&["get", "clusterroles", "-o", "name"]);
    assert!(
        cluster_roles
            .stdout
            .contains("clusterrole.rbac.authorization.k8s.io/admin"),
        "{}",
        cluster_roles.stdout
    );
}

/// Asserts that kubectl is denied access and prints no emergency session notice.
fn assert_no_access(participant: &Participant) {
    let whoami = participant
        .machine
        .kubectl(&["auth", "whoami"])
        .expect_refused(&["cannot be reached"]);
    assert!(
        !whoami.stderr.contains("BREAK-GLASS"),
        "{}{}",
        whoami.stdout,
        whoami.stderr
    );
}

/// Whether any file under `dir` contains a private key.
fn contains_private_key(dir: &Path) -> bool {
    let needles = BTreeSet::from(["PRIVATE KEY-----".to_owned()]);
    !leaks::in_files(dir, &needles, &|_| false).is_empty()
}

#[test]
fn local_quorum_grants_access_until_expiry_or_close() {
    if !run_isolated(&DIRS.dir("local-netns")) {
        return;
    }

    let dir = DIRS.dir("local");
    let cluster = Cluster::start(&dir.join("cluster"));
    let clock = Clock::new(&dir, 0);
    let machine = Machine::without_idp(&dir.join("alice"), Some(&clock), None);
    let alice = Participant::on_machine(machine, "alice", KeyKind::X25519);
    alice.configure_cluster(&cluster, UNREACHABLE_ISSUER);

    let holders = vec![
        Participant::new(
            &dir,
            "bob",
            KeyKind::SshEd25519Locked("correct horse battery"),
        ),
        Participant::new(&dir, "carol", KeyKind::SshRsa),
        Participant::new(&dir, "erin", KeyKind::Passphrase),
    ];

    // The cluster name, API server and issuer come from Alice's kubeconfig.
    let quorum = Quorum::create(&alice, holders, &[]);
    quorum.grant_access_to(&cluster);
    assert_no_access(&alice);

    let share_args = quorum.share_args(&["carol", "bob"]);
    let open_args: Vec<_> = OPEN_ARGS
        .into_iter()
        .chain(share_args.iter().map(String::as_str))
        .collect();
    let answers = [
        YES,
        (
            "Type passphrase for OpenSSH key ",
            Input::Secret("correct horse battery"),
        ),
    ];
    let open_session = || {
        let terminal = alice.start_in_terminal(&open_args);
        terminal.answer_prompts(&answers).expect_ok().output
    };
    let has_stored_key = || contains_private_key(&alice.machine.dir.join("state"));

    // Carol and Bob approve at Alice's machine, so there are no messages to exchange.
    let output = open_session();
    for expected in [
        "why          \"IdP down, ticket 4711\"",
        "gives        user break-glass:alice, group gatepass:break-glass",
        "carol: do you agree",
        "bob: do you agree",
        "you are break-glass:alice until ",
        "kubectl --context=here auth whoami",
    ] {
        assert_contains(&output, expected);
    }
    assert!(!output.contains("BEGIN GATEPASS"), "{output}");
    assert_access(&alice);
    assert!(has_stored_key());

    // Closing the session ends access.
    let close_result = alice.run(&["close"]).expect_ok();
    assert_contains(&close_result.stderr, "is closed, and its key is deleted");
    assert!(!has_stored_key());
    assert_no_access(&alice);
    alice
        .run(&["close"])
        .expect_refused(&["no emergency session is open"]);

    // If the kubeconfig does not use the plugin, the suggested command gives access.
    let original_kubeconfig = alice.machine.read_kubeconfig();
    let mut kubelogin_kubeconfig = original_kubeconfig.clone();
    kubelogin_kubeconfig["users"][0]["user"]["exec"]["command"] = json!("kubelogin");
    alice.machine.write_kubeconfig(&kubelogin_kubeconfig);
    alice.run_suggested_command(&open_session());
    alice.machine.write_kubeconfig(&original_kubeconfig);

    // A second emergency session replaces the first, and the output shows the first session's
    // credential ID.
    let first_id = emergency_sessions(&alice)[0]["credentialId"].clone();
    let output = open_session();
    assert_contains(&output, "to replace it? [yes/no]");
    assert_contains(&output, first_id.as_str().expect("a string"));
    assert_eq!(emergency_sessions(&alice).len(), 1);

    // The session expires after an hour.
    clock.set(HOUR);
    assert_no_access(&alice);
    assert_eq!(emergency_sessions(&alice), [Value::Null; 0]);
    assert!(!has_stored_key());

    // Validity follows the API server's clock, not the client's.
    clock.set(-2 * HOUR);
    assert_contains(&open_session(), "Using the API server's clock");
    // kubectl uses the real clock, so it considers the credential expired and runs the plugin more
    // than once. The session's notice may therefore repeat, which `assert_access` would reject.
    assert_eq!(alice.machine.whoami()["username"], "break-glass:alice");
}

/// A `Prompter` that returns `None` for every prompt.
struct NoPrompts;

impl Prompter for NoPrompts {
    fn show(&self, _: &str) {}

    fn confirm(&self, _: &str, _: &str, _: Option<&str>) -> Option<bool> {
        None
    }

    fn prompt_text(&self, _: &str) -> Option<String> {
        None
    }

    fn prompt_secret(&self, _: &str) -> Option<Zeroizing<String>> {
        None
    }
}

/// Decrypts a holder's share file with the holder's key.
pub(crate) fn decrypt_share(participant: &Participant) -> Share {
    let prompter = Arc::new(NoPrompts) as Arc<dyn Prompter>;
    let keys = read_identities("key", participant.key_file_contents().as_bytes(), &prompter)
        .expect("the harness made the key");
    let file = fs::read_to_string(participant.file(SHARE_FILE)).expect("the share file exists");
    Share::decrypt(&file, &keys, prompter.as_ref()).expect("the share is encrypted to that key")
}

fn assert_messages_contain_no_secrets(messages: [String; 2], holders: [&Participant; 2]) {
    let messages = messages.map(|text| {
        let body: String = text.lines().filter(|line| !line.starts_with('-')).collect();
        let bytes = data_encoding::BASE64
            .decode(body.as_bytes())
            .expect("base64");
        format!("{text}{}", String::from_utf8_lossy(&bytes))
    });

    let secrets = holders.map(|participant| {
        let scalar = key_package(&decrypt_share(participant))
            .signing_share()
            .serialize();
        let encoded = [
            data_encoding::HEXLOWER.encode(&scalar),
            data_encoding::BASE64.encode(&scalar),
        ];
        [
            &encoded[..],
            &[participant.key_file_contents().trim().to_owned()],
        ]
        .concat()
    });
    let secrets = leaks::fragments(secrets.concat());

    assert_eq!(
        leaks::in_text("the exchanged messages", &messages.concat(), &secrets),
        Vec::<String>::new()
    );
}

fn assert_report_verifies_both_ceremonies(alice: &Participant, bob: &Participant) {
    let bob_log = path_arg(&log_file(bob));
    let report = alice.run(&["report", &bob_log]).expect_ok().stdout;

    assert_eq!(
        report.matches("verified: signed by alice, bob").count(),
        2,
        "{report}"
    );
    assert_eq!(
        report.matches("; verified: signed by bob").count(),
        2,
        "{report}"
    );
}

/// Edits a copy of Bob's log to claim that Carol signed.
fn assert_report_detects_forged_signer(alice: &Participant, bob: &Participant) {
    let log = fs::read_to_string(log_file(bob)).expect("Bob's log exists");
    let forged_log = alice.file("forged.log");
    fs::write(
        &forged_log,
        log.replace(r#""holder":"bob""#, r#""holder":"carol""#),
    )
    .expect("the home directory is writable");

    let forged_report = alice
        .run(&["report", &path_arg(&forged_log)])
        .expect_failure_report(&["NEEDS INVESTIGATION"]);
    assert!(
        forged_report.stdout.starts_with("NEEDS INVESTIGATION: "),
        "{}",
        forged_report.stdout
    );
}

fn assert_report_needs_kit_to_verify(auditor: &Participant, quorum: &Quorum) {
    let bob_log = path_arg(&log_file(quorum.participant("bob")));
    let output = auditor.run(&["report", &bob_log]).expect_ok().stdout;
    assert_contains(
        &output,
        "not verified, because its kit is not on this machine",
    );

    install_kit(auditor, &quorum.file);
    let output = auditor.run(&["report", &bob_log]).expect_ok().stdout;
    assert_contains(&output, "; verified: signed by bob");
}

#[test]
fn last_remote_holder_needs_one_round_trip() {
    if !run_isolated(&DIRS.dir("remote-netns")) {
        return;
    }

    let dir = DIRS.dir("remote");
    let cluster = Cluster::start(&dir.join("cluster"));
    let creator = Participant::new(&dir, "creator", KeyKind::X25519);
    creator.configure_cluster(&cluster, UNREACHABLE_ISSUER);

    // Bob has no network access. His messages could be relayed by telephone.
    let holders = vec![
        Participant::new(&dir, "alice", KeyKind::X25519),
        Participant::new(&dir, "bob", KeyKind::SshEd25519).offline(),
        Participant::new(&dir, "carol", KeyKind::SshRsa),
    ];
    let quorum = Quorum::create(&creator, holders, &[]);
    quorum.grant_access_to(&cluster);
    let (alice, bob) = (quorum.participant("alice"), quorum.participant("bob"));
    alice.configure_cluster(&cluster, UNREACHABLE_ISSUER);

    // Delete Bob's stored kit. In the first ceremony he needs only the path of his share file, as
    // the runbook says.
    fs::remove_dir_all(bob.machine.dir.join("config/gatepass/break-glass"))
        .expect("Bob has a stored kit");

    let mut requester = quorum.start_with_share("alice", &OPEN_ARGS);
    let request = requester.next_message();
    let (approver, response) = quorum.approve_request("bob", &request);
    // Bob takes part in no second round: his process exits before Alice's process receives his
    // response.
    let approve_result = approver.finish().expect_ok();
    requester.send(&response);
    let open_result = requester.finish().expect_ok();

    assert_contains(&open_result.stderr, "you are break-glass:alice until ");
    for stderr in [&approve_result.stderr, &open_result.stderr] {
        assert!(
            !stderr.contains("[yes/no]"),
            "no confirmation prompt is expected, because making the request or typing the \
             verification words is the approval: {stderr}"
        );
    }
    assert_access(alice);
    alice.run(&["close"]).expect_ok();

    // In the second ceremony, the plugin reuses the saved share file paths. Alice's OS username
    // also differs from her holder name.
    let mut command = alice.command(&[&OPEN_ARGS[..], &["--as", "alice"]].concat());
    command.env("USER", "asmith");
    let mut requester = PipedProcess::start("alice", command);
    let shown = requester.wait_for("(if there are no more, press Enter to print the request):");
    for expected in [
        "55 minutes, until ",
        "Using your share file",
        "Approvals so far: 1 of 2",
    ] {
        assert_contains(&shown, expected);
    }

    requester.send("");
    let request = requester.next_message();
    let mut approver = bob.start_piped(&["approve"]);
    approver.send(&request);
    harness::break_glass::quorum::enter_verification_words(&mut approver, &request);
    requester.send(&approver.next_message());
    requester.wait_for("you are break-glass:alice until ");
    requester.finish().expect_ok();

    assert_messages_contain_no_secrets([request, response], [alice, bob]);
    assert_report_verifies_both_ceremonies(alice, bob);
    assert_report_detects_forged_signer(alice, bob);

    let auditor = Participant::new(&dir, "auditor", KeyKind::X25519);
    assert_report_needs_kit_to_verify(&auditor, &quorum);
}
