//! The quick start's "Try it with your own cluster", run from its text by a user without root.

use std::net::TcpListener;
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::process::Command;

use harness::idp::{Idp, Keycloak, Provider};
use harness::kubernetes::cluster::Cluster;
use harness::system::example::Example;
use harness::system::panics::CheckedOutput as _;
use harness::system::paths::{asset, binary, control_plane, controller_manager, program, root};
use harness::system::process::{ManagedProcess, StopSignal, combined_output, until};
use harness::system::terminal::Terminal;
use harness::system::test_dirs::TestDirs;
use serde_json::json;
use tempfile::TempDir;

use super::manual::block_with;
use crate::issuer::init::gatepass_objects;

static DIRS: TestDirs = TestDirs::new("trial");
const NOBODY: u32 = 65534;

const START: &str = "deploy/trial start";
const REMOVE: &str = "deploy/trial remove";
const UNREACHABLE_IDP: &str = "https://localhost:1";
const ADMIN_KUBECONFIG: &str = "gatepass-trial/admin.kubeconfig";

fn step(text: &str) -> String {
    block_with("docs/trial.md", text)
}

/// Asserts that a step printed what the page shows, where Keycloak's group is `/dev`.
#[track_caller]
fn assert_shown(text: &str, output: &str) {
    let example = Example::find("docs/trial.md", text);
    example.replace("O = dev", "O = /dev").assert_output(output);
}

fn start_command(idp: &str) -> String {
    step(START).replace("https://idp.example.com", idp)
}

/// The commands for the second terminal: `export`, `setup` and `get pods`.
fn printed_commands(output: &str) -> [&str; 3] {
    let commands = output.lines().filter(|line| line.starts_with("  "));
    Vec::from_iter(commands).try_into().expect(output)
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

        user.run("mkdir -p bin deploy target/debug .kube .config/gatepass");
        user.receive(root().join("deploy/trial"), "deploy/trial");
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
        let output = self.shell(commands).checked_output();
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

    fn install_browser(&self, idp: &Provider) {
        self.receive(asset("idp/browser-http.py"), "bin/browser");
        self.receive(idp.ca_file.clone(), "idp-ca.crt");

        let ca = self.home.path().join("idp-ca.crt");
        let settings = json!({"browserCommand": ["browser", "--ca", ca]});
        self.run(&format!("echo '{settings}' >.config/gatepass/config.yaml"));
    }

    /// Leaves a trial whose check has failed, because its identity provider is unreachable.
    fn start_without_provider(&self) {
        let output = self.is_refused(&start_command(UNREACHABLE_IDP));
        assert!(output.contains("FAILED   identity provider"), "{output}");
        assert!(output.contains("--idp and --idp-ca"), "{output}");
        assert!(!output.contains("gatepass setup"), "{output}");
    }

    #[track_caller]
    fn is_stopped_by_installation(&self, commands: &str) {
        let output = self.is_refused(commands);
        assert!(output.contains("has another installation"), "{output}");
    }

    fn start_and_log_in(&self, idp: &Provider) {
        self.install_browser(idp);
        let output = self.run(&format!(
            "{} --idp-ca idp-ca.crt --client-setting 'parameters: {{prompt: consent}}'",
            start_command(&idp.issuer)
        ));

        let [export, setup, _] = printed_commands(&output);
        self.run(&format!(
            "{export} && {setup} --yes && kubectl gatepass login"
        ));
    }

    fn running_issuers(&self) -> usize {
        let arguments = format!("serve --config {}/", self.home.path().display());
        self.run("ps -e -ww -o args=").matches(&arguments).count()
    }

    fn has_trial(&self) -> bool {
        self.home.path().join("gatepass-trial").exists()
    }
}

impl Drop for User {
    /// The issuer runs in the background, and must not outlive a failed test.
    fn drop(&mut self) {
        drop(self.shell("deploy/trial remove --local").output());
    }
}

/// Starts the controllers that fill the role `view` and finish the deletion of a namespace.
fn start_controllers(cluster: &Cluster, dir: &Path) -> ManagedProcess {
    let mut command = Command::new(controller_manager());
    command
        .args(["--secure-port=0", "--leader-elect=false"])
        .arg("--controllers=clusterrole-aggregation,namespace")
        .arg("--kubeconfig")
        .arg(cluster.admin_kubeconfig());
    let log = dir.join("controllers.log");
    let process = ManagedProcess::spawn("controllers", &command, &log, None, StopSignal::Kill);

    until("the role `view` has its rules", || {
        let role = cluster.admin_ok(&["get", "clusterrole", "view", "-o", "yaml"]);
        role.contains("pods").then_some(())
    });
    process
}

