//! Tests connections from proxies. The peer is always 127.0.0.1, and each test chooses whether that
//! address is a trusted proxy.

use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::sync::Mutex;

use axum::body::Bytes;
use futures_util::stream;
use h2::client::SendRequest;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;

use super::*;
use crate::server::proxies::MAX_BODIES_PER_CLIENT;

/// Networks for a list of trusted proxies: `LISTED` contains the peer, and `UNLISTED` does not.
const LISTED: &str = "127.0.0.1/32";
const UNLISTED: &str = "192.0.2.0/24";
const TEST_TIMEOUT: Duration = Duration::from_secs(60);
const V1_HEADER: &[u8] = b"PROXY TCP4 203.0.113.9 192.0.2.1 4711 443\r\n";
/// The same addresses as in `V1_HEADER`, followed by a TLV like the one that AWS load balancers
/// send.
const V2_HEADER: &[u8] =
    b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x10\xcb\0\x71\x09\xc0\0\x02\x01\x12\x67\x01\xbb\xea\0\x01\x01";
const FORWARDED_REQUEST: &str =
    "GET / HTTP/1.1\r\nHost: h\r\nX-Forwarded-For: 198.51.100.7\r\nConnection: close\r\n\r\n";

struct Listener {
    address: SocketAddr,
    roots: RootCertStore,
    config: SharedListenerConfig,
    stop: Arc<Notify>,
}

impl Listener {
    async fn start(
        router: Router,
        limits: Limits,
        proxy_protocol: &str,
        terminating: &str,
    ) -> Self {
        let (tls, roots) = server_tls(TlsVersion::V1_3);
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let listener = Self {
            address: socket.local_addr().unwrap(),
            roots,
            config: Arc::new(ArcSwap::new(ListenerConfig::without_proxies(tls))),
            stop: Arc::default(),
        };
        listener.set_trusted_proxies(proxy_protocol, terminating);
        let config = Some(Arc::clone(&listener.config));
        tokio::spawn(serve(
            socket,
            config,
            router,
            limits,
            Workers::none(),
            Arc::clone(&listener.stop).notified_owned(),
        ));
        listener
    }

    /// Starts a listener that responds with the client's address, and whether the connection is
    /// shared.
    async fn start_echo(proxy_protocol: &str, terminating: &str) -> Self {
        let echo = async |Extension(RemoteAddr(remote)),
                          Extension(connection): Extension<Connection>| {
            format!("<{} shared={}>", remote.ip(), connection.is_shared())
        };
        Self::start(
            Router::new().route("/", get(echo)),
            limits(),
            proxy_protocol,
            terminating,
        )
        .await
    }

    fn set_trusted_proxies(&self, proxy_protocol: &str, terminating: &str) {
        let networks = |network: &str| TrustedProxies::new(vec![network.parse().unwrap()]);
        let tls = Arc::clone(&self.config.load().tls);
        self.config.store(Arc::new(ListenerConfig {
            terminating: Some(TerminatingProxies::new(
                networks(terminating),
                Arc::clone(&tls),
            )),
            proxy_protocol: networks(proxy_protocol),
            tls,
        }));
    }

    /// Sends `header` a byte at a time, then completes the TLS handshake.
    async fn connect(
        &self,
        header: &[u8],
        protocols: &[&str],
    ) -> std::io::Result<TlsStream<TcpStream>> {
        let mut stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        for byte in header {
            stream.write_u8(*byte).await?;
            tokio::task::yield_now().await;
        }
        let mut config = client_config(self.roots.clone(), &version::TLS13);
        config.alpn_protocols = protocols
            .iter()
            .map(|name| name.as_bytes().into())
            .collect();
        let name = "localhost".try_into().unwrap();
        TlsConnector::from(Arc::new(config))
            .connect(name, stream)
            .await
    }

    /// Returns the body of the response to a request that has `X-Forwarded-For`, or `None` if the
    /// connection fails.
    async fn response_body(&self, header: &[u8]) -> Option<String> {
        Some(read_final_body(self.connect(header, &[]).await.ok()?, FORWARDED_REQUEST).await)
    }

