//! The gateway behind proxies: client addresses, separate CAs, and users who share a proxy's
//! connections. `pods/proxies.rs` runs kubectl's commands through each proxy.

use std::time::Instant;
use std::{fs, thread};

use harness::client::machine::Machine;
use harness::net::http::{Http, runtime};
use harness::net::ingress::{IngressConfig, Mode, Product};
use harness::net::load_balancer::CLIENT_ADDRESS;
use harness::net::pki::TestCa;
use harness::system::process::{HANG_TIMEOUT, until, write_atomically, write_secret};
use harness::system::test_dirs::TestDirs;
use harness::system::timing::assert_no_long_delay;
use harness::world::World;
use reqwest::Response;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::clients::libraries::admin_machine;
use crate::gateway::open_requests;

static DIRS: TestDirs = TestDirs::new("proxies");
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const REVIEWS: &str = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
const JSON: (&str, &str) = ("content-type", "application/json");
const FORGED_XFF: (&str, &str) = ("x-forwarded-for", "203.0.113.66");

/// Runs the `setup` command that the issuer prints for users, and logs in with kubectl.
pub(crate) fn run_setup(user: &Machine, command: &str) {
    let arguments = command.split(' ').skip(1).chain(["--yes", "--use"]);
    user.kubectl(&arguments.collect::<Vec<_>>()).expect_ok();
    user.whoami();
}

/// Logs in a new administrator, and returns their `Authorization` header.
fn bearer_token(world: &World, name: &str) -> String {
    let user = admin_machine(world, name);
    run_setup(&user, &world.issuer.setup_command());
    let credential = user.gatepass(&["get-credential", "--issuer", &world.issuer.url, "--gateway"]);
    format!(
        "Bearer {}",
        credential.expect_ok().json()["status"]["token"]
            .as_str()
            .expect("a token")
    )
}

/// Waits for the audit record of a request to `path`, and returns its client's IP address.
pub(crate) fn audited_address(issuer: &harness::issuer::Issuer, path: &str) -> String {
    let record = until("the request is audited", || {
        issuer
            .audit()
            .into_iter()
            .find(|record| record["path"] == path)
    });
    let remote = record["remote"].as_str().expect("an address");
    remote.rsplit_once(':').expect("a port").0.to_owned()
}

#[test]
fn trusted_proxy_can_forward_addresses_but_not_use_certificates() {
    let mut world = World::behind_gateway(&DIRS, "listed");
    let (identity, _) = world
        .machine_via_gateway("alice")
        .identity_at_gateway(&world.issuer);
    let ca = world.issuer.serving_ca.clone();
    let mtls_client = Http::with_client_cert(&ca, &identity.certificate, &identity.key);
    // Restarts the issuer with `address` as its only trusted proxy. Returns the status of a request
    // with a client certificate, and the audited address of a request with a forged
    // `X-Forwarded-For` header.
    let mut probe_with_trusted_proxy = |address: &str| {
        world.issuer.edit(|config| {
            config["gateway"]["bearerTokens"] = "always".into();
            config["listen"]["proxyProtocol"] = json!({"trustedProxies": [address]});
            config["listen"]["terminatingProxy"] = json!({"trustedProxies": [address]});
        });
        world.issuer.restart();
        let path = format!("{CONFIG_MAPS}/{address}");
        let url = format!("{}{path}", world.issuer.direct_url());
        let status = mtls_client
            .send("DELETE", &url, &[FORGED_XFF], Vec::new())
            .expect("a response")
            .status;
        let url = format!("{}/v1/certificates", world.issuer.direct_url());
        let refused = Http::trusting(&ca).send("POST", &url, &[FORGED_XFF, JSON], "{}".into());
        let id = refused.expect("a response").json()["requestId"].take();
        let record = until("the refusal is audited", || {
            world
                .issuer
                .audit()
                .into_iter()
                .find(|record| record["requestId"] == id)
        });
        (
            status,
            record["remote"].as_str().expect("an address").to_owned(),
        )
    };
    assert_eq!(
        probe_with_trusted_proxy("127.0.0.1"),
        (401, "203.0.113.66:0".into())
    );
    let (status, remote) = probe_with_trusted_proxy("192.0.2.1");
    assert_eq!((status, &remote[..10]), (403, "127.0.0.1:"));
    assert_eq!(
        audited_address(&world.issuer, &format!("{CONFIG_MAPS}/192.0.2.1")),
        "127.0.0.1"
    );

    // 127.0.0.1 is no longer trusted, so a PROXY header from it fails the TLS handshake, and the
    // log names the setting.
    let records = world.issuer.audit();
    runtime().block_on(async {
        let mut stream = TcpStream::connect(("127.0.0.1", world.issuer.direct_port()))
            .await
            .expect("the server listens");
        stream
            .write_all(b"PROXY TCP4 203.0.113.66 192.0.2.1 1 443\r\n")
            .await
            .expect("the connection is open");
        assert_eq!(
            stream.read_u8().await.expect("a response"),
            21,
            "a TLS alert"
        );
    });
    assert_eq!(world.issuer.audit(), records);
    until("the issuer has logged the cause", || {
        let log = world.issuer.log();
        log.contains("listen.proxyProtocol.trustedProxies")
    });
}

