//! In direct mode, `revoke` and `check --online` test that the API server calls the webhook.

use std::fs;
use std::process::Command;
use std::time::Instant;

use harness::client::cert_client::CertClient;
use harness::kubernetes::cluster::twin::Twin;
use harness::net::load_balancer::LoadBalancer;
use harness::operator::Operator;
use harness::system::panics::CheckedOutput as _;
use harness::system::paths::binary;
use harness::system::process::{combined_output, until};
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

static DIRS: TestDirs = TestDirs::new("probe");

/// Whether `check --online` passes, and its output.
fn check(world: &World) -> (bool, String) {
    let mut command = Command::new(binary("gatepass-issuer"));
    command.args(["check", "--online", "--config"]);
    command.arg(world.issuer.dir().join("issuer.yaml"));

    let output = command.checked_output();
    (output.status.success(), combined_output(&output))
}

#[test]
fn closed_port_fails_revoke_and_check_until_it_opens() {
    let mut line = None;
    let world = World::with_webhooks(&DIRS, "closed-port", |setup| {
        line = Some(setup.put_webhook_behind_line("authorize.kubeconfig"));
    });
    let line = line.expect("the setup has run");
    let operator = Operator::new(&world);
    world.cluster.allow_list_pods("dev");
    let alice = CertClient::from_machine(&world.machine("alice"), &world.issuer, &world.cluster);

    operator
        .run(&["revoke", "--user", "bob", "--allow-unknown"])
        .expect_ok();
    let metrics = world.issuer.metrics();
    assert!(metrics.contains(r#"{decision="deny"} 0"#), "{metrics}");

    line.stall();
    let cause = "cannot call the issuer's authorization webhook";
    operator
        .run(&["revoke", "--user", "alice"])
        .expect_refused(&[cause]);
    let (ok, output) = check(&world);
    assert!(!ok && output.contains(cause), "{output}");
    assert_eq!(world.issuer.readiness().status, 200);
    assert!(
        !world
            .issuer
            .metrics()
            .contains(r#"webhook_probes_total{outcome="failed"} 0"#)
    );

    // The revocation was stored, so it takes effect without being repeated.
    line.resume();
    alice.wait_for_status(403, Instant::now());
    operator.run(&["revoke", "--user", "alice"]).expect_ok();
    let (ok, output) = check(&world);
    assert!(ok && output.contains("ok       webhook"), "{output}");

    // The audit events of the first probes arrive before that of Alice's denied request.
    until("Alice's request raises a finding", || {
        world.issuer.log().contains(r#""finding""#)
    });
    assert!(!world.issuer.log().contains("gatepass:probe"));
}

#[test]
fn reports_one_unconfigured_api_server_of_two() {
    let world = World::with_webhooks(&DIRS, "two-servers", |_| {});
    let twin = Twin::start(&world.cluster);
    let load_balancer = LoadBalancer::start(world.cluster.port());
    load_balancer.add_upstream(twin.port);
    let use_both_servers = |config: &mut Value| {
        let port = load_balancer.port;
        config["revocation"]["kubeconfig"] = json!(world.cluster.issuer_kubeconfig_via(port));
        config["cluster"]["apiServer"] = json!({
            "url": format!("https://localhost:{port}"),
            "certificateAuthority": world.cluster.ca_file(),
        });
    };

    // The first replica reaches only the configured server, so it confirms revocations.
    let _second_replica = world.issuer.replica_with("second", use_both_servers);
    let operator = Operator::new(&world);
    until("revoke succeeds with the second replica's warning", || {
        let output = operator.run(&["revoke", "--user", "bob", "--allow-unknown"]);
        let has_warning = output.stderr.contains("access through some API servers");
        output.ok && has_warning
    });

    world.issuer.edit(use_both_servers);
    let (ok, output) = check(&world);
    assert!(!ok, "{output}");
    assert!(
        output.contains("does not accept the certificates"),
        "{output}"
    );
    assert!(output.contains("does not call the issuer's"), "{output}");
}

#[test]
fn check_reports_misplaced_entries_and_an_older_role() {
    let world = World::with_webhooks(&DIRS, "misconfigured", |_| {});
    let passes_with = |text: &str| {
        until(&format!("check prints {text}"), || {
            let (ok, output) = check(&world);
            output.contains(text).then_some(ok)
        })
    };

    let file = world.issuer.dir().join("apiserver/authorization.yaml");
    let text = fs::read_to_string(&file).expect("init wrote the file");
    for (index, entry) in ["`gatepass`", "`gatepass-others`"].into_iter().enumerate() {
        let mut config: Value = serde_saphyr::from_str(&text).expect("YAML");
        // Move the entry behind RBAC.
        config["authorizers"].as_array_mut().expect("a list")[index..].rotate_left(1);
        fs::write(&file, config.to_string()).expect("the test owns the file");
        assert!(!passes_with(entry));
    }

    let role =
        json!({"rules": [{"apiGroups": ["gatepass.dev"], "resources": ["*"], "verbs": ["*"]}]});
    world.cluster.admin_ok(&[
        "patch",
        "clusterrole",
        "gatepass-issuer",
        "-p",
        &role.to_string(),
    ]);
    assert!(passes_with("WARNING  webhook: not tested"));
}
