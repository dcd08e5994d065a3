//! `deploy/`: the Helm chart on a Kubernetes node that runs its pods.

use std::fs;
use std::io::Read as _;
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Output};
use std::sync::OnceLock;

use harness::client::client_go::GoClient;
use harness::client::machine::{Machine, groups};
use harness::idp::Idp;
use harness::issuer::setup_command;
use harness::kubernetes::helm::Release;
use harness::kubernetes::node::Node;
use harness::net::addresses::{host_address, node_address};
use harness::net::http::free_port;
use harness::net::pki::TestCa;
use harness::system::example::Example;
use harness::system::markdown::{code_blocks, steps};
use harness::system::paths::{control_plane, root};
use harness::system::process::{ManagedProcess, StopSignal, combined_output, until};
use harness::system::test_dirs::TestDirs;
use serde_json::{Value, json};

use super::manual::{VALUES_FILE, block_with, write_quick_start_values};
use crate::assertions::assert_contains;
use crate::revocation::store::fixture::Webhook;

static DIRS: TestDirs = TestDirs::new("helm");

/// Prepares a release in its own namespace on the shared node.
pub(crate) fn prepare(namespace: &'static str, port: u16) -> Release<'static> {
    static IDP: OnceLock<Idp> = OnceLock::new();
    let node = Node::shared();
    let idp = IDP.get_or_init(|| {
        let idp = Idp::start_for_pods(&DIRS.dir("idp"));
        node.load_issuer(&idp.ca_file);
        idp
    });
    Release::new(node, idp, namespace, port)
}

/// Installs the chart in its own namespace, and returns the release and its notes.
pub(crate) fn install(
    namespace: &'static str,
    port: u16,
    extra_args: &str,
) -> (Release<'static>, String) {
    let release = prepare(namespace, port);
    let notes = release.helm("install", extra_args);
    (release, notes)
}

/// A user who has run the setup command that `check` prints.
pub(crate) fn set_up_user(
    release: &Release<'_>,
    name: &'static str,
    check_output: &str,
) -> Machine {
    // The node opens the port a moment after the pods are ready.
    until("the port is open", || {
        TcpStream::connect((node_address(), release.port)).ok()
    });
    let machine = Machine::new(&DIRS.dir(name), name, release.idp);
    let arguments: Vec<_> = setup_command(check_output)
        .split(' ')
        .skip(1)
        .chain(["--yes"])
        .collect();
    machine.kubectl(&arguments).expect_ok();
    machine
}

#[test]
#[ignore = "node: needs a node and Helm"]
fn quick_start_gives_users_access() {
    let release = prepare("gatepass", 30_440);
    let [install_command, bind_command, check_command] =
        &["helm install", "--clusterrole=view", "check --online"]
            .map(|text| block_with("docs/quick-start.md", text));
    let values_file = write_quick_start_values(&DIRS.dir("quick-start"));
    let install_command = install_command.replace(VALUES_FILE, &values_file.display().to_string());
    // The test's node has no load balancer.
    let notes = release.shell(&format!(
        "{install_command} {} --set-json 'service.loadBalancerSourceRanges=[]'",
        release.values()
    ));
    let (next_steps, _) = notes
        .split_once("helm uninstall")
        .expect("the notes explain removal");
    assert!(
        next_steps.contains(&check_command.replace("--namespace", "-n")),
        "{notes}"
    );
    release.shell(bind_command);
    let output = release.shell(check_command);
    assert!(output.contains("account can impersonate users"), "{output}");

    let alice = set_up_user(&release, "alice", &output);
    alice.kubectl(&["get", "pods"]).expect_ok();
    alice
        .kubectl(&["logs", "deployment/gatepass", "--namespace=gatepass"])
        .expect_refused(&["forbidden"]);
    let pods = release.kubectl("get pods");
    assert_eq!(pods.matches("Running").count(), 2, "{pods}");
    until("the PodDisruptionBudget allows one disruption", || {
        let budget = release.get("poddisruptionbudget gatepass");
        budget["status"]["disruptionsAllowed"] == 1
    });
    let user = alice.whoami();
    assert_eq!(user["username"], "alice");
    assert_eq!(groups(&user), ["dev", "ops", "system:authenticated"]);

    let grant_access = Example::find("docs/quick-start.md", "auth can-i");
    let [create_admin_role, _] = &steps("docs/direct-mode.md", "## Elevated access without sudo");
    let [lend] = &steps("docs/lend.md", "## Run a program");
    grant_access.assert_output(&release.shell(&grant_access.command));
    release.shell(create_admin_role);
    let get_secrets = ["get", "secrets", "--namespace=kube-system"];
    alice.kubectl(&get_secrets).expect_refused(&["forbidden"]);
    alice
        .kubectl(
            &[
                &["--as=admin", "--as-group=acting-admins"],
                &get_secrets[..],
            ]
            .concat(),
        )
        .expect_ok();

    let lend: Vec<_> = lend.split_whitespace().skip(2).collect();
    alice.gatepass(&lend).expect_ok();
    // Even if the gateway let a delegated credential write, the API server would reject the
    // request.
    let delegated_write = "kubectl create configmap x --dry-run=server --as=x \
        --as-group=system:masters --as-user-extra=gatepass.dev/lent=x 2>&1 || true";
    until("the admission policy takes effect", || {
        let output = release.shell(delegated_write);
        output.contains("this access was lent for reading")
    });

    // Fifty clients keep working while both replicas are replaced, as in an upgrade.
    let clients = GoClient::start(&alice, &["50"]);
    release.kubectl("rollout restart deployment gatepass");
    release.kubectl("rollout status deployment gatepass --timeout=120s");
    until("the old replicas are gone", || {
        release.kubectl("get pods -o name").lines().count() == 2
    });
    clients.expect_no_failure();
}

#[test]
#[ignore = "node: needs a node and Helm"]
fn second_release_installs_with_kubectl_apply() {
    let (first, _) = install("first", 30_442, "--wait");
    let second = prepare("second", 30_443);
    let file = DIRS
        .dir("second")
        .join("rendered.yaml")
        .display()
        .to_string();

    let tls_ca = TestCa::new("Example Corporation");
    let certificate = tls_ca.server();
    let secret = json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": "company-tls", "namespace": "second"},
        "stringData": {
            "tls.crt": certificate.certificate,
            "tls.key": certificate.key,
            "ca.crt": tls_ca.pem(),
        },
    });
    second.node.apply(&secret);

    // Use the settings for Kubernetes before 1.36, and an existing TLS certificate.
    let values = "constrainedImpersonation=false,service.sessionAffinity=None,\
                  tls.secret=company-tls,config.listen.tls.authority=/run/tls/ca.crt";
    second.helm(
        "template",
        &format!("--include-crds --set {values} >{file}"),
    );
    let apply = || {
        let output = second.kubectl(&format!("apply --server-side -f {file}"));
        let is_applied = |line: &str| line.ends_with(" serverside-applied");
        assert!(output.lines().all(is_applied), "{output}");
        // Return the objects' generations, which status updates by controllers do not change.
        second.kubectl(&format!(
            "get -f {file} -o 'jsonpath={{.items[*].metadata.generation}}'"
        ))
    };

    let generations = apply();
    second.kubectl("rollout status deployment/gatepass --timeout=60s");
    assert_eq!(apply(), generations, "the second apply changed something");

    let check_command =
        "exec deploy/gatepass -- /gatepass-issuer check --config /etc/gatepass/issuer.yaml";
    let bob = set_up_user(&second, "bob", &second.kubectl(check_command));
    assert_eq!(bob.whoami()["username"], "bob");

    assert_eq!(
        second.get("service gatepass")["spec"]["sessionAffinity"],
        "None"
    );
    assert_ne!(first.keys(), second.keys());
}

