//! `unrevoke` with a minimal role, and with finalizers.

use std::thread;

use gatepass_api::revocation::API_VERSION;
use harness::client::machine::Machine;
use harness::system::process::until;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::json;

static DIRS: TestDirs = TestDirs::new("unrevoke");

/// `unrevoke` uses kubectl for one context, and its own client for several.
const SELECTIONS: [&str; 2] = ["--context=here", "--all-contexts"];

fn admin(world: &World, line: &str) -> String {
    world.cluster.admin_ok(&line.split(' ').collect::<Vec<_>>())
}

/// Logs in a user who has only these verbs on revocations.
fn help_desk(name: &'static str, verbs: &str) -> (World, Machine) {
    let world = World::behind_gateway_with(&DIRS, name, &[]);
    let resource = "--resource=revocations.gatepass.dev";
    admin(
        &world,
        &format!("create clusterrole desk --verb={verbs} {resource}"),
    );
    admin(
        &world,
        "create clusterrolebinding desk --clusterrole=desk --user=alice",
    );

    let alice = world.machine_via_gateway("alice");
    until("the binding takes effect", || {
        let run = alice.kubectl(&["auth", "can-i", "delete", "revocations"]);
        run.ok
    });
    (world, alice)
}

fn create(world: &World, name: &str, finalizers: &[&str]) {
    world.cluster.apply(&json!({
        "apiVersion": API_VERSION, "kind": "Revocation",
        "metadata": {"name": name, "finalizers": finalizers},
        "spec": {"target": {"user": "former-colleague"}},
    }));
}

fn exists(world: &World, name: &str) -> bool {
    admin(world, "get revocations --output=name").contains(name)
}

#[test]
fn needs_no_permission_to_list() {
    let (world, alice) = help_desk("role", "get,delete");
    create(&world, "plain", &[]);

    alice.gatepass(&["unrevoke", "plain"]).expect_ok();

    assert!(!exists(&world, "plain"));
}

#[test]
fn deletes_everything_and_then_waits_for_finalizers() {
    let (world, alice) = help_desk("finalizer", "get,list,delete");

    for selection in SELECTIONS {
        create(&world, "kept", &["example.com/audit"]);
        create(&world, "plain", &[]);

        thread::scope(|scope| {
            scope.spawn(|| {
                alice
                    .gatepass(&["unrevoke", "kept", "plain", selection])
                    .expect_ok()
            });

            until("the second revocation is deleted", || {
                !exists(&world, "plain")
            });
            let patch = r#"{"metadata":{"finalizers":null}}"#;
            admin(
                &world,
                &format!("patch revocation kept --type=merge --patch={patch}"),
            );
        });
    }
}

#[test]
fn reports_what_it_did_not_delete() {
    let (world, alice) = help_desk("kept", "get,list,delete");
    create(&world, "kept", &["example.com/keep"]);
    create(&world, "plain", &[]);

    // Each command waits for 30 seconds.
    let assert_kept = |selection| {
        let run = alice.gatepass(&["unrevoke", "kept", selection]);
        assert!(!run.ok);
        assert!((run.stdout + &run.stderr).contains("still exist"));
    };
    thread::scope(|scope| {
        for selection in SELECTIONS {
            scope.spawn(move || assert_kept(selection));
        }
    });

    let run = alice
        .gatepass(&["unrevoke", "plain", "tpyo", "--all-contexts"])
        .expect_ok();
    assert!(run.stderr.contains("no revocation named tpyo"));
}

#[test]
fn keeps_a_block_without_permission_to_replace_it() {
    let (world, alice) = help_desk("no-create", "get,list,delete");
    let spec = json!({"target": {"user": "former-colleague"}, "blockIssuance": true});
    world.cluster.revoke("block", &spec);

    for selection in SELECTIONS {
        assert!(!alice.gatepass(&["unrevoke", "block", selection]).ok);
        assert!(exists(&world, "block"));
    }
}
