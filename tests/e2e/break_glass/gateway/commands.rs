//! The `break-glass` commands, run by a user whose only kubeconfig context points to the gateway.

use harness::break_glass::participant::{KeyKind, Participant};
use harness::break_glass::piped_process::PipedProcess;
use harness::break_glass::quorum::{OPEN_ARGS, Quorum, emergency_sessions, path_arg};
use harness::net::http::free_port;
use harness::net::pki::TestCa;
use harness::system::process::{combined_output, until, write_atomically};
use harness::world::World;
use serde_json::{Value, json};

use super::DIRS;
use crate::assertions::{assert_contains, unwrap_lines};
use crate::break_glass::fleet::{assert_row, replace_session, start_watch};

const REMOVE_CA: &str = "docs/api-server-cas.md#remove-a-ca";

/// Alice logs in and creates a kit with these arguments. She and Bob hold its shares.
fn make_kit(world: &World, args: &[&str]) -> Quorum {
    let alice =
        Participant::on_machine(world.machine_via_gateway("alice"), "alice", KeyKind::X25519);
    alice.machine.whoami();
    Quorum::create_by_holder(
        alice,
        vec![Participant::new(&world.dir, "bob", KeyKind::X25519)],
        args,
    )
}

/// Creates a kit whose server URL is the API server instead of the gateway, like the kits of
/// earlier releases.
fn make_api_server_kit(world: &World, extra_args: &[&str]) -> Quorum {
    let ca = path_arg(&world.cluster.ca_file());
    let args = [
        "--cluster",
        "here",
        "--server",
        &world.cluster.url,
        "--server-ca",
        &ca,
    ];
    make_kit(world, &[&args, extra_args].concat())
}

fn doctor_check(participant: &Participant, check_name: &str) -> Value {
    let results = participant
        .machine
        .gatepass(&["doctor", "-o", "json"])
        .json();
    let mut results = results.as_array().expect("a list").iter();
    results
        .rfind(|result| result["check"] == check_name)
        .expect("`doctor` reports the check")
        .clone()
}

#[test]
fn new_kit_works_once_gateway_lists_it() {
    let mut world = World::behind_gateway(&DIRS, "new-kit");
    let quorum = make_kit(&world, &[]);
    let alice = quorum.participant("alice");
    let refusal = format!(
        "the gateway {} does not accept the kit's certificates",
        world.issuer.url
    );
    quorum
        .run_ceremony(&["drill"])
        .expect_refused(&[&refusal, "to `breakGlass`"]);
    assert_eq!(doctor_check(alice, "break-glass")["state"], "failed");

    world.issuer.trust_kits(&json!([{"kit": quorum.file}]));
    let stderr = quorum.run_ceremony(&["drill"]).expect_ok().stderr;
    assert!(!stderr.contains("WARNING"), "{stderr}");
    assert_eq!(doctor_check(alice, "break-glass")["state"], "ok");
    let report = alice.machine.gatepass(&["doctor"]).stdout;
    assert!(report.contains("authenticates you as alice"), "{report}");

    alice
        .run(&["drill", "--all-contexts"])
        .expect_refused(&["only for the cluster"]);
    quorum.run_ceremony(&OPEN_ARGS).expect_ok();
    let records = world.issuer.audit();
    let grant = records
        .iter()
        .find_map(|record| record.get("grant"))
        .expect("a record");
    assert_eq!(grant["reason"], OPEN_ARGS[2]);
    assert_eq!(grant["holders"], json!(["alice", "bob"]));
    alice.kubectl_in_emergency_session(&["get", "secrets"]);
    alice
        .machine
        .gatepass(&["who", "--all-contexts"])
        .expect_ok();
    let kubeconfig = alice.file("break-glass.kubeconfig");
    std::fs::write(
        &kubeconfig,
        alice.run(&["verify", "--kubeconfig"]).expect_ok().stdout,
    )
    .expect("the home directory is writable");
    alice.kubectl_in_emergency_session(&["--kubeconfig", &path_arg(&kubeconfig), "get", "secrets"]);
    alice.run(&["close"]).expect_ok();
    assert_eq!(alice.machine.whoami()["username"], "alice");

    world.issuer.shut_down();
    quorum
        .run_ceremony(&["drill"])
        .expect_refused(&["would not grant access: the gateway "]);
}

