//! The Helm chart without a node: what it renders, and its RBAC on a real API server.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use harness::client::machine::{Machine, kubeconfig};
use harness::idp::Idp;
use harness::issuer::IssuerSetup;
use harness::kubernetes::cluster::Cluster;
use harness::system::panics::CheckedOutput as _;
use harness::system::paths::{binary, helm4, root};
use harness::system::process::{combined_output, until, write_secret};
use harness::system::test_dirs::TestDirs;
use serde_json::{Value, json};

static DIRS: TestDirs = TestDirs::new("chart");

/// Runs a Helm command for the release `gatepass` in the namespace `chart`, and returns its
/// standard output.
fn helm(kubeconfig: &Path, command: &str, args: &str) -> String {
    let output = Command::new(helm4())
        .args([command, "gatepass", "deploy/chart", "--namespace=chart"])
        .arg(
            "--set=url=https://gatepass.example.com,service.type=LoadBalancer,\
             idp.issuer=https://idp.example.com,idp.clientId=gatepass",
        )
        .args(args.split_whitespace())
        .env("KUBECONFIG", kubeconfig)
        .current_dir(root())
        .output()
        .expect("helm runs");
    assert!(
        output.status.success(),
        "{args}: {}",
        combined_output(&output)
    );
    String::from_utf8(output.stdout).expect("text")
}

/// The first object of this kind that `helm template` renders, or null.
fn render(kind: &str, args: &str) -> Value {
    let rendered = helm(Path::new("/dev/null"), "template", args);
    let objects: Vec<Value> = serde_saphyr::from_multiple(&rendered).expect("YAML");
    let found = objects.into_iter().find(|object| object["kind"] == kind);
    found.unwrap_or_default()
}

/// Whether a ClusterRole grants constrained impersonation. Panics unless it grants either
/// constrained or unconstrained impersonation, but not both.
fn is_constrained(role: &Value) -> bool {
    let rules = role["rules"].as_array().expect("rules");
    let has_verb = |verb: &str| rules.iter().any(|rule| rule["verbs"] == json!([verb]));
    assert_ne!(
        has_verb("impersonate"),
        has_verb("impersonate:user-info"),
        "{role}"
    );
    has_verb("impersonate:user-info")
}

fn cluster_role(cluster: &Cluster, name: &str) -> Value {
    serde_json::from_str(&cluster.admin_ok(&["get", "clusterrole", name, "-ojson"])).expect("JSON")
}

/// A dedicated API server of Kubernetes 1.37 or later and an identity provider, for testing a
/// gateway.
struct Fixture {
    idp: Idp,
    cluster: Cluster,
    dir: PathBuf,
}

impl Fixture {
    fn new(name: &'static str, flags: &[&str]) -> Self {
        let dir = DIRS.dir(name);
        let cluster = Cluster::start_with(&dir.join("cluster"), flags);
        let version = cluster.admin_ok(&["get", "--raw=/version"]);
        let minor = version.split_once("\"v1.").expect(&version).1;
        assert!(minor >= "37", "needs Kubernetes 1.37 or later: {version}");
        cluster.allow_list_pods("dev");
        let idp = Idp::start(&dir.join("idp"));
        Self { idp, cluster, dir }
    }

    /// Installs the chart, and prepares an issuer that uses its service account.
    fn install(&self, args: &str) -> IssuerSetup {
        let admin_kubeconfig = self.cluster.admin_kubeconfig();
        helm(
            &admin_kubeconfig,
            "install",
            &format!("--create-namespace {args}"),
        );
        let token = self
            .cluster
            .admin_ok(&["create", "token", "gatepass", "--namespace=chart"]);
        let text = fs::read_to_string(admin_kubeconfig).expect("the harness wrote the kubeconfig");
        let mut kubeconfig: Value = serde_json::from_str(&text).expect("JSON");
        kubeconfig["users"][0]["user"] = json!({"token": token.trim()});
        let file = self.dir.join("account.kubeconfig");
        write_secret(&file, &kubeconfig.to_string());
        let setup = IssuerSetup::init(&self.dir.join("chart"), "chart", &self.idp);
        setup.enable_gateway();
        setup.edit(|config| config["revocation"]["kubeconfig"] = json!(file));
        setup
    }

    /// Prepares an issuer with `gatepass-issuer init --gateway`.
    fn init(&self) -> IssuerSetup {
        IssuerSetup::init_gateway(&self.cluster, &self.dir.join("init"), "init", &self.idp)
    }

    /// Starts the issuer, and checks that a user gets exactly their own permissions through it.
    fn assert_user_access(&self, setup: IssuerSetup) {
        let issuer = setup.serve();
        let alice = Machine::new(&issuer.dir().with_extension("alice"), "alice", &self.idp);
        alice.trust_issuer(&issuer);
        alice.write_kubeconfig(&kubeconfig(vec![issuer.gateway_entry("here")]));
        assert_eq!(alice.whoami()["username"], "alice");
        alice.kubectl(&["get", "pods"]).expect_ok();
        let secrets = alice.kubectl(&["get", "secrets"]);
        secrets.expect_refused(&["User \"alice\" cannot list"]);
    }
}

