//! `doctor` and `who` say why the gateway closed a stream, also if another replica closed it.

use harness::client::machine::{Machine, RunningCommand, kubeconfig};
use harness::operator::Operator;
use harness::system::clock::Clock;
use harness::system::paths::released;
use harness::system::process::until;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

use crate::assertions::assert_contains;
use crate::clients::version_skew::install_plugin;
use crate::fleet::allow_revoking;
use crate::gateway::renewal::{WATCH, allow_watches};

static DIRS: TestDirs = TestDirs::new("last_cut");

/// Returns the lines of the user's `doctor`, which must open no login page.
pub(super) fn doctor(user: &Machine) -> Vec<Value> {
    let pages = user.opened_urls();
    let report = user.gatepass(&["doctor", "-o", "json"]).json();
    assert_eq!(user.opened_urls(), pages, "{report:#}");
    serde_json::from_value(report).expect("the report is a list")
}

fn doctor_line(user: &Machine, check: &str) -> Option<Value> {
    doctor(user).into_iter().find(|line| line["check"] == check)
}

fn last_cut(user: &Machine) -> Option<Value> {
    doctor_line(user, "last cut")
}

/// Logs in if necessary, and returns when the watch is open.
pub(super) fn start_watch(world: &World, user: &Machine) -> RunningCommand {
    start_stream(world, user, &WATCH)
}

/// Like [`start_watch`], with other arguments for kubectl.
pub(super) fn start_stream(world: &World, user: &Machine, args: &[&str]) -> RunningCommand {
    let opened = || {
        let records = world.issuer.audit().into_iter();
        records
            .filter(|record| record["event"] == "gateway.opened")
            .count()
    };

    user.whoami();
    let before = opened();
    let watch = user.start_kubectl(args);
    until("the stream is open", || opened() > before);
    watch
}

/// A user who may do everything, and has not logged in yet.
fn administrator(world: &World, name: &'static str) -> Machine {
    world.idp.set_user(name, &json!({"groups": ["cut-admins"]}));
    allow_watches(&world.cluster, name);
    world.machine_via_gateway(name)
}

#[test]
fn blocked_user_and_operator_learn_why_a_watch_ended() {
    let world = World::behind_gateway(&DIRS, "blocked");
    let first_replica = format!("localhost:{}", world.issuer.direct_port());
    let other = world.issuer.replica_with("other", |config| {
        config["listen"]["replicas"] = json!([first_replica]);
    });
    world.issuer.forward_only_to(world.issuer.direct_port());

    let [cora, otto] = [("cora", "cut-writers"), ("otto", "cut-operators")].map(|(name, group)| {
        world.idp.set_user(name, &json!({"groups": [group]}));
        let machine = world.machine_via_gateway(name);
        machine.whoami();
        machine
    });
    allow_watches(&world.cluster, "cora");
    allow_revoking(&world.cluster, "cut-operators");
    let mut watch = start_watch(&world, &cora);

    // The watch stays with the first replica, and every question reaches the other.
    world.issuer.forward_only_to(other.port);
    let who = |args: &[&str]| otto.gatepass(&[&["who"], args].concat()).expect_ok();
    let active = who(&["cora"]).stdout;
    assert!(active.contains("cut-writers"), "{active}");
    assert!(!active.contains("otto"), "{active}");

    Operator::new(&world)
        .run(&["revoke", "--user=cora", "--block", "--reason=left"])
        .expect_ok();
    until("the watch has ended", || watch.exit_status());

    let line = until("doctor has the cut", || last_cut(&cora));
    let message = line["says"].as_str().expect("a message");
    assert!(message.contains("closed your watch"), "{message}");
    assert!(message.contains("access was revoked: left"), "{message}");
    assert_eq!(last_cut(&otto), None);

    for args in [&["cora"][..], &["cora", "--all-contexts"]] {
        let tables = who(args).stdout;
        let (_, cuts) = tables.split_once("CUT").expect("a table of cuts");
        assert!(cuts.contains("access was revoked: left"), "{tables}");
        assert!(!tables.contains("otto"), "{tables}");
    }
    assert_eq!(who(&["otto", "-o", "json"]).json()["cuts"], json!([]));
    assert!(who(&["nobody"]).stderr.contains("no recent activity"));
}

#[test]
fn doctor_advises_a_login_only_if_one_helps() {
    let world = World::behind_gateway(&DIRS, "advice");
    let operator = Operator::new(&world);
    let pete = administrator(&world, "pete");
    let mut watch = start_watch(&world, &pete);

    operator.run(&["revoke", "--user=pete"]).expect_ok();
    until("the watch has ended", || watch.exit_status());
    let block = ["revoke", "--user=pete", "--block", "--reason=ticket 4712"];
    operator.run(&block).expect_ok();

    // Only the first run has a cached credential.
    for _ in 0..2 {
        let report = json!(doctor(&pete)).to_string();
        assert_contains(&report, "ticket 4712");
        assert_contains(&report, "logging in again will not help");
        for wrong_advice in ["gatepass login", "If the gateway is down"] {
            assert!(!report.contains(wrong_advice), "{report}");
        }
    }

    operator.run(&["unrevoke", "--user=pete"]).expect_ok();
    until("doctor advises a login", || {
        let line = doctor_line(&pete, "kubeconfig")?;
        line.to_string().contains("gatepass login").then_some(())
    });
}

