//! The issuer reloads its configuration and keys atomically, without a restart or a failed request.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use aws_lc_rs::{digest, hmac};
use data_encoding::{BASE32_NOPAD, BASE64};
use gatepass_api::Code;
use harness::client::machine::{Machine, groups};
use harness::idp::Idp;
use harness::issuer::exchange::{ManualLogin, post};
use harness::issuer::{Issuer, IssuerSetup};
use harness::net::http::Http;
use harness::net::pki::TestCa;
use harness::system::panics::CheckedOutput as _;
use harness::system::paths::program;
use harness::system::process::until;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

static DIRS: TestDirs = TestDirs::new("reload");

/// Atomically replaces a file that contains a secret.
fn replace_file(dir: &Path, name: &str, text: &str) {
    let temporary = dir.join(format!("{name}.new"));
    std::fs::write(&temporary, text).expect("the test directory is writable");
    std::fs::set_permissions(&temporary, std::fs::Permissions::from_mode(0o600))
        .expect("the test owns the file");
    std::fs::rename(&temporary, dir.join(name))
        .expect("a file can be renamed within its directory");
}

fn is_config_refused(issuer: &Issuer) -> bool {
    let readiness = issuer.readiness();
    assert_eq!(
        (readiness.status, &readiness.json()["ready"]),
        (200, &json!(true)),
        "invalid files do not affect readiness"
    );
    readiness.json()["configuration"]["refused"] == true
}

#[track_caller]
fn wait_for_config_refused(issuer: &Issuer, refused: bool) {
    until(&format!("readiness reports refused: {refused}"), || {
        is_config_refused(issuer) == refused
    });
}

/// Changes the configuration, sends SIGHUP and waits for the reload.
fn reload(issuer: &Issuer, change: impl FnOnce(&mut Value)) {
    let reloads = || issuer.log().matches(r#""message":"reloaded""#).count();
    let before = reloads();
    issuer.edit(change);
    issuer.send_sighup();
    until("the issuer has reloaded its configuration", || {
        reloads() > before
    });
}

/// Runs `change` while certificates are requested continuously, over both reused and new
/// connections. Asserts that every request succeeds, and returns their number.
fn under_load(issuer: &Issuer, login: &ManualLogin, change: impl FnOnce()) -> usize {
    let request_count = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        // Dropping the senders stops the threads, even if `change` panics.
        let _stop_senders = [false, true].map(|use_new_connection| {
            let (stop_sender, stop_receiver) = channel::<()>();
            let request_count = &request_count;
            scope.spawn(move || {
                while stop_receiver.recv_timeout(Duration::from_millis(20))
                    == Err(RecvTimeoutError::Timeout)
                {
                    let (proof, body) = login.request(issuer).signed(&login.keys.key);
                    let new_client = use_new_connection.then(|| Http::trusting(&issuer.serving_ca));
                    let http = new_client.as_ref().unwrap_or(&issuer.http);
                    post(http, &issuer.url, Some(&proof), body).expect_issued();
                    request_count.fetch_add(1, Ordering::Relaxed);
                }
            });
            stop_sender
        });
        change();
    });
    request_count.into_inner()
}

/// The serving certificate that a new connection gets, as PEM.
fn served_certificate(issuer: &Issuer) -> String {
    let script = "openssl s_client -connect \"$0\" </dev/null 2>/dev/null | openssl x509";
    let out = Command::new("sh")
        .args(["-c", script, &format!("127.0.0.1:{}", issuer.direct_port())])
        .checked_output();
    String::from_utf8(out.stdout).expect("PEM")
}

fn is_same_pem(pem: &str, other: &str) -> bool {
    let lines = |text: &str| text.lines().map(str::to_owned).collect::<String>();
    lines(pem) == lines(other)
}

#[test]
fn reloads_serving_certificate_under_load() {
    let ca = TestCa::new("serving certificates of the test");
    let (old, new) = (ca.server(), ca.server());
    let world = World::with_setup(&DIRS, "serving", |setup| {
        replace_file(&setup.dir, "serving-ca.crt", &ca.pem());
        replace_file(&setup.dir, "serving.crt", &old.certificate);
        replace_file(&setup.dir, "serving.key", &old.key);
    });
    let issuer = &world.issuer;
    assert!(is_same_pem(&served_certificate(issuer), &old.certificate));
    let login = ManualLogin::new(&world.idp, "alice");
    let request_count = under_load(issuer, &login, || {
        // Replace the certificate first, and the key only after the issuer has seen the mismatch.
        replace_file(issuer.dir(), "serving.crt", &new.certificate);
        wait_for_config_refused(issuer, true);
        assert!(is_same_pem(&served_certificate(issuer), &old.certificate));
        replace_file(issuer.dir(), "serving.key", &new.key);
        until("the new certificate is served", || {
            is_same_pem(&served_certificate(issuer), &new.certificate)
        });
    });
    assert!(request_count > 20, "too few requests: {request_count}");
    assert_eq!(
        issuer.issued_count(),
        request_count,
        "every issued certificate was audited"
    );
    wait_for_config_refused(issuer, false);
    let bob = world.machine_without_desktop("bob");
    bob.get_credential(issuer).expect_ok();
}

