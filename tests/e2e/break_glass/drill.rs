//! `drill` fails for each reason that would keep `open` from giving access.

use std::fs;

use harness::break_glass::participant::{KeyKind, Participant};
use harness::break_glass::quorum::{OPEN_ARGS, Quorum, install_kit, path_arg};
use harness::client::machine::{CommandOutput, Machine};
use harness::idp::Idp;
use harness::issuer::{Issuer, IssuerSetup};
use harness::kubernetes::cluster::Cluster;
use harness::system::clock::Clock;
use harness::system::process::until;
use harness::system::test_dirs::TestDirs;
use serde_json::json;

use super::fleet::{assert_row, create_fleet, opt_in, set_up_holders, start_gateway};

static DIRS: TestDirs = TestDirs::new("break_glass_drill");
const GROUP_FLAG: &str = "--group=gatepass:break-glass";
const UNBOUND: &str = "is not bound to a role that exists and has rules";
const HOUR: i64 = 3600;

/// A gateway that accepts a kit for its own cluster and a fleet kit.
struct Site {
    gateway: Issuer,
    quorums: [Quorum; 2],
    _idp: Idp,
}

impl Site {
    fn start(name: &'static str, cluster: &Cluster) -> Self {
        let dir = DIRS.dir(name);
        let idp = Idp::start(&dir.join("idp"));
        let gateway = start_gateway(&dir, "eu", &idp, cluster);
        let quorums = [("single", &[][..]), ("fleet", &["--fleet", "acme"])].map(|(kind, args)| {
            let (alice, bob) = set_up_holders(&dir.join(kind), &idp, &[(&gateway, "prod")]);
            alice
                .machine
                .kubectl(&["config", "use-context", "eu"])
                .expect_ok();
            alice.machine.whoami();
            Quorum::create_by_holder(alice, vec![bob], args)
        });
        gateway.trust_kits(
            &json!([{"kit": quorums[0].file}, {"kit": quorums[1].file, "fleet": true}]),
        );
        Self {
            gateway,
            quorums,
            _idp: idp,
        }
    }

    #[track_caller]
    fn assert_drills_fail(&self, reason: &str) {
        for quorum in &self.quorums {
            assert_fails_with(&quorum.run_ceremony(&["drill"]), reason);
        }
    }

    #[track_caller]
    fn assert_drills_pass(&self, note: &str) {
        for quorum in &self.quorums {
            assert_says(&quorum.run_ceremony(&["drill"]).expect_ok(), note);
        }
    }
}

/// Ignores line breaks, because the report is wrapped.
#[track_caller]
fn assert_says(run: &CommandOutput, expected: &str) {
    let words: Vec<_> = run.stderr.split_whitespace().collect();
    assert!(
        words.join(" ").contains(expected),
        "{expected}: {}",
        run.stderr
    );
}

#[track_caller]
fn assert_fails_with(run: &CommandOutput, reason: &str) {
    assert!(!run.ok, "the command should have failed: {run:?}");
    assert_says(run, reason);
}

#[test]
fn fails_unless_the_group_is_bound_to_a_role() {
    let cluster = Cluster::start(&DIRS.dir("bindings-cluster"));
    let site = Site::start("bindings", &cluster);
    let admin = |command: &str| cluster.admin_ok(&command.split(' ').collect::<Vec<_>>());
    admin("delete clusterrolebinding gatepass-break-glass");
    site.assert_drills_pass("not checked, because you may not read");

    // What every user may do is not emergency access.
    admin("create clusterrole all --verb=list,create --resource=namespaces,pods/log");
    admin("create clusterrolebinding all --clusterrole=all --group=system:authenticated");
    admin("create clusterrolebinding alice --clusterrole=cluster-admin --user=alice");
    until("the binding takes effect", || {
        let can_i = cluster.admin(&["auth", "can-i", "list", "clusterrolebindings", "--as=alice"]);
        can_i.status.success()
    });
    site.assert_drills_fail(UNBOUND);
    for quorum in &site.quorums {
        let opened = quorum
            .run_ceremony(&OPEN_ARGS)
            .expect_refused(&["session is open, but"]);
        assert_says(&opened, "the session has no permissions");
        let alice = quorum.participant("alice");
        alice.kubectl_in_emergency_session(&["auth", "whoami"]);
        alice.run(&["close"]).expect_ok();
    }

    admin(&format!(
        "create clusterrolebinding typo --clusterrole=cluster-amdin {GROUP_FLAG}"
    ));
    cluster.apply(&json!({
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "ClusterRole",
        "metadata": {"name": "empty"},
    }));
    admin(&format!(
        "create clusterrolebinding empty --clusterrole=empty {GROUP_FLAG}"
    ));
    site.assert_drills_fail(UNBOUND);

    admin(&format!(
        "create rolebinding public -n kube-public --clusterrole=cluster-admin {GROUP_FLAG}"
    ));
    site.assert_drills_pass("in the namespace kube-public");
    let quorum = &site.quorums[0];
    let alice = quorum.participant("alice");
    alice
        .machine
        .kubectl(&["config", "set-context", "eu", "--namespace=kube-public"])
        .expect_ok();
    quorum.run_ceremony(&OPEN_ARGS).expect_ok();
    alice.run(&["close"]).expect_ok();
    admin("delete rolebinding public -n kube-public");

    cluster.allow_list_pods("gatepass:break-glass");
    site.assert_drills_pass("in the namespace default");
    for quorum in &site.quorums {
        quorum.run_ceremony(&OPEN_ARGS).expect_ok();
    }
}

