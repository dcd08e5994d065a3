//! The Helm chart without a node: what it renders, and its RBAC on a real API server.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use e2e::client::machine::{Machine, kubeconfig};
use e2e::idp::Idp;
use e2e::issuer::IssuerSetup;
use e2e::kubernetes::cluster::Cluster;
use e2e::system::paths::{binary, code_blocks, node, root};
use e2e::system::process::{combined_output, until, write_secret};
use e2e::system::test_dirs::TestDirs;
use serde_json::{Value, json};

static DIRS: TestDirs = TestDirs::new("chart");

/// Runs a Helm command for the release `gatepass` in the namespace `chart`, and returns its standard output.
fn helm(kubeconfig: &Path, command: &str, arguments: &str) -> String {
    let output = Command::new(node("helm"))
        .args([command, "gatepass", "deploy/chart", "--namespace=chart"])
        .arg(
            "--set=url=https://gatepass.example.com,idp.issuer=https://idp.example.com,idp.clientId=gatepass",
        )
        .args(arguments.split_whitespace())
        .env("KUBECONFIG", kubeconfig)
        .current_dir(root())
        .output()
        .expect("helm runs");
    assert!(
        output.status.success(),
        "{arguments}: {}",
        combined_output(&output)
    );
    String::from_utf8(output.stdout).expect("text")
}

/// The first object of this kind that `helm template` renders, or null.
fn render(kind: &str, arguments: &str) -> Value {
    let rendered = helm(Path::new("/dev/null"), "template", arguments);
    let objects: Vec<Value> = serde_saphyr::from_multiple(&rendered).expect("YAML");
    let found = objects.into_iter().find(|object| object["kind"] == kind);
    found.unwrap_or_default()
}

/// Whether a ClusterRole grants constrained impersonation. Panics unless it grants either constrained or unconstrained impersonation,
/// but not both.
fn is_constrained(role: &Value) -> bool {
    let rules = role["rules"].as_array().expect("rules");
    let has = |verb: &str| rules.iter().any(|rule| rule["verbs"] == json!([verb]));
    assert_ne!(has("impersonate"), has("impersonate:user-info"), "{role}");
    has("impersonate:user-info")
}

fn cluster_role(cluster: &Cluster, name: &str) -> Value {
    serde_json::from_str(&cluster.admin_ok(&["get", "clusterrole", name, "-ojson"])).expect("JSON")
}

/// A dedicated Kubernetes 1.36 API server and an identity provider, for testing a gateway.
struct Gateway {
    idp: Idp,
    cluster: Cluster,
    dir: PathBuf,
}

impl Gateway {
    fn new(name: &'static str, flags: &[&str]) -> Self {
        let dir = DIRS.dir(name);
        let cluster = Cluster::start_with(&dir.join("cluster"), flags);
        let version = cluster.admin_ok(&["get", "--raw=/version"]);
        assert!(version.contains("\"v1.36."), "needs Kubernetes 1.36: {version}");
        cluster.allow_list_pods("dev");
        let idp = Idp::start(&dir.join("idp"));
        Self { idp, cluster, dir }
    }

    /// Installs the chart, and prepares an issuer that uses its service account.
    fn install(&self, arguments: &str) -> IssuerSetup {
        let admin = self.cluster.admin_kubeconfig();
        helm(&admin, "install", &format!("--create-namespace {arguments}"));
        let token = self
            .cluster
            .admin_ok(&["create", "token", "gatepass", "--namespace=chart"]);
        let admin = fs::read_to_string(admin).expect("the harness wrote the kubeconfig");
        let mut account: Value = serde_json::from_str(&admin).expect("JSON");
        account["users"][0]["user"] = json!({"token": token.trim()});
        let file = self.dir.join("account.kubeconfig");
        write_secret(&file, &account.to_string());
        let prepared = IssuerSetup::init(&self.dir.join("chart"), "chart", &self.idp);
        prepared.enable_gateway();
        prepared.edit(|config| config["revocation"]["kubeconfig"] = json!(file));
        prepared
    }

    fn init(&self) -> IssuerSetup {
        IssuerSetup::init_gateway(&self.cluster, &self.dir.join("init"), "init", &self.idp)
    }

    /// Starts the issuer, and checks that a user gets exactly their own permissions through it.
    fn expect_access(&self, prepared: IssuerSetup) {
        let issuer = prepared.serve();
        let alice = Machine::new(&issuer.dir().with_extension("alice"), "alice", &self.idp);
        alice.trust_issuer(&issuer);
        alice.write_kubeconfig(&kubeconfig(vec![issuer.gateway_entry("here")]));
        assert_eq!(alice.whoami()["username"], "alice");
        alice.kubectl(&["get", "pods"]).expect_ok();
        let secrets = alice.kubectl(&["get", "secrets"]);
        secrets.expect_refused(&["User \"alice\" cannot list"]);
    }
}