#[test]
#[ignore = "tools: needs Keycloak, the controller manager and root"]
fn trial_logs_in_and_removes_itself() {
    let dir = DIRS.dir("login");
    let cluster = Cluster::start(&dir.join("cluster"));
    let _controllers = start_controllers(&cluster, &dir);
    let keycloak = Keycloak::start(&dir.join("idp"), &["alice"]);
    let alice = User::administering(&cluster);
    alice.install_browser(&keycloak);
    // If this fails, another program has the default port already.
    let _health_port = TcpListener::bind("127.0.0.1:8081");
    let with_group_path = |command: String| command.replace("--group dev", "--group /dev");
    let start = with_group_path(start_command(&keycloak.issuer)) + " --idp-ca idp-ca.crt";

    let output = alice.is_refused(&start.replace("--client-id gatepass", "--client-id gatepas"));
    assert!(output.contains("FAILED   login with client ID"), "{output}");
    assert!(output.contains("option is --client-id"), "{output}");
    assert!(!output.contains("gatepass setup"), "{output}");

    let output = alice.run(&format!(
        "{start} --client-setting 'scopes: [openid, profile]' --client-setting 'flows: [browser]'"
    ));
    assert_shown(START, &output);
    assert_eq!(alice.running_issuers(), 1);
    alice.run("grep '^      scopes:' gatepass-trial/issuer/issuer.yaml");

    let [export, setup, get_pods] = printed_commands(&output);
    let output = alice.run(&format!(
        "set -eo pipefail\n{export}\n{setup} --yes\n{get_pods}\n{}",
        step("openssl x509")
    ));
    assert_shown("openssl x509", &output);
    for expected in ["No resources found", "[/dev system:authenticated]"] {
        assert!(output.contains(expected), "{expected}: {output}");
    }

    let mut watch = Terminal::start(&alice.shell(&format!("{export}\n{}", step("--watch"))));
    watch.wait_for("kube-system");
    cluster.admin_ok(&["create", "namespace", "watched"]);
    watch.wait_for("watched");
    let output = alice.run(&with_group_path(step("revoke --group")));
    assert_shown("revoke --group", &output);
    watch.finish();

    let url = alice.run("cat gatepass-trial/url");
    let find_in_state = format!("grep -rF {} .local/state", url.trim());
    alice.run(&find_in_state);
    assert_shown(REMOVE, &alice.run(&step(REMOVE)));
    alice.is_refused(&find_in_state);
    assert_eq!(gatepass_objects(&cluster), [""; 0]);
    assert_eq!(alice.running_issuers(), 0);
    assert!(!alice.has_trial());

    let reports =
        alice.run("for c in status doctor; do target/debug/kubectl-gatepass $c || :; done");
    assert!(!reports.contains(url.trim()), "{reports}");
}

#[test]
#[ignore = "tools: needs the controller manager and root"]
fn trial_leaves_an_installation_alone() {
    let dir = DIRS.dir("installation");
    let production = Cluster::start(&dir.join("production"));
    production.issuer_kubeconfig();
    let installed = gatepass_objects(&production);
    let alice = User::administering(&production);
    let start = start_command(UNREACHABLE_IDP);

    alice.is_stopped_by_installation(&start);
    assert!(
        alice
            .is_refused(&step(REMOVE))
            .contains("there is no trial")
    );
    assert!(!alice.has_trial());

    let test_cluster = Cluster::start(&dir.join("test"));
    let _controllers = start_controllers(&test_cluster, &dir);
    alice.receive(test_cluster.admin_kubeconfig(), ".kube/config");
    alice.start_without_provider();
    let trial_objects = gatepass_objects(&test_cluster);

    // The chart is installed beside the trial.
    test_cluster.apply(&json!({
        "apiVersion": "v1", "kind": "Secret",
        "metadata": {"name": "gatepass-keys", "labels": {"app.kubernetes.io/name": "gatepass"}},
    }));
    alice.is_stopped_by_installation(&start);
    alice.is_stopped_by_installation(&step(REMOVE));
    test_cluster.admin_ok(&["delete", "secret", "gatepass-keys"]);

    // The current context changes.
    alice.receive(production.admin_kubeconfig(), ".kube/config");
    alice.is_stopped_by_installation(&start);

    // Another cluster takes the address of the trial's cluster.
    alice.receive(production.admin_kubeconfig(), ADMIN_KUBECONFIG);
    alice.is_stopped_by_installation(&step(REMOVE));
    assert_eq!(gatepass_objects(&test_cluster), trial_objects);
    assert_eq!(alice.running_issuers(), 1);

    alice.receive(test_cluster.admin_kubeconfig(), ADMIN_KUBECONFIG);
    alice.run(&step(REMOVE));
    assert_eq!(gatepass_objects(&test_cluster), [""; 0]);

    assert_eq!(gatepass_objects(&production), installed);
    let namespace = production.admin_ok(&["get", "namespace", "gatepass"]);
    assert!(namespace.contains("Active"), "{namespace}");
}

#[test]
#[ignore = "tools: needs root"]
fn trial_can_be_removed_after_its_cluster() {
    let cluster = Cluster::start(&DIRS.dir("deleted-cluster"));
    let alice = User::administering(&cluster);
    alice.start_without_provider();
    drop(cluster);

    assert!(alice.is_refused(&step(REMOVE)).contains("remove --local"));
    let output = alice.run("deploy/trial remove --local");

    assert_eq!(output.trim(), "Removed the trial.");
    assert_eq!(alice.running_issuers(), 0);
    assert!(!alice.has_trial());
}