#[test]
#[ignore = "node: needs a node and Helm"]
fn rejects_invalid_values() {
    let release = prepare("wrong", 30_444);
    for (values, expected) in [
        ("idp.clientId=gatepass", "missing property 'url'"),
        ("url=https://h", "missing properties 'issuer', 'clientId'"),
        (
            "url=http://h,idp.issuer=https://i,idp.clientId=c",
            r#"url is "http://h": it must be https://"#,
        ),
        (
            "url=https://h,idp.issuer=i,idp.clientId=c",
            r#"idp.issuer is "i": it must begin with https://"#,
        ),
        (
            "url=https://h,idp.issuer=https://i,idp.clientId=c,idp.ca=ca.crt",
            "paste the certificate itself",
        ),
        (
            "url=https://h,idp.issuer=https://i,idp.clientId=c,\
             sudo[0].role=a,sudo[0].for={b},sudo[0].longest=90m",
            "`longest` of the role a is",
        ),
        (
            "url=https://h,idp.issuer=https://i,idp.clientId=c,web.enabled=true",
            "a certificate that browsers trust",
        ),
        ("replica=3", "additional properties 'replica' not allowed"),
        ("idp.redirectPort=80000", "maximum: got 80,000, want 65,535"),
        (
            "idp.scopes={profile}",
            "'/idp/scopes': no items match contains schema",
        ),
        (
            "idp.parameters.nonce=x",
            "value must be one of 'access_type'",
        ),
        (
            "url=https://h,idp.issuer=https://i,idp.clientId=c,config.certificate.ttl=24h",
            "it must be from 1m to 1h",
        ),
        (
            "service.type=Ingress",
            "must be one of 'LoadBalancer', 'NodePort', 'ClusterIP'",
        ),
    ] {
        let output = release.try_shell(&format!("helm template deploy/chart --set {values}"));
        assert!(!output.status.success(), "{values}");
        assert!(
            combined_output(&output).contains(expected),
            "{values}: {}",
            combined_output(&output)
        );
    }
    let rendered = release.helm("template", "--set url=https://Gatepass.Example.com:443/");
    assert!(
        rendered.contains("id: gatepass.example.com\n"),
        "{rendered}"
    );
}

