//! `gateway.streams.drainTimeout` with replicas outside the cluster. `deploy/drain.rs` has the chart.

use std::fs;
use std::time::Duration;

use data_encoding::BASE64;
use harness::client::machine::Machine;
use harness::client::stream::{Stream, StreamKind};
use harness::idp::Idp;
use harness::issuer::{Issuer, IssuerSetup, Replica};
use harness::kubernetes::node::Node;
use harness::net::http::Http;
use harness::system::process::{until, within, write_secret};
use harness::system::test_dirs::TestDirs;
use serde_json::json;

use crate::assertions::assert_contains;
use crate::clients::libraries::set_up;
use crate::gateway::renewal::{BOUND, allow_watches, require_renewal};

static DIRS: TestDirs = TestDirs::new("pod_drain");

/// A serving replica, and a user who may open shells.
struct Fixture {
    user: Machine,
    issuer: Issuer,
    idp: Idp,
}

impl Fixture {
    fn start(name: &'static str) -> Self {
        let dir = DIRS.dir(name);
        let node = Node::shared();
        Stream::start_pod(node);

        let idp = Idp::start(&dir.join("idp"));
        let setup = IssuerSetup::init(&dir.join("issuer"), name, &idp);
        require_renewal(&setup);
        setup.edit(|config| {
            config["listen"]["replicas"] = json!([config["listen"]["address"]]);
            config["gateway"]["streams"]["drainTimeout"] = "1h".into();
            config["limits"]["shutdownTimeout"] = "1s".into();
        });
        let issuer = setup.for_cluster(node).serve();

        idp.set_user(name, &json!({}));
        allow_watches(node, name);
        let user = Machine::without_desktop(&dir.join(name), name, &idp, None);
        user.trust_issuer(&issuer);
        set_up(&user, &issuer.url);
        Self { user, issuer, idp }
    }

    /// Starts another replica, opens a shell there, and sends the replica SIGTERM.
    fn drain(&self, name: &str, timeout: &str) -> (Replica, Stream) {
        let replica = self.issuer.replica_with(name, |config| {
            config["gateway"]["streams"]["drainTimeout"] = timeout.into();
        });
        self.issuer.forward_only_to(replica.port);
        let shell = until("a shell opens", || {
            Stream::open(&self.user, StreamKind::Shell).ok()
        });

        self.issuer.forward_only_to(self.issuer.direct_port());
        replica.signal("TERM");
        until("the replica drains", || replica.log().contains("draining"));
        (replica, shell)
    }
}

#[track_caller]
fn assert_drain_ends(mut replica: Replica, mut shell: Stream, reason: &str) {
    assert_contains(&shell.last_words(), "the replica is restarting");
    assert!(until("the replica exits", || replica.exit_status()).success());
    assert_contains(&replica.log(), reason);
}

#[test]
#[ignore = "node: needs a node"]
fn drain_serves_no_user_and_ends_when_it_must() {
    let fixture = Fixture::start("drainer");

    let (replica, mut shell) = fixture.drain("signalled", "1h");
    let ca = fs::read_to_string(fixture.issuer.serving_ca_file()).expect("the issuer has a CA");
    for (method, path) in [
        ("GET", "/api"),
        ("POST", "/v1/certificates"),
        ("POST", "/v1/renewals"),
        ("POST", "/v1/stream-policy/here"),
    ] {
        let url = format!("{}{path}", replica.direct_url);
        let response = Http::trusting(&ca).send(method, &url, &[], Vec::new());
        assert_eq!(response.expect("the port is open").status, 503, "{path}");
    }
    assert!(shell.carries_data(Node::shared()));
    replica.signal("TERM");
    assert_drain_ends(replica, shell, "told to stop again");

    let (replica, shell) = fixture.drain("timed-out", "5s");
    assert_drain_ends(replica, shell, "drainTimeout has passed");

    let (replica, shell) = fixture.drain("outdated", "1h");
    fixture
        .issuer
        .edit(|config| config["session"]["maxAge"] = "6h".into());
    assert_drain_ends(replica, shell, "another value of session.maxAge");

    let (replica, shell) = fixture.drain("old-key", "1h");
    let new_key = fixture.issuer.dir().join("new-marker.key");
    write_secret(&new_key, &BASE64.encode(&[7; 32]));
    fixture
        .issuer
        .edit(|config| config["marker"]["keys"] = json!([new_key]));
    assert_drain_ends(replica, shell, "another value of signer or marker.keys");
}

#[test]
#[ignore = "node: needs a node"]
fn draining_replica_bridges_no_outage() {
    let fixture = Fixture::start("unbridged");
    let (_replica, mut shell) = fixture.drain("draining", "1h");

    fixture.idp.set(&json!({"fail": {"*": "reset"}}));

    within(Duration::from_secs(BOUND), "the shell closes", || {
        shell.has_ended()
    });
    assert_contains(&shell.last_words(), "not renewed in time");
}
