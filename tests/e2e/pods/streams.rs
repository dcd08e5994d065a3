//! The gateway in front of a cluster with a node: kubectl's pod commands, and programs that use
//! client-go.

use std::io::{Read as _, Write as _};
use std::os::unix::fs::symlink;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use harness::client::client_go::GoClient;
use harness::client::library::Library;
use harness::client::machine::{Context, Machine, kubeconfig};
use harness::idp::Idp;
use harness::idp::ci_platform::CiPlatform;
use harness::issuer::{Issuer, IssuerSetup};
use harness::kubernetes::node::Node;
use harness::net::http::{Http, free_port};
use harness::system::clock::unix_time;
use harness::system::paths::{helm4, root};
use harness::system::process::{until, within};
use harness::system::test_dirs::TestDirs;
use harness::system::timing::assert_no_long_delay;
use serde_json::{Value, json};

use crate::clients::libraries::set_up;
use crate::gateway::metric;

static DIRS: TestDirs = TestDirs::new("streams");

/// A gateway for the node's cluster, and its identity provider.
pub(super) struct Gateway {
    pub(super) issuer: Issuer,
    pub(super) idp: Idp,
    pub(super) node: &'static Node,
}

impl Gateway {
    pub(super) fn new(name: &'static str, edit_config: impl FnOnce(&mut Value)) -> Self {
        let (dir, node) = (DIRS.dir(name), Node::shared());
        let idp = Idp::start(&dir.join("idp"));
        let setup = IssuerSetup::init(&dir.join("issuer"), name, &idp);
        setup.enable_gateway();
        setup.edit(edit_config);
        node.trust_client_ca(&setup.client_ca());
        let issuer = setup.for_cluster(node).serve();
        Self { issuer, idp, node }
    }

    /// A user without a role of their own.
    pub(super) fn user(&self, user: &'static str) -> Machine {
        let machine = Machine::new(&self.issuer.dir().join(user), user, &self.idp);
        machine.trust_issuer(&self.issuer);
        machine.write_kubeconfig(&kubeconfig(vec![self.issuer.gateway_entry("here")]));
        machine
    }

    /// A user with `cluster-admin`.
    fn administrator(&self, user: &'static str) -> Machine {
        let machine = self.user(user);
        self.grant_cluster_admin(user);
        machine
    }

    fn grant_cluster_admin(&self, user: &str) {
        let binding = json!({
            "apiVersion": "rbac.authorization.k8s.io/v1",
            "kind": "ClusterRoleBinding",
            "metadata": {"name": format!("gateway-{user}")},
            "roleRef": {
                "apiGroup": "rbac.authorization.k8s.io",
                "kind": "ClusterRole",
                "name": "cluster-admin",
            },
            "subjects": [{"kind": "User", "apiGroup": "rbac.authorization.k8s.io", "name": user}],
        });
        self.node.apply(&binding);
    }

    fn certificates_issued_to(&self, user: &str) -> usize {
        let records = self.issuer.audit().into_iter();
        let issued = records
            .filter(|record| record["username"] == user && !record["credentialId"].is_null());
        issued.count()
    }

    /// Simulates a controller in a pod, which authenticates with a service account token and caches
    /// its credential.
    fn controller(&self, platform: &CiPlatform) -> Machine {
        let machine = Machine::without_idp(&self.issuer.dir().join("controller"), None, None);
        machine.trust_issuer(&self.issuer);
        machine.configure(|config| config["keepJobCredential"] = true.into());
        let token = machine.dir.join("token");
        let claims = json!({"sub": "controller", "exp": unix_time() + 3600});
        std::fs::write(&token, platform.token(&self.issuer.url, &claims))
            .expect("the file is writable");
        let mut config = kubeconfig(vec![self.issuer.gateway_entry("here")]);
        config["users"][0]["user"]["exec"]["env"] =
            json!([{"name": "GATEPASS_ID_TOKEN_FILE", "value": token}]);
        machine.write_kubeconfig(&config);
        self.grant_cluster_admin("pod:controller");
        machine
    }
}