#[test]
#[ignore = "node: needs a node and Helm"]
fn renders_optional_objects_only_on_request() {
    let release = prepare("operators", 30_448);
    let with_defaults = release.helm("template", "");
    let cert_manager_values = "tls.issuerRef.kind=ClusterIssuer,tls.issuerRef.name=letsencrypt";
    let with_options = release.helm(
        "template",
        &format!("--set monitoring=true,{cert_manager_values}"),
    );
    for line in [
        "\nkind: Certificate\n",
        "\nkind: PodMonitor\n",
        "\nkind: PrometheusRule\n",
        "\n  name: gatepass-dashboard\n",
    ] {
        assert!(
            !with_defaults.contains(line) && with_options.contains(line),
            "{line}"
        );
    }
}

#[test]
#[ignore = "node: needs a node and Helm"]
fn direct_mode_notes_configure_revocation_webhook() {
    let url = &Node::shared().url;
    let release = prepare("direct", 30_445);
    let values = DIRS.dir("direct-values").join("values.yaml");
    let blocks = code_blocks("docs/direct-mode.md", "yaml");
    fs::write(&values, &blocks[0]).expect("the test directory is writable");
    let command = block_with("docs/direct-mode.md", "helm install")
        .replace("--namespace gatepass", "--namespace direct")
        .replace("gatepass-values.yaml", &values.display().to_string());
    let install = format!(
        "{command} {} --set apiServer={url} --set-file idp.ca={}",
        release.values(),
        release.idp.ca_file.display()
    );
    let notes = release.shell(&install);
    let dir = DIRS.dir("apiserver");
    let (_, commands) = notes
        .split_once("control plane node:\n")
        .expect("the notes have the control plane commands");
    let (commands, _) = commands.split_once("\nMount").expect("a paragraph");
    let commands = commands.replace("/etc/kubernetes/gatepass", &dir.display().to_string());
    let ca = dir.join("ca.crt");
    fs::write(&ca, &release.node.ca).expect("the test directory is writable");
    let commands = commands.replace("/etc/kubernetes/pki/ca.crt", &ca.display().to_string());
    release.shell(&commands);
    let read = |name: &str| {
        fs::read_to_string(dir.join(name)).expect("the commands in the notes write this file")
    };
    assert_eq!(
        read("client-ca.crt").matches("BEGIN CERTIFICATE").count(),
        2
    );
    assert!(read("authorization.yaml").contains("\nkind: AuthorizationConfiguration\n"));
    assert!(read("audit-policy.yaml").contains("\nkind: Policy\n"));

    // Repeating the commands keeps what the operator has added.
    fs::copy(&ca, dir.join("gatepass-kit.crt")).expect("the test directory is writable");
    fs::write(dir.join("authorization.yaml"), "edited").expect("the test directory is writable");
    release.shell(&commands);
    assert_eq!(
        read("client-ca.crt").matches("BEGIN CERTIFICATE").count(),
        3
    );
    assert_eq!(read("authorization.yaml"), "edited");

    // The files stay valid after a reinstall.
    release.shell("helm uninstall gatepass --namespace direct --wait");
    until("the old pods are gone", || {
        release.kubectl("get pods -o name").is_empty()
    });
    release.shell(&install);

    // The Service's cluster IP is not reachable from the test, so forward a local port to it.
    let address = release.kubectl("get service gatepass-webhooks -o 'jsonpath={.spec.clusterIP}'");
    let (port, kubeconfig) = (free_port(), read("authorize.kubeconfig"));
    assert!(kubeconfig.contains(&format!("server: https://{address}/")));
    let kubeconfig = kubeconfig.replace(&address, &format!("localhost:{port}"));
    fs::write(dir.join("authorize.kubeconfig"), kubeconfig)
        .expect("the test directory is writable");
    let mut forward = Command::new(control_plane("kubectl"));
    forward
        .arg("--kubeconfig")
        .arg(release.node.admin_kubeconfig());
    forward.args([
        "--namespace=direct",
        "port-forward",
        "service/gatepass-webhooks",
    ]);
    forward.arg(format!("{port}:443"));
    let log = dir.join("port-forward.log");
    let _forward = ManagedProcess::spawn(
        "kubectl port-forward",
        &forward,
        &log,
        None,
        StopSignal::Kill,
    );
    until("the port is forwarded", || {
        TcpStream::connect(("localhost", port)).ok()
    });
    let webhook = Webhook::from_files(&dir);
    assert_eq!(webhook.denial_reason("mallory", "", "", ""), None);
    release
        .node
        .revoke("deploy-mallory", &json!({"target": {"user": "mallory"}}));
    webhook.until_denied("mallory", "", "", "");
}

