//! Revocation at a real API server that calls the issuer's authorization webhook for every request.

use std::io::{Read, Write};
use std::time::{Duration, Instant};

use harness::client::cert_client::CertClient;
use harness::kubernetes::cluster::{Cluster, revocation};
use harness::net::pki::{Identity, TestCa};
use harness::net::tls;
use harness::operator::Operator;
use harness::system::process::until;
use harness::system::test_dirs::TestDirs;
use harness::system::timing::assert_no_long_delay;
use harness::world::World;
use serde_json::{Value, json};

static DIRS: TestDirs = TestDirs::new("webhook");

/// The HTTP status that the API server returns to each kind of client.
struct Statuses {
    user: u16,
    revoked: u16,
    node: u16,
    scheduler: u16,
    controller_manager: u16,
    break_glass: u16,
    unprivileged: u16,
}

#[test]
fn issuer_outage_locks_out_only_gatepass_logins() {
    let mut world = World::with_webhooks(&DIRS, "outage", |_| {});
    let cluster = &world.cluster;
    for group in ["dev", "gatepass:break-glass"] {
        cluster.allow_list_pods(group);
    }
    let alice = CertClient::from_machine(&world.machine("alice"), &world.issuer, cluster);
    let bob = CertClient::from_machine(&world.machine("bob"), &world.issuer, cluster);
    let spec = json!({"target": {"user": "bob"}, "loggedInBefore": "2100-01-01T00:00:00Z"});
    cluster.revoke("bob", &spec);
    let (_, response) = bob.wait_for_status(403, Instant::now());
    assert!(
        response
            .message
            .ends_with("Gatepass: access was revoked; log in again: kubectl gatepass login"),
        "{response:?}"
    );

    let probe = |cluster: &Cluster| {
        let client_for = |name: &str, groups: &[&str]| {
            CertClient::new(cluster.issue_certificate(name, groups), cluster)
        };
        let node = client_for("system:node:n1", &["system:nodes"]);
        Statuses {
            user: alice.for_cluster(cluster).list_pods().status,
            revoked: bob.for_cluster(cluster).list_pods().status,
            // The kubelet's own Node does not exist, so an authorized request gets 404.
            node: node.get("/api/v1/nodes/n1").status,
            scheduler: client_for("system:kube-scheduler", &[])
                .get("/api/v1/pods")
                .status,
            controller_manager: client_for("system:kube-controller-manager", &[])
                .get("/api/v1/namespaces/default/secrets")
                .status,
            break_glass: client_for("break-glass:carol", &["gatepass:break-glass"])
                .list_pods()
                .status,
            unprivileged: client_for("mallory", &["nobody"]).list_pods().status,
        }
    };
    let assert_statuses = |phase: &str, statuses: &Statuses, user, revoked, unprivileged| {
        let control_plane = (
            statuses.node,
            statuses.scheduler,
            statuses.controller_manager,
        );
        assert_eq!(
            control_plane,
            (404, 200, 200),
            "{phase}: the control plane keeps working"
        );
        assert_eq!(
            statuses.break_glass, 200,
            "{phase}: break-glass keeps working"
        );
        assert_eq!(
            (statuses.user, statuses.revoked),
            (user, revoked),
            "{phase}"
        );
        assert_eq!(
            statuses.unprivileged, unprivileged,
            "{phase}: a user without permissions"
        );
    };
    assert_statuses("issuer running", &probe(cluster), 200, 403, 403);
    // First the issuer refuses connections. Then it hangs, and each SubjectAccessReview times out
    // after three seconds. If the webhook call fails, the API server returns 500 instead of 403 for
    // a request that it does not allow.
    world.issuer.shut_down();
    assert_statuses("issuer stopped", &probe(cluster), 500, 500, 500);
    world.issuer.start_again();
    world.issuer.signal("STOP");
    assert_statuses("issuer hung", &probe(cluster), 500, 500, 500);
    world.issuer.signal("CONT");
    bob.wait_for_status(403, Instant::now());
    assert_statuses("issuer recovered", &probe(cluster), 200, 403, 403);
}

