//! Tests connections from proxies. The peer is always 127.0.0.1, and each test chooses whether that address is a trusted proxy.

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

const LISTED: &str = "127.0.0.1/32";
const UNLISTED: &str = "192.0.2.0/24";
const HANG: Duration = Duration::from_secs(60);
const VERSION_1: &[u8] = b"PROXY TCP4 203.0.113.9 192.0.2.1 4711 443\r\n";
/// The same addresses as in `VERSION_1`, followed by a TLV like the one that AWS load balancers send.
const VERSION_2: &[u8] =
    b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x10\xcb\0\x71\x09\xc0\0\x02\x01\x12\x67\x01\xbb\xea\0\x01\x01";
const FORWARDED: &str =
    "GET / HTTP/1.1\r\nHost: h\r\nX-Forwarded-For: 198.51.100.7\r\nConnection: close\r\n\r\n";

struct Listener {
    address: SocketAddr,
    roots: RootCertStore,
    config: ListenerTls,
}

impl Listener {
    async fn start(router: Router, limits: Limits, proxy_protocol: &str, terminating: &str) -> Self {
        let (tls, roots) = serving(TlsVersion::V1_3);
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let listener = Self {
            address: socket.local_addr().unwrap(),
            roots,
            config: Arc::new(ArcSwap::new(ListenerConfig::without_proxies(tls))),
        };
        listener.trust(proxy_protocol, terminating);
        let config = Some(Arc::clone(&listener.config));
        tokio::spawn(serve(socket, config, router, limits, pending()));
        listener
    }

