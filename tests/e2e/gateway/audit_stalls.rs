//! While nobody reads the audit log, no request that needs a record runs without one.

use std::io::{BufRead as _, BufReader, pipe};
use std::sync::{Arc, Mutex, MutexGuard};

use harness::client::machine::{Machine, kubeconfig};
use harness::idp::Idp;
use harness::issuer::exchange::ManualLogin;
use harness::issuer::{Issuer, IssuerSetup};
use harness::kubernetes::cluster::Cluster;
use harness::net::http::Http;
use harness::system::process::until;
use harness::system::test_dirs::TestDirs;
use serde_json::Value;

use super::open_requests;

static DIRS: TestDirs = TestDirs::new("audit_stalls");

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
/// More records than a pipe and a backlog hold together.
const FLOOD: usize = 2000;

/// A gateway whose audit log is a pipe, as in a container, and its administrator Alice.
struct Fixture {
    issuer: Issuer,
    alice: Machine,
    http: Http,
    token: String,
    /// The collector stops reading while this is locked.
    records: Arc<Mutex<Vec<Value>>>,
    cluster: Cluster,
    idp: Idp,
}

impl Fixture {
    fn new(name: &'static str) -> Self {
        let dir = DIRS.dir(name);
        let idp = Idp::start(&dir.join("idp"));
        let cluster = Cluster::start(&dir.join("cluster"));
        let binding = "create clusterrolebinding alice --clusterrole=cluster-admin --user=alice";
        cluster.admin_ok(&Vec::from_iter(binding.split(' ')));

        let (reader, writer) = pipe().expect("a pipe");
        let records = Arc::new(Mutex::new(Vec::new()));
        let collected = Arc::clone(&records);
        std::thread::spawn(move || {
            for line in BufReader::new(reader).lines().map_while(Result::ok) {
                let record = serde_json::from_str(&line).expect("JSON");
                collected.lock().expect("no test panics").push(record);
            }
        });

        let setup = IssuerSetup::init(&dir.join("issuer"), name, &idp).for_cluster(&cluster);
        setup.enable_gateway();
        let issuer = setup.serve_into(writer.into(), None);

        let alice = Machine::without_desktop(&dir.join("alice"), "alice", &idp, None);
        alice.trust_issuer(&issuer);
        alice.write_kubeconfig(&kubeconfig(vec![issuer.gateway_entry("here")]));
        alice.whoami();
        let (http, token) = alice.credential_at_gateway(&issuer);
        Self {
            issuer,
            alice,
            http,
            token,
            records,
            cluster,
            idp,
        }
    }

    fn stall(&self) -> MutexGuard<'_, Vec<Value>> {
        self.records.lock().expect("the collector does not panic")
    }

    fn count(&self, is_counted: impl Fn(&Value) -> bool) -> usize {
        self.stall().iter().filter(|it| is_counted(it)).count()
    }

    fn status(&self, method: &str, path: &str) -> u16 {
        let url = format!("{}{path}", self.issuer.url);
        let headers = [("authorization", &*self.token)];
        let response = self.http.send(method, &url, &headers, Vec::new());
        response.expect("the gateway responds").status
    }

    /// Repeats a request until the gateway refuses it, and returns how often it was forwarded.
    fn flood(&self, method: &str, path: &str) -> usize {
        let forwarded = (0..FLOOD).position(|_| self.status(method, path) == 503);
        forwarded.expect("the gateway refuses the request")
    }
}

#[test]
fn stall_stops_changes_and_reads_of_secrets_but_not_revoke() {
    let fixture = Fixture::new("requests");
    fixture.cluster.admin_ok(&["create", "configmap", "kept"]);
    let bob = ManualLogin::new(&fixture.idp, "bob");
    bob.request(&fixture.issuer)
        .send(&bob.keys.key, &fixture.issuer)
        .expect_issued();
    let kept = format!("{CONFIG_MAPS}/kept");

    let stall = fixture.stall();
    let writes = fixture.flood("POST", "/version");
    let reads = fixture.flood("GET", "/api/v1/namespaces/default/secrets/none");
    assert_eq!(fixture.status("DELETE", &kept), 503);
    assert_eq!(fixture.status("GET", "/api/v1/secrets?watch=1"), 503);
    assert_eq!(fixture.status("GET", &kept), 200);
    let revoke = ["revoke", "--user", "bob", "--block"];
    fixture.alice.gatepass(&revoke).expect_ok();
    drop(stall);

    until("each forwarded request has its record", || {
        fixture.count(|record| record["path"] == "/version") == writes
            && fixture.count(|record| record["event"] == "gateway.read") == reads
            && fixture.count(|record| record["refused"]["reason"] == "audit-unavailable") == 4
    });
    assert_eq!(fixture.status("DELETE", &kept), 200);
}

#[test]
fn streams_that_end_during_a_stall_keep_their_records() {
    const STREAMS: usize = 800;

    let fixture = Fixture::new("streams");
    let url = format!("{}{CONFIG_MAPS}?watch=1", fixture.issuer.url);
    let open_watch = |_| {
        fixture
            .http
            .open(&url, &[("authorization", &fixture.token)])
    };
    let watches: Vec<_> = (0..STREAMS).map(open_watch).collect();

    let stall = fixture.stall();
    drop(watches);
    until("all watches have ended", || {
        open_requests(&fixture.issuer.metrics()) == 0
    });
    drop(stall);

    until("each watch has both records", || {
        ["gateway.opened", "gateway.passed"]
            .iter()
            .all(|event| fixture.count(|record| record["event"] == *event) == STREAMS)
    });
}