#[test]
fn oversized_request_cannot_bypass_revocation() {
    // With `failurePolicy: NoOpinion`, a failed webhook call does not deny the request, so an
    // attacker could try to make the call fail.
    let world = World::with_webhooks(&DIRS, "oversized", |_| {});
    world.cluster.allow_list_pods("dev");
    let alice = CertClient::from_machine(&world.machine("alice"), &world.issuer, &world.cluster);
    let spec = json!({"target": {"user": "alice"}, "loggedInBefore": "2100-01-01T00:00:00Z"});
    world.cluster.revoke("alice", &spec);
    alice.wait_for_status(403, Instant::now());
    // The API server copies selectors into the SubjectAccessReview, where JSON escaping expands `<`
    // to six bytes. These selectors are as long as the API server's header limit allows.
    for selector in ["a", "%3C", "%22"] {
        let value = selector.repeat(900_000 / selector.len());
        let path = format!("/api/v1/namespaces/default/pods?fieldSelector=metadata.name={value}");
        assert_eq!(
            status_of_long_get(&world, &alice, &path),
            "403",
            "{selector}"
        );
    }
    let status_with_selectors = |count: usize| {
        let selectors: Vec<_> = (0..count).map(|n| format!("metadata.name!={n}")).collect();
        let path = format!(
            "/api/v1/namespaces/default/pods?fieldSelector={}",
            selectors.join(",")
        );
        status_of_long_get(&world, &alice, &path)
    };
    assert_eq!([3_000, 30_000].map(status_with_selectors), ["403", "403"]);
    // Without the revocation, only a request whose SubjectAccessReview exceeds 1 MiB is denied.
    world.cluster.admin_ok(&["delete", "revocation", "alice"]);
    alice.wait_for_status(200, Instant::now());
    assert_eq!([3_000, 30_000].map(status_with_selectors), ["200", "403"]);
}

/// Returns the status of a request whose URL is too long for most clients.
fn status_of_long_get(world: &World, client: &CertClient, path: &str) -> String {
    const SCRIPT: &str = "import http.client, ssl, sys\n\
        directory, port = sys.argv[1:]\n\
        context = ssl._create_unverified_context()\n\
        context.load_cert_chain(directory + '/attacker.crt', directory + '/attacker.key')\n\
        connection = http.client.HTTPSConnection('localhost', int(port), context=context)\n\
        connection.request('GET', open(directory + '/path').read())\n\
        print(connection.getresponse().status)";
    client.identity.write(&world.dir, "attacker");
    std::fs::write(world.dir.join("path"), path).expect("the scratch directory is writable");
    let port = world.cluster.url.rsplit(':').next().expect("a port");
    let out = std::process::Command::new("python3")
        .args(["-c", SCRIPT])
        .arg(&world.dir)
        .arg(port)
        .output()
        .expect("python3 runs");
    assert!(
        out.status.success(),
        "{}",
        String::from_utf8_lossy(&out.stderr)
    );
    String::from_utf8(out.stdout)
        .expect("text")
        .trim()
        .to_owned()
}

