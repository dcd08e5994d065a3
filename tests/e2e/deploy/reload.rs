//! Changed values on a node: Helm waits until the running pods have reloaded them.

use std::path::{Path, PathBuf};

use harness::client::machine::Machine;
use harness::idp::Idp;
use harness::issuer::setup_command;
use harness::kubernetes::helm::Release;
use harness::system::paths::helm_versions;
use harness::system::process::{combined_output, until, write_atomically};
use harness::system::terminal::Terminal;
use harness::system::test_dirs::TestDirs;
use serde_json::{Value, json};

use super::helm::prepare;
use super::rotation::CHECK;
use crate::assertions::assert_contains;
use crate::gateway::renewal::allow_watches;

static DIRS: TestDirs = TestDirs::new("chart-reload");

/// A release that one version of Helm manages.
struct Fixture {
    release: Release<'static>,
    namespace: &'static str,
    helm: PathBuf,
    dir: PathBuf,
}

impl Fixture {
    /// Installs or upgrades the release as the manual does. Returns Helm's output if it fails.
    fn apply(&self, values: &Value) -> Result<(), String> {
        self.apply_with(values, "")
    }

    fn apply_with(&self, values: &Value, flags: &str) -> Result<(), String> {
        let file = self.dir.join("values.yaml");
        write_atomically(&file, &values.to_string());

        let output = self.release.try_shell(&format!(
            "{} upgrade --install gatepass deploy/chart --namespace {} --atomic --values {} {} \
             {flags}",
            self.helm.display(),
            self.namespace,
            file.display(),
            self.release.values(),
        ));
        let is_ok = output.status.success();
        is_ok.then_some(()).ok_or_else(|| combined_output(&output))
    }

    /// Logs a new user in at `idp`, and opens a shell of theirs in the pod `shell`.
    fn open_shell(&self, user: &'static str, idp: &Idp) -> (Machine, Terminal) {
        idp.set_user(user, &json!({"groups": ["dev"]}));
        let machine = Machine::new(&self.dir.join(user), user, idp);
        let report = self.release.kubectl(CHECK);
        let setup = setup_command(&report).split(' ').skip(1);
        let setup: Vec<_> = setup.chain(["--yes", "--idp", &idp.issuer]).collect();
        until("the port is open", || machine.kubectl(&setup).ok);

        let identity = machine.whoami();
        let username = identity["username"].as_str().expect("a username");
        allow_watches(self.release.node, username);
        until("the binding takes effect", || {
            machine.kubectl(&["get", "pods"]).ok
        });

        let exec = ["exec", "-it", "--namespace", self.namespace, "shell"];
        let mut shell = Terminal::start(machine.command("kubectl").args(exec).args(["--", "sh"]));
        shell.wait_for("# ");
        (machine, shell)
    }

    /// The names of the issuer's pods.
    fn pods(&self) -> Vec<String> {
        let names = self.release.kubectl(
            "get pods --selector app.kubernetes.io/name=gatepass \
             -o 'jsonpath={.items[*].metadata.name}'",
        );
        names.split_whitespace().map(str::to_owned).collect()
    }

    /// Asserts that every replica has loaded the ConfigMap, and returns the file's digest.
    #[track_caller]
    fn assert_in_effect(&self) -> String {
        let output = self
            .release
            .kubectl(r"get configmap gatepass -o 'jsonpath={.data.issuer\.yaml}' | sha256sum");
        let (digest, _) = output.split_once(' ').expect("a digest and a name");

        for pod in self.pods() {
            let path = format!("/api/v1/namespaces/{}/pods/{pod}:8081", self.namespace);
            let body = self
                .release
                .kubectl(&format!("get --raw {path}/proxy/readyz"));
            let body: Value = serde_json::from_str(&body).expect("JSON");
            assert_eq!(body["configuration"]["digest"], digest, "{pod}");
            assert_eq!(body["configuration"]["refused"], false, "{pod}");
        }
        digest.to_owned()
    }
}

fn with_invalid_rule(values: &Value) -> Value {
    let mut invalid = values.clone();
    invalid["idp"]["groupsExpression"] = "claims.groups.map(".into();
    invalid
}

