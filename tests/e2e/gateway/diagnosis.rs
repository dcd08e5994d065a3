//! What `setup`, kubectl, `doctor`, `check --online` and `break-glass drill` report about real
//! proxies, and whether their advice works.

use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use harness::break_glass::participant::{KeyKind, Participant};
use harness::break_glass::quorum::{OPEN_ARGS, Quorum, path_arg};
use harness::client::machine::{CommandOutput, Machine};
use harness::net::addresses::PROXY_ONLY_HOST;
use harness::net::http::free_port;
use harness::net::ingress::{IngressConfig, Mode, Product};
use harness::net::pki::TestCa;
use harness::net::proxy::Proxy;
use harness::system::panics::CheckedOutput as _;
use harness::system::paths::{binary, program};
use harness::system::process::{
    ManagedProcess, StopSignal, combined_output, until, write_atomically,
};
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::json;

use crate::clients::libraries::admin_machine;
use crate::gateway::proxies::run_setup;

static DIRS: TestDirs = TestDirs::new("diagnosis");

/// Asserts that one line has this prefix and contains all of these fragments.
#[track_caller]
fn assert_line(output: &str, prefix: &str, fragments: &[&str]) {
    let matches = |line: &str| {
        line.starts_with(prefix) && fragments.iter().all(|fragment| line.contains(fragment))
    };
    assert!(
        output.lines().any(matches),
        "no {prefix:?} with {fragments:?} in:\n{output}"
    );
}

fn check_online(world: &World) -> String {
    let mut check = Command::new(binary("gatepass-issuer"));
    check
        .args(["check", "--online", "--config"])
        .arg(world.issuer.dir().join("issuer.yaml"));
    combined_output(&check.checked_output())
}

/// Gives a user this many groups with names as long as Entra ID's group IDs, and returns their
/// machine.
fn user_with_groups(world: &World, name: &str, count: usize) -> Machine {
    let machine = admin_machine(world, name);
    let groups: Vec<_> = (0..count).map(|number| format!("{number:036}")).collect();
    world.idp.set_user(name, &json!({"groups": groups}));
    machine
}

/// Starts mitmproxy, which creates its CA in `dir`, and returns it with its URL. It reaches the
/// issuer through `upstream`, because the issuer's host name does not resolve.
fn start_mitmproxy(dir: &Path, upstream: &Proxy, issuer_ca: &Path) -> (ManagedProcess, String) {
    let port = free_port();
    let mut command = Command::new(program("mitmdump"));
    command.args([
        "--listen-host",
        "127.0.0.1",
        "--listen-port",
        &port.to_string(),
    ]);
    command.args(["--mode", &format!("upstream:http://{}", upstream.address)]);
    command.args(["--set", &format!("confdir={}", dir.display())]);
    command.args([
        "--set",
        &format!("ssl_verify_upstream_trusted_ca={}", issuer_ca.display()),
    ]);
    let log = dir.join("mitmproxy.log");
    let mut process = ManagedProcess::spawn("mitmproxy", &command, &log, None, StopSignal::Kill);
    until("mitmproxy listens", || {
        assert!(process.exit_status().is_none(), "see {}", log.display());
        TcpStream::connect(("127.0.0.1", port)).ok()
    });
    until("mitmproxy has a CA", || {
        dir.join("mitmproxy-dhparam.pem").exists()
    });
    (process, format!("http://127.0.0.1:{port}"))
}