/// Waits until `check --online` prints a line with all of these fragments. RBAC changes take effect after a moment.
fn wait_for_check_line(prepared: &IssuerSetup, fragments: &[&str]) {
    until(&format!("check reports {fragments:?}"), || {
        let mut check = Command::new(binary("gatepass-issuer"));
        check
            .args(["check", "--online", "--config"])
            .arg(prepared.config_file());
        let report = combined_output(&check.output().expect("gatepass-issuer runs"));
        let mut lines = report.lines();
        lines
            .any(|line| fragments.iter().all(|word| line.contains(word)))
            .then_some(())
    });
}

#[test]
#[ignore = "extended: needs Helm and Kubernetes 1.36"]
fn gateway_works_while_the_api_server_emulates_1_35() {
    let gateway = Gateway::new("emulated", &["--emulated-version=1.35"]);
    for prepared in [gateway.install(""), gateway.init()] {
        wait_for_check_line(&prepared, &["ok       gateway"]);
        gateway.expect_access(prepared);
    }
}

#[test]
#[ignore = "extended: needs Helm and Kubernetes 1.36"]
fn gateway_is_constrained_on_1_36() {
    let gateway = Gateway::new("constrained", &[]);
    for (prepared, role) in [
        (gateway.install(""), "chart:gatepass"),
        (gateway.init(), "gatepass-issuer"),
    ] {
        assert!(is_constrained(&cluster_role(&gateway.cluster, role)), "{role}");
        wait_for_check_line(&prepared, &["ok       gateway"]);
        gateway.expect_access(prepared);
    }
}

#[test]
#[ignore = "extended: needs Helm and Kubernetes 1.36"]
fn check_suggests_override_if_feature_gate_is_off() {
    let gateway = Gateway::new("gate-off", &["--feature-gates=ConstrainedImpersonation=false"]);
    let (by_chart, by_init) = (gateway.install(""), gateway.init());
    let admin = gateway.cluster.admin_kubeconfig();
    let (value, flag) = (
        "--set constrainedImpersonation=false",
        "--constrained-impersonation=false",
    );
    wait_for_check_line(&by_chart, &["FAILED   gateway", value]);
    wait_for_check_line(&by_init, &["FAILED   gateway", flag]);

    helm(&admin, "upgrade", value);
    let mut init = Command::new(binary("gatepass-issuer"));
    init.args(["init", "--gateway", flag, "--kubeconfig"]).arg(admin);
    let output = init.arg("--dir").arg(gateway.dir.join("again")).output();
    let output = output.expect("gatepass-issuer runs");
    assert!(output.status.success(), "{}", combined_output(&output));
    for prepared in [by_chart, by_init] {
        wait_for_check_line(
            &prepared,
            &["WARNING  gateway", "ConstrainedImpersonation is off"],
        );
        gateway.expect_access(prepared);
    }
}

#[test]
#[ignore = "extended: needs Helm"]
fn template_selects_impersonation_mode() {
    let kind = |name| format!("--api-versions=admissionregistration.k8s.io/v1/{name}AdmissionPolicy");
    let (old, new) = (kind("Validating"), kind("Mutating"));
    for (arguments, expected) in [
        ("--kube-version=1.36.1-gke.1".to_owned(), true),
        ("--kube-version=1.35.0".to_owned(), false),
        // Argo CD passes the cluster's API resources with `--api-versions`.
        (format!("--kube-version=1.36.0 {old} {new}"), true),
        (format!("--kube-version=1.36.0 {old}"), false),
        (
            format!("--kube-version=1.36.0 {old} --set=constrainedImpersonation=true"),
            true,
        ),
        (
            "--kube-version=1.36.0 --set=constrainedImpersonation=false".to_owned(),
            false,
        ),
    ] {
        assert_eq!(
            is_constrained(&render("ClusterRole", &arguments)),
            expected,
            "{arguments}"
        );
    }
}