fn is_signed_by(machine: &Machine, issuer: &Issuer, ca: &Path) -> bool {
    let credential = machine.get_credential(issuer).expect_ok().json();
    let certificate = credential["status"]["clientCertificateData"].as_str();
    let file = machine.dir.join("printed.crt");
    std::fs::write(&file, certificate.expect("a certificate"))
        .expect("the test directory is writable");
    let verify = Command::new(program("openssl"))
        .args(["verify", "-purpose", "sslclient", "-CAfile"])
        .args([ca, &file])
        .output();
    verify.expect("openssl runs").status.success()
}

#[test]
fn rotates_ca_without_restart() {
    let world = World::new(&DIRS, "ca-rotation");
    let (alice, bob) = (
        world.machine_without_desktop("alice"),
        world.machine_without_desktop("bob"),
    );
    assert_eq!(alice.whoami()["username"], "alice");
    let old_ca = world.dir.join("old-ca.crt");
    std::fs::copy(world.issuer.dir().join("ca.crt"), &old_ca).expect("init wrote ca.crt");
    assert!(is_signed_by(&alice, &world.issuer, &old_ca));

    // Follow the documented order: the API server trusts the new CA before the issuer signs with
    // it.
    let new_setup = IssuerSetup::init(&world.dir.join("next"), "ca-rotation", &world.idp);
    world.cluster.trust_client_ca(&new_setup.client_ca());
    let login = ManualLogin::new(&world.idp, "alice");
    under_load(&world.issuer, &login, || {
        for name in ["ca.crt", "ca.key"] {
            let text =
                std::fs::read_to_string(new_setup.dir.join(name)).expect("`init` wrote the file");
            replace_file(world.issuer.dir(), name, &text);
        }
        reload(&world.issuer, |_| {});
    });

    // Bob logs in after the rotation.
    assert_eq!(bob.whoami()["username"], "bob");
    let new_ca = new_setup.dir.join("ca.crt");
    assert!(is_signed_by(&bob, &world.issuer, &new_ca));
    assert!(!is_signed_by(&bob, &world.issuer, &old_ca));

    assert_eq!(alice.whoami()["username"], "alice");
    assert!(
        is_signed_by(&alice, &world.issuer, &old_ca),
        "Alice keeps her cached certificate"
    );

    let log = world.issuer.log();
    let start_count = log.matches(r#""message":"listening""#).count();
    assert_eq!(start_count, 1);
}

#[test]
fn invalid_config_is_reported_but_not_applied() {
    let world = World::new(&DIRS, "broken");
    let (alice, bob) = (
        world.machine_without_desktop("alice"),
        world.machine_without_desktop("bob"),
    );
    world.issuer.edit(|config| {
        config["authentication"]["jwt"][0]["claimMappings"]["groups"]["prefix"] = "new:".into();
        config["certificate"]["ttl"] = "2h".into();
    });
    wait_for_config_refused(&world.issuer, true);
    assert_eq!(
        groups(&alice.whoami()),
        ["dev", "ops", "system:authenticated"],
        "no part of the invalid configuration is applied"
    );
    until("the issuer has logged the cause", || {
        let log = world.issuer.log();
        log.contains("certificate.ttl: invalid value")
    });
    world
        .issuer
        .edit(|config| config["certificate"]["ttl"] = "10m".into());
    wait_for_config_refused(&world.issuer, false);
    assert_eq!(groups(&bob.whoami()), ["new:dev", "system:authenticated"]);
    let refusals = world.issuer.log().matches("reload failed").count();
    assert_eq!(refusals, 1, "each invalid version is logged once");
}

#[test]
fn reload_changes_providers_but_keeps_cached_keys() {
    let World {
        idp, issuer, dir, ..
    } = World::new(&DIRS, "providers");
    let other_idp = Idp::start(&dir.join("other"));
    let (alice, other_alice) = (
        ManualLogin::new(&idp, "alice"),
        ManualLogin::new(&other_idp, "alice"),
    );
    let exchange = |login: &ManualLogin| login.request(&issuer).send(&login.keys.key, &issuer);
    exchange(&alice).expect_issued();
    exchange(&other_alice).expect_refused(&Code::UnknownIdp);

    reload(&issuer, |config| {
        let providers = config["authentication"]["jwt"]
            .as_array_mut()
            .expect("a list");
        let mut new_provider = providers[0].clone();
        new_provider["issuer"]["url"] = json!(other_idp.issuer);
        new_provider["issuer"]["certificateAuthority"] = json!(other_idp.ca);
        new_provider["claimMappings"]["username"]["prefix"] = "other:".into();
        new_provider["claimMappings"]["groups"]["prefix"] = "other:".into();
        providers[0]["claimMappings"]["username"]["prefix"] = "first:".into();
        // Insert the new provider first, so that the existing provider's position changes.
        providers.insert(0, new_provider);
    });
    // The existing provider's cached keys still work while it is unreachable.
    idp.set(&json!({"fail": {"*": "reset"}}));
    assert_eq!(exchange(&alice).expect_issued()["username"], "first:alice");
    assert_eq!(
        exchange(&other_alice).expect_issued()["username"],
        "other:alice"
    );

    reload(&issuer, |config| {
        config["authentication"]["jwt"]
            .as_array_mut()
            .expect("a list")
            .remove(0);
    });
    exchange(&other_alice).expect_refused(&Code::UnknownIdp);
    exchange(&alice).expect_issued();
}

/// Computes the session marker's tag as the protocol specifies: an HMAC over length-prefixed
/// fields.
fn session_marker_tag(
    key: &str,
    issued: &Value,
    cluster_id: &str,
    marker_parts: &[&str],
) -> String {
    let key = BASE64.decode(key.trim().as_bytes()).expect("base64");
    let text = |name: &str| issued[name].as_str().expect("a string");
    let mut fields = vec![
        "gatepass/marker/v1",
        cluster_id,
        text("username"),
        text("session"),
    ];
    fields.extend(&marker_parts[3..5]);
    let mut groups: Vec<_> = issued["groups"]
        .as_array()
        .expect("a list")
        .iter()
        .collect();
    groups.sort_by_key(|group| group.as_str());
    fields.extend(groups.iter().map(|group| group.as_str().expect("a string")));
    let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, &key));
    for field in fields {
        context.update(
            &u32::try_from(field.len())
                .expect("the length fits in u32")
                .to_be_bytes(),
        );
        context.update(field.as_bytes());
    }
    BASE32_NOPAD
        .encode(&context.sign().as_ref()[..16])
        .to_lowercase()
}

