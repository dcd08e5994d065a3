//! Requests through the gateway to a real API server.

use std::time::{Duration, Instant};

use harness::client::machine::{Machine, RunningCommand, groups};
use harness::issuer::IssuerSetup;
use harness::kubernetes::cluster::Cluster;
use harness::net::http::{Http, runtime};
use harness::net::http2::Http2Client;
use harness::system::process::until;
use harness::system::test_dirs::TestDirs;
use harness::system::timing::assert_no_long_delay;
use harness::world::World;
use serde_json::json;

use crate::gateway::{metric, open_requests};

static DIRS: TestDirs = TestDirs::new("requests");
const PODS: &str = "/api/v1/namespaces/default/pods";

/// Starts watches at an otherwise idle gateway, and waits until each is open.
fn start_watches(
    machine: &Machine,
    count: usize,
    open_count: impl Fn() -> usize,
) -> Vec<RunningCommand> {
    // Earlier requests may still be closing, so wait for the gauge to reach zero before counting
    // the watches.
    until("the gateway is idle", || open_count() == 0);
    let watches = (0..count)
        .map(|_| machine.start_kubectl(&["get", "pods", "--watch"]))
        .collect();
    until("the watches are open", || open_count() == count);
    watches
}

/// The session ID of a logged-in user.
fn session_id(machine: &Machine) -> String {
    let status = machine
        .gatepass(&["status", "-o", "json"])
        .expect_ok()
        .json();
    status[0]["credential"]["session"]
        .as_str()
        .expect("a session")
        .to_owned()
}

#[track_caller]
fn assert_closed(watches: Vec<RunningCommand>, since: Instant) {
    for mut watch in watches {
        until("a watch is closed", || watch.exit_status());
    }
    assert_no_long_delay("the watches are closed", since.elapsed());
}

#[test]
fn revocation_or_logout_closes_watches_on_all_replicas() {
    let world = World::behind_gateway(&DIRS, "revocation");
    world.cluster.allow_list_pods("dev");
    let replica = world.issuer.replica("replica");
    let open_count = || open_requests(&world.issuer.metrics()) + open_requests(&replica.metrics());

    let alice = world.machine_via_gateway("alice");
    let user = alice.whoami();
    assert_eq!(
        (&user["username"], groups(&user)),
        (&json!("alice"), vec!["dev", "ops", "system:authenticated"])
    );

    // Connections go to the replicas round-robin, but kubectl opens several, so all watches may
    // land on one replica.
    let each_replica_has_watch =
        || open_requests(&replica.metrics()) > 0 && open_requests(&world.issuer.metrics()) > 0;
    let mut watches = Vec::new();
    for _ in 0..5 {
        if !each_replica_has_watch() {
            watches.extend((0..4).map(|_| alice.start_kubectl(&["get", "pods", "--watch"])));
            // The gauge also counts kubectl's discovery and list requests, so wait until it equals
            // the number of watches.
            until("the watches are open", || open_count() == watches.len());
        }
    }
    assert!(each_replica_has_watch());

    // An operator revokes Alice's session.
    let session = session_id(&alice);
    let revoked_at = Instant::now();
    let spec = json!({"target": {"session": session}, "reason": "laptop stolen"});
    world.cluster.revoke("gateway-session", &spec);
    assert_closed(watches, revoked_at);
    alice
        .kubectl_without_terminal(&["get", "pods"])
        .expect_refused(&["laptop stolen"]);

    // Bob logs out.
    let bob = world.machine_via_gateway("bob");
    bob.kubectl(&["get", "pods"]).expect_ok();
    let watches = start_watches(&bob, 2, open_count);
    let logged_out_at = Instant::now();
    bob.gatepass(&["logout"]).expect_ok();
    assert_closed(watches, logged_out_at);
}

