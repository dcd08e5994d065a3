//! Accounts, identity providers and clusters are isolated on one machine, and logging out of one
//! does not affect the others.

use std::collections::BTreeSet;
use std::process::Command;

use harness::client::machine::{Context, Machine, groups};
use harness::idp::{NanoIdp, Provider};
use harness::issuer::exchange::refresh;
use harness::issuer::{Issuer, IssuerSetup};
use harness::kubernetes::cluster::Cluster;
use harness::system::kernel_keyring::require_kernel_keyring;
use harness::system::panics::CheckedOutput as _;
use harness::system::paths::control_plane;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

static DIRS: TestDirs = TestDirs::new("isolation");

/// The claims of a token, unverified.
fn claims(token: &Value) -> Value {
    let payload = token.as_str().and_then(|token| token.split('.').nth(1));
    serde_json::from_slice(&fakes::unb64(payload.expect("a JWT"))).expect("JSON")
}

/// The `userInfo` that `kubectl auth whoami` reports in this context. Its `extra` contains the
/// credential ID.
fn whoami(machine: &Machine, context: &str) -> Value {
    let context = format!("--context={context}");
    let run = machine
        .kubectl(&[&context, "auth", "whoami", "-o", "json"])
        .expect_ok();
    run.json()["status"]["userInfo"].clone()
}

/// Returns the only session whose first ID token has `claim` set to `value`. Asserts that the
/// refreshed ID token has the same value.
fn find_session(machine: &Machine, claim: &str, value: &str) -> Value {
    let stored = machine.stored_sessions();
    let matching: Vec<_> = stored
        .into_iter()
        .filter(|session| claims(&session["loginToken"])[claim] == value)
        .collect();
    assert_eq!(
        matching.len(),
        1,
        "exactly one session has {claim} = {value}"
    );
    assert_eq!(
        claims(&matching[0]["refreshed"]["token"])[claim],
        value,
        "the refreshed ID token has the same claim"
    );
    matching[0].clone()
}

/// Asserts that two sessions have no secret in common.
#[track_caller]
fn assert_no_shared_secret(first: &Value, second: &Value) {
    let secrets = |session: &Value| -> BTreeSet<String> {
        let values =
            ["key", "salt", "loginToken", "refreshToken"].map(|name| session[name].clone());
        let values = values
            .into_iter()
            .chain([session["refreshed"]["token"].clone()]);
        values.map(|value| value.to_string()).collect()
    };
    let (first, second) = (secrets(first), secrets(second));
    assert_eq!((first.len(), second.len()), (5, 5));
    assert!(first.is_disjoint(&second));
}

#[track_caller]
fn assert_refresh_fails(session: &Value, idp: &Provider) {
    let response = refresh(idp, session["refreshToken"].as_str().expect("a string"));
    assert_eq!(response["error"], "invalid_grant", "{response}");
}

/// The provider rotates the refresh token when this function uses it, so the test must not use the
/// session afterwards.
#[track_caller]
fn assert_refresh_works(session: &Value, idp: &Provider) {
    let response = refresh(idp, session["refreshToken"].as_str().expect("a string"));
    assert!(response["id_token"].is_string(), "{response}");
}

/// Usernames and groups of all certificates that an issuer has issued.
fn issued_identities(issuer: &Issuer) -> BTreeSet<(String, Vec<String>)> {
    let text = |value: &Value| value.as_str().expect("a string").to_owned();
    let records = issuer.audit().into_iter();
    records
        .filter(|record| record["credentialId"].is_string())
        .map(|record| {
            let groups = record["groups"]
                .as_array()
                .expect("a list")
                .iter()
                .map(text);
            let groups = groups
                .filter(|group| !group.starts_with("gatepass:"))
                .collect();
            (text(&record["username"]), groups)
        })
        .collect()
}

fn identity(name: &str, groups: &[&str]) -> (String, Vec<String>) {
    (
        name.into(),
        groups.iter().map(|group| (*group).to_owned()).collect(),
    )
}

