//! The gateway in front of an API server that fails or becomes slow.

use std::time::{Duration, Instant};

use harness::kubernetes::cluster::twin::Twin;
use harness::net::http::{Http, runtime, wait_until_closed};
use harness::system::process::{until, within};
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use reqwest::Response;
use serde_json::json;

use super::watches::read_until;

static DIRS: TestDirs = TestDirs::new("failover");
const PODS: &str = "/api/v1/namespaces/default/pods";
/// The manual's promise. The gateway's longest timer takes 75 seconds of it.
const RECOVERY_TIME: Duration = Duration::from_secs(90);

#[derive(Clone, Copy, PartialEq)]
enum Server {
    Healthy,
    Failing,
}

struct User {
    http: Http,
    token: String,
    url: String,
}

impl User {
    fn at_gateway(world: &World, name: &'static str) -> Self {
        let machine = world.machine_via_gateway(name);
        let (http, token) = machine.credential_at_gateway(&world.issuer);
        let url = world.issuer.direct_url();
        Self { http, token, url }
    }

    /// Like a new kubectl command, this user has no connection yet.
    fn with_ordinary_certificate(world: &World, port: u16) -> Self {
        let paul = world.cluster.issue_certificate("paul", &["dev"]);
        Self {
            http: Http::with_client_cert(&world.cluster.ca, &paul.certificate, &paul.key),
            token: String::new(),
            url: format!("https://localhost:{port}"),
        }
    }

    fn open(&self, path: &str) -> Response {
        let url = format!("{}{path}", self.url);
        self.http.open(&url, &[("authorization", &self.token)])
    }

    /// This request needs no etcd, so repeating it keeps a connection to a failed server in use.
    fn reaches(&self, server: Server) -> Option<()> {
        let url = format!("{}/version", self.url);
        let headers = [("authorization", self.token.as_str())];
        let response = self.http.send("GET", &url, &headers, Vec::new()).ok()?;

        let is_expected = Twin::has_sent(&response.headers) == (server == Server::Failing);
        (response.status == 200 && is_expected).then_some(())
    }

    fn watch_on(&self, server: Server) -> Option<Response> {
        let watch = self.open(&format!("{PODS}?watch=true&resourceVersion=0"));
        let is_expected = Twin::has_sent(watch.headers()) == (server == Server::Failing);
        (watch.status() == 200 && is_expected).then_some(watch)
    }
}

#[test]
#[ignore = "tools: needs HAProxy"]
fn survives_the_loss_of_an_api_server() {
    let _runtime_guard = runtime().enter();
    let mut world = World::behind_gateway_with(&DIRS, "two-servers", &[]);
    world.cluster.allow_list_pods("dev");
    let mut twin = Twin::start(&world.cluster);
    let (_haproxy, port) = twin.start_haproxy(&world.cluster);

    let kubeconfig = world.cluster.issuer_kubeconfig_via(port);
    world
        .issuer
        .edit(|config| config["revocation"]["kubeconfig"] = json!(kubeconfig));
    // With one worker, all requests use the same pools.
    world.issuer = world
        .issuer
        .restart_with_env(&[("TOKIO_WORKER_THREADS", "1")]);

    let [alice, bob] = ["alice", "bob"].map(|name| User::at_gateway(&world, name));
    let paul = || User::with_ordinary_certificate(&world, port);
    let assert_only_bob_is_refused = |number: usize, watch: &mut Response| {
        assert_eq!(paul().open(PODS).status(), 200);
        assert_eq!(alice.open(PODS).status(), 200);
        assert_eq!(bob.open(PODS).status(), 403);
        world.cluster.add_pods(number..number + 1, 0);
        read_until(watch, &format!("\"p{number}\""));
    };

    // The server loses etcd, and Bob is revoked meanwhile.
    let bobs_watch = until("both pools use the server", || {
        alice.reaches(Server::Failing)?;
        bob.watch_on(Server::Failing)
    });
    twin.etcd.stall();
    world.cluster.revoke(
        "bob",
        &json!({"target": {"user": "bob"}, "blockIssuance": true}),
    );
    let mut watch = within(RECOVERY_TIME, "both pools have left the server", || {
        alice.reaches(Server::Healthy)?;
        alice.watch_on(Server::Healthy)
    });
    wait_until_closed(bobs_watch);
    assert_only_bob_is_refused(1, &mut watch);

    // The repaired server gets requests again.
    twin.etcd.resume();
    until("requests return", || alice.reaches(Server::Failing));

    // It freezes, and then receives a read on a pooled connection.
    twin.process.signal("STOP");
    assert_eq!(alice.open(PODS).status(), 200);
    assert!(alice.watch_on(Server::Healthy).is_some());
    assert_only_bob_is_refused(2, &mut watch);

    // It restarts.
    twin.restart();
    until("HAProxy uses it again", || paul().reaches(Server::Failing));
    assert_only_bob_is_refused(3, &mut watch);
}

#[test]
fn serves_users_and_enforces_a_block_while_etcd_is_slow() {
    let _runtime_guard = runtime().enter();
    let mut world = World::behind_gateway_with(&DIRS, "slow-etcd", &[]);
    let twin = Twin::start(&world.cluster);
    let kubeconfig = world.cluster.issuer_kubeconfig_via(twin.port);
    world
        .issuer
        .edit(|config| config["revocation"]["kubeconfig"] = json!(kubeconfig));
    world.issuer.restart();
    let [alice, bob] = ["alice", "bob"].map(|name| User::at_gateway(&world, name));

    twin.etcd.set_round_trip(Duration::from_millis(3500));

    let slow_since = Instant::now();
    until("an unconfirmed view would have become too old", || {
        assert_eq!(alice.open("/version").status(), 200);
        slow_since.elapsed() > Duration::from_secs(35)
    });
    world.cluster.revoke(
        "bob",
        &json!({"target": {"user": "bob"}, "blockIssuance": true}),
    );
    until("Bob is refused", || bob.open("/version").status() == 403);
    assert_eq!(alice.open("/version").status(), 200);
}
