//! OpenTofu with Terraform's Kubernetes provider.

use std::process::Command;

use harness::client::machine::Machine;
use harness::system::paths::opentofu;
use harness::system::process::write_atomically;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

use super::tools::assert_works;

static DIRS: TestDirs = TestDirs::new("terraform");

fn grant_admin(world: &World, group: &str) {
    let binding =
        format!("create clusterrolebinding {group} --clusterrole=cluster-admin --group={group}");
    world
        .cluster
        .admin_ok(&binding.split(' ').collect::<Vec<_>>());
}

/// Starts a gateway that offers the role `terraform`, and logs in Alice as a member of `group`.
fn gateway_and_member(group: &'static str) -> (World, Machine) {
    let world = World::with_setup(&DIRS, group, |setup| {
        setup.enable_gateway();
        let role = json!({"role": "terraform", "for": [group], "login": {"maxAge": "off"}});
        setup.edit(|config| config["sudo"] = json!([role]));
    });
    world.idp.set_user("alice", &json!({"groups": [group]}));

    let alice = world.machine_via_gateway("alice");
    alice.whoami();
    (world, alice)
}

/// Initializes a configuration that lists the namespaces, and returns the command that plans it
/// under `wrapper`.
fn plan(machine: &Machine, provider: &Value, wrapper: &str) -> Command {
    let source = "registry.terraform.io/hashicorp/kubernetes";
    let configuration = json!({
        "terraform": {"required_providers": {"kubernetes": {"source": source}}},
        "provider": {"kubernetes": provider},
        "data": {"kubernetes_all_namespaces": {"all": {}}},
        "output": {"namespaces": {"value": "${data.kubernetes_all_namespaces.all.namespaces}"}},
    });
    write_atomically(
        &machine.dir.join("main.tf.json"),
        &configuration.to_string(),
    );

    let tofu = |wrapper: &str, args: &[&str]| {
        let mut command = machine.command("env");
        command
            .current_dir(&machine.dir)
            .args(wrapper.split_whitespace())
            .arg(opentofu().join("bin/tofu"))
            .args(args);
        command
    };
    let plugins = format!("-plugin-dir={}/plugins", opentofu().display());
    machine.run(&mut tofu("", &["init", &plugins])).expect_ok();
    tofu(wrapper, &["plan", "-no-color"])
}

/// Terraform does not tell the plugin which server it connects to.
#[test]
#[ignore = "extended: needs OpenTofu"]
fn exec_block_works_at_gateway_and_api_server() {
    let (world, alice) = gateway_and_member("tofu-exec");
    grant_admin(&world, "tofu-exec");

    for (host, ca) in [
        (&world.issuer.url, &world.issuer.serving_ca),
        (&world.cluster.url, &world.cluster.ca),
    ] {
        let provider = json!({"host": host, "cluster_ca_certificate": ca, "exec": {
            "api_version": "client.authentication.k8s.io/v1",
            "command": "kubectl-gatepass",
            "args": ["get-credential"],
            "env": {"GATEPASS_ISSUER": world.issuer.url},
        }});
        assert_works(&alice, &mut plan(&alice, &provider, ""), "kube-system");
    }
}

#[test]
#[ignore = "extended: needs OpenTofu"]
fn plans_with_lent_access() {
    let (world, alice) = gateway_and_member("tofu-lend");
    grant_admin(&world, "tofu-lend");
    let mut plan = plan(&alice, &json!({}), "kubectl gatepass lend --read --");
    plan.env("KUBE_CONFIG_PATH", alice.dir.join("kubeconfig"));

    let output = alice.run(&mut plan).expect_ok().stdout;

    assert!(output.contains("kube-system"), "{output}");
}

#[test]
#[ignore = "extended: needs OpenTofu"]
fn plans_with_the_role_from_sudo() {
    let (world, alice) = gateway_and_member("tofu-sudo");
    grant_admin(&world, "gatepass:sudo:terraform");
    let mut plan = plan(
        &alice,
        &json!({}),
        "kubectl gatepass sudo --reason=INC-42 --",
    );
    plan.env("KUBE_CONFIG_PATHS", alice.dir.join("kubeconfig"));

    let output = alice.run(&mut plan).expect_ok().stdout;

    assert!(output.contains("kube-system"), "{output}");
}