/// Runs a series of kubectl and Helm commands in a namespace, and records their output.
struct Scenario<'a> {
    machine: &'a Machine,
    namespace: &'a str,
    outputs: Vec<String>,
}

impl Scenario<'_> {
    fn command(&self, args: &[&str], websockets: &str) -> Command {
        let mut command = self.machine.kubectl_with_websockets(websockets);
        command.args(["--namespace", self.namespace]).args(args);
        command
    }

    /// Runs kubectl with `input` on stdin, and records its exit code and output. `websockets` is
    /// "true", or "false" for SPDY.
    fn run(&mut self, args: &[&str], input: &str, websockets: &str) {
        let command = self.command(args, websockets);
        self.record(command, &format!("{args:?} websocket={websockets}"), input);
    }

    fn helm(&mut self, args: &[&str]) {
        let mut command = self.machine.command("helm");
        command.args(["--namespace", self.namespace]).args(args);
        self.record(command, &format!("helm {}", args[0]), "");
    }

    fn record(&mut self, mut command: Command, label: &str, input: &str) {
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().expect("kubectl runs");
        let mut stdin = child.stdin.take().expect("a pipe");
        stdin
            .write_all(input.as_bytes())
            .expect("kubectl reads its stdin");
        drop(stdin);
        let out = child.wait_with_output().expect("kubectl exits");
        let (text, errors) = (
            String::from_utf8_lossy(&out.stdout),
            String::from_utf8_lossy(&out.stderr),
        );
        // Ignore the plugin's log lines.
        let errors = errors
            .lines()
            .filter(|line| line.to_lowercase().starts_with("error"));
        // Drop lines that vary between runs: diff headers name temporary files, and `cp` may exit
        // before it prints tar's messages.
        let is_stable = |line: &&str| {
            !["diff ", "--- ", "+++ ", "tar: ", "LAST DEPLOYED: "]
                .iter()
                .any(|prefix| line.starts_with(prefix))
        };
        let text = text.lines().filter(is_stable).chain(errors);
        let text = text.collect::<Vec<_>>().join("\n");
        let output = format!("{label}: {:?}\n{text}", out.status.code());
        self.outputs
            .push(output.replace(self.namespace, "NAMESPACE"));
    }

    /// Starts a command that listens on a local port, and records its response.
    fn fetch_through(&mut self, args: &[&str], websockets: &str, port: u16, path: &str) {
        let mut command = self.command(args, websockets);
        command.stdout(Stdio::null());
        let mut child = command.spawn().expect("kubectl runs");
        let url = format!("http://127.0.0.1:{port}{path}");
        let response = until("the local port responds", || {
            Http::plain()
                .send("GET", &url, &[], Vec::new())
                .ok()
                .filter(|response| response.status == 200)
        });
        child.kill().expect("the child process can be killed");
        child.wait().expect("the process exits");
        self.outputs.push(format!(
            "{}: {}",
            args[0],
            String::from_utf8_lossy(&response.body)
        ));
    }

    fn run_all(mut self) -> Vec<String> {
        let file = self.machine.dir.join("home/settings.yaml");
        let file = file.to_str().expect("a path");
        let settings = |value| {
            format!(
                "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: settings}}, data: {{a: \
                 '{value}'}}}}"
            )
        };
        let write_settings =
            |value| std::fs::write(file, settings(value)).expect("the home directory is writable");
        self.run(&["create", "namespace", self.namespace], "", "true");
        write_settings(1);
        self.run(&["apply", "-f", file], "", "true");
        write_settings(2);
        self.run(&["diff", "-f", file], "", "true");
        self.run(&["apply", "-f", file], "", "true");
        self.run(
            &[
                "patch",
                "configmap",
                "settings",
                "-p",
                "{\"data\": {\"b\": \"3\"}}",
            ],
            "",
            "true",
        );
        self.run(
            &["get", "configmap", "settings", "-o", "jsonpath={.data}"],
            "",
            "true",
        );
        self.run(&["get", "configmap", "no-such"], "", "true");
        let script = "echo one; echo two; mkdir /tmp/www; echo hello >/tmp/www/index.html; httpd \
            -f -p 8080 -h /tmp/www";
        self.run(
            &["run", "web", "--image=busybox:1", "--", "sh", "-c", script],
            "",
            "true",
        );
        self.run(
            &["wait", "--for=condition=Ready", "pod/web", "--timeout=60s"],
            "",
            "true",
        );
        self.run(&["logs", "web"], "", "true");
        let script = "for n in 1 2 3; do echo $n; sleep 1; done";
        self.run(
            &[
                "run",
                "count",
                "--image=busybox:1",
                "--",
                "sh",
                "-c",
                script,
            ],
            "",
            "true",
        );
        self.run(
            &[
                "wait",
                "--for=condition=Ready",
                "pod/count",
                "--timeout=60s",
            ],
            "",
            "true",
        );
        self.run(&["logs", "-f", "count"], "", "true");
        let watch = "get configmap settings --watch -o name --request-timeout=5s";
        self.run(&watch.split(' ').collect::<Vec<_>>(), "", "true");
        self.run(&["get", "pods", "-o", "name"], "", "true");
        // There is no metrics server, so this command must fail in the same way with and without
        // the gateway.
        self.run(&["top", "pods"], "", "true");
        self.run(
            &[
                "auth",
                "whoami",
                "-o",
                "jsonpath={.status.userInfo.username}",
            ],
            "",
            "true",
        );
        self.run(&["get", "pods", "--as=stranger"], "", "true");
        let chart = root().join("deploy/chart").display().to_string();
        let values = "url=https://h,idp.issuer=https://i,idp.clientId=c,service.type=ClusterIP";
        self.helm(&[
            "install",
            "gatepass",
            &chart,
            "--skip-crds",
            "--set",
            values,
        ]);
        self.helm(&["uninstall", "gatepass"]);
        self.run(&["api-resources", "-o", "name"], "", "true");
        let home = self.machine.dir.join("home");
        for websockets in ["true", "false"] {
            self.run(
                &[
                    "exec",
                    "web",
                    "--",
                    "sh",
                    "-c",
                    "echo out; echo err >&2; exit 7",
                ],
                "",
                websockets,
            );
            self.run(&["exec", "-i", "web", "--", "cat"], "typed", websockets);
            let cat = [
                "run",
                "cat",
                "-i",
                "--rm",
                "--quiet",
                "--restart=Never",
                "--image=busybox:1",
                "--",
                "sh",
                "-c",
                "read a; echo got $a",
            ];
            self.run(&cat, "attached\n", websockets);
            self.run(&["cp", file, "web:/tmp/copy"], "", websockets);
            let download_path = home.join("back");
            self.run(
                &[
                    "cp",
                    "web:/tmp/copy",
                    download_path.to_str().expect("a path"),
                ],
                "",
                websockets,
            );
            let copied = std::fs::read_to_string(&download_path).unwrap_or_default();
            self.outputs.push(copied);
            let port = free_port();
            self.fetch_through(
                &["port-forward", "pod/web", &format!("{port}:8080")],
                websockets,
                port,
                "/",
            );
        }
        let port = free_port();
        self.fetch_through(
            &["proxy", "--port", &port.to_string()],
            "true",
            port,
            "/version",
        );
        self.run(&["delete", "pod", "web", "count", "--now"], "", "true");
        self.outputs
    }
}