#[test]
fn doctor_says_why_a_login_is_needed_and_starts_none() {
    let world = World::behind_gateway(&DIRS, "ended");
    world.idp.set(&json!({"ttl": {"IdToken": 120}}));
    world.idp.set_user("edna", &json!({}));
    let clock = Clock::new(&world.dir, 0);
    let edna = Machine::without_desktop(&world.dir.join("edna"), "edna", &world.idp, Some(&clock));
    edna.trust_issuer(&world.issuer);
    edna.write_kubeconfig(&kubeconfig(vec![world.issuer.gateway_entry("here")]));
    edna.configure(|config| config["browserWithoutTerminal"] = true.into());
    edna.whoami();
    world.idp.set(&json!({"disabled": ["edna"]}));
    edna.forget_credential();

    // For an hour after a login page has opened, a command without a terminal opens none anyway.
    clock.set(3700);

    let line = doctor_line(&edna, "kubeconfig")
        .expect("a line")
        .to_string();

    assert_contains(
        &line,
        "a login is needed: your session at the identity provider has ended",
    );
    assert_contains(&line, "run: kubectl gatepass login");
}

#[test]
fn doctor_does_not_run_kubectl_while_the_gateway_is_down() {
    let mut world = World::behind_gateway(&DIRS, "down");
    let dina = administrator(&world, "dina");
    dina.whoami();
    world.issuer.shut_down();

    let report = dina
        .gatepass(&["doctor"])
        .expect_failure_report(&["FAILED   issuer"]);

    assert_contains(
        &report.stdout,
        "not tested, because the issuer check failed",
    );
    assert_contains(&report.stdout, "If the gateway is down");
}

#[test]
fn start_times_and_plugin_versions_come_from_all_replicas() {
    let world = World::behind_gateway(&DIRS, "restart");
    let first_replica = format!("localhost:{}", world.issuer.direct_port());
    let other = world.issuer.replica_with("other", |config| {
        config["listen"]["replicas"] = json!([first_replica]);
    });

    // One replica issues the certificate, and the other one gets kubectl's requests.
    let rhea = administrator(&world, "rhea");
    world.issuer.forward_only_to(world.issuer.direct_port());
    rhea.gatepass(&["login", &world.issuer.url]).expect_ok();
    world.issuer.forward_only_to(other.port);

    let version = env!("CARGO_PKG_VERSION");
    let who = |args: &[&str]| rhea.gatepass(&[&["who"], args].concat()).expect_ok();
    let activity = who(&["-o", "json"]).json();
    assert_eq!(activity["sessions"][0]["pluginVersion"], version);
    assert_contains(&who(&["-o", "wide"]).stdout, version);

    let started = activity["started"].as_array().expect("a list");
    assert_eq!(started.len(), 2);
    for args in [&["dave"][..], &["dave", "--all-contexts"]] {
        let note = who(args).stderr;
        assert_contains(&note, "restart closes its streams");
        assert_contains(&note, started[1].as_str().expect("a time"));
    }

    let note = doctor_line(&rhea, "restarts").expect("a note");
    assert_eq!(note["state"], "ok");
    assert_contains(&note.to_string(), " ago. A restart");
}

#[test]
#[ignore = "release: needs git history"]
fn who_and_doctor_work_across_releases() {
    let world = World::behind_gateway(&DIRS, "skew");
    let issuer = &world.issuer;
    let old = [issuer.replica_from_binary(released("gatepass-issuer"), "old", |_| {})];
    issuer.connect_replicas(&old);
    let [new_user, old_user] = ["nina", "olaf"].map(|name| administrator(&world, name));
    install_plugin(&old_user, &released("kubectl-gatepass"));

    issuer.forward_only_to(issuer.direct_port());
    old_user.whoami();
    issuer.forward_only_to(old[0].port);
    new_user.whoami();

    for port in [old[0].port, issuer.direct_port()] {
        issuer.forward_only_to(port);
        until("each replica lists the other's user", || {
            let activity = new_user.gatepass(&["who", "-o", "json"]).json();
            activity["sessions"][1].is_object() && activity["missing"] == json!([])
        });
        for user in [&new_user, &old_user] {
            user.gatepass(&["who", "-o", "wide"]).expect_ok();
            let report = doctor(user);
            assert!(
                report.iter().all(|line| line["state"] == "ok"),
                "{report:#?}"
            );
        }
    }

    let old_version = old_user.gatepass(&["version"]).stdout;
    let activity = new_user.gatepass(&["who", "olaf", "-o", "json"]).json();
    let reported = activity["sessions"][0]["pluginVersion"].as_str();
    assert_contains(&old_version, reported.expect("a version"));
}