#[test]
fn context_selects_the_kit_of_its_cluster() {
    let dir = DIRS.dir("two-kits");
    let idp = Idp::start(&dir.join("idp"));
    let [eu, us] = ["eu", "us"].map(|name| start_gateway(&dir, name, &idp, DIRS.shared_cluster()));
    let (alice, bob) = set_up_holders(&dir, &idp, &[(&eu, "prod"), (&us, "prod")]);
    let quorum = Quorum::create_by_holder(alice, vec![bob], &["--context=eu"]);
    eu.trust_kits(&json!([{"kit": quorum.file}]));
    let alice = quorum.participant("alice");
    alice
        .run(&["open", "--reason=outage", "--context=us"])
        .expect_refused(&["no usable context us"]);

    install_kit(alice, &Quorum::new(&dir.join("other")).file);
    assert_row(
        &quorum.run_ceremony(&["drill", "--context=eu"]).expect_ok(),
        "eu",
        "ready",
    );
}

#[test]
fn starts_no_login() {
    let site = Site::start("logged-out", DIRS.shared_cluster());
    for quorum in &site.quorums {
        let machine = &quorum.participant("alice").machine;
        machine.gatepass(&["logout"]).expect_ok();
        machine.configure(|config| config["browserWithoutTerminal"] = true.into());
    }

    let issued_before = site.gateway.issued_count();
    site.assert_drills_pass("not checked, because you are not logged in");
    assert_eq!(site.gateway.issued_count(), issued_before);
}

#[test]
fn fails_while_a_server_is_down() {
    let cluster = Cluster::start(&DIRS.dir("down-cluster"));
    let mut site = Site::start("down", &cluster);
    // In this mode, a gateway issues nothing while it cannot read revocations.
    (site.gateway).edit(|config| config["revocation"]["mode"] = "strict".into());
    site.gateway.restart();
    cluster.without_api_server(|| {
        site.assert_drills_fail("the cluster does not serve requests");

        // Without a cached credential, the issuer's refusal to issue one is the only sign.
        for quorum in &site.quorums {
            let machine = &quorum.participant("alice").machine;
            until("the issuer's revocations are stale", || {
                machine.forget_credential();
                !machine.get_credential(&site.gateway).ok
            });
        }
        site.assert_drills_fail("the cluster does not serve requests: the issuer");
    });
    site.gateway.shut_down();
    site.assert_drills_fail("the gateway https://");

    Quorum::new(&DIRS.dir("no-api-server"))
        .run_ceremony(&["drill"])
        .expect_refused(&["https://localhost:1 cannot be reached"]);
}

#[test]
fn fails_for_a_context_that_misses_the_gateway() {
    let cluster = DIRS.shared_cluster();
    let site = Site::start("contexts", cluster);
    let quorum = &site.quorums[1];
    let alice = quorum.participant("alice");
    let set_cluster = |flag: String| {
        alice
            .machine
            .kubectl(&["config", "set-cluster", "eu", &flag])
            .expect_ok();
    };
    set_cluster(format!(
        "--certificate-authority={}",
        cluster.ca_file().display()
    ));
    assert_fails_with(&quorum.run_ceremony(&["drill"]), "was not issued by the CA");
    set_cluster(format!("--server={}", cluster.url));
    assert_fails_with(&alice.run(&["drill"]), "does not connect through a gateway");
}