#[test]
fn revoke_works_for_each_target_kind() {
    let world = World::with_webhooks(&DIRS, "target-kinds", |_| {});
    world.cluster.allow_list_pods("dev");
    let alice = CertClient::from_machine(&world.machine("alice"), &world.issuer, &world.cluster);
    let bob = CertClient::from_machine(&world.machine("bob"), &world.issuer, &world.cluster);

    let info = alice.certificate_info();
    alice.identity.write(&world.dir, "alice");
    let certificate = world.dir.join("alice.crt").display().to_string();
    alice.wait_for_status(200, Instant::now());

    let operator = Operator::new(&world);
    let mut max_latency = Duration::ZERO;
    for target_flags in [
        &["--user", "alice"][..],
        &["--uid", &info.uid],
        &["--group", "ops"],
        &["--session", &info.session],
        &["--credential-id", &info.credential_id],
        &["--certificate", &certificate],
        &["--subject", "alice", "--subject-issuer", &world.idp.issuer],
    ] {
        let reason = format!("laptop stolen, {}", target_flags[0]);
        // The command returns once an issuer has confirmed the revocation.
        operator
            .run(&[&["revoke", "--reason", &reason], target_flags].concat())
            .expect_ok();

        let (latency, response) = alice.wait_for_status(403, Instant::now());
        max_latency = max_latency.max(latency);
        let expected =
            format!("Gatepass: access was revoked: {reason}; log in again: kubectl gatepass login");
        assert!(
            response.message.ends_with(&expected),
            "{target_flags:?}: {response:?}"
        );
        assert_eq!(
            bob.list_pods().status,
            200,
            "{target_flags:?}: other users are unaffected"
        );

        operator
            .run(&[&["unrevoke"], target_flags].concat())
            .expect_ok();
        alice.wait_for_status(200, Instant::now());
    }

    assert_no_long_delay("the slowest first denial", max_latency);
}

/// Measures the time from sending a Revocation to the first denied request. The test avoids
/// kubectl, whose overhead exceeds that time.
#[test]
fn denial_latency_is_low_for_each_target_kind() {
    const REVOCATIONS_PATH: &str = "/apis/gatepass.dev/v1alpha1/revocations";
    let world = World::with_webhooks(&DIRS, "latency", |_| {});
    world.cluster.allow_list_pods("dev");
    let alice = CertClient::from_machine(&world.machine("alice"), &world.issuer, &world.cluster);
    let operator = CertClient::new(world.cluster.administrator.clone(), &world.cluster);
    let info = alice.certificate_info();

    let mut latencies = Vec::new();
    // Make an untimed write first, because the API server delays writes by two seconds just after a
    // CRD is established.
    let warm_up = revocation("first", &json!({"target": {"user": "nobody"}})).to_string();
    operator.send("POST", REVOCATIONS_PATH, warm_up.into_bytes());

    for target in [
        json!({"user": "alice"}),
        json!({"uid": info.uid}),
        json!({"group": "ops"}),
        json!({"session": info.session}),
        json!({"credentialId": info.credential_id}),
        json!({"subject": {"issuer": world.idp.issuer, "subject": "alice"}}),
    ] {
        for _ in 0..5 {
            alice.wait_for_status(200, Instant::now());
            let start = Instant::now();
            let body = revocation("timed", &json!({"target": target})).to_string();
            let response = operator.send("POST", REVOCATIONS_PATH, body.into_bytes());
            assert_eq!(response.status, 201, "{response:?}");
            let (latency, _) = alice.wait_for_status(403, start);
            latencies.push(latency);
            operator.send("DELETE", &format!("{REVOCATIONS_PATH}/timed"), Vec::new());
        }
    }

    latencies.sort_unstable();
    assert_no_long_delay(
        "revocation sent → first request denied, median",
        latencies[latencies.len() / 2],
    );
    assert_no_long_delay(
        "revocation sent → first request denied, slowest of 30",
        latencies[latencies.len() - 1],
    );
}