#[test]
fn open_checks_access_beside_a_broken_admission_webhook() {
    let world = World::behind_gateway_with(&DIRS, "admission", &[]);
    let cluster = &world.cluster;
    cluster.bind_break_glass();
    let quorum = make_kit(&world, &[]);
    let alice = quorum.participant("alice");
    world.issuer.trust_kits(&json!([{"kit": quorum.file}]));
    cluster.apply(&json!({
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": "policy"},
        "webhooks": [{
            "name": "policy.example.com",
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
            "clientConfig": {"service": {"namespace": "default", "name": "missing"}},
            "rules": [{
                "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*"],
                "operations": ["CREATE"],
            }],
        }],
    }));
    until("the webhook fails access reviews", || {
        let review = cluster.admin(&["auth", "can-i", "get", "pods"]);
        combined_output(&review).contains("policy.example.com")
    });

    let output = quorum.run_ceremony(&OPEN_ARGS).expect_ok();
    assert_contains(&unwrap_lines(&output.stderr), "policy.example.com");
    alice.kubectl_in_emergency_session(&["get", "--raw=/api/v1/secrets"]);

    cluster.admin_ok(&["delete", "clusterrolebinding", "gatepass-break-glass"]);
    until("the session has lost its permissions", || {
        let output = alice.machine.kubectl(&["get", "--raw=/api/v1/secrets"]);
        output.stderr.contains("forbidden")
    });
    alice.run(&["close"]).expect_ok();
    let output = quorum.run_ceremony(&OPEN_ARGS).expect_open_without_access();
    assert_contains(
        &unwrap_lines(&output.stderr),
        "permissions cannot be checked",
    );
}

#[test]
fn session_can_revoke_its_own_certificate() {
    let world = World::behind_gateway(&DIRS, "self-revocation");
    let quorum = make_kit(&world, &[]);
    let alice = quorum.participant("alice");
    world.issuer.trust_kits(&json!([{"kit": quorum.file}]));
    for selection in ["--context=here", "--contexts=here"] {
        quorum.run_ceremony(&OPEN_ARGS).expect_ok();
        let sessions = emergency_sessions(alice);
        let id = sessions[0]["credentialId"].as_str().expect("a string");
        alice
            .machine
            .gatepass(&["revoke", "--credential-id", id, selection])
            .expect_ok();
        alice
            .machine
            .kubectl(&["get", "--raw=/api/v1/secrets"])
            .expect_refused(&["access was revoked"]);
        alice.run(&["close"]).expect_ok();
    }
}

#[test]
fn revoke_and_close_say_that_an_api_server_still_accepts_the_session() {
    let world = World::behind_gateway(&DIRS, "bypass");
    let quorum = make_api_server_kit(&world, &["--issuer", &world.issuer.url]);
    quorum.grant_access_to(&world.cluster);
    world.issuer.trust_kits(&json!([{"kit": quorum.file}]));
    let alice = quorum.participant("alice");
    let kubeconfig = alice.file("api-server.kubeconfig");
    write_atomically(
        &kubeconfig,
        &alice.run(&["verify", "--kubeconfig"]).expect_ok().stdout,
    );
    let direct = format!("--kubeconfig={}", path_arg(&kubeconfig));

    for selection in ["--context=here", "--contexts=here"] {
        quorum.run_ceremony(&OPEN_ARGS).expect_ok();
        let sessions = emergency_sessions(alice);
        let id = sessions[0]["credentialId"].as_str().expect("a string");

        let revoke = alice
            .machine
            .gatepass(&["revoke", "--credential-id", id, selection])
            .expect_ok();
        alice.kubectl_in_emergency_session(&[&direct, "get", "--raw=/api/v1/secrets"]);
        let close = alice.run(&["close"]).expect_ok();

        assert_contains(&(revoke.stdout + revoke.stderr.as_str()), REMOVE_CA);
        assert_contains(&close.stderr, REMOVE_CA);
    }
}

#[test]
fn doctor_advises_closing_a_revoked_session() {
    let world = World::behind_gateway(&DIRS, "doctor-revoked");
    let quorum = make_kit(&world, &[]);
    let alice = quorum.participant("alice");
    world.issuer.trust_kits(&json!([{"kit": quorum.file}]));
    quorum.run_ceremony(&OPEN_ARGS).expect_ok();
    let report = alice.machine.gatepass(&["doctor"]).expect_ok().stdout;
    assert_contains(&report, "break-glass:alice (groups: gatepass:break-glass)");

    let sessions = emergency_sessions(alice);
    let id = sessions[0]["credentialId"].as_str().expect("a string");
    alice
        .machine
        .gatepass(&["revoke", "--credential-id", id])
        .expect_ok();

    let doctor = alice.machine.gatepass(&["doctor"]);
    doctor.expect_failure_report(&["return to your own login: kubectl gatepass break-glass close"]);
}