#[test]
fn one_wrong_clock_fails_only_its_cluster() {
    let dir = DIRS.dir("clock");
    let idp = Idp::start(&dir.join("idp"));
    let clock = Clock::new(&dir, 0);
    let eu = start_gateway(&dir, "eu", &idp, DIRS.shared_cluster());
    let us =
        IssuerSetup::init(&dir.join("us/issuer"), "us", &idp).for_cluster(DIRS.shared_cluster());
    us.enable_gateway();
    let us = us.serve_with_clock(Some(&clock));
    let quorum = create_fleet(&dir, &idp, &[(&eu, "prod"), (&us, "prod")]);
    opt_in(&eu, &quorum);
    opt_in(&us, &quorum);
    let alice = quorum.participant("alice");
    for offset in [HOUR, 24 * HOUR, -HOUR] {
        clock.set(offset);
        let drill = quorum
            .run_ceremony(&["drill", "--all-contexts"])
            .expect_refused(&["1 of 2 clusters"]);
        assert_row(&drill, "eu", "ready");
        assert_row(&drill, "us", "FAILS: the gateway's clock shows");
        let opened = quorum.run_ceremony(&[&OPEN_ARGS[..], &["--all-contexts"]].concat());
        assert_row(&opened, "us", "FAILS: the gateway's clock shows");
        alice.kubectl_in_emergency_session(&["--context", "eu", "get", "secrets"]);
        alice.run(&["close"]).expect_ok();
    }
}

#[test]
fn fails_for_an_expired_kit() {
    let dir = DIRS.dir("expired");
    let idp = Idp::start(&dir.join("idp"));
    let gateway = start_gateway(&dir, "eu", &idp, DIRS.shared_cluster());
    let long_ago = Clock::new(&dir, -21 * 365 * 24 * HOUR);
    let creator = Machine::without_idp(&dir.join("creator"), Some(&long_ago), None);
    let creator = Participant::on_machine(creator, "creator", KeyKind::X25519);
    let holders = set_up_holders(&dir, &idp, &[(&gateway, "prod")]);
    let quorum = Quorum::create(&creator, vec![holders.0, holders.1], &["--fleet", "acme"]);
    opt_in(&gateway, &quorum);
    let drill = quorum.run_ceremony(&["drill", "--all-contexts"]);
    assert_fails_with(&drill, "when the kit's CA is not valid");
}

#[test]
fn fails_on_a_machine_that_cannot_hold_a_session() {
    let dir = DIRS.dir("machine");
    let quorum = Quorum::new(&dir);
    let drill = |participant: &Participant, expected: &str| {
        participant
            .run(&["drill", "--share=lost.share"])
            .expect_refused(&[expected]);
    };
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| quorum.participant(name));
    drill(
        &Participant::new(&dir, "dave", KeyKind::X25519),
        "no break-glass kit is stored",
    );
    drill(alice, "skipping lost.share");

    bob.machine
        .configure(|config| config["store"] = "nowhere".into());
    let refused = bob
        .run(&["drill"])
        .expect_refused(&["not a valid configuration file"]);
    assert!(
        !refused.stderr.contains("You are requesting"),
        "{}",
        refused.stderr
    );

    let state = carol.machine.dir.join("state/gatepass");
    fs::create_dir_all(&state).expect("the test directory is writable");
    fs::write(state.join("break-glass"), "").expect("the test directory is writable");
    let refused = carol.run(&["drill"]).expect_refused(&["break-glass"]);
    assert!(
        !refused.stderr.contains("You are requesting"),
        "{}",
        refused.stderr
    );
}

#[test]
fn doctor_passes_with_a_kubeconfig_outside_the_fleet() {
    let dir = DIRS.dir("outside");
    let idp = Idp::start(&dir.join("idp"));
    let [eu, lab] =
        ["eu", "lab"].map(|name| start_gateway(&dir, name, &idp, DIRS.shared_cluster()));
    let (alice, bob) = set_up_holders(&dir, &idp, &[(&eu, "prod"), (&lab, "test")]);
    let quorum = Quorum::create_by_holder(alice, vec![bob], &["--fleet", "acme"]);
    let machine = &quorum.participant("alice").machine;
    machine
        .gatepass(&["doctor"])
        .expect_failure_report(&["FAILED   break-glass"]);

    machine
        .kubectl(&["config", "delete-context", "eu"])
        .expect_ok();

    machine.gatepass(&["doctor"]).expect_ok();
}

#[test]
fn reaches_an_api_server_through_a_tunnel() {
    let (dir, cluster) = (DIRS.dir("tunnel"), DIRS.shared_cluster());
    let [alice, bob] = ["alice", "bob"].map(|name| Participant::new(&dir, name, KeyKind::X25519));
    let ca = path_arg(&cluster.ca_file());
    let args = [
        "--cluster=prod",
        "--server=https://localhost:1",
        "--server-ca",
        &ca,
    ];
    let quorum = Quorum::create_by_holder(alice, vec![bob], &args);
    quorum.grant_access_to(cluster);

    let alice = quorum.participant("alice");
    let config = alice.run(&["verify", "--kubeconfig"]).expect_ok().stdout;
    let config = config.replace("https://localhost:1", &cluster.url);
    fs::write(alice.machine.dir.join("kubeconfig"), config).expect("the directory is writable");

    quorum.run_ceremony(&["drill"]).expect_ok();
    quorum.run_ceremony(&OPEN_ARGS).expect_ok();
}
