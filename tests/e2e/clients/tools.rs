//! Clients other than kubectl, and connections through proxies and tunnels.

use std::process::Command;

use harness::client::machine::{Machine, kubeconfig};
use harness::net::addresses::PROXY_ONLY_HOST;
use harness::net::load_balancer::LoadBalancer;
use harness::net::proxy::Proxy;
use harness::system::paths::helm4;
use harness::system::terminal::Terminal;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

static DIRS: TestDirs = TestDirs::new("tools");

/// Runs a program without a terminal and then with one, each time with a new certificate.
pub(super) fn assert_works(machine: &Machine, program: &mut Command, expected: &str) {
    machine.forget_credential();
    let without_terminal = machine.run(program).expect_ok();
    assert!(
        without_terminal.stdout.contains(expected),
        "{}",
        without_terminal.stdout
    );
    machine.forget_credential();
    let output = Terminal::start(program)
        .answer_prompts(&[])
        .expect_ok()
        .output;
    assert!(output.contains(expected), "{output}");
}

#[test]
#[ignore = "tools: needs Helm"]
fn helm_authenticates() {
    let world = World::behind_gateway(&DIRS, "programs");
    world.idp.set_user("alice", &json!({"groups": ["clients"]}));
    let binding = "create clusterrolebinding clients --clusterrole=cluster-admin --group=clients";
    world
        .cluster
        .admin_ok(&binding.split(' ').collect::<Vec<_>>());
    let alice = world.machine_via_gateway("alice");
    alice.whoami();

    assert_works(
        &alice,
        alice.command("env").arg(helm4()).arg("list"),
        "NAMESPACE",
    );
}

/// Gets a new certificate with `changes` applied to the kubeconfig's cluster entry, and returns the
/// targets that the proxy saw.
fn proxy_targets(
    proxy: &Proxy,
    world: &World,
    alice: &Machine,
    variables: &[(&str, &str)],
    changes: &Value,
) -> Vec<String> {
    let mut entry = world.issuer.gateway_entry("here");
    for (key, value) in changes.as_object().expect("a JSON object") {
        entry["cluster"][key] = value.clone();
    }
    alice.write_kubeconfig(&kubeconfig(vec![entry]));
    alice.forget_credential();
    let mut kubectl = alice.command("kubectl");
    kubectl
        .args(["auth", "whoami"])
        .envs(variables.iter().copied());
    let output = alice.run(&mut kubectl).expect_ok().stdout;
    assert!(output.contains("alice"), "{output}");
    proxy.take_targets()
}

#[test]
fn reaches_issuer_by_the_same_route_as_kubectl() {
    let world = World::with_setup(&DIRS, "routes", |issuer| {
        issuer.enable_gateway();
        issuer.edit(|config| {
            config["cluster"]["url"] = json!(issuer.url().replace("localhost", PROXY_ONLY_HOST))
        });
    });
    let alice = world.machine("alice");
    alice.configure(|config| config["browserWithoutTerminal"] = Value::Null);
    let (proxy, forwarder) = (
        Proxy::start(),
        LoadBalancer::start(world.issuer.direct_port()),
    );
    let [http_proxy, socks_proxy] =
        ["http", "socks5"].map(|scheme| format!("{scheme}://{}", proxy.address));
    let expected = [world.issuer.url.replace("https://", "")];
    let no_changes = json!({});

    // The first command logs in. The identity provider is on localhost and must not be reached
    // through the kubeconfig's proxy.
    assert_eq!(
        proxy_targets(
            &proxy,
            &world,
            &alice,
            &[],
            &json!({"proxy-url": http_proxy})
        ),
        expected
    );
    assert_eq!(alice.opened_urls().len(), 1);
    assert_eq!(
        proxy_targets(
            &proxy,
            &world,
            &alice,
            &[],
            &json!({"proxy-url": socks_proxy})
        ),
        expected
    );
    assert_eq!(
        proxy_targets(
            &proxy,
            &world,
            &alice,
            &[("HTTPS_PROXY", &socks_proxy)],
            &no_changes
        ),
        expected
    );
    assert_eq!(
        proxy_targets(
            &proxy,
            &world,
            &alice,
            &[("https_proxy", &proxy.address)],
            &no_changes
        ),
        expected
    );
    let tunnel = json!({
        "server": format!("https://127.0.0.1:{}", forwarder.port),
        "tls-server-name": PROXY_ONLY_HOST,
    });
    let connections_before = forwarder.connections();
    assert_eq!(
        proxy_targets(
            &proxy,
            &world,
            &alice,
            &[("HTTPS_PROXY", &http_proxy)],
            &tunnel
        ),
        [""; 0]
    );
    assert!(
        forwarder.connections() >= connections_before + 2,
        "both the plugin and kubectl connect through the tunnel"
    );
}