#[test]
fn close_names_no_api_server_for_a_p384_kit() {
    let world = World::behind_gateway(&DIRS, "close-p384");
    let quorum = make_kit(&world, &["--algorithm=ecdsa-p384"]);
    world.issuer.trust_kits(&json!([{"kit": quorum.file}]));
    quorum.run_ceremony(&OPEN_ARGS).expect_ok();

    let close = quorum.participant("alice").run(&["close"]).expect_ok();

    assert_contains(&close.stderr, "now revoked");
    assert!(!close.stderr.contains(REMOVE_CA), "{close:?}");
}

#[test]
fn close_ends_the_sessions_watches() {
    let world = World::behind_gateway(&DIRS, "close-watch");
    let quorum = make_kit(&world, &[]);
    let alice = quorum.participant("alice");
    world.issuer.trust_kits(&json!([{"kit": quorum.file}]));
    quorum.run_ceremony(&OPEN_ARGS).expect_ok();
    let mut watch = start_watch(alice, "here");

    let close = alice.run(&["close"]).expect_ok();

    assert!(
        !close.stderr.contains("revoke --credential-id"),
        "{close:?}"
    );
    until("the watch ends", || watch.exit_status());
    quorum.run_ceremony(&OPEN_ARGS).expect_ok();
    alice.kubectl_in_emergency_session(&["get", "secrets"]);
}

#[test]
fn close_ends_the_watches_of_the_sessions_that_were_replaced() {
    let world = World::behind_gateway(&DIRS, "close-replaced");
    let quorum = make_kit(&world, &[]);
    let alice = quorum.participant("alice");
    world.issuer.trust_kits(&json!([{"kit": quorum.file}]));
    quorum.run_ceremony(&OPEN_ARGS).expect_ok();
    let mut watch = start_watch(alice, "here");
    replace_session(&quorum, &[]);
    replace_session(&quorum, &[]);
    assert!(watch.exit_status().is_none(), "the repair goes on");

    let close = alice.run(&["close"]).expect_ok();

    assert!(!close.stderr.contains("WARNING"), "{close:?}");
    until("the first session's watch ends", || watch.exit_status());
}

#[test]
fn revoked_session_says_how_to_revoke_the_one_that_it_replaced() {
    let world = World::behind_gateway(&DIRS, "close-revoked");
    let quorum = make_kit(&world, &[]);
    let alice = quorum.participant("alice");
    world.issuer.trust_kits(&json!([{"kit": quorum.file}]));
    let current_id = || {
        let id = &emergency_sessions(alice)[0]["credentialId"];
        id.as_str().expect("a string").to_owned()
    };
    quorum.run_ceremony(&OPEN_ARGS).expect_ok();
    let first = current_id();
    replace_session(&quorum, &[]);
    let revoke = ["revoke", "--credential-id", &current_id()];
    alice.machine.gatepass(&revoke).expect_ok();

    let close = alice.run(&["close"]).expect_ok();

    assert_contains(&close.stderr, &format!("revoke --credential-id {first}"));
}

#[test]
fn gateway_that_was_down_learns_who_approved_when_the_session_ends() {
    let mut world = World::behind_gateway(&DIRS, "late-evidence");
    let quorum = make_kit(&world, &[]);
    let alice = quorum.participant("alice");
    world.issuer.trust_kits(&json!([{"kit": quorum.file}]));
    let mut open_during_outage = || {
        world.issuer.shut_down();
        let mut requester = quorum.start_with_share("alice", &OPEN_ARGS);
        requester.wait_for("anyway? [yes/no]");
        requester.send("yes");
        let (_approver, response) = quorum.approve_request("bob", &requester.next_message());
        requester.send(&response);
        requester.finish().expect_open_without_access();
        world.issuer.start_again();
    };

    open_during_outage();
    alice.run(&["close"]).expect_ok();

    open_during_outage();
    replace_session(&quorum, &[]);
    // A new replica would record the last session again if it were sent twice.
    world.issuer.restart();
    alice.run(&["close"]).expect_ok();

    let records = world.issuer.audit();
    let holders = records.iter().filter_map(|it| it.pointer("/grant/holders"));
    assert_eq!(Vec::from_iter(holders), [&json!(["alice", "bob"]); 3]);
}