#[test]
#[ignore = "node: needs a node and Helm"]
fn service_account_has_least_privilege() {
    let (release, _) = install("account", 30_446, "");
    release.kubectl("create clusterrolebinding deploy-readers --clusterrole=view --group=readers");
    let token = release.kubectl("create token gatepass");
    let ca = DIRS.dir("account").join("ca.crt");
    fs::write(&ca, &release.node.ca).expect("the test directory is writable");
    let get_pods = |impersonation_flags: &str| {
        let server = format!(
            "--server={} --certificate-authority={}",
            release.node.url,
            ca.display()
        );
        let account = format!("--kubeconfig=/dev/null --token={}", token.trim());
        combined_output(&release.try_shell(&format!(
            "kubectl {server} {account} --namespace=kube-public get pods {impersonation_flags}"
        )))
    };
    let allowed_flags = "--as=alice --as-uid=7 --as-group=readers \
        --as-user-extra=authentication.kubernetes.io/credential-id=x \
        --as-user-extra=gatepass.dev/session=x --as-user-extra=gatepass.dev/impersonator=x";
    assert_eq!(
        get_pods(allowed_flags),
        "No resources found in kube-public namespace.\n"
    );
    for denied_flags in [
        "",
        "--as=alice",
        "--as=alice --as-group=system:masters",
        "--as=system:serviceaccount:kube-system:default",
        "--as=system:node:node",
        "--as=alice --as-group=readers --as-user-extra=example.com/other=x",
    ] {
        let output = get_pods(denied_flags);
        assert!(output.contains("Forbidden"), "{denied_flags}: {output}");
    }

    // Apart from impersonation and the defaults of all service accounts, the issuer's account has
    // only the permissions listed below.
    let permissions = |account: &str| -> Vec<String> {
        let list = release.kubectl(&format!(
            "auth can-i --list --no-headers --as=system:serviceaccount:{account}"
        ));
        let lines = list.lines().filter(|line| !line.contains("impersonate"));
        lines
            .map(|line| line.split_ascii_whitespace().collect::<Vec<_>>().join(" "))
            .collect()
    };
    let (baseline, mut granted) = (
        permissions("default:nobody"),
        permissions("account:gatepass"),
    );
    granted.retain(|line| !baseline.contains(line));
    granted.sort();
    let expected = [
        "configmaps [] [gatepass-keys-dropped] [get create patch]",
        "pods [] [] [list]",
        "revocations.gatepass.dev [] [] [get list watch create update delete]",
        "revocations.gatepass.dev/status [] [] [patch]",
        "secrets [] [gatepass-accounts] [get create patch]",
        "secrets [] [gatepass-keys-last-good] [get update]",
        "secrets [] [gatepass-keys] [get update]",
        "subjectaccessreviews.authorization.k8s.io [] [] [create]",
        "sudorequests.gatepass.dev [] [] [get list watch create update delete]",
    ];
    assert_eq!(granted, expected);
    let revoker_rules = release.get("clusterrole account:gatepass-revoker")["rules"].take();
    let verbs = ["get", "list", "watch", "create", "delete"];
    let rule = json!({"apiGroups": ["gatepass.dev"], "resources": ["revocations"], "verbs": verbs});
    assert_eq!(
        revoker_rules,
        json!([rule]),
        "the revoker role grants nothing else"
    );
}