#[test]
fn profiles_have_independent_sessions() {
    require_kernel_keyring();
    let world = World::with_clock(&DIRS, "accounts", -3600);
    let machine = world.machine("alice");
    let mut kubeconfig = machine.read_kubeconfig();
    let mut exec = Machine::exec_stanza();
    exec["args"] = json!(["get-credential", "--profile", "work"]);
    let push = |list: &mut Value, entry| list.as_array_mut().expect("a list").push(entry);
    push(
        &mut kubeconfig["users"],
        json!({"name": "work", "user": {"exec": exec}}),
    );
    push(
        &mut kubeconfig["contexts"],
        json!({"name": "work", "context": {"cluster": "here", "user": "work"}}),
    );
    machine.write_kubeconfig(&kubeconfig);

    machine.get_credential(&world.issuer).expect_ok();
    machine.set_browser_user("bob");
    let mut work_command = machine.get_credential_command(&world.issuer);
    machine
        .run(work_command.args(["--profile", "work"]))
        .expect_ok();
    assert_eq!(machine.opened_urls().len(), 2);

    // An hour later, each profile renews with its own session.
    world
        .clock
        .as_ref()
        .expect("the test has a fake clock")
        .set(0);
    let (default_user, work_user) = (whoami(&machine, "here"), whoami(&machine, "work"));
    assert_eq!(
        (&default_user["username"], &work_user["username"]),
        (&json!("alice"), &json!("bob"))
    );
    assert_eq!(
        groups(&default_user),
        ["dev", "ops", "system:authenticated"]
    );
    assert_eq!(groups(&work_user), ["dev", "system:authenticated"]);
    assert_ne!(default_user["uid"], work_user["uid"]);
    let status = machine
        .gatepass(&["status", "-o", "json"])
        .expect_ok()
        .json();
    let rows = status.as_array().expect("a list").iter();
    let profile_contexts: Vec<_> = rows
        .map(|row| (&row["profile"], &row["contexts"]))
        .collect();
    let (default_profile, work_profile) = (json!("default"), json!("work"));
    assert_eq!(
        profile_contexts,
        [
            (&default_profile, &json!(["here"])),
            (&work_profile, &json!(["work"]))
        ]
    );
    assert_eq!(machine.opened_urls().len(), 2, "no further login");
    assert_eq!(
        issued_identities(&world.issuer),
        BTreeSet::from([
            identity("alice", &["dev", "ops"]),
            identity("bob", &["dev"])
        ])
    );
    assert_eq!(machine.kernel_credential_count(), 2);
    let (alice_session, bob_session) = (
        find_session(&machine, "sub", "alice"),
        find_session(&machine, "sub", "bob"),
    );
    assert_no_shared_secret(&alice_session, &bob_session);

    machine
        .gatepass(&["logout", "--profile", "work"])
        .expect_ok();
    assert_refresh_fails(&bob_session, &world.idp);
    machine
        .kubectl_without_terminal(&["--context=work", "auth", "whoami"])
        .expect_refused(&["--profile work"]);
    assert_eq!(
        whoami(&machine, "here")["extra"],
        default_user["extra"],
        "Alice's credential is unchanged"
    );
    assert_eq!(
        machine.stored_sessions(),
        std::slice::from_ref(&alice_session)
    );
    assert_refresh_works(&alice_session, &world.idp);
}

#[test]
#[ignore = "tools: needs the second identity provider"]
fn same_subject_at_two_providers_is_two_users() {
    let world = World::with_clock(&DIRS, "providers", -3600);
    let nano = NanoIdp::start_with_clock(&world.dir.join("nano"), world.clock.as_ref());
    let setup = IssuerSetup::init_with_clock(
        &world.dir.join("nano-issuer"),
        "nano",
        &nano,
        world.clock.as_ref(),
    )
    .for_cluster(&world.cluster);
    setup.edit(|config| {
        config["authentication"]["jwt"][0]["claimMappings"] =
            json!({"username": {"claim": "sub", "prefix": "nano:"}});
    });
    world.cluster.trust_client_ca(&setup.client_ca());
    let nano_issuer = setup.serve_with_clock(world.clock.as_ref());
    let machine = world.machine("alice");
    machine.trust_idp(&nano);
    machine.trust_issuer(&nano_issuer);
    let contexts =
        [("here", &world.issuer), ("nano", &nano_issuer)].map(|(name, issuer)| Context {
            name,
            cluster: &world.cluster,
            issuer,
        });
    machine.write_contexts(&contexts);
    machine.get_credential(&world.issuer).expect_ok();
    machine.get_credential(&nano_issuer).expect_ok();

    world
        .clock
        .as_ref()
        .expect("the test has a fake clock")
        .set(0);
    let (idp_user, nano_user) = (whoami(&machine, "here"), whoami(&machine, "nano"));
    assert_eq!(
        (&idp_user["username"], &nano_user["username"]),
        (&json!("alice"), &json!("nano:alice"))
    );
    assert_eq!(groups(&idp_user), ["dev", "ops", "system:authenticated"]);
    assert_eq!(
        groups(&nano_user),
        ["system:authenticated"],
        "groups from the other provider do not apply"
    );
    assert_ne!(
        idp_user["uid"], nano_user["uid"],
        "the same sub is a different user at another provider"
    );
    assert_eq!(
        machine.opened_urls().len(),
        2,
        "each provider needs one login"
    );
    assert_eq!(
        issued_identities(&world.issuer),
        BTreeSet::from([identity("alice", &["dev", "ops"])])
    );
    assert_eq!(
        issued_identities(&nano_issuer),
        BTreeSet::from([identity("nano:alice", &[])])
    );
    let (idp_session, nano_session) = (
        find_session(&machine, "iss", &world.idp.issuer),
        find_session(&machine, "iss", &nano.issuer),
    );
    assert_no_shared_secret(&idp_session, &nano_session);

    machine.gatepass(&["logout", &nano_issuer.url]).expect_ok();
    assert_refresh_fails(&nano_session, &nano);
    assert_eq!(whoami(&machine, "here")["extra"], idp_user["extra"]);
    assert_eq!(
        machine.stored_sessions(),
        std::slice::from_ref(&idp_session)
    );
    assert_eq!(machine.kernel_credential_count(), 1);
    assert_refresh_works(&idp_session, &world.idp);
}