fn session_marker(issued: &Value, dir: &Path) -> String {
    let file = dir.join("marked.crt");
    std::fs::write(&file, issued["certificate"].as_str().expect("PEM"))
        .expect("the directory is writable");
    let out = Command::new(program("openssl"))
        .args([
            "x509",
            "-noout",
            "-subject",
            "-nameopt",
            "sep_multiline,utf8",
            "-in",
        ])
        .arg(&file)
        .output()
        .expect("openssl runs");
    let subject = String::from_utf8(out.stdout).expect("text");
    let marker = subject
        .lines()
        .find_map(|line| line.trim().strip_prefix("O=gatepass:"));
    format!("gatepass:{}", marker.expect("a marker"))
}

#[test]
fn rotates_marker_key_as_documented() {
    let World {
        idp, issuer, dir, ..
    } = World::new(&DIRS, "marker");
    let login = ManualLogin::new(&idp, "alice");
    let old_key =
        std::fs::read_to_string(issuer.dir().join("marker.key")).expect("`init` wrote the file");
    let new_key = BASE64.encode(digest::digest(&digest::SHA256, old_key.as_bytes()).as_ref());
    replace_file(issuer.dir(), "marker-2.key", &new_key);
    let is_signed_with = |key: &str| {
        let response = login.request(&issuer).send(&login.keys.key, &issuer);
        let issued = response.expect_issued();
        let marker = session_marker(issued, &dir);
        let parts: Vec<_> = marker.split(':').collect();
        assert_eq!(parts.len(), 6, "{marker}");
        parts[5] == session_marker_tag(key, issued, &issuer.cluster_id, &parts)
    };
    assert!(is_signed_with(&old_key));
    let set_keys = |keys: &[&str]| reload(&issuer, |config| config["marker"]["keys"] = json!(keys));
    set_keys(&["marker.key", "marker-2.key"]);
    assert!(is_signed_with(&old_key), "the second key only verifies");
    set_keys(&["marker-2.key", "marker.key"]);
    assert!(is_signed_with(&new_key), "the first key signs");
    set_keys(&["marker-2.key"]);
    assert!(is_signed_with(&new_key));
}
