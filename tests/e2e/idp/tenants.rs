//! Login parameters that select a tenant, and with it an account.

use std::fs;

use harness::client::machine::{CommandOutput, Context, Machine};
use harness::issuer::{Issuer, IssuerSetup, client_config};
use harness::system::terminal::{Input, Terminal};
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

use crate::assertions::assert_contains;

static DIRS: TestDirs = TestDirs::new("tenants");

fn select_tenant(config: &mut Value, organization: &str) {
    client_config(config)["parameters"]["organization"] = organization.into();
    config["cluster"]["apiServer"] = json!({"url": "https://api.example.com"});
}

fn world_of(name: &'static str, organization: &str) -> World {
    World::with_setup(&DIRS, name, |setup| {
        setup.edit(|config| select_tenant(config, organization));
    })
}

fn last_login_page(machine: &Machine) -> String {
    machine.opened_urls().pop().expect("a login")
}

fn log_in(machine: &Machine, issuer: &Issuer) -> CommandOutput {
    machine.gatepass(&["login", &issuer.url])
}

#[test]
fn issuer_cannot_change_the_tenant_without_the_users_consent() {
    let mut world = world_of("pinned", "acme");
    let alice = world.machine("alice");
    let url = world.issuer.url.clone();
    let shown = alice.gatepass(&["setup", &url, "--yes"]).expect_ok().stderr;
    assert_contains(&shown, "tenant             organization=acme");
    log_in(&alice, &world.issuer).expect_ok();
    assert_contains(&last_login_page(&alice), "organization=acme");

    world.issuer = (world.issuer).restart_with(|config| select_tenant(config, "globex"));

    let change = ["organization=acme", "organization=globex"];
    log_in(&alice, &world.issuer).expect_refused(&change);
    alice
        .gatepass(&["setup", &url, "--yes"])
        .expect_refused(&change);
    assert_eq!(alice.opened_urls().len(), 1);

    Terminal::start(alice.command("kubectl-gatepass").args(["setup", &url]))
        .answer_prompts(&[("Trust this issuer", Input::Line("yes"))])
        .expect_ok();
    alice.get_credential(&world.issuer).expect_ok();
    assert_contains(&last_login_page(&alice), "organization=globex");
}

#[test]
fn session_of_one_tenant_is_not_sent_to_the_issuer_of_another() {
    let world = world_of("shared", "acme");
    let setup = IssuerSetup::init(&world.dir.join("other"), "other", &world.idp);
    setup.edit(|config| select_tenant(config, "globex"));
    let other = setup.for_cluster(&world.cluster).serve();
    let alice = world.machine("alice");
    alice.trust_issuer(&other);
    log_in(&alice, &world.issuer).expect_ok();
    alice.set_browser_user("bob");

    let renewal = alice.get_credential(&other).expect_ok();

    assert_contains(&renewal.stderr, "another tenant");
    assert_contains(&last_login_page(&alice), "organization=globex");
}

#[test]
fn command_for_a_fleet_records_a_session_only_for_its_own_tenant() {
    let world = world_of("fleet", "acme");
    let setup = IssuerSetup::init(&world.dir.join("other"), "other", &world.idp);
    setup.edit(|config| select_tenant(config, "globex"));
    let other = setup.for_cluster(&world.cluster).serve();
    let alice = world.machine("alice");
    alice.trust_issuer(&other);
    let cluster = &world.cluster;
    let contexts = [("acme", &world.issuer), ("globex", &other)];
    alice.write_contexts(&contexts.map(|(name, issuer)| Context {
        name,
        cluster,
        issuer,
    }));
    log_in(&alice, &other).expect_ok();
    alice.gatepass(&["logout", "--all"]).expect_ok();
    log_in(&alice, &world.issuer).expect_ok();
    alice.forget_credential();
    alice.configure(|config| config["browserWithoutTerminal"] = false.into());

    let mut revocations = alice.command("kubectl-gatepass");
    alice.run(revocations.args(["revocations", "--all-contexts"]));

    let status = alice.gatepass(&["status", "--context=globex"]);
    assert_contains(&status.stdout, "Not logged in");
    let pins = fs::read(alice.dir.join("state/gatepass/accepted.json")).expect("the pins exist");
    let pins: Value = serde_json::from_slice(&pins).expect("JSON");
    for issuer in pins["issuers"].as_array().expect("a list") {
        assert_eq!(
            issuer["logins"].is_null(),
            issuer["url"] == other.url,
            "{issuer}"
        );
    }
}
