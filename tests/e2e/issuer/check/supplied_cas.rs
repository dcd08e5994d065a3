//! CAs and keys that an operator has made with OpenSSL.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use harness::client::machine::Machine;
use harness::net::pki::openssl;
use harness::system::panics::CheckedOutput as _;
use harness::system::paths::binary;
use harness::system::process::{combined_output, until, write_atomically, write_secret};
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

use super::assert_line;

static DIRS: TestDirs = TestDirs::new("supplied-cas");

const SUBJECT: &str = "/DC=example/CN=Example CA";
const REPEATED_SUBJECT: &str = "/DC=com/DC=example/CN=Example CA";
const NAME_CONSTRAINTS: &str = "nameConstraints=critical,permitted;DNS:example.com";
const UPN: &str = "otherName:1.3.6.1.4.1.311.20.2.3;UTF8:@example.com";

/// A P-384 key, after a block of `EC PARAMETERS`.
fn ecparam_key() -> String {
    openssl(&["ecparam", "-name", "secp384r1", "-genkey"], "")
}

/// Writes `name.key`, and a CA for that key to `name.crt`.
fn write_ca(dir: &Path, name: &str, key: &str, subject: &str, extensions: &[&str]) {
    let key_file = dir.join(format!("{name}.key"));
    write_secret(&key_file, key);

    let key_file = key_file.display().to_string();
    let mut args = vec!["req", "-x509", "-days", "3650", "-subj", subject];
    args.extend(["-key", &key_file]);
    args.extend(extensions.iter().flat_map(|&value| ["-addext", value]));
    write_atomically(&dir.join(format!("{name}.crt")), &openssl(&args, ""));
}

/// Runs `init` for an issuer with a pod CA, and returns its directory.
fn init(name: &'static str) -> PathBuf {
    let dir = DIRS.dir(name);
    let mut command = Command::new(binary("gatepass-issuer"));
    command.args(["init", "--url=https://gatepass.example.com", "--dir"]);
    let output = command.arg(&dir).checked_output();
    assert!(output.status.success(), "{}", combined_output(&output));

    write_ca(&dir, "pods", &ecparam_key(), SUBJECT, &[]);
    edit(&dir, |config| {
        config["podCertificates"] = json!({"certificate": "pods.crt", "key": "pods.key"});
    });
    dir
}

fn edit(dir: &Path, change: impl FnOnce(&mut Value)) {
    let file = dir.join("issuer.yaml");
    let text = fs::read_to_string(&file).expect("init wrote a configuration");
    let mut config = serde_saphyr::from_str(&text).expect("the configuration is YAML");
    change(&mut config);
    write_atomically(&file, &config.to_string());
}

/// Runs `check`, asserts its exit code, and returns its output.
#[track_caller]
fn check(dir: &Path, code: i32) -> String {
    let mut command = Command::new(binary("gatepass-issuer"));
    command.args(["check", "--config"]);
    let output = command.arg(dir.join("issuer.yaml")).checked_output();
    let text = combined_output(&output);
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}

/// Starts an issuer that generates its serving certificate with this CA.
fn world_with_serving_ca(name: &'static str, key: &str, subject: &str) -> World {
    World::with_setup(&DIRS, name, |setup| {
        setup.enable_gateway();
        write_ca(&setup.dir, "serving-ca", key, subject, &[]);
        let tls = json!({"authority": "serving-ca.crt", "key": "serving-ca.key"});
        setup.edit(|config| config["listen"]["tls"] = tls);
    })
}

#[test]
fn user_logs_in_with_a_serving_key_from_ecparam() {
    let world = world_with_serving_ca("ecparam", &ecparam_key(), SUBJECT);
    let alice = Machine::without_desktop(&world.dir.join("alice"), "alice", &world.idp, None);
    let setup = world.issuer.setup_command() + " --yes";
    let setup: Vec<_> = setup.split(' ').skip(2).collect();

    alice.gatepass(&setup).expect_ok();

    assert_eq!(alice.whoami()["username"], "alice");
}

