//! The quick start's "Try it with your own cluster", run from its text by a user without root.

use std::os::unix::fs::chown;
use std::path::PathBuf;
use std::process::Command;

use harness::idp::Keycloak;
use harness::kubernetes::cluster::Cluster;
use harness::net::http::{Http, free_port};
use harness::system::paths::{asset, binary, control_plane, node_program, program};
use harness::system::process::{ManagedProcess, StopSignal, combined_output, until};
use harness::system::test_dirs::TestDirs;
use serde_json::json;
use tempfile::TempDir;

use super::manual::block_with;
use crate::issuer::init::gatepass_objects;

static DIRS: TestDirs = TestDirs::new("trial");
const NOBODY: u32 = 65534;

const CLAIM_CLUSTER: &str = "create namespace gatepass";
const INIT: &str = "init --gateway --dir ~";
const REMOVE: &str = "delete namespace gatepass";

fn step(text: &str) -> String {
    block_with("docs/quick-start.md", text)
}

/// A user whose home directory is also the repository's root. It has copies of the programs,
/// because the user may be unable to read this checkout.
struct User {
    home: TempDir,
}

impl User {
    fn administering(cluster: &Cluster) -> Self {
        let home = tempfile::tempdir_in("/tmp").expect("/tmp is writable");
        chown(&home, Some(NOBODY), Some(NOBODY)).expect("the extended tier runs as root");
        let user = Self { home };

        user.run("mkdir -p bin target/debug .kube .config/gatepass");
        user.receive(control_plane("kubectl"), "bin/kubectl");
        user.receive(cluster.admin_kubeconfig(), ".kube/config");
        for name in ["gatepass-issuer", "kubectl-gatepass"] {
            user.receive(binary(name), &format!("target/debug/{name}"));
        }
        user
    }

    fn receive(&self, file: PathBuf, name: &str) {
        // A separate process copies the file, so that no other test's child inherits it open.
        let mut install = Command::new("install");
        install.arg(format!("--owner={NOBODY}"));
        install.arg(file).arg(self.home.path().join(name));
        assert!(install.status().expect("install runs").success());
    }

    /// Like an interactive shell, this one goes on after a failure.
    fn shell(&self, commands: &str) -> Command {
        let home = self.home.path().display();
        let mut shell = Command::new(program("setpriv"));
        shell
            .args([format!("--reuid={NOBODY}"), format!("--regid={NOBODY}")])
            .args(["--clear-groups", "env", "-i", &format!("HOME={home}")])
            .arg(format!("PATH={home}/bin:/usr/bin:/bin"))
            .args(["bash", "-c", commands])
            .current_dir(&self.home);
        shell
    }

    #[track_caller]
    fn expect(&self, succeeds: bool, commands: &str) -> String {
        let output = self.shell(commands).output().expect("bash runs");
        let text = combined_output(&output);
        assert_eq!(output.status.success(), succeeds, "{commands}\n{text}");
        text
    }

    #[track_caller]
    fn run(&self, commands: &str) -> String {
        self.expect(true, commands)
    }

    #[track_caller]
    fn is_refused(&self, commands: &str) -> String {
        self.expect(false, commands)
    }

    fn install_browser(&self, keycloak: &Keycloak) {
        self.receive(asset("idp/browser-http.py"), "bin/browser");
        self.receive(keycloak.ca_file.clone(), "idp-ca.crt");

        let ca = self.home.path().join("idp-ca.crt");
        let settings = json!({"browserCommand": ["browser", "--ca", ca]});
        self.run(&format!("echo '{settings}' >.config/gatepass/config.yaml"));
    }

    /// Runs the step that starts the issuer, with a free port for its health checks.
    fn start_issuer(&self) -> ManagedProcess {
        let health = format!("127.0.0.1:{}", free_port());
        self.run(&format!(
            "sed -i s/127.0.0.1:8081/{health}/ gatepass-trial/issuer/issuer.yaml"
        ));

        let serve = self.shell(&format!("exec {}", step("serve --config ~")));
        let log = DIRS.dir("issuer").join("issuer.log");
        let issuer = ManagedProcess::spawn("the issuer", &serve, &log, None, StopSignal::Term);
        until("the issuer is ready", || {
            let url = format!("http://{health}/readyz");
            Http::plain().responds_ok(&url).then_some(())
        });
        issuer
    }
}

