//! Accounts, identity providers and clusters are isolated on one machine, and logging out of one does not affect the others.

use std::collections::BTreeSet;
use std::process::Command;

use e2e::client::machine::{Context, Machine, groups};
use e2e::idp::{NanoIdp, Provider};
use e2e::issuer::exchange::refresh;
use e2e::issuer::{Issuer, IssuerSetup};
use e2e::kubernetes::cluster::Cluster;
use e2e::system::paths::control_plane;
use e2e::system::test_dirs::TestDirs;
use e2e::world::World;
use serde_json::{Value, json};

static DIRS: TestDirs = TestDirs::new("isolation");

/// The claims of a token, unverified.
fn claims(token: &Value) -> Value {
    let payload = token.as_str().and_then(|token| token.split('.').nth(1));
    serde_json::from_slice(&fakes::unb64(payload.expect("a JWT"))).expect("JSON")
}

/// The `userInfo` that `kubectl auth whoami` reports in this context.
fn whoami(machine: &Machine, context: &str) -> Value {
    let context = format!("--context={context}");
    let run = machine
        .kubectl(&[&context, "auth", "whoami", "-o", "json"])
        .expect_ok();
    run.json()["status"]["userInfo"].clone()
}

/// Returns the only session whose first ID token has `claim` set to `value`. Asserts that the refreshed ID token has the same value.
fn session(machine: &Machine, claim: &str, value: &str) -> Value {
    let stored = machine.stored_sessions();
    let matching: Vec<_> = stored
        .into_iter()
        .filter(|session| claims(&session["loginToken"])[claim] == value)
        .collect();
    assert_eq!(matching.len(), 1, "exactly one session has {claim} = {value}");
    assert_eq!(
        claims(&matching[0]["refreshed"]["token"])[claim],
        value,
        "the refreshed ID token has the same claim"
    );
    matching[0].clone()
}

/// Asserts that two sessions have no secret in common.
#[track_caller]
fn assert_share_nothing(one: &Value, two: &Value) {
    let secrets = |session: &Value| -> BTreeSet<String> {
        let values = ["key", "salt", "loginToken", "refreshToken"].map(|name| session[name].clone());
        let values = values.into_iter().chain([session["refreshed"]["token"].clone()]);
        values.map(|value| value.to_string()).collect()
    };
    let (one, two) = (secrets(one), secrets(two));
    assert_eq!((one.len(), two.len()), (5, 5));
    assert!(one.is_disjoint(&two));
}

#[track_caller]
fn assert_refresh_fails(session: &Value, idp: &Provider) {
    let response = refresh(idp, session["refreshToken"].as_str().expect("a string"));
    assert_eq!(response["error"], "invalid_grant", "{response}");
}

/// The provider rotates the refresh token when this function uses it, so the test must not use the session afterwards.
#[track_caller]
fn assert_refresh_works(session: &Value, idp: &Provider) {
    let response = refresh(idp, session["refreshToken"].as_str().expect("a string"));
    assert!(response["id_token"].is_string(), "{response}");
}

/// Usernames and groups of all certificates that an issuer has issued.
fn issued(issuer: &Issuer) -> BTreeSet<(String, Vec<String>)> {
    let text = |value: &Value| value.as_str().expect("a string").to_owned();
    let issued = issuer.audit().into_iter();
    issued
        .filter(|record| record["credentialId"].is_string())
        .map(|record| {
            let groups = record["groups"].as_array().expect("a list").iter().map(text);
            let groups = groups.filter(|group| !group.starts_with("gatepass:")).collect();
            (text(&record["username"]), groups)
        })
        .collect()
}

fn user(name: &str, groups: &[&str]) -> (String, Vec<String>) {
    (
        name.into(),
        groups.iter().map(|group| (*group).to_owned()).collect(),
    )
}

