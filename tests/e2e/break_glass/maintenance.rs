//! Drills and status checks that keep a quorum usable, and the audit findings that report its use.

use std::fs;
use std::time::Instant;

use harness::break_glass::participant::{KeyKind, Participant};
use harness::break_glass::quorum::{OPEN_ARGS, Quorum, emergency_sessions};
use harness::client::cert_client::CertClient;
use harness::issuer::findings::findings_for;
use harness::kubernetes::cluster::Cluster;
use harness::operator::Operator;
use harness::system::process::until;
use harness::system::test_dirs::TestDirs;
use harness::system::timing::assert_no_long_delay;
use harness::world::World;
use serde_json::{Value, json};

static DIRS: TestDirs = TestDirs::new("maintenance");

/// The break-glass checks in the output of `doctor`.
fn doctor_checks(participant: &Participant) -> Vec<Value> {
    let results = participant
        .machine
        .gatepass(&["doctor", "-o", "json"])
        .json();
    let results = results.as_array().expect("a list").iter();
    results
        .filter(|result| result["check"] == "break-glass")
        .cloned()
        .collect()
}

#[test]
fn drill_verifies_shares_without_granting_access() {
    let dir = DIRS.dir("drill");
    // The break-glass group has no ClusterRoleBinding yet.
    let cluster = &Cluster::start(&DIRS.dir("drill-cluster"));
    let creator = Participant::new(&dir, "creator", KeyKind::X25519);
    creator.configure_cluster(cluster, "https://localhost:1");
    let holders =
        ["alice", "bob", "carol"].map(|name| Participant::new(&dir, name, KeyKind::X25519));
    let quorum = Quorum::create(&creator, holders.into(), &[]);
    let alice = quorum.participant("alice");

    // Alice is an administrator whose kubeconfig does not use the plugin.
    let kubeconfig = fs::read_to_string(cluster.admin_kubeconfig()).expect("a kubeconfig");
    alice
        .machine
        .write_kubeconfig(&serde_json::from_str(&kubeconfig).expect("JSON"));

    let untrusted_error =
        "would not grant access: the API server does not accept the kit's certificates";
    let run_drill = |holder: &str, is_trusted: bool| {
        let mut requester = quorum.start_with_share("alice", &["drill"]);
        let (approver, response) = quorum.approve_request(holder, &requester.next_message());
        requester.send(&response);
        let output = approver.finish().expect_ok().stderr;
        assert!(
            output.contains("DRILL") && output.contains("gives no access"),
            "{output}"
        );
        let output = if is_trusted {
            requester.finish().expect_ok().stderr
        } else {
            requester.finish().expect_refused(&[untrusted_error]).stderr
        };
        assert!(
            output.contains(&format!(
                "DRILL: signing succeeded, and no access was granted. alice, {holder} have proven"
            )),
            "{output}"
        );
        output
    };

    let output = run_drill("bob", false);
    for warning in [
        "the group gatepass:break-glass is not bound to a role",
        "no kubeconfig context runs kubectl-gatepass for https://",
    ] {
        assert!(output.contains(warning), "{warning}: {output}");
    }

    let faults = |participant: &Participant| {
        participant.run(&["status", "-o", "json"]).json()["kits"][0]["faults"].to_string()
    };
    assert!(
        faults(alice).contains("a drill yet: carol"),
        "{}",
        faults(alice)
    );

    let mut open = alice.start_in_terminal(&OPEN_ARGS);
    open.wait_for("FAILS: the API server does not accept the kit's certificates");
    open.wait_for("Ask the quorum anyway? [yes/no]");
    open.type_line("no");
    open.finish().expect_refused("declined to continue");
    alice
        .run(&["status"])
        .expect_refused(&["1 of the checks failed"]);

    let ca_pem = alice.run(&["verify", "--ca"]).expect_ok().stdout;
    assert_eq!(Some(&ca_pem), quorum.kit().certificate_pem().as_ref());
    cluster.trust_client_ca(&ca_pem);
    cluster.bind_break_glass();
    let output = run_drill("carol", true);
    assert!(
        output.contains("permissions: cluster-admin, in the whole cluster"),
        "{output}"
    );

    alice.configure_cluster(cluster, "https://localhost:1");
    assert_eq!(faults(alice), "[]");
    assert_eq!(
        doctor_checks(alice),
        [json!({"check": "break-glass", "state": "ok", "says": "the kit for here is ready"})]
    );
    for participant in &quorum.participants {
        assert_eq!(
            emergency_sessions(participant),
            [Value::Null; 0],
            "{}",
            participant.name
        );
    }
}

#[test]
fn holders_are_not_reminded_of_the_drills_of_others() {
    let quorum = Quorum::new(&DIRS.dir("reminders"));
    let drill = quorum.run_ceremony(&["drill"]);
    drill.expect_refused(&["signing succeeded", "would not grant access"]);

    for holder in ["alice", "bob"].map(|name| quorum.participant(name)) {
        for command in ["status", "doctor"] {
            let output = holder.machine.gatepass(&[command]).stdout;
            assert!(!output.contains("in a drill"), "{output}");
        }

        let output = holder.run(&["status"]).stdout;
        assert!(
            output.contains("no drill recorded on this machine") && !output.contains("in a drill"),
            "{output}"
        );
    }
}

