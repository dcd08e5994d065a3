//! kubectl decides what a context is, and a command needs only the parts of it that it uses.

mod flag;
mod scripts;

use std::fs;

use harness::client::machine::{CommandOutput, Machine, kubeconfig};
use harness::system::paths::control_plane;
use harness::system::process::{install_script, write_atomically};
use harness::system::terminal::Terminal;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

static DIRS: TestDirs = TestDirs::new("kubeconfigs");

const NEEDS_CONTEXT: &str = "--context is required";

/// A user who is logged in, and has the contexts `prod`, which is current, and `staging`.
fn start(name: &'static str) -> (World, Machine) {
    let world = World::behind_gateway(&DIRS, name);
    let alice = world.machine_without_desktop("alice");
    let entries = ["prod", "staging"].map(|name| world.issuer.gateway_entry(name));
    alice.write_kubeconfig(&kubeconfig(entries.into()));
    alice.whoami();
    (world, alice)
}

/// Replaces kubectl with a script, in which `$real` is kubectl itself.
fn wrap_kubectl(machine: &Machine, body: &str) {
    let real = control_plane("kubectl");
    let script = format!("#!/bin/sh\nreal='{}'\n{body}\n", real.display());
    install_script(&machine.dir.join("bin/kubectl"), &script);
}

/// Writes `../staging`, a copy of the kubeconfig in which that context is current.
fn write_staging_file(machine: &Machine) {
    let mut config = machine.read_kubeconfig();
    config["current-context"] = "staging".into();
    write_atomically(&machine.dir.join("staging"), &config.to_string());
}

/// Replaces the inline CA of `prod` with another setting.
fn replace_ca(machine: &Machine, key: &str, value: Value) {
    let mut config = machine.read_kubeconfig();
    config["clusters"][0]["cluster"]["certificate-authority-data"] = Value::Null;
    config["clusters"][0]["cluster"][key] = value;
    machine.write_kubeconfig(&config);
}