#[test]
#[ignore = "node: needs a node"]
fn kubectl_behaves_the_same_through_gateway() {
    let gateway = Gateway::new("scenario", |_| {});
    let alice = gateway.administrator("alice");
    symlink(helm4(), alice.dir.join("bin/helm")).expect("the scratch directory is new");
    alice.whoami();

    let via_gateway = Scenario {
        machine: &alice,
        namespace: "through",
        outputs: Vec::new(),
    }
    .run_all();

    alice.write_contexts(&[Context {
        name: "direct",
        cluster: gateway.node,
        issuer: &gateway.issuer,
    }]);
    let direct = Scenario {
        machine: &alice,
        namespace: "direct",
        outputs: Vec::new(),
    }
    .run_all();

    for (via_gateway, direct) in via_gateway.iter().zip(&direct) {
        assert_eq!(via_gateway, direct);
    }
    for expected in [
        "Some(7)\nout",
        "Some(0)\n1\n2\n3",
        "=5s\"] websocket=true: Some(0)\nconfigmap/settings",
        "typed",
        "got attached",
        "hello",
        "a: '2'",
        "alice",
        "User \"stranger\" cannot list",
        "STATUS: deployed",
        "release \"gatepass\" uninstalled",
        "gitVersion",
    ] {
        assert!(
            via_gateway.iter().any(|output| output.contains(expected)),
            "{expected}: {via_gateway:#?}"
        );
    }
}

