//! The kubeconfig that `setup` writes works with client libraries other than client-go.

use std::fs;
use std::process::Command;
use std::time::Instant;

use harness::client::library::Library::{Node, Python};
use harness::client::machine::{CommandOutput, Machine};
use harness::net::http::Http;
use harness::system::paths::binary;
use harness::system::test_dirs::TestDirs;
use harness::system::timing::assert_no_long_delay;
use harness::world::World;
use serde_json::{Value, json};

static DIRS: TestDirs = TestDirs::new("libraries");

/// Longer than a credential's default lifetime.
const PAST_EXPIRY_SECONDS: i64 = 660;

/// The `KUBERNETES_EXEC_INFO` that Terraform sets. Terraform uses client-go, but passes no cluster
/// information.
const TERRAFORM_EXEC_INFO: &str = concat!(
    r#"{"kind":"ExecCredential","apiVersion":"client.authentication.k8s.io/v1","#,
    r#""spec":{"interactive":false}}"#,
    "\n"
);

/// Starts a gateway with a fake clock and this `bearerTokens` setting.
fn start_gateway(name: &'static str, bearer_tokens: &str) -> World {
    let mut world = World::with_clock(&DIRS, name, 0);
    let section = json!({"bearerTokens": bearer_tokens});
    world.issuer.edit(|config| config["gateway"] = section);
    world.issuer.restart();
    world
}

fn set_clock(world: &mut World, seconds: i64) {
    world
        .clock
        .as_ref()
        .expect("the test has a fake clock")
        .set(seconds);
    // Restart the issuer, because after a clock jump it refuses requests until it has refreshed its
    // revocation list.
    world.issuer.restart();
}

/// The machine of a cluster administrator, without a kubeconfig. All tests share the API server, so
/// `name` must be unique.
pub(crate) fn admin_machine(world: &World, name: &str) -> Machine {
    let binding =
        format!("create clusterrolebinding {name} --clusterrole=cluster-admin --user={name}");
    world
        .cluster
        .admin_ok(&binding.split(' ').collect::<Vec<_>>());
    world.idp.set_user(name, &json!({}));
    let user = world.machine_without_desktop(name);
    fs::remove_file(user.dir.join("kubeconfig")).expect("the harness wrote a kubeconfig");
    user
}

/// Runs `setup`, and logs in with kubectl.
pub(crate) fn set_up(user: &Machine, issuer: &str) {
    user.gatepass(&["setup", issuer, "--yes", "--use"])
        .expect_ok();
    user.whoami();
}

fn logged_in_admin(world: &World, name: &str) -> Machine {
    let user = admin_machine(world, name);
    set_up(&user, &world.issuer.url);
    user
}

/// The exec plugin command that `setup` writes to the kubeconfig for a gateway.
fn get_credential_command(world: &World, user: &Machine) -> Command {
    let mut command = user.command("kubectl-gatepass");
    command.args(["get-credential", "--issuer", &world.issuer.url, "--gateway"]);
    command
}

fn credential_status(output: CommandOutput) -> Value {
    output.expect_ok().json()["status"].take()
}

#[test]
fn library_certificate_works_without_token() {
    let mut world = start_gateway("certificate", "off");
    let user = logged_in_admin(&world, "library-certificate");
    // The first credential has less than half of its lifetime left. kubectl would still use it, but
    // a library gets a new one.
    set_clock(&mut world, 330);
    let credential = credential_status(user.run(&mut get_credential_command(&world, &user)));
    assert_eq!(world.issuer.issued_count(), 2);
    assert_eq!(credential["token"], Value::Null);

    let [certificate, key] = ["clientCertificateData", "clientKeyData"]
        .map(|name| credential[name].as_str().expect("PEM"));
    // The library's certificate outlasts the first credential.
    set_clock(&mut world, PAST_EXPIRY_SECONDS);
    let http = Http::with_client_cert(&world.issuer.serving_ca, certificate, key);
    assert!(http.responds_ok(&format!("{}/api", world.issuer.url)));
}

#[test]
fn terraform_keeps_its_certificate_across_renewals() {
    let mut world = start_gateway("terraform", "whenNeeded");
    let user = logged_in_admin(&world, "library-terraform");
    let mut command = get_credential_command(&world, &user);
    command.env("KUBERNETES_EXEC_INFO", TERRAFORM_EXEC_INFO);
    let first = credential_status(user.run(&mut command));
    set_clock(&mut world, PAST_EXPIRY_SECONDS);
    let second = credential_status(user.run(&mut command));
    assert!(first["clientCertificateData"].is_string());
    assert_eq!(
        first["clientCertificateData"],
        second["clientCertificateData"]
    );
    assert_ne!(first["token"], second["token"]);
}

#[test]
fn a_bearer_token_goes_only_to_the_gateway() {
    let world = start_gateway("always", "always");
    let user = logged_in_admin(&world, "library-always");
    let credential_for = |server: &str| {
        let exec_info = TERRAFORM_EXEC_INFO.replace(
            "\"interactive\":false",
            &format!("\"cluster\":{}", json!({"server": server})),
        );
        credential_status(
            user.run(get_credential_command(&world, &user).env("KUBERNETES_EXEC_INFO", exec_info)),
        )
    };

    let credential = credential_for(&world.issuer.url);
    assert!(credential["token"].is_string() && credential["clientKeyData"].is_null());

    assert_eq!(credential_for(&world.cluster.url)["token"], Value::Null);
}