#[test]
#[ignore = "tools: needs mitmproxy"]
fn tls_inspection_needs_an_explicit_ca_and_bearer_tokens() {
    // Neither kubectl nor the plugin uses a proxy for localhost.
    let mut world = World::with_setup(&DIRS, "inspection", |issuer| {
        issuer.enable_gateway();
        let url = issuer.url().replace("localhost", PROXY_ONLY_HOST);
        issuer.edit(|config| config["cluster"]["url"] = url.into());
    });
    let tunnel = Proxy::start();
    let (_mitmproxy, mitmproxy_url) =
        start_mitmproxy(&world.dir, &tunnel, &world.issuer.serving_ca_file());
    let proxy_ca = world.dir.join("mitmproxy-ca-cert.pem");
    let alice = admin_machine(&world, "inspected");
    let kubectl_via = |proxy: &str, line: &str| -> CommandOutput {
        let mut kubectl = alice.command("kubectl");
        alice.run(kubectl.args(line.split(' ')).env("HTTPS_PROXY", proxy))
    };
    let via_mitmproxy = |line: &str| kubectl_via(&mitmproxy_url, line);
    let via_tunnel = |line: &str| kubectl_via(&tunnel.address, line);
    let setup = world.issuer.setup_command().replace("kubectl ", "") + " --yes --use";
    let login = format!("gatepass login {}", world.issuer.url);
    let advice = [
        "\"mitmproxy\"",
        "exempt this host",
        "proxyCertificateAuthority",
    ];

    // The plugin rejects the proxy's CA during the first `setup` and after the issuer is pinned,
    // even if the system trusts that CA.
    via_mitmproxy(&setup).expect_refused(&advice);
    assert!(!alice.dir.join("kubeconfig").exists());
    via_tunnel(&setup).expect_ok();
    via_tunnel(&login).expect_ok();
    let doctor = via_tunnel("gatepass doctor").expect_ok().stdout;
    assert_line(&doctor, "ok       gateway", &["no proxy terminates"]);
    via_mitmproxy("get pods").expect_refused(&["x509"]);
    via_mitmproxy(&login).expect_refused(&["inspect TLS", "kubectl gatepass doctor"]);
    let mut doctor = alice.command("kubectl-gatepass");
    doctor
        .arg("doctor")
        .env("HTTPS_PROXY", &mitmproxy_url)
        .env("SSL_CERT_FILE", &proxy_ca);
    assert_line(&alice.run(&mut doctor).stdout, "FAILED   issuer", &advice);

    // Once the proxy's CA is configured, TLS works but client certificates do not.
    alice.configure(|config| config["proxyCertificateAuthority"] = json!(proxy_ca));
    let bearer_token_advice = ["\"mitmproxy\"", "gateway.bearerTokens: always", "exemption"];
    let warning = via_mitmproxy(&setup).expect_ok().stderr;
    assert!(
        bearer_token_advice
            .iter()
            .all(|word| warning.contains(word)),
        "{warning}"
    );
    via_mitmproxy("get pods")
        .expect_refused(&["gateway.bearerTokens: always", "kubectl gatepass doctor"]);
    let doctor = via_mitmproxy("gatepass doctor")
        .expect_failure_report(&["FAILED   gateway"])
        .stdout;
    assert_line(&doctor, "FAILED   gateway", &bearer_token_advice);

    world
        .issuer
        .edit(|config| config["gateway"]["bearerTokens"] = "always".into());
    world.issuer.restart();
    via_mitmproxy(&login).expect_ok();
    via_mitmproxy("get pods").expect_ok();
    via_mitmproxy("create configmap inspected").expect_ok();
    via_mitmproxy("gatepass lend --read -- kubectl get configmap inspected").expect_ok();
    let doctor = via_mitmproxy("gatepass doctor").expect_ok().stdout;
    assert_line(&doctor, "ok       gateway", &["\"mitmproxy\"", "WebSocket"]);
    via_tunnel("get pods").expect_ok();
    via_mitmproxy("gatepass logout").expect_ok();

    // `setup --fleet` also adds the proxy's CA to its kubeconfig entries.
    let (fleet, kubeconfig) = (alice.dir.join("fleet.yaml"), alice.dir.join("kubeconfig"));
    let hash = setup.split(' ').find(|word| word.starts_with("sha256:"));
    let clusters =
        json!({"clusters": [{"name": "listed", "url": world.issuer.url, "caHash": hash}]});
    write_atomically(&fleet, &clusters.to_string());
    std::fs::remove_file(&kubeconfig).expect("`setup` wrote the kubeconfig");
    via_mitmproxy(&format!("gatepass setup --fleet {} --yes", fleet.display())).expect_ok();
    via_mitmproxy(&login).expect_ok();
    via_mitmproxy("get pods").expect_ok();
    via_mitmproxy(&setup).expect_ok();

    // Once the setting is removed, the next `setup` removes the proxy's CA from the kubeconfig.
    alice.configure(|config| config["proxyCertificateAuthority"] = json!(null));
    via_tunnel(&setup).expect_ok();
    via_tunnel(&login).expect_ok();
    via_mitmproxy("get pods").expect_refused(&["x509"]);
}

