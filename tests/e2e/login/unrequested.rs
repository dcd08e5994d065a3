//! Logins that the user did not ask for: version probes, and programs without a terminal.

use std::os::unix::process::CommandExt as _;

use harness::system::process::write_atomically;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::Value;

static DIRS: TestDirs = TestDirs::new("unrequested");

#[test]
fn version_probe_leaves_login_to_the_command() {
    let world = World::new(&DIRS, "version-probe");
    let alice = world.machine_without_desktop("alice");

    let mut probe = alice.get_credential_command(&world.issuer);
    let refused = alice.run(probe.env("KUBERLR_RESOLVING_VERSION", "1"));
    // The probe gives no reason, because the command that follows it logs in.
    assert!(!refused.ok && refused.stdout.is_empty(), "{refused:?}");
    assert!(alice.opened_urls().is_empty());
    assert!(!refused.stderr.contains("a login is needed"), "{refused:?}");

    // kuberlr replaces itself with kubectl, so the same process sends the same request again.
    alice
        .run(probe.env_remove("KUBERLR_RESOLVING_VERSION"))
        .expect_ok();
    alice
        .run(probe.env("KUBERLR_RESOLVING_VERSION", "1"))
        .expect_ok();
    assert_eq!(
        (alice.opened_urls().len(), world.issuer.issued_count()),
        (1, 1)
    );
}

/// A shell stands in for gcloud's kubectl, with a script for each command.
#[test]
fn kubectl_command_that_needs_no_credential_starts_no_login() {
    let world = World::new(&DIRS, "gcloud");
    let alice = world.machine_without_desktop("alice");
    let kubectl = |command: &str| {
        let script = "kubectl-gatepass get-credential >/dev/null || exit 1";
        write_atomically(&alice.dir.join("home").join(command), script);

        let request = alice.get_credential_command(&world.issuer);
        let variables = request
            .get_envs()
            .filter_map(|(name, value)| Some((name, value?)));
        alice.run(
            alice
                .command("sh")
                .arg0("kubectl")
                .arg(command)
                .envs(variables),
        )
    };

    assert!(!kubectl("config").ok);
    assert!(alice.opened_urls().is_empty());

    kubectl("get").expect_ok();
    kubectl("config").expect_ok();
}

#[test]
fn refreshed_session_does_not_count_towards_tab_limit() {
    const START: i64 = -3600;
    let world = World::with_clock(&DIRS, "tab-limit", START);
    let other_issuer = world.another_issuer("other", &world.cluster);
    let alice = world.machine_without_desktop("alice");
    alice.trust_issuer(&other_issuer);
    alice.configure(|config| config["browserWithoutTerminal"] = Value::Null);
    let request_at = |minutes: i64, issuer| {
        world
            .clock
            .as_ref()
            .expect("a clock")
            .set(START + minutes * 60);
        alice.get_credential_without_terminal(issuer)
    };

    // A request for another cluster refreshes the first session.
    request_at(0, &world.issuer).expect_ok();
    request_at(15, &other_issuer).expect_ok();
    world.idp.revoke("alice");
    request_at(30, &world.issuer).expect_ok();

    // The second session ends before its first refresh, which could repeat endlessly.
    world.idp.revoke("alice");
    request_at(45, &world.issuer).expect_refused(&["a login is needed"]);
    assert_eq!(alice.opened_urls().len(), 2);
}