#[test]
fn new_login_restores_access_unless_blocked() {
    let world = World::with_webhooks_and_clock(&DIRS, "new-login", -120);
    world.cluster.allow_list_pods("dev");
    let alice = world.machine("alice");
    let bob = world.machine("bob");
    for user in [&alice, &bob] {
        user.kubectl(&["get", "pods"]).expect_ok();
    }
    let clock = world.clock.as_ref().expect("the test has a fake clock");
    clock.set(0);
    let operator = Operator::new(&world);
    let revoked = operator
        .run(&["revoke", "--user", "alice", "--reason", "ticket 4711"])
        .expect_ok();
    assert!(
        revoked.stdout.contains("are not closed"),
        "{}",
        revoked.stdout
    );
    CertClient::from_machine(&alice, &world.issuer, &world.cluster)
        .wait_for_status(403, Instant::now());
    alice
        .kubectl(&["get", "pods"])
        .expect_refused(&["(Forbidden)", "Gatepass: access was revoked: ticket 4711"]);

    // A renewal is rejected with the revocation's reason, and no browser opens yet.
    let opened_before = alice.opened_urls().len();
    alice.forget_credential();
    alice
        .get_credential(&world.issuer)
        .expect_refused(&["revoked", "ticket 4711"]);
    assert_eq!(
        alice.opened_urls().len(),
        opened_before,
        "no browser opens while the revocation would also cover a new login"
    );
    bob.kubectl(&["get", "pods"]).expect_ok();

    // Ninety seconds later, a login is no longer covered by the revocation.
    clock.set(90);
    alice.kubectl(&["get", "pods"]).expect_ok();
    assert_eq!(
        alice.opened_urls().len(),
        opened_before + 1,
        "Alice logged in once more"
    );

    operator
        .run(&["revoke", "--user", "alice", "--block", "--reason", "left"])
        .expect_ok();
    CertClient::from_machine(&alice, &world.issuer, &world.cluster)
        .wait_for_status(403, Instant::now());
    alice.forget_credential();
    clock.set(115);
    alice
        .get_credential(&world.issuer)
        .expect_refused(&["left"]);
    alice
        .gatepass(&["login", &world.issuer.url])
        .expect_refused(&["left"]);

    let unrevoke = operator.run(&["unrevoke", "--user", "alice"]).expect_ok();
    assert!(
        !unrevoke.stdout.is_empty(),
        "unrevoke lists the deleted revocations"
    );
    until("Alice has access again", || {
        alice.get_credential(&world.issuer).ok
    });
    alice.kubectl(&["get", "pods"]).expect_ok();
}

#[test]
fn logout_revokes_stolen_certificates() {
    let world = World::with_webhooks(&DIRS, "logout", |_| {});
    world.cluster.allow_list_pods("dev");
    let alice = world.machine("alice");
    let attacker = CertClient::from_machine(&alice, &world.issuer, &world.cluster);
    attacker.wait_for_status(200, Instant::now());
    let info = attacker.certificate_info();
    let logout = alice.gatepass(&["logout"]).expect_ok();
    let (latency, response) = attacker.wait_for_status(403, Instant::now());
    assert_no_long_delay("the first denial", latency);
    assert!(
        response
            .message
            .ends_with("access was revoked: logged out; log in again: kubectl gatepass login"),
        "{response:?}"
    );
    assert!(
        logout.stderr.contains(&world.issuer.url),
        "{}",
        logout.stderr
    );
    let name = format!("logout-{}", info.session);
    let object = world
        .cluster
        .admin_ok(&["get", "revocation", &name, "-o", "json"]);
    let object: Value = serde_json::from_str(&object).expect("JSON");
    assert_eq!(object["spec"]["target"], json!({"session": info.session}));
    assert!(
        object["spec"]["expiresAt"].is_string(),
        "the revocation must expire: {object}"
    );
    // A new login creates a new session.
    alice.kubectl(&["get", "pods"]).expect_ok();
}

#[test]
fn revoke_is_confirmed_before_the_first_request() {
    let world = World::with_webhooks(&DIRS, "unknown", |_| {});
    let operator = Operator::new(&world);
    operator
        .run(&["revoke", "--user", "bob", "--allow-unknown"])
        .expect_ok();
    assert_eq!(world.machine("alice").whoami()["username"], "alice");
    // This second replica also watches revocations, but has seen no usernames and no webhook calls.
    let _other_replica = world.issuer.replica("other");
    operator
        .run(&["revoke", "--user", "alcie"])
        .expect_refused(&["Similar names: alice.\n"]);
    let output = operator
        .run(&["revoke", "--user", "alice"])
        .expect_ok()
        .stderr;
    assert_eq!(output, "");
}