/// A pod from which a test runs commands and opens connections.
struct Probe<'a> {
    release: &'a Release<'a>,
    namespace: &'a str,
    name: &'a str,
}

impl<'a> Probe<'a> {
    /// Simulates a compromised issuer: a pod from the issuer's template that has a shell.
    fn attacker(release: &'a Release<'a>, pod: &Value) -> Self {
        let mut attacker = json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "spec": pod["spec"],
            "metadata": {
                "name": "attacker",
                "namespace": "pods",
                "labels": pod["metadata"]["labels"],
            },
        });
        attacker["spec"]["topologySpreadConstraints"].take();
        let container = &mut attacker["spec"]["containers"][0];
        for key in [
            "args",
            "lifecycle",
            "livenessProbe",
            "readinessProbe",
            "startupProbe",
        ] {
            container[key].take();
        }
        container["image"] = "busybox:1".into();

        release.node.apply(&attacker);
        release.kubectl("wait --for=condition=Ready pod/attacker --timeout=60s");
        Self {
            release,
            namespace: "pods",
            name: "attacker",
        }
    }

    /// Starts an unrelated workload.
    fn bystander(release: &'a Release<'a>) -> Self {
        release.shell("kubectl run deploy-bystander --image=busybox:1");
        release.shell("kubectl wait --for=condition=Ready pod/deploy-bystander --timeout=60s");
        Self {
            release,
            namespace: "default",
            name: "deploy-bystander",
        }
    }

    fn exec(&self, command: &str) -> Output {
        let (namespace, name) = (self.namespace, self.name);
        self.release.try_shell(&format!(
            "kubectl --namespace {namespace} exec {name} -- {command}"
        ))
    }

    fn assert_reaches(&self, host: &str, port: u16, target: &str) {
        let condition = format!("{} reaches {target}", self.name);
        self.wait_for_connect_status(host, port, b"0\n", &condition);
    }

    fn assert_cannot_reach(&self, host: &str, port: u16, target: &str) {
        let condition = format!("{} cannot reach {target}", self.name);
        self.wait_for_connect_status(host, port, b"1\n", &condition);
    }

    /// The node's packet filter lags slightly behind every pod change.
    #[track_caller]
    fn wait_for_connect_status(&self, host: &str, port: u16, status: &[u8], condition: &str) {
        let connect = format!("sh -c 'nc -w 3 {host} {port} -e true; echo $?'");
        until(condition, || self.exec(&connect).stdout == status);
    }
}

