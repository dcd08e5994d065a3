//! Clients on long, slow or stalling lines. The API server on an equal line is the reference.

use std::io::Write as _;
use std::time::Duration;

use harness::net::http2::Http2Client;
use harness::net::line::{Line, Speed};
use harness::system::process::{until, within};
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

use crate::gateway::{metric, open_requests};

static DIRS: TestDirs = TestDirs::new("lines");

const DISTANT: Speed = Speed::with_round_trip(Duration::from_millis(100));
const SLOW: Speed = Speed {
    round_trip: Duration::from_millis(40),
    download_bytes_per_second: Some(1_500_000),
};

/// A user who may do anything with ConfigMaps in a namespace of the same name.
struct User {
    name: &'static str,
    world: World,
}

impl User {
    fn new(name: &'static str, world: World) -> Self {
        world.idp.set_user(name, &json!({"groups": []}));
        for command in [
            format!("create namespace {name}"),
            format!("-n {name} create role writer --verb=* --resource=configmaps"),
            format!("-n {name} create rolebinding writer --role=writer --user={name}"),
        ] {
            world
                .cluster
                .admin_ok(&command.split(' ').collect::<Vec<_>>());
        }

        let user = Self { name, world };
        let (client, _) = user.at_api_server(Speed::default());
        until("the binding takes effect", || {
            client.get(&user.config_maps("")).finish() == 200
        });
        user
    }

    fn with_shared_cluster(name: &'static str) -> Self {
        Self::new(name, World::behind_gateway(&DIRS, name))
    }

    fn at_api_server(&self, speed: Speed) -> (Http2Client, Line) {
        let cluster = &self.world.cluster;
        let identity = cluster.issue_certificate(self.name, &[]);
        let line = Line::with_speed(cluster.port(), speed);
        (
            Http2Client::connect(line.port, &cluster.ca, &identity),
            line,
        )
    }

    fn at_gateway(&self, speed: Speed) -> (Http2Client, Line) {
        let issuer = &self.world.issuer;
        let machine = self.world.machine_without_desktop(self.name);
        let (identity, _) = machine.identity_at_gateway(issuer);
        let line = Line::with_speed(issuer.direct_port(), speed);
        (
            Http2Client::connect(line.port, &issuer.serving_ca, &identity),
            line,
        )
    }

    /// Creates six ConfigMaps, whose list is larger than the client's flow-control window.
    fn create_large_list(&self) {
        let (client, _) = self.at_api_server(Speed::default());
        for _ in 0..6 {
            let write = client.post(&self.config_maps(""), &large_config_map());
            assert_eq!(write.finish(), 201);
        }
    }

    fn config_maps(&self, query: &str) -> String {
        format!("/api/v1/namespaces/{}/configmaps?{query}", self.name)
    }
}

fn large_config_map() -> String {
    json!({"metadata": {"generateName": "large-"}, "data": {"text": "x".repeat(800_000)}})
        .to_string()
}

/// Waits until `send` has put at least `len` bytes on the line.
#[track_caller]
fn assert_sends<T>(line: &Line, len: usize, send: impl FnOnce() -> T) -> T {
    let before = line.bytes_from_clients();
    let result = send();
    until(&format!("the client has sent {len} bytes"), || {
        line.bytes_from_clients() >= before + len
    });
    result
}

#[test]
fn ten_large_writes_send_megabytes_in_one_round_trip() {
    let user = User::with_shared_cluster("large-writer");
    let (path, config_map) = (user.config_maps("dryRun=All"), large_config_map());

    for (client, line) in [user.at_api_server(DISTANT), user.at_gateway(DISTANT)] {
        line.stall();
        let writes = assert_sends(&line, 10 * 256 * 1024, || {
            [(); 10].map(|()| client.post(&path, &config_map))
        });
        line.resume();

        assert_eq!(writes.map(|write| write.finish()), [201; 10]);
    }
}