/// Waits until `check --online` prints a line with all of these fragments. RBAC changes take effect
/// after a moment.
#[track_caller]
fn wait_for_check_line(setup: &IssuerSetup, fragments: &[&str]) {
    until(&format!("check reports {fragments:?}"), || {
        let mut check = Command::new(binary("gatepass-issuer"));
        check
            .args(["check", "--online", "--config"])
            .arg(setup.config_file());
        let report = combined_output(&check.checked_output());
        let mut lines = report.lines();
        lines.any(|line| fragments.iter().all(|fragment| line.contains(fragment)))
    });
}

#[test]
#[ignore = "node: needs Helm and Kubernetes 1.37"]
fn gateway_works_while_the_api_server_emulates_1_35() {
    let fixture = Fixture::new("emulated", &["--emulated-version=1.35"]);
    for setup in [fixture.install(""), fixture.init()] {
        wait_for_check_line(&setup, &["ok       gateway"]);
        fixture.assert_user_access(setup);
    }
}

#[test]
#[ignore = "node: needs Helm and Kubernetes 1.37"]
fn gateway_is_constrained_from_1_36() {
    let fixture = Fixture::new("constrained", &[]);
    for (setup, role) in [
        (fixture.install(""), "chart:gatepass"),
        (fixture.init(), "gatepass-issuer"),
    ] {
        assert!(
            is_constrained(&cluster_role(&fixture.cluster, role)),
            "{role}"
        );
        wait_for_check_line(&setup, &["ok       gateway"]);
        fixture.assert_user_access(setup);
    }
}

