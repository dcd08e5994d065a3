//! Runs a session's whole lifecycle at the highest verbosity, then searches all output for the
//! actual secrets.

use std::collections::BTreeSet;

use harness::client::machine::Machine;
use harness::net::pki::openssl;
use harness::system::leaks::{CommandLineMonitor, fragments, in_files, in_text};
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

use crate::assertions::assert_contains;

static DIRS: TestDirs = TestDirs::new("secret_leaks");

/// Exercises the steps of a session that handle secrets. Returns the credentials' private keys and
/// the keyring's secrets.
fn run_lifecycle(world: &World, alice: &Machine) -> Vec<String> {
    let clock = world.clock.as_ref().expect("the test has a fake clock");
    let mut secrets = Vec::new();
    let mut collect_secrets = || {
        let credential = alice.get_credential(&world.issuer).expect_ok().json();
        let key = credential["status"]["clientKeyData"]
            .as_str()
            .expect("a key")
            .to_owned();
        assert!(
            credential["status"].get("token").is_none(),
            "the credential contains no token"
        );
        // Search for the key's PKCS#8 encoding too, because the plugin stores the key in that form.
        secrets.push(openssl(&["pkey"], &key));
        secrets.push(key);
        secrets.extend(session_secrets(alice));
    };
    // The steps are a login, a renewal, a renewal whose refreshed ID token has no nonce, a provider
    // outage, a revoked refresh token, a tampered ID token, and a second login.
    collect_secrets();
    clock.set(-4 * 3600);
    collect_secrets();
    world
        .idp
        .set(&json!({"tamper": {"refresh_token": {"nonce": null}}}));
    clock.set(-2 * 3600);
    collect_secrets();
    world
        .idp
        .set(&json!({"tamper": {}, "fail": {"/token": 500}}));
    clock.set(0);
    alice
        .kubectl(&["auth", "whoami", "-v=10"])
        .expect_refused(&["kubectl-gatepass: the identity provider"]);
    world
        .idp
        .set(&json!({"fail": {}, "tamper": {"authorization_code": {"nonce": "another"}}}));
    world.idp.revoke("alice");
    alice
        .kubectl(&["auth", "whoami", "-v=10"])
        .expect_refused(&["nonce"]);
    world.idp.set(&json!({"tamper": {}}));
    alice.gatepass(&["login", &world.issuer.url]).expect_ok();
    alice.kubectl(&["auth", "whoami", "-v=10"]).expect_ok();
    collect_secrets();
    alice.gatepass(&["status"]).expect_ok();
    alice.gatepass(&["status", "-o", "json"]).expect_ok();
    alice.gatepass(&["logout"]).expect_ok();
    secrets
}

/// The session key and tokens in Alice's keyring.
fn session_secrets(alice: &Machine) -> Vec<String> {
    let sessions = alice.keyring_secrets();
    assert_eq!(sessions.len(), 1, "one session is in the keyring");
    let session: Value = serde_json::from_str(&sessions[0]).expect("a session is JSON");
    ["key", "loginToken", "refreshToken"]
        .map(|name| session[name].as_str().expect("text").to_owned())
        .into()
}

/// Searches the output of every command that ran on the machine.
fn in_transcript(machine: &Machine, secrets: &BTreeSet<String>) -> Vec<String> {
    let mut leaks = Vec::new();
    for (line, run) in machine.transcript() {
        let label = format!("standard error of {line}");
        leaks.extend(in_text(&label, &run.stderr, secrets));

        // The plugin must print the private key for kubectl, so exclude that field from the search.
        // Exclude the certificate too, because it contains the public key, which is also part of
        // the private key's encoding.
        let mut stdout = run.stdout;
        if line.ends_with("kubectl-gatepass get-credential")
            && let Ok(mut credential) = serde_json::from_str::<Value>(&stdout)
        {
            credential["status"]["clientKeyData"].take();
            credential["status"]["clientCertificateData"].take();
            stdout = credential.to_string();
        }
        let label = format!("standard output of {line}");
        leaks.extend(in_text(&label, &stdout, secrets));
    }
    leaks
}

#[test]
fn leaks_no_secrets_at_highest_verbosity() {
    let world = World::with_clock(&DIRS, "lifecycle", -6 * 3600);
    let alice = world.machine("alice");
    let monitor = CommandLineMonitor::start();
    let local_secrets = run_lifecycle(&world, &alice);
    let command_lines: BTreeSet<String> = monitor.finish();

    let idp_secrets = world.idp.secrets();
    assert!(
        local_secrets
            .iter()
            .filter(|secret| idp_secrets.contains(secret))
            .count()
            >= 4,
        "the keyring held tokens that the identity provider issued"
    );
    assert!(
        idp_secrets.len() > 15,
        "the provider lists the codes, verifiers and tokens of all logins and refreshes: {}",
        idp_secrets.len()
    );
    let secrets = fragments(local_secrets.into_iter().chain(idp_secrets));

    let plugin_runs = command_lines
        .iter()
        .filter(|line| line.contains("kubectl-gatepass"))
        .count();
    assert!(plugin_runs > 0, "the monitor saw the plugin run");

    let mut leaks = in_transcript(&alice, &secrets);
    for line in command_lines.iter().cloned().chain(alice.opened_urls()) {
        leaks.extend(in_text("arguments", &line, &secrets));
    }
    // Search the issuer's log and audit records, the user's home, state and configuration, and
    // kubectl's output.
    leaks.extend(in_files(&world.dir, &secrets, &|_| false));
    // Search the keyring's own files, which are encrypted, and the directory of its sockets.
    for dir in alice.keyring_dirs() {
        leaks.extend(in_files(&dir, &secrets, &|_| false));
    }
    assert!(leaks.is_empty(), "{leaks:#?}");

    // Check that verbose logs were written. Otherwise the search would prove nothing.
    let log =
        std::fs::read_to_string(world.dir.join("issuer/issuer.log")).expect("the issuer logs");
    assert_contains(&log, r#""level":"DEBUG""#);

    let transcript = alice.transcript().into_iter();
    let all_stderr: String = transcript.map(|(_, run)| run.stderr).collect();
    for record in [
        "TRACE requesting a certificate",
        "DEBUG received a response from the issuer",
        "DEBUG received a response from the identity provider",
    ] {
        assert_contains(&all_stderr, record);
    }
}