#[test]
fn every_ca_accepts_a_key_in_each_form() {
    let dir = init("forms");
    for conversion in [None, Some("ec"), Some("pkey")] {
        for name in ["ca", "serving-ca", "pods"] {
            let key = match conversion {
                Some(command) => openssl(&[command], &ecparam_key()),
                None => ecparam_key(),
            };
            write_ca(&dir, name, &key, SUBJECT, &[]);
        }

        assert_line(&check(&dir, 0), "", &["is valid"]);
    }
}

#[test]
fn only_the_serving_ca_may_have_an_rsa_key() {
    let dir = init("rsa");
    let pkcs8 = openssl(&["genpkey", "-quiet", "-algorithm", "RSA"], "");
    let pkcs1 = openssl(&["pkey", "-traditional"], &pkcs8);

    for key in [&pkcs8, &pkcs1] {
        write_ca(&dir, "serving-ca", key, SUBJECT, &[]);
        assert_line(&check(&dir, 0), "", &["is valid"]);
    }
    for (name, setting) in [("pods", "podCertificates"), ("ca", "signer")] {
        write_ca(&dir, name, &pkcs1, SUBJECT, &[]);
        assert_line(&check(&dir, 1), "", &[setting, "P-256 or P-384"]);
    }
}

#[test]
fn passphrase_is_named_for_every_key() {
    let dir = init("passphrase");
    let assert_named = |name: &str, setting: &str| {
        let file = dir.join(name);
        let plain = fs::read_to_string(&file).expect("the key exists");
        for command in ["ec", "pkey"] {
            let encrypted = openssl(&[command, "-aes256", "-passout", "pass:word"], &plain);
            write_secret(&file, &encrypted);
            assert_line(&check(&dir, 1), "", &[setting, "with a passphrase"]);
        }
        write_secret(&file, &plain);
    };

    assert_named("ca.key", "signer");
    assert_named("serving-ca.key", "listen.tls");
    assert_named("pods.key", "podCertificates");
    assert_named("webhooks.key", "webhooks.tls");

    edit(&dir, |config| {
        config["listen"]["tls"] = json!({"certificate": "serving-ca.crt", "key": "serving-ca.key"});
    });
    assert_named("serving-ca.key", "listen.tls");
}

#[test]
fn serving_ca_fails_if_clients_would_reject_its_certificate() {
    let dir = init("serving");
    edit(&dir, |config| config["gateway"] = json!({}));
    let permits_upn = format!("{NAME_CONSTRAINTS},permitted;DNS:localhost,permitted;{UPN}");
    let excludes_upn = format!("nameConstraints=critical,excluded;{UPN}");
    let only_upn = format!("subjectAltName=critical,{UPN}");
    let cases: [(&str, &[&str], &str); 12] = [
        (SUBJECT, &[&permits_upn], "such as a UPN"),
        (SUBJECT, &[&excludes_upn], "such as a UPN"),
        (SUBJECT, &[&only_upn], "critical extension 2.5.29.17"),
        (
            SUBJECT,
            &["nsCertType=critical,sslCA"],
            "critical extension",
        ),
        (
            SUBJECT,
            &["subjectKeyIdentifier=critical,hash"],
            "critical extension 2.5.29.14",
        ),
        (REPEATED_SUBJECT, &[], "repeats an attribute"),
        ("/OU=IT/OU=PKI/CN=Example CA", &[], "repeats an attribute"),
        (SUBJECT, &[NAME_CONSTRAINTS], "name constraints"),
        (SUBJECT, &["basicConstraints=CA:FALSE"], "needs CA:TRUE"),
        (SUBJECT, &["keyUsage=digitalSignature"], "keyCertSign"),
        (SUBJECT, &["extendedKeyUsage=clientAuth"], "serverAuth"),
        (
            SUBJECT,
            &["1.2.3.4=critical,ASN1:NULL"],
            "critical extension",
        ),
    ];

    for (subject, extensions, cause) in cases {
        write_ca(&dir, "serving-ca", &ecparam_key(), subject, extensions);

        let phrases = [cause, "listen.tls.certificate"];
        assert_line(&check(&dir, 1), "FAILED   listen.tls.authority", &phrases);
    }
}