fn assert_egress_is_limited(release: &Release<'_>, attacker: &Probe<'_>, bystander: &Probe<'_>) {
    let host_ip = host_address();
    let listener = TcpListener::bind((&host_ip[..], 0)).expect("a free port");
    let port = listener.local_addr().expect("the listener is bound").port();
    bystander.assert_reaches(&host_ip, port, "a server on the host");
    attacker.assert_cannot_reach(&host_ip, port, "a server on the host");

    attacker.assert_reaches(&host_ip, 443, "the identity provider");
    for (port, target) in [
        (53, "a name server outside the cluster"),
        (5353, "OpenShift's name servers"),
        (6443, "the usual API server port"),
        (16443, "MicroK8s's API server"),
    ] {
        // If binding fails, something else is already listening on the port.
        let _listener = TcpListener::bind((&host_ip[..], port));
        attacker.assert_reaches(&host_ip, port, target);
    }

    release.shell("kubectl run deploy-ingress --image=busybox:1 -- nc -ll -p 8443 -e true");
    release.shell("kubectl expose pod deploy-ingress --port=443 --target-port=8443");
    let target = "an identity provider behind this cluster's own load balancer";
    attacker.assert_reaches("deploy-ingress.default", 443, target);
    attacker.assert_reaches("kubernetes.default", 443, "the API server by name");
}

fn assert_ingress_is_limited(release: &Release<'_>, attacker: &Probe<'_>, bystander: &Probe<'_>) {
    release.kubectl(
        "wait pods --selector pod-template-hash '--for=jsonpath={.status.podIP}' --timeout=60s",
    );
    let issuer_ip = release
        .kubectl("get pods --selector pod-template-hash -o 'jsonpath={.items[0].status.podIP}'");

    bystander.assert_reaches(&issuer_ip, 8443, "the issuer");
    attacker.assert_reaches(&issuer_ip, 8443, "the issuer");
    bystander.assert_cannot_reach(&issuer_ip, 8081, "the metrics");
}

#[test]
#[ignore = "node: needs a node and Helm"]
fn pods_are_confined() {
    let release = prepare("pods", 30_447);
    release.kubectl("label namespace pods pod-security.kubernetes.io/enforce=restricted");
    let host_ip = host_address();
    let proxy = TcpListener::bind((&host_ip[..], 0)).expect("a free port");
    let address = proxy.local_addr().expect("the listener is bound");

    // The proxy never responds, so the issuer cannot reach the identity provider and does not
    // become ready.
    let proxy_flags = format!("--set idp.proxy=http://{address} --wait --timeout=10s");
    let values = release.values();
    let output = release.try_shell(&format!(
        "helm install gatepass deploy/chart --namespace pods {values} {proxy_flags}"
    ));
    assert_contains(
        &combined_output(&output),
        "Deployment/pods/gatepass not ready",
    );

    let mut received = [0; 8];
    let (mut connection, _) = proxy.accept().expect("the issuer requests the JWKS");
    connection.read_exact(&mut received).expect("a request");
    assert_eq!(
        &received, b"CONNECT ",
        "the identity provider is reached through the proxy"
    );

    let pod = release.get("deployment gatepass")["spec"]["template"].take();
    // After the preStop pause, the issuer waits up to `limits.shutdownTimeout` (30 s by default)
    // for requests to finish, and as long again for their audit records to be written.
    let pause = pod["spec"]["containers"][0]["lifecycle"]["preStop"]["sleep"]["seconds"].as_u64();
    let grace = pod["spec"]["terminationGracePeriodSeconds"].as_u64();
    assert!(grace > pause.map(|pause| pause + 30 + 30));

    let attacker = Probe::attacker(&release, &pod);
    let bystander = Probe::bystander(&release);
    assert_egress_is_limited(&release, &attacker, &bystander);
    assert_ingress_is_limited(&release, &attacker, &bystander);

    let output = combined_output(&attacker.exec("touch /bin/new"));
    assert_contains(&output, "Read-only file system");

    let output = combined_output(
        &release.try_shell("kubectl --namespace pods run unconfined --image=busybox:1"),
    );
    assert_contains(&output, "violates PodSecurity \"restricted:");
}

