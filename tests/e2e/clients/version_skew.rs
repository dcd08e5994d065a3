//! Plugins and issuer replicas of the previous release interoperate with the current release.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use harness::client::library::Library::{Node, Python};
use harness::client::machine::Machine;
use harness::issuer::Replica;
use harness::system::paths::{binary, released};
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

use crate::clients::libraries::{admin_machine, install_issuer_kubeconfig, set_up};

static DIRS: TestDirs = TestDirs::new("version_skew");

const PLUGIN: &str = "kubectl-gatepass";

pub(crate) fn install_plugin(user: &Machine, program: &Path) {
    let link = user.dir.join("bin").join(PLUGIN);
    fs::remove_file(&link).expect("the harness installed the plugin");
    symlink(program, link).expect("the test directory is writable");
}

fn start_old_replica(world: &World) -> Replica {
    let program = released("gatepass-issuer");
    world
        .issuer
        .replica_from_binary(program, "old", |config| config["gateway"] = json!({}))
}

/// Replaces the user entry with one that passes these arguments to the plugin.
fn replace_user_entry(user: &Machine, args: &[&str]) {
    let view = user.kubectl(&["config", "view", "--raw", "--output=json"]);
    let mut kubeconfig: Value = view.expect_ok().json();
    let mut exec = Machine::exec_stanza();
    exec["args"] = json!(args);

    kubeconfig["users"] = json!([{"name": "gatepass", "user": {"exec": exec}}]);
    kubeconfig["contexts"][0]["context"]["user"] = json!("gatepass");
    user.write_kubeconfig(&kubeconfig);
}

#[test]
#[ignore = "release: needs git history"]
fn login_survives_plugin_upgrade_and_rollback() {
    let world = World::behind_gateway(&DIRS, "plugin-upgrade");
    let user = world.machine("alice");
    fs::remove_file(user.dir.join("kubeconfig")).expect("the harness wrote a kubeconfig");
    let previous_plugin = released(PLUGIN);
    install_plugin(&user, &previous_plugin);
    set_up(&user, &world.issuer.url);

    // From here on, only the pins that `setup` stored make the issuer trusted.
    user.configure(|config| config["issuers"] = json!([]));
    for plugin in [binary(PLUGIN), previous_plugin] {
        let cached = user.whoami();
        install_plugin(&user, &plugin);
        assert_eq!(user.whoami(), cached);

        user.forget_credential();
        assert_ne!(user.whoami()["extra"], cached["extra"]);
    }

    assert_eq!(user.opened_urls().len(), 1);
}

#[test]
#[ignore = "release: needs git history and client libraries"]
fn old_plugin_works_with_new_issuer() {
    let world = World::with_setup(&DIRS, "old-plugin", |issuer| {
        issuer.edit(|config| config["gateway"] = json!({"bearerTokens": "always"}));
    });
    let user = admin_machine(&world, "skew-old-plugin");
    install_plugin(&user, &released(PLUGIN));
    set_up(&user, &world.issuer.url);
    // A stored kubeconfig may have this one entry for all clusters.
    replace_user_entry(&user, &["get-credential"]);

    install_plugin(&user, &binary(PLUGIN));
    user.whoami();
    let setup_hint = format!("kubectl gatepass setup {}", world.issuer.url);
    assert!(user.gatepass(&["doctor"]).stdout.contains(&setup_hint));
    user.gatepass(&["setup", &world.issuer.url, "--yes"])
        .expect_ok();
    // The Python client works with the credential that the old plugin cached.
    Python.start(&user).expect_list();
    assert!(!user.gatepass(&["doctor"]).stdout.contains(&setup_hint));

    install_plugin(&user, &released(PLUGIN));
    install_issuer_kubeconfig(&world, &user);
    user.whoami();
    assert_eq!(user.opened_urls().len(), 1);
}

#[test]
#[ignore = "release: needs git history and client libraries"]
fn old_kubeconfig_survives_rolling_upgrade() {
    for (name, lacks_gateway_flag) in [("skew-first", true), ("skew-previous", false)] {
        let mut world = World::behind_gateway(&DIRS, name);
        let user = admin_machine(&world, name);
        let assert_clients_work = || {
            user.whoami();
            Node.start(&user).expect_list();
        };
        let old_replica = start_old_replica(&world);
        world.issuer.shut_down();
        set_up(&user, &world.issuer.url);
        if lacks_gateway_flag {
            // A stored entry may lack `--gateway`.
            replace_user_entry(&user, &["get-credential", "--issuer", &world.issuer.url]);
        }
        assert_clients_work();

        // The new replica accepts the credential that the old replica issued, and then issues a new
        // credential.
        drop(old_replica);
        world.issuer.start_again();
        assert_clients_work();
        user.gatepass(&["login"]).expect_ok();
        assert_eq!(world.issuer.issued_count(), 1);

        let _old_replica = start_old_replica(&world);
        world.issuer.shut_down();
        assert_clients_work();
    }
}

#[test]
#[ignore = "release: needs git history and client libraries"]
fn new_kubeconfig_works_with_old_replicas() {
    let mut world = World::behind_gateway(&DIRS, "rollback-previous");
    let user = admin_machine(&world, "rollback-previous");
    set_up(&user, &world.issuer.url);

    let old_replica = start_old_replica(&world);
    world.issuer.shut_down();
    user.whoami();
    assert_eq!(old_replica.issued_count(), 0);

    user.gatepass(&["login"]).expect_ok();
    Node.start(&user).expect_list();
}
