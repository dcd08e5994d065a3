//! Key rotation with the chart on a Kubernetes node.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use data_encoding::BASE64;
use harness::client::machine::Machine;
use harness::kubernetes::helm::Release;
use harness::net::addresses::node_address;
use harness::net::http::Http;
use harness::system::paths::{node_program, released};
use harness::system::process::{ManagedProcess, StopSignal, combined_output, until, write_secret};
use harness::system::terminal::Terminal;
use harness::system::test_dirs::TestDirs;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use serde_json::{Value, json};

use super::helm::{install, prepare, set_up_user};
use super::manual::block_with;
use crate::assertions::assert_contains;

static DIRS: TestDirs = TestDirs::new("rotation");

pub(super) const CHECK: &str =
    "exec deploy/gatepass -- /gatepass-issuer check --config /etc/gatepass/issuer.yaml";

pub(super) fn entry(keys: &Value, name: &str) -> String {
    let bytes = BASE64.decode(keys[name].as_str().unwrap_or_default().as_bytes());
    String::from_utf8(bytes.expect("base64")).expect("text")
}

pub(super) fn rotation(keys: &Value) -> Value {
    serde_json::from_str(&entry(keys, "rotation.json")).unwrap_or_default()
}

fn patch_keys(release: &Release<'_>, patch: &Value) {
    release.kubectl(&format!(
        "patch secret gatepass-keys --type=merge --patch '{patch}'"
    ));
}

/// Moves the start of the overlap into the past, instead of waiting for `session.maxAge`.
pub(super) fn skip_overlap(release: &Release<'_>) {
    let mut rotation = rotation(&release.keys());
    rotation["since"] =
        (rotation["since"].as_i64().expect("the step is `overlap`") - 13 * 3600).into();
    patch_keys(
        release,
        &json!({"stringData": {"rotation.json": rotation.to_string()}}),
    );
}

/// A user who sends requests with kubectl, and with a client that presents only the current
/// certificate.
pub(super) struct Clients {
    pub(super) machine: Machine,
    pub(super) url: String,
    pub(super) serving_ca: String,
}

impl Clients {
    fn certificate_client(&self) -> Http {
        let config = json!({
            "issuer": self.url,
            "certificateAuthorityData": BASE64.encode(self.serving_ca.as_bytes()),
        });
        let info = json!({
            "apiVersion": "client.authentication.k8s.io/v1",
            "kind": "ExecCredential",
            "spec": {
                "interactive": false,
                "cluster": {"server": "https://localhost", "config": config},
            },
        });
        let mut plugin = self.machine.command("kubectl-gatepass");
        plugin
            .arg("get-credential")
            .env("KUBERNETES_EXEC_INFO", info.to_string());
        let credential = self.machine.run(&mut plugin).expect_ok().json();
        let field = |name: &str| credential["status"][name].as_str().expect("PEM");
        Http::with_client_cert(
            &self.serving_ca,
            field("clientCertificateData"),
            field("clientKeyData"),
        )
    }

    fn succeeds_with(&self, http: &Http) -> bool {
        http.responds_ok(&format!("{}/api", self.url))
    }

    /// Sends requests until `condition` holds, and asserts that none fails.
    pub(super) fn work_until(&self, description: &str, mut condition: impl FnMut() -> bool) {
        until(description, || {
            let is_done = condition();
            self.machine
                .kubectl_without_terminal(&["get", "--raw=/api"])
                .expect_ok();
            assert!(
                self.succeeds_with(&self.certificate_client()),
                "the certificate was rejected"
            );
            is_done
        });
    }

    fn watch(&self) -> Terminal {
        let mut watch = Terminal::start(self.machine.command("kubectl").args([
            "get",
            "configmaps",
            "--namespace=rotation",
            "--watch",
            "--output=name",
        ]));
        watch.wait_for("configmap/gatepass");
        watch
    }
}

