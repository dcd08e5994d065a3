//! kubectl and client-go through real proxies. Each proxy is tested with TLS termination and with
//! TLS passthrough.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use harness::client::client_go::GoClient;
use harness::client::machine::Machine;
use harness::idp::Idp;
use harness::issuer::IssuerSetup;
use harness::kubernetes::node::Node;
use harness::net::http::{Http, free_port};
use harness::net::ingress::{IngressConfig, Mode, Product};
use harness::net::load_balancer::CLIENT_ADDRESS;
use harness::system::process::{ManagedProcess, StopSignal, until, write_atomically};
use harness::system::test_dirs::TestDirs;
use serde_json::json;

use crate::gateway::proxies::{audited_address, run_setup};

static DIRS: TestDirs = TestDirs::new("ingress");
const POD: &str = "behind-proxy";
const SCRIPT: &str = "mkdir /tmp/www; echo hello >/tmp/www/index.html; httpd -p 8080 -h /tmp/www; \
    while sleep 1; do echo tick; done";

/// Checks the protocol in the output of `kubectl -v=6`. kubectl falls back to SPDY silently, and
/// from 1.38 it ignores the variables that select SPDY.
#[track_caller]
fn assert_last_upgrade_used(method: &str, log: &str) {
    let upgrade = log.lines().rfind(|line| line.contains(r#"status="101"#));
    let verb = format!("verb={method:?}");
    assert!(upgrade.is_some_and(|line| line.contains(&verb)), "{log}");
}

#[test]
#[ignore = "node: needs a node, Traefik, nginx and HAProxy"]
fn kubectl_works_through_every_proxy() {
    let (node, idp) = (Node::shared(), Idp::start(&DIRS.dir("idp")));
    idp.set(&json!({"ttl": {"IdToken": 60}}));

    // This call creates the Revocation CRD and the issuers' service account.
    node.issuer_kubeconfig();
    node.admin_ok(&[
        "create",
        "clusterrolebinding",
        POD,
        "--clusterrole=cluster-admin",
        "--group",
        POD,
    ]);
    node.admin_ok(&["run", POD, "--image=busybox:1", "--", "sh", "-c", SCRIPT]);
    node.admin_ok(&[
        "wait",
        "--for=condition=Ready",
        "--timeout=180s",
        "pod",
        POD,
    ]);

    // Run the six cases in parallel, because each one has to wait for a credential renewal.
    std::thread::scope(|scope| {
        for (name, product, mode) in [
            ("traefik-terminating", Product::Traefik, Mode::Terminate),
            ("traefik-passthrough", Product::Traefik, Mode::Passthrough),
            ("nginx-terminating", Product::Nginx, Mode::Terminate),
            ("nginx-passthrough", Product::Nginx, Mode::Passthrough),
            ("haproxy-terminating", Product::Haproxy, Mode::Terminate),
            ("haproxy-passthrough", Product::Haproxy, Mode::Passthrough),
        ] {
            let (thread, idp) = (std::thread::Builder::new().name(name.into()), &idp);
            let run = move || {
                check_kubectl_through_proxy(node, idp, name, IngressConfig::new(product, mode))
            };
            thread.spawn_scoped(scope, run).expect("a thread starts");
        }
    });

    node.admin_ok(&["delete", "pod", POD, "--now", "--wait=false"]);
}

fn check_kubectl_through_proxy(
    node: &Node,
    idp: &Idp,
    name: &'static str,
    proxy: IngressConfig<'_>,
) {
    let dir = DIRS.dir(name);
    let setup = IssuerSetup::init(&dir.join("issuer"), name, idp);
    let _ingress = setup.behind_ingress(proxy);
    setup.edit(|config| config["certificate"]["ttl"] = "1m".into());
    let issuer = setup.for_cluster(node).serve();
    issuer.wait_for_public_url();
    idp.set_user(name, &json!({"groups": [POD]}));
    let user = Machine::without_desktop(&dir.join("user"), name, idp, None);
    run_setup(&user, &issuer.setup_command());
    let mut client = GoClient::start(&user, &["1", POD]);
    let kubectl = |args: &[&str]| user.kubectl_without_terminal(args).expect_ok().stdout;

    assert!(kubectl(&["get", "pods"]).contains(POD));
    let object = json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": name},
        "data": {"text": "x".repeat(200_000)},
    });
    write_atomically(&user.dir.join("home/object.json"), &object.to_string());
    assert!(kubectl(&["apply", "-f", "object.json"]).contains("created"));

    let spawn_kubectl = |args: &[&str], websockets: &str| {
        let mut command = user.kubectl_with_websockets(websockets);
        command.args(args);
        ManagedProcess::spawn(
            "kubectl",
            &command,
            &dir.join("kubectl.log"),
            Some(Stdio::piped()),
            StopSignal::Kill,
        )
    };
    let mut logs = spawn_kubectl(&["logs", "--follow", "--tail=0", POD], "true");
    let line = BufReader::new(logs.take_stdout().expect("a pipe"))
        .lines()
        .next();
    assert_eq!(line.expect("a line").expect("text"), "tick");
    drop(logs);

    // WebSocket starts with a GET request, and SPDY with a POST request.
    for (websockets, method) in [("true", "GET"), ("false", "POST")] {
        let mut exec = user.kubectl_with_websockets(websockets);
        exec.args(["exec", "-v=6", POD, "--", "echo", "executed"]);
        let output = user.run(&mut exec).expect_ok();
        assert_eq!(output.stdout, "executed\n");
        assert_last_upgrade_used(method, &output.stderr);

        let port = free_port();
        let _forward = spawn_kubectl(
            &["port-forward", "-v=6", POD, &format!("{port}:8080")],
            websockets,
        );
        let page = until("the port is forwarded (see kubectl.log)", || {
            Http::plain()
                .send("GET", &format!("http://127.0.0.1:{port}/"), &[], Vec::new())
                .ok()
        });
        assert_eq!(page.body, b"hello\n");
        let log = std::fs::read_to_string(dir.join("kubectl.log")).expect("kubectl's log");
        assert_last_upgrade_used(method, &log);
    }

    let issued_count = || {
        let records = issuer.audit().into_iter();
        records
            .filter(|record| record["event"] == "certificate.issued")
            .count()
    };
    until("the credential is renewed", || issued_count() > 1);
    // If the renewal broke the watch or the log stream, client-go would report it within
    // milliseconds, before this request completes.
    kubectl(&["delete", "configmap", name]);
    assert_eq!(
        client.lines(),
        ["watch"],
        "the watch started once, and no request failed"
    );

    let path = format!("/api/v1/namespaces/default/configmaps/{name}");
    assert_eq!(audited_address(&issuer, &path), CLIENT_ADDRESS.to_string());
    for record in issuer.audit() {
        let remote = record["remote"].as_str().expect("an address");
        assert!(
            remote.starts_with(&format!("{CLIENT_ADDRESS}:")),
            "{record}"
        );
        let is_bearer = record["authMethod"] == "bearerToken";
        assert!(
            record["event"] != "gateway.passed" || is_bearer == (proxy.mode == Mode::Terminate),
            "{record}"
        );
    }
}