/// Reads a watch until `text` appears. Returns `false` if the watch ends first.
fn read_until(watch: &mut Response, text: &str) -> bool {
    let mut received = String::new();
    while !received.contains(text) {
        // The text may span two chunks.
        received.drain(..received.len().saturating_sub(text.len()));
        let chunk =
            runtime().block_on(async { tokio::time::timeout(HANG_TIMEOUT, watch.chunk()).await });
        let Ok(Some(chunk)) = chunk.expect("the watch sends data or closes before the timeout")
        else {
            return false;
        };
        received += &String::from_utf8_lossy(&chunk);
    }
    true
}

/// Counts the established connections to a loopback port.
fn connections_to(port: u16) -> usize {
    let (table, port_and_state) = (
        fs::read_to_string("/proc/net/tcp").expect("Linux has /proc/net/tcp"),
        format!(":{port:04X} 01 "),
    );
    table
        .lines()
        .filter(|line| line.contains(&port_and_state))
        .count()
}

/// Two users alternate on the proxy's connections. Then one user stops reading a watch and is
/// revoked, while the other keeps watching.
fn assert_revocation_spares_other_user(
    name: &'static str,
    proxy: IngressConfig<'_>,
    is_multiplexed: bool,
) {
    let _runtime_guard = runtime().enter();
    let (world, ingress) = World::behind_ingress(&DIRS, name, proxy);
    let (url, http) = (
        format!("https://localhost:{}", ingress.port),
        &world.issuer.http,
    );
    let users = ["revoked", "other"].map(|role| format!("{name}-{role}"));
    let tokens = users.each_ref().map(|user| bearer_token(&world, user));
    let review =
        json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"}).to_string();
    let whoami = |headers: &[(&str, &str)]| {
        let response = http.send(
            "POST",
            &format!("{url}{REVIEWS}"),
            headers,
            review.clone().into(),
        );
        response.expect("a response").json()["status"]["userInfo"]["username"].clone()
    };
    for (user, token) in users.iter().zip(&tokens).cycle().take(10) {
        assert_eq!(whoami(&[JSON, ("authorization", token)]), **user);
        assert!(whoami(&[JSON]).is_null());
    }

    let path = format!("{CONFIG_MAPS}/{name}");
    let update = |text: String| {
        let object = json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": name},
            "data": {"text": text},
        });
        let (cluster, admin) = (&world.cluster, &world.cluster.administrator);
        let response = Http::with_client_cert(&cluster.ca, &admin.certificate, &admin.key).send(
            "PUT",
            &format!("{}{path}", cluster.url),
            &[JSON],
            object.to_string().into(),
        );
        assert_eq!(response.expect("a response").status, 200);
    };
    world.cluster.admin_ok(&["create", "configmap", name]);
    let watch_url = format!(
        "{url}{CONFIG_MAPS}?watch=true&resourceVersion=0&fieldSelector=metadata.name={name}"
    );
    let [mut unread_watch, mut other_watch] = tokens
        .each_ref()
        .map(|token| http.open(&watch_url, &[("authorization", token)]));
    let connections = connections_to(world.issuer.direct_port());
    assert_eq!(
        connections == 1,
        is_multiplexed,
        "{connections} connections"
    );
    // The large events fill the buffers between the gateway and the unread watch, unless the kernel
    // has enlarged them. On a multiplexed connection, HAProxy would then stop reading for both
    // users, so send small events there. The issuer's unit tests cover full buffers.
    let size = if is_multiplexed { 100 } else { 1_000_000 };
    for number in 0..16 {
        update(format!("{} event-{number}.", "x".repeat(size)));
        assert!(read_until(&mut other_watch, &format!("event-{number}.")));
    }
    assert_eq!(open_requests(&world.issuer.metrics()), 2);

    world
        .cluster
        .revoke(name, &json!({"target": {"user": users[0]}}));
    let revoked_at = Instant::now();
    until("one watch is closed", || {
        open_requests(&world.issuer.metrics()) == 1
    });
    assert_no_long_delay(
        &format!("an unread watch behind {name} is closed"),
        revoked_at.elapsed(),
    );
    update("after the revocation".into());
    assert!(read_until(&mut other_watch, "after the revocation"));
    assert!(!read_until(&mut unread_watch, "after the revocation"));
    assert!(whoami(&[JSON, ("authorization", &tokens[0])]).is_null());

    // The proxy either appends the real address to the forged `X-Forwarded-For` header or replaces
    // the header.
    let headers = [("authorization", &*tokens[1]), FORGED_XFF];
    let deleted = http.send(
        "DELETE",
        &format!("{}{path}", world.issuer.url),
        &headers,
        Vec::new(),
    );
    assert_eq!(deleted.expect("a response").status, 200);
    assert_eq!(
        audited_address(&world.issuer, &path),
        CLIENT_ADDRESS.to_string()
    );
}

