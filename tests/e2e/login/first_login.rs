//! The basic flow: log in, get a short-lived certificate, and use it.

use aws_lc_rs::digest;
use data_encoding::{BASE32_NOPAD, HEXLOWER};
use harness::client::machine::{Machine, groups};
use harness::issuer::Issuer;
use harness::net::pki::openssl_bytes;
use harness::system::clock::unix_time;
use harness::system::process::until;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

use crate::assertions::assert_contains;

static DIRS: TestDirs = TestDirs::new("first_login");

/// Computes an ID as the issuer does: the first 16 bytes of the SHA-256 hash of the length-prefixed
/// fields, in Base32.
fn hashed_id(fields: &[&str]) -> String {
    let mut bytes = Vec::new();
    for field in fields {
        bytes.extend(
            u32::try_from(field.len())
                .expect("the length fits in u32")
                .to_be_bytes(),
        );
        bytes.extend(field.as_bytes());
    }
    BASE32_NOPAD
        .encode(&digest::digest(&digest::SHA256, &bytes).as_ref()[..16])
        .to_lowercase()
}

/// The output of `openssl x509 -outform der | sha256sum` for the certificate that the plugin
/// prints.
fn credential_id_by_openssl(machine: &Machine, issuer: &Issuer) -> String {
    let credential = machine.get_credential(issuer).expect_ok().json();
    let certificate = credential["status"]["clientCertificateData"]
        .as_str()
        .expect("a certificate");
    let der = openssl_bytes(&["x509", "-outform", "der"], certificate);
    HEXLOWER.encode(digest::digest(&digest::SHA256, &der).as_ref())
}

#[test]
fn first_command_logs_in_with_mapped_identity() {
    let world = World::new(&DIRS, "first");
    let alice = world.machine("alice");
    let user = alice.whoami();

    assert_eq!(alice.opened_urls().len(), 1, "the browser opened once");
    assert_eq!(world.idp.stats().logins(), 1, "the user logged in once");
    assert_eq!(world.issuer.issued_count(), 1, "one certificate was issued");

    assert_eq!(user["username"], "alice");
    assert_eq!(user["uid"], hashed_id(&[&world.idp.issuer, "alice"]));
    assert_eq!(groups(&user), ["dev", "ops", "system:authenticated"]);

    // One more group, the session marker, ties the certificate to Alice's session.
    let all_groups = user["groups"]
        .as_array()
        .expect("a list")
        .iter()
        .filter_map(Value::as_str);
    let session_markers: Vec<_> = all_groups
        .filter(|group| group.starts_with("gatepass:"))
        .collect();
    assert_eq!(session_markers.len(), 1, "{session_markers:?}");
    let marker_parts: Vec<_> = session_markers[0].split(':').collect();
    assert_eq!(marker_parts.len(), 6, "{marker_parts:?}");
    assert_eq!(marker_parts[1], "session");
    assert!(
        marker_parts[2].starts_with(&format!("{}-", hashed_id(&[&world.idp.issuer, "alice"]))),
        "{marker_parts:?}"
    );

    // The API server, `status` and the audit log show the same credential ID.
    let fingerprint = credential_id_by_openssl(&alice, &world.issuer);
    assert_eq!(fingerprint.len(), 64);
    assert_eq!(
        user["extra"],
        json!({"authentication.kubernetes.io/credential-id": [format!("X509SHA256={fingerprint}")]})
    );
    let status = alice.gatepass(&["status", "-o", "json"]).expect_ok().stdout;
    assert_contains(&status, &format!("\"X509SHA256={fingerprint}\""));
    let record = world.issuer.audit().pop().expect("an audit record");
    assert_eq!(
        record["credentialId"],
        format!("X509SHA256={fingerprint}"),
        "{record}"
    );
}

#[test]
fn cached_credential_needs_no_network() {
    let world = World::new(&DIRS, "cached");
    let alice = world.machine("alice");
    let first = alice.whoami();
    let connections = || (world.issuer.connections(), world.idp.stats().connections());
    let before = connections();

    let second = alice.whoami();

    assert_eq!(first, second, "the credential is reused");
    assert_eq!(connections(), before);
}

#[test]
fn stored_session_renews_until_logout() {
    let world = World::new(&DIRS, "stored");
    let alice = world.machine("alice");
    let certificate = || {
        assert_eq!(alice.whoami()["username"], "alice");
        let credential = alice.get_credential(&world.issuer).expect_ok().json();
        credential["status"]["clientCertificateData"].clone()
    };
    let first = certificate();

    alice.forget_credential();
    assert_ne!(certificate(), first);
    assert_eq!(
        (alice.opened_urls().len(), world.issuer.issued_count()),
        (1, 2)
    );

    alice.gatepass(&["logout"]).expect_ok();
    alice
        .kubectl_without_terminal(&["auth", "whoami"])
        .expect_refused(&["kubectl gatepass login"]);
}

/// Unlike the tests in `sessions::renewal`, this uses the real clock.
#[test]
fn refresh_picks_up_a_changed_group() {
    const ID_TOKEN_SECONDS: i64 = 20;
    let world = World::behind_gateway(&DIRS, "refresh");
    world
        .idp
        .set(&json!({"ttl": {"IdToken": ID_TOKEN_SECONDS}}));
    let alice = world.machine_via_gateway("alice");
    assert_eq!(
        groups(&alice.whoami()),
        ["dev", "ops", "system:authenticated"]
    );

    world.idp.set_user("alice", &json!({"groups": ["dev"]}));
    let refresh_is_due = unix_time() + ID_TOKEN_SECONDS / 2;
    until("the ID token has passed half of its lifetime", || {
        unix_time() > refresh_is_due
    });
    alice.forget_credential();

    assert_eq!(groups(&alice.whoami()), ["dev", "system:authenticated"]);
    assert_eq!(alice.opened_urls().len(), 1, "the renewal is silent");
}

#[test]
fn rbac_applies_to_mapped_groups() {
    let world = World::new(&DIRS, "rbac");
    world
        .idp
        .set_user("alice", &json!({"groups": ["dev", "pod-readers"]}));
    // Keep Bob out of the group `dev`, because other tests allow that group to list pods in the
    // shared cluster.
    world.idp.set_user("bob", &json!({"groups": ["guests"]}));
    world.cluster.allow_list_pods("pod-readers");
    let (alice, bob) = (world.machine("alice"), world.machine("bob"));

    alice.kubectl(&["get", "pods"]).expect_ok();
    bob.kubectl(&["get", "pods"])
        .expect_refused(&[r#"User "bob" cannot list resource "pods""#]);
    assert_eq!(
        bob.opened_urls().len(),
        1,
        "an RBAC denial does not trigger another login"
    );
}