    async fn connect_http2(&self) -> SendRequest<Bytes> {
        let stream = self.connect(b"", &["h2"]).await.unwrap();
        let mut builder = h2::client::Builder::new();
        let handshake = builder
            .initial_connection_window_size(1 << 30)
            .handshake(stream);
        let (client, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        client
    }
}

/// Sends `request`, reads until the server closes the connection, and returns the body of the last
/// response.
async fn read_final_body(mut stream: TlsStream<TcpStream>, request: &str) -> String {
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    timeout(TEST_TIMEOUT / 2, stream.read_to_string(&mut response))
        .await
        .unwrap()
        .unwrap();
    response.rsplit_once("\r\n\r\n").unwrap().1.to_owned()
}

fn request(path: &str, client: &str) -> Request<()> {
    let request = Request::get(format!("https://h{path}")).header("x-forwarded-for", client);
    request.body(()).unwrap()
}

#[tokio::test]
async fn reads_proxy_header_from_listed_peer() {
    let listener = Listener::start_echo(LISTED, UNLISTED).await;
    let mut local_command = V2_HEADER.to_vec();
    local_command[12] = 0x20;
    for (header, client) in [
        (V1_HEADER, "203.0.113.9"),
        (V2_HEADER, "203.0.113.9"),
        (
            b"PROXY TCP6 2001:db8::9 2001:db8::1 4711 443\r\n",
            "2001:db8::9",
        ),
        (
            b"PROXY TCP6 ::ffff:203.0.113.9 2001:db8::1 4711 443\r\n",
            "203.0.113.9",
        ),
        (b"PROXY UNKNOWN\r\n", "127.0.0.1"),
        (&local_command, "127.0.0.1"),
        (b"", "127.0.0.1"),
    ] {
        assert_eq!(
            listener.response_body(header).await,
            Some(format!("<{client} shared=false>")),
            "{header:?}"
        );
    }
}

#[tokio::test]
async fn refuses_malformed_or_second_proxy_header() {
    let listener = Listener::start_echo("0.0.0.0/0", UNLISTED).await;
    for header in [
        &b"PROXY TCP4 nowhere 192.0.2.1 4711 443\r\n"[..],
        &[b'P'; 200],
        b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\0",
        // The client of a trusted load balancer sends a second header of its own.
        &[V2_HEADER, V1_HEADER].concat(),
    ] {
        assert_eq!(listener.response_body(header).await, None, "{header:?}");
    }
}

#[tokio::test]
async fn unlisted_peer_cannot_choose_its_address() {
    let listener = Listener::start_echo(UNLISTED, UNLISTED).await;
    assert_eq!(
        listener.response_body(b"").await.unwrap(),
        "<127.0.0.1 shared=false>"
    );
    assert_eq!(listener.response_body(V1_HEADER).await, None);
    assert_eq!(listener.response_body(V2_HEADER).await, None);
}

#[tokio::test]
async fn terminating_proxy_check_uses_proxy_protocol_address() {
    let listener = Listener::start_echo(LISTED, LISTED).await;
    assert_eq!(
        listener.response_body(b"").await.unwrap(),
        "<198.51.100.7 shared=true>"
    );
    // The same proxy passes this client's TLS through, so `X-Forwarded-For` comes from the client
    // and is ignored.
    assert_eq!(
        listener.response_body(V2_HEADER).await.unwrap(),
        "<203.0.113.9 shared=false>"
    );
    listener.set_trusted_proxies(LISTED, "203.0.113.0/24");
    assert_eq!(
        listener.response_body(V2_HEADER).await.unwrap(),
        "<198.51.100.7 shared=true>"
    );
}

#[tokio::test]
async fn incomplete_proxy_header_times_out() {
    let limits = Limits {
        handshake_timeout: SHORT_TIMEOUT,
        ..limits()
    };
    let listener = Listener::start(hello_router(), limits, LISTED, UNLISTED).await;
    let mut stream = TcpStream::connect(listener.address).await.unwrap();
    assert_eq!(
        timeout(TEST_TIMEOUT, send(&mut stream, "PROXY TCP4"))
            .await
            .unwrap(),
        ""
    );
}

#[tokio::test]
async fn reload_replaces_connections_of_added_or_removed_proxy() {
    let keep_alive = FORWARDED_REQUEST.replace("Connection: close\r\n", "");
    let listener = Listener::start_echo(UNLISTED, LISTED).await;
    let stream = listener.connect(b"", &[]).await.unwrap();
    listener.set_trusted_proxies(UNLISTED, UNLISTED);
    assert_eq!(
        read_final_body(stream, &keep_alive).await,
        "<127.0.0.1 shared=true>"
    );
    let stream = listener.connect(b"", &[]).await.unwrap();
    listener.set_trusted_proxies(UNLISTED, LISTED);
    assert_eq!(
        read_final_body(stream, &keep_alive).await,
        "<198.51.100.7 shared=false>"
    );
}

#[tokio::test]
async fn declines_http2_and_keeps_idle_proxy_connections() {
    let limits = Limits {
        header_timeout: SHORT_TIMEOUT,
        max_connection_age: SHORT_TIMEOUT,
        ..limits()
    };
    let listener = Listener::start(hello_router(), limits, UNLISTED, LISTED).await;
    let mut stream = listener.connect(b"", &["h2", "http/1.1"]).await.unwrap();
    assert_eq!(stream.get_ref().1.alpn_protocol(), None);
    stream.write_all(GET.as_bytes()).await.unwrap();
    stream.read_exact(&mut [0; 12]).await.unwrap();
    // AWS ALB's longest idle timeout.
    skip_time(Duration::from_secs(4000)).await;
    assert_eq!(read_final_body(stream, GET_AND_CLOSE).await, "hello");
}

#[tokio::test]
async fn shutdown_waits_for_the_first_request_on_an_old_proxy_connection() {
    let limits = Limits {
        shutdown_timeout: TEST_TIMEOUT,
        ..limits()
    };
    let listener = Listener::start(hello_router(), limits, UNLISTED, LISTED).await;
    let stream = listener.connect(b"", &[]).await.unwrap();

    // Once the server has responded on a later connection, it has completed the first handshake.
    let later_stream = listener.connect(b"", &[]).await.unwrap();
    read_final_body(later_stream, GET_AND_CLOSE).await;
    skip_time(Duration::from_mins(10)).await;

    listener.stop.notify_one();
    skip_time(Duration::from_secs(1)).await;

    assert_eq!(read_final_body(stream, GET_AND_CLOSE).await, "hello");
}

#[tokio::test]
async fn closes_proxy_connection_above_user_limit() {
    let at_limit = async |Extension(connection): Extension<Connection>| {
        connection.reassign_user_slot(|| None);
        "served"
    };
    let listener = Listener::start(
        Router::new().route("/", get(at_limit)),
        limits(),
        UNLISTED,
        LISTED,
    )
    .await;
    let stream = listener.connect(b"", &[]).await.unwrap();
    assert_eq!(read_final_body(stream, GET).await, "served");
}

#[tokio::test]
async fn cancel_resets_only_the_unread_stream() {
    let open_streams = Arc::new(Mutex::new(Vec::new()));
    let endless_body = {
        let open_streams = Arc::clone(&open_streams);
        async move |Extension(connection): Extension<Connection>| {
            let (drop_guard, body_dropped) = oneshot::channel::<()>();
            open_streams
                .lock()
                .unwrap()
                .push((connection.handle().clone(), body_dropped));
            Body::from_stream(stream::repeat_with(move || {
                let _drop_guard = &drop_guard;
                Ok::<_, Infallible>(vec![0; 10_000])
            }))
        }
    };
    let listener = Listener::start(
        Router::new().route("/", get(endless_body)),
        limits(),
        UNLISTED,
        LISTED,
    )
    .await;
    let mut proxy = listener.connect_http2().await;
    let mut open_stream = async |client| {
        let (response, send_stream) = proxy.send_request(request("/", client), true).unwrap();
        (response.await.unwrap().into_body(), send_stream)
    };
    let (mut unread_body, mut send_stream) = open_stream("203.0.113.1").await;
    let (mut other_body, _) = open_stream("203.0.113.2").await;
    // Use up the stream's window, so that the server stops polling the body.
    while unread_body.flow_control().available_capacity() > 0 {
        unread_body.data().await.unwrap().unwrap();
    }

    let (handle, body_dropped) = open_streams.lock().unwrap().remove(0);
    handle.cancel();
    assert!(timeout(TEST_TIMEOUT, body_dropped).await.unwrap().is_err());
    let reset = timeout(
        TEST_TIMEOUT,
        poll_fn(|context| send_stream.poll_reset(context)),
    )
    .await;
    assert_eq!(reset.unwrap().unwrap(), h2::Reason::CANCEL);
    for _ in 0..100 {
        let chunk = other_body.data().await.unwrap().unwrap();
        other_body
            .flow_control()
            .release_capacity(chunk.len())
            .unwrap();
    }
}

#[tokio::test]
async fn stalled_upload_does_not_block_other_clients() {
    let stall = async |_unread: Body| pending::<()>().await;
    let count = async |body: Bytes| body.len().to_string();
    let router = Router::new()
        .route("/stall", get(stall))
        .route("/count", get(count));
    let mut proxy = Listener::start(router, limits(), UNLISTED, LISTED)
        .await
        .connect_http2()
        .await;
    let mut upload = |path, client| {
        let (response, mut send_stream) = proxy.send_request(request(path, client), false).unwrap();
        send_stream
            .send_data(vec![0; 1_000_000].into(), true)
            .unwrap();
        (response, send_stream)
    };
    let _stalled = upload("/stall", "203.0.113.1");
    let (response, _send_stream) = upload("/count", "203.0.113.2");
    let mut body = timeout(TEST_TIMEOUT, response)
        .await
        .unwrap()
        .unwrap()
        .into_body();
    assert_eq!(body.data().await.unwrap().unwrap(), "1000000");
}

#[tokio::test]
async fn limits_bodies_per_client_address() {
    let read_body = async |Extension(connection): Extension<Connection>, request: Request<Body>| {
        match connection.acquire_body_permit().await {
            Some(_permit) if request.uri().query().is_some() => pending().await,
            Some(_) => StatusCode::OK,
            None => StatusCode::TOO_MANY_REQUESTS,
        }
    };
    let listener = Listener::start(
        Router::new().route("/", get(read_body)),
        limits(),
        UNLISTED,
        LISTED,
    )
    .await;
    let mut proxy = listener.connect_http2().await;
    let mut send = |path, client| proxy.send_request(request(path, client), true).unwrap().0;
    let _slow_requests: Vec<_> = (0..MAX_BODIES_PER_CLIENT)
        .map(|_| send("/?slow", "203.0.113.1"))
        .collect();
    for (client, status) in [("203.0.113.1", 429), ("203.0.113.2", 200)] {
        assert_eq!(
            timeout(TEST_TIMEOUT, send("/", client))
                .await
                .unwrap()
                .unwrap()
                .status(),
            status
        );
    }
}
