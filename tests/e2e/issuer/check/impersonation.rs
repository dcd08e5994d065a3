//! The impersonation probe fails only in clusters in which users cannot work.

use std::fs;

use harness::system::process::{until, write_secret};
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

use super::{assert_line, check};

static DIRS: TestDirs = TestDirs::new("impersonation-probe");

#[test]
fn causes_no_denied_request() {
    let dir = DIRS.dir("audit-log");
    let (policy_file, log_file) = (dir.join("policy.json"), dir.join("audit.jsonl"));
    let policy = json!({
        "apiVersion": "audit.k8s.io/v1", "kind": "Policy",
        "omitStages": ["RequestReceived"], "rules": [{"level": "Metadata"}],
    });
    fs::write(&policy_file, policy.to_string()).expect("the test directory is writable");
    let policy_flag = format!("--audit-policy-file={}", policy_file.display());
    let log_flag = format!("--audit-log-path={}", log_file.display());
    let world = World::behind_gateway_with(&DIRS, "audited", &[&policy_flag, &log_flag]);

    let (_, output) = check(world.issuer.dir(), |_| {});
    assert_line(&output, "ok       gateway", &["can impersonate"]);

    let probes = until("the API server has logged the probe", || {
        let log = fs::read_to_string(&log_file).ok()?;
        let mut events: Vec<Value> = log.lines().flat_map(serde_json::from_str).collect();
        events.retain(|event| event["impersonatedUser"]["username"] == "gatepass-check");
        (!events.is_empty()).then_some(events)
    });
    for event in probes {
        let expected = if event["verb"] == "create" { 201 } else { 200 };
        assert_eq!(event["responseStatus"]["code"], expected, "{event}");
    }
}

#[test]
fn gateway_closes_behind_a_proxy_that_drops_impersonation() {
    let world = World::behind_gateway(&DIRS, "access-proxy");
    let alice = world.machine_via_gateway("alice");
    alice.whoami();

    let kubeconfig = world.cluster.issuer_kubeconfig_via_access_proxy();
    let issuer = world
        .issuer
        .restart_with(|config| config["revocation"]["kubeconfig"] = json!(kubeconfig));
    until("the gateway has closed", || {
        issuer
            .metrics()
            .contains("\ngatepass_impersonation_denied 1")
    });

    alice
        .kubectl(&["get", "--raw=/apis/gatepass.dev/v1alpha1/revocations"])
        .expect_refused(&["Impersonate-*"]);
    let (is_ok, output) = check(issuer.dir(), |_| {});
    assert!(!is_ok, "{output}");
    assert_line(&output, "FAILED   gateway", &["gatepass:gatepass-issuer"]);
}

#[test]
fn passes_where_version_is_restricted() {
    let world = World::behind_gateway_with(&DIRS, "version", &[]);
    for binding in ["system:discovery", "system:public-info-viewer"] {
        world
            .cluster
            .admin_ok(&["delete", "clusterrolebinding", binding]);
    }
    until("/version is forbidden", || {
        let output = world.cluster.admin(&["get", "--raw=/version", "--as=bob"]);
        (!output.status.success()).then_some(())
    });

    let (_, output) = check(world.issuer.dir(), |_| {});

    assert_line(&output, "ok       gateway", &["can impersonate"]);
}

#[test]
fn only_warns_about_a_role_that_lists_the_allowed_names() {
    let world = World::behind_gateway_with(&DIRS, "names", &[]);
    let role = json!({"rules": [
        {"apiGroups": ["gatepass.dev", "authentication.k8s.io"], "resources": ["*"], "verbs": ["*"]},
        {"apiGroups": [""], "resources": ["users"], "verbs": ["impersonate"]},
        {"apiGroups": [""], "resources": ["groups"], "verbs": ["impersonate"], "resourceNames": ["dev"]},
    ]});
    world.cluster.admin_ok(&[
        "patch",
        "clusterrole",
        "gatepass-issuer",
        "-p",
        &role.to_string(),
    ]);

    let output = until("the role takes effect", || {
        let (_, output) = check(world.issuer.dir(), |_| {});
        (!output.contains("can impersonate users")).then_some(output)
    });

    assert_line(&output, "WARNING  gateway", &["resourceNames"]);
}

#[test]
#[ignore = "tools: needs 30 seconds for a probe"]
fn does_not_run_the_token_program_again() {
    let world = World::behind_gateway_with(&DIRS, "token-program", &[]);
    let text = fs::read_to_string(world.cluster.issuer_kubeconfig()).expect("init wrote the file");
    let mut kubeconfig: Value = serde_saphyr::from_str(&text).expect("YAML");
    let user = &mut kubeconfig["users"][0]["user"];

    let runs = world.dir.join("runs");
    let version = "client.authentication.k8s.io/v1";
    let credential = json!({"apiVersion": version, "kind": "ExecCredential", "status": {"token": user["token"]}});
    let args = json!([
        "-c",
        r#"echo ran >>"$0"; echo "$1""#,
        runs,
        credential.to_string()
    ]);
    *user = json!({"exec": {"apiVersion": version, "command": "/bin/sh", "args": args, "interactiveMode": "Never"}});

    let file = world.dir.join("program.kubeconfig");
    write_secret(&file, &kubeconfig.to_string());
    let issuer = world
        .issuer
        .restart_with(|config| config["revocation"]["kubeconfig"] = json!(file));
    fs::remove_file(&runs).expect("the program ran at startup");

    // Only a denied probe shows in the metrics.
    world
        .cluster
        .admin_ok(&["delete", "clusterrole", "gatepass-issuer"]);
    until("a probe has run", || {
        issuer
            .metrics()
            .contains("\ngatepass_impersonation_denied 1")
            .then_some(())
    });

    assert!(!runs.exists());
}

#[test]
#[ignore = "node: needs Kubernetes 1.37"]
fn reports_the_loss_of_either_constrained_rule() {
    let world = World::behind_gateway_with(&DIRS, "constrained", &[]);
    let role = world
        .cluster
        .admin_ok(&["get", "clusterrole", "gatepass-issuer", "-ojson"]);
    let role: Value = serde_json::from_str(&role).expect("JSON");
    let rules = role["rules"].as_array().expect("a list");

    for (lost_key, complaint) in [
        ("resources", "WARNING  gateway"),
        ("nonResourceURLs", "FAILED   gateway"),
    ] {
        let remaining = rules.iter().filter(|rule| rule[lost_key] != json!(["*"]));
        let remaining: Vec<_> = remaining.collect();

        for (rules, expected) in [
            (json!(remaining), complaint),
            (json!(rules), "ok       gateway"),
        ] {
            let patch = json!({"rules": rules}).to_string();
            world
                .cluster
                .admin_ok(&["patch", "clusterrole", "gatepass-issuer", "-p", &patch]);
            until(expected, || {
                let (_, output) = check(world.issuer.dir(), |_| {});
                output.contains(expected).then_some(())
            });
        }
    }
}
