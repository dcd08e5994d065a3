//! Fifty concurrent kubectl processes.

use std::collections::BTreeSet;
use std::fs;

use harness::client::machine::{CommandOutput, Context, Machine};
use harness::issuer::Issuer;
use harness::issuer::exchange::refresh;
use harness::kubernetes::cluster::Cluster;
use harness::signers::pkcs11::Pkcs11Token;
use harness::system::process::until;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::json;

static DIRS: TestDirs = TestDirs::new("parallel");

fn run_fifty_whoami(machine: &Machine) -> Vec<CommandOutput> {
    let processes: Vec<_> = (0..50)
        .map(|_| machine.start_kubectl(&["auth", "whoami", "-o", "json"]))
        .collect();
    processes
        .into_iter()
        .map(|kubectl| kubectl.finish(machine).expect_ok())
        .collect()
}

fn assert_one_credential(runs: &[CommandOutput]) {
    let credential_id = |run: &CommandOutput| {
        let extra = &run.json()["status"]["userInfo"]["extra"];
        let id = extra["authentication.kubernetes.io/credential-id"][0].as_str();
        id.expect("a credential ID").to_owned()
    };
    let ids: BTreeSet<_> = runs.iter().map(credential_id).collect();
    assert_eq!(ids.len(), 1, "all processes use one credential: {ids:?}");
}

/// Counts the processes of `machine` that wait for a file lock.
fn lock_waiters(machine: &Machine) -> usize {
    let runs_on_machine = |pid: &&str| {
        let environment = fs::read_to_string(format!("/proc/{pid}/environ"));
        environment.is_ok_and(|text| text.contains(&*machine.dir.to_string_lossy()))
    };

    // A waiter's line is `1: -> FLOCK ADVISORY WRITE PID …`.
    let locks = fs::read_to_string("/proc/locks").expect("this path exists on Linux");
    let waiters = locks.lines().filter_map(|line| line.split_once("->"));
    waiters
        .filter_map(|(_, lock)| lock.split_whitespace().nth(3))
        .filter(runs_on_machine)
        .count()
}

#[test]
fn concurrent_cold_starts_share_one_login() {
    let world = World::new(&DIRS, "cold");
    let alice = world.machine("alice");

    assert_one_credential(&run_fifty_whoami(&alice));

    assert_eq!(alice.opened_urls().len(), 1);
    assert_eq!(world.idp.stats().logins(), 1);
    assert_eq!(world.idp.stats().refreshes(), 0);
    assert_eq!(world.issuer.issued_count(), 1);
}

#[test]
fn concurrent_renewals_share_one_refresh() {
    let world = World::with_clock(&DIRS, "five-clusters", -3600);
    let other_clusters: Vec<(&str, Cluster, Issuer)> = std::thread::scope(|scope| {
        let threads = ["second", "third", "fourth", "fifth"].map(|name| {
            let world = &world;
            scope.spawn(move || {
                let cluster = Cluster::start(&world.dir.join(format!("{name}-cluster")));
                let issuer = world.another_issuer(name, &cluster);
                (name, cluster, issuer)
            })
        });
        let started = threads.map(|thread| thread.join().expect("every process starts"));
        started.into_iter().collect()
    });
    let mut contexts = vec![Context {
        name: "first",
        cluster: &world.cluster,
        issuer: &world.issuer,
    }];
    contexts.extend(
        other_clusters
            .iter()
            .map(|(name, cluster, issuer)| Context {
                name,
                cluster,
                issuer,
            }),
    );
    let alice = world.machine("alice");
    for (_, _, issuer) in &other_clusters {
        alice.trust_issuer(issuer);
    }
    alice.write_contexts(&contexts);
    for context in &contexts {
        alice.get_credential(context.issuer).expect_ok();
        assert_eq!(context.issuer.issued_count(), 1);
    }

    world
        .clock
        .as_ref()
        .expect("the test has a fake clock")
        .set(0);
    // The delay lets all fifty processes start before the first token refresh completes.
    world.idp.set(&json!({"latencyMs": {"/token": 3000}}));
    let context_flags: Vec<_> = contexts
        .iter()
        .map(|context| format!("--context={}", context.name))
        .collect();
    let processes: Vec<_> = context_flags
        .iter()
        .cycle()
        .take(50)
        .map(|flag| alice.start_kubectl(&[flag, "auth", "whoami", "-o", "json"]))
        .collect();
    let runs: Vec<_> = processes
        .into_iter()
        .map(|kubectl| kubectl.finish(&alice).expect_ok())
        .collect();
    for index in 0..contexts.len() {
        let context_runs: Vec<_> = runs
            .iter()
            .skip(index)
            .step_by(contexts.len())
            .cloned()
            .collect();
        assert_eq!(context_runs.len(), 10);
        assert_one_credential(&context_runs);
    }
    assert_eq!(
        (alice.opened_urls().len(), world.idp.stats().logins()),
        (1, 1)
    );
    assert_eq!(
        world.idp.stats().refreshes(),
        1,
        "all processes share one refresh"
    );
    let issued_counts: Vec<_> = contexts
        .iter()
        .map(|context| context.issuer.issued_count())
        .collect();
    assert_eq!(
        issued_counts, [2; 5],
        "each issuer issued one new certificate"
    );

    // The provider rotates refresh tokens, so this refresh succeeds only if the plugin stored the
    // latest token and never reused an old one.
    let session = alice.stored_sessions().remove(0);
    let token = session["refreshToken"].as_str().expect("a refresh token");
    assert!(refresh(&world.idp, token)["id_token"].is_string());
}

#[test]
#[ignore = "tools: needs a PKCS#11 token"]
fn concurrent_renewals_share_one_card_prompt() {
    let world = World::new(&DIRS, "card");
    let (alice, card) = (
        world.machine("alice"),
        Pkcs11Token::softhsm(&world.dir.join("card")),
    );
    card.use_as_session_key(&alice);
    assert_one_credential(&run_fifty_whoami(&alice));
    assert_eq!(card.sign_request_count(), 1);

    // Add the card to the agent again, so that each signature needs the user's confirmation.
    card.shell("ssh-add -e $MODULE; ssh-add -c -s $MODULE");
    alice.forget_credential();
    // Simulate a user who takes so long to answer the prompt that all fifty processes wait.
    card.agent().signal("STOP");
    let processes: Vec<_> = (0..50)
        .map(|_| alice.start_kubectl(&["get", "--raw=/api"]))
        .collect();
    until("the other 49 processes wait for the lock", || {
        lock_waiters(&alice) >= 49
    });
    card.agent().signal("CONT");
    for kubectl in processes {
        kubectl
            .finish(&alice)
            .expect_refused(&["the request was not confirmed"]);
    }
    assert_eq!(
        (card.sign_request_count(), alice.opened_urls().len()),
        (2, 1)
    );
}
