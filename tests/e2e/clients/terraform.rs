//! OpenTofu with Terraform's Kubernetes provider, and kubectl with the same kubeconfig.

use std::fs;
use std::path::Path;
use std::process::Command;

use harness::client::machine::{CommandOutput, Machine};
use harness::system::paths::{opentofu, terraform_providers};
use harness::system::process::write_atomically;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

use super::tools::assert_works;

static DIRS: TestDirs = TestDirs::new("terraform");

const LEND: &str = "kubectl gatepass lend --read --";
const SUDO: &str = "kubectl gatepass sudo --reason=INC-42 --";

/// Tests share the cluster, so each binding has a name of its own.
fn grant_admin(world: &World, group: &str) {
    let name = world
        .dir
        .file_name()
        .expect("the test has a name")
        .display();
    let binding =
        format!("create clusterrolebinding {name} --clusterrole=cluster-admin --group={group}");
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

/// A [`plan`] for each version of the provider, because they merge kubeconfigs differently.
fn plans(machine: &Machine, provider: &Value, wrapper: &str) -> [Command; 2] {
    terraform_providers().map(|plugins| plan(machine, &plugins, provider, wrapper))
}

/// Asserts that each plan works with the user's kubeconfig in `variable`.
fn assert_plans(machine: &Machine, provider: &Value, wrapper: &str, variable: &str) {
    for mut plan in plans(machine, provider, wrapper) {
        plan.env(variable, machine.dir.join("kubeconfig"));

        let output = machine.run(&mut plan).expect_ok().stdout;

        assert!(output.contains("kube-system"), "{output}");
    }
}

/// Initializes a configuration that lists the namespaces, and returns the command that plans it
/// under `wrapper`.
fn plan(machine: &Machine, plugins: &Path, provider: &Value, wrapper: &str) -> Command {
    let project = tempfile::tempdir_in(&machine.dir)
        .expect("the test directory is writable")
        .keep();
    let source = "registry.terraform.io/hashicorp/kubernetes";
    let configuration = json!({
        "terraform": {"required_providers": {"kubernetes": {"source": source}}},
        "provider": {"kubernetes": provider},
        "data": {"kubernetes_all_namespaces": {"all": {}}},
        "output": {"namespaces": {"value": "${data.kubernetes_all_namespaces.all.namespaces}"}},
    });
    write_atomically(&project.join("main.tf.json"), &configuration.to_string());

    let tofu = |wrapper: &str, args: &[&str]| {
        let mut command = machine.command("env");
        command
            .current_dir(&project)
            .args(wrapper.split_whitespace())
            .arg(opentofu().join("bin/tofu"))
            .args(args);
        command
    };
    let plugins = format!("-plugin-dir={}", plugins.display());
    machine.run(&mut tofu("", &["init", &plugins])).expect_ok();
    tofu(wrapper, &["plan", "-no-color"])
}

/// Runs a script under `sudo`, with `KUBE_CONFIG_PATH` set. `$OWN` is the user's own kubeconfig.
fn under_sudo(machine: &Machine, script: &str) -> CommandOutput {
    let kubeconfig = machine.dir.join("kubeconfig");
    let mut command = machine.command("env");
    command
        .args(SUDO.split(' '))
        .args(["sh", "-ec", script])
        .env("KUBE_CONFIG_PATH", &kubeconfig)
        .env("OWN", &kubeconfig);

    machine.run(&mut command)
}

/// Terraform does not tell the plugin which server it connects to.
#[test]
#[ignore = "tools: needs OpenTofu"]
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
        for mut plan in plans(&alice, &provider, "") {
            assert_works(&alice, &mut plan, "kube-system");
        }
    }
}

#[test]
#[ignore = "tools: needs OpenTofu"]
fn plans_with_lent_access() {
    let (world, alice) = gateway_and_member("tofu-lend");
    grant_admin(&world, "tofu-lend");

    for variable in ["KUBE_CONFIG_PATH", "KUBE_CONFIG_PATHS"] {
        assert_plans(&alice, &json!({}), LEND, variable);
    }
}

