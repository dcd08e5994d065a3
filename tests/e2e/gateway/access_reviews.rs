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

const PAGE: &str = "docs/access-reviews.md";
const SECRET: &str = "/api/v1/namespaces/default/secrets/db";

/// Usernames from Active Directory contain a backslash, which the answers must not double.
const LEAVER: &str = r"CORP\bob";

/// The words in the page's examples that differ in every run.
const VARIABLE_WORDS: [&str; 5] = [
    "5c0e7d1a9b3f4e62",
    "k7qf2m5x",
    "user-mfrggzdf",
    "X509SHA256=4c23…",
    "logs/replica.log.gz",
];

/// Runs the page's command that contains `keyword`. Returns its lines, with each time replaced by
/// `TIME`.
fn answer(dir: &Path, keyword: &str) -> Vec<String> {
    let mut shell = Command::new("sh");
    shell
        .args(["-euc", &documented(keyword).0])
        .current_dir(dir);
    shell.envs([("FACTOR", "phr"), ("LEAVER", LEAVER)]);
    let output = shell.output().expect("sh runs");
    let text = combined_output(&output);
    assert!(output.status.success(), "{text}");

    text.lines().map(mask_times).collect()
}

/// Like [`answer`], and asserts that one of the lines looks like the page's example.
fn answer_like_example(dir: &Path, keyword: &str) -> Vec<String> {
    let lines = answer(dir, keyword);
    // The fake quorum always gives the same reason.
    let example = mask_times(&documented(keyword).1).replace("INC-43", "a test");
    let example = example.replace(" bob", &format!(" {LEAVER}"));

    let is_like_example = |line: &String| {
        let [words, shown] = [line, &example].map(|text| text.split(' ').collect::<Vec<_>>());
        let mut pairs = words.iter().zip(&shown);
        words.len() == shown.len()
            && pairs.all(|(word, shown)| word == shown || VARIABLE_WORDS.contains(shown))
    };
    assert!(lines.iter().any(is_like_example), "{example}: {lines:#?}");
    lines
}

/// The page's command that contains `keyword`, and the example of its output.
fn documented(keyword: &str) -> (String, String) {
    let [commands, examples] = ["sh", "text"].map(|language| code_blocks(PAGE, language));
    assert_eq!(commands.len(), examples.len(), "each has an example");

    let mut found: Vec<_> = commands.into_iter().zip(examples).collect();
    found.retain(|(command, _)| command.contains(keyword));
    assert_eq!(found.len(), 1, "{keyword}");
    found.remove(0)
}