#[test]
#[ignore = "tools: needs HAProxy"]
fn revocation_spares_others_on_one_http2_connection() {
    let proxy = IngressConfig {
        extra: "proto h2",
        ..IngressConfig::new(Product::Haproxy, Mode::Terminate)
    };
    assert_revocation_spares_other_user("haproxy-http2", proxy, true);
}

#[test]
#[ignore = "tools: needs Traefik, nginx and HAProxy"]
fn revocation_spares_others_in_a_connection_pool() {
    for (name, product) in [
        ("traefik", Product::Traefik),
        ("nginx", Product::Nginx),
        ("haproxy", Product::Haproxy),
    ] {
        assert_revocation_spares_other_user(
            name,
            IngressConfig::new(product, Mode::Terminate),
            false,
        );
    }
}

#[test]
#[ignore = "tools: needs Traefik"]
fn refused_writes_do_not_fail_others_in_a_connection_pool() {
    let proxy = IngressConfig::new(Product::Traefik, Mode::Terminate);
    let (world, ingress) = World::behind_ingress(&DIRS, "refused-writes", proxy);
    let token = bearer_token(&world, "pool-writer");

    let http = &world.issuer.http;
    let url = format!("https://localhost:{}{REVIEWS}", ingress.port);
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
    let status = |headers: &[(&str, &str)], padding: usize| {
        let body = format!("{review}{}", " ".repeat(padding));
        let response = http.send("POST", &url, headers, body.into());
        response.expect("a response").status
    };

    // A request meets a closing connection only if several clients compete for the pool.
    thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                for padding in (0..500_000).step_by(10_000) {
                    assert_eq!(status(&[JSON], padding), 401);
                    assert_eq!(status(&[JSON, ("authorization", &token)], 0), 201);
                }
            });
        }
    });
}

