//! Containers from one image have the same user ID and paths, so they share the kernel keyring and
//! may share `/dev/shm`. Only their files differ.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use harness::client::machine::{Browser, Keyring, Machine};
use harness::system::kernel_keyring::require_kernel_keyring;
use harness::system::paths::{binary, released};
use harness::system::test_dirs::TestDirs;
use harness::world::World;

use crate::assertions::assert_contains;
use crate::clients::version_skew::install_plugin;

static DIRS: TestDirs = TestDirs::new("containers");

const PLUGIN: &str = "kubectl-gatepass";

/// A machine for the kernel keyring, and one for `/dev/shm`. Neither has a desktop.
fn nodes(world: &World) -> [Machine; 2] {
    require_kernel_keyring();

    [("kernel", true), ("memory", false)].map(|(name, uses_kernel)| {
        let dir = world.dir.join(name);
        let machine = Machine::with_keyring(
            &dir,
            "alice",
            &world.idp,
            Browser::Fast,
            None,
            Keyring::NoBus,
        );
        machine.configure(|config| config["kernelKeyring"] = uses_kernel.into());
        world.configure_machine(machine)
    })
}

/// Runs `commands` with this user's own state directory at the usual path.
fn in_container<T>(node: &Machine, user: &str, commands: impl FnOnce() -> T) -> T {
    let usual = node.dir.join("state");
    let own = node.dir.join(format!("state-of-{user}"));
    fs::create_dir_all(&own).expect("the test directory is writable");
    fs::rename(&own, &usual).expect("the usual directory is empty or missing");
    node.set_browser_user(user);

    let result = commands();
    fs::rename(&usual, &own).expect("the test directory is writable");
    result
}

#[track_caller]
fn assert_acts_as(node: &Machine, user: &str) {
    assert_eq!(in_container(node, user, || node.whoami())["username"], user);
}

#[test]
fn each_user_keeps_their_own_login() {
    let world = World::new(&DIRS, "colleagues");

    for node in nodes(&world) {
        assert_acts_as(&node, "alice");
        assert_acts_as(&node, "bob");
        assert_acts_as(&node, "alice");

        in_container(&node, "bob", || node.gatepass(&["logout", "--all"])).expect_ok();
        node.forget_credential();
        assert_acts_as(&node, "alice");
        assert_eq!(node.opened_urls().len(), 2);
    }
}

#[test]
fn login_clears_the_failure_that_a_program_was_told() {
    let world = World::new(&DIRS, "told");

    for node in nodes(&world) {
        node.configure(|config| config["browserWithoutTerminal"] = false.into());
        node.get_credential_without_terminal(&world.issuer)
            .expect_refused(&["a login is needed"]);

        node.gatepass(&["login", &world.issuer.url]).expect_ok();
        node.forget_credential();

        node.get_credential_without_terminal(&world.issuer)
            .expect_ok();
    }
}

#[test]
fn doctor_leaves_no_key_for_an_image_to_copy() {
    let world = World::new(&DIRS, "image");

    for node in nodes(&world) {
        assert_contains(&node.gatepass(&["doctor"]).stdout, "sessions are stored in");
        assert!(!node.dir.join("state/gatepass/secrets").exists());
    }
}

#[test]
fn logout_fails_while_others_can_read_the_key() {
    let world = World::new(&DIRS, "readable-key");

    for node in nodes(&world) {
        node.whoami();
        let secrets = fs::read_dir(node.dir.join("state/gatepass/secrets"));
        for file in secrets.expect("the login created a key").flatten() {
            fs::set_permissions(file.path(), fs::Permissions::from_mode(0o644))
                .expect("the file is ours");
        }

        node.gatepass(&["logout"])
            .expect_refused(&["is not safe for storing secrets"]);
    }
}

#[test]
#[ignore = "release: needs git history"]
fn session_of_the_previous_release_survives_an_upgrade_and_a_colleague() {
    let world = World::new(&DIRS, "upgrade");

    for node in nodes(&world) {
        install_plugin(&node, &released(PLUGIN));
        assert_acts_as(&node, "alice");

        for plugin in [binary(PLUGIN), released(PLUGIN), binary(PLUGIN)] {
            install_plugin(&node, &plugin);
            node.forget_credential();
            assert_acts_as(&node, "alice");
        }

        assert_acts_as(&node, "bob");
        in_container(&node, "bob", || node.gatepass(&["logout", "--all"])).expect_ok();
        assert_acts_as(&node, "alice");
        assert_eq!(node.opened_urls().len(), 2);

        in_container(&node, "alice", || node.gatepass(&["logout"])).expect_ok();
        assert_eq!(node.kernel_credential_count(), 0);
        assert_eq!(node.tmpfs_files("").len(), 0);
    }
}