    /// Starts a listener that responds with the client's address, and whether the connection is shared.
    async fn echoing(proxy_protocol: &str, terminating: &str) -> Self {
        let echo = async |Extension(RemoteAddr(remote)), Extension(connection): Extension<Connection>| {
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

    fn trust(&self, proxy_protocol: &str, terminating: &str) {
        let networks = |network: &str| TrustedProxies::new(vec![network.parse().unwrap()]);
        let tls = Arc::clone(&self.config.load().tls);
        self.config.store(Arc::new(ListenerConfig {
            terminating: Some(TerminatingProxies::new(networks(terminating), Arc::clone(&tls))),
            proxy_protocol: networks(proxy_protocol),
            tls,
        }));
    }

    /// Sends `header` a byte at a time, then completes the TLS handshake.
    async fn connect(&self, header: &[u8], protocols: &[&str]) -> std::io::Result<TlsStream<TcpStream>> {
        let mut stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        for byte in header {
            stream.write_u8(*byte).await?;
            tokio::task::yield_now().await;
        }
        let mut config = client(self.roots.clone(), &version::TLS13);
        config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().into()).collect();
        let name = "localhost".try_into().unwrap();
        TlsConnector::from(Arc::new(config)).connect(name, stream).await
    }

    /// Returns the body of the response to a request that has `X-Forwarded-For`, or `None` if the connection fails.
    async fn seen(&self, header: &[u8]) -> Option<String> {
        Some(last_body(self.connect(header, &[]).await.ok()?, FORWARDED).await)
    }

    async fn http2(&self) -> SendRequest<Bytes> {
        let stream = self.connect(b"", &["h2"]).await.unwrap();
        let mut builder = h2::client::Builder::new();
        let handshake = builder.initial_connection_window_size(1 << 30).handshake(stream);
        let (client, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        client
    }
}

/// Sends `request`, and reads until the server closes the connection.
async fn last_body(mut stream: TlsStream<TcpStream>, request: &str) -> String {
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    timeout(HANG / 2, stream.read_to_string(&mut response))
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
    let listener = Listener::echoing(LISTED, UNLISTED).await;
    let mut local = VERSION_2.to_vec();
    local[12] = 0x20;
    for (header, client) in [
        (VERSION_1, "203.0.113.9"),
        (VERSION_2, "203.0.113.9"),
        (b"PROXY TCP6 2001:db8::9 2001:db8::1 4711 443\r\n", "2001:db8::9"),
        (
            b"PROXY TCP6 ::ffff:203.0.113.9 2001:db8::1 4711 443\r\n",
            "203.0.113.9",
        ),
        (b"PROXY UNKNOWN\r\n", "127.0.0.1"),
        (&local, "127.0.0.1"),
        (b"", "127.0.0.1"),
    ] {
        assert_eq!(
            listener.seen(header).await,
            Some(format!("<{client} shared=false>")),
            "{header:?}"
        );
    }
}

#[tokio::test]
async fn refuses_malformed_or_second_proxy_header() {
    let listener = Listener::echoing("0.0.0.0/0", UNLISTED).await;
    for header in [
        &b"PROXY TCP4 nowhere 192.0.2.1 4711 443\r\n"[..],
        &[b'P'; 200],
        b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\0",
        // The client of a trusted load balancer sends a second header of its own.
        &[VERSION_2, VERSION_1].concat(),
    ] {
        assert_eq!(listener.seen(header).await, None, "{header:?}");
    }
}

#[tokio::test]
async fn unlisted_peer_cannot_choose_its_address() {
    let listener = Listener::echoing(UNLISTED, UNLISTED).await;
    assert_eq!(listener.seen(b"").await.unwrap(), "<127.0.0.1 shared=false>");
    assert_eq!(listener.seen(VERSION_1).await, None);
    assert_eq!(listener.seen(VERSION_2).await, None);
}

#[tokio::test]
async fn proxy_header_replaces_the_peer() {
    let listener = Listener::echoing(LISTED, LISTED).await;
    assert_eq!(listener.seen(b"").await.unwrap(), "<198.51.100.7 shared=true>");
    // The same proxy passes this client's TLS through, so `X-Forwarded-For` comes from the client and is ignored.
    assert_eq!(
        listener.seen(VERSION_2).await.unwrap(),
        "<203.0.113.9 shared=false>"
    );
    listener.trust(LISTED, "203.0.113.0/24");
    assert_eq!(
        listener.seen(VERSION_2).await.unwrap(),
        "<198.51.100.7 shared=true>"
    );
}

#[tokio::test]
async fn incomplete_proxy_header_times_out() {
    let limits = Limits {
        handshake_timeout: SHORT,
        ..limits()
    };
    let listener = Listener::start(hello(), limits, LISTED, UNLISTED).await;
    let mut stream = TcpStream::connect(listener.address).await.unwrap();
    assert_eq!(timeout(HANG, send(&mut stream, "PROXY TCP4")).await.unwrap(), "");
}

#[tokio::test]
async fn reload_replaces_connections_of_added_or_removed_proxy() {
    let keep_alive = FORWARDED.replace("Connection: close\r\n", "");
    let listener = Listener::echoing(UNLISTED, LISTED).await;
    let stream = listener.connect(b"", &[]).await.unwrap();
    listener.trust(UNLISTED, UNLISTED);
    assert_eq!(last_body(stream, &keep_alive).await, "<127.0.0.1 shared=true>");
    let stream = listener.connect(b"", &[]).await.unwrap();
    listener.trust(UNLISTED, LISTED);
    assert_eq!(
        last_body(stream, &keep_alive).await,
        "<198.51.100.7 shared=false>"
    );
}

#[tokio::test]
async fn declines_http2_and_keeps_idle_proxy_connections() {
    let limits = Limits {
        header_timeout: SHORT,
        max_connection_age: SHORT,
        ..limits()
    };
    let listener = Listener::start(hello(), limits, UNLISTED, LISTED).await;
    let mut stream = listener.connect(b"", &["h2", "http/1.1"]).await.unwrap();
    assert_eq!(stream.get_ref().1.alpn_protocol(), None);
    stream.write_all(GET.as_bytes()).await.unwrap();
    stream.read_exact(&mut [0; 12]).await.unwrap();
    tokio::time::pause();
    // AWS ALB's longest idle timeout.
    tokio::time::sleep(Duration::from_secs(4000)).await;
    tokio::time::resume();
    assert_eq!(last_body(stream, GET_LAST).await, "hello");
}

#[tokio::test]
async fn cancel_resets_only_the_unread_stream() {
    let opened = Arc::new(Mutex::new(Vec::new()));
    let endless = {
        let opened = Arc::clone(&opened);
        async move |Extension(connection): Extension<Connection>| {
            let (held, dropped) = oneshot::channel::<()>();
            opened
                .lock()
                .unwrap()
                .push((connection.cancel_handle().clone(), dropped));
            Body::from_stream(stream::repeat_with(move || {
                let _held = &held;
                Ok::<_, Infallible>(vec![0; 10_000])
            }))
        }
    };
    let listener = Listener::start(Router::new().route("/", get(endless)), limits(), UNLISTED, LISTED).await;
    let mut proxy = listener.http2().await;
    let mut open = async |client| {
        let (response, sending) = proxy.send_request(request("/", client), true).unwrap();
        (response.await.unwrap().into_body(), sending)
    };
    let (mut unread, mut sending) = open("203.0.113.1").await;
    let (mut other, _) = open("203.0.113.2").await;
    // Use up the stream's window, so that the server stops polling the body.
    while unread.flow_control().available_capacity() > 0 {
        unread.data().await.unwrap().unwrap();
    }

    let (cancel_handle, dropped) = opened.lock().unwrap().remove(0);
    cancel_handle.cancel();
    assert!(timeout(HANG, dropped).await.unwrap().is_err());
    let reset = timeout(HANG, poll_fn(|context| sending.poll_reset(context))).await;
    assert_eq!(reset.unwrap().unwrap(), h2::Reason::CANCEL);
    for _ in 0..100 {
        let chunk = other.data().await.unwrap().unwrap();
        other.flow_control().release_capacity(chunk.len()).unwrap();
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
        .http2()
        .await;
    let mut upload = |path, client| {
        let (response, mut sending) = proxy.send_request(request(path, client), false).unwrap();
        sending.send_data(vec![0; 1_000_000].into(), true).unwrap();
        (response, sending)
    };
    let _stalled = upload("/stall", "203.0.113.1");
    let (response, _sending) = upload("/count", "203.0.113.2");
    let mut body = timeout(HANG, response).await.unwrap().unwrap().into_body();
    assert_eq!(body.data().await.unwrap().unwrap(), "1000000");
}

#[tokio::test]
async fn limits_bodies_per_client_address() {
    let read = async |Extension(connection): Extension<Connection>, request: Request<Body>| match connection
        .lock_body()
        .await
    {
        Some(_permit) if request.uri().query().is_some() => pending().await,
        Some(_) => StatusCode::OK,
        None => StatusCode::TOO_MANY_REQUESTS,
    };
    let listener = Listener::start(Router::new().route("/", get(read)), limits(), UNLISTED, LISTED).await;
    let mut proxy = listener.http2().await;
    let mut send = |path, client| proxy.send_request(request(path, client), true).unwrap().0;
    let _slow: Vec<_> = (0..MAX_BODIES_PER_CLIENT)
        .map(|_| send("/?slow", "203.0.113.1"))
        .collect();
    for (client, status) in [("203.0.113.1", 429), ("203.0.113.2", 200)] {
        assert_eq!(
            timeout(HANG, send("/", client)).await.unwrap().unwrap().status(),
            status
        );
    }
}