#[test]
#[ignore = "node: needs Helm and Kubernetes 1.37"]
fn check_suggests_override_if_feature_gate_is_off() {
    let fixture = Fixture::new(
        "gate-off",
        &["--feature-gates=ConstrainedImpersonation=false"],
    );
    let (chart_setup, init_setup) = (fixture.install(""), fixture.init());
    let admin_kubeconfig = fixture.cluster.admin_kubeconfig();
    let (helm_value, init_flag) = (
        "constrainedImpersonation: false",
        "--constrained-impersonation=false",
    );
    wait_for_check_line(&chart_setup, &["FAILED   gateway", helm_value]);
    wait_for_check_line(&init_setup, &["FAILED   gateway", init_flag]);

    let helm_flag = format!("--set {}", helm_value.replace(": ", "="));
    helm(&admin_kubeconfig, "upgrade", &helm_flag);
    let mut init = Command::new(binary("gatepass-issuer"));
    init.args(["init", "--gateway", init_flag, "--kubeconfig"])
        .arg(admin_kubeconfig);
    let output = init
        .arg("--dir")
        .arg(fixture.dir.join("again"))
        .checked_output();
    assert!(output.status.success(), "{}", combined_output(&output));
    for setup in [chart_setup, init_setup] {
        wait_for_check_line(
            &setup,
            &["WARNING  gateway", "ConstrainedImpersonation is off"],
        );
        fixture.assert_user_access(setup);
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn template_selects_impersonation_mode() {
    let api_versions_flag =
        |name| format!("--api-versions=admissionregistration.k8s.io/v1/{name}AdmissionPolicy");
    let (validating_api, mutating_api) = (
        api_versions_flag("Validating"),
        api_versions_flag("Mutating"),
    );
    for (args, expected) in [
        ("--kube-version=1.36.1-gke.1".to_owned(), true),
        ("--kube-version=1.35.0".to_owned(), false),
        // Argo CD passes the cluster's API resources with `--api-versions`.
        (
            format!("--kube-version=1.36.0 {validating_api} {mutating_api}"),
            true,
        ),
        (format!("--kube-version=1.36.0 {validating_api}"), false),
        (
            format!("--kube-version=1.36.0 {validating_api} --set=constrainedImpersonation=true"),
            true,
        ),
        (
            "--kube-version=1.36.0 --set=constrainedImpersonation=false".to_owned(),
            false,
        ),
    ] {
        assert_eq!(
            is_constrained(&render("ClusterRole", &args)),
            expected,
            "{args}"
        );
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn network_policy_reaches_nodes_under_cilium() {
    let policy = render(
        "NetworkPolicy",
        "--set=idp.proxy=http://proxy.example.com:80",
    );
    let rules = policy["spec"]["egress"].as_array().expect("rules");
    let allows_any_peer = |port: u16| {
        let port = json!({"port": port, "protocol": "TCP"});
        let rule = rules
            .iter()
            .find(|rule| rule["ports"].as_array().expect("ports").contains(&port));
        rule.expect("a rule for the port")["to"].is_null()
    };
    // API servers and ingress controllers often use a node's address, which under Cilium only a
    // rule without `to` allows.
    assert_eq!([443, 6443, 8443].map(allows_any_peer), [true; 3]);
    assert!(
        !allows_any_peer(80),
        "cloud metadata services stay unreachable"
    );

    // The EKS Pod Identity agent listens on port 80 of the node, so it needs a CiliumNetworkPolicy.
    let (aws, cilium) = (
        "--set=signer.aws.key=arn",
        "--api-versions=cilium.io/v2/CiliumNetworkPolicy",
    );
    let policy = render("CiliumNetworkPolicy", &format!("{aws} {cilium}"));
    let agent_rule = json!({
        "toEntities": ["host"],
        "toPorts": [{"ports": [{"port": "80", "protocol": "TCP"}]}],
    });
    assert_eq!(policy["spec"]["egress"], json!([agent_rule]));
    for args in [
        aws,
        cilium,
        &format!("{aws} {cilium} --set=signer.aws.role=arn"),
    ] {
        assert!(render("CiliumNetworkPolicy", args).is_null(), "{args}");
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn pods_opt_out_of_istio_and_eks_injection() {
    let deployment = render("Deployment", "--set=web.enabled=true,tls.secret=tls");
    let (selector, pod) = (
        &deployment["spec"]["selector"],
        &deployment["spec"]["template"],
    );
    assert_eq!(
        pod["metadata"]["labels"]["sidecar.istio.io/inject"],
        "false"
    );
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

/// Runs `script` with an empty SSH agent that confirms nothing. `$0` is the sidecar's script.
fn assert_probes(name: &'static str, script: &str, expected: &str) {
    let output = Command::new("ssh-agent")
        .args(["sh", "-c", script])
        .arg(root().join("deploy/chart/agent.sh"))
        .envs([("SSH_ASKPASS", "false"), ("SSH_ASKPASS_REQUIRE", "force")])
        .current_dir(DIRS.dir(name))
        .output()
        .expect("ssh-agent runs");
    assert_eq!(
        output.stdout,
        expected.as_bytes(),
        "{}",
        combined_output(&output)
    );
}

#[test]
#[ignore = "chart: needs Helm and OpenSSH"]
fn sidecar_probes_a_p384_key_that_is_alone_or_configured() {
    // The P-256 key needs a confirmation, so a probe that selects it fails.
    let script = r#"for bits in 256 384; do ssh-keygen -q -t ecdsa -b $bits -N '' -f p$bits; done
        probe() { SIGNING_KEY=$1 sh "$0" probe && echo signs || echo fails; }
        ssh-add -q p384 && probe
        ssh-add -q -c p256 && probe
        probe "$(ssh-keygen -l -f p384 | cut -d ' ' -f 2)""#;
    assert_probes("probe-p384", script, "signs\nfails\nsigns\n");
}

#[test]
#[ignore = "chart: needs Helm and OpenSSH"]
fn sidecar_probes_the_configured_key() {
    // The first key needs a confirmation that is never given, so only the second one signs.
    let script = r#"for key in broken working; do ssh-keygen -q -t ecdsa -N '' -f $key; done
        ssh-add -q -c broken && ssh-add -q working
        for key in $(ssh-add -l | cut -d ' ' -f 2) SHA256:absent ''; do
          SIGNING_KEY=$key sh "$0" probe && echo signs || echo fails
        done"#;
    assert_probes("probe", script, "fails\nsigns\nfails\nfails\n");

    let agent = "--set=signer.agent.image=i,signer.agent.module=m,\
                 signer.agent.pinSecret=p,signer.agent.key=SHA256:k";
    let deployment = render("Deployment", agent);
    let variables = deployment["spec"]["template"]["spec"]["initContainers"][0]["env"].as_array();
    let expected = json!({"name": "SIGNING_KEY", "value": "SHA256:k"});
    assert!(variables.expect("variables").contains(&expected));
}

#[test]
#[ignore = "chart: needs Helm"]
fn template_requires_renewal_unless_that_is_turned_off() {
    let on = json!({"requireRenewal": true, "renewalGrace": "2m"});
    let off = json!({"requireRenewal": false});

    for (flag, expected) in [
        ("--set=name=prod", &on),
        ("--set=gateway.streams.requireRenewal=null", &on),
        ("--set=gateway.streams.requireRenewal=false", &off),
    ] {
        let config_map = render("ConfigMap", flag);
        let config = config_map["data"]["issuer.yaml"].as_str();
        let config: Value = serde_saphyr::from_str(config.expect("a string")).expect("YAML");
        assert_eq!(config["gateway"]["streams"], *expected, "{flag}");
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn template_omits_disabled_bearer_tokens() {
    // Helm reads `off` in a values file as `false`, which the issuer would reject.
    for (mode, expected) in [
        ("off", Value::Null),
        ("false", Value::Null),
        ("whenNeeded", json!("whenNeeded")),
        ("always", json!("always")),
    ] {
        let config_map = render("ConfigMap", &format!("--set=gateway.bearerTokens={mode}"));
        let config = config_map["data"]["issuer.yaml"]
            .as_str()
            .expect("the configuration");
        let config: Value = serde_saphyr::from_str(config).expect("YAML");
        assert_eq!(config["gateway"]["bearerTokens"], expected, "{mode}");
    }
}
