//! How the plugin uses a desktop keyring that is healthy, restarts, hangs or does not start.

use std::process::Stdio;
use std::thread;

use harness::client::machine::{Browser, Keyring, Machine, kubeconfig};
use harness::system::process::until;
use harness::system::terminal::Terminal;
use harness::system::test_dirs::TestDirs;
use harness::world::World;

static DIRS: TestDirs = TestDirs::new("keyring_access");

/// A user who logged in an hour ago, so that her next command refreshes the session.
fn due_for_refresh(name: &'static str) -> (World, Machine) {
    let world = World::with_clock(&DIRS, name, -3600);
    let clock = world.clock.as_ref();
    let dir = world.dir.join("alice");
    let alice = Machine::with_keyring(
        &dir,
        "alice",
        &world.idp,
        Browser::Fast,
        clock,
        Keyring::Unlocked,
    );
    let alice = world.configure_machine(alice);

    alice.get_credential(&world.issuer).expect_ok();
    clock.expect("the test has a fake clock").set(0);
    (world, alice)
}

/// Calls the keyring, and returns the connection number of the reply's `sender` or `destination`.
/// D-Bus numbers its connections sequentially. Returns `None` until the keyring is ready.
fn connection_number(machine: &Machine, party: &str) -> Option<u32> {
    let args = "--print-reply --dest=org.freedesktop.secrets /org/freedesktop/secrets \
                org.freedesktop.Secret.Service.ReadAlias string:default";
    let reply = machine
        .run(machine.command("dbus-send").args(args.split(' ')))
        .stdout;

    let (head, _) = reply.split_once("/collection/")?;
    let (_, rest) = head.split_once(&format!("{party}=:1."))?;
    rest.split(' ').next()?.parse().ok()
}

#[test]
fn renewal_connects_once() {
    let (world, alice) = due_for_refresh("one-connection");
    let next_number = || connection_number(&alice, "destination").expect("the keyring responds");
    let before = next_number();

    alice.whoami();

    assert_eq!(next_number() - before - 1, 1);
    assert_eq!(world.idp.stats().refreshes(), 1);
}

#[test]
fn rotated_token_is_stored_in_restarted_keyring() {
    let (world, alice) = due_for_refresh("restart");
    let refresh_token = || alice.stored_sessions().remove(0)["refreshToken"].take();
    let old_token = refresh_token();
    let old_keyring = connection_number(&alice, "sender");

    // The plugin reads the session before it connects to the issuer.
    world.idp.freeze();
    let before = world.issuer.connections();
    let kubectl = alice.start_kubectl(&["auth", "whoami"]);
    until("the refresh has begun", || {
        world.issuer.connections() > before
    });

    alice.signal_keyring("TERM");
    until("the keyring has restarted", || {
        connection_number(&alice, "sender") > old_keyring
    });
    world.idp.thaw();

    kubectl.finish(&alice).expect_ok();
    assert_ne!(refresh_token(), old_token);
    assert_eq!(alice.opened_urls().len(), 1);
}

#[test]
fn fifty_commands_time_out_together() {
    let (_world, alice) = due_for_refresh("hung");
    alice.signal_keyring("STOP");

    let start = |_| {
        let mut kubectl = alice.command("kubectl");
        kubectl.args(["get", "--raw=/api"]).stderr(Stdio::piped());
        kubectl.spawn().expect("kubectl starts")
    };
    let commands: Vec<_> = (0..50).map(start).collect();

    // If they took turns, the later ones would time out waiting for the lock instead.
    for kubectl in commands {
        let output = kubectl.wait_with_output().expect("kubectl exits");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(stderr.contains("the keyring did not respond"), "{stderr}");
    }
}

#[test]
fn cached_credential_makes_no_bus_call() {
    let (_world, alice) = due_for_refresh("cached");

    let (_, renewal) = alice.bus_calls(|| alice.whoami());
    let (_, cached) = alice.bus_calls(|| alice.whoami());

    assert!(renewal.contains(&"GetSecret".into()), "{renewal:?}");
    assert_eq!(cached, [""; 0]);
}

/// Starts kubectl at a terminal, and returns when its first read of the keyring has timed out.
fn start_and_time_out(machine: &Machine, args: &[&str]) -> Terminal {
    let mut monitor = machine.monitor_bus();
    let kubectl = Terminal::start(machine.command("kubectl").args(args));
    monitor.wait_for("NameHasOwner");
    kubectl
}

