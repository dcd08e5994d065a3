//! Runs the commands of `docs/access-reviews.md` on the logs of two replicas, one of which restarts.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use harness::client::machine::Machine;
use harness::system::markdown::code_blocks;
use harness::system::process::{combined_output, until};
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::json;

use crate::assertions::assert_contains;
use crate::break_glass::gateway::{Client, trust_new_kit};
use crate::scopes::sudo::start_gatepass;

static DIRS: TestDirs = TestDirs::new("access_reviews");

const SECRET: &str = "/api/v1/namespaces/default/secrets/db";

/// Runs the page's command that contains `keyword`. Returns its lines, with each time replaced by
/// `TIME`.
fn answer(dir: &Path, keyword: &str) -> Vec<String> {
    let mut blocks = code_blocks("docs/access-reviews.md", "sh");
    blocks.retain(|block| block.contains(keyword));
    assert_eq!(blocks.len(), 1, "{keyword}");

    let mut shell = Command::new("sh");
    shell.args(["-euc", &blocks[0]]).current_dir(dir);
    shell.envs([("FACTOR", "phr"), ("LEAVER", "bob")]);
    let output = shell.output().expect("sh runs");
    let text = combined_output(&output);
    assert!(
        output.status.success() && output.stderr.is_empty(),
        "{text}"
    );

    let mask_times = |line: &str| {
        let is_time = |word: &str| word.starts_with("20") && word.ends_with('Z');
        let words = line.split_whitespace();
        let words = words.map(|word| if is_time(word) { "TIME" } else { word });
        words.collect::<Vec<_>>().join(" ")
    };
    text.lines().map(mask_times).collect()
}

fn sorted(mut lines: Vec<String>) -> Vec<String> {
    lines.sort();
    lines
}

fn gatepass(machine: &Machine, arguments: &str) {
    start_gatepass(machine, arguments).finish().expect_ok();
}

/// Leaves the output of both replicas, including their own logs, in `logs/` below the result.
fn record_history() -> PathBuf {
    let world = World::behind_gateway_with(&DIRS, "history", &[]);
    let admin = |command: &str| {
        world
            .cluster
            .admin_ok(&command.split(' ').collect::<Vec<_>>())
    };
    admin("create clusterrolebinding alice --clusterrole=cluster-admin --user=alice");
    admin("create secret generic db --from-literal=password=hunter2");
    let alice = json!({"groups": ["dev", "ops"], "secondFactor": true});
    world.idp.set_user("alice", &alice);
    world.idp.set_user("bob", &json!({"groups": ["dev"]}));
    let [alice, bob] = ["alice", "bob"].map(|name| world.machine_via_gateway(name));
    let quorum = trust_new_kit(&world.issuer);

    // Only Alice's login reports a second factor.
    let report_methods = |methods: &[&str]| {
        let claims = json!({"authorization_code": {"amr": methods}});
        world.idp.set(&json!({"tamper": claims}));
    };
    report_methods(&["pwd", "phr"]);
    alice.kubectl(&["get", "--raw", SECRET]).expect_ok();
    report_methods(&["pwd"]);

    let roles = json!([{"role": "admin", "for": ["ops"], "login": {"acr": "phr"}}]);
    let issuer = world.issuer.restart_with(|config| config["sudo"] = roles);
    let other = issuer.replica("other");
    alice.tunnel_to(&issuer.direct_url());
    bob.tunnel_to(&other.direct_url);

    bob.kubectl(&["get", "--raw", SECRET])
        .expect_refused(&["Forbidden"]);
    gatepass(&alice, "revoke --user bob --block --reason HR-7");
    until("the other replica refuses Bob", || {
        let output = bob.kubectl_without_terminal(&["get", "--raw", "/api"]);
        (!output.ok).then_some(())
    });
    gatepass(&alice, "unrevoke --user bob");
    let sudo = format!("sudo --reason INC-42 -- kubectl get --raw {SECRET}");
    gatepass(&alice, &sudo);
    Client::new(&quorum, &issuer).get("/api", &[]);

    // A replica flushes its audit log when it stops.
    let issuer_dir = issuer.dir().to_owned();
    drop(other);
    issuer.stop();
    let logs = world.dir.join("logs");
    fs::create_dir(&logs).expect("the directory is writable");
    for name in ["audit.jsonl", "issuer.log", "other.jsonl", "other.log"] {
        fs::copy(issuer_dir.join(name), logs.join(name)).expect("the replica wrote the file");
    }
    world.dir.clone()
}

#[test]
#[ignore = "tools: needs jq"]
fn documented_commands_answer_an_auditor() {
    let dir = &record_history();
    answer(dir, "logs/*");
    let log_file = dir.join("audit.jsonl");
    let log = fs::read_to_string(&log_file).expect("the command wrote the file");
    assert!(!log.contains("hunter2") && !log.contains("aHVudGVyMg"));

    assert_eq!(answer(dir, ".groups"), ["alice dev ops", "bob dev"]);
    assert_eq!(sorted(answer(dir, "seen[")), ["TIME alice", "TIME bob"]);
    assert_eq!(answer(dir, "$FACTOR"), ["TIME bob"]);
    assert_eq!(
        sorted(answer(dir, "/secrets")),
        [("alice", 200), ("alice", 200), ("bob", 403)]
            .map(|(user, status)| format!("TIME {user} GET {SECRET} {status}"))
    );

    let elevations = answer(dir, "sudo.request");
    assert_eq!(elevations.len(), 1, "{elevations:?}");
    assert_contains(&elevations[0], "alice admin INC-42");
    let emergencies = answer(dir, "breakGlass");
    assert_eq!(emergencies.len(), 1, "{emergencies:?}");
    assert_contains(&emergencies[0], "break-glass:alice X509SHA256=");

    let mut revocations = sorted(answer(dir, "select(.revocation)"));
    revocations.dedup();
    assert_eq!(revocations.len(), 2, "{revocations:?}");
    for (line, event) in revocations.iter().zip(["applied", "removed"]) {
        assert_contains(line, &format!("TIME revocation.{event} "));
        assert_contains(line, r#"{"user":"bob"} block HR-7"#);
    }
    assert_eq!(
        sorted(answer(dir, "$LEAVER")),
        ["TIME certificate.issued TIME", "TIME gateway.read"]
    );

    assert_eq!(answer(dir, ".sequence"), [""; 0]);
    // A duplicate of another record does not hide a loss.
    let lines: Vec<_> = log.lines().collect();
    let damaged = [&lines[1..], &lines[1..2]].concat().join("\n");
    fs::write(&log_file, damaged).expect("the directory is writable");
    let gaps = answer(dir, ".sequence");
    assert_eq!(gaps.len(), 1, "{gaps:?}");
    assert_contains(&gaps[0], "lacks 1 record(s) before TIME");
}
