//! Windows, pings, cancellations and shutdown on a user's own HTTP/2 connection.

use std::future::pending;

use axum::body::Bytes;
use h2::client::SendRequest;
use tokio::time::timeout;

use super::*;

const KIB: usize = 1024;
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const ACK: u8 = 1;
const END_STREAM_AND_HEADERS: u8 = 5;

/// Limits under which only the code under test closes a connection.
fn generous_limits() -> Limits {
    Limits {
        max_connections: 100,
        header_timeout: Duration::from_hours(1),
        max_connection_age: Duration::from_hours(1),
        shutdown_timeout: Duration::from_mins(2),
        ..limits()
    }
}

struct Gateway {
    server: TestServer,
    roots: RootCertStore,
}

impl Gateway {
    async fn start() -> Self {
        let authenticate = async |Extension(connection): Extension<Connection>| {
            let slot = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
            connection.mark_authenticated(slot, UserSlot::default());
        };
        let router = hello_router()
            .route("/authenticate", get(authenticate))
            .route("/stall", get(async |_unread: Body| pending::<()>().await));

        let client_auth = ClientAuthMode::Any(AnyClientVerifier::new([]));
        let (tls, roots) = server_tls_with_client_auth(client_auth, TlsVersion::V1_3);
        let server = start_server(router, generous_limits(), Some(tls)).await;
        Self { server, roots }
    }

    /// Returns a client that has received the server's settings.
    async fn connect(&self) -> SendRequest<Bytes> {
        let mut config = client_config(self.roots.clone(), &version::TLS13);
        config.alpn_protocols = vec![b"h2".to_vec()];
        let stream = connect_with_config(self.server.address, config).await;

        let (mut client, driver) = h2::client::handshake(stream.unwrap()).await.unwrap();
        tokio::spawn(driver);
        fetch(&mut client, "/").await;
        client
    }
}

fn request(path: &str) -> Request<()> {
    Request::get(format!("https://h{path}")).body(()).unwrap()
}

async fn fetch(client: &mut SendRequest<Bytes>, path: &str) {
    let (response, _) = client.send_request(request(path), true).unwrap();
    assert_eq!(response.await.unwrap().status(), 200);
}

/// Returns the bytes that so many concurrent uploads may send in one round trip.
async fn window(client: &mut SendRequest<Bytes>, upload_count: usize) -> usize {
    let mut uploads = Vec::new();
    for _ in 0..upload_count {
        uploads.push(client.send_request(request("/stall"), false).unwrap());
        fetch(client, "/").await;
    }

    let capacities = uploads.iter_mut().map(|(_, upload)| {
        upload.reserve_capacity(1024 * KIB);
        upload.capacity()
    });
    capacities.sum()
}

#[tokio::test]
async fn first_connections_get_wide_windows() {
    let gateway = Gateway::start().await;

    assert_eq!(window(&mut gateway.connect().await, 1).await, 256 * KIB);
    assert_eq!(window(&mut gateway.connect().await, 20).await, 4096 * KIB);
}

#[tokio::test]
async fn at_most_32_anonymous_connections_have_wide_windows() {
    let gateway = Gateway::start().await;
    let mut anonymous = Vec::new();
    for _ in 0..32 {
        anonymous.push(gateway.connect().await);
    }
    assert_eq!(window(&mut gateway.connect().await, 2).await, 128 * KIB);

    fetch(&mut anonymous[0], "/authenticate").await;

    assert_eq!(window(&mut gateway.connect().await, 2).await, 512 * KIB);
}

#[tokio::test]
async fn http1_connections_use_up_no_wide_windows() {
    let gateway = Gateway::start().await;
    let mut idle = Vec::new();
    for _ in 0..32 {
        let stream = connect(
            gateway.server.address,
            gateway.roots.clone(),
            &version::TLS13,
        );
        let mut stream = stream.await.unwrap();
        stream.write_all(GET.as_bytes()).await.unwrap();
        stream.read_u8().await.unwrap();
        idle.push(stream);
    }

    assert_eq!(window(&mut gateway.connect().await, 1).await, 256 * KIB);
}

