//! Login parameters that select a tenant, and with it an account.

use harness::client::machine::{CommandOutput, Machine};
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

    let renewal = alice.get_credential(&other).expect_ok();

    assert_contains(&renewal.stderr, "another tenant");
    assert_contains(&last_login_page(&alice), "organization=globex");
}
