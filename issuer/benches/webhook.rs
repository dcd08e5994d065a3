//! Compares the throughput of the authorization webhook, with a million revocations, to that of the
//! same server returning a constant. Also measures the memory that the revocations use, and the
//! lookup time for three numbers of revocations.
//!
//! One thread serves and another sends requests, over persistent mutual TLS connections. Rounds are
//! interleaved, and only the ratio is meaningful.

use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use axum::Router;
use axum::routing::post;
use data_encoding::{BASE64, HEXLOWER};
use gatepass_api::revocation::{RevocationSpec, Target};
use gatepass_core::policy::revocation::{Mode, RevocationCache, RevocationView, ValidRevocation};
use gatepass_core::timestamp::Timestamp;
use gatepass_enforcement::audit::AuditLog;
use gatepass_enforcement::kubernetes::clients::Clients;
use gatepass_issuer::app::App;
use gatepass_issuer::cli::{Cli, Command};
use gatepass_issuer::config::active::ActiveConfig;
use gatepass_issuer::config::{RuntimeConfig, Webhooks};
use gatepass_issuer::kubernetes::kubeconfig::client_config;
use gatepass_issuer::oidc::jwks::JwksSources;
use gatepass_issuer::routes::webhooks_router;
use gatepass_transport::server::{self, Limits, ListenerRole};
use gatepass_transport::workers::Workers;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Builder;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);
const ROUNDS: usize = 5;
const ROUND_DURATION: Duration = Duration::from_secs(2);
const MILLION: u32 = 1_000_000;

#[expect(clippy::print_stdout, reason = "a benchmark's output is its purpose")]
fn main() {
    let baseline_bytes = resident_bytes();
    let mut view = RevocationView::default();
    insert_revocations(&mut view, 0..MILLION);
    println!(
        "{:<62} {:>7.1} MB",
        "memory for a million revoked certificates",
        (resident_bytes() - baseline_bytes) / 1e6
    );
    for size in [1_000, 100_000, MILLION] {
        let mut view = RevocationView::default();
        insert_revocations(&mut view, 0..size);
        let started = Instant::now();
        for n in 0..MILLION {
            // Half of the IDs are revoked. The pseudorandom order defeats CPU caches.
            let id = credential_id(n.wrapping_mul(2_654_435_761) % (2 * size));
            std::hint::black_box(view.denies_credential(&id, NOW));
        }
        let lookup_time = started.elapsed() / MILLION;
        println!(
            "{:<62} {:>7.0} ns",
            format!("one lookup in {size} revocations, including ID formatting"),
            lookup_time.as_nanos()
        );
    }

    let dir = tempfile::tempdir().expect("a temporary directory");
    // Creating the API server client needs a runtime, although the benchmark never uses that
    // client.
    let runtime = Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    let (app, webhooks, client) = runtime.block_on(build_issuer(dir.path(), view));
    let constant_router = Router::new().route(
        "/v1/authorize",
        post(async |_body: axum::body::Bytes| "hello"),
    );
    let servers = [
        ("webhook, a million revocations", webhooks_router(app)),
        ("the same server returning a constant", constant_router),
    ];
    let addresses = servers.map(|(name, router)| (name, spawn_server(router, &webhooks)));
    for connections in [1, 8, 64] {
        let mut samples = addresses.map(|(name, _)| (name, Vec::new(), Vec::new()));
        for round in 0..=ROUNDS {
            for ((_, address), (_, rates, latencies)) in addresses.iter().zip(&mut samples) {
                let (rate, round_latencies) = run_load(*address, &client, connections);
                // The first round warms up.
                if round > 0 {
                    rates.push(rate);
                    latencies.extend(round_latencies);
                }
            }
        }
        let medians = samples.map(|(name, mut rates, mut latencies)| {
            rates.sort_by(f64::total_cmp);
            latencies.sort_unstable();
            let percentile_ms =
                |percent: usize| latencies[latencies.len() * percent / 100].as_secs_f64() * 1e3;
            println!(
                "{:<62} {:>7.0} per second   (p50 {:.2}, p99 {:.2} ms)",
                format!("{name}, {connections} connections"),
                rates[rates.len() / 2],
                percentile_ms(50),
                percentile_ms(99)
            );
            rates[rates.len() / 2]
        });
        println!(
            "{connections} connections: the webhook reaches {:.0} % of the constant server's rate \
             (goal: 60 %)",
            medians[0] / medians[1] * 100.0
        );
    }
}

fn credential_id(n: u32) -> String {
    let mut digest = [0; 32];
    digest[..4].copy_from_slice(&n.to_be_bytes());
    format!("X509SHA256={}", HEXLOWER.encode(&digest))
}

