//! Quirks of real identity providers, and how they affect users.

use std::fs;
use std::path::Path;

use harness::client::machine::{Machine, groups};
use harness::idp::{Idp, SCOPES, profiles};
use harness::issuer::{Issuer, IssuerSetup, client_config};
use harness::kubernetes::cluster::Cluster;
use harness::net::addresses::ENTRA_HOST;
use harness::net::http::free_port;
use harness::system::clock::Clock;
use harness::system::netns::run_isolated;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

static DIRS: TestDirs = TestDirs::new("providers");
const HOUR: i64 = 3600;

/// A test environment with one changed setting in the issuer's OIDC client.
fn world_with_client_setting(name: &'static str, setting: &str, value: Value) -> World {
    World::with_setup(&DIRS, name, |setup| {
        setup.edit(|config| client_config(config)[setting] = value);
    })
}

/// Runs `login` and returns its stderr.
fn login(machine: &Machine, issuer: &Issuer) -> String {
    machine.gatepass(&["login", &issuer.url]).expect_ok().stderr
}

/// Starts an issuer that is configured as the documentation recommends for this provider.
fn start_issuer(
    profile: &Value,
    dir: &Path,
    idp: &Idp,
    cluster: &Cluster,
    clock: &Clock,
) -> Issuer {
    let setup = IssuerSetup::init_with_clock(dir, "day", idp, Some(clock)).for_cluster(cluster);
    setup.edit(|config| {
        // In direct mode, each step of the clock would wait for the issuer's revocations.
        config["gateway"] = json!({"streams": {"requireRenewal": false}});

        let mappings = &mut config["authentication"]["jwt"][0]["claimMappings"];
        for (name, default_claim) in [("username", "preferred_username"), ("groups", "groups")] {
            let claim = profile["claimNames"][default_claim]
                .as_str()
                .unwrap_or(default_claim);
            // Auth0's nicknames are not unique, so use the email address.
            let claim = if claim == "nickname" { "email" } else { claim };
            mappings[name] = if claim.starts_with("realm_access.") {
                json!({"expression": format!("claims.{claim}")})
            } else {
                json!({"claim": claim, "prefix": ""})
            };
        }
        if let Some(secret) = profile.get("secret") {
            // Google has no groups and no short usernames, and its client secret is public.
            let provider = &mut config["authentication"]["jwt"][0];
            provider["claimMappings"] = json!({
                "username": {"expression": "claims.email"},
                "groups": {"expression": "claims.hd == 'example.test' ? ['staff'] : []"},
            });
            provider["claimValidationRules"] =
                json!([{"expression": "claims.email_verified == true"}]);
            let client = client_config(config);
            client["publicClientSecret"] = secret.clone();
            client["parameters"] = json!({"access_type": "offline", "prompt": "consent"});
        }
        let client = client_config(config);
        if let Some(port) = profile.get("redirectPort") {
            client["redirectPort"] = port.clone();
        }
        if let Some(supported_scopes) = profile["scopes"].as_str() {
            // Extra scopes are harmless if the provider ignores them.
            client["scopes"] = match profile["dropScopes"].as_bool() {
                Some(true) => json!(SCOPES),
                _ => json!(supported_scopes.split(' ').collect::<Vec<_>>()),
            };
        }
    });
    setup.serve_with_clock(Some(clock))
}

/// Simulates a working day. Returns the user's groups at five points in time, and the number of
/// certificates and logins.
fn simulate_day(
    profile: &Value,
    dir: &Path,
    idp: &Idp,
    cluster: &Cluster,
    clock: &Clock,
) -> String {
    let set_clock_minutes = |minutes: i64| clock.set(-10 * HOUR + minutes * 60);
    set_clock_minutes(0);
    let issuer = start_issuer(profile, &dir.join("issuer"), idp, cluster, clock);
    let alice = Machine::without_desktop(&dir.join("alice"), "alice", idp, Some(clock));
    alice.trust_issuer(&issuer);
    let mut groups_over_time = Vec::new();
    for (minutes, groups) in [
        (0, json!(["dev", "ops"])),
        (20, json!(["dev", "ops", "night"])),
        (23, json!(["dev", "ops", "night"])),
        (150, json!(["dev"])),
        (540, json!(["dev"])),
    ] {
        idp.set_user("alice", &json!({"groups": groups}));
        set_clock_minutes(minutes);
        let run = alice.get_credential(&issuer);
        let issued = issuer.audit().pop().filter(|_| run.ok);
        groups_over_time.push(match issued {
            Some(record) => record["groups"].to_string(),
            None => format!("nothing: {}", run.stderr),
        });
    }
    let (certificates, logins) = (issuer.issued_count(), alice.opened_urls().len());

    idp.set(&json!({"disabled": ["alice"]}));
    set_clock_minutes(570);
    alice
        .get_credential_without_terminal(&issuer)
        .expect_refused(&["a login is needed"]);
    alice.gatepass(&["logout"]).expect_ok();
    let groups = groups_over_time.join(" ").replace('"', "");
    format!("{groups}; certificates: {certificates}; logins: {logins}")
}