/// The user's name has no prefix. On the shared node, an issuer that gives every name a prefix would
/// report the other tests' revocations as missed.
fn change_values_beside_a_shell(
    helm: &Path,
    namespace: &'static str,
    user: &'static str,
    port: u16,
) {
    let fixture = Fixture {
        release: prepare(namespace, port),
        namespace,
        helm: helm.to_owned(),
        dir: DIRS.dir(namespace),
    };
    let release = &fixture.release;

    // The Job must also work under these policies.
    release.kubectl("run shell --image=busybox:1");
    release.kubectl(&format!(
        "label namespace {namespace} pod-security.kubernetes.io/enforce=restricted"
    ));
    release.node.apply(&json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": {"name": "deny-all", "namespace": namespace},
        "spec": {"podSelector": {}, "policyTypes": ["Ingress", "Egress"]},
    }));

    let partner = Idp::start_another_for_pods(&fixture.dir.join("partner"));
    let partner_ca = std::fs::read_to_string(&partner.ca_file).expect("the provider has a CA");
    let mut values = json!({
        "preStopSeconds": 1,
        "extraIdentityProviders": [{
            "issuer": {
                "url": partner.issuer,
                "audiences": ["gatepass"],
                "certificateAuthority": partner_ca,
            },
            "claimMappings": {
                "username": {"claim": "preferred_username", "prefix": format!("guest-{namespace}-")},
            },
            "clients": [{"clientId": "gatepass", "parameters": {"prompt": "consent"}}],
        }],
    });

    // A corrected value replaces the pods that a mistake has kept from starting.
    let file = fixture.dir.join("mistaken.yaml");
    write_atomically(&file, &with_invalid_rule(&values).to_string());
    release.shell(&format!(
        "{} install gatepass deploy/chart --namespace {namespace} --values {} {}",
        helm.display(),
        file.display(),
        release.values(),
    ));
    let failing = until("the pods exist", || {
        Some(fixture.pods()).filter(|pods| pods.len() == 2)
    });
    fixture.apply(&values).expect("new pods start");
    until("the failing pods are gone", || {
        fixture.pods().iter().all(|pod| !failing.contains(pod))
    });

    release.kubectl("wait --for=condition=Ready pod/shell --timeout=180s");
    let pods = fixture.pods();
    let (employee, mut shell) = fixture.open_shell(user, release.idp);
    let (guest, mut guest_shell) = fixture.open_shell("gus", &partner);

    // A new role and a removed provider are in effect when Helm returns.
    values["extraIdentityProviders"] = json!([]);
    values["sudo"] = json!([{"role": "debug", "for": ["dev"], "login": {"maxAge": "off"}}]);
    fixture.apply(&values).expect("the replicas reload");
    let digest = fixture.assert_in_effect();
    assert!(!guest.kubectl_without_terminal(&["get", "pods"]).ok);
    let as_role = ["sudo", "--reason=test", "--", "kubectl", "auth", "whoami"];
    let identity = employee.gatepass(&as_role).expect_ok().stdout;
    assert_contains(&identity, "gatepass:sudo:debug");
    guest_shell.wait_for("no longer trusted");

    refuse_mistakes(&fixture, &values);
    assert_eq!(fixture.assert_in_effect(), digest);

    shell.type_line("echo $((6 * 7))-ok");
    shell.wait_for("42-ok");
    assert_eq!(fixture.pods(), pods);

    // Where the Job cannot run, the upgrade fails, and the release stays usable.
    refuse_jobs(&fixture);
    values["name"] = "renamed".into();
    let error = fixture.apply(&values).expect_err("the Job is refused");
    assert_contains(&error, "has been rolled back");
    shell.type_line("echo $((6 * 8))-ok");
    shell.wait_for("48-ok");

    values["restartOnChange"] = true.into();
    drop(shell);
    fixture.apply(&values).expect("new pods start");
    until("the old pods are gone", || {
        fixture.pods().iter().all(|pod| !pods.contains(pod))
    });
    fixture.assert_in_effect();

    // A key that needs a restart replaces the pods, and needs no Job.
    let pods = fixture.pods();
    values["restartOnChange"] = false.into();
    values["config"] = json!({"limits": {"shutdownTimeout": "1s"}});
    fixture.apply(&values).expect("new pods start");
    until("the old pods are gone", || {
        fixture.pods().iter().all(|pod| !pods.contains(pod))
    });
    fixture.assert_in_effect();
}

/// Helm rolls back an invalid rule and a wrong provider, and leads to the cause of each.
fn refuse_mistakes(fixture: &Fixture, values: &Value) {
    let Fixture {
        release, namespace, ..
    } = fixture;

    let error = fixture.apply(&with_invalid_rule(values));
    let error = error.expect_err("the Job finds the mistake");
    assert_contains(&error, "has been rolled back");
    assert_contains(&error, "claimMappings.groups");

    let wrong_provider = format!("--set idp.issuer={}/", release.idp.issuer);
    let error = fixture.apply_with(values, &wrong_provider);
    let error = error.expect_err("the replicas refuse");
    assert_contains(&error, "has been rolled back");
    let log_command = format!(
        "kubectl --namespace {namespace} logs --selector \
         app.kubernetes.io/name=gatepass,app.kubernetes.io/instance=gatepass --tail=-1 | grep \
         'reload failed'"
    );
    assert_contains(&error, &log_command);
    assert_contains(&release.shell(&log_command), "must match it exactly");

    // Unlike a rollback, an upgrade waits until the replicas no longer have the refused file.
    fixture.apply(values).expect("the replicas reload");
}

fn refuse_jobs(fixture: &Fixture) {
    let Fixture {
        release, namespace, ..
    } = fixture;
    let jobs = json!({
        "apiGroups": ["batch"],
        "apiVersions": ["v1"],
        "resources": ["jobs"],
        "operations": ["CREATE"],
    });
    let policy = json!({
        "matchConstraints": {
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}},
            "resourceRules": [jobs],
        },
        "validations": [{"expression": "false", "message": "Jobs are not allowed"}],
    });
    let binding = json!({"policyName": namespace, "validationActions": ["Deny"]});

    for (kind, spec) in [
        ("ValidatingAdmissionPolicy", policy),
        ("ValidatingAdmissionPolicyBinding", binding),
    ] {
        release.node.apply(&json!({
            "apiVersion": "admissionregistration.k8s.io/v1",
            "kind": kind,
            "metadata": {"name": namespace},
            "spec": spec,
        }));
    }
    until("the policy is enforced", || {
        let output = release.kubectl("create job test --image=none --dry-run=server 2>&1 || true");
        output.contains("Jobs are not allowed")
    });
}

#[test]
#[ignore = "node: needs a node and Helm"]
fn helm_3_changes_values_without_closing_a_shell() {
    let [helm, _] = helm_versions();
    change_values_beside_a_shell(&helm, "reload-3", "norbert", 30_485);
}

#[test]
#[ignore = "node: needs a node and Helm"]
fn helm_4_changes_values_without_closing_a_shell() {
    let [_, helm] = helm_versions();
    change_values_beside_a_shell(&helm, "reload-4", "philippa", 30_486);
}
