//! A control plane node that kubeadm has set up. In place of a kubelet, the test runs the commands
//! of the static pod manifests.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use harness::net::addresses::API_SERVER_HOST;
use harness::net::lan::Host;
use harness::system::panics::CheckedOutput as _;
use harness::system::paths::{control_plane, kubeadm, root};
use harness::system::process::{
    ManagedProcess, StopSignal, combined_output, install_script, until,
};
use serde_json::{Value, json};

use super::PAGE;
use crate::deploy::manual::block_with;

const ETCD_FLAGS: &str = "--unsafe-no-fsync --log-level=warn --data-dir=etcd \
    --listen-client-urls=https://127.0.0.1:2379 --advertise-client-urls=https://127.0.0.1:2379 \
    --cert-file=/etc/kubernetes/pki/etcd/server.crt --key-file=/etc/kubernetes/pki/etcd/server.key";

pub(super) struct ControlPlane<'a> {
    host: &'a Host,
    /// The API server, and the manifest that it was started from.
    api_server: Option<(ManagedProcess, Value)>,
    other_processes: Vec<ManagedProcess>,
}

impl<'a> ControlPlane<'a> {
    pub(super) fn start(host: &'a Host) -> Self {
        let mut plane = Self {
            host,
            api_server: None,
            other_processes: Vec::new(),
        };
        fs::create_dir(host.dir.join("bin")).expect("the test directory is new");
        for (name, target) in [
            ("kubectl", control_plane("kubectl")),
            ("kubeadm", kubeadm()),
        ] {
            symlink(target, host.dir.join("bin").join(name))
                .expect("the test directory is writable");
        }
        // The host has no default route, so kubeadm cannot find its address.
        let node = json!({
            "apiVersion": "kubeadm.k8s.io/v1beta4",
            "kind": "InitConfiguration",
            "localAPIEndpoint": {"advertiseAddress": "192.0.2.3"},
            "nodeRegistration": {"name": "node", "criSocket": "unix:///none"},
        });
        let cluster = json!({
            "apiVersion": "kubeadm.k8s.io/v1beta4",
            "kind": "ClusterConfiguration",
            "controlPlaneEndpoint": format!("{API_SERVER_HOST}:6443"),
            "kubernetesVersion": plane.shell("kubeadm version -o short").trim(),
        });
        fs::write(
            host.dir.join("init.yaml"),
            format!("{node}\n---\n{cluster}"),
        )
        .expect("the test directory is writable");
        plane.shell(
            "for phase in certs kubeconfig control-plane; do kubeadm init phase $phase all \
            --config init.yaml; done",
        );
        let etcd = plane.spawn("etcd", ETCD_FLAGS.split(' '));
        plane.other_processes.push(etcd);
        plane.follow_manifest();

        // The aggregated role `view` has no rules without its controller.
        let manifest = plane.manifest("kube-controller-manager");
        let controllers = [
            "--leader-elect=false",
            "--controllers=clusterrole-aggregation-controller,namespace-controller",
        ];
        let flags = flags(&manifest)
            .filter(|flag| !flag.starts_with("--controllers"))
            .chain(controllers);
        let controller_manager = plane.spawn("kube-controller-manager", flags);
        plane.other_processes.push(controller_manager);
        // `kubeadm upgrade` also reads the Node and the API server's mirror pod, which a kubelet
        // would create.
        plane.shell(
            r#"kubeadm init phase upload-config kubeadm --config init.yaml
            echo '{"apiVersion": "v1", "kind": "Node", "metadata": {"name": "node"}}' |
              kubectl create -f -
            kubectl annotate node node kubeadm.alpha.kubernetes.io/cri-socket=unix:///none
            kubectl patch --local -o json -f /etc/kubernetes/manifests/kube-apiserver.yaml \
              -p '{"metadata": {"annotations": {"kubernetes.io/config.mirror": "1"}},
                   "spec": {"nodeName": "node"}}' | kubectl create -f -
            kubectl wait clusterrole/view --for='jsonpath={.rules[0].verbs[0]}' --timeout=180s"#,
        );
        let shipped =
            fs::read_to_string(root().join("deploy/direct/kubeadm.yaml")).expect("the file exists");
        let shipped: Value = serde_saphyr::from_str(&shipped).expect("YAML");
        plane.set_editor(&shipped["apiServer"]);
        plane
    }

    /// Runs commands as root, and then restarts the API server if they changed its manifest.
    /// Returns their output.
    pub(super) fn run_block(&mut self, commands: &str) -> String {
        if commands.contains("kube-apiserver.stopped") {
            self.run_restart(commands);
            return String::new();
        }

        let output = self.shell(commands);
        self.follow_manifest();
        output
    }

    /// Runs commands that remove the API server's manifest and wait for it to stop, and then undo
    /// that.
    fn run_restart(&mut self, commands: &str) {
        let manifest = self
            .host
            .path("/etc/kubernetes/manifests/kube-apiserver.yaml");
        let log = self.host.dir.join("restart.log");
        let mut shell = ManagedProcess::spawn(
            "the restart",
            &self.command(commands),
            &log,
            None,
            StopSignal::Kill,
        );

        until("the manifest is removed", || !manifest.exists());
        self.api_server = None;

        until("the manifest is back", || manifest.exists());
        self.follow_manifest();
        assert!(until("the commands return", || shell.exit_status()).success());
    }

    /// Repeats the documented configuration of the API server without Gatepass's entries, and
    /// deletes Gatepass's files.
    pub(super) fn remove_gatepass(&mut self) {
        self.set_editor(&json!({}));
        self.shell(&block_with(PAGE, "edit configmap"));
        self.shell(&block_with(PAGE, "kubeadm init phase"));
        self.run_block("rm -r /etc/kubernetes/gatepass");
    }

    /// Makes `kubectl edit` set the section `apiServer` of the ClusterConfiguration.
    fn set_editor(&self, api_server: &Value) {
        let mut config_map: Value = serde_json::from_str(
            &self.shell("kubectl -n kube-system get configmap kubeadm-config -o json"),
        )
        .expect("JSON");
        let text = &mut config_map["data"]["ClusterConfiguration"];
        let mut config: Value =
            serde_saphyr::from_str(text.as_str().expect("a string")).expect("YAML");
        config["apiServer"] = api_server.clone();
        *text = json!(format!("{config}\n"));
        install_script(
            &self.host.dir.join("bin/editor"),
            &format!("#!/bin/sh\ncat >\"$1\" <<'END'\n{config_map}\nEND\n"),
        );
    }

    fn follow_manifest(&mut self) {
        let manifest = self.manifest("kube-apiserver");
        if self
            .api_server
            .as_ref()
            .is_some_and(|(_, running)| *running == manifest)
        {
            return;
        }
        assert_files_are_mounted(&manifest);
        self.api_server = None;
        let mut process = self.spawn("kube-apiserver", flags(&manifest));
        let mut readyz =
            self.command("kubectl --kubeconfig /etc/kubernetes/scheduler.conf get --raw=/readyz");
        until("the API server is ready (see kube-apiserver.log)", || {
            assert!(
                process.exit_status().is_none(),
                "the API server exited: see kube-apiserver.log"
            );
            readyz.checked_output().status.success()
        });
        self.api_server = Some((process, manifest));
    }

    fn manifest(&self, name: &str) -> Value {
        let text = fs::read_to_string(
            self.host
                .path(&format!("/etc/kubernetes/manifests/{name}.yaml")),
        );
        serde_saphyr::from_str(&text.expect("kubeadm wrote the manifest")).expect("YAML")
    }

    fn spawn<'f>(&self, name: &str, flags: impl Iterator<Item = &'f str>) -> ManagedProcess {
        let command = self
            .host
            .command(Command::new(control_plane(name)).args(flags));
        let log = self.host.dir.join(format!("{name}.log"));
        ManagedProcess::spawn(name, &command, &log, None, StopSignal::Kill)
    }

    fn command(&self, commands: &str) -> Command {
        let mut shell = Command::new("sh");
        shell.args(["-euc", commands]).env("HOME", &self.host.dir);
        shell.env(
            "PATH",
            format!("{}/bin:/usr/bin:/bin", self.host.dir.display()),
        );
        shell.envs([
            ("KUBECONFIG", "/etc/kubernetes/admin.conf"),
            ("KUBE_EDITOR", "editor"),
        ]);
        self.host.command(&shell)
    }

    fn shell(&self, commands: &str) -> String {
        let output = self.command(commands).checked_output();
        assert!(
            output.status.success(),
            "{commands}: {}",
            combined_output(&output)
        );
        String::from_utf8(output.stdout).expect("text")
    }
}

fn flags(manifest: &Value) -> impl Iterator<Item = &str> {
    let command = manifest["spec"]["containers"][0]["command"].as_array();
    command
        .expect("a command")
        .iter()
        .skip(1)
        .filter_map(Value::as_str)
}

/// Asserts that a container would see each file that its flags name.
fn assert_files_are_mounted(manifest: &Value) {
    let mounts = manifest["spec"]["containers"][0]["volumeMounts"]
        .as_array()
        .expect("a list");
    for (_, file) in flags(manifest).filter_map(|flag| flag.split_once("=/")) {
        let file = Path::new("/").join(file);
        let is_inside =
            |mount: &Value| file.starts_with(mount["mountPath"].as_str().expect("a path"));
        assert!(
            mounts.iter().any(is_inside),
            "{} is not mounted",
            file.display()
        );
    }
}
