//! Clients that are late, silent or stalled.

use std::convert::Infallible;
use std::io::ErrorKind;

use futures_util::stream;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::client::TlsStream;

use super::*;
use crate::memory::SPARED_STALLS;

const TEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A public listener with TLS.
struct Listener {
    server: TestServer,
    connector: TlsConnector,
}

impl Listener {
    async fn start(router: Router, max_connections: usize) -> Self {
        let limits = Limits {
            role: ListenerRole::Public,
            max_connections,
            ..limits()
        };
        let (tls, roots) = server_tls(TlsVersion::V1_3);
        Self {
            server: start_server(router, limits, Some(tls)).await,
            connector: Arc::new(client_config(roots, &version::TLS13)).into(),
        }
    }

    async fn dial(&self) -> TcpStream {
        TcpStream::connect(self.server.address).await.unwrap()
    }

    async fn handshake(&self, stream: TcpStream) -> TlsStream<TcpStream> {
        let handshake = self
            .connector
            .connect("localhost".try_into().unwrap(), stream);
        timeout(TEST_TIMEOUT, handshake).await.unwrap().unwrap()
    }

    async fn assert_serves(&self, stream: TcpStream) {
        let mut stream = self.handshake(stream).await;
        stream.write_all(GET_AND_CLOSE.as_bytes()).await.unwrap();

        let mut response = String::new();
        let read = timeout(TEST_TIMEOUT, stream.read_to_string(&mut response)).await;
        read.unwrap().unwrap();
        assert!(response.ends_with("hello"), "{response}");
    }
}

#[tokio::test]
async fn serves_more_late_handshakes_than_its_connection_limit() {
    let listener = Listener::start(hello_router(), 2).await;
    let mut late = Vec::new();
    for _ in 0..5 {
        late.push(listener.dial().await);
    }
    // The server accepts connections in order.
    listener.assert_serves(listener.dial().await).await;

    skip_time(Duration::from_secs(5)).await;

    for stream in late {
        listener.assert_serves(stream).await;
    }
}

#[tokio::test]
async fn evicts_a_connection_that_never_starts_its_handshake() {
    let listener = Listener::start(hello_router(), 2).await;
    let mut silent = Vec::new();
    for _ in 0..8 {
        silent.push(listener.dial().await);
    }

    let read = timeout(TEST_TIMEOUT, silent[0].read(&mut [0])).await;
    assert_eq!(read.unwrap().unwrap(), 0);
}

#[tokio::test]
async fn evicts_a_connection_that_is_silent_after_its_handshake() {
    let listener = Listener::start(hello_router(), 1).await;
    let mut silent = listener.handshake(listener.dial().await).await;

    listener.assert_serves(listener.dial().await).await;

    let read = timeout(TEST_TIMEOUT, silent.read_u8()).await;
    assert_eq!(read.unwrap().unwrap_err().kind(), ErrorKind::UnexpectedEof);
}

/// Returns the connection of a client that does not read an endless response, once its socket has
/// been blocked for a while.
async fn open_blocked_response() -> (Listener, TlsStream<TcpStream>, ConnectionHandle) {
    let (sender, mut handles) = mpsc::unbounded_channel();
    let endless = async move |Extension(connection): Extension<Connection>| {
        sender.send(connection.handle().clone()).unwrap();
        Body::from_stream(stream::repeat(Ok::<_, Infallible>(vec![0; 10_000])))
    };
    let listener = Listener::start(Router::new().route("/", get(endless)), 8).await;
    let mut client = listener.handshake(listener.dial().await).await;
    client.write_all(b"GET / HTTP/1.0\r\n\r\n").await.unwrap();

    let handle = handles.recv().await.unwrap();
    let blocked = async {
        while handle.blocked_time(Instant::now()) < SHORT_TIMEOUT {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TEST_TIMEOUT, blocked).await.unwrap();
    (listener, client, handle)
}

#[tokio::test]
async fn shed_response_fails_even_if_only_its_close_would_end_it() {
    let (_listener, mut client, handle) = open_blocked_response().await;

    handle.reset_request();

    let error = client.read_to_end(&mut Vec::new()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);
}

#[tokio::test]
async fn progress_on_a_users_own_connection_counts_for_a_waiting_response() {
    let (_listener, mut client, handle) = open_blocked_response().await;
    let wait = Duration::from_hours(1);
    let before_reading = Instant::now();
    assert!(handle.response_stall(wait, before_reading) >= SHORT_TIMEOUT);

    client.read_exact(&mut vec![0; 16 << 20]).await.unwrap();

    assert_eq!(handle.response_stall(wait, before_reading), Duration::ZERO);
}

#[tokio::test]
async fn only_the_public_listener_sheds_unauthenticated_connections() {
    for (role, sheds) in [
        (ListenerRole::Public, true),
        (ListenerRole::Webhooks, false),
    ] {
        let limits = Limits {
            role,
            max_connections: 100,
            memory_use: || Some(1.0),
            ..limits()
        };
        let server = start_server(hello_router(), limits, None).await;
        let mut clients = Vec::new();
        for _ in 0..=SPARED_STALLS {
            let mut stream = TcpStream::connect(server.address).await.unwrap();
            stream.write_all(GET.as_bytes()).await.unwrap();
            stream.read_u8().await.unwrap();
            clients.push(stream);
        }

        skip_time(Duration::from_secs(5)).await;

        let oldest = &mut clients[0];
        let last_request = async {
            oldest.write_all(GET_AND_CLOSE.as_bytes()).await?;
            oldest.read_to_end(&mut Vec::new()).await
        };
        assert_eq!(last_request.await.is_err(), sheds, "{role:?}");
    }
}
