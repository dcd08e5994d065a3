//! What a user is told while the issuer replaces its serving CA.

use std::fs;
use std::process::Command;

use harness::client::machine::Machine;
use harness::system::panics::CheckedOutput as _;
use harness::system::paths::binary;
use harness::system::process::write_atomically;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

use crate::assertions::assert_contains;

static DIRS: TestDirs = TestDirs::new("ca-change");

const SETUP_ADVICE: &str = "ask your platform team for the current setup command";

/// A gateway that signs its own certificate with the CA in `old`, and a user who has pinned it.
fn start(name: &'static str) -> (World, Machine) {
    let mut world = World::with_setup(&DIRS, name, |setup| {
        setup.enable_gateway();
        for keys in ["old", "new"] {
            let mut init = Command::new(binary("gatepass-issuer"));
            init.args(["init", "--dir"]).arg(setup.dir.join(keys));
            assert!(init.checked_output().status.success());
        }
    });
    publish(&mut world, &["old"]);

    let alice = Machine::without_desktop(&world.dir.join("alice"), "alice", &world.idp, None);
    alice
        .gatepass(&arguments(&setup_command(&world)))
        .expect_ok();
    alice.whoami();
    (world, alice)
}

/// Makes the issuer publish these CAs, and sign with the first.
fn publish(world: &mut World, cas: &[&str]) {
    let dir = world.issuer.dir();
    let read = |ca: &&str| fs::read_to_string(dir.join(ca).join("serving-ca.crt"));
    let bundle: Result<String, _> = cas.iter().map(read).collect();
    write_atomically(
        &dir.join("serving-ca.crt"),
        &bundle.expect("init wrote the CAs"),
    );

    let tls = json!({"authority": "serving-ca.crt", "key": format!("{}/serving-ca.key", cas[0])});
    world.issuer.edit(|config| config["listen"]["tls"] = tls);
    world.issuer.restart();
}

fn setup_command(world: &World) -> String {
    world.issuer.setup_command() + " --yes --use"
}

fn arguments(command: &str) -> Vec<&str> {
    command.split(' ').skip(2).collect()
}

fn issuer_check(report: &Value) -> &Value {
    let mut checks = report.as_array().expect("a list").iter();
    let check = checks.find(|check| check["check"] == "issuer");
    check.expect("`doctor` checks the issuer")
}

#[test]
fn doctor_advises_setup_before_the_switch() {
    let (mut world, alice) = start("announced");
    let doctor = || alice.gatepass(&["doctor", "-o", "json"]).expect_ok().json();
    assert_eq!(issuer_check(&doctor())["next"], Value::Null);

    publish(&mut world, &["old", "new"]);

    let report = doctor();
    assert_eq!(issuer_check(&report)["state"], "ok");
    assert_contains(&issuer_check(&report)["next"].to_string(), SETUP_ADVICE);
    assert!(!report.to_string().contains("sha256:"), "{report}");
}

#[test]
fn missed_switch_is_not_blamed_on_a_proxy() {
    let (mut world, alice) = start("missed");
    let old_setup = setup_command(&world);

    for cas in [&["new", "old"][..], &["new"]] {
        publish(&mut world, cas);

        let doctor = alice
            .gatepass(&["doctor"])
            .expect_failure_report(&[SETUP_ADVICE]);
        let setup = alice
            .gatepass(&arguments(&old_setup))
            .expect_refused(&["ask your platform team"]);

        let messages = doctor.stdout + setup.stderr.as_str();
        for wrong_advice in ["proxyCertificateAuthority", "bearerTokens", "sha256:"] {
            assert!(!messages.contains(wrong_advice), "{messages}");
        }
    }
}