#[test]
fn keyring_that_is_slow_once_costs_no_login() {
    let (_world, alice) = due_for_refresh("slow");
    alice.signal_keyring("STOP");

    let kubectl = start_and_time_out(&alice, &["auth", "whoami"]);
    alice.signal_keyring("CONT");

    kubectl.finish().expect_ok();
    assert_eq!(alice.opened_urls().len(), 1);
}

#[test]
fn keyring_that_starts_late_costs_no_login() {
    let (_world, alice) = due_for_refresh("late");
    alice.start_keyring_outage();

    let kubectl = start_and_time_out(&alice, &["auth", "whoami"]);
    alice.end_keyring_outage();

    kubectl.finish().expect_ok();
    assert_eq!(alice.opened_urls().len(), 1);
}

#[test]
fn lend_waits_for_a_late_keyring_although_it_may_open_no_browser() {
    let world = World::behind_gateway(&DIRS, "late-lend");
    let dir = world.dir.join("alice");
    let alice = Machine::with_keyring(
        &dir,
        "alice",
        &world.idp,
        Browser::Fast,
        None,
        Keyring::Unlocked,
    );
    alice.trust_issuer(&world.issuer);
    alice.write_kubeconfig(&kubeconfig(vec![world.issuer.gateway_entry("here")]));
    alice.whoami();
    alice.configure(|config| config["browserWithoutTerminal"] = false.into());
    alice.start_keyring_outage();

    let mut monitor = alice.monitor_bus();
    thread::scope(|scope| {
        let lend = scope.spawn(|| alice.gatepass(&["lend", "--read", "--", "true"]));
        monitor.wait_for("NameHasOwner");
        alice.end_keyring_outage();

        lend.join().expect("the command runs").expect_ok();
    });
    assert_eq!(alice.opened_urls().len(), 1);
}

#[test]
fn keyring_that_recovers_during_a_login_stores_the_session() {
    let (_world, alice) = due_for_refresh("recovering");
    let login_token = || alice.stored_sessions().remove(0)["loginToken"].take();
    let old_token = login_token();
    alice.signal_keyring("STOP");

    let login = start_and_time_out(&alice, &["gatepass", "login"]);
    alice.signal_keyring("CONT");

    login.finish().expect_ok();
    assert_ne!(login_token(), old_token);
}

#[test]
fn login_lasts_if_the_keyring_never_starts() {
    let (_world, alice) = due_for_refresh("never-starts");
    alice.start_keyring_outage();

    let login = alice.kubectl(&["gatepass", "login"]).expect_ok();
    assert!(login.stderr.contains("store: kernel"), "{login:?}");

    alice.forget_credential();
    let (_, calls) = alice.bus_calls(|| alice.whoami());
    let attempts = calls.iter().filter(|method| *method == "OpenSession");
    assert_eq!(attempts.count(), 2, "only the first read waits: {calls:?}");
    assert_eq!(alice.opened_urls().len(), 2);
}

#[test]
fn status_names_a_keyring_that_does_not_start() {
    let (_world, alice) = due_for_refresh("status");
    alice.start_keyring_outage();

    let rows = alice.gatepass(&["status", "-o", "json"]).json();

    let state = rows[0]["session"]["state"].to_string();
    assert!(state.contains("did not start in time"), "{state}");
}

#[test]
fn script_waits_only_once_for_the_keyring_after_a_logout() {
    let (_world, alice) = due_for_refresh("logged-out");
    alice.gatepass(&["logout"]).expect_ok();
    alice.start_keyring_outage();

    let (output, calls) =
        alice.bus_calls(|| alice.kubectl_without_terminal(&["get", "--raw", "/api"]));

    output.expect_refused(&["did not start in time"]);
    let attempts = calls.iter().filter(|method| *method == "OpenSession");
    assert_eq!(attempts.count(), 2, "only the first read waits: {calls:?}");
}

#[test]
fn logout_fails_until_the_keyring_has_started() {
    let (world, alice) = due_for_refresh("logout");
    alice.start_keyring_outage();
    alice.kubectl(&["gatepass", "login"]).expect_ok();
    let logout = || alice.gatepass(&["logout", &world.issuer.url, "--forget"]);

    logout().expect_refused(&[
        "its refresh token was revoked",
        "did not start in time",
        "is still trusted",
    ]);

    alice.end_keyring_outage();
    assert_eq!(alice.stored_sessions().len(), 1);
    logout().expect_ok();
    assert_eq!(alice.stored_sessions().len(), 0);
}
