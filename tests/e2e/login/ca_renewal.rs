//! A serving CA that is renewed with its key, as cert-manager does with `rotationPolicy: Never`.

use std::fs;
use std::path::Path;

use harness::client::machine::Machine;
use harness::system::clock::unix_time;
use harness::system::process::write_atomically;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use serde_json::json;
use time::{Duration, OffsetDateTime};

use crate::assertions::assert_contains;

static DIRS: TestDirs = TestDirs::new("ca-renewal");

const WARNING: &str = "your copy of the CA certificate";

/// Writes a certificate for one year, for the key that `init` generated.
fn write_ca(dir: &Path, age: Duration) {
    let key = fs::read_to_string(dir.join("serving-ca.key")).expect("init wrote the key");
    let key = KeyPair::from_pem(&key).expect("a private key");

    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_before = OffsetDateTime::UNIX_EPOCH + Duration::seconds(unix_time()) - age;
    params.not_after = params.not_before + Duration::days(365);

    let certificate = params.self_signed(&key).expect("signing succeeds");
    write_atomically(&dir.join("serving-ca.crt"), &certificate.pem());
}

#[test]
fn warns_until_setup_has_fetched_the_renewed_certificate() {
    let mut world = World::with_setup(&DIRS, "same-key", |setup| {
        setup.enable_gateway();
        write_ca(&setup.dir, Duration::days(355));
        let tls = json!({"authority": "serving-ca.crt", "key": "serving-ca.key"});
        setup.edit(|config| config["listen"]["tls"] = tls);
    });
    let alice = Machine::without_desktop(&world.dir.join("alice"), "alice", &world.idp, None);
    let setup = world.issuer.setup_command() + " --yes";
    let setup: Vec<_> = setup.split(' ').skip(2).collect();
    alice.gatepass(&setup).expect_ok();

    write_ca(world.issuer.dir(), Duration::days(1));
    world.issuer.restart();

    assert_contains(&alice.gatepass(&["login"]).expect_ok().stderr, WARNING);
    assert_contains(&alice.gatepass(&["doctor"]).stdout, WARNING);

    let messages = alice.gatepass(&setup).expect_ok().stderr;
    assert_contains(&messages, "a new certificate for the key");
    let report = alice.gatepass(&["doctor"]).stdout;
    assert!(!report.contains(WARNING), "{report}");
    alice.whoami();
}
