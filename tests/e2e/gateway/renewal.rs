//! The background process of `gateway.streams.requireRenewal`, and offboarding at a real Keycloak.
//! `pods/renewal.rs` has shells and replicas.

use std::fs;
use std::process::Command;
use std::time::Duration;

use harness::client::machine::{Machine, groups, kubeconfig};
use harness::idp::Keycloak;
use harness::issuer::{Issuer, IssuerSetup, client_config};
use harness::system::clock::{Clock, unix_time};
use harness::system::process::{until, within};
use harness::system::terminal::Terminal;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

use crate::gateway::open_requests;
use crate::login::headless::approve_device;

static DIRS: TestDirs = TestDirs::new("stream_renewal");

/// The documented bound for [`require_renewal`]: `maxTokenAge` + `certificate.ttl` +
/// `renewalGrace`, in seconds.
pub(crate) const BOUND: u64 = 60 + 60 + 30;

/// Enables the gateway, with the shortest lifetimes.
pub(crate) fn require_renewal(setup: &IssuerSetup) {
    setup.edit(|config| {
        config["gateway"] = json!({"streams": {"renewalGrace": "30s"}});
        config["certificate"]["ttl"] = "1m".into();
        config["authentication"]["jwt"][0]["maxTokenAge"] = "1m".into();
    });
}

fn renewal_status(user: &Machine) -> Value {
    user.gatepass(&["status", "-o", "json"]).expect_ok().json()[0]["backgroundRenewal"].take()
}

/// Waits for the user's background process, and returns its ID.
pub(crate) fn background_process(user: &Machine) -> u64 {
    until("the background process runs", || {
        renewal_status(user)["pid"].as_u64()
    })
}

/// Whether a process is running. A zombie has no command line.
pub(crate) fn is_running(pid: u64) -> bool {
    fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|command_line| !command_line.is_empty())
}

fn kill(pid: u64) {
    let status = Command::new("sh")
        .args(["-c", &format!("kill -KILL {pid}")])
        .status();
    assert!(status.expect("sh runs").success());
    until("the process has exited", || !is_running(pid));
}

/// Kills all of the user's background processes, of which there must be at least one.
pub(crate) fn kill_background_processes(user: &Machine) {
    kill(background_process(user));
    while let Some(pid) = renewal_status(user)["pid"].as_u64() {
        if is_running(pid) {
            kill(pid);
        }
    }
}

/// Waits until the gateway has closed one of the user's requests, and returns the reason. Fails if
/// that happens more than [`BOUND`] after `since`.
pub(crate) fn close_reason(issuer: &Issuer, user: &str, since: i64) -> Value {
    let limit = (since + BOUND.cast_signed() - unix_time())
        .max(0)
        .unsigned_abs();
    within(
        Duration::from_secs(limit),
        &format!("{user}'s request is closed"),
        || {
            let mut records = issuer.audit().into_iter();
            records.find(|record| record["username"] == user && !record["closed"].is_null())
        },
    )["closed"]["reason"]
        .take()
}

pub(crate) fn allow_watches(cluster: &harness::kubernetes::cluster::Cluster, user: &str) {
    let binding = format!(
        "create clusterrolebinding renewal-{user} --clusterrole=cluster-admin --user={user}"
    );
    cluster.admin_ok(&binding.split(' ').collect::<Vec<_>>());
}

pub(crate) const WATCH: [&str; 3] = ["get", "configmaps", "--watch"];

#[test]
fn background_process_runs_from_login_to_logout() {
    let world = World::behind_gateway(&DIRS, "lifecycle");
    world.idp.set_user("wanda", &json!({}));
    allow_watches(&world.cluster, "wanda");
    let wanda = world.machine_via_gateway("wanda");
    // The process must not keep a file that the caller passed to kubectl.
    wanda
        .start("sh", &["-c", "kubectl auth whoami 7>inherited"])
        .finish(&wanda)
        .expect_ok();
    let first = background_process(&wanda);
    let files = fs::read_dir(format!("/proc/{first}/fd")).expect("the process runs");
    let mut files = files
        .flatten()
        .filter_map(|entry| fs::read_link(entry.path()).ok());
    assert!(!files.any(|path| path.ends_with("inherited")));
    assert!(
        wanda
            .gatepass(&["status"])
            .stdout
            .contains(&format!("in the background (process {first})"))
    );

    kill(first);
    assert!(
        wanda
            .gatepass(&["doctor"])
            .stdout
            .contains("open is not running")
    );
    wanda.whoami();
    assert_ne!(background_process(&wanda), first);
    assert_eq!(
        world.issuer.issued_count(),
        1,
        "the cached credential was enough"
    );

    let _watch = wanda.start_kubectl(&WATCH);
    until("the watch is open", || {
        world
            .issuer
            .audit()
            .into_iter()
            .find(|record| record["event"] == "gateway.opened")
    });
    background_process(&wanda);
    let login = wanda.gatepass(&["login"]).expect_ok();
    assert!(
        login
            .stderr
            .contains("will be closed within minutes: 1 in cluster lifecycle"),
        "{}",
        login.stderr
    );

    let last = background_process(&wanda);
    wanda.gatepass(&["logout"]).expect_ok();
    within(Duration::from_secs(45), "the process exits", || {
        !is_running(last)
    });
    assert!(wanda.stored_sessions().is_empty());
}

