//! Temporary elevation with `sudo`, at a real API server. Alice may list pods and request a role.
//! Bob may approve.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use harness::client::machine::{CommandOutput, Machine};
use harness::issuer::IssuerSetup;
use harness::system::paths::{binary, released};
use harness::system::process::until;
use harness::system::terminal::Terminal;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

static DIRS: TestDirs = TestDirs::new("sudo");

/// Returns the sample `sudo` section of a YAML file, without its comment markers.
pub(crate) fn sample_sudo_config(file: &Path) -> String {
    let text = fs::read_to_string(file).expect("the path exists");
    let lines = text.lines().skip_while(|line| *line != "# sudo:");
    lines
        .map_while(|line| line.strip_prefix("# "))
        .collect::<Vec<_>>()
        .join("\n")
}

/// Configures a gateway with the sample role that `init` writes, after merging `changes` into the
/// role. A null removes a key.
fn with_role(changes: Value) -> impl FnOnce(&IssuerSetup) {
    move |setup| {
        let sample = sample_sudo_config(
            &DIRS
                .shared_cluster()
                .issuer_kubeconfig()
                .with_extension("yaml"),
        );
        let mut sample: Value = serde_saphyr::from_str(&sample).expect("YAML");
        let role = sample["sudo"][0].as_object_mut().expect("a role");
        role.extend(changes.as_object().cloned().expect("an object"));
        role.retain(|_, value| !value.is_null());
        setup.enable_gateway();
        setup.edit(|config| config["sudo"] = sample["sudo"].take());
    }
}

fn alice_and_bob(world: &World) -> (Machine, Machine) {
    world.cluster.allow_list_pods("dev");
    world.idp.set_user("bob", &json!({"groups": ["oncall"]}));
    (
        world.machine_via_gateway("alice"),
        world.machine_via_gateway("bob"),
    )
}

/// Starts `kubectl gatepass` with these arguments in a terminal.
pub(crate) fn start_gatepass(machine: &Machine, arguments: &str) -> Terminal {
    Terminal::start(
        machine
            .command("kubectl")
            .arg("gatepass")
            .args(arguments.split(' ')),
    )
}

fn run_gatepass(machine: &Machine, arguments: &str) -> CommandOutput {
    machine.gatepass(&arguments.split(' ').collect::<Vec<_>>())
}

/// Reads the approval command from the requester's terminal, starts it on the approver's machine,
/// and waits for the confirmation prompt.
pub(crate) fn start_approval(approver: &Machine, requester: &mut Terminal) -> Terminal {
    requester.wait_for("Send the approvers this command:");
    requester.wait_for("kubectl gatepass ");
    let command = requester.wait_for("\n");
    let mut approval = start_gatepass(approver, command.trim());
    approval.wait_for("Approve? [yes/no]");
    approval
}

pub(crate) fn answer_prompt(mut approval: Terminal, answer: &str) -> String {
    approval.type_line(answer);
    approval.finish().expect_ok().output
}

fn request_states(machine: &Machine) -> Vec<String> {
    let requests = run_gatepass(machine, "requests -o json").expect_ok().json();
    let requests = requests.as_array().expect("a list").iter();
    let mut states: Vec<_> = requests
        .map(|request| request["state"].as_str().expect("a string").to_owned())
        .collect();
    states.sort();
    states
}