#[test]
#[ignore = "extended: needs Helm"]
fn network_policy_reaches_nodes_under_cilium() {
    let policy = render("NetworkPolicy", "--set=idp.proxy=http://proxy.example.com:80");
    let rules = policy["spec"]["egress"].as_array().expect("rules");
    let allows_any_peer = |port: u16| {
        let port = json!({"port": port, "protocol": "TCP"});
        let rule = rules
            .iter()
            .find(|rule| rule["ports"].as_array().expect("ports").contains(&port));
        rule.expect("a rule for the port")["to"].is_null()
    };
    assert_eq!([443, 6443, 8443].map(allows_any_peer), [true; 3]);
    assert!(!allows_any_peer(80), "cloud metadata services stay unreachable");

    let (aws, cilium) = (
        "--set=signer.aws.key=arn",
        "--api-versions=cilium.io/v2/CiliumNetworkPolicy",
    );
    let policy = render("CiliumNetworkPolicy", &format!("{aws} {cilium}"));
    let to_agent =
        json!({"toEntities": ["host"], "toPorts": [{"ports": [{"port": "80", "protocol": "TCP"}]}]});
    assert_eq!(policy["spec"]["egress"], json!([to_agent]));
    for arguments in [aws, cilium, &format!("{aws} {cilium} --set=signer.aws.role=arn")] {
        assert!(render("CiliumNetworkPolicy", arguments).is_null(), "{arguments}");
    }
}

#[test]
#[ignore = "extended: needs Helm"]
fn pods_opt_out_of_injection() {
    let deployment = render("Deployment", "--set=web.enabled=true,tls.secret=tls");
    let (selector, pod) = (&deployment["spec"]["selector"], &deployment["spec"]["template"]);
    assert_eq!(pod["metadata"]["labels"]["sidecar.istio.io/inject"], "false");
    assert!(
        !selector.to_string().contains("istio"),
        "the label must not be in the selector, which is immutable"
    );
    assert_eq!(
        pod["metadata"]["annotations"]["eks.amazonaws.com/skip-containers"],
        pod["spec"]["initContainers"][0]["name"]
            .as_str()
            .expect("Headlamp's container")
    );
}

#[test]
#[ignore = "extended: needs Helm"]
fn documented_upgrade_replaces_one_signer_with_another() {
    let cluster = Cluster::start(&DIRS.dir("signer"));
    let admin = cluster.admin_kubeconfig();
    let vault =
        "--set=signer.vault.url=https://vault,signer.vault.key=k,signer.vault.version=1,signer.vault.role=r";
    helm(&admin, "install", &format!("--create-namespace {vault}"));
    let documented = &code_blocks("docs/keys.md", "sh")[1];
    let reuse = documented.split(' ').find(|word| word.ends_with("reuse-values"));
    let aws = "--set=signer.vault=null,signer.aws.key=arn";
    helm(&admin, "upgrade", &format!("{} {aws}", reuse.expect("a flag")));
    let config = cluster.admin_ok(&["get", "configmap", "gatepass", "--namespace=chart", "-oyaml"]);
    assert!(config.contains("aws:") && !config.contains("vault:"), "{config}");
}

#[test]
#[ignore = "extended: needs Helm and OpenSSH"]
fn sidecar_probes_the_configured_key() {
    let dir = DIRS.dir("probe");
    // The first key needs a confirmation that is never given, so only the second one signs.
    let script = r#"for key in broken working; do ssh-keygen -q -t ecdsa -N '' -f $key; done
        ssh-add -q -c broken && ssh-add -q working
        for key in $(ssh-add -l | cut -d ' ' -f 2) SHA256:absent ''; do
          SIGNING_KEY=$key sh "$0" probe && echo signs || echo fails
        done"#;
    let output = Command::new("ssh-agent")
        .args(["sh", "-c", script])
        .arg(root().join("deploy/chart/agent.sh"))
        .envs([("SSH_ASKPASS", "false"), ("SSH_ASKPASS_REQUIRE", "force")])
        .current_dir(dir)
        .output()
        .expect("ssh-agent runs");
    assert_eq!(
        output.stdout,
        b"fails\nsigns\nfails\nfails\n",
        "{}",
        combined_output(&output)
    );

    let agent =
        "--set=signer.agent.image=i,signer.agent.module=m,signer.agent.pinSecret=p,signer.agent.key=SHA256:k";
    let deployment = render("Deployment", agent);
    let variables = deployment["spec"]["template"]["spec"]["initContainers"][0]["env"].as_array();
    let expected = json!({"name": "SIGNING_KEY", "value": "SHA256:k"});
    assert!(variables.expect("variables").contains(&expected));
}

#[test]
#[ignore = "extended: needs Helm"]
fn template_omits_disabled_bearer_tokens() {
    // Older replicas reject the `bearerTokens` key, so the chart omits it when it is off. Helm reads `off` in a values file as `false`.
    for (mode, expected) in [
        ("off", json!({})),
        ("false", json!({})),
        ("whenNeeded", json!({"bearerTokens": "whenNeeded"})),
        ("always", json!({"bearerTokens": "always"})),
    ] {
        let map = render("ConfigMap", &format!("--set=gateway.bearerTokens={mode}"));
        let config = map["data"]["issuer.yaml"].as_str().expect("the configuration");
        let config: Value = serde_saphyr::from_str(config).expect("YAML");
        assert_eq!(config["gateway"], expected, "{mode}");
    }
}