/// A client that sends and acknowledges only what the test tells it to.
struct RawClient(TcpStream);

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let len = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&len[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// `GET /`, from HPACK's static table.
fn get_frame(stream: u32) -> Vec<u8> {
    frame(HEADERS, END_STREAM_AND_HEADERS, stream, b"\x82\x87\x84")
}

impl RawClient {
    async fn open(server: &TestServer, settings: &[u8]) -> Self {
        let mut client = Self(TcpStream::connect(server.address).await.unwrap());
        client.send(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await;
        client.send(&frame(SETTINGS, 0, 0, settings)).await;
        client
    }

    /// Returns a client that has received a response to its first request.
    async fn connect(server: &TestServer) -> Self {
        let mut client = Self::open(server, b"").await;
        client.send(&get_frame(1)).await;
        client.receive(DATA, 1).await.unwrap();
        client
    }

    async fn send(&mut self, bytes: &[u8]) {
        self.0.write_all(bytes).await.unwrap();
    }

    /// Returns the payload of the next frame with this type and these flags, or `None` if the
    /// server closes its side first.
    async fn receive(&mut self, kind: u8, flags: u8) -> Option<Vec<u8>> {
        let next_match = async {
            loop {
                let mut head = [0; 9];
                self.0.read_exact(&mut head).await.ok()?;
                let mut payload = vec![0; u16::from_be_bytes([head[1], head[2]]).into()];
                self.0.read_exact(&mut payload).await.ok()?;

                if head[3..5] == [kind, flags] {
                    return Some(payload);
                }
            }
        };
        let received = timeout(TEST_TIMEOUT, next_match).await;
        received.expect("the server sends the frame or closes")
    }

    /// Sends `frames` in one piece with a ping, and returns whether the server acknowledges it.
    async fn is_open_after(&mut self, frames: &[u8]) -> bool {
        self.send(&[frames, &frame(PING, 0, 0, &[0; 8])].concat())
            .await;
        self.receive(PING, ACK).await.is_some()
    }

    /// Completes a graceful shutdown, except that the client keeps its side open.
    async fn read_to_end_of_shutdown(&mut self) {
        self.receive(GOAWAY, 0).await.unwrap();
        let ping = self.receive(PING, 0).await.unwrap();
        self.send(&frame(PING, ACK, 0, &ping)).await;
        assert_eq!(self.receive(DATA, 0).await, None);
    }
}

#[tokio::test]
async fn waits_five_minutes_for_the_response_to_a_ping() {
    let server = start_server(hello_router(), generous_limits(), None).await;
    let mut client = RawClient::connect(&server).await;
    skip_time(Duration::from_secs(31)).await;
    assert!(client.receive(PING, 0).await.is_some());

    skip_time(Duration::from_mins(4)).await;
    assert!(client.is_open_after(&[]).await);

    skip_time(Duration::from_mins(2)).await;
    assert_eq!(client.receive(DATA, 0).await, None);
}

#[tokio::test]
async fn tolerates_a_hundred_cancellations_at_once_but_not_a_flood() {
    let server = start_server(hello_router(), generous_limits(), None).await;

    for (count, stays_open) in [(100, true), (200, false)] {
        let mut client = RawClient::connect(&server).await;
        let cancel = u32::from(h2::Reason::CANCEL).to_be_bytes();
        let cancelled_requests: Vec<_> = (1..=count)
            .map(|number| 2 * number + 1)
            .flat_map(|stream| [get_frame(stream), frame(RST_STREAM, 0, stream, &cancel)].concat())
            .collect();

        assert_eq!(client.is_open_after(&cancelled_requests).await, stays_open);
    }
}

#[tokio::test]
async fn shutdown_accepts_window_updates_until_the_client_closes() {
    let mut server = start_server(hello_router(), generous_limits(), None).await;
    let mut client = RawClient::connect(&server).await;

    server.stop.send(()).unwrap();
    client.read_to_end_of_shutdown().await;

    // A closed socket would answer the first update with a reset, and a later one would fail.
    for _ in 0..3 {
        let update = frame(WINDOW_UPDATE, 0, 0, &1_u32.to_be_bytes());
        client.send(&update).await;
        skip_time(Duration::from_secs(10)).await;
    }
    assert!(!server.task.is_finished());

    drop(client);
    let stopped = timeout(TEST_TIMEOUT, &mut server.task).await;
    stopped.expect("the server stops").unwrap();
}

#[tokio::test]
async fn shutdown_waits_for_the_client_no_longer_than_its_timeout() {
    let server = start_server(hello_router(), generous_limits(), None).await;
    let mut client = RawClient::connect(&server).await;
    server.stop.send(()).unwrap();
    client.read_to_end_of_shutdown().await;

    skip_time(generous_limits().shutdown_timeout).await;

    let stopped = timeout(TEST_TIMEOUT, server.task).await;
    stopped.expect("the server stops").unwrap();
}

#[tokio::test]
async fn shutdown_does_not_wait_for_an_idle_http1_client() {
    let server = start_server(hello_router(), generous_limits(), None).await;
    let mut idle = TcpStream::connect(server.address).await.unwrap();
    idle.write_all(GET.as_bytes()).await.unwrap();
    idle.read_u8().await.unwrap();

    server.stop.send(()).unwrap();

    let stopped = timeout(TEST_TIMEOUT, server.task).await;
    stopped.expect("the server stops").unwrap();
    assert!(send(&mut idle, "").await.ends_with("hello"));
}

#[tokio::test]
async fn accepts_window_updates_after_the_clients_goaway() {
    let server = start_server(hello_router(), generous_limits(), None).await;
    let mut client = RawClient::connect(&server).await;

    client.send(&frame(GOAWAY, 0, 0, &[0; 8])).await;
    assert_eq!(client.receive(DATA, 0).await, None);

    // A closed socket would answer the first update with a reset, and a later one would fail.
    for _ in 0..3 {
        let update = frame(WINDOW_UPDATE, 0, 0, &1_u32.to_be_bytes());
        client.send(&update).await;
        skip_time(Duration::from_secs(10)).await;
    }
}

#[tokio::test]
async fn shutdown_writes_no_http1_response_to_an_http2_webhook_client() {
    let limits = Limits {
        role: ListenerRole::Webhooks,
        ..generous_limits()
    };
    let server = start_server(hello_router(), limits, None).await;
    let mut client = RawClient::connect(&server).await;

    server.stop.send(()).unwrap();
    client.receive(GOAWAY, 0).await.unwrap();
    let ping = client.receive(PING, 0).await.unwrap();
    client.send(&frame(PING, ACK, 0, &ping)).await;

    let mut rest = Vec::new();
    client.0.read_to_end(&mut rest).await.unwrap();
    assert!(!String::from_utf8_lossy(&rest).contains("HTTP/1.1"));
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn pings_follow_the_end_of_a_paused_download() {
    const INITIAL_WINDOW_SIZE: [u8; 2] = [0, 4];
    let window = (1_u32 << 20).to_be_bytes();
    let download = Router::new().route("/", get(async || vec![0; 768 * KIB]));
    let limits = Limits {
        shutdown_timeout: Duration::from_secs(1),
        ..generous_limits()
    };
    let server = start_server(download, limits, None).await;
    let mut client = RawClient::open(&server, &[&INITIAL_WINDOW_SIZE[..], &window].concat()).await;
    client.send(&frame(WINDOW_UPDATE, 0, 0, &window)).await;
    client.send(&get_frame(1)).await;
    client.receive(DATA, 0).await.unwrap();

    // On a paused clock, the server's timers expire only after it has written all that it can.
    tokio::time::pause();
    let past_the_first_keepalive_ping = Duration::from_secs(36);
    tokio::time::sleep(past_the_first_keepalive_ping).await;
    server.stop.send(()).unwrap();
    drop(server.task.await.unwrap());
    tokio::time::resume();

    assert!(client.receive(DATA, 1).await.is_some());
    assert!(client.receive(PING, 0).await.is_some());
}
