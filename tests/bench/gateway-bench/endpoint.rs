//! Endpoints that lead to the API server, and the measurements taken on them.

use std::process::Command;
use std::sync::Arc;

use axum::BoxError;
use axum::body::Body;
use axum::http::{Request, Response};
use harness::client::machine::Machine;
use harness::net::http::runtime;
use harness::net::pki::Identity;
use harness::net::tls::client_config;
use harness::world::World;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::{PODS, elapsed_seconds};

/// kubectl, k9s and other client-go programs use HTTP/2. The Python client uses HTTP/1.1.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Protocol {
    Http2,
    Http1,
}

impl Protocol {
    pub(crate) const BOTH: [(Self, &str); 2] = [(Self::Http2, "HTTP/2"), (Self::Http1, "HTTP/1.1")];
}

/// A local server and the credentials that a client presents to it.
#[derive(Clone)]
pub(crate) struct Endpoint {
    pub(crate) port: u16,
    pub(crate) ca: String,
    pub(crate) identity: Option<Identity>,
    /// The value of the `Authorization` header.
    pub(crate) token: Option<String>,
}

pub(crate) struct Connection {
    sender: Sender,
    token: Option<String>,
}

/// One connection per client.
pub(crate) struct Connections(Vec<Connection>);

enum Sender {
    Http2(http2::SendRequest<Body>),
    Http1(http1::SendRequest<Body>),
}

impl Endpoint {
    pub(crate) fn through_gateway(world: &World, machine: &Machine) -> Self {
        Self::with_credential(world, machine, "both")
    }

    /// Like `through_gateway`, but passes `form` to `get-credential --credential`.
    pub(crate) fn with_credential(world: &World, machine: &Machine, form: &str) -> Self {
        let mut command = machine.get_credential_command_at_gateway(&world.issuer);
        let exec_credential = machine
            .run(command.args(["--credential", form]))
            .expect_ok()
            .json();
        let status_field = |name: &str| exec_credential["status"][name].as_str().map(str::to_owned);
        let identity = status_field("clientCertificateData").zip(status_field("clientKeyData"));
        Self {
            // Bypass the connection-counting load balancer that listens at the issuer's URL.
            port: world.issuer.direct_port(),
            ca: world.issuer.serving_ca.clone(),
            identity: identity.map(|(certificate, key)| Identity {
                certificate,
                key,
                pin: String::new(),
            }),
            token: status_field("token").map(|token| format!("Bearer {token}")),
        }
    }

    /// Returns an endpoint for the API server itself. It sends the same token as `gateway`, so that
    /// requests have the same size. The API server ignores the token if it accepts the certificate.
    pub(crate) fn direct(world: &World, gateway: &Self) -> Self {
        Self {
            port: world.cluster.port(),
            ca: world.cluster.ca.clone(),
            identity: Some(world.cluster.issue_certificate("alice", &["dev"])),
            token: gateway.token.clone(),
        }
    }

    pub(crate) fn connect(&self, protocol: Protocol) -> Connection {
        let connection = runtime().block_on(self.dial(protocol));
        connection.expect("the server accepts the connection")
    }

    /// Like `connect`, but the caller's runtime drives the connection.
    pub(crate) async fn dial(&self, protocol: Protocol) -> Result<Connection, BoxError> {
        let mut config = client_config(&self.ca, self.identity.as_ref());
        if protocol == Protocol::Http2 {
            config.alpn_protocols = vec![b"h2".to_vec()];
        }

        let tcp = TcpStream::connect(("127.0.0.1", self.port)).await?;
        tcp.set_nodelay(true)?;
        let tls = TlsConnector::from(Arc::new(config));
        let tls = TokioIo::new(tls.connect("localhost".try_into()?, tcp).await?);

        let sender = if protocol == Protocol::Http2 {
            // Use the same flow-control windows as Go's client.
            let (sender, connection) = http2::Builder::new(TokioExecutor::new())
                .initial_stream_window_size(4 << 20)
                .initial_connection_window_size(1 << 30)
                .handshake(tls)
                .await?;
            tokio::spawn(connection);
            Sender::Http2(sender)
        } else {
            let (sender, connection) = http1::handshake(tls).await?;
            tokio::spawn(connection);
            Sender::Http1(sender)
        };
        Ok(Connection {
            sender,
            token: self.token.clone(),
        })
    }

    pub(crate) fn connect_all(&self, protocol: Protocol, clients: usize) -> Connections {
        Connections((0..clients).map(|_| self.connect(protocol)).collect())
    }

    /// Opens at least `count` idle watches: 100 on each HTTP/2 connection, or one on each HTTP/1.1
    /// connection.
    pub(crate) fn open_idle_watches(
        &self,
        protocol: Protocol,
        count: usize,
    ) -> Vec<Response<Incoming>> {
        let per_connection = if protocol == Protocol::Http2 { 100 } else { 1 };
        let mut watches = Vec::new();
        while watches.len() < count {
            let mut connection = self.connect(protocol);
            watches.extend((0..per_connection).map(|_| connection.watch()));
        }
        watches
    }