#[test]
fn close_says_how_to_revoke_if_it_could_not() {
    let mut world = World::behind_gateway(&DIRS, "close-outage");
    let quorum = make_kit(&world, &[]);
    let alice = quorum.participant("alice");
    world.issuer.trust_kits(&json!([{"kit": quorum.file}]));
    quorum.run_ceremony(&OPEN_ARGS).expect_ok();
    world.issuer.shut_down();

    let close = alice.run(&["close"]).expect_ok();

    assert_contains(&unwrap_lines(&close.stderr), "remains valid");
    assert_contains(&close.stderr, "revoke --credential-id");
    assert!(!close.stderr.contains("now revoked"), "{close:?}");
}

#[test]
fn api_server_kit_works_at_gateway_once_listed() {
    let world = World::behind_gateway(&DIRS, "existing-kit");
    let quorum = make_api_server_kit(&world, &["--issuer", &world.issuer.url]);
    let alice = quorum.participant("alice");
    let drill = quorum
        .run_ceremony(&["drill"])
        .expect_refused(&["the API server does not accept"]);
    assert_row(
        &drill,
        "here",
        &format!(
            "NOTE: the gateway {} does not accept the kit's",
            world.issuer.url
        ),
    );
    quorum.grant_access_to(&world.cluster);
    alice.run_suggested_command(&quorum.run_ceremony(&OPEN_ARGS).expect_ok().stderr);
    // Only the API server trusts the kit so far, so kubectl uses Alice's normal login at the
    // gateway.
    let whoami = alice
        .machine
        .kubectl(&["auth", "whoami", "-o", "json"])
        .expect_ok();
    assert_eq!(whoami.json()["status"]["userInfo"]["username"], "alice");
    assert!(
        whoami.stderr.contains("is open but is not being used"),
        "{}",
        whoami.stderr
    );

    world.issuer.trust_kits(&json!([{"kit": quorum.file}]));
    alice.kubectl_in_emergency_session(&["get", "secrets"]);
    alice.configure_cluster(&world.cluster, &world.issuer.url);
    alice.kubectl_in_emergency_session(&["get", "secrets"]);
}

#[test]
fn kit_without_an_issuer_works_with_the_entry_that_init_prints() {
    let world = World::behind_gateway(&DIRS, "printed-entry");
    let quorum = make_api_server_kit(&world, &[]);
    let lines = quorum.output.lines();
    let entry = lines.skip_while(|line| line.trim() != "breakGlass:");
    let entry: Vec<_> = entry.take_while(|line| !line.is_empty()).collect();
    let config: Value = serde_saphyr::from_str(&entry.join("\n")).expect("the entry is YAML");

    let name = quorum.file.file_name().expect("a file");
    std::fs::copy(&quorum.file, world.issuer.dir().join(name)).expect("the directory is writable");
    world.issuer.trust_kits(&config["breakGlass"]);

    quorum.run_ceremony(&OPEN_ARGS).expect_ok();
    let alice = quorum.participant("alice");
    alice.kubectl_in_emergency_session(&["get", "secrets"]);
}

#[test]
fn api_server_kit_is_ready_only_if_that_server_accepts_it() {
    let mut world = World::behind_gateway(&DIRS, "issuer-outage");
    let alice =
        Participant::on_machine(world.machine_via_gateway("alice"), "alice", KeyKind::X25519);
    alice.machine.whoami();
    let kubectl_config = |args: &[&str]| {
        alice
            .machine
            .kubectl(&[&["config"], args].concat())
            .expect_ok()
    };
    let ca = path_arg(&world.cluster.ca_file());
    kubectl_config(&[
        "set-cluster",
        "kubernetes",
        "--server",
        &world.cluster.url,
        "--certificate-authority",
        &ca,
    ]);
    kubectl_config(&["set-context", "admin", "--cluster=kubernetes"]);

    let bob = Participant::new(&world.dir, "bob", KeyKind::X25519);
    let quorum = Quorum::create_by_holder(
        alice,
        vec![bob],
        &["--context=admin", "--issuer", &world.issuer.url],
    );
    let alice = quorum.participant("alice");
    assert_eq!(quorum.kit().payload().cluster, "issuer-outage");
    for step in ["#trust-a-ca", "to `breakGlass`", ".kit --kubeconfig"] {
        assert!(
            unwrap_lines(&quorum.output).contains(step),
            "{step}: {}",
            quorum.output
        );
    }

    // The gateway alone gives access, but does not cover an outage of the issuer.
    world.issuer.trust_kits(&json!([{"kit": quorum.file}]));
    quorum.run_ceremony(&["drill"]).expect_refused(&[
        "the API server does not accept",
        "create a kit for it alone",
    ]);
    assert_eq!(doctor_check(alice, "break-glass")["state"], "failed");
    alice.run_suggested_command(&quorum.run_ceremony(&OPEN_ARGS).expect_ok().stderr);
    alice.run(&["close"]).expect_ok();

    quorum.grant_access_to(&world.cluster);
    world.issuer.shut_down();
    quorum.run_ceremony(&["drill"]).expect_ok();
    quorum
        .run_ceremony(&["drill", "--context=here"])
        .expect_refused(&["would not grant access: the gateway "]);
    alice.run_suggested_command(&quorum.run_ceremony(&OPEN_ARGS).expect_ok().stderr);
}

