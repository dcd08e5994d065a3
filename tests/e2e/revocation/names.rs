//! A revocation by username finds the user's other spellings, and a block follows their account.

use std::fs;
use std::process::Command;

use harness::client::machine::{CommandOutput, Machine, kubeconfig};
use harness::fleet::{fleet_entry, write_fleet};
use harness::idp::Idp;
use harness::issuer::IssuerSetup;
use harness::kubernetes::cluster::Cluster;
use harness::operator::Operator;
use harness::system::paths::{binary, released};
use harness::system::process::until;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::json;

use crate::fleet::allow_revoking;

static DIRS: TestDirs = TestDirs::new("revoked-names");

/// Gives the account a username at the identity provider, and returns a machine for it.
pub(super) fn machine_as(world: &World, account: &str, username: &str) -> Machine {
    world.idp.set_user(account, &json!({"username": username}));
    let machine = world.machine_without_desktop(account);
    machine.write_kubeconfig(&kubeconfig(vec![world.issuer.gateway_entry("here")]));
    machine
}

pub(super) fn rename(world: &World, account: &str, username: &str) {
    world.idp.set_user(account, &json!({"username": username}));
}

#[test]
fn backslash_in_a_name_is_shown_once() {
    const NAME: &str = r"CORP\omar";
    let world = World::behind_gateway(&DIRS, "backslash");
    let omar = machine_as(&world, "omar", NAME);
    world
        .idp
        .set_user("omar", &json!({"groups": ["domain-admins"]}));
    allow_revoking(&world.cluster, "domain-admins");
    let claims =
        json!({"iss": world.idp.issuer, "sub": "omar", "preferred_username": NAME, "groups": []});
    let claims_file = world.issuer.dir().join("claims.json");
    fs::write(&claims_file, claims.to_string()).expect("the directory is writable");

    let who = omar.kubectl(&["gatepass", "who"]).expect_ok().stdout;
    let mut whois = Command::new(binary("gatepass-issuer"));
    whois
        .args(["whois", "--config=issuer.yaml", "claims.json"])
        .current_dir(world.issuer.dir());
    let whois = omar.run(&mut whois).expect_ok().stdout;

    assert!(who.contains(NAME), "{who}");
    assert!(whois.contains(NAME), "{whois}");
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
    let revoke = [&revoke[..], &["--allow-unknown"]].concat();
    operator
        .run(&[&revoke[..], &["--exact"]].concat())
        .expect_ok();
    // A revocation without a block is not strict enough.
    operator
        .run(&["revoke", "--user=Nils@example.com"])
        .expect_ok();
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
    let revoked = operator
        .run(&["revoke", "--user=gina", "--block"])
        .expect_ok();
    assert!(revoked.stdout.contains(&uid), "{}", revoked.stdout);
    assert!(
        operator
            .run(&["revocations"])
            .expect_ok()
            .stdout
            .contains(&uid)
    );

    world.issuer.restart();
    rename(&world, "gina", "gina-renamed");
    gina.gatepass(&["login"]).expect_refused(&["revoked"]);
    operator.run(&["unrevoke", "--user=gina"]).expect_ok();
    until("the account can log in", || gina.gatepass(&["login"]).ok);
}

#[test]
fn block_learns_account_from_refused_login() {
    let world = World::behind_gateway(&DIRS, "refused");
    let hana = machine_as(&world, "hana", "hana");
    let operator = Operator::new(&world);
    let revoked = operator
        .run(&["revoke", "--user=hana", "--block", "--allow-unknown"])
        .expect_ok();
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
        listed.stdout.contains(&world.idp.issuer)
    });
    rename(&world, "hana", "hana-renamed");
    hana.gatepass(&["login", &world.issuer.url])
        .expect_refused(&["revoked"]);

    // The attempt under the new name does not keep the account out of a second block.
    let revoked = operator
        .run(&["revoke", "--user=hana", "--block"])
        .expect_ok();
    assert!(
        revoked.stdout.contains("Also blocked"),
        "{}",
        revoked.stdout
    );
}