#[test]
fn background_process_outlives_the_terminal() {
    let world = World::with_setup(&DIRS, "hangup", require_renewal);
    let alice = world.machine_via_gateway("alice");
    alice.whoami();
    kill(background_process(&alice));
    // The plugin leads the terminal's session, so its exit sends SIGHUP to every process that has
    // not left its process group yet.
    alice
        .start(
            "kubectl-gatepass",
            &["get-credential", "--issuer", &world.issuer.url],
        )
        .finish(&alice)
        .expect_ok();
    background_process(&alice);
}

#[test]
fn next_command_starts_process_if_none_works() {
    let mut world = World::with_setup(&DIRS, "handover", |setup| {
        setup.edit(|config| config["gateway"] = json!({"streams": {"renewalGrace": "30s"}}));
    });
    let alice = world.machine_via_gateway("alice");
    alice.whoami();
    let first = background_process(&alice);
    world.issuer.shut_down();
    until("the process fails but goes on", || {
        let status = renewal_status(&alice);
        status["pid"] == first && status["failure"].is_object()
    });

    alice
        .kubectl(&["get", "--raw=/api"])
        .expect_refused(&["Unable to connect to the server"]);
    until("a successor has started", || {
        background_process(&alice) != first
    });
    world.issuer.start_again();
    until("its successor works", || {
        let status = renewal_status(&alice);
        status["pid"].is_u64() && status["failure"].is_null()
    });
}

#[test]
fn older_process_renews_beside_broken_newer_one() {
    let world = World::with_setup(&DIRS, "broken-newer", |setup| {
        setup.edit(|config| config["gateway"] = json!({"streams": {"requireRenewal": true}}));
    });
    // Only the client's clock jumps, or the gateway would find its revocations stale.
    let clock = Clock::new(&world.dir, 0);
    let skip_to_renewal = |number: i64| clock.set(number * 520);

    world.idp.set_user("olga", &json!({}));
    allow_watches(&world.cluster, "olga");
    let olga = Machine::without_desktop(&world.dir.join("olga"), "olga", &world.idp, Some(&clock));
    olga.trust_issuer(&world.issuer);
    olga.write_kubeconfig(&kubeconfig(vec![world.issuer.gateway_entry("here")]));
    olga.whoami();
    let older = background_process(&olga);

    // The next credential comes with a newer process, whose own configuration then breaks.
    skip_to_renewal(1);
    let config_home = olga.dir.join("other-config");
    let config = config_home.join("gatepass/config.yaml");
    fs::create_dir_all(config_home.join("gatepass")).expect("the test directory is writable");
    fs::copy(olga.dir.join("config/gatepass/config.yaml"), &config)
        .expect("the configuration exists");
    let mut kubectl = olga.command("kubectl");
    olga.run(
        kubectl
            .args(["get", "--raw=/api"])
            .env("XDG_CONFIG_HOME", config_home),
    )
    .expect_ok();
    let newer = until("the newer process is first", || {
        Some(background_process(&olga)).filter(|pid| *pid != older)
    });
    fs::write(config, "{").expect("the test owns the file");

    let mut watch = olga.start_kubectl(&WATCH);
    until("the watch is open", || {
        world
            .issuer
            .audit()
            .into_iter()
            .find(|record| record["event"] == "gateway.opened")
    });
    let credential_id =
        || olga.gatepass(&["status", "-o", "json"]).json()[0]["credential"]["credentialId"].take();
    let due = credential_id();
    skip_to_renewal(2);
    until("the older process has stored a new credential", || {
        Some(credential_id()).filter(|id| id.is_string() && *id != due)
    });
    assert!(is_running(older) && is_running(newer));

    // Once only the broken process is left, a command starts another.
    kill(older);
    skip_to_renewal(3);
    until("the newer process fails", || {
        renewal_status(&olga)["failure"].is_object()
    });
    olga.whoami();
    until("a successor is first", || {
        background_process(&olga) != newer
    });
    assert!(watch.exit_status().is_none());
}