fn insert_revocations(view: &mut RevocationView, range: std::ops::Range<u32>) {
    for n in range {
        let spec = RevocationSpec {
            target: Target::CredentialId(credential_id(n)),
            logged_in_before: None,
            block_issuance: false,
            reason: Some("laptop stolen, ticket 4711".into()),
            expires_at: Some("2036-11-22T00:00:00Z".into()),
        };
        let revocation = ValidRevocation::new(&spec, Some(NOW)).expect("a valid revocation");
        view.insert(&format!("stolen-{n}"), &revocation);
    }
}

/// Returns this process's resident memory in bytes.
fn resident_bytes() -> f64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kilobytes = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
    kilobytes.unwrap_or_default() * 1024.0
}

struct Client {
    tls: TlsConnector,
    request: Vec<u8>,
}

async fn build_issuer(
    dir: &std::path::Path,
    view: RevocationView,
) -> (Arc<App>, Webhooks, Arc<Client>) {
    let path = dir.to_str().expect("a path in UTF-8");
    let arguments = ["gatepass-issuer", "init", "--dir", path];
    let Command::Init(options) = <Cli as clap::Parser>::parse_from(arguments).command else {
        unreachable!()
    };
    gatepass_issuer::commands::init::init(&options, NOW).expect("init");
    tokio_rustls::rustls::crypto::aws_lc_rs::default_provider()
        .install_default()
        .expect("no other provider is installed");
    let config = RuntimeConfig::load(&dir.join("issuer.yaml"), NOW).expect("a configuration");
    let webhooks = config
        .webhooks
        .clone()
        .expect("`init` configures the webhooks");
    let client = Client {
        tls: tls_connector(dir),
        request: review_request(),
    };
    let keys = JwksSources::new(config.cluster.idps()).expect("no provider is configured");
    let active_config = Arc::new(ArcSwap::from_pointee(ActiveConfig::new(
        config,
        Arc::new(keys),
    )));
    let audit_file =
        std::fs::File::create(dir.join("audit.jsonl")).expect("the directory is writable");
    let kubeconfig = dir.join("nobody.kubeconfig");
    let anonymous_kubeconfig = r#"{
        "current-context": "c",
        "clusters": [{"name": "c", "cluster": {"server": "http://127.0.0.1:1"}}],
        "users": [{"name": "u", "user": {}}],
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}]
    }"#;
    std::fs::write(&kubeconfig, anonymous_kubeconfig).expect("the directory is writable");
    let (_, cache) = RevocationCache::new(Mode::BestEffort);
    cache.update(|current_view| *current_view = view);
    cache.mark_synced(NOW);
    let client_config = client_config(Some(&kubeconfig))
        .await
        .expect("a kubeconfig");
    let clients = Clients::new(client_config).expect("a kubeconfig");
    let audit = AuditLog::start(audit_file).expect("a thread").0;
    let (app, _) = App::new(
        active_config,
        cache.into(),
        &clients,
        audit,
        Arc::new(|| NOW),
    );
    (Arc::new(app), webhooks, Arc::new(client))
}

fn tls_connector(dir: &std::path::Path) -> TlsConnector {
    let read_file =
        |name: &str| std::fs::read_to_string(dir.join(name)).expect("`init` writes the file");
    let kubeconfig: serde_json::Value =
        serde_saphyr::from_str(&read_file("apiserver/authorize.kubeconfig")).expect("a kubeconfig");
    let decode_field = |entry: &serde_json::Value, key: &str| {
        let value = entry[key].as_str().expect("base64");
        BASE64.decode(value.as_bytes()).expect("base64")
    };
    let (cluster, user) = (
        &kubeconfig["clusters"][0]["cluster"],
        &kubeconfig["users"][0]["user"],
    );
    let mut roots = RootCertStore::empty();
    let ca = CertificateDer::from_pem_slice(&decode_field(cluster, "certificate-authority-data"));
    roots
        .add(ca.expect("a certificate"))
        .expect("a certificate");
    let certificate =
        CertificateDer::from_pem_slice(&decode_field(user, "client-certificate-data"))
            .expect("a certificate");
    let key = PrivateKeyDer::from_pem_slice(&decode_field(user, "client-key-data")).expect("a key");
    let config =
        ClientConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
            .with_safe_default_protocol_versions()
            .expect("the provider supports the default versions")
            .with_root_certificates(roots)
            .with_client_auth_cert(vec![certificate], key)
            .expect("the certificate matches the key");
    TlsConnector::from(Arc::new(config))
}