#[test]
#[ignore = "tools: needs root"]
fn refused_trial_changes_nothing() {
    let cluster = Cluster::start(&DIRS.dir("refused"));
    let alice = User::administering(&cluster);
    let start = start_command(UNREACHABLE_IDP);
    let assert_refused = |commands: &str, reason: &str| {
        let output = alice.is_refused(commands);
        assert!(output.contains(reason), "{commands}\n{output}");
    };

    for option in ["--group", "--idp", "--client-id", "--groups-claim"] {
        assert_refused(&format!("{start} {option}="), "Usage: deploy/trial");
    }

    alice.run("chmod -x target/debug/gatepass-issuer");
    assert_refused(&start, "make demo");
    alice.run("chmod +x target/debug/gatepass-issuer");

    // A directory of that name belongs to the user.
    alice.run("mkdir gatepass-trial");
    assert_refused(&start, "The trial needs to create");
    assert_refused("deploy/trial remove --local", "there is no trial");
    alice.run("rmdir gatepass-trial");
    assert_eq!(gatepass_objects(&cluster), [""; 0]);

    // An installation uses another namespace.
    alice.run("kubectl create clusterrole gatepass-issuer --verb=get --resource=pods");
    alice.is_stopped_by_installation(&start);
}

#[test]
#[ignore = "tools: needs the controller manager and root"]
fn trial_can_be_removed_without_its_provider() {
    let dir = DIRS.dir("stopped-provider");
    let cluster = Cluster::start(&dir.join("cluster"));
    let _controllers = start_controllers(&cluster, &dir);
    let idp = Idp::start(&dir.join("idp"));
    let alice = User::administering(&cluster);
    alice.start_and_log_in(&idp);
    drop(idp);

    let url = alice.run("cat gatepass-trial/url");
    for (name, server) in [("trial", url.trim()), ("other", "https://localhost:1")] {
        let kit = fakes::quorum::Quorum::new(server, None).kit;
        let path = format!(".config/gatepass/break-glass/{name}.kit");
        let file = dir.join(name);
        std::fs::write(&file, kit.file_contents()).expect("the directory is writable");
        alice.run("mkdir -p .config/gatepass/break-glass");
        alice.receive(file, &path);
    }

    let output = alice.run(&step(REMOVE));

    assert!(output.contains("WARNING: the logout"), "{output}");
    assert!(output.contains("trial.kit"), "{output}");
    assert!(!output.contains("other.kit"), "{output}");
    assert_eq!(gatepass_objects(&cluster), [""; 0]);
    assert!(!alice.has_trial());
}

#[test]
#[ignore = "tools: needs root"]
fn local_removal_leaves_the_cluster_as_it_is() {
    let dir = DIRS.dir("local");
    let cluster = Cluster::start(&dir.join("cluster"));
    let idp = Idp::start(&dir.join("idp"));
    let alice = User::administering(&cluster);
    alice.start_and_log_in(&idp);
    let objects = gatepass_objects(&cluster);

    alice.run("deploy/trial remove --local");

    assert_eq!(gatepass_objects(&cluster), objects);
    assert_eq!(alice.run("kubectl get revocations -o name").trim(), "");
}

#[test]
#[ignore = "tools: needs the controller manager and root"]
fn trial_starts_again_after_a_reboot() {
    let dir = DIRS.dir("reboot");
    let cluster = Cluster::start(&dir.join("cluster"));
    let _controllers = start_controllers(&cluster, &dir);
    let alice = User::administering(&cluster);
    alice.start_without_provider();
    assert_eq!(alice.run("stat -c %a gatepass-trial").trim(), "700");

    // The issuer is gone, and another process has its ID.
    alice.run("kill -KILL $(cat gatepass-trial/pid)");
    let reuse_pid = "echo $$ >gatepass-trial/pid";
    let second_terminal = "export KUBECONFIG=$HOME/gatepass-trial/kubeconfig";
    let start = start_command(UNREACHABLE_IDP);

    let output = alice.run(&format!("{reuse_pid}; {second_terminal}; {start}; true"));

    assert!(output.contains("FAILED   identity provider"), "{output}");
    assert_eq!(alice.running_issuers(), 1);
}

#[test]
#[ignore = "tools: needs the controller manager and root"]
fn interrupted_removal_can_be_repeated() {
    let dir = DIRS.dir("interrupted");
    let cluster = Cluster::start(&dir.join("cluster"));
    let _controllers = start_controllers(&cluster, &dir);
    let alice = User::administering(&cluster);
    alice.start_without_provider();

    let fail_after_deletion = r#"kubectl() { command kubectl "$@" && [ "$3" != delete ]; }"#;
    let output = alice.is_refused(&format!(
        "{fail_after_deletion}; export -f kubectl; {REMOVE}"
    ));
    assert!(output.contains("not completely removed"), "{output}");

    alice.run(REMOVE);
    assert_eq!(gatepass_objects(&cluster), [""; 0]);
}
