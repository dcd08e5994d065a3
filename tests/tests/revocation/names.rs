//! A revocation by username finds the user's other spellings, and a block follows their account.

use e2e::client::machine::{Machine, kubeconfig};
use e2e::operator::Operator;
use e2e::system::process::until;
use e2e::system::test_dirs::TestDirs;
use e2e::world::World;
use serde_json::json;

static DIRS: TestDirs = TestDirs::new("revoked-names");

/// Gives the account a username at the identity provider, and returns a machine for it.
fn machine_as(world: &World, account: &str, username: &str) -> Machine {
    world.idp.set_user(account, &json!({"username": username}));
    let machine = world.machine_without_desktop(account);
    machine.write_kubeconfig(&kubeconfig(vec![world.issuer.gateway_entry("here")]));
    machine
}

fn rename(world: &World, account: &str, username: &str) {
    world.idp.set_user(account, &json!({"username": username}));
}

#[test]
fn spelling_seen_by_another_replica_must_be_revoked_too() {
    let mut world = World::behind_gateway(&DIRS, "spelling");
    let _other_replica = world.issuer.replica("other");
    // Only the other replica sees this user.
    world.issuer.shut_down();
    let nils = machine_as(&world, "nils", "Nils@example.com");
    nils.whoami();
    world.issuer.start_again();

    let operator = Operator::new(&world);
    let revoke = ["revoke", "--user=nils", "--block"];
    let printed = r#"kubectl gatepass revoke --user="Nils@example.com" --block --exact"#;
    operator.run(&revoke).expect_refused(&[printed]);
    operator.run(&[&revoke[..], &["--exact"]].concat()).expect_ok();
    // A revocation without a block is not strict enough.
    operator.run(&["revoke", "--user=Nils@example.com"]).expect_ok();
    operator.run(&revoke).expect_refused(&[printed]);
    operator
        .run(&["revoke", "--user=Nils@example.com", "--block", "--exact"])
        .expect_ok();
    operator.run(&revoke).expect_ok();
    nils.gatepass(&["login"]).expect_refused(&["revoked"]);
}

#[test]
fn block_follows_renamed_account_until_undone() {
    let mut world = World::behind_gateway(&DIRS, "renamed");
    let gina = machine_as(&world, "gina", "gina");
    let uid = gina.whoami()["uid"].as_str().expect("a UID").to_owned();
    // After a restart, the issuer learns the account from a request with the cached credential.
    world.issuer.restart();
    gina.whoami();
    let operator = Operator::new(&world);
    let revoked = operator.run(&["revoke", "--user=gina", "--block"]).expect_ok();
    assert!(revoked.stdout.contains(&uid), "{}", revoked.stdout);
    assert!(operator.run(&["revocations"]).expect_ok().stdout.contains(&uid));

    world.issuer.restart();
    rename(&world, "gina", "gina-renamed");
    gina.gatepass(&["login"]).expect_refused(&["revoked"]);
    operator.run(&["unrevoke", "--user=gina"]).expect_ok();
    until("the account can log in", || {
        gina.gatepass(&["login"]).ok.then_some(())
    });
}

#[test]
fn block_learns_account_from_refused_login() {
    let world = World::behind_gateway(&DIRS, "refused");
    let hana = machine_as(&world, "hana", "hana");
    let operator = Operator::new(&world);
    let revoked = operator.run(&["revoke", "--user=hana", "--block"]).expect_ok();
    assert!(
        revoked.stdout.contains("No account was found"),
        "{}",
        revoked.stdout
    );
    hana.gatepass(&["login", &world.issuer.url])
        .expect_refused(&["revoked"]);
    let accounts = r#"jsonpath={.items[?(@.spec.target.user=="hana")].status.accounts}"#;
    until("the block has the account", || {
        let listed = operator.run(&["revocations", "-o", accounts]).expect_ok();
        listed.stdout.contains(&world.idp.issuer).then_some(())
    });
    rename(&world, "hana", "hana-renamed");
    hana.gatepass(&["login", &world.issuer.url])
        .expect_refused(&["revoked"]);

    // The attempt under the new name does not keep the account out of a second block.
    let revoked = operator.run(&["revoke", "--user=hana", "--block"]).expect_ok();
    assert!(revoked.stdout.contains("Also blocked"), "{}", revoked.stdout);
}

#[test]
fn older_crd_blocks_the_name_and_warns() {
    let world = World::behind_gateway_with(&DIRS, "older-crd", &[]);
    let status = "/spec/versions/0/schema/openAPIV3Schema/properties/status/properties";
    let patch = ["accounts", "renamedAccounts"]
        .map(|field| json!({"op": "remove", "path": format!("{status}/{field}")}));
    let patch = format!("--patch={}", json!(patch));
    let crd = "crd/revocations.gatepass.dev";
    world.cluster.admin_ok(&["patch", crd, "--type=json", &patch]);
    let ines = machine_as(&world, "ines", "ines");
    ines.whoami();
    let operator = Operator::new(&world);
    until("the API server uses the older CRD", || {
        let revoked = operator.run(&["revoke", "--user=ines", "--block"]).expect_ok();
        revoked.stderr.contains("CRD is too old").then_some(())
    });
    ines.gatepass(&["login"]).expect_refused(&["revoked"]);
}