#[test]
fn session_lasts_a_day_at_every_provider() {
    let dir = DIRS.dir("day");
    fs::write(
        dir.join("hosts"),
        format!("127.0.0.1 localhost {ENTRA_HOST}\n"),
    )
    .expect("the test directory is writable");
    if !run_isolated(&dir) {
        return;
    }

    let cluster = Cluster::start(&dir.join("cluster"));
    let clock = Clock::new(&dir, 0);
    let mut idp = Idp::start_with_clock(&dir.join("idp"), Some(&clock));

    let mut mismatches = Vec::new();
    for (name, profile) in profiles() {
        idp.imitate(&profile);
        let actual = simulate_day(&profile, &dir.join(&name), &idp, &cluster, &clock);

        let groups = match name.as_str() {
            "google" => "[staff] [staff] [staff] [staff] [staff]",
            // Groups are updated only at login.
            "hydra" => "[dev,ops] [dev,ops] [dev,ops] [dev,ops] [dev,ops]",
            _ => "[dev,ops] [dev,ops,night] [dev,ops,night] [dev] [dev]",
        };
        // Certificates do not outlive ID tokens, which GitLab issues for 2 minutes.
        let certificates = if name == "gitlab" { 5 } else { 4 };
        let logins = match name.as_str() {
            // The refresh token lasts 8 hours and is never replaced.
            "adfs" => 2,
            // Refresh tokens expire after 90 minutes.
            "authelia" => 3,
            // A refresh returns no ID token unless the administrator changes a policy.
            "pingfederate" => 4,
            _ => 1,
        };

        let expected = format!("{groups}; certificates: {certificates}; logins: {logins}");
        if actual != expected {
            mismatches.push(format!("{name}: {actual}\nexpected: {expected}\n"));
        }
    }

    assert!(mismatches.is_empty(), "{}", mismatches.concat());
}

#[test]
fn login_without_refresh_token_lasts_as_long_as_its_id_token() {
    let world = World::with_setup(&DIRS, "no-refresh", |setup| {
        setup.edit(|config| {
            client_config(config)["parameters"] = json!({});
            config["authentication"]["jwt"][0]["maxTokenAge"] = "1h".into();
        });
    });
    world.idp.set(&json!({"ttl": {"IdToken": 2400}}));

    let stderr = login(&world.machine("alice"), &world.issuer);

    assert!(stderr.contains("valid for at least 3"), "{stderr}");
}

#[test]
fn login_without_refresh_token_suggests_setting() {
    let mut world = world_with_client_setting("consent", "parameters", json!({}));
    let alice = world.machine("alice");
    let stderr = login(&alice, &world.issuer);
    for expected in [
        "no refresh token",
        "`parameters: {prompt: consent}`",
        "after which you must log in again",
    ] {
        assert!(stderr.contains(expected), "{expected}: {stderr}");
    }
    world.issuer = world
        .issuer
        .restart_with(|config| client_config(config)["parameters"] = json!({"prompt": "consent"}));
    let stderr = login(&alice, &world.issuer);
    assert!(
        stderr.contains("renews automatically") && !stderr.contains("refresh token"),
        "{stderr}"
    );
}

#[test]
fn uses_redirect_port_advertised_by_issuer() {
    let port = free_port();
    let world = world_with_client_setting("redirect", "redirectPort", json!(port));
    world.idp.set(&json!({"redirectPort": port}));
    assert_eq!(world.machine("alice").whoami()["username"], "alice");
}