#[test]
fn profiles_have_independent_sessions() {
    let world = World::at(&DIRS, "accounts", -3600);
    let client = world.machine("alice");
    let mut kubeconfig = client.read_kubeconfig();
    let mut exec = Machine::exec_stanza();
    exec["args"] = json!(["get-credential", "--profile", "work"]);
    let add = |list: &mut Value, entry| list.as_array_mut().expect("a list").push(entry);
    add(
        &mut kubeconfig["users"],
        json!({"name": "work", "user": {"exec": exec}}),
    );
    add(
        &mut kubeconfig["contexts"],
        json!({"name": "work", "context": {"cluster": "here", "user": "work"}}),
    );
    client.write_kubeconfig(&kubeconfig);

    client.get_credential(&world.issuer).expect_ok();
    client.log_in_as("bob");
    let mut at_work = client.get_credential_command(&world.issuer);
    client.run(at_work.args(["--profile", "work"])).expect_ok();
    assert_eq!(client.opened_urls().len(), 2);

    // An hour later, each profile renews with its own session.
    world.clock.as_ref().expect("the test has a fake clock").set(0);
    let (home, work) = (whoami(&client, "here"), whoami(&client, "work"));
    assert_eq!(
        (&home["username"], &work["username"]),
        (&json!("alice"), &json!("bob"))
    );
    assert_eq!(groups(&home), ["dev", "ops", "system:authenticated"]);
    assert_eq!(groups(&work), ["dev", "system:authenticated"]);
    assert_ne!(home["uid"], work["uid"]);
    let status = client.gatepass(&["status", "-o", "json"]).expect_ok().json();
    let rows = status.as_array().expect("a list").iter();
    let used: Vec<_> = rows.map(|row| (&row["profile"], &row["contexts"])).collect();
    let (default, work) = (json!("default"), json!("work"));
    assert_eq!(used, [(&default, &json!(["here"])), (&work, &json!(["work"]))]);
    assert_eq!(client.opened_urls().len(), 2, "no further login");
    assert_eq!(
        issued(&world.issuer),
        BTreeSet::from([user("alice", &["dev", "ops"]), user("bob", &["dev"])])
    );
    assert_eq!(client.kernel_credentials(), 2);
    let (alice, bob) = (session(&client, "sub", "alice"), session(&client, "sub", "bob"));
    assert_share_nothing(&alice, &bob);

    client.gatepass(&["logout", "--profile", "work"]).expect_ok();
    assert_refresh_fails(&bob, &world.idp);
    client
        .kubectl_without_terminal(&["--context=work", "auth", "whoami"])
        .expect_refused(&["--profile work"]);
    assert_eq!(
        whoami(&client, "here")["extra"],
        home["extra"],
        "Alice's credential is unchanged"
    );
    assert_eq!(client.stored_sessions(), std::slice::from_ref(&alice));
    assert_refresh_works(&alice, &world.idp);
}

#[test]
#[ignore = "extended: needs the second identity provider"]
fn same_subject_at_two_providers_is_two_users() {
    let world = World::at(&DIRS, "providers", -3600);
    let nano = NanoIdp::start_at(&world.dir.join("nano"), world.clock.as_ref());
    let prepared = IssuerSetup::init_at(
        &world.dir.join("nano-issuer"),
        "nano",
        &nano,
        world.clock.as_ref(),
    )
    .for_cluster(&world.cluster);
    prepared.edit(|config| {
        config["authentication"]["jwt"][0]["claimMappings"] =
            json!({"username": {"claim": "sub", "prefix": "nano:"}});
    });
    world.cluster.trust_client_ca(&prepared.client_ca());
    let nano_issuer = prepared.serve_at(world.clock.as_ref());
    let client = world.machine("alice");
    client.trust_idp(&nano);
    client.trust_issuer(&nano_issuer);
    let contexts = [("here", &world.issuer), ("nano", &nano_issuer)].map(|(name, issuer)| Context {
        name,
        cluster: &world.cluster,
        issuer,
    });
    client.kubeconfig(&contexts);
    client.get_credential(&world.issuer).expect_ok();
    client.get_credential(&nano_issuer).expect_ok();

    world.clock.as_ref().expect("the test has a fake clock").set(0);
    let (one, two) = (whoami(&client, "here"), whoami(&client, "nano"));
    assert_eq!(
        (&one["username"], &two["username"]),
        (&json!("alice"), &json!("nano:alice"))
    );
    assert_eq!(groups(&one), ["dev", "ops", "system:authenticated"]);
    assert_eq!(
        groups(&two),
        ["system:authenticated"],
        "groups from the other provider do not apply"
    );
    assert_ne!(
        one["uid"], two["uid"],
        "the same sub is a different user at another provider"
    );
    assert_eq!(client.opened_urls().len(), 2, "each provider needs one login");
    assert_eq!(
        issued(&world.issuer),
        BTreeSet::from([user("alice", &["dev", "ops"])])
    );
    assert_eq!(issued(&nano_issuer), BTreeSet::from([user("nano:alice", &[])]));
    let (at_idp, at_nano) = (
        session(&client, "iss", &world.idp.issuer),
        session(&client, "iss", &nano.issuer),
    );
    assert_share_nothing(&at_idp, &at_nano);

    client.gatepass(&["logout", &nano_issuer.url]).expect_ok();
    assert_refresh_fails(&at_nano, &nano);
    assert_eq!(whoami(&client, "here")["extra"], one["extra"]);
    assert_eq!(client.stored_sessions(), std::slice::from_ref(&at_idp));
    assert_eq!(client.kernel_credentials(), 1);
    assert_refresh_works(&at_idp, &world.idp);
}

