//! How a renewal uses the desktop keyring: with one connection, across a restart, and if it hangs.

use std::process::Stdio;

use harness::client::machine::{Browser, Keyring, Machine};
use harness::system::process::until;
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