#[test]
fn revocation_commands_require_rbac_permission() {
    let world = World::with_webhooks(&DIRS, "rbac", |_| {});
    world.cluster.allow_list_pods("dev");
    let alice = CertClient::from_machine(&world.machine("alice"), &world.issuer, &world.cluster);
    let kubeconfig = world.cluster.kubeconfig_for(&alice.identity);
    let unprivileged = Operator::with_kubeconfig(&world.dir.join("user"), &world.idp, kubeconfig);
    for args in [
        &["revoke", "--user", "bob"][..],
        &["unrevoke", "some-name"],
        &["revocations"],
    ] {
        unprivileged.run(args).expect_refused(&["forbidden"]);
    }
    let revocations = world
        .cluster
        .admin_ok(&["get", "revocations", "-o", "name"]);
    assert_eq!(revocations, "");
    // Reserved and invalid targets are rejected even for users who may create revocations.
    let operator = Operator::new(&world);
    for (flag, value, reason) in [
        ("--user", "system:kube-scheduler", "lock everyone out"),
        ("--group", "gatepass:break-glass", "only by its certificate"),
        ("--group", "system:authenticated", "lock everyone out"),
        ("--credential-id", "X509SHA256=abc", "hexadecimal digits"),
        ("--user", "", "1 to 1024 bytes"),
    ] {
        operator
            .run(&["revoke", flag, value])
            .expect_refused(&["nothing was revoked", reason]);
    }
}

/// A call that is sent while its connection closes is lost, and the request then fails.
#[test]
fn idle_connection_of_an_api_server_outlasts_an_anonymous_one() {
    let (world, identity) = start_with_webhook_client("idle", 1024);
    let (ca, address) = (world.issuer.webhooks_ca(), world.issuer.webhooks_address());

    let mut api_server = tls::connect(&ca, Some(&identity), &address);
    api_server.flush().expect("the handshake succeeds");

    // The second timeout ends well after the API server's would, if they were equally long.
    for _ in 0..2 {
        let mut anonymous = tls::connect(&ca, None, &address).sock;
        assert_eq!(anonymous.read(&mut [0]).expect("the issuer hangs up"), 0);
    }

    assert_issuer_responds(api_server);
}

#[test]
fn small_connection_limit_leaves_room_for_several_api_servers() {
    let (world, identity) = start_with_webhook_client("small-limit", 16);
    let (ca, address) = (world.issuer.webhooks_ca(), world.issuer.webhooks_address());

    // Three API servers keep up to 25 idle connections each.
    let mut connections = Vec::new();
    for _ in 0..75 {
        let mut connection = tls::connect(&ca, Some(&identity), &address);
        connection.flush().expect("the handshake succeeds");
        connections.push(connection);
    }

    connections.into_iter().for_each(assert_issuer_responds);
}

/// Starts an issuer, and returns a certificate with which the test can act as an API server.
fn start_with_webhook_client(name: &'static str, max_connections: usize) -> (World, Identity) {
    let client_ca = TestCa::new("API servers of the test");
    let world = World::with_webhooks(&DIRS, name, |setup| {
        let path = setup.dir.join("own-ca.crt");
        std::fs::write(&path, client_ca.pem()).expect("the file is writable");
        setup.edit(|config| {
            config["webhooks"]["clients"]["ca"] = json!(path);
            config["limits"]["maxConnections"] = json!(max_connections);
        });
    });
    (world, client_ca.client("kube-apiserver", "x"))
}

fn assert_issuer_responds(mut connection: impl Read + Write) {
    let request = b"GET /v1/authorize HTTP/1.1\r\nHost: localhost\r\n\r\n";
    connection
        .write_all(request)
        .expect("the connection is open");

    let mut status = [0; 12];
    connection
        .read_exact(&mut status)
        .expect("the issuer responds");
    assert_eq!(&status, b"HTTP/1.1 405");
}
