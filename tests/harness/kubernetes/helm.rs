//! The Helm chart on a Kubernetes node.

use std::process::{Command, Output};

use serde_json::{Value, json};

use crate::idp::Idp;
use crate::kubernetes::node::{ISSUER_IMAGE, Node};
use crate::net::addresses::node_address;
use crate::system::panics::CheckedOutput as _;
use crate::system::paths::{node_program, root};
use crate::system::process::{combined_output, until};

/// A Helm release named `gatepass` in its own namespace. Dropping the value removes it.
pub struct Release<'a> {
    pub node: &'a Node,
    pub idp: &'a Idp,
    namespace: &'a str,
    /// The NodePort of its Service.
    pub port: u16,
}

impl<'a> Release<'a> {
    /// Creates the namespace. Pods must be able to reach `idp`, and the issuer image on the node
    /// must trust its CA.
    pub fn new(node: &'a Node, idp: &'a Idp, namespace: &'a str, port: u16) -> Self {
        let object =
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
        node.apply(&object);
        Self {
            node,
            idp,
            namespace,
            port,
        }
    }

    /// Returns the `--set` flag that adapts the chart to the test node and identity provider.
    pub fn values(&self) -> String {
        let Self { idp, port, .. } = self;
        format!(
            "--set \
             url=https://{}:{port},idp.issuer={},idp.clientId=gatepass,\
             idp.parameters.prompt=consent,image={ISSUER_IMAGE},\
             service.type=NodePort,service.nodePort={port}",
            node_address(),
            idp.issuer
        )
    }

    /// Runs a Helm command that takes the chart as an argument.
    pub fn helm(&self, command: &str, extra_args: &str) -> String {
        let values = self.values();
        self.shell(&format!(
            "helm {command} gatepass deploy/chart --namespace {} {values} {extra_args}",
            self.namespace
        ))
    }

    /// Runs shell commands as the administrator in the repository root, and asserts that they
    /// succeed.
    pub fn shell(&self, commands: &str) -> String {
        let out = self.try_shell(commands);
        assert!(
            out.status.success(),
            "{commands}: {}",
            combined_output(&out)
        );
        combined_output(&out)
    }

    /// Like `shell`, for commands that may fail.
    pub fn try_shell(&self, commands: &str) -> Output {
        let mut shell = Command::new("sh");
        shell.args(["-euc", commands]).current_dir(root());
        shell.envs(self.environment()).checked_output()
    }

    /// Returns the environment variables that let a shell run Helm and kubectl as the
    /// administrator.
    pub fn environment(&self) -> [(&'static str, String); 2] {
        let bin_dir = node_program("helm")
            .parent()
            .expect("a directory")
            .display()
            .to_string();
        [
            ("PATH", format!("{bin_dir}:/usr/bin:/bin")),
            (
                "KUBECONFIG",
                self.node.admin_kubeconfig().display().to_string(),
            ),
        ]
    }

    /// Waits until the pods of earlier revisions have terminated, so that exactly `replicas` pods
    /// are left.
    #[track_caller]
    pub fn wait_for_pods(&self, replicas: usize) {
        until("the old replicas have terminated", || {
            self.kubectl("get pods -o name").lines().count() == replicas
        });
    }

    /// Runs kubectl as the administrator in the release's namespace.
    pub fn kubectl(&self, command: &str) -> String {
        self.shell(&format!("kubectl --namespace {} {command}", self.namespace))
    }

    /// Reads an object from the release's namespace.
    pub fn get(&self, object_name: &str) -> Value {
        serde_json::from_str(&self.kubectl(&format!("get -o json {object_name}")))
            .expect("kubectl prints JSON")
    }

    /// Returns the data of the Secret that holds the issuer's keys.
    pub fn keys(&self) -> Value {
        self.get("secret gatepass-keys")["data"].take()
    }
}

impl Drop for Release<'_> {
    fn drop(&mut self) {
        self.node.assert_no_panic_in(self.namespace);

        self.try_shell(&match self.namespace {
            // Keep this namespace: the gateway tests use the service account that
            // `gatepass-issuer init` created in it.
            "gatepass" => "helm uninstall gatepass --namespace gatepass".to_owned(),
            namespace => format!("kubectl delete --wait=false namespace {namespace}"),
        });
    }
}