#[test]
fn approval_on_another_replica_resumes_command() {
    let world = World::with_setup(&DIRS, "prod", with_role(json!({})));
    let (alice, bob) = alice_and_bob(&world);
    let other_replica = world.issuer.replica("other");
    alice.tunnel_to(&world.issuer.direct_url());
    bob.tunnel_to(&other_replica.direct_url);
    world.cluster.admin_ok(&["create", "configmap", "stuck"]);
    let delete = ["delete", "configmap", "stuck"];
    alice.kubectl(&delete).expect_refused(&[
        "Warning: Gatepass: you can request more permissions: kubectl gatepass sudo --reason WHY \
         -- kubectl ...\n",
        "Forbidden",
    ]);
    assert!(
        !bob.kubectl(&delete)
            .expect_refused(&["Forbidden"])
            .stderr
            .contains("gatepass sudo")
    );

    let mut requester = start_gatepass(
        &alice,
        "sudo --reason INC-42 -- kubectl delete configmap stuck",
    );
    let mut approval = start_approval(&bob, &mut requester);
    assert!(
        approval
            .output()
            .contains("alice requests the role cluster-admin in cluster prod for 30m"),
        "{}",
        approval.output()
    );
    assert_eq!(request_states(&bob), ["waiting"]);
    approval.type_line("yes");
    approval.wait_for("approved: alice has the role");
    let approved_at = Instant::now();
    requester.wait_for("approved by bob: you have the role cluster-admin in cluster prod until");
    requester.wait_for("deleted");
    // `make bench` runs this test with the release binaries, for this figure.
    println!(
        "first response after the approval: {:?}",
        approved_at.elapsed()
    );
    requester.finish().expect_ok();
    approval.finish().expect_ok();
    assert_eq!(
        world.idp.stats().logins(),
        4,
        "Alice and Bob each logged in twice"
    );

    let table = run_gatepass(&alice, "requests").expect_ok().stdout;
    let table_cells: Vec<_> = table.split_whitespace().collect();
    assert!(
        table_cells.ends_with(&["alice", "cluster-admin", "30m", "ended", "bob", "INC-42"]),
        "{table}"
    );
    let records = world.issuer.audit();
    // The API server may reject list requests while its cache for a resource initializes. The
    // plugin retries, so ignore those failures.
    let events = records
        .iter()
        .filter(|record| {
            !record["detail"]
                .to_string()
                .contains("storage is (re)initializing")
        })
        .filter_map(|record| record["event"].as_str()?.strip_prefix("sudo."));
    assert_eq!(
        events.collect::<Vec<_>>(),
        ["asked"],
        "polling is not audited, and Bob's approval is in the other replica's log"
    );
    let delete_record = records
        .iter()
        .find(|record| record["method"] == "DELETE" && record["status"] == 200);
    let sudo = &delete_record.expect("a record")["sudo"];
    assert_eq!(
        (&sudo["reason"], &sudo["approvedBy"]),
        (&json!("INC-42"), &json!(["bob"]))
    );
}

#[test]
fn role_is_limited_to_its_shell() {
    // This API server also calls the issuer's webhook for each request, and keeps an audit log.
    let world = World::with_webhooks(&DIRS, "shell", with_role(json!({"approval": null})));
    let (alice, _) = alice_and_bob(&world);

    let mut shell = start_gatepass(&alice, "sudo --reason Störung");
    shell.wait_for("until sh exits");
    // The login was reading the terminal for a pasted redirect URL. It must have stopped reading,
    // so that this line reaches the shell.
    shell.type_line("kubectl --context here create configmap fixed");
    shell.wait_for("configmap/fixed created");

    // Outside the shell, Alice does not have the role.
    alice
        .kubectl(&["get", "secrets"])
        .expect_refused(&["Forbidden"]);

    // A copy of the shell's credentials works while the shell runs.
    shell.type_line(concat!(
        r#"at=${KUBECONFIG%/*}; cp -R "$at" copy && "#,
        r#"sed "s|$at/||g" "$KUBECONFIG" >copy/config && "#,
        r#"ln -s "$at" link; echo copied $?"#
    ));
    shell.wait_for("copied 0");
    let get_secrets_with_copy =
        || alice.kubectl_without_terminal(&["--kubeconfig=copy/config", "get", "secrets"]);
    get_secrets_with_copy().expect_ok();

    // Leaving the shell revokes the copy and deletes the original. Alice keeps her usual access.
    shell.type_line("exit 7");
    assert_eq!(shell.finish().status.code(), Some(7));
    get_secrets_with_copy().expect_refused(&["revoked"]);
    assert!(!alice.dir.join("home/link").exists());
    alice.kubectl(&["get", "pods"]).expect_ok();

    let extra = until("the API server's audit log has the reason", || {
        let mut events = world.cluster.audit_events().into_iter();
        events.find_map(|event| {
            event["impersonatedUser"]["extra"]["gatepass.dev/sudo"][0]
                .as_str()
                .map(str::to_owned)
        })
    });
    assert!(
        extra.starts_with("cluster-admin, request ") && extra.ends_with(": Störung"),
        "{extra}"
    );
}