#[test]
fn open_avoids_contexts_that_cannot_use_the_session() {
    let world = World::behind_gateway(&DIRS, "unusable-contexts");
    let ca = path_arg(&world.cluster.ca_file());
    let quorum = make_kit(
        &world,
        &[
            "--cluster=api",
            "--server",
            &world.cluster.url,
            "--server-ca",
            &ca,
        ],
    );
    quorum.grant_access_to(&world.cluster);

    // `plain` tells the plugin nothing about its cluster, and `broken` has lost its CA file.
    let alice = quorum.participant("alice");
    let kubectl_config = |args: &[&str]| {
        alice
            .machine
            .kubectl(&[&["config"], args].concat())
            .expect_ok()
    };
    kubectl_config(&["delete-context", "here"]);
    kubectl_config(&[
        "set-credentials",
        "plain",
        "--exec-command=kubectl-gatepass",
        "--exec-arg=get-credential",
        "--exec-api-version=client.authentication.k8s.io/v1beta1",
    ]);
    for (name, ca) in [("plain", ca.as_str()), ("broken", "/missing/ca.crt")] {
        kubectl_config(&[
            "set-cluster",
            name,
            "--server",
            &world.cluster.url,
            "--certificate-authority",
            ca,
        ]);
        kubectl_config(&["set-context", name, "--cluster", name, "--user=plain"]);
    }
    kubectl_config(&["use-context", "plain"]);

    for flags in [&[][..], &["--context=broken"]] {
        let opened = quorum
            .run_ceremony(&[&OPEN_ARGS[..], flags].concat())
            .expect_ok();
        alice.run_suggested_command(&opened.stderr);
        alice.run(&["close"]).expect_ok();
    }
}

#[test]
fn kit_is_probed_by_the_route_of_its_context() {
    let world = World::behind_gateway(&DIRS, "context-route");
    // As during a replacement of the serving CA, only the context has the CA that is in use.
    let other_ca = path_arg(&world.cluster.ca_file());
    let quorum = make_kit(
        &world,
        &[
            "--cluster=here",
            "--server",
            &world.issuer.url,
            "--server-ca",
            &other_ca,
        ],
    );
    let alice = quorum.participant("alice");
    world.issuer.trust_kits(&json!([{"kit": quorum.file}]));
    assert!(!quorum.output.contains("#trust-a-ca"), "{}", quorum.output);
    assert!(!quorum.output.contains("NOTE"), "{}", quorum.output);

    alice
        .machine
        .kubectl(&["config", "rename-context", "here", "my prod"])
        .expect_ok();
    alice
        .run(&["drill", "--context=here"])
        .expect_refused(&["no usable context here"]);
    quorum
        .run_ceremony(&["drill", "--context=my prod"])
        .expect_ok();
    alice.run_suggested_command(&quorum.run_ceremony(&OPEN_ARGS).expect_ok().stderr);
}