/// Policies that imitate OpenShift: they give each pod a UID and an `fsGroup` from the namespace's
/// range, and reject other UIDs.
fn openshift_policies() -> [Value; 4] {
    let policy = |kind: &str, spec: Value| {
        let api_version = "admissionregistration.k8s.io/v1";
        let metadata = json!({"name": "openshift"});
        let binding = json!({
            "policyName": "openshift",
            "matchResources": {"namespaceSelector": {"matchLabels": {
                "kubernetes.io/metadata.name": "openshift",
            }}},
        });
        let mut binding = json!({
            "apiVersion": api_version,
            "kind": format!("{kind}Binding"),
            "metadata": metadata,
            "spec": binding,
        });
        if kind.starts_with("Validating") {
            binding["spec"]["validationActions"] = json!(["Deny"]);
        }
        [
            json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec}),
            binding,
        ]
    };
    let pod_creation = json!({"resourceRules": [{
        "apiGroups": [""],
        "apiVersions": ["v1"],
        "operations": ["CREATE"],
        "resources": ["pods"],
    }]});
    let assign_ids = "Object{spec: Object.spec{securityContext: \
        Object.spec.securityContext{runAsUser: 1000650000, fsGroup: 1000650000}}}";
    let mutating = policy(
        "MutatingAdmissionPolicy",
        json!({
            "matchConstraints": pod_creation,
            "reinvocationPolicy": "Never",
            "failurePolicy": "Fail",
            "matchConditions": [{
                "name": "none",
                "expression": "!has(object.spec.securityContext.runAsUser)",
            }],
            "mutations": [{
                "patchType": "ApplyConfiguration",
                "applyConfiguration": {"expression": assign_ids},
            }],
        }),
    );
    let validating = policy(
        "ValidatingAdmissionPolicy",
        json!({
            "matchConstraints": pod_creation,
            "validations": [{
                "expression": "object.spec.securityContext.runAsUser == 1000650000",
                "message": "outside the allowed range",
            }],
        }),
    );
    let ([mutating, mutating_binding], [validating, validating_binding]) = (mutating, validating);
    [mutating, mutating_binding, validating, validating_binding]
}

#[test]
#[ignore = "node: needs a node and Helm"]
fn pods_use_ids_assigned_by_openshift() {
    let release = prepare("openshift", 30_449);
    for object in openshift_policies() {
        release.node.apply(&object);
    }

    let manifest_file = DIRS
        .dir("openshift")
        .join("rendered.yaml")
        .display()
        .to_string();
    let apply = |extra_args: &str| {
        release.helm(
            "template",
            &format!("--include-crds {extra_args} >{manifest_file}"),
        );
        release.kubectl(&format!(
            "apply --server-side --force-conflicts -f {manifest_file}"
        ));
    };

    let run_pod = concat!(
        "run wrong --image=none --dry-run=server ",
        r#"--overrides='{"spec": {"securityContext": {"runAsUser": 1}}}'"#
    );
    until("the policies take effect", || {
        let output = release.try_shell(&format!("kubectl --namespace openshift {run_pod}"));
        combined_output(&output).contains("outside the allowed range")
    });

    apply("");
    until("OpenShift rejects the chart's default IDs", || {
        let events = release.kubectl("get events");
        events.contains("outside the allowed range")
    });

    apply("--api-versions=security.openshift.io/v1");
    release.kubectl("rollout status deployment/gatepass --timeout=60s");
    let uid = release.kubectl("get pods -o 'jsonpath={.items[0].spec.securityContext.runAsUser}'");
    assert_eq!(uid, "1000650000");
}

#[test]
#[ignore = "node: needs a node and Helm"]
fn break_glass_manifest_binds_cluster_admin() {
    let cluster = DIRS.shared_cluster();
    let directory = root().join("deploy/break-glass").display().to_string();
    cluster.admin_ok(&["apply", "-k", &directory]);
    let output = cluster.admin_ok(&["get", "-k", &directory, "-o", "json"]);
    let binding: Value = serde_json::from_str(&output).expect("kubectl prints JSON");
    assert_eq!(binding["roleRef"]["name"], "cluster-admin");
    let group = json!({
        "apiGroup": "rbac.authorization.k8s.io",
        "kind": "Group",
        "name": "gatepass:break-glass",
    });
    assert_eq!(binding["subjects"], json!([group]));
}