#[test]
fn approval_command_is_visible_while_stderr_is_captured() {
    let world = World::with_setup(&DIRS, "captured", with_role(json!({})));
    let (alice, bob) = alice_and_bob(&world);
    let script = "kubectl gatepass sudo --reason first -- true 2>/dev/null";

    let mut requester = Terminal::start(alice.command("sh").args(["-c", script]));
    answer_prompt(start_approval(&bob, &mut requester), "no");

    let screen = requester.finish().output;
    assert!(!screen.contains("denied"), "{screen}");
}

#[test]
fn request_stays_pending_until_denial_or_ctrl_c() {
    let mut world = World::with_setup(&DIRS, "cancel", with_role(json!({})));
    let (alice, bob) = alice_and_bob(&world);
    let mut requester = start_gatepass(&alice, "sudo --reason first -- touch ran");
    requester.wait_for("Send the approvers this command");
    let id = run_gatepass(&bob, "requests -o json").expect_ok().json()[0]["id"].take();
    let receipt = run_gatepass(&bob, "requests --all-contexts -o json")
        .expect_ok()
        .json();
    assert_eq!(receipt["clusters"][0]["requests"][0]["id"], id);
    let approve = format!("approve {}", id.as_str().expect("a string"));
    run_gatepass(&alice, &approve).expect_refused(&["cannot approve your own request"]);
    run_gatepass(&bob, &approve).expect_refused(&["still pending"]);
    world.issuer.restart();
    let mut approval = start_gatepass(&bob, &approve);
    // Input that arrives before the prompt, as from a paste, must not count as the answer.
    approval.type_line("yes");
    approval.wait_for("Approve? [yes/no]");
    assert!(answer_prompt(approval, "no").contains("you denied the request from alice"));
    requester.wait_for("bob denied the request");
    assert_eq!(requester.finish().status.code(), Some(1));

    let mut requester = start_gatepass(&alice, "sudo --reason second -- touch ran");
    // The printed command does not depend on the approver's current context.
    let mut kubeconfig = bob.read_kubeconfig();
    let current_context = kubeconfig["current-context"].take();
    bob.write_kubeconfig(&kubeconfig);
    let mut late_approval = start_approval(&bob, &mut requester);
    kubeconfig["current-context"] = current_context;
    bob.write_kubeconfig(&kubeconfig);
    requester.press("\x03");
    assert_eq!(requester.finish().status.code(), Some(130));
    late_approval.type_line("yes");
    late_approval.wait_for("the request is withdrawn");
    assert_eq!(request_states(&bob), ["denied", "withdrawn"]);
    assert!(!alice.dir.join("home/ran").exists());
}

#[test]
fn reports_usage_errors_before_opening_browser() {
    let world = World::with_setup(&DIRS, "usage", with_role(json!({"reason": r"INC-\d+"})));
    let (alice, _) = alice_and_bob(&world);
    alice.whoami();

    for (arguments, expected) in [
        ("sudo -- true", "--reason <WHY>"),
        (
            "sudo --reason because",
            r"the reason must match the pattern INC-\d+",
        ),
        (
            "sudo --reason INC-1 --for 2h",
            "maximum duration of this role is 30m",
        ),
        ("sudo --reason INC-1 --role root", "--role: cluster-admin"),
        (
            "sudo --reason INC-1 -- delete pod x",
            "program not found: delete",
        ),
        ("sudo --reason INC-1 --context nowhere", "nowhere"),
        ("approve abcd2345", "no such request"),
        (
            "lend --read -- kubectl gatepass sudo --reason INC-1",
            "created by `lend` or `sudo`",
        ),
    ] {
        run_gatepass(&alice, arguments).expect_refused(&[expected]);
    }
    assert_eq!(alice.opened_urls().len(), 1);

    let direct_mode_machine = world.machine_named("direct", "alice");
    for arguments in [
        "lend --read",
        "sudo --reason INC-1",
        "approve abcd2345",
        "requests",
    ] {
        run_gatepass(&direct_mode_machine, arguments)
            .expect_refused(&["requires the Gatepass gateway"]);
    }
}

#[test]
fn cluster_without_roles_has_no_requests() {
    let world = World::with_setup(&DIRS, "no-roles", |issuer| issuer.enable_gateway());
    let (alice, _) = alice_and_bob(&world);
    alice.whoami();
    let receipt = run_gatepass(&alice, "requests --all-contexts -o json")
        .expect_ok()
        .json();
    assert_eq!(receipt["clusters"][0]["requests"], json!([]));
}