#[test]
#[ignore = "tools: needs OpenTofu"]
fn lend_withholds_an_administrators_context() {
    let (world, alice) = gateway_and_member("tofu-withheld");
    let cluster = &world.cluster;
    let admin = cluster.admin_ok(&["config", "view", "--raw", "--flatten", "--output=json"]);
    let admin_file = alice.dir.join("admin");
    fs::write(&admin_file, &admin).expect("the test directory is writable");
    let admin: Value = serde_json::from_str(&admin).expect("JSON");

    let by_name = json!({"config_context": admin["current-context"]});
    let list = format!("{0}/kubeconfig:{0}/admin", alice.dir.display());
    for mut plan in plans(&alice, &by_name, LEND) {
        plan.env("KUBE_CONFIG_PATHS", &list);
        assert!(!alice.run(&mut plan).ok);
    }

    for mut plan in plans(&alice, &json!({}), LEND) {
        plan.env("KUBE_CONFIG_PATH", &admin_file);
        alice.run(&mut plan).expect_refused(&["lend-withholds"]);
    }
}

#[test]
#[ignore = "tools: needs OpenTofu"]
fn plans_with_the_role_from_sudo() {
    let (world, alice) = gateway_and_member("tofu-sudo");
    grant_admin(&world, "gatepass:sudo:terraform");

    assert_plans(&alice, &json!({}), SUDO, "KUBE_CONFIG_PATHS");
}

#[test]
#[ignore = "tools: needs OpenTofu"]
fn exec_block_gets_the_role_from_sudo() {
    let (world, alice) = gateway_and_member("tofu-exec-sudo");
    grant_admin(&world, "gatepass:sudo:terraform");
    let provider = json!({"host": world.issuer.url, "exec": {
        "api_version": "client.authentication.k8s.io/v1",
        "command": "kubectl-gatepass",
        "args": ["get-credential", "--issuer", world.issuer.url, "--gateway"],
    }});

    assert_plans(&alice, &provider, SUDO, "KUBE_CONFIG_PATH");
}

/// The API server stands for another cluster, and would refuse the role's token.
#[test]
#[ignore = "tools: needs OpenTofu"]
fn provider_for_another_server_keeps_its_own_token() {
    let (world, alice) = gateway_and_member("tofu-token");
    let cluster = &world.cluster;
    cluster.admin_ok(&["create", "namespace", "tofu"]);
    cluster.admin_ok(&["create", "serviceaccount", "robot", "--namespace=tofu"]);
    grant_admin(&world, "system:serviceaccounts:tofu");
    let token = cluster.admin_ok(&["create", "token", "robot", "--namespace=tofu"]);

    let provider = json!({
        "host": cluster.url,
        "cluster_ca_certificate": cluster.ca,
        "token": token.trim(),
    });

    assert_plans(&alice, &provider, SUDO, "KUBE_CONFIG_PATH");
    // Here, `lend` withholds the kubeconfig, because the variable selects another context.
    let lend = format!("KUBE_CTX=other {LEND}");
    assert_plans(&alice, &provider, &lend, "KUBE_CONFIG_PATH");
}

#[test]
fn redirected_kubeconfig_needs_no_home_or_valid_settings() {
    let (_world, alice) = gateway_and_member("tofu-sandbox");
    let script = r#"env -i PATH="$PATH" GATEPASS_VERSION=1 \
        kubectl --kubeconfig "$KUBE_CONFIG_PATH" auth whoami"#;

    let identity = under_sudo(&alice, script).expect_ok().stdout;

    assert!(identity.contains("gatepass:sudo:terraform"), "{identity}");
}

#[test]
fn lend_withholds_the_role_from_a_program_with_a_scrubbed_environment() {
    let (_world, alice) = gateway_and_member("tofu-nested");
    let script = r#"KUBECONFIG="$OWN" kubectl gatepass lend --read -- \
        env -i PATH="$PATH" kubectl --kubeconfig "$KUBE_CONFIG_PATH" auth whoami"#;

    under_sudo(&alice, script).expect_refused(&["cannot use the role from `sudo`"]);
}