#[test]
#[ignore = "node: needs a node"]
fn revocation_closes_all_streams() {
    let gateway = Gateway::new("revoked", |_| {});
    let bob = gateway.administrator("bob");
    bob.kubectl(&["run", "shell", "--image=busybox:1"])
        .expect_ok();
    bob.kubectl(&[
        "wait",
        "--for=condition=Ready",
        "pod/shell",
        "--timeout=60s",
    ])
    .expect_ok();

    let spawn_kubectl = |args: &[&str], websockets: &str| -> Child {
        let mut command = bob.kubectl_with_websockets(websockets);
        command
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        command.spawn().expect("kubectl runs")
    };

    // Wait for each shell's first output, because kubectl hangs for 30 s if the connection closes
    // while it is creating its SPDY streams.
    let open_shell = |websockets| {
        let mut shell = spawn_kubectl(
            &["exec", "-i", "shell", "--", "sh", "-c", "echo; cat"],
            websockets,
        );
        let output = shell.stdout.as_mut().expect("a pipe");
        output.read_exact(&mut [0]).expect("the shell works");
        shell
    };

    let port_mapping = format!("{}:8080", free_port());
    let mut streams = vec![
        spawn_kubectl(&["get", "pods", "--watch"], "true"),
        spawn_kubectl(&["logs", "-f", "shell"], "true"),
        open_shell("true"),
        open_shell("false"),
        spawn_kubectl(&["attach", "-i", "shell"], "true"),
    ];
    let mut forward = spawn_kubectl(&["port-forward", "shell", &port_mapping], "true");
    until("all six streams are open", || {
        gateway
            .issuer
            .metrics()
            .contains("gatepass_gateway_open_requests 6\n")
    });

    let revoked_at = Instant::now();
    gateway
        .node
        .revoke("gateway-bob", &json!({"target": {"user": "bob"}}));
    until("all streams are closed", || {
        gateway
            .issuer
            .metrics()
            .contains("gatepass_gateway_open_requests 0\n")
    });
    for child in &mut streams {
        until("kubectl has exited", || {
            child.try_wait().expect("waitpid succeeds")
        });
    }
    assert_no_long_delay("shells, logs and watches are closed", revoked_at.elapsed());

    forward.kill().expect("the child process can be killed");
    forward.wait().expect("the process exits");

    let record = until("the exec request is audited", || {
        let mut records = gateway.issuer.audit().into_iter();
        records.find(|record| record["path"] == "/api/v1/namespaces/default/pods/shell/exec")
    });
    assert!(record["seconds"].is_u64(), "{record}");
}