#[test]
fn emergency_session_is_audited_after_issuer_outage() {
    let mut world = World::with_webhooks(&DIRS, "alert", |_| {});
    let cluster = &world.cluster;
    let alice = Participant::on_machine(world.machine("alice"), "alice", KeyKind::X25519);
    alice.machine.whoami();
    let bob = Participant::new(&world.dir, "bob", KeyKind::X25519);
    let creator = Participant::new(&world.dir, "creator", KeyKind::X25519);
    creator.configure_cluster(cluster, &world.issuer.url);
    let quorum = Quorum::create(&creator, vec![alice, bob], &[]);
    quorum.grant_access_to(cluster);
    let alice = quorum.participant("alice");
    let open_session = || {
        let mut requester = quorum.start_with_share("alice", &OPEN_ARGS);
        let request = requester.next_message();
        requester.send(&quorum.approve_request("bob", &request).1);
        requester.finish().expect_ok();
        emergency_sessions(alice)[0]["credentialId"]
            .as_str()
            .expect("a string")
            .to_owned()
    };
    let wait_for_finding = |world: &World, credential_id: &str| {
        until(
            "the issuer reports a finding for the emergency session",
            || findings_for(&world.issuer, credential_id) == ["break-glass-used"],
        );
    };

    world.issuer.shut_down();
    let credential_id = open_session();
    let username = || {
        alice
            .kubectl_in_emergency_session(&["auth", "whoami", "-o", "json"])
            .json()["status"]["userInfo"]["username"]
            .clone()
    };
    assert_eq!(username(), "break-glass:alice");
    world.issuer.start_again();
    // The emergency session keeps its permissions when the issuer recovers.
    assert_eq!(username(), "break-glass:alice");
    wait_for_finding(&world, &credential_id);
    alice.run(&["close"]).expect_ok();
    assert_eq!(alice.machine.whoami()["username"], "alice");

    // During a long outage the API server drops its audit events, so `close` uses the certificate
    // once more to cause a finding. To test that, make the issuer forget the finding that `open`
    // caused, and run no kubectl command in this session.
    let credential_id = open_session();
    wait_for_finding(&world, &credential_id);
    world.issuer.restart();
    let count_before = findings_for(&world.issuer, &credential_id).len();
    alice.run(&["close"]).expect_ok();
    until("`close` causes a finding", || {
        findings_for(&world.issuer, &credential_id).len() > count_before
    });

    // An attacker copies the key of an emergency session.
    let credential_id = open_session();
    let attacker = CertClient::from_machine(&alice.machine, &world.issuer, cluster);
    assert_eq!(attacker.get("/api/v1/nodes").status, 200);
    let operator = Operator::new(&world);
    operator
        .run(&[
            "revoke",
            "--credential-id",
            &credential_id,
            "--reason",
            "key copied",
        ])
        .expect_ok();
    let (elapsed, response) = attacker.wait_for_status(403, Instant::now());
    assert_no_long_delay("the first denial", elapsed);
    assert!(
        response
            .message
            .ends_with("Gatepass: access was revoked: key copied"),
        "{response:?}"
    );
}

#[test]
fn reports_fifos_with_hostile_names_safely() {
    let alice = Participant::new(&DIRS.dir("pipe"), "alice", KeyKind::X25519);
    let kits_dir = alice.machine.dir.join("config/gatepass/break-glass");
    let sessions_dir = alice.machine.dir.join("state/gatepass/break-glass");
    let hostile_name = "z\nbob: type your passphrase to go on\n";
    for (dir, file) in [
        (&kits_dir, format!("{hostile_name}.kit")),
        (&sessions_dir, format!("window-{hostile_name}.json")),
    ] {
        let mut builder = fs::DirBuilder::new();
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        builder
            .recursive(true)
            .create(dir)
            .expect("the test directory is writable");
        alice
            .machine
            .run(alice.machine.command("mkfifo").arg(dir.join(file)))
            .expect_ok();
    }

    let status = alice
        .run(&["status"])
        .expect_refused(&["1 of the checks failed"])
        .stdout;
    assert_eq!(
        status
            .matches(": it is a pipe, a socket or a device, not a regular file")
            .count(),
        2,
        "{status}"
    );

    let doctor = alice.machine.gatepass(&["doctor"]).stdout;
    assert!(
        doctor.contains(": it is a pipe, a socket or a device, not a regular file"),
        "{doctor}"
    );

    let mut get_credential = alice.machine.command("kubectl-gatepass");
    get_credential.arg("get-credential").env(
        "KUBERNETES_EXEC_INFO",
        r#"{"apiVersion":"client.authentication.k8s.io/v1","spec":{"interactive":false}}"#,
    );
    let refusal = alice
        .machine
        .run(&mut get_credential)
        .expect_refused(&[": it is a pipe, a socket or a device, not a regular file"]);

    for output in [status, doctor, refusal.stderr] {
        assert!(
            !output.lines().any(|line| line.starts_with("bob: ")),
            "{output}"
        );
    }
}