fn review_request() -> Vec<u8> {
    let review = serde_json::json!({
        "kind": "SubjectAccessReview",
        "apiVersion": "authorization.k8s.io/v1",
        "metadata": {},
        "spec": {
            "resourceAttributes": {
                "namespace": "default",
                "verb": "list",
                "version": "v1",
                "resource": "pods",
            },
            "user": "alice@example.com",
            "uid": "wgpt3ylysjjcwdof44ls52t7nq",
            "groups": ["platform-sre", "engineering", "view-all", "system:authenticated"],
            "extra": {"authentication.kubernetes.io/credential-id": [credential_id(u32::MAX)]},
        },
        "status": {"allowed": false},
    });
    let body = review.to_string();
    format!(
        "POST /v1/authorize?timeout=3s HTTP/1.1\r\n\
         Host: localhost\r\nContent-Type: application/json\r\n\
         Content-Length: {}\r\n\r\n\
         {body}",
        body.len()
    )
    .into_bytes()
}

fn spawn_server(router: Router, webhooks: &Webhooks) -> std::net::SocketAddr {
    let runtime = Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    let listener = runtime
        .block_on(TcpListener::bind("127.0.0.1:0"))
        .expect("loopback has a free port");
    let address = listener
        .local_addr()
        .expect("a bound listener has an address");
    let tls = Arc::new(ArcSwap::new(Arc::clone(&webhooks.tls)));
    let limits = Limits {
        max_connections: 1024,
        role: ListenerRole::Webhooks,
        handshake_timeout: Duration::from_secs(10),
        header_timeout: Duration::from_secs(60),
        max_connection_age: Duration::from_secs(3600),
        shutdown_timeout: Duration::from_secs(1),
        memory_use: || None,
        socket_memory: || None,
        clock: gatepass_enforcement::clock::system_time,
    };
    std::thread::spawn(move || {
        let _runtime_guard = runtime.enter();
        runtime.block_on(server::serve(
            listener,
            Some(tls),
            router,
            limits,
            Workers::none(),
            std::future::pending(),
        ));
    });
    address
}

/// Returns the responses per second and the latency of each.
fn run_load(
    address: std::net::SocketAddr,
    client: &Arc<Client>,
    connections: usize,
) -> (f64, Vec<Duration>) {
    let runtime = Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    runtime.block_on(async {
        let mut streams = Vec::new();
        for _ in 0..connections {
            let stream = TcpStream::connect(address)
                .await
                .expect("the server accepts connections");
            stream.set_nodelay(true).expect("TCP_NODELAY is supported");
            let name = ServerName::try_from("localhost").expect("a valid server name");
            streams.push(
                client
                    .tls
                    .connect(name, stream)
                    .await
                    .expect("a TLS handshake"),
            );
        }
        let started = Instant::now();
        let tasks: Vec<_> = streams
            .into_iter()
            .map(|stream| {
                tokio::spawn(send_until(
                    stream,
                    Arc::clone(client),
                    started + ROUND_DURATION,
                ))
            })
            .collect();
        let mut latencies = Vec::new();
        for task in tasks {
            latencies.extend(task.await.expect("the connection stays open"));
        }
        (
            latencies.len() as f64 / started.elapsed().as_secs_f64(),
            latencies,
        )
    })
}

async fn send_until(
    mut stream: TlsStream<TcpStream>,
    client: Arc<Client>,
    deadline: Instant,
) -> Vec<Duration> {
    let mut latencies = Vec::new();
    let mut buffer = vec![0; 4096];
    while Instant::now() < deadline {
        let sent_at = Instant::now();
        stream
            .write_all(&client.request)
            .await
            .expect("the server reads the request");
        let mut filled = 0;
        while !is_complete(&buffer[..filled]) {
            let bytes_read = stream
                .read(&mut buffer[filled..])
                .await
                .expect("the server responds");
            assert!(bytes_read > 0, "the server closed the connection");
            filled += bytes_read;
        }
        assert!(
            buffer.starts_with(b"HTTP/1.1 200"),
            "{}",
            String::from_utf8_lossy(&buffer[..filled])
        );
        latencies.push(sent_at.elapsed());
    }
    latencies
}

fn is_complete(response: &[u8]) -> bool {
    let Some(head_end) = response.windows(4).position(|window| window == b"\r\n\r\n") else {
        return false;
    };
    let head = String::from_utf8_lossy(&response[..head_end]).to_ascii_lowercase();
    let content_length = head
        .lines()
        .find_map(|line| {
            line.strip_prefix("content-length:")?
                .trim()
                .parse::<usize>()
                .ok()
        })
        .expect("a Content-Length header");
    response.len() >= head_end + 4 + content_length
}
