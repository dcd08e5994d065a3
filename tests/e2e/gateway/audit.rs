//! Tries the audit policy and the jq queries in `docs/monitoring.md` with a real API server.

use std::fs;
use std::process::Command;

use harness::issuer::IssuerSetup;
use harness::system::markdown::code_blocks;
use harness::system::process::until;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

static DIRS: TestDirs = TestDirs::new("gateway_audit");

#[test]
#[ignore = "tools: needs jq"]
fn documented_queries_find_requests_and_revokers() {
    let world = World::with_webhooks(&DIRS, "queries", IssuerSetup::enable_gateway);
    let binding = "create clusterrolebinding alice --clusterrole=cluster-admin --user=alice";
    world
        .cluster
        .admin_ok(&binding.split(' ').collect::<Vec<_>>());
    let alice = world.machine_via_gateway("alice");
    alice.whoami();
    alice
        .gatepass(&[
            "revoke",
            "--user",
            "mallory",
            "--allow-unknown",
            "--reason",
            "a test",
        ])
        .expect_ok();
    alice
        .gatepass(&["unrevoke", "--user", "mallory"])
        .expect_ok();
    // Also send an upgrade request (`exec`), because the gateway sets its audit ID. The API server
    // sets the ID of all other requests.
    for command in ["create serviceaccount default", "run web --image=busybox:1"] {
        world
            .cluster
            .admin_ok(&command.split(' ').collect::<Vec<_>>());
    }
    alice
        .kubectl(&["exec", "web", "--", "true"])
        .expect_refused(&["host assigned"]);

    let run_query = |keyword: &str, id: &str| -> Vec<Value> {
        let events = world.cluster.audit_events();
        let lines: String = events.iter().map(|event| format!("{event}\n")).collect();
        fs::write(world.issuer.dir().join("kube-audit.jsonl"), lines)
            .expect("the directory is writable");
        let script = code_blocks("docs/monitoring.md", "sh")
            .into_iter()
            .find(|block| block.contains(keyword));
        let mut shell = Command::new("sh");
        shell
            .args(["-euc", &script.expect(keyword)])
            .env("REQUEST_ID", id);
        let out = shell
            .current_dir(world.issuer.dir())
            .output()
            .expect("sh runs");
        assert!(
            out.status.success(),
            "{}",
            String::from_utf8_lossy(&out.stderr)
        );
        let values = serde_json::Deserializer::from_slice(&out.stdout).into_iter();
        values.collect::<Result<_, _>>().expect("jq prints JSON")
    };
    // Look up two requests by audit ID: the failed `exec`, and the creation of the revocation.
    // Neither has the status 200.
    for suffix in ["/exec", "/revocations"] {
        let record = until("the gateway has audited the request", || {
            let mut records = world.issuer.audit().into_iter();
            records.find(|record| {
                record["path"]
                    .as_str()
                    .is_some_and(|audited_path| audited_path.ends_with(suffix))
                    && record["status"] != 200
            })
        });
        let id = record["requestId"].as_str().expect("a string");
        let event = until("the API server has audited the request", || {
            run_query("auditID", id).pop()
        });
        assert_eq!(event["impersonatedUser"]["username"], "alice");
        assert_eq!(event["responseStatus"]["code"], record["status"]);
    }
    let changes = run_query("revocations", "");
    let changes: Vec<_> = changes
        .iter()
        .map(|change| json!([change["verb"], change["user"], change["name"].is_string()]))
        .collect();
    assert_eq!(
        changes,
        [
            json!(["create", "alice", true]),
            json!(["delete", "alice", true])
        ]
    );
}

/// A policy that skips service accounts, with the manual's rules at the place that it names.
fn policy_with_documented_rules() -> String {
    let mut blocks = code_blocks("docs/monitoring.md", "yaml").into_iter();
    let rules = blocks.find(|block| block.contains("level: Metadata"));
    let rules = rules
        .expect("the manual has rules")
        .replace("gatepass:gatepass", "gatepass:gatepass-issuer");

    [
        "apiVersion: audit.k8s.io/v1",
        "kind: Policy",
        "omitStages: [RequestReceived]",
        "rules:",
        "- {level: RequestResponse, resources: [{resources: [configmaps]}]}",
        &rules,
        "- {level: None, userGroups: ['system:serviceaccounts']}",
    ]
    .join("\n")
}