/// Starts the controllers that fill the role `view` and finish the deletion of a namespace.
fn start_controllers(cluster: &Cluster) -> ManagedProcess {
    let mut command = Command::new(node_program("kube-controller-manager"));
    command
        .args(["--secure-port=0", "--leader-elect=false"])
        .arg("--controllers=clusterrole-aggregation,namespace")
        .arg("--kubeconfig")
        .arg(cluster.admin_kubeconfig());
    let log = DIRS.dir("controllers").join("controllers.log");
    let process = ManagedProcess::spawn("controllers", &command, &log, None, StopSignal::Kill);

    until("the role `view` has its rules", || {
        let role = cluster.admin_ok(&["get", "clusterrole", "view", "-o", "yaml"]);
        role.contains("pods").then_some(())
    });
    process
}

#[test]
#[ignore = "extended: needs Keycloak, the controller manager and root"]
fn trial_logs_in_and_removes_itself() {
    let dir = DIRS.dir("login");
    let cluster = Cluster::start(&dir.join("cluster"));
    let _controllers = start_controllers(&cluster);
    let keycloak = Keycloak::start(&dir.join("idp"), &["alice"]);
    let alice = User::administering(&cluster);
    alice.install_browser(&keycloak);
    let port = free_port().to_string();

    alice.run(&step(CLAIM_CLUSTER));
    let init = step(INIT).replace("https://idp.example.com", &keycloak.issuer);
    let next_steps = alice.run(&format!(
        "{init} --idp-ca idp-ca.crt --listen 127.0.0.1:{port}"
    ));
    let mut issuer = alice.start_issuer();

    let setup = next_steps.lines().last().expect("the setup command");
    let second_terminal = [
        "set -eo pipefail",
        &step("export KUBECONFIG"),
        &format!("{setup} --yes"),
        &step("openssl x509"),
        &step("gatepass logout"),
    ];
    let commands = second_terminal.join("\n");
    let output = alice.run(&commands.replace("localhost:8443", &format!("localhost:{port}")));
    for expected in [
        "No resources found",
        "[dev system:authenticated]",
        "CN = alice, O = dev, O = gatepass:session:",
        "the session is revoked",
    ] {
        assert!(output.contains(expected), "{expected}: {output}");
    }

    issuer.stop();
    alice.run(&step(REMOVE));
    until("the cluster has none of the trial's objects", || {
        gatepass_objects(&cluster).is_empty().then_some(())
    });
    assert!(!alice.home.path().join("gatepass-trial").exists());
}

#[test]
#[ignore = "extended: needs root"]
fn trial_leaves_an_installation_alone() {
    let dir = DIRS.dir("installation");
    let production = Cluster::start(&dir.join("production"));
    production.issuer_kubeconfig();
    let installed = gatepass_objects(&production);
    let alice = User::administering(&production);

    // The user goes on although the first step stops.
    assert!(alice.is_refused(&step(CLAIM_CLUSTER)).contains("Stop"));
    alice.is_refused(&step(INIT));
    alice.is_refused(&step(REMOVE));

    // Another cluster takes the address of the trial's cluster.
    let test_cluster = Cluster::start(&dir.join("test"));
    let saved_kubeconfig = "gatepass-trial/admin.kubeconfig";
    alice.receive(test_cluster.admin_kubeconfig(), ".kube/config");
    alice.run(&step(CLAIM_CLUSTER));
    alice.run(&step(INIT));
    alice.receive(production.admin_kubeconfig(), saved_kubeconfig);
    alice.is_refused(&step(REMOVE));

    // The current context changes, and the chart is installed beside the trial.
    alice.receive(test_cluster.admin_kubeconfig(), saved_kubeconfig);
    alice.receive(production.admin_kubeconfig(), ".kube/config");
    test_cluster.apply(&json!({
        "apiVersion": "v1", "kind": "Secret",
        "metadata": {"name": "gatepass-keys", "labels": {"app.kubernetes.io/name": "gatepass"}},
    }));
    alice.is_refused(&step(REMOVE));
    assert_eq!(gatepass_objects(&test_cluster), installed);

    test_cluster.admin_ok(&["delete", "secret", "gatepass-keys"]);
    alice.run(&step(REMOVE));
    assert_eq!(gatepass_objects(&test_cluster), ["namespace/gatepass"]);

    assert_eq!(gatepass_objects(&production), installed);
    let namespace = production.admin_ok(&["get", "namespace", "gatepass"]);
    assert!(namespace.contains("Active"), "{namespace}");
}
