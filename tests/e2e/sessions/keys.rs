//! A new login gets P-384 keys, and P-256 keys keep working.

use data_encoding::BASE64;
use fakes::{b64, sha256};
use harness::break_glass::participant::{KeyKind, Participant};
use harness::break_glass::quorum::{OPEN_ARGS, Quorum};
use harness::client::machine::Machine;
use harness::issuer::exchange::ManualLogin;
use harness::net::pki::openssl;
use harness::system::paths::program;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, SignatureAlgorithm};
use serde_json::json;

static DIRS: TestDirs = TestDirs::new("keys");

/// Logs in Alice, whose secrets are in files.
fn logged_in(name: &'static str) -> (World, Machine) {
    let world = World::behind_gateway(&DIRS, name);
    let alice = world.machine_via_gateway("alice");
    alice.configure(|config| config["store"] = "file".into());
    alice.whoami();
    (world, alice)
}

fn algorithm(pem: &str) -> &'static SignatureAlgorithm {
    KeyPair::from_pem(pem).expect("a private key").algorithm()
}

fn session_algorithm(machine: &Machine) -> &'static SignatureAlgorithm {
    let session = machine.stored_file("session:");
    let encoded = session["key"].as_str().expect("a string");
    let pkcs8 = BASE64.decode(encoded.as_bytes()).expect("Base64");
    KeyPair::try_from(pkcs8).expect("a private key").algorithm()
}

/// Replaces the stored session and credential with those of a login with P-256 keys. The credential
/// has expired. Returns its certificate and key.
fn store_p256_login(world: &World, machine: &Machine) -> (String, String) {
    let login = ManualLogin::new(&world.idp, "alice");
    let identity = login.credential_at(&world.issuer.direct_url(), &world.issuer);
    let identity = identity.expect("the issuer accepts P-256");

    machine.edit_stored_file("session:", |session| {
        session["key"] = BASE64.encode(&login.keys.key.pkcs8()).into();
        session["salt"] = json!(login.keys.salt);
        session["loginToken"] = json!(login.id_token);
    });
    machine.edit_stored_file("credential:", |credential| {
        credential["certificate"] = json!(identity.certificate);
        credential["key"] = json!(identity.key);
        credential["login"] = b64(sha256(login.keys.salt)).into();
        credential["notAfter"] = 0.into();
    });
    (identity.certificate, identity.key)
}

#[test]
fn new_login_and_lend_use_p384() {
    let (world, alice) = logged_in("new");

    let (identity, _) = alice.identity_at_gateway(&world.issuer);
    let print_key = r#"cat "${KUBECONFIG%/*}/tls.key""#;
    let lent = alice.gatepass(&["lend", "--read", "--", "sh", "-c", print_key]);

    assert_eq!(session_algorithm(&alice), &PKCS_ECDSA_P384_SHA384);
    assert_eq!(algorithm(&identity.key), &PKCS_ECDSA_P384_SHA384);
    assert_eq!(algorithm(&lent.expect_ok().stdout), &PKCS_ECDSA_P384_SHA384);
}

#[test]
fn stored_p256_session_keeps_its_keys_until_the_next_login() {
    let (world, alice) = logged_in("stored");
    let (certificate, key) = store_p256_login(&world, &alice);
    let issued_before = world.issuer.issued_count();

    assert_eq!(alice.whoami()["username"], "alice");

    assert_eq!(world.issuer.issued_count(), issued_before + 1);
    assert_eq!(alice.opened_urls().len(), 1);
    assert_eq!(session_algorithm(&alice), &PKCS_ECDSA_P256_SHA256);
    // kubectl would drop its watches if the certificate or its key changed.
    let (renewed, _) = alice.identity_at_gateway(&world.issuer);
    assert_eq!(renewed.certificate, certificate);
    assert_eq!(openssl(&["pkey"], &renewed.key), openssl(&["pkey"], &key));

    alice.gatepass(&["login"]).expect_ok();

    let (identity, _) = alice.identity_at_gateway(&world.issuer);
    assert_eq!(session_algorithm(&alice), &PKCS_ECDSA_P384_SHA384);
    assert_eq!(algorithm(&identity.key), &PKCS_ECDSA_P384_SHA384);
}

#[test]
fn p256_key_in_an_agent_obtains_a_p384_certificate() {
    let (world, alice) = logged_in("agent");
    let generate = ["-q", "-t", "ecdsa", "-b", "256", "-N", "", "-f", "key"];
    alice
        .run(alice.command("ssh-keygen").args(generate))
        .expect_ok();
    let listed = alice.run(alice.command("ssh-keygen").args(["-l", "-f", "key"]));
    let fingerprint = listed.stdout.split(' ').nth(1).expect("a fingerprint");
    alice.configure(|config| config["sessionKey"] = fingerprint.into());

    let script = r#""$0" key && kubectl-gatepass login"#;
    let mut login = alice.command("ssh-agent");
    login.args(["sh", "-c", script]).arg(program("ssh-add"));
    alice.run(&mut login).expect_ok();

    let (identity, _) = alice.identity_at_gateway(&world.issuer);
    assert_eq!(algorithm(&identity.key), &PKCS_ECDSA_P384_SHA384);
    assert_eq!(alice.whoami()["username"], "alice");
    assert_eq!(alice.opened_urls().len(), 2);
}

#[test]
fn emergency_session_of_an_ed25519_kit_has_a_p256_key() {
    let (world, alice) = logged_in("ed25519-kit");
    let alice = Participant::on_machine(alice, "alice", KeyKind::X25519);
    let bob = Participant::new(&world.dir, "bob", KeyKind::X25519);
    let quorum = Quorum::create_by_holder(alice, vec![bob], &["--algorithm=ed25519"]);
    world.issuer.trust_kits(&json!([{"kit": quorum.file}]));

    quorum.run_ceremony(&OPEN_ARGS).expect_ok();

    let alice = &quorum.participant("alice").machine;
    let credential = alice.run(&mut alice.get_credential_command_at_gateway(&world.issuer));
    let key = credential.expect_ok().json()["status"]["clientKeyData"].take();
    assert_eq!(
        algorithm(key.as_str().expect("a key")),
        &PKCS_ECDSA_P256_SHA256
    );
}
