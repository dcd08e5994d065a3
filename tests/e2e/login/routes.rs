//! A context's tunnel or proxy is the preferred route to the issuer, but not the only one.

use harness::client::machine::{CommandOutput, Machine, kubeconfig};
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::json;

static DIRS: TestDirs = TestDirs::new("login_routes");

const CLOSED_PORT: &str = "https://127.0.0.1:1";

/// Renews as kubectl would for the first cluster, without kubectl's own request.
fn renew(machine: &Machine, world: &World) -> CommandOutput {
    let info = json!({
        "apiVersion": "client.authentication.k8s.io/v1",
        "spec": {"cluster": machine.read_kubeconfig()["clusters"][0]["cluster"]},
    });
    machine.forget_credential();

    let mut command = machine.command("kubectl-gatepass");
    command.args(["get-credential", "--issuer", &world.issuer.url]);
    machine.run(command.env("KUBERNETES_EXEC_INFO", info.to_string()))
}

#[test]
fn login_and_renewal_bypass_a_closed_tunnel_that_doctor_reports() {
    let world = World::behind_gateway(&DIRS, "closed-tunnel");
    let alice = world.machine_via_gateway("alice");
    alice.tunnel_to(CLOSED_PORT);

    alice.gatepass(&["login", "--context=here"]).expect_ok();
    renew(&alice, &world).expect_ok();

    let report = alice
        .gatepass(&["doctor"])
        .expect_failure_report(&[CLOSED_PORT])
        .stdout;
    assert!(
        report.contains(&format!("server {CLOSED_PORT}")),
        "{report}"
    );
    assert!(report.contains("own URL works"), "{report}");
}

#[test]
fn proxy_for_the_issuers_url_binds_only_its_own_context() {
    let world = World::behind_gateway(&DIRS, "closed-proxy");
    let alice = world.machine_without_desktop("alice");
    let mut entry = world.issuer.gateway_entry("proxied");
    entry["cluster"]["proxy-url"] = CLOSED_PORT.into();
    alice.write_kubeconfig(&kubeconfig(vec![entry]));

    alice.gatepass(&["login", &world.issuer.url]).expect_ok();

    renew(&alice, &world).expect_refused(&["cannot be reached"]);
    alice
        .gatepass(&["login", "--context=proxied"])
        .expect_refused(&["cannot be reached"]);

    let report = alice.gatepass(&["doctor", "-ojson"]).stdout;
    assert!(
        report.contains("through the kubeconfig's proxy-url"),
        "{report}"
    );
    assert!(!report.contains("own URL works"), "{report}");
}
