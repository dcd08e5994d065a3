//! Connection handling, tested over real sockets on ephemeral ports.

mod crowds;
mod http2;
mod idle_connections;
#[cfg(target_os = "linux")]
mod paused_downloads;
mod proxies;
mod unread_bodies;

use std::time::Instant;

use axum::Extension;
use axum::body::Body;
use axum::http::{Request, StatusCode};
use axum::routing::{get, post};
use gatepass_algorithm::key_id;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use rustls::pki_types::PrivatePkcs8KeyDer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::client::ResolvesClientCert;
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{
    self, ClientConfig, RootCertStore, SignatureScheme, SupportedProtocolVersion, version,
};

use super::*;

/// The duration of the timeout that a test expects to expire.
const SHORT_TIMEOUT: Duration = Duration::from_millis(300);

fn limits() -> Limits {
    Limits {
        max_connections: 8,
        role: ListenerRole::Health,
        handshake_timeout: Duration::from_secs(60),
        header_timeout: Duration::from_secs(60),
        max_connection_age: Duration::from_secs(60),
        shutdown_timeout: Duration::from_secs(5),
        memory_use: || None,
        socket_memory: || None,
        clock: || std::time::UNIX_EPOCH,
    }
}

struct TestServer {
    address: SocketAddr,
    stop: oneshot::Sender<()>,
    task: JoinHandle<Unfinished>,
}

async fn start_server(
    router: Router,
    limits: Limits,
    tls: Option<Arc<ServerConfig>>,
) -> TestServer {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (stop, stopped) = oneshot::channel();
    let tls = tls.map(|tls| Arc::new(ArcSwap::new(ListenerConfig::without_proxies(tls))));
    let task = tokio::spawn(serve(
        listener,
        tls,
        router,
        limits,
        Workers::none(),
        async {
            let _sent_or_dropped = stopped.await;
        },
    ));
    TestServer {
        address,
        stop,
        task,
    }
}

fn hello_router() -> Router {
    Router::new().route("/", get(async || "hello"))
}

async fn send(stream: &mut TcpStream, request: &str) -> String {
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await.unwrap();
    String::from_utf8(response).unwrap()
}

async fn skip_time(duration: Duration) {
    tokio::time::pause();
    tokio::time::sleep(duration).await;
    tokio::time::resume();
}

/// Returns the row of `/proc/net/tcp` for the server's end of a connection. A row can be missed
/// while other sockets open and close.
#[cfg(target_os = "linux")]
fn server_socket_fields(server: &TestServer, client: &TcpStream) -> Option<Vec<String>> {
    let [local, remote] = [server.address, client.local_addr().unwrap()]
        .map(|address| format!(":{:04X}", address.port()));

    let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
    table
        .lines()
        .map(|line| line.split_ascii_whitespace().map(str::to_owned).collect())
        .find(|row: &Vec<_>| row[1].ends_with(&local) && row[2].ends_with(&remote))
}

const GET: &str = "GET / HTTP/1.1\r\nHost: h\r\n\r\n";
const GET_AND_CLOSE: &str = "GET / HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n";