#[test]
#[ignore = "tools: needs two minutes of real time"]
fn oldest_process_keeps_watch_open_after_two_time_out() {
    let world = World::with_setup(&DIRS, "two-stale", |setup| {
        require_renewal(setup);
        setup.edit(|config| config["gateway"]["streams"]["renewalGrace"] = "1m".into());
    });
    // Every renewal needs a refresh.
    world.idp.set(&json!({"ttl": {"IdToken": 30}}));
    world.idp.set_user("hana", &json!({}));
    allow_watches(&world.cluster, "hana");
    let hana = world.machine_via_gateway("hana");

    let mut processes = Vec::new();
    for _ in 0..3 {
        hana.gatepass(&["login", &world.issuer.url]).expect_ok();
        processes.push(until("a new process is first", || {
            Some(background_process(&hana)).filter(|pid| !processes.contains(pid))
        }));
    }
    let end_of_grace = unix_time() + 120;
    let mut watch = hana.start_kubectl(&WATCH);

    // The issuer probes the same endpoint once the credential has expired.
    let refreshes = || world.idp.stats().requests("plugin /token");
    let before = refreshes();
    world.idp.set(&json!({"fail": {"/token": "hang"}}));
    until("the second refresh hangs", || refreshes() >= before + 2);
    world.idp.set(&json!({"fail": {}}));

    until("the first credential keeps nothing open", || {
        unix_time() > end_of_grace + 5
    });
    assert!(watch.exit_status().is_none());
    assert_eq!(background_process(&hana), processes[0]);
}

#[test]
fn reports_nothing_once_requirement_is_off() {
    let mut world = World::with_setup(&DIRS, "turned-off", require_renewal);
    let alice = world.machine_via_gateway("alice");
    alice.whoami();
    background_process(&alice);
    world.issuer.shut_down();
    until("the process fails", || {
        renewal_status(&alice)["failure"].is_object()
    });
    world
        .issuer
        .edit(|config| config["gateway"] = json!({"streams": {"requireRenewal": false}}));
    world.issuer.start_again();
    assert!(
        !alice
            .gatepass(&["doctor"])
            .stdout
            .contains("shells and watches")
    );
    alice.forget_credential();
    alice.whoami();
    assert!(renewal_status(&alice).is_null());
}

#[test]
fn starts_no_process_unless_required() {
    let world = World::with_setup(&DIRS, "off", |setup| {
        setup.enable_gateway();
        setup.edit(|config| config["gateway"]["streams"] = json!({"requireRenewal": false}));
    });
    let alice = world.machine_via_gateway("alice");
    alice.whoami();
    assert!(
        !alice
            .gatepass(&["doctor"])
            .stdout
            .contains("shells and watches")
    );
    assert!(renewal_status(&alice).is_null());
}

#[test]
#[ignore = "tools: needs Keycloak"]
fn keycloak_offboarding_closes_watches() {
    let names = ["kc-entitled", "kc-disabled", "kc-demoted"];
    let dir = DIRS.dir("keycloak");
    let cluster = DIRS.shared_cluster();
    let keycloak = Keycloak::start(&dir.join("idp"), &[&names[..], &["partner"]].concat());
    let setup = IssuerSetup::init(&dir.join("issuer"), "keycloak", &keycloak);
    setup.edit(|config| client_config(config)["flows"] = json!(["browser", "device"]));
    require_renewal(&setup);
    let issuer = setup.for_cluster(cluster).serve();
    let log_in = |name: &str| {
        allow_watches(cluster, name);
        let user = Machine::without_desktop(&dir.join(name), name, &keycloak, None);
        user.trust_issuer(&issuer);
        user.write_kubeconfig(&kubeconfig(vec![issuer.gateway_entry("here")]));
        // Keycloak is slow to start, so this test also covers its device flow.
        if name == "kc-entitled" {
            let mut login = user.command("kubectl-gatepass");
            login.args(["login", &issuer.url, "--flow=device"]);
            approve_device(Terminal::start(&login), &user, &[])
                .finish()
                .expect_ok();
        }
        user.whoami();
        user
    };
    let users = names.map(log_in);

    // It also covers that a subgroup stays apart from a group with the same name.
    for (user, group) in [(&users[0], "/dev"), (&log_in("partner"), "/partners/dev")] {
        assert_eq!(groups(&user.whoami()), [group, "system:authenticated"]);
    }

    let [mut entitled_watch, _disabled_watch, _demoted_watch] =
        users.each_ref().map(|user| user.start_kubectl(&WATCH));
    until("the watches are open", || {
        let opened = issuer
            .audit()
            .into_iter()
            .filter(|record| record["event"] == "gateway.opened");
        opened.count() == 3
    });

    keycloak.disable("kc-disabled");
    keycloak.remove_from_group("kc-demoted");
    let since = unix_time();
    assert_eq!(
        close_reason(&issuer, "kc-demoted", since),
        "permissions-changed"
    );
    assert_eq!(close_reason(&issuer, "kc-disabled", since), "not-renewed");
    let doctor = users[1].gatepass(&["doctor"]).stdout;
    assert!(
        doctor.contains("cannot be kept open") && doctor.contains("User disabled"),
        "{doctor}"
    );
    assert_eq!(
        users[1].opened_urls().len(),
        1,
        "the background process opens no browser"
    );
    assert!(entitled_watch.exit_status().is_none());
    assert_eq!(open_requests(&issuer.metrics()), 1);
}