    /// Returns a latency percentile, in milliseconds, for a small response on a persistent
    /// connection.
    pub(crate) fn latency(&self, protocol: Protocol, percent: usize) -> f64 {
        let mut connection = self.connect(protocol);
        let mut times: Vec<_> = (0..300)
            .map(|_| elapsed_seconds(|| connection.get("/small")))
            .collect();
        times.sort_by(f64::total_cmp);
        times[times.len() * percent / 100] * 1e3
    }

    /// Returns the requests per second, with one connection per client.
    pub(crate) fn throughput(&self, protocol: Protocol, clients: usize) -> f64 {
        let (connections, mut requests) = (self.connect_all(protocol, clients), 0);
        let seconds = elapsed_seconds(|| requests = connections.get_concurrently(1600 / clients));
        requests as f64 / seconds
    }

    /// Requests a small response with h2load, on eight connections and without a client
    /// certificate. Returns the number of requests.
    pub(crate) fn run_h2load(&self, protocol: Protocol) -> usize {
        const REQUESTS: usize = 1600;
        let token = self.token.as_ref().expect("the endpoint has a token");
        let output = Command::new("h2load")
            .args(["--clients=8", &format!("--requests={REQUESTS}")])
            .arg(format!("--header=authorization: {token}"))
            .args((protocol == Protocol::Http1).then_some("--h1"))
            .arg(format!("https://127.0.0.1:{}{PODS}/small", self.port))
            .output()
            .expect("h2load is installed");
        let report = String::from_utf8_lossy(&output.stdout);
        assert!(report.contains(&format!(": {REQUESTS} 2xx")), "{report}");
        REQUESTS
    }

    /// Returns the seconds it takes to list all pods.
    pub(crate) fn time_list(&self, protocol: Protocol) -> f64 {
        let mut connection = self.connect(protocol);
        elapsed_seconds(|| connection.get(""))
    }

    /// Returns the seconds it takes to read 100 MB from a watch.
    pub(crate) fn time_watch(&self, protocol: Protocol) -> f64 {
        let mut connection = self.connect(protocol);
        elapsed_seconds(|| connection.read_watch())
    }
}

impl Connections {
    /// Requests a small response `per_connection` times on every connection. Returns the number of
    /// requests.
    pub(crate) fn get_concurrently(self, per_connection: usize) -> usize {
        let requests = self.0.len() * per_connection;
        std::thread::scope(|scope| {
            for mut connection in self.0 {
                scope.spawn(move || {
                    for _ in 0..per_connection {
                        connection.get("/small");
                    }
                });
            }
        });
        requests
    }
}

impl Connection {
    /// Sends a GET request for `path` under the pods collection, without reading the response body.
    pub(crate) fn open(&mut self, path: &str) -> Response<Incoming> {
        let response = runtime().block_on(self.send(path));
        response.expect("the server responds")
    }

    /// Like `open`, for use inside a runtime.
    pub(crate) async fn send(&mut self, path: &str) -> Result<Response<Incoming>, BoxError> {
        let mut request = Request::builder();
        if let Some(token) = &self.token {
            request = request.header("authorization", token);
        }

        match &mut self.sender {
            Sender::Http2(sender) => {
                let request = request.uri(format!("https://localhost{PODS}{path}"));
                Ok(sender.send_request(request.body(Body::empty())?).await?)
            }
            Sender::Http1(sender) => {
                let request = request
                    .uri(format!("{PODS}{path}"))
                    .header("host", "localhost");
                sender.ready().await?;
                Ok(sender.send_request(request.body(Body::empty())?).await?)
            }
        }
    }

    /// Like `open`, but reads the body. Returns its length.
    pub(crate) fn get(&mut self, path: &str) -> usize {
        let response = self.open(path);
        assert_eq!(response.status(), 200);
        read_body(response, usize::MAX)
    }

    /// Reads 100 MB from a watch, which starts with one event per pod. Returns the exact number of
    /// bytes.
    pub(crate) fn read_watch(&mut self) -> usize {
        let bytes = read_body(self.watch(), 100_000_000);
        assert!(bytes >= 100_000_000);
        bytes
    }

    pub(crate) fn watch(&mut self) -> Response<Incoming> {
        let response = self.open("?watch=true&resourceVersion=0");
        assert_eq!(response.status(), 200);
        response
    }
}

/// Reads until the body ends or `limit` bytes have arrived. Returns the number of bytes read.
fn read_body(mut response: Response<Incoming>, limit: usize) -> usize {
    let task = runtime().spawn(async move {
        let mut bytes_read = 0;
        while bytes_read < limit
            && let Some(frame) = response.frame().await
        {
            bytes_read += frame
                .expect("the body is complete")
                .data_ref()
                .map_or(0, |data| data.len());
        }
        bytes_read
    });
    runtime().block_on(task).expect("the response is read")
}