fn mask_times(line: &str) -> String {
    let is_time = |word: &str| word.starts_with("20") && word.ends_with('Z');
    let words = line.split_whitespace();
    let words = words.map(|word| if is_time(word) { "TIME" } else { word });
    words.collect::<Vec<_>>().join(" ")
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
    let bob = json!({"groups": ["dev"], "username": LEAVER});
    world.idp.set_user("bob", &bob);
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
    let revoke = format!("revoke --user {LEAVER} --block --reason HR-7");
    gatepass(&alice, &revoke);
    until("the other replica refuses Bob", || {
        let output = bob.kubectl_without_terminal(&["get", "--raw", "/api"]);
        (!output.ok).then_some(())
    });
    gatepass(&alice, &format!("unrevoke --user {LEAVER}"));
    let sudo = format!("sudo --reason INC-42 -- kubectl get --raw {SECRET}");
    gatepass(&alice, &sudo);
    let [approved, withheld] = [(); 2].map(|()| Client::new(&quorum, &issuer));
    approved.report_approval();
    approved.get("/api", &[]);
    withheld.get("/api", &[]);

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
    assert_eq!(
        answer_like_example(dir, "logs/*"),
        ["issuer", "other"].map(|name| warning(&format!("{name}.log")))
    );
    let log_file = dir.join("audit.jsonl");
    let log = fs::read_to_string(&log_file).expect("the command wrote the file");
    assert!(!log.contains("hunter2") && !log.contains("aHVudGVyMg"));

    assert_eq!(
        sorted(answer_like_example(dir, ".groups")),
        [r"CORP\bob dev", "alice dev ops"]
    );
    assert_eq!(
        sorted(answer_like_example(dir, "seen[")),
        [r"TIME CORP\bob", "TIME alice"]
    );
    assert_eq!(answer_like_example(dir, "$FACTOR"), [r"TIME CORP\bob"]);
    assert_eq!(
        sorted(answer_like_example(dir, "/secrets")),
        [(LEAVER, 403), ("alice", 200), ("alice", 200)]
            .map(|(user, status)| format!("TIME {user} GET {SECRET} {status}"))
    );

    assert_eq!(answer_like_example(dir, "sudo.request").len(), 1);
    let emergencies = answer_like_example(dir, "breakGlass");
    assert_eq!(emergencies.len(), 2, "{emergencies:?}");
    assert_contains(&emergencies.concat(), "NO RECORD OF APPROVAL");

    let mut revocations = sorted(answer_like_example(dir, "select(.revocation)"));
    revocations.dedup();
    let is_replacement = |line: &mut String| line.contains("revocation.applied lifted-");
    assert_eq!(revocations.extract_if(.., is_replacement).count(), 2);
    assert_eq!(revocations.len(), 2, "{revocations:?}");
    for (line, event) in revocations.iter().zip(["applied", "removed"]) {
        assert_contains(line, &format!("TIME revocation.{event} "));
        assert_contains(line, r"user CORP\bob block HR-7");
    }
    assert_eq!(
        sorted(answer_like_example(dir, "$LEAVER")),
        ["TIME certificate.issued TIME", "TIME gateway.read"]
    );

    assert_eq!(answer(dir, ".sequence"), [""; 0]);

    let sudo_only = log.lines().filter(|line| line.contains(r#""sudo":{"#));
    fs::write(&log_file, Vec::from_iter(sudo_only).join("\n")).expect("the directory is writable");
    assert_eq!(answer(dir, ".groups"), ["alice dev ops"]);

    // A duplicate of another record does not hide a loss.
    let lines: Vec<_> = log.lines().collect();
    let damaged = [&lines[1..], &lines[1..2]].concat().join("\n");
    fs::write(&log_file, damaged).expect("the directory is writable");
    assert_eq!(answer_like_example(dir, ".sequence").len(), 1);
}

fn warning(file: &str) -> String {
    format!("WARNING: found no audit records in logs/{file}")
}

/// Returns a directory that has these files in `logs/`.
fn export(name: &'static str, files: &[(&str, &[u8])]) -> PathBuf {
    let dir = DIRS.dir(name);
    fs::create_dir(dir.join("logs")).expect("the directory is writable");
    for (name, contents) in files {
        fs::write(dir.join("logs").join(name), contents).expect("the directory is writable");
    }
    dir
}

fn record(sequence: u32) -> String {
    let record = json!({
        "time": "2026-03-17T09:14:07Z", "event": "gateway.passed", "cluster": "prod",
        "process": "5c0e7d1a9b3f4e62", "sequence": sequence,
    });
    record.to_string()
}

#[test]
#[ignore = "tools: needs jq"]
fn unreadable_logs_do_not_look_complete() {
    let plain = record(1) + "\n";
    let prefixed = format!("[pod/gatepass-1/issuer] {plain}");
    let utf16: Vec<u8> = plain.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let files = [
        ("compressed", plain.as_bytes()),
        ("prefixed", prefixed.as_bytes()),
        ("utf-16", &utf16),
    ];
    let dir = &export("unreadable", &files);
    let gzip = Command::new("gzip")
        .arg(dir.join("logs/compressed"))
        .status();
    assert!(gzip.expect("gzip runs").success());

    assert_eq!(
        answer(dir, "logs/*"),
        ["compressed.gz", "prefixed", "utf-16"].map(warning)
    );
    assert_eq!(
        answer(dir, ".sequence"),
        ["WARNING: audit.jsonl has no numbered records"]
    );
}

#[test]
#[ignore = "tools: needs jq"]
fn last_record_of_a_file_needs_no_newline() {
    let [first, second] = [1, 2].map(record);
    let files = [("a", first.as_bytes()), ("b", second.as_bytes())];
    let dir = &export("no-newline", &files);

    assert_eq!(answer(dir, "logs/*"), [""; 0]);

    let extracted = fs::read_to_string(dir.join("audit.jsonl"));
    assert_eq!(extracted.expect("a file"), format!("{first}\n{second}\n"));
}