/// Prints the lent kubeconfig.
fn lend(machine: &Machine, flags: &[&str]) -> CommandOutput {
    let program = ["--", "/bin/sh", "-c", r#"/bin/cat "$KUBECONFIG""#];
    machine.gatepass(&[&["lend", "--read"], flags, &program].concat())
}

fn lent_context(machine: &Machine, flags: &[&str]) -> Value {
    lend(machine, flags).expect_ok().json()["contexts"][1]["name"].take()
}

fn assert_logs_out(machine: &Machine, flag: &str) {
    let messages = machine.gatepass(&["logout", flag]).expect_ok().stderr;
    assert!(messages.contains("revoked"), "{messages}");
}

#[test]
fn lend_uses_the_context_of_a_kubectl_script() {
    let (world, alice) = start("script");
    let mut entry = world.issuer.gateway_entry("micro");
    entry["cluster"]["certificate-authority-data"] = Value::Null;
    entry["cluster"]["certificate-authority"] = "ca.crt".into();
    write_atomically(&alice.dir.join("ca.crt"), &world.issuer.serving_ca);
    write_atomically(&alice.dir.join("own"), &kubeconfig(vec![entry]).to_string());

    wrap_kubectl(&alice, r#"exec "$real" --context=staging "$@""#);
    assert_eq!(lent_context(&alice, &[]), "staging");

    wrap_kubectl(&alice, r#"exec "$real" --kubeconfig=../own "$@""#);
    assert_eq!(lent_context(&alice, &[]), "micro");
    lend(&alice, &["--context=prod"]).expect_refused(&["no context prod"]);
    assert_logs_out(&alice, "--context=micro");
}

#[test]
fn login_chooses_the_issuer_of_a_kubectl_script() {
    let (world, alice) = start("login");
    let other = world.another_issuer("other", &world.cluster);
    alice.trust_issuer(&other);
    alice.gatepass(&["login", &other.url]).expect_ok();
    fs::rename(alice.dir.join("kubeconfig"), alice.dir.join("own")).expect("the file exists");
    alice
        .gatepass(&["login"])
        .expect_refused(&["several issuers"]);

    wrap_kubectl(&alice, r#"exec "$real" --kubeconfig=../own "$@""#);

    alice.gatepass(&["login"]).expect_ok();
}

#[test]
fn failing_kubectl_makes_commands_that_grant_access_require_a_context() {
    let (_world, alice) = start("failing");
    wrap_kubectl(&alice, "exit 1");

    lend(&alice, &[]).expect_refused(&[NEEDS_CONTEXT]);
    alice
        .gatepass(&["sudo", "--reason=INC-42", "--", "true"])
        .expect_refused(&[NEEDS_CONTEXT]);
    alice
        .gatepass(&["approve", "abcdefgh"])
        .expect_refused(&[NEEDS_CONTEXT]);
    let mut init = alice.command("kubectl-gatepass");
    init.args([
        "break-glass",
        "init",
        "--threshold=2",
        "--holder=a",
        "--holder=b",
    ]);
    Terminal::start(&init).wait_for(NEEDS_CONTEXT);

    assert_eq!(lent_context(&alice, &["--context=staging"]), "staging");
    assert_logs_out(&alice, "--context=prod");
}

#[test]
fn failing_kubectl_keeps_approve_from_choosing_between_profiles() {
    let (world, alice) = start("profiles");
    let mut config = alice.read_kubeconfig();
    let mut admin = json!({"name": "admin", "user": config["users"][0]["user"]});
    admin["user"]["exec"]["args"] = json!(["get-credential", "--profile=admin"]);
    config["users"] = json!([config["users"][0], admin]);
    config["contexts"][1]["context"]["user"] = "admin".into();
    alice.write_kubeconfig(&config);
    wrap_kubectl(&alice, "exit 1");

    alice
        .gatepass(&["approve", "--issuer", &world.issuer.url, "abcdefgh"])
        .expect_refused(&["different profiles: prod, staging"]);
}

#[test]
fn files_stand_in_for_a_slow_or_missing_kubectl() {
    let (_world, mut alice) = start("slow");

    wrap_kubectl(&alice, "exec sleep 1000");
    assert_eq!(lent_context(&alice, &["--context=staging"]), "staging");

    alice.set_env("PATH", "/nowhere");
    assert_eq!(lent_context(&alice, &[]), "prod");
}

#[test]
fn lend_does_not_wait_for_a_child_of_kubectl() {
    let (_world, alice) = start("child");
    let child = "while kill -0 $PPID; do sleep 1; done &";
    wrap_kubectl(&alice, &format!(r#"{child} exec "$real" "$@""#));

    assert_eq!(lent_context(&alice, &[]), "prod");
}

#[test]
fn yaml_means_what_it_means_to_kubectl() {
    let (_world, mut alice) = start("yaml");
    let yaml = r#"
contexts:
- name: base
  context: &base {cluster: prod, user: gatepass}
- name: merged
  context:
    user: other
    <<: *base
users:
- name: other
  user:
    username: "wrapped without
    further indentation"
"#;
    write_atomically(&alice.dir.join("first"), yaml);
    alice.set_env("KUBECONFIG", "../first:../kubeconfig");

    assert_eq!(lent_context(&alice, &["--context=merged"]), "merged");
    assert_logs_out(&alice, "--context=merged");
}

#[test]
fn logout_works_with_a_repeated_name_that_kubectl_refuses() {
    let (_world, alice) = start("repeated");
    let mut config = alice.read_kubeconfig();
    config["contexts"][1]["name"] = "prod".into();
    alice.write_kubeconfig(&config);

    lend(&alice, &[]).expect_refused(&[NEEDS_CONTEXT]);
    assert_logs_out(&alice, "--context=prod");
}

#[test]
fn commands_report_a_broken_kubeconfig() {
    let (world, alice) = start("broken");
    write_atomically(&alice.dir.join("kubeconfig"), "contexts: 1");
    let reason = "the value at `contexts` has the wrong type";

    lend(&alice, &["--context=prod"]).expect_refused(&[reason]);
    alice
        .gatepass(&["approve", "abcdefgh", "--issuer", &world.issuer.url])
        .expect_refused(&[reason]);

    let log = alice.gatepass(&["logout"]).expect_ok().stderr;
    assert!(log.contains(reason), "{log}");
}

#[test]
fn lend_accepts_an_unverified_tunnel_only_if_it_leads_to_the_issuer() {
    let (world, alice) = start("insecure");
    replace_ca(&alice, "insecure-skip-tls-verify", true.into());

    alice.tunnel_to(&format!("https://127.0.0.1:{}", world.issuer.direct_port()));
    lend(&alice, &[]).expect_ok();

    alice.tunnel_to(&world.cluster.url);
    lend(&alice, &[]).expect_refused(&["cannot be reached"]);
}

#[test]
fn missing_ca_file_stops_lend_but_not_logout() {
    let (_world, alice) = start("missing-ca");
    replace_ca(&alice, "certificate-authority", "gone.crt".into());

    lend(&alice, &["--context=prod"]).expect_refused(&["/gone.crt"]);
    lend(&alice, &["--context=staging"]).expect_ok();
    assert_logs_out(&alice, "--context=prod");
}

#[test]
fn login_and_logout_do_not_read_a_pipe() {
    let (world, alice) = start("pipe");
    let path = alice.dir.join("kubeconfig");
    fs::remove_file(&path).expect("the file exists");
    alice.run(alice.command("mkfifo").arg(&path)).expect_ok();

    for args in [["login", &world.issuer.url], ["logout", "--all"]] {
        let mut command = alice.command("timeout");
        alice
            .run(command.args(["120", "kubectl-gatepass"]).args(args))
            .expect_ok();
    }
}

#[test]
fn login_uses_the_profile_of_a_piped_kubeconfig() {
    let (_world, alice) = start("piped-profile");

    for (profile, line) in [
        (
            "first",
            "env KUBECONFIG=<(cat ../kubeconfig) kubectl-gatepass login",
        ),
        (
            "second",
            "kubectl-gatepass login --kubeconfig <(cat ../kubeconfig)",
        ),
    ] {
        let mut config = alice.read_kubeconfig();
        config["users"][0]["user"]["exec"]["args"] =
            json!(["get-credential", "--profile", profile]);
        alice.write_kubeconfig(&config);

        alice
            .run(alice.command("bash").args(["-c", line]))
            .expect_ok();

        let status = alice.gatepass(&["status", "--context=prod"]).stdout;
        assert!(status.starts_with("Logged in"), "{line}: {status}");
    }
}

#[test]
fn kubeconfig_may_be_on_standard_input() {
    let (_world, alice) = start("stdin");

    for command in ["lend --read -- true", "logout --context=prod"] {
        let line =
            format!("/bin/cat ../kubeconfig | KUBECONFIG=/dev/stdin kubectl-gatepass {command}");
        alice
            .run(alice.command("sh").args(["-c", &line]))
            .expect_ok();
    }
}