#[test]
fn rejected_scopes_error_names_config_key() {
    let world = World::new(&DIRS, "scopes");
    world
        .idp
        .set(&json!({"scopes": "openid offline_access profile"}));
    world
        .machine("alice")
        .get_credential(&world.issuer)
        .expect_refused(&[
            "refused the scopes openid offline_access profile groups: invalid_scope",
            "authentication.jwt[].clients[].scopes",
        ]);
}

#[test]
fn login_with_fewer_scopes_keeps_groups_at_other_cluster() {
    let world = World::new(&DIRS, "shared-session");
    let other_issuer = world
        .another_issuer("no-groups", &world.cluster)
        .restart_with(|config| {
            client_config(config)["scopes"] = json!(["openid", "offline_access", "profile"])
        });
    let alice = world.machine("alice");
    alice.trust_issuer(&other_issuer);
    login(&alice, &other_issuer);
    for (browser_launches, message) in [
        (
            2,
            "the cluster that needs the `groups` scope requires one more login",
        ),
        (3, "a login to the other cluster keeps the `groups` scope"),
    ] {
        assert_eq!(
            groups(&alice.whoami()),
            ["dev", "ops", "system:authenticated"]
        );
        assert_eq!(alice.opened_urls().len(), browser_launches, "{message}");
        login(&alice, &other_issuer);
    }
}

#[test]
fn refreshes_short_lived_id_token_before_use() {
    let world = World::with_clock(&DIRS, "five-minutes", -HOUR);
    world.idp.set(&json!({"ttl": {"IdToken": 300}}));
    let alice = world.machine("alice");
    alice.get_credential(&world.issuer).expect_ok();
    // The ID token has expired, but is younger than 80% of the issuer's `maxTokenAge`.
    world.clock.as_ref().expect("a clock").set(-HOUR + 400);
    alice.get_credential(&world.issuer).expect_ok();
    assert_eq!(alice.opened_urls().len(), 1);
    assert_eq!(
        (world.issuer.issued_count(), world.issuer.audit().len()),
        (2, 2),
        "the issuer refused no request"
    );
}

#[test]
fn login_reports_missing_groups_claim() {
    let world = World::new(&DIRS, "groups");
    world.idp.set_user("bob", &json!({"groups": []}));
    let stderr = login(&world.machine("bob"), &world.issuer);
    assert!(
        stderr.contains("logged in as bob (no groups)") && !stderr.contains("no claim"),
        "{stderr}"
    );
    world
        .idp
        .set(&json!({"tamper": {"authorization_code": {"groups": null}}}));
    let stderr = login(&world.machine("alice"), &world.issuer);
    for expected in [
        "alice (no groups)",
        "no claim `groups`",
        "configure the identity provider to include it in ID tokens",
    ] {
        assert!(stderr.contains(expected), "{expected}: {stderr}");
    }
}

#[test]
fn refresh_error_500_suggests_new_login() {
    let world = World::with_clock(&DIRS, "disabled", -HOUR);
    let alice = world.machine("alice");
    alice.get_credential(&world.issuer).expect_ok();
    world.clock.as_ref().expect("a clock").set(0);
    world
        .idp
        .set(&json!({"disabled": ["alice"], "fail": {"/token": 500}}));
    alice.kubectl(&["get", "pods"]).expect_refused(&[
        "returned 500",
        "If the problem persists, log in again (kubectl gatepass login)",
    ]);
}

#[test]
fn attributes_clock_skew_to_provider() {
    let dir = DIRS.dir("clock");
    let idp = Idp::start_with_clock(&dir.join("idp"), Some(&Clock::new(&dir, HOUR)));
    let issuer = IssuerSetup::init(&dir.join("issuer"), "clock", &idp)
        .for_cluster(DIRS.shared_cluster())
        .serve();
    let alice = Machine::new(&dir.join("alice"), "alice", &idp);
    alice.trust_issuer(&issuer);
    alice.get_credential(&issuer).expect_refused(&[
        &format!("the clock of the identity provider {} is ", idp.issuer),
        "ahead of the issuer's and this machine's",
    ]);
}