#[test]
fn open_falls_back_to_the_kits_server() {
    let world = World::behind_gateway(&DIRS, "fallback");
    let quorum = make_kit(&world, &[]);
    let alice = quorum.participant("alice");
    world.issuer.trust_kits(&json!([{"kit": quorum.file}]));
    let open_and_use = || {
        alice.run_suggested_command(&quorum.run_ceremony(&OPEN_ARGS).expect_ok().stderr);
        alice.run(&["close"]).expect_ok();
    };

    let retired_proxy = format!("--proxy-url=http://127.0.0.1:{}", free_port());
    alice
        .machine
        .kubectl(&["config", "set-cluster", "here", &retired_proxy])
        .expect_ok();
    quorum
        .run_ceremony(&["drill"])
        .expect_refused(&["the context's proxy-url"]);
    alice
        .run(&["status"])
        .expect_refused(&["1 of the checks failed"]);
    open_and_use();

    let kubeconfig = alice.machine.dir.join("kubeconfig");
    std::fs::write(&kubeconfig, "{").expect("the file is writable");
    open_and_use();
    std::fs::remove_file(&kubeconfig).expect("the file exists");
    open_and_use();
}

#[test]
fn kit_without_issuer_url_works_at_gateway_once_listed() {
    let world = World::behind_gateway(&DIRS, "no-issuer");
    let quorum = make_api_server_kit(&world, &[]);
    let alice = quorum.participant("alice");
    world
        .issuer
        .trust_kits(&json!([{"kit": quorum.file, "issuer": world.issuer.url}]));
    let stderr = quorum.run_ceremony(&OPEN_ARGS).expect_ok().stderr;
    assert!(!stderr.contains("WARNING"), "{stderr}");
    alice.kubectl_in_emergency_session(&["get", "secrets"]);
    world.issuer.trust_kits(&json!([]));
    assert_eq!(alice.machine.whoami()["username"], "alice");
}

#[test]
fn kit_for_public_gateway_uses_system_cas() {
    let world = World::behind_gateway(&DIRS, "public-ca");
    let alice = Participant::new(&world.dir, "alice", KeyKind::X25519);
    let mut entry = world.issuer.gateway_entry("here");
    entry["cluster"]["certificate-authority-data"] = Value::Null;
    alice
        .machine
        .write_kubeconfig(&harness::client::machine::kubeconfig(vec![entry]));
    let quorum = Quorum::create_by_holder(
        alice,
        vec![Participant::new(&world.dir, "bob", KeyKind::X25519)],
        &[],
    );
    world.issuer.trust_kits(&json!([{"kit": quorum.file}]));
    let run_drill = |system_cas| {
        let mut command = quorum.participant("alice").command(&["drill"]);
        command
            .args(quorum.share_args(&["alice", "bob"]))
            .env("SSL_CERT_FILE", system_cas);
        let mut process = PipedProcess::start("alice", command);
        process.wait_for("[yes/no]");
        process.send("yes");
        process.finish()
    };
    let stderr = run_drill(world.issuer.serving_ca_file()).expect_ok().stderr;
    assert!(
        stderr.contains("accepts the kit's certificates"),
        "{stderr}"
    );
    run_drill(world.cluster.ca_file()).expect_refused(&["was not issued by the"]);
}

#[test]
fn messages_lead_through_replacing_a_kit_for_the_next_serving_ca() {
    let world = World::behind_gateway(&DIRS, "next-ca");
    let mut old = make_kit(&world, &[]);
    let (old_kit, old_file) = (old.kit(), world.dir.join("old.kit"));
    std::fs::rename(&old.file, &old_file).expect("both paths are on one file system");
    world.issuer.trust_kits(&json!([{"kit": old_file}]));
    old.run_ceremony(&["drill"]).expect_ok();

    let alice = old.participants.remove(0);
    write_atomically(&alice.file("next.crt"), &TestCa::new("next").pem());
    let init = format!(
        "--rotate --algorithm=ecdsa-p384 --cluster={} --server={url} --issuer={url} \
         --server-ca=next.crt",
        old_kit.payload().cluster,
        url = world.issuer.url
    );
    let new = Quorum::create_by_holder(alice, old.participants, &Vec::from_iter(init.split(' ')));
    assert_contains(&unwrap_lines(&new.output), "Keep a copy");

    world
        .issuer
        .trust_kits(&json!([{"kit": old_file}, {"kit": new.file}]));
    let kit_flag = format!("--kit={}", path_arg(&new.file));
    let drill = new.run_ceremony(&["drill", &kit_flag]).expect_ok();
    assert_contains(
        &unwrap_lines(&drill.stderr),
        "If the kit pins the server's next CA",
    );

    world.issuer.trust_kits(&json!([{"kit": new.file}]));
    let doctor = new.participant("alice").machine.gatepass(&["doctor"]);
    doctor.expect_failure_report(&[
        &format!("(ECDSA P-384, CA ID {}) is ready", new.kit().ca_id()),
        "store any kit that replaces it",
    ]);
}