#[test]
fn proxy_ca_is_trusted_for_the_identity_provider() {
    let world = World::behind_gateway(&DIRS, "provider");
    let alice = world.machine_via_gateway("alice");
    // Simulate TLS inspection by configuring a different CA than the one that the identity provider
    // uses.
    let wrong_ca = alice.dir.join("expected.crt");
    write_atomically(&wrong_ca, &TestCa::new("expected").pem());
    alice.configure(|config| {
        config["identityProviders"][0]["certificateAuthority"] = json!(wrong_ca)
    });
    let whoami = alice.kubectl(&["auth", "whoami"]);
    whoami.expect_refused(&["proxyCertificateAuthority"]);
    alice.configure(|config| config["proxyCertificateAuthority"] = json!(world.idp.ca_file));
    alice.gatepass(&["login"]).expect_ok();
    let doctor = alice.gatepass(&["doctor"]).expect_ok().stdout;
    assert_line(&doctor, "ok       gateway", &["no proxy terminates"]);
    assert_line(&check_online(&world), "ok       proxy", &["passes through"]);
    let logout = alice.gatepass(&["logout"]).expect_ok().stderr;
    assert!(logout.contains("refresh token was revoked"), "{logout}");
}

#[test]
#[ignore = "tools: needs nginx"]
fn diagnoses_misconfigured_nginx() {
    let mut nginx = IngressConfig::new(Product::Nginx, Mode::Terminate);
    nginx.upgrades = false;
    let (mut world, _nginx) = World::behind_ingress(&DIRS, "nginx", nginx);
    let (limit_advice, upgrade_advice) = (
        ["header limit", "large_client_header_buffers"],
        ["upgrades", "proxy_set_header"],
    );
    let report = check_online(&world);
    assert_line(&report, "ok       proxy", &["terminated", "Break-glass"]);
    assert_line(
        &report,
        "WARNING  proxy",
        &[limit_advice[0], limit_advice[1], "about 130 groups"],
    );
    assert_line(&report, "FAILED   proxy", &upgrade_advice);

    // The estimate of 130 groups is close: 125 groups fit. HTTP/2 compresses headers, so kubectl
    // fails only well above the limit.
    let alice = user_with_groups(&world, "few-groups", 125);
    run_setup(&alice, &world.issuer.setup_command());
    let doctor = alice
        .gatepass(&["doctor"])
        .expect_failure_report(&["FAILED   gateway"])
        .stdout;
    assert_line(&doctor, "FAILED   gateway", &upgrade_advice);
    assert!(!doctor.contains(limit_advice[0]), "{doctor}");
    let bob = user_with_groups(&world, "many-groups", 250);
    let setup = world.issuer.setup_command() + " --yes --use";
    let setup: Vec<_> = setup.split(' ').skip(1).collect();
    assert!(
        bob.kubectl(&setup)
            .expect_ok()
            .stderr
            .contains(upgrade_advice[1])
    );
    bob.kubectl(&["auth", "whoami"])
        .expect_refused(&limit_advice);
    assert_line(
        &bob.gatepass(&["doctor"]).stdout,
        "FAILED   gateway",
        &limit_advice,
    );

    let carol = admin_machine(&world, "operator");
    run_setup(&carol, &world.issuer.setup_command());
    let account =
        json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "no-upgrade"}});
    world.cluster.apply(&account);
    let spec = json!({
        "serviceAccountName": "no-upgrade",
        "containers": [{"name": "main", "image": "busybox:1"}],
    });
    world.cluster.apply(&json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "no-upgrade"},
        "spec": spec,
    }));
    let exec = carol.kubectl(&["exec", "no-upgrade", "--", "true"]);
    world.cluster.admin_ok(&["delete", "pod", "no-upgrade"]);
    exec.expect_refused(&["removed the Upgrade header", "kubectl gatepass doctor"]);

    let quorum = Quorum::create_by_holder(
        Participant::on_machine(carol, "alice", KeyKind::X25519),
        vec![Participant::new(&world.dir, "bob", KeyKind::X25519)],
        &[],
    );
    world.issuer.trust_kits(&json!([{"kit": quorum.file}]));
    let drill = quorum.run_ceremony(&["drill"]);
    drill.expect_refused(&["break-glass needs TLS passthrough"]);

    // Remove 127.0.0.1 from the trusted proxies, so that a break-glass client can bypass the proxy
    // and connect to the issuer's own port.
    world.issuer.edit(|config| {
        config["listen"]["terminatingProxy"]["trustedProxies"] = json!(["192.0.2.1"])
    });
    world.issuer.restart();
    assert_line(&check_online(&world), "WARNING  proxy", &["trustedProxies"]);
    let (server, ca) = (
        world.issuer.direct_url(),
        path_arg(&world.issuer.dir().join("backend-ca.crt")),
    );
    let holder = |name| Participant::new(&world.dir.join("second-path"), name, KeyKind::X25519);
    let args = [
        "--cluster",
        "second",
        "--issuer",
        &world.issuer.url,
        "--server",
        &server,
        "--server-ca",
        &ca,
    ];
    let quorum = Quorum::create_by_holder(holder("alice"), vec![holder("bob")], &args);
    world.issuer.trust_kits(&json!([{"kit": quorum.file}]));
    quorum.run_ceremony(&OPEN_ARGS).expect_ok();
    let responder = quorum.participant("alice");
    let kubeconfig = responder.file("break-glass.kubeconfig");
    write_atomically(
        &kubeconfig,
        &responder
            .run(&["verify", "--kubeconfig"])
            .expect_ok()
            .stdout,
    );
    responder.kubectl_in_emergency_session(&[
        "--kubeconfig",
        &path_arg(&kubeconfig),
        "auth",
        "whoami",
    ]);

    // `check` fails if the configuration does not declare the proxy.
    world
        .issuer
        .edit(|config| config["listen"]["terminatingProxy"] = json!(null));
    assert_line(
        &check_online(&world),
        "FAILED   issuer",
        &["listen.terminatingProxy"],
    );
    world.issuer.edit(|config| {
        config["listen"]["tls"]["authority"] = "serving-ca.crt".into();
        config["gateway"]["bearerTokens"] = "off".into();
    });
    assert_line(
        &check_online(&world),
        "FAILED   proxy",
        &["\"public CA\"", "gateway.bearerTokens: always"],
    );
}

#[test]
#[ignore = "tools: needs nginx, HAProxy and Traefik"]
fn checks_pass_behind_working_proxies() {
    for (name, product, extra, token_size_message) in [
        (
            "buffers",
            Product::Nginx,
            "large_client_header_buffers 4 80k;",
            "any size",
        ),
        ("haproxy", Product::Haproxy, "", "header limit"),
        ("traefik", Product::Traefik, "", "any size"),
    ] {
        let proxy = IngressConfig {
            extra,
            ..IngressConfig::new(product, Mode::Terminate)
        };
        let (world, _proxy) = World::behind_ingress(&DIRS, name, proxy);
        let report = check_online(&world);
        assert_line(&report, "ok       proxy", &[token_size_message]);
        let mut lines = report.lines().filter(|line| line.contains(" proxy: "));
        assert!(lines.all(|line| line.starts_with("ok")), "{report}");
        let user = user_with_groups(&world, name, 200);
        run_setup(&user, &world.issuer.setup_command());
        assert_line(
            &user.gatepass(&["doctor"]).expect_ok().stdout,
            "ok       gateway",
            &[],
        );
    }
}