#[test]
fn step_up_requires_mfa_but_keeps_session() {
    let world = World::with_setup(
        &DIRS,
        "factor",
        with_role(json!({"approval": null, "login": {"acr": "phr"}})),
    );
    world
        .idp
        .set(&json!({"oneGrant": true, "ttl": {"IdToken": 2}}));
    let (alice, _) = alice_and_bob(&world);
    let sudo = || run_gatepass(&alice, "sudo --reason INC-1 -- kubectl get secrets");
    sudo().expect_refused(&["use your second factor"]);
    world.idp.set_user("alice", &json!({"secondFactor": true}));
    sudo().expect_ok();
    let login_url = alice.opened_urls().pop().expect("a login");
    assert!(
        login_url.contains("max_age=300") && !login_url.contains("offline_access"),
        "{login_url}"
    );
    let before = world.idp.stats().refreshes();
    until("the session was refreshed twice", || {
        alice.forget_credential();
        alice.kubectl_without_terminal(&["get", "pods"]).expect_ok();
        world.idp.stats().refreshes() > before + 1
    });
}

#[test]
fn reports_missing_sudo_request_crd() {
    let world = World::with_webhooks(&DIRS, "no-crd", with_role(json!({})));
    let (alice, _) = alice_and_bob(&world);
    world
        .cluster
        .admin_ok(&["delete", "crd", "sudorequests.gatepass.dev"]);
    run_gatepass(&alice, "sudo --reason INC-1").expect_refused(&["deploy/chart/crds"]);
    run_gatepass(&alice, "requests --all-contexts").expect_failure_report(&["deploy/chart/crds"]);
    let mut check = Command::new(binary("gatepass-issuer"));
    check
        .args(["check", "--online", "--config"])
        .arg(world.issuer.dir().join("issuer.yaml"));
    let output = alice.run(&mut check).stdout;
    assert!(
        output.contains("FAILED   sudo: the cluster cannot store sudo requests"),
        "{output}"
    );
    alice.kubectl(&["get", "pods"]).expect_ok();
}

#[test]
#[ignore = "release: needs an earlier release"]
fn credentials_work_across_replica_versions() {
    let world = World::with_setup(
        &DIRS,
        "mixed-credentials",
        with_role(json!({"approval": null})),
    );
    let (alice, _) = alice_and_bob(&world);
    let old_replica = world
        .issuer
        .replica_from_binary(released("gatepass-issuer"), "old", |_| {});
    let new_upstream = world.issuer.direct_url();

    for (issuing_replica, verifying_replica) in [
        (&old_replica.direct_url, &new_upstream),
        (&new_upstream, &old_replica.direct_url),
    ] {
        alice.forget_credential();
        for replica in [issuing_replica, verifying_replica] {
            alice.tunnel_to(replica);
            alice.kubectl(&["get", "pods"]).expect_ok();
        }
    }
    assert_eq!(
        (old_replica.issued_count(), world.issuer.issued_count()),
        (1, 1)
    );

    for command in ["lend --read", "sudo --reason INC-1"] {
        let get_pods_at = |replica: &str| {
            run_gatepass(
                &alice,
                &format!("{command} -- kubectl get pods --server {replica}"),
            )
        };

        alice.tunnel_to(&new_upstream);
        get_pods_at(&old_replica.direct_url).expect_ok();

        alice.tunnel_to(&old_replica.direct_url);
        get_pods_at(&new_upstream).expect_ok();
    }
}

#[test]
#[ignore = "release: needs an earlier release"]
fn approval_works_across_replica_versions() {
    let world = World::with_setup(&DIRS, "mixed", with_role(json!({})));
    let (alice, bob) = alice_and_bob(&world);
    let old_replica = world
        .issuer
        .replica_from_binary(released("gatepass-issuer"), "old", |_| {});
    let new_upstream = world.issuer.direct_url();
    for (requester_replica, approver_replica) in [
        (&old_replica.direct_url, &new_upstream),
        (&new_upstream, &old_replica.direct_url),
    ] {
        alice.tunnel_to(requester_replica);
        bob.tunnel_to(approver_replica);
        let mut requester = start_gatepass(&alice, "sudo --reason INC-1 -- kubectl get secrets");
        answer_prompt(start_approval(&bob, &mut requester), "yes");
        requester.finish().expect_ok();
    }
}