#[test]
fn clusters_share_session_but_not_credentials() {
    require_kernel_keyring();
    let world = World::new(&DIRS, "clusters");
    let other_cluster = Cluster::start(&DIRS.dir("there"));
    let setup = IssuerSetup::init(&world.dir.join("there"), "there", &world.idp)
        .for_cluster(&other_cluster);
    setup.edit(|config| {
        let mappings = &mut config["authentication"]["jwt"][0]["claimMappings"];
        mappings["username"]["prefix"] = json!("there:");
        mappings["groups"]["prefix"] = json!("there:");
    });
    other_cluster.trust_client_ca(&setup.client_ca());
    let other_issuer = setup.serve();
    let alice = world.machine("alice");
    alice.trust_issuer(&other_issuer);
    alice.write_contexts(&[
        Context {
            name: "here",
            cluster: &world.cluster,
            issuer: &world.issuer,
        },
        Context {
            name: "there",
            cluster: &other_cluster,
            issuer: &other_issuer,
        },
    ]);
    let (first_user, other_user) = (whoami(&alice, "here"), whoami(&alice, "there"));
    assert_eq!(groups(&first_user), ["dev", "ops", "system:authenticated"]);
    assert_eq!(
        groups(&other_user),
        ["there:dev", "there:ops", "system:authenticated"]
    );
    assert_eq!(other_user["username"], "there:alice");
    assert_ne!(
        first_user["extra"], other_user["extra"],
        "each cluster has its own certificate"
    );
    assert_eq!(
        (world.issuer.issued_count(), other_issuer.issued_count()),
        (1, 1)
    );
    assert_eq!(
        (alice.opened_urls().len(), alice.stored_sessions().len()),
        (1, 1),
        "both clusters share one login"
    );
    assert_eq!(alice.kernel_credential_count(), 2);

    // One cluster's certificate does not authenticate at the other.
    let credential = alice.get_credential(&world.issuer).expect_ok().json()["status"].clone();
    let write_pem = |name: &str, field: &str| {
        let path = world.dir.join(name);
        std::fs::write(&path, credential[field].as_str().expect("PEM"))
            .expect("the scratch directory is writable");
        path
    };
    let (certificate, key) = (
        write_pem("here.crt", "clientCertificateData"),
        write_pem("here.key", "clientKeyData"),
    );
    let get_version = |cluster: &Cluster| {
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
            .checked_output()
    };
    assert!(get_version(&world.cluster).status.success());
    let refused = get_version(&other_cluster);
    let stderr = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(
        !refused.status.success() && stderr.contains("must be logged in"),
        "{stderr}"
    );

    // The clusters share one session, so one logout covers both. Their names are `clusters` and
    // `there`.
    let session = alice.stored_sessions().remove(0);
    let logout = alice.gatepass(&["logout", &other_issuer.url]).expect_ok();
    assert!(
        logout.stderr.contains("clusters, there") || logout.stderr.contains("there, clusters"),
        "the output names both clusters: {}",
        logout.stderr
    );
    assert_eq!(
        (
            alice.kernel_credential_count(),
            alice.stored_sessions().len()
        ),
        (0, 0)
    );
    assert_refresh_fails(&session, &world.idp);
}