#[test]
fn clusters_share_session_but_not_credentials() {
    let world = World::new(&DIRS, "clusters");
    let there = Cluster::start(&DIRS.dir("there"));
    let prepared = IssuerSetup::init(&world.dir.join("there"), "there", &world.idp).for_cluster(&there);
    prepared.edit(|config| {
        let mappings = &mut config["authentication"]["jwt"][0]["claimMappings"];
        mappings["username"]["prefix"] = json!("there:");
        mappings["groups"]["prefix"] = json!("there:");
    });
    there.trust_client_ca(&prepared.client_ca());
    let issuer_there = prepared.serve();
    let alice = world.machine("alice");
    alice.trust_issuer(&issuer_there);
    alice.kubeconfig(&[
        Context {
            name: "here",
            cluster: &world.cluster,
            issuer: &world.issuer,
        },
        Context {
            name: "there",
            cluster: &there,
            issuer: &issuer_there,
        },
    ]);
    let (at_one, at_other) = (whoami(&alice, "here"), whoami(&alice, "there"));
    assert_eq!(groups(&at_one), ["dev", "ops", "system:authenticated"]);
    assert_eq!(
        groups(&at_other),
        ["there:dev", "there:ops", "system:authenticated"]
    );
    assert_eq!(at_other["username"], "there:alice");
    assert_ne!(
        at_one["extra"], at_other["extra"],
        "each cluster has its own certificate"
    );
    assert_eq!((world.issuer.issued(), issuer_there.issued()), (1, 1));
    assert_eq!(
        (alice.opened_urls().len(), alice.stored_sessions().len()),
        (1, 1),
        "both clusters share one login"
    );
    assert_eq!(alice.kernel_credentials(), 2);

    // One cluster's certificate does not authenticate at the other.
    let credential = alice.get_credential(&world.issuer).expect_ok().json()["status"].clone();
    let file = |name: &str, what: &str| {
        let path = world.dir.join(name);
        std::fs::write(&path, credential[what].as_str().expect("PEM"))
            .expect("the scratch directory is writable");
        path
    };
    let (certificate, key) = (
        file("here.crt", "clientCertificateData"),
        file("here.key", "clientKeyData"),
    );
    let version_at = |cluster: &Cluster| {
        let ca = world.dir.join("server.crt");
        std::fs::write(&ca, &cluster.ca).expect("the scratch directory is writable");
        Command::new(control_plane("kubectl"))
            .args([
                "--kubeconfig=/dev/null",
                "--server",
                &cluster.url,
                "--certificate-authority",
            ])
            .arg(ca)
            .arg("--client-certificate")
            .arg(&certificate)
            .arg("--client-key")
            .arg(&key)
            .args(["get", "--raw=/version"])
            .env("HOME", &world.dir)
            .output()
            .expect("kubectl runs")
    };
    assert!(version_at(&world.cluster).status.success());
    let refused = version_at(&there);
    let response = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(
        !refused.status.success() && response.contains("must be logged in"),
        "{response}"
    );

    // The clusters share one session, so one logout covers both.
    let stored = alice.stored_sessions().remove(0);
    let done = alice.gatepass(&["logout", &issuer_there.url]).expect_ok();
    assert!(
        done.stderr.contains("clusters, there") || done.stderr.contains("there, clusters"),
        "the output names both clusters: {}",
        done.stderr
    );
    assert_eq!(
        (alice.kernel_credentials(), alice.stored_sessions().len()),
        (0, 0)
    );
    assert_refresh_fails(&stored, &world.idp);
}