/// Leaves a role request that the current keys authenticate.
fn use_sudo(user: &Machine, reason: &str) {
    let args = [
        "gatepass", "sudo", "--reason", reason, "--", "kubectl", "version",
    ];
    let mut sudo = Terminal::start(user.command("kubectl").args(args));
    sudo.wait_for("Server Version");
    sudo.finish().expect_ok();
}

/// Java presents its certificate only if the handshake names the certificate's CA.
fn assert_handshake_names_both_cas(release: &Release<'_>, url: &str) {
    let address = url.trim_start_matches("https://");
    let connect = format!("openssl s_client -connect {address} </dev/null");
    let handshake = combined_output(&release.try_shell(&connect));

    let (_, ca_names) = handshake
        .split_once("client certificate CA names\n")
        .expect(&handshake);
    let ca_names = ca_names.lines().take_while(|line| line.starts_with("CN"));
    assert_eq!(ca_names.count(), 2, "{handshake}");
}

fn apply_keys_as_secret_operator(release: &Release<'_>) {
    let keys = json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": "gatepass-keys"},
        "data": release.keys(),
    });
    release.shell(&format!(
        "echo '{keys}' | kubectl --namespace rotation apply --server-side \
        --field-manager=secret-operator -f -"
    ));
}

#[test]
#[ignore = "node: needs a node and Helm"]
fn rotation_survives_a_killed_replica_and_emergency_ends_credentials() {
    let values = "config.certificate.ttl=1m,\
                  sudo[0].role=debug,sudo[0].for={rotators},sudo[0].clusterRole=view";
    let (release, _) = install("rotation", 30_480, &format!("--wait --set '{values}'"));
    let pods = release.get("pods")["items"].take();
    let [survivor, victim] =
        [0, 1].map(|index| pods[index]["metadata"]["name"].as_str().expect("a name"));

    // Send all requests and commands to the replica that will survive.
    let select_survivor = |value: &str| {
        release.kubectl(&format!(
            r#"patch service gatepass --patch '{{"spec": {{"selector": {{"survivor": {value}}}}}}}'"#
        ))
    };
    release.kubectl(&format!("label pod {survivor} survivor=yes"));
    select_survivor(r#""yes""#);
    let in_survivor = |command: &str| {
        let command = command
            .replace("deploy/gatepass", survivor)
            .replace("--namespace gatepass", "--namespace rotation");
        let output = release.try_shell(&command);
        (output.status.success(), combined_output(&output))
    };
    let check = format!("kubectl --namespace rotation {CHECK}");
    let rotate = block_with("docs/keys.md", "gatepass-issuer rotate");

    // Rosa logs in, uses a role and opens a watch before the rotation.
    release
        .idp
        .set_user("rosa", &json!({"groups": ["rotators"]}));
    release.kubectl("create rolebinding rosa --clusterrole=view --user=rosa");
    let old_keys = release.keys();
    let clients = Clients {
        machine: set_up_user(&release, "rosa", &release.kubectl(CHECK)),
        url: format!("https://{}:{}", node_address(), release.port),
        serving_ca: entry(&old_keys, "serving-ca.crt"),
    };

    let rosa = &clients.machine;
    rosa.whoami();
    use_sudo(rosa, "INC-42");
    let login_count = rosa.opened_urls().len();

    let expect_event = |watch: &mut Terminal, name: &str| {
        release.kubectl(&format!("create configmap {name}"));
        watch.wait_for(&format!("configmap/{name}"));
    };
    let step = || rotation(&release.keys())["step"].take();
    let mut first_watch = clients.watch();

    // A frozen replica cannot load the new keys, so no replica signs with them.
    release.node.signal_pod(&pods[1], "STOP");
    let (is_ok, output) = in_survivor(&format!("{rotate} --timeout 0"));
    assert!(!is_ok && output.contains(victim), "{output}");
    clients.work_until("only the frozen replica is missing", || {
        let secret = release.get("secret gatepass-keys");
        secret["metadata"]["annotations"]
            .to_string()
            .contains(survivor)
    });
    assert_eq!(release.keys()["marker.key"], old_keys["marker.key"]);

    // Once that replica has restarted, the old and new keys overlap.
    release.node.signal_pod(&pods[1], "KILL");
    let metrics = || {
        release.kubectl(&format!(
            "get --raw /api/v1/namespaces/rotation/pods/{survivor}:8081/proxy/metrics"
        ))
    };
    // Wait for the replica rather than the Secret, because `check` also reports what the replica
    // has loaded.
    clients.work_until("the restarted replica lets the rotation continue", || {
        metrics().contains("gatepass_key_rotation_step{step=\"overlap\"} 1\n")
    });

    let (_, output) = in_survivor(&check);
    assert_contains(
        &output,
        "Keys: less than a day old, rotation is at the step `overlap` until 20",
    );
    assert!(!metrics().contains("gatepass_key_age_seconds 0\n"));
    for name in ["ca.crt", "ca.key", "marker.key"] {
        assert_ne!(release.keys()[name], old_keys[name]);
    }
    expect_event(&mut first_watch, "overlap");
    assert_handshake_names_both_cas(&release, &clients.url);

    // From here on, both replicas serve. When the overlap ends, every live credential is from the
    // new keys.
    select_survivor("null");
    rosa.forget_credential();
    let mut second_watch = clients.watch();
    skip_overlap(&release);
    clients.work_until("the old keys are removed", || step() == "idle");
    first_watch.finish();
    expect_event(&mut second_watch, "idle");
    let requests = rosa
        .gatepass(&["requests", "-o", "json"])
        .expect_ok()
        .json();
    assert_eq!(requests[0]["reason"], "INC-42", "{requests}");

    // An emergency rotation ends credentials and watches, but Rosa needs no new login.
    let stolen = clients.certificate_client();
    assert!(clients.succeeds_with(&stolen));
    let (is_ok, output) = in_survivor(&format!("{rotate} --emergency"));
    assert!(
        is_ok && output.contains("The serving CA is not replaced"),
        "{output}"
    );
    assert!(!clients.succeeds_with(&stolen));
    second_watch.finish();
    assert_eq!(release.keys()["serving-ca.crt"], old_keys["serving-ca.crt"]);
    until("kubectl has renewed its credential", || {
        rosa.kubectl_without_terminal(&["get", "--raw=/api"]).ok
    });
    assert_eq!(rosa.opened_urls().len(), login_count);

    let (is_ok, output) = in_survivor(&rotate);
    assert!(
        is_ok && output.contains("The replicas remove the old keys at 20"),
        "{output}"
    );

    // The issuer does not rotate keys that another controller writes.
    apply_keys_as_secret_operator(&release);
    let (is_ok, output) = in_survivor(&format!("{rotate} --emergency"));
    assert!(
        !is_ok && output.contains("\"secret-operator\" writes the keys"),
        "{output}"
    );

    // After the manual's command, only the unfinished rotation prevents a new one.
    let (is_ok, output) = in_survivor(&block_with("docs/reference/keys.md", "managedFields"));
    assert!(is_ok, "{output}");
    // Without its own record, Helm 4 refuses to change the Secret's labels in the next upgrade.
    let managers =
        release.kubectl("get secret gatepass-keys -o jsonpath={..manager} --show-managed-fields");
    assert_contains(&managers, "helm");
    let (is_ok, output) = in_survivor(&rotate);
    assert!(
        !is_ok && output.contains("is still at the step `overlap`"),
        "{output}"
    );
}

#[test]
#[ignore = "node: needs a node, Helm and jq"]
fn dropped_keys_never_return() {
    let release = prepare("dropped", 30_482);
    let dir = DIRS.dir("dropped");
    release.helm("install", "--wait --set preStopSeconds=1");
    let run = |commands: &str| {
        let commands = commands.replace("--namespace gatepass", "--namespace dropped");
        release.shell(&format!("cd '{}'\n{commands}", dir.display()))
    };
    let back_up =
        "kubectl --namespace gatepass get secret gatepass-keys -o json | jq '{data}' >keys.json";
    let restore = "kubectl --namespace gatepass patch secret gatepass-keys --type merge \
        --patch-file keys.json";
    let rotate = block_with("docs/keys.md", "gatepass-issuer rotate");
    release.idp.set_user("dora", &json!({"groups": []}));
    let clients = Clients {
        machine: set_up_user(&release, "dora", &release.kubectl(CHECK)),
        url: format!("https://{}:{}", node_address(), release.port),
        serving_ca: entry(&release.keys(), "serving-ca.crt"),
    };
    let dora = &clients.machine;
    dora.whoami();
    let stolen = clients.certificate_client();
    run(&rotate);
    run(back_up);
    let old_keys = release.keys();

    assert!(clients.succeeds_with(&stolen));
    run(&format!("{rotate} --emergency"));
    let keys = release.keys();
    let reject_stolen_until = |description: &str, condition: &dyn Fn() -> bool| {
        until(description, || {
            let is_done = condition();
            assert!(
                !clients.succeeds_with(&stolen),
                "the stolen certificate works"
            );
            is_done
        });
    };
    let gets_in = || {
        dora.forget_credential();
        dora.kubectl_without_terminal(&["get", "--raw=/api"]).ok
    };
    let are_both_ready = || {
        release
            .kubectl("get pods --no-headers")
            .matches(" 1/1 ")
            .count()
            == 2
    };

    // Restart one replica after the other.
    for pod in release.kubectl("get pods -o name").lines() {
        run(restore);
        release.kubectl(&format!("delete {pod}"));
        reject_stolen_until("the replica is replaced", &are_both_ready);
        assert_eq!(release.keys(), keys);
        reject_stolen_until("the user gets in", &gets_in);
    }
    reject_stolen_until("`check` names the writer", &|| {
        release
            .kubectl(CHECK)
            .contains(r#"written by "kubectl-patch""#)
    });

    // Restart both together, and lose the last good set meanwhile.
    assert_eq!(release.get("secret gatepass-keys-last-good")["data"], keys);
    release.kubectl("scale deployment gatepass --replicas=0");
    release.wait_for_pods(0);
    release
        .kubectl(r#"patch secret gatepass-keys-last-good --type=merge --patch '{"data": null}'"#);
    run(restore);
    release.kubectl("scale deployment gatepass --replicas=2");
    reject_stolen_until("both replicas are ready", &are_both_ready);
    reject_stolen_until("the user gets in", &gets_in);
    let keys = release.keys();
    assert_ne!(keys["marker.key"], old_keys["marker.key"]);
    assert_eq!(keys["serving-ca.key"], old_keys["serving-ca.key"]);
    let log = release.kubectl("logs --selector app.kubernetes.io/name=gatepass --tail=-1");
    assert!(
        log.contains("holds keys that `rotate --emergency` dropped"),
        "{log}"
    );
    let pod = release.get("pods")["items"][0]["metadata"]["name"].take();
    let metrics = format!("get --raw /api/v1/namespaces/dropped/pods/{pod}:8081/proxy/metrics");
    reject_stolen_until("the alert's metric is set", &|| {
        release
            .kubectl(&metrics)
            .contains("\ngatepass_dropped_keys_seen_seconds 1")
    });

    // A sync deletes the entries that `kubectl apply` wrote.
    release.kubectl(concat!(
        "patch secret gatepass-keys --type=merge ",
        r#"--patch '{"data": {"ca.key": null, "serving-ca.crt": null}}'"#
    ));
    reject_stolen_until("the entries are restored", &|| release.keys() == keys);

    release.kubectl("get configmap gatepass-keys-dropped");
    assert_eq!(dora.opened_urls().len(), 1, "the session survives");
}

#[test]
#[ignore = "node: needs a node and Helm"]
fn scheduled_rotation_can_be_rolled_back_at_any_step() {
    let (release, dir) = (prepare("schedule", 30_481), DIRS.dir("schedule"));
    let old_issuer = released("gatepass-issuer");
    release
        .node
        .load_issuer_as("gatepass-issuer:earlier", &old_issuer, &release.idp.ca_file);
    let values = "--wait --set replicas=1,preStopSeconds=1";
    release.helm(
        "install",
        &format!("{values},image=gatepass-issuer:earlier"),
    );
    let sam = set_up_user(&release, "sam", &release.kubectl(CHECK));
    // By default, rcgen's certificates are valid from 1975.
    let (mut parameters, key) = (
        CertificateParams::default(),
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key"),
    );
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let old_ca = parameters.self_signed(&key).expect("a certificate").pem();
    patch_keys(
        &release,
        &json!({"stringData": {"ca.crt": old_ca, "ca.key": key.serialize_pem()}}),
    );
    release
        .idp
        .set_user("sam", &json!({"groups": ["schedule"]}));
    sam.whoami();

    let (mut watch, log) = (
        Command::new(node_program("kubectl")),
        dir.join("secret.log"),
    );
    watch.envs(release.environment());
    watch.args([
        "--namespace=schedule",
        "get",
        "secret/gatepass-keys",
        "--watch",
        "--output=jsonpath={.data}{'\\n'}",
    ]);
    let _watch = ManagedProcess::spawn("kubectl get --watch", &watch, &log, None, StopSignal::Kill);
    let keys_by_step = || -> BTreeMap<String, Value> {
        let text = fs::read_to_string(&log).expect("the log exists");
        let versions = text
            .lines()
            .rev()
            .filter_map(|line| serde_json::from_str(line).ok());
        let with_step = |keys| Some((rotation(&keys)["step"].as_str()?.to_owned(), keys));
        versions.filter_map(with_step).collect()
    };
    let wait_for_step = |step: &str| {
        until(&format!("the step is {step}"), || {
            keys_by_step().remove(step)
        })
    };
    release.helm("upgrade", &format!("{values},keyRotation.interval=30d"));
    let overlap = wait_for_step("overlap");
    // Argo CD applies the rendered chart in either way.
    for flags in ["", "--server-side"] {
        release.helm(
            "template",
            &format!("--show-only templates/keys.yaml | kubectl apply {flags} -f -"),
        );
        assert_eq!(release.keys(), overlap);
    }
    skip_overlap(&release);
    let idle = wait_for_step("idle");
    let output = release.kubectl(&format!("{CHECK} --online || true"));
    assert!(
        output.contains("key rotation: nothing delays it"),
        "{output}"
    );
    let keys_by_step = keys_by_step();

    release.shell("helm rollback gatepass 1 --namespace schedule --wait");
    assert_eq!(release.keys(), idle);
    for step in ["trust", "sign", "remove", "overlap"] {
        let patch = dir.join("patch.json");
        write_secret(&patch, &json!({"data": keys_by_step[step]}).to_string());
        release.kubectl(&format!(
            "patch secret gatepass-keys --type=merge --patch-file {}",
            patch.display()
        ));
        release.kubectl("delete pods --all --now");
        until(
            &format!("the earlier release serves at the step {step}"),
            || {
                sam.forget_credential();
                sam.kubectl_without_terminal(&["get", "--raw=/api"]).ok
            },
        );
    }
    release.shell("helm rollback gatepass 2 --namespace schedule --wait");
    release.wait_for_pods(1);
    assert!(release.kubectl(CHECK).contains("`overlap`"));
    assert_eq!(release.keys(), overlap);
}