#[test]
#[ignore = "tools: needs two control planes"]
fn fleet_block_follows_the_account_where_it_was_never_seen() {
    let dir = DIRS.dir("fleet");
    let idp = Idp::start(&dir.join("idp"));
    idp.set_user("bob", &json!({"groups": ["security"]}));
    idp.set_user("gina", &json!({"username": "gina"}));
    let [north, mut south] = ["north", "south"].map(|name| {
        let cluster = Cluster::start(&dir.join(name).join("cluster"));
        let setup =
            IssuerSetup::init(&dir.join(name).join("issuer"), name, &idp).for_cluster(&cluster);
        setup.enable_gateway();
        allow_revoking(&cluster, "security");
        (setup.serve(), cluster)
    });
    let entries = [&north, &south].map(|(issuer, _)| fleet_entry(issuer, &[]));
    let [gina, bob] = ["gina", "bob"].map(|user| {
        let machine = Machine::new(&dir.join(user), user, &idp);
        write_fleet(&machine, &entries);
        machine
            .gatepass(&["setup", "--fleet=fleet.yaml", "--yes"])
            .expect_ok();
        machine
            .kubectl(&["--context=north", "auth", "whoami"])
            .expect_ok();
        machine
    });
    let block = [
        "revoke",
        "--user=gina",
        "--block",
        "--all-contexts",
        "-o=json",
    ];
    let login_in_south = ["login", &south.0.url.clone()];
    let name = |receipt: &CommandOutput| {
        receipt.json()["clusters"][0]["revocations"][0]
            .as_str()
            .expect("a name")
            .to_owned()
    };

    let first = bob.gatepass(&block).expect_ok();
    assert!(
        first.stderr.contains("Account from north: UID"),
        "{}",
        first.stderr
    );
    idp.set_user("gina", &json!({"username": "gina-renamed"}));
    gina.gatepass(&login_in_south).expect_refused(&["revoked"]);

    // A retry covers only the cluster that was down, and still blocks the account.
    south.0.shut_down();
    let second = bob.gatepass(&block);
    south.0.start_again();
    bob.gatepass(&["unrevoke", &name(&first), "other\r", "--all-contexts"])
        .expect_refused(&["nothing was deleted", "U+000D"]);
    bob.gatepass(&["unrevoke", &name(&first), "--all-contexts"])
        .expect_ok();
    let remaining = (south.1).admin_ok(&["get", "revocations.gatepass.dev", "-o=name"]);
    assert!(
        remaining.lines().all(|name| name.contains("/lifted-")),
        "{remaining}"
    );
    let retry = second.json()["retry"]
        .as_str()
        .expect("a command")
        .to_owned();
    assert!(retry.contains("--contexts=south"), "{retry}");
    bob.run(bob.command("sh").args(["-c", &retry])).expect_ok();
    gina.gatepass(&login_in_south).expect_refused(&["revoked"]);

    bob.gatepass(&["unrevoke", "--user=gina", "--all-contexts"])
        .expect_ok();
    until("the account can log in", || {
        gina.gatepass(&login_in_south).ok
    });

    // Now the cluster knows the account by another name, so it asks the operator to decide.
    let account = retry
        .split(' ')
        .find(|word| word.starts_with("--account="))
        .expect("an account")
        .replace('"', "");
    let in_south = [
        "revoke",
        "--user=gina",
        "--block",
        "--context=south",
        &account,
    ];
    bob.gatepass(&in_south)
        .expect_refused(&["--user=gina-renamed --block --exact"]);
    let exact = [
        "revoke",
        "--user=gina",
        "--block",
        "--exact",
        "--allow-unknown",
        "--contexts=south",
        "-o=json",
        &account,
    ];
    let skipped = bob.gatepass(&exact);
    assert!(!skipped.ok && skipped.json()["complete"] == false);
    gina.gatepass(&login_in_south).expect_ok();

    // The printed command blocks the account, and the original one then succeeds.
    let next = skipped.json()["clusters"][0]["next"]
        .as_str()
        .expect("a hint")
        .to_owned();
    let (_, next) = next.split_once("run: ").expect("a command");
    bob.run(bob.command("sh").args(["-c", next])).expect_ok();
    gina.gatepass(&login_in_south).expect_refused(&["revoked"]);
    bob.gatepass(&exact).expect_ok();
}

#[test]
#[ignore = "release: needs git history"]
fn blocks_work_across_releases() {
    let mut world = World::behind_gateway_with(&DIRS, "releases", &[]);
    let old_replica = world
        .issuer
        .replica_from_binary(released("gatepass-issuer"), "old", |_| {});
    world.issuer.shut_down();
    let [gina, hana] = ["gina", "hana"].map(|name| machine_as(&world, name, name));
    gina.whoami();
    let mut old_plugin = gina.command(&released("kubectl-gatepass").to_string_lossy());
    old_plugin.args(["revoke", "--user=gina", "--block", "--kubeconfig"]);
    gina.run(old_plugin.arg(world.cluster.admin_kubeconfig()))
        .expect_ok();

    // The old replica enforces what the current plugin writes.
    let revoke = [
        "revoke",
        "--user=hana",
        "--block",
        "--allow-unknown",
        "--account=wgpt3ylysjjcwdof44ls52t7nq,https://idp.example.com,uid",
    ];
    Operator::new(&world).run(&revoke).expect_ok();
    hana.gatepass(&["login", &world.issuer.url])
        .expect_refused(&["revoked"]);

    world.issuer.start_again();
    drop(old_replica);
    rename(&world, "gina", "gina-renamed");
    gina.gatepass(&["login"]).expect_refused(&["revoked"]);
}