#[tokio::test]
async fn closes_connection_on_header_timeout() {
    let limits = Limits {
        header_timeout: SHORT_TIMEOUT,
        ..limits()
    };
    let server = start_server(hello_router(), limits, None).await;
    for partial_request in ["", "GET / HTTP/1.1\r\nHost:"] {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        stream.write_all(partial_request.as_bytes()).await.unwrap();
        let mut rest = Vec::new();
        let read = tokio::time::timeout(Duration::from_secs(5), stream.read_to_end(&mut rest));
        read.await.expect("the server hangs up").unwrap();
        assert!(!String::from_utf8(rest).unwrap().contains("200"));
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn enables_tcp_keepalive() {
    let server = start_server(hello_router(), limits(), None).await;
    let mut client = TcpStream::connect(server.address).await.unwrap();
    client.write_all(GET.as_bytes()).await.unwrap();
    client.read_exact(&mut [0; 12]).await.unwrap();
    // `/proc/net/tcp` shows a pending keepalive timer as type 02.
    let has_keepalive_timer =
        || server_socket_fields(&server, &client).is_some_and(|row| row[5].starts_with("02:"));
    let timer_set = async {
        while !has_keepalive_timer() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), timer_set)
        .await
        .unwrap();
}

#[tokio::test]
async fn errors_are_never_cached() {
    let server = start_server(hello_router(), limits(), None).await;
    for (path, is_error) in [("/", false), ("/missing", true)] {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        let response = send(&mut stream, &GET_AND_CLOSE.replacen('/', path, 1)).await;
        assert_eq!(
            response.contains("cache-control: no-store"),
            is_error,
            "{response}"
        );
    }
}

#[tokio::test]
async fn rejects_oversized_header() {
    let server = start_server(hello_router(), limits(), None).await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    let request = format!(
        "GET / HTTP/1.1\r\nHost: h\r\nX: {}\r\n\r\n",
        "a".repeat(200_000)
    );
    let response = send(&mut stream, &request).await;
    assert!(response.starts_with("HTTP/1.1 4"), "{response}");
}

#[tokio::test]
async fn limits_http1_headers_to_80_kib() {
    let server = start_server(hello_router(), limits(), None).await;
    for (kib, status) in [(79, b"HTTP/1.1 200"), (81, b"HTTP/1.1 431")] {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        let request = format!(
            "GET / HTTP/1.1\r\nHost: h\r\nX: {}\r\n\r\n",
            "x".repeat(kib * 1024)
        );
        stream.write_all(request.as_bytes()).await.unwrap();

        let mut response = [0; 12];
        stream.read_exact(&mut response).await.unwrap();
        assert_eq!(&response, status, "{kib} KiB");
    }
}

#[tokio::test]
async fn cancel_closes_upgraded_connection() {
    let shell = async |Extension(connection): Extension<Connection>, request: Request<Body>| {
        let (upgrade, handle) = (hyper::upgrade::on(request), connection.handle().clone());
        connection.set_tunnel(Box::pin(async move {
            let mut client = hyper_util::rt::TokioIo::new(upgrade.await.unwrap());
            client.write_all(b"$ ").await.unwrap();
            handle.cancel();
            std::future::pending().await
        }));
        StatusCode::SWITCHING_PROTOCOLS
    };
    let server = start_server(Router::new().route("/", get(shell)), limits(), None).await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    let request = "GET / HTTP/1.1\r\nHost: h\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";
    let response = tokio::time::timeout(Duration::from_secs(60), send(&mut stream, request));
    let response = response.await.expect("the server hangs up");
    assert!(response.ends_with("\r\n\r\n$ "), "{response}");
}

/// HTTP/2 lets a client start a hundred requests on one connection, so the server limits each
/// request's header count and the number of requests that wait for their body to be read.
#[tokio::test]
async fn limits_http2_request_memory() {
    let read_body = async |Extension(connection): Extension<Connection>| match connection
        .acquire_body_permit()
        .await
    {
        Some(_guard) => std::future::pending().await,
        None => StatusCode::TOO_MANY_REQUESTS,
    };
    let server = start_server(
        hello_router().route("/read", get(read_body)),
        limits(),
        None,
    )
    .await;

    let client = Client::builder(TokioExecutor::new())
        .http2_only(true)
        .build_http();
    let send = |path, header_count: usize| {
        let mut request = Request::get(format!("http://{}{path}", server.address));
        for _ in 0..header_count {
            request = request.header("x", "y");
        }
        client.request(request.body(Body::empty()).unwrap())
    };

    assert_eq!(send("/", 64).await.unwrap().status(), 200);
    assert_eq!(send("/", 65).await.unwrap().status(), 431);

    let mut requests = JoinSet::new();
    for _ in 0..50 {
        requests.spawn(send("/read", 0));
    }
    for _ in 0..45 {
        assert_eq!(
            requests
                .join_next()
                .await
                .unwrap()
                .unwrap()
                .unwrap()
                .status(),
            429
        );
    }
    let next_response =
        tokio::time::timeout(Duration::from_millis(200), requests.join_next()).await;
    assert!(
        next_response.is_err(),
        "one request should hold the body lock, and four should be queued"
    );
}

#[tokio::test]
async fn closes_connection_on_handshake_timeout() {
    let (tls, _) = server_tls(TlsVersion::V1_3);
    let limits = Limits {
        handshake_timeout: SHORT_TIMEOUT,
        ..limits()
    };
    let server = start_server(hello_router(), limits, Some(tls)).await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    let mut byte = [0; 1];
    let read = tokio::time::timeout(Duration::from_secs(5), stream.read(&mut byte));
    assert_eq!(read.await.expect("the server hangs up").unwrap(), 0);
}

#[tokio::test]
async fn queues_connections_above_limit() {
    let server = start_server(
        hello_router(),
        Limits {
            max_connections: 1,
            ..limits()
        },
        None,
    )
    .await;
    let first = TcpStream::connect(server.address).await.unwrap();
    let mut second = TcpStream::connect(server.address).await.unwrap();
    second.write_all(GET_AND_CLOSE.as_bytes()).await.unwrap();
    let mut response = [0; 12];
    let read =
        tokio::time::timeout(Duration::from_millis(200), second.read_exact(&mut response)).await;
    assert!(
        read.is_err(),
        "the first connection should hold the only slot"
    );
    drop(first);
    second.read_exact(&mut response).await.unwrap();
    assert_eq!(&response, b"HTTP/1.1 200");
}

#[tokio::test]
async fn evicts_idle_unauthenticated_connections() {
    let limits = Limits {
        max_connections: 3,
        role: ListenerRole::Public,
        ..limits()
    };
    let server = start_server(hello_router(), limits, None).await;
    let mut anonymous = Vec::new();
    for _ in 0..9 {
        anonymous.push(TcpStream::connect(server.address).await.unwrap());
    }
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    let response =
        tokio::time::timeout(Duration::from_secs(30), send(&mut stream, GET_AND_CLOSE)).await;
    assert!(response.unwrap().starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn serves_connection_burst_without_eviction() {
    let slow = async || {
        tokio::time::sleep(Duration::from_millis(20)).await;
        "hello"
    };
    let limits = Limits {
        max_connections: 2,
        role: ListenerRole::Public,
        ..limits()
    };
    let server = start_server(Router::new().route("/", get(slow)), limits, None).await;
    let mut clients = JoinSet::new();
    for _ in 0..8 {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        clients.spawn(async move { send(&mut stream, GET_AND_CLOSE).await });
    }
    while let Some(response) = clients.join_next().await {
        assert!(response.unwrap().starts_with("HTTP/1.1 200"));
    }
}

#[tokio::test]
async fn authenticated_connections_free_their_slot() {
    let slots = Arc::new(Semaphore::new(3));
    let authenticate = async move |Extension(connection): Extension<Connection>| {
        let slot = Arc::clone(&slots).try_acquire_owned().unwrap();
        connection.mark_authenticated(slot, UserSlot::default());
    };
    let limits = Limits {
        max_connections: 1,
        ..limits()
    };
    let server = start_server(
        hello_router().route("/authenticate", get(authenticate)),
        limits,
        None,
    )
    .await;
    let fourth_request = async {
        let mut idle = Vec::new();
        for _ in 0..3 {
            let mut stream = TcpStream::connect(server.address).await.unwrap();
            let request = b"GET /authenticate HTTP/1.1\r\nHost: h\r\n\r\n";
            stream.write_all(request).await.unwrap();
            stream.read_exact(&mut [0; 12]).await.unwrap();
            idle.push(stream);
        }
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        send(&mut stream, GET_AND_CLOSE).await
    };
    let response = tokio::time::timeout(Duration::from_secs(30), fourth_request).await;
    assert!(response.unwrap().starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn keeps_idle_connection_that_authenticated_without_certificate() {
    let authenticate = async |Extension(connection): Extension<Connection>| {
        let slot = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
        connection.mark_authenticated(slot, UserSlot::default());
        "hello"
    };
    let limits = Limits {
        header_timeout: Duration::from_secs(10),
        ..limits()
    };
    let server = start_server(Router::new().route("/", get(authenticate)), limits, None).await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    stream.write_all(GET.as_bytes()).await.unwrap();
    stream.read_exact(&mut [0; 12]).await.unwrap();
    skip_time(Duration::from_secs(60)).await;
    assert!(
        send(&mut stream, GET_AND_CLOSE)
            .await
            .contains("HTTP/1.1 200")
    );
}

#[tokio::test]
async fn enforces_max_connection_age() {
    let limits = Limits {
        max_connection_age: SHORT_TIMEOUT,
        ..limits()
    };
    let server = start_server(hello_router(), limits, None).await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    let start = Instant::now();
    send(&mut stream, GET).await;
    assert!(start.elapsed() < Duration::from_secs(30));
}

#[tokio::test]
async fn shutdown_drains_accepted_connections() {
    let (entered, release) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let slow = {
        let (entered, release) = (Arc::clone(&entered), Arc::clone(&release));
        async move || {
            entered.notify_one();
            release.notified().await;
            "done"
        }
    };
    let router = hello_router().route("/slow", post(slow));
    let server = start_server(router, limits(), None).await;
    let mut in_flight = TcpStream::connect(server.address).await.unwrap();
    in_flight
        .write_all(b"POST /slow HTTP/1.1\r\nHost: h\r\nContent-Length: 0\r\n\r\n")
        .await
        .unwrap();
    entered.notified().await;
    let mut idle = TcpStream::connect(server.address).await.unwrap();
    idle.write_all(GET.as_bytes()).await.unwrap();
    idle.read_exact(&mut [0; 12]).await.unwrap();
    // This client has connected but sent nothing, as if its request were in transit when shutdown
    // begins.
    let mut silent_client = TcpStream::connect(server.address).await.unwrap();

    server.stop.send(()).unwrap();
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert!(
        !server.task.is_finished(),
        "the server stopped with a request in flight"
    );
    assert!(
        TcpStream::connect(server.address).await.is_err(),
        "new connections should be refused"
    );
    assert!(
        send(&mut silent_client, GET)
            .await
            .starts_with("HTTP/1.1 200")
    );
    release.notify_one();
    let mut response = String::new();
    in_flight.read_to_string(&mut response).await.unwrap();
    assert!(
        response.starts_with("HTTP/1.1 200") && response.ends_with("done"),
        "{response}"
    );
    let mut rest = Vec::new();
    idle.read_to_end(&mut rest).await.unwrap();
    tokio::time::timeout(Duration::from_secs(5), server.task)
        .await
        .expect("the server stops")
        .unwrap();
}

#[tokio::test]
async fn shutdown_times_out() {
    let hanging_router = Router::new().route(
        "/",
        get(async || std::future::pending::<&'static str>().await),
    );
    let server = start_server(
        hanging_router,
        Limits {
            shutdown_timeout: Duration::from_millis(200),
            ..limits()
        },
        None,
    )
    .await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    stream.write_all(GET.as_bytes()).await.unwrap();
    tokio::time::sleep(Duration::from_millis(50)).await;
    server.stop.send(()).unwrap();
    tokio::time::timeout(Duration::from_secs(5), server.task)
        .await
        .expect("the server stops")
        .unwrap();
}

/// Returns a TLS configuration for localhost, and a root store that trusts it.
fn server_tls(min_version: TlsVersion) -> (Arc<ServerConfig>, RootCertStore) {
    server_tls_with_client_auth(ClientAuthMode::Disabled, min_version)
}

fn server_tls_with_client_auth(
    client_auth: ClientAuthMode,
    min_version: TlsVersion,
) -> (Arc<ServerConfig>, RootCertStore) {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let certificate = rcgen::CertificateParams::new(["localhost".to_owned()])
        .unwrap()
        .self_signed(&key)
        .unwrap();
    let tls = server_config(
        &certificate.pem(),
        &key.serialize_pem(),
        min_version,
        client_auth,
    )
    .unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(certificate.der().clone()).unwrap();
    (tls, roots)
}

async fn connect(
    address: SocketAddr,
    roots: RootCertStore,
    version: &'static SupportedProtocolVersion,
) -> std::io::Result<tokio_rustls::client::TlsStream<TcpStream>> {
    connect_with_config(address, client_config(roots, version)).await
}

fn client_config(roots: RootCertStore, version: &'static SupportedProtocolVersion) -> ClientConfig {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[version])
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth()
}

async fn connect_with_config(
    address: SocketAddr,
    config: ClientConfig,
) -> std::io::Result<tokio_rustls::client::TlsStream<TcpStream>> {
    let stream = TcpStream::connect(address).await.unwrap();
    let name = rustls::pki_types::ServerName::try_from("localhost").unwrap();
    TlsConnector::from(Arc::new(config))
        .connect(name, stream)
        .await
}

/// Presents a certificate, and signs with a key that may not match it.
#[derive(Debug)]
struct FixedCertificate(Arc<CertifiedKey>);

impl ResolvesClientCert for FixedCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

#[tokio::test]
async fn gateway_handshake_checks_only_key_possession() {
    let (matching_key, other_key) = (
        rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
        rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
    );
    let mut certificate = rcgen::CertificateParams::new(["alice".to_owned()]).unwrap();
    certificate.not_after = rcgen::date_time_ymd(2001, 1, 1);
    let mut unknown_extension =
        rcgen::CustomExtension::from_oid_content(&[1, 3, 6, 1, 4, 1, 32473, 2], vec![0x30, 0]);
    unknown_extension.set_criticality(true);
    certificate.custom_extensions.push(unknown_extension);
    let certificate = certificate.self_signed(&matching_key).unwrap();

    let echo_key_id = async |Extension(connection): Extension<Connection>| {
        connection.key_id().unwrap_or("nothing").to_owned()
    };
    let router = Router::new().route("/", get(echo_key_id));

    for version in [&version::TLS13, &version::TLS12] {
        let verifier = AnyClientVerifier::new([vec![0x30, 0]]);
        let (tls, roots) =
            server_tls_with_client_auth(ClientAuthMode::Any(verifier), TlsVersion::V1_2);
        let server = start_server(router.clone(), limits(), Some(tls)).await;
        let get_with_key = async |key: &rcgen::KeyPair| {
            let key = PrivatePkcs8KeyDer::from(key.serialize_der());
            let provider = rustls::crypto::aws_lc_rs::default_provider();
            let key = provider.key_provider.load_private_key(key.into()).unwrap();
            let certified_key = CertifiedKey::new(vec![certificate.der().clone()], key);
            let mut config = client_config(roots.clone(), version);
            config.client_auth_cert_resolver = Arc::new(FixedCertificate(Arc::new(certified_key)));
            let mut stream = connect_with_config(server.address, config).await?;
            stream.write_all(GET_AND_CLOSE.as_bytes()).await?;
            let mut response = String::new();
            stream.read_to_string(&mut response).await?;
            std::io::Result::Ok(response)
        };

        let text = get_with_key(&matching_key).await.unwrap();
        assert!(
            text.ends_with(&key_id(matching_key.public_key_raw())),
            "{text}"
        );
        assert!(get_with_key(&other_key).await.is_err());
    }
}

#[tokio::test]
async fn tls_reload_affects_only_new_connections() {
    let ((old_tls, old_roots), (new_tls, new_roots)) =
        (server_tls(TlsVersion::V1_3), server_tls(TlsVersion::V1_3));
    let tls = Arc::new(ArcSwap::new(ListenerConfig::without_proxies(old_tls)));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let never = std::future::pending();
    tokio::spawn(serve(
        listener,
        Some(Arc::clone(&tls)),
        hello_router(),
        limits(),
        Workers::none(),
        never,
    ));
    let mut old_connection = connect(address, old_roots.clone(), &version::TLS13)
        .await
        .unwrap();
    tls.store(ListenerConfig::without_proxies(new_tls));
    old_connection
        .write_all(GET_AND_CLOSE.as_bytes())
        .await
        .unwrap();
    let mut response = Vec::new();
    old_connection.read_to_end(&mut response).await.unwrap();
    assert!(response.starts_with(b"HTTP/1.1 200"));
    let error = connect(address, old_roots, &version::TLS13)
        .await
        .unwrap_err();
    assert!(
        error.to_string().contains("invalid peer certificate"),
        "{error}"
    );
    assert!(connect(address, new_roots, &version::TLS13).await.is_ok());
}

#[tokio::test]
async fn accepts_every_key_exchange_group_of_rustls() {
    for &group in rustls::crypto::aws_lc_rs::ALL_KX_GROUPS {
        let (tls, roots) = server_tls(TlsVersion::V1_3);
        let server = start_server(hello_router(), limits(), Some(tls)).await;

        let mut provider = rustls::crypto::aws_lc_rs::default_provider();
        provider.kx_groups = vec![group];
        let config = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(&[&version::TLS13])
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();

        let result = connect_with_config(server.address, config).await;
        assert!(result.is_ok(), "{:?}", group.name());
    }
}

async fn can_connect(
    min_version: TlsVersion,
    client_version: &'static SupportedProtocolVersion,
) -> bool {
    let (tls, roots) = server_tls(min_version);
    let server = start_server(hello_router(), limits(), Some(tls)).await;
    let Ok(mut stream) = connect(server.address, roots, client_version).await else {
        return false;
    };
    stream.write_all(GET_AND_CLOSE.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await.unwrap();
    response.starts_with(b"HTTP/1.1 200")
}

#[tokio::test]
async fn enforces_minimum_tls_version() {
    assert!(can_connect(TlsVersion::V1_3, &version::TLS13).await);
    assert!(!can_connect(TlsVersion::V1_3, &version::TLS12).await);
    assert!(can_connect(TlsVersion::V1_2, &version::TLS13).await);
    assert!(can_connect(TlsVersion::V1_2, &version::TLS12).await);
}

#[test]
fn rejects_unusable_serving_key_pair() {
    let (key, other_key) = (
        rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
        rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
    );
    let certificate = rcgen::CertificateParams::new(["localhost".to_owned()])
        .unwrap()
        .self_signed(&key)
        .unwrap();
    let tls = server_config(
        &certificate.pem(),
        &other_key.serialize_pem(),
        TlsVersion::V1_3,
        ClientAuthMode::Disabled,
    );
    assert!(matches!(tls, Err(TlsError::Rustls(_))));
    assert!(matches!(
        server_config("", "", TlsVersion::V1_3, ClientAuthMode::Disabled),
        Err(TlsError::Certificate)
    ));
}