#[test]
fn closed_watch_says_why_and_an_informer_resumes() {
    let world = World::behind_gateway(&DIRS, "closed-watch");
    let admin = |command: &str| {
        world
            .cluster
            .admin_ok(&command.split(' ').collect::<Vec<_>>())
    };
    admin("create configmap closed-watch");
    admin("create role closed-watch --verb=get,list,watch --resource=configmaps");
    admin("create rolebinding closed-watch --role=closed-watch --user=wanda");
    world.cluster.allow_list_pods("dev");
    world.idp.set_user("wanda", &json!({"groups": ["dev"]}));
    let wanda = world.machine_via_gateway("wanda");
    wanda.whoami();
    let watch = wanda.start_kubectl(&["get", "pods", "--watch"]);
    // `kubectl wait` runs a client-go informer.
    let informer = wanda.start_kubectl(&[
        "wait",
        "configmap/closed-watch",
        "--for=jsonpath={.data.done}",
        "--timeout=3m",
    ]);
    let count = |event: &str| {
        world
            .issuer
            .audit()
            .iter()
            .filter(|record| record["event"] == event && record["method"] != "POST")
            .count()
    };
    until("both watches are open", || count("gateway.opened") >= 2);

    let spec =
        json!({"target": {"user": "wanda"}, "blockIssuance": true, "reason": "laptop stolen"});
    world.cluster.revoke("closed-watch", &spec);
    let output = watch.finish(&wanda);
    assert!(
        output.stdout.contains("access was revoked: laptop stolen"),
        "{output:?}"
    );
    until("both watches are closed", || count("gateway.passed") >= 2);

    // Only a new login works after a block.
    admin("delete revocation closed-watch");
    until("Wanda can log in again", || wanda.gatepass(&["login"]).ok);
    admin(r#"patch configmap closed-watch --patch={"data":{"done":"yes"}}"#);
    informer.finish(&wanda).expect_ok();
}

#[test]
fn headers_cannot_spoof_identity() {
    let world = World::with_webhooks(&DIRS, "headers", IssuerSetup::enable_gateway);
    world.cluster.allow_list_pods("dev");
    let alice = world.machine_via_gateway("alice");
    let (http, token) = alice.credential_at_gateway(&world.issuer);

    let reviews = format!(
        "{}/apis/authentication.k8s.io/v1/selfsubjectreviews",
        world.issuer.url
    );
    let review =
        json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"}).to_string();
    let whoami = |header: (&str, &str)| {
        let headers = [
            ("authorization", &token[..]),
            ("content-type", "application/json"),
            header,
        ];
        let response = http.send("POST", &reviews, &headers, review.clone().into_bytes());
        let response = response.expect("a response").json();
        response.pointer("/status/userInfo").cloned()
    };

    let baseline = whoami(("accept", "application/json"));
    assert_eq!(baseline.as_ref().expect("a user")["username"], "alice");
    for header in [
        ("connection", "impersonate-user"),
        (
            "connection",
            "impersonate-group, impersonate-uid, authorization",
        ),
        ("x-remote-user", "system:admin"),
        ("x-remote-group", "system:masters"),
        ("x-forwarded-for", "192.0.2.1"),
        ("x-real-ip", "192.0.2.1"),
        (
            "sec-websocket-protocol",
            "base64url.bearer.authorization.k8s.io.YWRtaW4",
        ),
    ] {
        assert_eq!(whoami(header), baseline, "{header:?}");
    }
    assert_eq!(whoami(("impersonate-user", "system:admin")), None);

    // The API server's audit log has the client's real address.
    let events = until("the API server has written its audit log", || {
        let events = world.cluster.audit_events().into_iter();
        let events: Vec<_> = events
            .filter(|event| event["impersonatedUser"]["username"] == "alice")
            .collect();
        (events.len() >= 8).then_some(events)
    });
    for event in events {
        assert_eq!(event["sourceIPs"][0], "127.0.0.1", "{event}");
        assert_eq!(
            event["user"]["username"],
            "system:serviceaccount:gatepass:gatepass-issuer"
        );
    }

    // This API server also calls the issuer's webhook. Neither the webhook nor the gateway may deny
    // a login made after the revocation's `loggedInBefore`.
    world.cluster.revoke(
        "alice",
        &json!({"target": {"user": "alice"}, "loggedInBefore": "2020-01-01T00:00:00Z"}),
    );
    alice.kubectl(&["get", "pods"]).expect_ok();
}

/// Creates a ClusterRole and binds it. `rule` and `subject` are flags of `kubectl create`.
fn grant(cluster: &Cluster, name: &str, rule: [&str; 2], subject: &str) {
    let [verbs, resources] = rule;
    cluster.admin_ok(&["create", "clusterrole", name, verbs, resources]);

    let role = format!("--clusterrole={name}");
    cluster.admin_ok(&["create", "clusterrolebinding", name, &role, subject]);
}

#[test]
fn authorized_impersonation_records_both_users() {
    let world = World::behind_gateway(&DIRS, "as");
    let alice = world.machine_via_gateway("alice");

    alice
        .kubectl(&["get", "pods", "--as=carol"])
        .expect_refused(&["User \"alice\" cannot impersonate resource \"users\""]);

    // With permission, Alice acts as Carol, and the API server learns both names.
    let rule = [
        "--verb=impersonate",
        "--resource=users,groups,serviceaccounts",
    ];
    grant(&world.cluster, "gateway-as", rule, "--user=alice");
    let whoami = [
        "auth",
        "whoami",
        "-o",
        "json",
        "--as=carol",
        "--as-group=ops",
    ];
    let user = until("the role takes effect", || {
        let run = alice.kubectl(&whoami);
        run.ok.then(|| run.json()["status"]["userInfo"].take())
    });
    assert_eq!(
        (&user["username"], groups(&user)),
        (&json!("carol"), vec!["ops", "system:authenticated"])
    );
    assert_eq!(user["extra"]["gatepass.dev/impersonator"], json!(["alice"]));

    // Impersonating a service account works only for `can-i`, and for the discovery with which
    // kubectl first resolves `deployments`.
    let as_builder = "--as=system:serviceaccount:default:builder";
    let rule = ["--verb=create", "--resource=deployments.apps"];
    let service_accounts = "--group=system:serviceaccounts:default";
    grant(&world.cluster, "gateway-builder", rule, service_accounts);
    until("the service account's binding takes effect", || {
        let can_i = alice.kubectl(&["auth", "can-i", "create", "deployments", as_builder]);
        can_i.stdout == "yes\n"
    });
    let can_i = alice.kubectl(&["auth", "can-i", "delete", "nodes", as_builder]);
    assert_eq!(can_i.stdout, "no\n", "{can_i:?}");

    alice
        .kubectl(&["get", "pods", as_builder])
        .expect_refused(&["the API server's own address"]);
    alice
        .kubectl(&["get", "pods", "--as=system:admin"])
        .expect_refused(&["the API server's own address"]);

    // The gateway's audit record names both users.
    alice
        .kubectl(&["create", "configmap", "x", "--as=carol"])
        .expect_refused(&["carol"]);
    let record = until("the request is audited", || {
        let mut records = world.issuer.audit().into_iter();
        records.find(|record| record["event"] == "gateway.passed")
    });
    assert_eq!(record["username"], "alice");
    assert_eq!(record["actingAs"], "carol");
    assert_eq!(record["bound"], true);
    assert_eq!(record["method"], "POST");
    assert_eq!(record["status"], 403);
}

#[test]
fn large_lists_or_slow_clients_block_no_one() {
    let world = World::with_webhooks(&DIRS, "many", IssuerSetup::enable_gateway);
    world.cluster.allow_list_pods("dev");
    // The pod list exceeds an HTTP/2 client's window, so a response stays open until it is read.
    // Over HTTP/1.1 it may not, because recent kernels let a socket receive up to 32 MB.
    world.cluster.add_pods(0..10_000, 1500);
    let alice = world.machine_via_gateway("alice");
    let (http, token) = alice.credential_at_gateway(&world.issuer);
    let admin = &world.cluster.administrator;
    let direct_client = Http::with_client_cert(&world.cluster.ca, &admin.certificate, &admin.key);
    // Pin both clients' reads to one resource version, so that writes in between cannot make the
    // responses differ.
    let first_page = direct_client.send(
        "GET",
        &format!("{}{PODS}?limit=1", world.cluster.url),
        &[],
        Vec::new(),
    );
    let first_page = first_page.expect("a response").json();
    let version = first_page["metadata"]["resourceVersion"]
        .as_str()
        .expect("a version");
    let snapshot_path = format!("{PODS}?resourceVersion={version}&resourceVersionMatch=Exact");
    for accept in [
        ("accept", "application/json"),
        ("accept", "application/vnd.kubernetes.protobuf"),
        ("accept-encoding", "gzip"),
    ] {
        let get = |http: &Http, url: &str, headers: &[_]| {
            let response = http.send("GET", &format!("{url}{snapshot_path}"), headers, Vec::new());
            let response = response.expect("a response");
            assert_eq!(response.status, 200);
            response.body
        };
        let via_gateway = get(
            &http,
            &world.issuer.url,
            &[("authorization", &token[..]), accept],
        );
        assert!(
            via_gateway == get(&direct_client, &world.cluster.url, &[accept]),
            "{accept:?}: {} bytes",
            via_gateway.len()
        );
        assert!(
            via_gateway.len() > 100_000,
            "{accept:?}: {} bytes",
            via_gateway.len()
        );
    }

    let _runtime_guard = runtime().enter();
    // Open more watches than one connection to the API server can carry, and a few responses that
    // are never read.
    let (url, headers) = (
        format!("{}{PODS}", world.issuer.url),
        [("authorization", &token[..])],
    );
    let _watches: Vec<_> = (0..150)
        .map(|_| {
            http.open(
                &format!("{url}?watch=true&resourceVersion={version}"),
                &headers,
            )
        })
        .collect();
    let (identity, _) = alice.identity_at_gateway(&world.issuer);
    let issuer = &world.issuer;
    let client = Http2Client::connect(issuer.direct_port(), &issuer.serving_ca, &identity);
    let _unread: Vec<_> = (0..10).map(|_| client.get(PODS).response()).collect();
    assert!(open_requests(&world.issuer.metrics()) >= 160);
    let bob = world.machine_via_gateway("bob");
    bob.kubectl(&["get", "pods", "p7"]).expect_ok();
    let revoked_at = Instant::now();
    world
        .cluster
        .revoke("alice", &json!({"target": {"user": "alice"}}));
    until("Alice's requests are closed", || {
        open_requests(&world.issuer.metrics()) == 0
    });
    assert_no_long_delay("all requests are closed", revoked_at.elapsed());
}

#[test]
#[ignore = "tools: needs minutes of real time"]
fn partitioned_replica_fails_closed_then_recovers() {
    let world = World::behind_gateway(&DIRS, "partition");
    let cluster = &world.cluster;
    cluster.allow_list_pods("dev");
    let (connection, kubeconfig) = cluster.line();
    let replica = world.issuer.replica_with("replica", |config| {
        config["revocation"]["kubeconfig"] = json!(kubeconfig)
    });

    let alice = world.machine("alice");
    let (http, token) = alice.credential_at_gateway(&world.issuer);
    let get = |path: &str| {
        http.send(
            "GET",
            &format!("{}{path}", replica.direct_url),
            &[("authorization", &token)],
            Vec::new(),
        )
    };

    assert_eq!(get(PODS).expect("a response").status, 200);
    let _runtime_guard = runtime().enter();
    let _watch = http.open(
        &format!("{}{PODS}?watch=true", replica.direct_url),
        &[("authorization", &token)],
    );

    connection.stall();
    until("open requests are closed", || {
        open_requests(&replica.metrics()) == 0
    });
    let response = get(PODS).expect("a response");
    assert_eq!(
        (response.status, response.json()["reason"].as_str()),
        (503, Some("ServiceUnavailable"))
    );

    connection.resume();
    until("requests succeed again", || {
        get(PODS).is_ok_and(|response| response.status == 200)
    });

    let watch = http.open(
        &format!("{}{PODS}?watch=true", replica.direct_url),
        &[("authorization", &token)],
    );
    let revoked_at = Instant::now();
    cluster.revoke(
        "gateway-partition",
        &json!({"target": {"session": session_id(&alice)}}),
    );
    until("revocations take effect again", || {
        open_requests(&replica.metrics()) == 0
    });
    assert_no_long_delay("all requests are closed", revoked_at.elapsed());
    drop(watch);
}

#[test]
fn stale_revocation_list_blocks_new_requests() {
    let world = World::with_webhooks(&DIRS, "stale", IssuerSetup::enable_gateway);
    world.cluster.allow_list_pods("dev");
    let (http, token) = world.machine("alice").credential_at_gateway(&world.issuer);
    let pods_url = format!("{}{PODS}", world.issuer.url);
    let headers = [("authorization", &*token)];

    let responds_with = |status| {
        let response = http.send("GET", &pods_url, &headers, Vec::new());
        response.is_ok_and(|response| response.status == status)
    };
    let set_issuer_verbs = |verbs: &[&str]| {
        let patch = json!([{"op": "replace", "path": "/rules/0/verbs", "value": verbs}]);
        let patch = format!("--patch={patch}");
        world.cluster.admin_ok(&[
            "patch",
            "clusterrole/gatepass-issuer",
            "--type=json",
            &patch,
        ]);
    };

    let _runtime_guard = runtime().enter();
    let _watch = http.open(&format!("{pods_url}?watch=true"), &headers);

    // Without `list` and `watch` on revocations, the issuer's revocation list goes stale.
    set_issuer_verbs(&["create"]);
    until("new requests are refused", || responds_with(503));
    let metrics = world.issuer.metrics();
    let age: f64 = metric(&metrics, "gatepass_revocation_view_age_seconds");
    assert!(
        age < 30.0,
        "new requests must be refused before the revocation list is stale enough to close open \
         requests, but its age is {age} s"
    );
    assert_eq!(open_requests(&metrics), 1, "the watch stays open");

    set_issuer_verbs(&["list", "watch"]);
    until("requests succeed again", || responds_with(200));
}

#[test]
fn reports_apiserver_outage_and_recovers() {
    let world = World::with_webhooks(&DIRS, "outage", IssuerSetup::enable_gateway);
    world.cluster.allow_list_pods("dev");
    let alice = world.machine_via_gateway("alice");
    let get_pods = || alice.kubectl_without_terminal(&["get", "pods"]);
    alice.kubectl(&["get", "pods"]).expect_ok();
    let mut watch = start_watches(&alice, 1, || open_requests(&world.issuer.metrics())).remove(0);

    world.cluster.signal("STOP");
    let stopped_at = Instant::now();
    get_pods().expect_refused(&["Gatepass: "]);
    until("the watch is closed", || watch.exit_status());
    assert!(
        stopped_at.elapsed() < Duration::from_secs(60),
        "{:?}",
        stopped_at.elapsed()
    );

    world.cluster.signal("CONT");
    until("kubectl works again", || get_pods().ok);

    world.cluster.without_api_server(|| {
        drop(get_pods().expect_refused(&["the API server is not responding"]))
    });
    until("kubectl works again", || get_pods().ok);

    let (http, token) = alice.credential_at_gateway(&world.issuer);
    let _runtime_guard = runtime().enter();
    let watch = format!("{}{PODS}?watch=true", world.issuer.url);
    let watch = http.open(&watch, &[("authorization", &token)]);
    assert!(watch.status().is_success(), "{watch:?}");

    // Deleting the service account invalidates the issuer's token.
    let delete_account = [
        "--namespace=gatepass",
        "delete",
        "serviceaccount",
        "gatepass-issuer",
    ];
    world.cluster.admin_ok(&delete_account);
    until("the issuer's token is rejected", || {
        get_pods().stderr.contains("the issuer's own ")
    });
}
