//! The chart's alerting rules, and the metrics that outages set for them.

use std::process::Command;
use std::time::Duration;

use harness::issuer::Issuer;
use harness::net::pki::TestCa;
use harness::system::clock::unix_time;
use harness::system::paths::root;
use harness::system::process::{combined_output, until, write_atomically, write_secret};
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use rcgen::{CertificateParams, KeyPair, date_time_ymd};

use super::{assert_line, check};

static DIRS: TestDirs = TestDirs::new("alerts");

/// Also asserts that the issuer stays ready, which break-glass depends on.
#[track_caller]
fn wait_for_sample(issuer: &Issuer, sample: &str) {
    until(sample, || {
        issuer.metrics().lines().any(|line| line == sample)
    });
    assert_eq!(issuer.readiness().status, 200);
}

#[test]
#[ignore = "tools: needs promtool"]
fn rules_fire_only_when_they_should() {
    let output = Command::new(root().join("target/prometheus/usr/bin/promtool"))
        .args(["test", "rules", "tests/e2e/issuer/check/alerts.yaml"])
        .current_dir(root())
        .output()
        .expect("tests/setup has installed promtool");

    assert!(output.status.success(), "{}", combined_output(&output));
}

#[test]
#[ignore = "tools: needs a minute for two probes"]
fn reports_a_lost_permission_to_impersonate_groups() {
    let world = World::behind_gateway_with(&DIRS, "impersonation", &[]);
    let replace_resource = |old: &str, new: &str| {
        let role = world
            .cluster
            .admin_ok(&["get", "clusterrole", "gatepass-issuer", "-ojson"]);
        let file = world.dir.join("role.json");
        write_atomically(&file, &role.replace(old, new));
        world
            .cluster
            .admin_ok(&["replace", "-f", &file.display().to_string()]);
    };

    replace_resource("groups", "teams");
    wait_for_sample(&world.issuer, "gatepass_impersonation_denied 1");
    let (_, output) = check(world.issuer.dir(), |_| {});
    assert_line(&output, "FAILED   gateway", &["groups"]);

    replace_resource("teams", "groups");
    wait_for_sample(&world.issuer, "gatepass_impersonation_denied 0");
}

#[test]
fn reports_a_failing_provider() {
    let mut world = World::behind_gateway(&DIRS, "provider");
    wait_for_sample(&world.issuer, "gatepass_identity_providers_failing 0");

    world.issuer.edit(|config| {
        config["authentication"]["jwt"][0]["issuer"]["url"] =
            format!("{}/gone", world.idp.issuer).into();
    });
    // A reload would refuse this provider.
    world.issuer.restart();

    wait_for_sample(&world.issuer, "gatepass_identity_providers_failing 1");
}

#[test]
fn reports_a_key_file_that_does_not_load() {
    let world = World::behind_gateway(&DIRS, "key-file");
    wait_for_sample(&world.issuer, "gatepass_configuration_refused 0");

    write_secret(&world.issuer.dir().join("marker.key"), "too short");
    world.issuer.send_sighup();

    wait_for_sample(&world.issuer, "gatepass_configuration_refused 1");
}

#[test]
fn warns_before_the_serving_certificate_expires() {
    let world = World::behind_gateway(&DIRS, "expiry");
    let issuer = &world.issuer;
    wait_for_sample(issuer, "gatepass_expiring_certificates 0");

    // By default, rcgen's certificates are valid from 1975.
    let expiry = unix_time() + 3600;
    let mut parameters = CertificateParams::default();
    parameters.not_after = date_time_ymd(1970, 1, 1) + Duration::from_secs(expiry.cast_unsigned());
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let certificate = parameters.self_signed(&key).expect("a certificate");
    write_atomically(&issuer.dir().join("serving.crt"), &certificate.pem());
    write_secret(&issuer.dir().join("serving.key"), &key.serialize_pem());
    issuer.send_sighup();

    wait_for_sample(issuer, "gatepass_expiring_certificates 1");
    wait_for_sample(
        issuer,
        &format!("gatepass_certificate_expiry_seconds {expiry}"),
    );
    let (_, output) = check(issuer.dir(), |_| {});
    assert_line(&output, "WARNING  listen.tls.certificate", &["expires at"]);
}

#[test]
fn reports_a_serving_certificate_from_another_ca() {
    let world = World::behind_gateway(&DIRS, "another-ca");
    let issuer = &world.issuer;
    wait_for_sample(issuer, "gatepass_serving_certificate_untrusted 0");

    TestCa::new("another")
        .server()
        .write(issuer.dir(), "serving");
    issuer.send_sighup();

    wait_for_sample(issuer, "gatepass_serving_certificate_untrusted 1");
    until("the issuer has logged a warning", || {
        issuer
            .log()
            .find("unable to verify the serving certificate")
    });
    let (_, output) = check(issuer.dir(), |_| {});
    assert_line(
        &output,
        "WARNING  listen.tls.certificate",
        &["UnknownIssuer"],
    );
    assert_line(
        &output,
        "FAILED   issuer",
        &["UnknownIssuer", "chain of intermediate CAs"],
    );
}

#[test]
fn warns_on_the_first_day_about_a_short_lived_ca() {
    let world = World::behind_gateway(&DIRS, "short-lived-ca");
    let dir = world.issuer.dir();

    let now = date_time_ymd(1970, 1, 1) + Duration::from_secs(unix_time().cast_unsigned());
    let mut parameters = CertificateParams::default();
    parameters.not_before = now;
    parameters.not_after = now + Duration::from_hours(90 * 24);
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let ca = parameters.self_signed(&key).expect("a certificate");
    write_atomically(&dir.join("short.crt"), &ca.pem());

    let (_, output) = check(dir, |config| {
        config["listen"]["tls"]["authority"] = "short.crt".into();
    });

    assert_line(&output, "WARNING  serving CA", &["only 90 day"]);
}