#[test]
fn a_login_writes_nothing_to_a_merged_stderr() {
    let mut world = start_gateway("stderr", "off");
    let user = world.machine_without_desktop("alice");
    user.configure(|config| config["browserWithoutTerminal"] = true.into());
    let mut shell = user.command("sh");
    shell.args(["-c", "kubectl-gatepass get-credential 2>&1"]);
    credential_status(user.run(shell.env("GATEPASS_ISSUER", &world.issuer.url)));
    assert_eq!(user.opened_urls().len(), 1);

    set_clock(&mut world, PAST_EXPIRY_SECONDS);
    let renewal = user
        .run(&mut get_credential_command(&world, &user))
        .expect_ok();
    assert_eq!(
        (renewal.stderr.as_str(), world.issuer.issued_count()),
        ("", 2)
    );
}

#[test]
fn arguments_do_not_make_an_issuer_trusted() {
    let world = World::behind_gateway(&DIRS, "untrusted");
    let user = Machine::without_desktop(&world.dir.join("alice"), "alice", &world.idp, None);
    user.configure(|config| config["browserWithoutTerminal"] = true.into());
    let mut command = get_credential_command(&world, &user);
    command
        .arg("--issuer-ca")
        .arg(world.issuer.serving_ca_file());
    user.run(&mut command)
        .expect_refused(&["is not trusted on this machine"]);
    assert_eq!(world.issuer.connections(), 0);
}

/// Replaces the user's kubeconfig with the output of `gatepass-issuer kubeconfig`.
pub(crate) fn install_issuer_kubeconfig(world: &World, user: &Machine) {
    let mut command = Command::new(binary("gatepass-issuer"));
    command
        .args(["kubeconfig", "--config"])
        .arg(world.issuer.dir().join("issuer.yaml"));
    let kubeconfig = user.run(&mut command).expect_ok().stdout;
    fs::write(user.dir.join("kubeconfig"), kubeconfig).expect("the test directory is writable");
}

#[test]
#[ignore = "tools: needs client libraries"]
fn libraries_watch_through_gateway() {
    let world = World::behind_gateway(&DIRS, "watch");
    let user = logged_in_admin(&world, "library-watch");
    for (library, name) in [(Python, "seen-by-python"), (Node, "seen-by-node")] {
        let mut process = library.start(&user);
        process.expect_list();
        process.watch();
        world.cluster.admin_ok(&["create", "configmap", name]);
        process.expect_event(name);
    }
    install_issuer_kubeconfig(&world, &user);
    Python.start(&user).expect_list();
    Node.start(&user).expect_list();
}

#[test]
#[ignore = "tools: needs client libraries"]
fn nodejs_renews_expired_certificate_but_python_does_not() {
    let mut world = start_gateway("expiry", "off");
    let user = logged_in_admin(&world, "library-expiry");
    let (mut python, mut node) = (Python.start(&user), Node.start(&user));
    python.expect_list();
    node.expect_list();
    set_clock(&mut world, PAST_EXPIRY_SECONDS);
    node.expect_list();
    let output = python.run("list");
    assert!(
        output.contains("(401)") && output.contains("certificate has expired"),
        "{output}"
    );
}

#[test]
#[ignore = "tools: needs client libraries"]
fn python_renews_bearer_token() {
    let mut world = start_gateway("bearer", "whenNeeded");
    let user = logged_in_admin(&world, "library-bearer");
    let mut python = Python.start(&user);
    for renewals in 0..3 {
        set_clock(&mut world, renewals * PAST_EXPIRY_SECONDS);
        python.expect_list();
    }
    assert_eq!(
        (world.issuer.issued_count(), user.opened_urls().len()),
        (3, 1)
    );
}

#[test]
#[ignore = "tools: needs client libraries"]
fn revocation_closes_python_watch() {
    for (mode, name) in [
        ("off", "revoked-certificate"),
        ("whenNeeded", "revoked-bearer"),
    ] {
        let world = start_gateway(name, mode);
        let user = logged_in_admin(&world, name);
        let mut python = Python.start(&user);
        python.watch();
        world.cluster.admin_ok(&["create", "configmap", name]);
        python.expect_event(name);

        world
            .cluster
            .revoke(name, &json!({"target": {"user": name}}));
        let revoked_at = Instant::now();
        let output = python.finish();
        assert_no_long_delay("the watch is closed", revoked_at.elapsed());
        assert!(
            output.contains("failed:") && output.contains("access was revoked"),
            "{output}"
        );
        let output = python.run("list");
        assert!(output.contains("access was revoked"), "{output}");
    }
}

#[test]
#[ignore = "tools: needs client libraries"]
fn libraries_work_in_direct_mode() {
    let world = World::with_setup(&DIRS, "direct", |setup| {
        setup.advertise_cluster(DIRS.shared_cluster())
    });
    let user = logged_in_admin(&world, "library-direct");
    Python.start(&user).expect_list();
    Node.start(&user).expect_list();
}

#[test]
#[ignore = "tools: needs client libraries"]
fn nodejs_works_under_lend() {
    let world = World::behind_gateway(&DIRS, "lend");
    let user = logged_in_admin(&world, "library-lend");
    let lend = ["kubectl-gatepass", "lend", "--read", "--"];
    Node.start_under(&user, &lend).expect_list();
}