#[test]
#[ignore = "tools: needs Traefik"]
fn plugin_commands_work_behind_terminating_proxy() {
    let (mut world, _ingress) = World::behind_ingress(
        &DIRS,
        "scopes",
        IngressConfig::new(Product::Traefik, Mode::Terminate),
    );
    let replica = world.issuer.replica("replica");
    // The impostor replica has the correct HMAC key, but a serving certificate from another CA.
    let (dir, other_ca) = (world.issuer.dir(), TestCa::new("another CA"));
    let other_identity = other_ca.server();
    write_atomically(&dir.join("other.crt"), &other_identity.certificate);
    write_secret(&dir.join("other.key"), &other_identity.key);
    write_atomically(&dir.join("other-ca.crt"), &other_ca.pem());
    let impostor = world.issuer.replica_with("impostor", |config| {
        config["listen"]["tls"] =
            json!({"certificate": "other.crt", "key": "other.key", "authority": "other-ca.crt"});
    });
    let addresses = [replica.port, impostor.port].map(|port| format!("127.0.0.1:{port}"));
    world.issuer.edit(|config| {
        config["sudo"] = json!([{"role": "behind-proxy", "for": ["dev"]}]);
        config["listen"]["replicas"] = json!(addresses);
    });
    world.issuer.restart();
    let binding = "create clusterrolebinding behind-proxy --clusterrole=cluster-admin \
        --group=gatepass:sudo:behind-proxy";
    world
        .cluster
        .admin_ok(&binding.split(' ').collect::<Vec<_>>());
    world.cluster.allow_list_pods("dev");
    let alice = world.machine_without_desktop("alice");
    fs::remove_file(alice.dir.join("kubeconfig")).expect("the harness wrote a kubeconfig");
    run_setup(&alice, &world.issuer.setup_command());
    let run = |arguments: &str| alice.kubectl(&arguments.split(' ').collect::<Vec<_>>());

    run("create configmap behind-proxy").expect_refused(&["forbidden"]);
    run("gatepass sudo --reason INC-42 -- kubectl create configmap behind-proxy").expect_ok();
    run("gatepass lend --read --namespace default -- kubectl get pods").expect_ok();
    run("gatepass lend --read --namespace default -- kubectl get secrets")
        .expect_refused(&["Forbidden"]);
    let operator = admin_machine(&world, "proxy-operator");
    run_setup(&operator, &world.issuer.setup_command());
    let who = operator.gatepass(&["who"]);
    assert!(
        who.stdout.contains("alice") && who.stdout.contains(&CLIENT_ADDRESS.to_string()),
        "{who:?}"
    );
    assert_eq!(
        addresses.map(|address| who.stderr.contains(&address)),
        [false, true],
        "{who:?}"
    );
    alice.gatepass(&["logout"]).expect_ok();

    // Simulate a proxy with a publicly trusted certificate: stop advertising its CA, and add that
    // CA to the system's trust store.
    world.issuer.edit(|config| {
        config["listen"]["terminatingProxy"] = json!({"trustedProxies": ["127.0.0.1"]})
    });
    world.issuer.restart();
    world.issuer.wait_for_public_url();
    let system_cas = world.issuer.serving_ca_file();
    let run = |args: &[&str]| {
        operator.run(
            operator
                .command("kubectl")
                .args(args)
                .env("SSL_CERT_FILE", &system_cas),
        )
    };
    let setup = [
        "gatepass",
        "setup",
        &world.issuer.url,
        "--system-ca",
        "--yes",
    ];
    run(&setup).expect_refused(&["conflicts with the CA in your settings"]);

    operator.configure(|config| config["issuers"] = json!([]));
    run(&setup).expect_ok();
    operator.forget_credential();
    run(&["get", "pods"]).expect_ok();
    let cluster = run(&["config", "view", "--output=jsonpath={.clusters}"])
        .expect_ok()
        .stdout;
    assert!(
        cluster.contains(&world.issuer.url) && !cluster.to_lowercase().contains("authority"),
        "{cluster}"
    );
}