#[test]
#[ignore = "node: needs a node and client libraries"]
fn client_libraries_exec_in_a_pod() {
    let gateway = Gateway::new("libraries", |_| {});
    gateway.idp.set_user("carol", &json!({}));
    let carol = gateway.administrator("carol");
    set_up(&carol, &gateway.issuer.url);
    carol
        .kubectl(&["run", "libraries", "--image=busybox:1"])
        .expect_ok();
    carol
        .kubectl(&[
            "wait",
            "--for=condition=Ready",
            "pod/libraries",
            "--timeout=300s",
        ])
        .expect_ok();
    for library in [Library::Python, Library::Node] {
        let output = library.start(&carol).run("exec libraries");
        assert!(output.contains("output hello"), "{library:?}: {output}");
    }
}

#[test]
#[ignore = "node: needs a node"]
fn streams_survive_renewal_until_groups_change() {
    let platform = CiPlatform::start(&DIRS.dir("platform"));
    let gateway = Gateway::new("renewals", |config| {
        config["certificate"]["ttl"] = "1m".into();
        let url = config["cluster"]["url"].clone();
        let pod_provider = json!({
            "issuer": {
                "url": platform.provider.issuer,
                "audiences": [url],
                "certificateAuthority": platform.provider.ca,
            },
            "claimMappings": {"username": {"claim": "sub", "prefix": "pod:"}},
            "claimValidationRules": [{"claim": "sub", "requiredValue": "controller"}],
            "clients": [{"clientId": url, "flows": ["workload"], "binding": "off"}],
            "maxTokenAge": "1h",
        });
        let providers = config["authentication"]["jwt"].as_array_mut();
        providers
            .expect("init wrote a list of providers")
            .push(pod_provider);
    });
    gateway.idp.set(&json!({"ttl": {"IdToken": 60}}));

    let alice = gateway.administrator("alice");
    alice
        .kubectl(&[
            "run",
            "talker",
            "--image=busybox:1",
            "--",
            "sh",
            "-c",
            "while sleep 1; do date; done",
        ])
        .expect_ok();
    alice
        .kubectl(&[
            "wait",
            "--for=condition=Ready",
            "pod/talker",
            "--timeout=60s",
        ])
        .expect_ok();

    let issued_before = gateway.certificates_issued_to("alice");
    let mut client = GoClient::start(&alice, &["1", "talker"]);
    let mut controller = GoClient::start(&gateway.controller(&platform), &["1", ""]);
    within(
        Duration::from_secs(300),
        "both clients renewed 3 times",
        || {
            gateway.certificates_issued_to("alice") >= issued_before + 3
                && gateway.certificates_issued_to("pod:controller") >= 4
        },
    );
    for client in [&mut client, &mut controller] {
        assert_eq!(
            client.lines(),
            ["watch"],
            "the watch started once, and no request failed"
        );
    }

    gateway.idp.set_user("alice", &json!({"groups": ["ops"]}));
    // The group change must close the stream at the next renewal, so wait for less than two
    // lifetimes of the one-minute certificate.
    let last_line = within(Duration::from_secs(90), "the log stream is closed", || {
        client
            .lines
            .try_iter()
            .find(|line| line.contains("the log ended"))
    });
    assert!(last_line.contains("CANCEL"), "{last_line}");
}

#[test]
#[ignore = "node: needs a node"]
fn rolling_restart_fails_no_client_request() {
    let mut gateway = Gateway::new("rolling", |_| {});
    let alice = gateway.administrator("alice");
    alice.whoami();
    let mut other_replica = gateway.issuer.replica("other");
    let client = GoClient::start(&alice, &["50"]);
    let request_count =
        |metrics: String| -> usize { metric(&metrics, "gatepass_gateway_seconds_count") };
    for _ in 0..2 {
        let before = request_count(other_replica.metrics());
        gateway.issuer.restart();
        until("all clients use the other replica", || {
            request_count(other_replica.metrics()) > before + 500
        });
        other_replica.restart();
        until("the clients return to the first replica", || {
            request_count(gateway.issuer.metrics()) > 500
        });
    }
    client.expect_no_failure();
}