#[test]
fn negative_serial_number_fails_only_with_a_gateway() {
    let dir = init("serial");
    let key = dir.join("serving-ca.key").display().to_string();
    let args = [
        "req",
        "-x509",
        "-days",
        "3650",
        "-subj",
        SUBJECT,
        "-key",
        &key,
        "-set_serial",
        "-5",
    ];
    write_atomically(&dir.join("serving-ca.crt"), &openssl(&args, ""));

    assert_line(&check(&dir, 0), "WARNING", &["negative serial number"]);

    edit(&dir, |config| config["gateway"] = json!({}));
    assert_line(&check(&dir, 1), "FAILED", &["negative serial number"]);
}

#[test]
fn serving_ca_passes_with_the_extensions_that_kubectl_accepts() {
    let dir = init("extensions");
    edit(&dir, |config| config["gateway"] = json!({}));
    let extensions = [
        "certificatePolicies=critical,1.2.3.4",
        "crlDistributionPoints=critical,URI:http://example.com/ca.crl",
        "extendedKeyUsage=critical,serverAuth",
        "inhibitAnyPolicy=critical,0",
        "keyUsage=critical,keyCertSign",
        "policyConstraints=critical,inhibitPolicyMapping:1",
        "policyMappings=critical,1.2.3.4:1.2.3.5",
        "nsCertType=sslCA",
        &format!("nameConstraints=excluded;{UPN}"),
        &format!("subjectAltName=critical,DNS:example.com,{UPN}"),
    ];

    write_ca(&dir, "serving-ca", &ecparam_key(), SUBJECT, &extensions);

    assert_line(&check(&dir, 0), "", &["is valid"]);
}

#[test]
fn serving_ca_passes_if_its_name_constraints_allow_localhost() {
    let dir = init("constraints");
    let constraints = format!("{NAME_CONSTRAINTS},permitted;DNS:localhost");

    write_ca(&dir, "serving-ca", &ecparam_key(), SUBJECT, &[&constraints]);

    assert_line(&check(&dir, 0), "", &["is valid"]);
}

#[test]
fn serving_ca_only_gets_a_warning_behind_a_terminating_proxy() {
    let dir = init("proxy");
    write_ca(&dir, "serving-ca", &ecparam_key(), REPEATED_SUBJECT, &[]);

    edit(&dir, |config| {
        config["listen"]["terminatingProxy"] = json!({"trustedProxies": ["192.0.2.1"]});
    });

    assert_line(
        &check(&dir, 0),
        "WARNING  listen.tls.authority",
        &["DC=com"],
    );
}

#[test]
fn serving_ca_only_gets_a_warning_for_its_usage_without_a_gateway() {
    let dir = init("direct-mode");
    let usage = "extendedKeyUsage=clientAuth";

    write_ca(&dir, "serving-ca", &ecparam_key(), SUBJECT, &[usage]);
    assert_line(
        &check(&dir, 0),
        "WARNING  listen.tls.authority",
        &["serverAuth"],
    );

    write_ca(
        &dir,
        "serving-ca",
        &ecparam_key(),
        SUBJECT,
        &[usage, NAME_CONSTRAINTS],
    );
    assert_line(
        &check(&dir, 1),
        "FAILED   listen.tls.authority",
        &["name constraints"],
    );
}

#[test]
fn pod_ca_fails_for_its_subject_and_gets_a_warning_for_name_constraints() {
    let dir = init("pods");

    write_ca(&dir, "pods", &ecparam_key(), REPEATED_SUBJECT, &[]);
    assert_line(&check(&dir, 1), "FAILED   podCertificates", &["subject"]);

    write_ca(&dir, "pods", &ecparam_key(), SUBJECT, &[NAME_CONSTRAINTS]);
    assert_line(
        &check(&dir, 0),
        "WARNING  podCertificates",
        &["constraints"],
    );
}

#[test]
fn issuer_logs_such_a_ca_at_a_reload_and_still_starts() {
    let key = ecparam_key();
    let mut world = world_with_serving_ca("logged", &key, SUBJECT);
    let error_count = |world: &World| world.issuer.log().matches("repeats an attribute").count();

    write_ca(
        world.issuer.dir(),
        "serving-ca",
        &key,
        REPEATED_SUBJECT,
        &[],
    );
    world.issuer.send_sighup();
    until("the issuer has logged the cause", || {
        error_count(&world) == 1
    });

    world.issuer.restart();
    until("the issuer has logged the cause again", || {
        error_count(&world) == 2
    });
    assert_eq!(world.issuer.readiness().status, 200);
}