#[test]
fn write_survives_thirty_reads_that_are_cancelled_during_a_stall() {
    let user = User::with_shared_cluster("canceller");
    let path = user.config_maps("");
    // With a delay, the stall could end before the first request has reached it.
    let speed = Speed::default();

    for (client, line) in [user.at_api_server(speed), user.at_gateway(speed)] {
        let mut write = client.start_post(&path);
        line.stall();
        // Each request takes at least 40 bytes, and each cancellation 13.
        let reads = assert_sends(&line, 30 * 40, || [(); 30].map(|()| client.get(&path)));
        assert_sends(&line, 30 * 13, || reads.map(|read| read.cancel()));
        line.resume();

        write.send(r#"{"metadata": {"generateName": "beside-"}}"#);
        write.end_body();
        assert_eq!(write.finish(), 201);
    }
}

#[test]
fn interrupted_upload_is_no_failure_of_the_gateway() {
    let user = User::with_shared_cluster("interrupter");
    let issuer = &user.world.issuer;
    let machine = user.world.machine_without_desktop(user.name);
    let (identity, _) = machine.identity_at_gateway(issuer);
    let line = Line::with_speed(issuer.direct_port(), DISTANT);

    let address = format!("localhost:{}", line.port);
    let mut upload = harness::net::tls::connect(&issuer.serving_ca, Some(&identity), &address);
    let head = format!(
        "POST {} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n\
         Content-Length: 1000\r\n\r\n{{",
        user.config_maps("")
    );
    upload
        .write_all(head.as_bytes())
        .expect("the gateway accepts the connection");
    until("the upload has started", || {
        open_requests(&issuer.metrics()) == 1
    });
    drop(upload);

    let count = |outcome: &str| -> u32 {
        let name = format!(r#"gatepass_gateway_requests_total{{outcome="{outcome}"}}"#);
        metric(&issuer.metrics(), &name)
    };
    until("the upload is counted", || {
        count("refused") + count("failed") == 1
    });
    assert_eq!(count("failed"), 0);
}

#[test]
fn download_arrives_whole_while_the_server_stops() {
    let user = User::new(
        "downloader",
        World::behind_gateway_with(&DIRS, "downloader", &[]),
    );
    let path = user.config_maps("");
    user.create_large_list();
    let assert_arrives_whole = |client: Http2Client, stop: &dyn Fn()| {
        let response = client.get(&path).response();
        stop();

        let list = response.read().expect("the response is complete");
        let list: Value = serde_json::from_slice(&list).expect("the list is JSON");
        assert_eq!(list["items"].as_array().map(Vec::len), Some(6));
    };

    let World {
        issuer, cluster, ..
    } = &user.world;
    assert_arrives_whole(user.at_gateway(SLOW).0, &|| issuer.signal("TERM"));
    // The API server closes a second after its last write, so it loses the end on the slow line.
    assert_arrives_whole(user.at_api_server(DISTANT).0, &|| cluster.signal("TERM"));
}

#[test]
fn revocation_reaches_a_stopping_replica_whose_client_has_stalled() {
    let world = World::with_setup(&DIRS, "stalled-leaver", |setup| {
        setup.enable_gateway();
        setup.edit(|config| config["limits"] = json!({"shutdownTimeout": "2m"}));
    });
    let user = User::new("stalled-leaver", world);
    user.create_large_list();
    let (client, line) = user.at_gateway(DISTANT);
    let _unread_list = client.get(&user.config_maps("")).response();
    line.stall();

    let World {
        issuer, cluster, ..
    } = &user.world;
    issuer.signal("TERM");
    until("the replica is stopping", || {
        issuer.log().contains("shutting down")
    });
    cluster.revoke(user.name, &json!({"target": {"user": user.name}}));

    // Without the revocation, the replica would wait for twice as long.
    within(Duration::from_secs(60), "the replica stops", || {
        issuer.log().contains("shutdown complete")
    });
}
