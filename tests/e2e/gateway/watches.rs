//! Watches and bursts of reads share the gateway's connections to the API server, under various API
//! server limits.

use std::io::Write as _;
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use harness::net::http::{Http, runtime};
use harness::net::tls::client_config;
use harness::system::process::{HANG_TIMEOUT, until};
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use reqwest::Response;
use serde_json::json;
use tokio_rustls::rustls::{ClientConnection, StreamOwned};

use crate::gateway::open_requests;

static DIRS: TestDirs = TestDirs::new("watches");
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// Alice, who may watch ConfigMaps through a gateway.
struct Watcher {
    world: World,
    http: Http,
    token: String,
}

impl Watcher {
    fn with_api_server_flags(name: &'static str, flags: &'static [&'static str]) -> Self {
        let world = World::behind_gateway_with(&DIRS, name, flags);
        for command in [
            "create role watcher --verb=get,watch --resource=configmaps",
            "create rolebinding watcher --role=watcher --user=alice",
        ] {
            world
                .cluster
                .admin_ok(&command.split(' ').collect::<Vec<_>>());
        }
        // `allow_list_pods` waits for its own binding. Bindings take effect in order, so the
        // binding above is then in effect too.
        world.cluster.allow_list_pods("dev");
        let (http, token) = world
            .machine_via_gateway("alice")
            .credential_at_gateway(&world.issuer);
        Self { world, http, token }
    }

    /// Sends `count` requests concurrently, as an IDE does.
    fn send_reads(&self, count: usize, url_suffix: &str) -> Vec<Response> {
        let url = format!(
            "{}{CONFIG_MAPS}{url_suffix}",
            self.world.issuer.direct_url()
        );
        let open = || self.http.open(&url, &[("authorization", &self.token)]);
        std::thread::scope(|scope| {
            let threads: Vec<_> = (0..count).map(|_| scope.spawn(open)).collect();
            threads
                .into_iter()
                .map(|thread| thread.join().expect("a response"))
                .collect()
        })
    }

    fn open_watches(&self, count: usize) -> Vec<Response> {
        let watches = self.send_reads(count, "?watch=true&resourceVersion=0");
        assert!(watches.iter().all(|watch| watch.status() == 200));
        watches
    }

    fn assert_each_sees_change(&self, watches: &mut [Response]) {
        self.world
            .cluster
            .admin_ok(&["create", "configmap", "zzz-new"]);
        for watch in watches {
            read_until(watch, "zzz-new");
        }
    }
}

/// Reads a watch until `name` appears, and returns the number of bytes read.
pub(super) fn read_until(watch: &mut Response, name: &str) -> usize {
    let mut received = String::new();
    // A name may span two chunks, so the search starts slightly before the new chunk.
    let mut search_start = 0;
    while !received[search_start..].contains(name) {
        search_start = received.len().saturating_sub(name.len());
        let chunk = runtime()
            .block_on(async { tokio::time::timeout(Duration::from_secs(60), watch.chunk()).await });
        let chunk = chunk.expect("the watch is not blocked");
        received += &String::from_utf8_lossy(
            &chunk
                .expect("a complete body")
                .expect("the watch stays open"),
        );
    }
    received.len()
}

#[test]
fn five_hundred_watches_share_five_connections() {
    let _runtime_guard = runtime().enter();
    let mut alice = Watcher::with_api_server_flags("many", &[]);
    // Each worker has its own connections, and their number would otherwise depend on the machine.
    alice.world.issuer = alice
        .world
        .issuer
        .restart_with_env(&[("TOKIO_WORKER_THREADS", "1")]);
    let (cluster, issuer) = (&alice.world.cluster, &alice.world.issuer);
    let before = cluster.connections();
    let open_500_watches = || {
        (0..10)
            .flat_map(|_| alice.open_watches(50))
            .collect::<Vec<_>>()
    };
    // Open and close a first set. If closed watches kept their slots, the second set would need
    // five more connections.
    drop(open_500_watches());
    until("all watches are closed", || {
        open_requests(&issuer.metrics()) == 0
    });
    let mut watches = open_500_watches();
    // The issuer's own requests may have opened one or two more connections.
    let new_connections = cluster.connections().saturating_sub(before);
    assert!(new_connections <= 5 + 2, "{new_connections}");
    alice.assert_each_sees_change(&mut watches);
}

#[test]
fn burst_of_slow_reads_shares_connections() {
    let _runtime_guard = runtime().enter();
    // API Priority and Fairness could make the API server reject some of the requests.
    let alice = Watcher::with_api_server_flags("burst", &["--enable-priority-and-fairness=false"]);
    let before = alice.world.cluster.connections();
    // These reads are slow, because the API server waits three seconds for a resource version that
    // it does not have yet. See `blockTimeout` in k8s.io/apiserver's watch_cache.go.
    let responses = alice.send_reads(300, "/any?resourceVersion=999999999");
    let new_connections = alice.world.cluster.connections().saturating_sub(before);
    assert!(new_connections < 150, "{new_connections}");
    for response in responses {
        let status = runtime()
            .block_on(response.text())
            .expect("a complete body");
        assert!(status.contains("Too large resource version"), "{status}");
    }
}

#[test]
fn unread_watches_do_not_block_others() {
    let _runtime_guard = runtime().enter();
    let alice = Watcher::with_api_server_flags("unread", &[]);
    // In total, these objects exceed all buffers between the gateway and the client.
    let (cluster, text) = (&alice.world.cluster, "x".repeat(1_000_000));
    let admin = Http::with_client_cert(
        &cluster.ca,
        &cluster.administrator.certificate,
        &cluster.administrator.key,
    );
    for number in 0..16 {
        let config_map =
            json!({"metadata": {"name": format!("large-{number}")}, "data": {"text": text}});
        let url = format!("{}{CONFIG_MAPS}", cluster.url);
        let created = admin.send(
            "POST",
            &url,
            &[("content-type", "application/json")],
            config_map.to_string().into(),
        );
        assert_eq!(created.expect("a response").status, 201);
    }
    let mut watches = alice.open_watches(6);
    cluster.admin_ok(&["create", "configmap", "zzz-new"]);
    // While the first watch is read, the other five are not.
    for watch in &mut watches {
        assert!(read_until(watch, "zzz-new") > 16 * text.len());
    }
}

#[test]
fn watches_survive_stream_limit_with_goaway() {
    let _runtime_guard = runtime().enter();
    // The API server responds to one request in fifty with GOAWAY, while other watches are open on
    // that connection.
    let flags = &[
        "--http2-max-streams-per-connection=20",
        "--goaway-chance=0.02",
    ];
    let alice = Watcher::with_api_server_flags("goaway", flags);
    let mut watches: Vec<_> = (0..30).flat_map(|_| alice.open_watches(10)).collect();
    alice.assert_each_sees_change(&mut watches);
}

/// Encodes an HTTP/2 connection preface and one request whose headers span several frames. Client
/// libraries would refuse to send the test's invalid headers.
fn uncompressed_http2(headers: &[(&str, &[u8])]) -> Vec<u8> {
    const HEADERS: u8 = 1;
    const SETTINGS: u8 = 4;
    const CONTINUATION: u8 = 9;
    const END_STREAM: u8 = 1;
    const END_HEADERS: u8 = 4;
    let frame = |kind, flags, stream, content: &[u8]| {
        let length = u32::try_from(content.len())
            .expect("the length fits in u32")
            .to_be_bytes();
        [&length[1..], &[kind, flags, 0, 0, 0, stream], content].concat()
    };
    // Encodes an HPACK string literal (RFC 7541, sections 5.1 and 5.2).
    let hpack_string = |text: &[u8]| {
        let low_7_bits = |number: usize| u8::try_from(number % 128).expect("seven bits fit in u8");
        let length = match text.len().checked_sub(127) {
            None => vec![low_7_bits(text.len())],
            Some(rest) => vec![
                127,
                128 + low_7_bits(rest),
                128 + low_7_bits(rest >> 7),
                low_7_bits(rest >> 14),
            ],
        };
        [&length, text].concat()
    };
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    bytes.extend(frame(SETTINGS, 0, 0, &[]));
    let fields = headers
        .iter()
        .flat_map(|(name, value)| [vec![0], hpack_string(name.as_bytes()), hpack_string(value)]);
    let fields: Vec<u8> = fields.flatten().collect();
    let parts: Vec<_> = fields.chunks(16 * 1024).collect();
    bytes.extend(frame(HEADERS, END_STREAM, 1, parts[0]));
    for (number, part) in parts.iter().enumerate().skip(1) {
        let flags = if number + 1 == parts.len() {
            END_HEADERS
        } else {
            0
        };
        bytes.extend(frame(CONTINUATION, flags, 1, part));
    }
    bytes
}

#[test]
fn malformed_request_does_not_close_other_watches() {
    let _runtime_guard = runtime().enter();
    let alice = Watcher::with_api_server_flags("unreadable", &[]);
    let mut watches = alice.open_watches(1);

    let issuer = &alice.world.issuer;
    let (identity, token) = alice
        .world
        .machine_via_gateway("bob")
        .identity_at_gateway(issuer);
    let mut tls = client_config(&issuer.serving_ca, Some(&identity));
    tls.alpn_protocols = vec![b"h2".to_vec()];
    let tls = ClientConnection::new(Arc::new(tls), "localhost".try_into().expect("a name"));
    let tcp = TcpStream::connect(("127.0.0.1", issuer.direct_port())).expect("a connection");
    tcp.set_read_timeout(Some(HANG_TIMEOUT))
        .expect("a valid timeout");
    let mut bobs_stream = StreamOwned::new(tls.expect("a client"), tcp);
    let request = uncompressed_http2(&[
        (":method", b"GET"),
        (":scheme", b"https"),
        (":authority", b"localhost"),
        (":path", b"/version?watch=true"),
        // If another header frame follows this invalid name, the API server closes the connection.
        ("a\"b", b""),
        // The gateway's header compression expands this value to 270 KB, which needs more than one
        // frame.
        ("long", &[0xf9; 77_000]),
        // This header must be last, because the gateway removes it and moves the last header into
        // its place.
        ("authorization", token.as_bytes()),
    ]);

    // The gateway closes Bob's connection, possibly before he has sent the whole request.
    let _ = bobs_stream.write_all(&request);
    let _ = std::io::copy(&mut bobs_stream, &mut std::io::sink());

    let mut records = issuer.audit().into_iter();
    assert!(
        !records.any(|record| record["event"] == "gateway.passed" && record["username"] == "bob")
    );
    alice.assert_each_sees_change(&mut watches);
}

#[test]
fn warns_once_when_apiserver_lacks_http2() {
    let _runtime_guard = runtime().enter();
    let alice = Watcher::with_api_server_flags("http1", &["--disable-http2-serving"]);
    alice.assert_each_sees_change(&mut alice.open_watches(3));
    until("the issuer has warned exactly once", || {
        let log = alice.world.issuer.log();
        log.matches("each watch needs its own connection").count() == 1
    });
}