#[test]
fn documented_policy_records_the_gateways_users() {
    const REVOCATION: &str = "/apis/gatepass.dev/v1alpha1/revocations/mallory";

    let dir = DIRS.dir("policy-files");
    let (policy_file, log_file) = (dir.join("policy.yaml"), dir.join("audit.jsonl"));
    fs::write(&policy_file, policy_with_documented_rules()).expect("the directory is writable");
    let policy_flag = format!("--audit-policy-file={}", policy_file.display());
    let log_flag = format!("--audit-log-path={}", log_file.display());
    let world = World::behind_gateway_with(&DIRS, "policy", &[&policy_flag, &log_flag]);

    let binding = "create clusterrolebinding alice --clusterrole=cluster-admin --user=alice";
    world
        .cluster
        .admin_ok(&binding.split(' ').collect::<Vec<_>>());
    world
        .cluster
        .revoke("mallory", &json!({"target": {"user": "mallory"}}));
    let alice = world.machine_via_gateway("alice");
    let events = || -> Vec<Value> {
        let log = fs::read_to_string(&log_file).unwrap_or_default();
        log.lines().flat_map(serde_json::from_str).collect()
    };

    for (verb, path, level) in [
        ("get", "/api/v1/secrets", "Metadata"),
        (
            "get",
            "/api/v1/namespaces/default/configmaps",
            "RequestResponse",
        ),
        ("delete", REVOCATION, "Metadata"),
    ] {
        alice.kubectl(&[verb, "--raw", path]).expect_ok();

        let event = until(path, || {
            events()
                .into_iter()
                .find(|event| event["requestURI"] == path)
        });
        assert_eq!(event["impersonatedUser"]["username"], "alice");
        assert_eq!(event["level"], level);
    }

    let is_poll =
        |event: &Value| event["objectRef"]["resource"] == "revocations" && event["verb"] == "list";
    assert!(!events().iter().any(is_poll));
}

#[test]
fn marks_as_a_dry_run_only_what_the_api_server_does_not_store() {
    const CONFIG_MAPS: &str = "/api/v1/namespaces/dry-runs/configmaps";

    let world = World::behind_gateway(&DIRS, "dry-runs");
    let admin = |command: &str| {
        world
            .cluster
            .admin_ok(&command.split(' ').collect::<Vec<_>>())
    };
    admin("create namespace dry-runs");
    admin("create rolebinding alice -n dry-runs --clusterrole=cluster-admin --user=alice");
    let alice = world.machine_via_gateway("alice");
    until("the binding takes effect", || {
        alice
            .kubectl(&["get", "--raw", CONFIG_MAPS])
            .ok
            .then_some(())
    });
    let body_file = world.dir.join("body.json");
    let body_path = body_file.to_str().expect("UTF-8");
    let config_map =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "tried"}});
    let options = json!({"apiVersion": "v1", "kind": "DeleteOptions"});

    let requests = [
        ("create", "?dryRun=All", &config_map),
        ("create", "?dryrun=All", &config_map),
        ("delete", "/tried?dryRun=All", &options),
    ];
    let mut outcomes = Vec::new();
    for (position, (verb, suffix, body)) in requests.into_iter().enumerate() {
        fs::write(&body_file, body.to_string()).expect("the directory is writable");
        let url = format!("{CONFIG_MAPS}{suffix}");
        alice
            .kubectl(&[verb, "--raw", &url, "-f", body_path])
            .expect_ok();

        let record = until("the gateway has audited the request", || {
            let records = world.issuer.audit().into_iter();
            records
                .filter(|record| record["event"] == "gateway.passed")
                .nth(position)
        });
        let exists = admin("get configmaps -n dry-runs").contains("tried");
        outcomes.push((record["dryRun"] == true, exists));
    }

    // The DELETE is real, because its body replaces the query.
    assert_eq!(outcomes, [(true, false), (false, true), (false, false)]);
}
