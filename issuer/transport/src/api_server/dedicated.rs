//! HTTP/1.1 connections, each of which carries one request at a time.

use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, Uri};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use hyper_rustls::{
    FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder, MaybeHttpsStream,
};
use hyper_timeout::TimeoutConnector;
use hyper_util::client::legacy::{Builder, Client, ResponseFuture};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use kube::Config;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::time::timeout;
use tower::{BoxError, Service, ServiceExt as _};

use super::expiring::Expiring;
use super::tcp::{self, HANDSHAKE_TIMEOUT, SocketHandle, TcpConnector};
use crate::sync::lock;
use crate::workers::PerWorker;

/// Shorter than the API server's idle timeout of 90 seconds, because a request sent on a closing
/// connection can be lost.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for a pool whose read timeout is too long to reveal a frozen server.
const SHORT_IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of response bytes buffered for a slow reader. The response headers must fit.
pub(super) const MAX_BUFFER_LEN: usize = 64 * 1024;
/// Maximum number of response headers. The API server sends one header per warning. It limits the
/// total length of the warnings to 4,096 characters, but not their number.
const MAX_HEADERS: usize = 2000;

pub(super) struct Http1Pool {
    connector: Connector,
    idle_timeout: Duration,
    /// hyper cannot limit a connection's age, so each client is replaced with all its connections.
    clients: PerWorker<Mutex<Option<Expiring<Http1Client>>>>,
    unpooled_connector: Connector,
}

type Http1Client = Client<Connector, Body>;
type TlsConnector = HttpsConnector<TimeoutConnector<TcpConnector>>;

/// A client clones its connector for every request, so that must be cheap.
#[derive(Clone)]
struct Connector {
    tls: Arc<TlsConnector>,
    timeout: Duration,
    /// Takes effect after the TLS handshake.
    read_timeout: Option<Duration>,
    /// Receives the socket. Only a connector for a single request has one.
    socket: Option<SocketHandle>,
}

impl Http1Pool {
    pub(super) fn new(
        config: &Config,
        tls: &ClientConfig,
        name: &ServerName<'static>,
        user_timeout: Duration,
    ) -> Self {
        let connector = |user_timeout| {
            // Below TLS, the read timeout also ends a handshake with a frozen server. It
            // must not end one that is only slow.
            let mut tcp = TimeoutConnector::new(tcp::connector(config, tls, user_timeout));
            tcp.set_read_timeout(
                config
                    .read_timeout
                    .map(|limit| limit.max(HANDSHAKE_TIMEOUT)),
            );
            // Restart the read timeout for each request. Otherwise, the time that a pooled
            // connection was idle would count toward it.
            tcp.set_reset_reader_on_write(true);

            let tls = HttpsConnectorBuilder::new()
                .with_tls_config(tls.clone())
                .https_or_http()
                .with_server_name_resolver(FixedServerNameResolver::new(name.clone()))
                .enable_http1()
                .wrap_connector(tcp);
            Connector {
                tls: Arc::new(tls),
                timeout: config.connect_timeout.unwrap_or(Duration::MAX),
                read_timeout: config.read_timeout,
                socket: None,
            }
        };

        Self {
            connector: connector(Some(user_timeout)),
            idle_timeout: IDLE_TIMEOUT,
            clients: PerWorker::new(Mutex::default),
            unpooled_connector: connector(None),
        }
    }

    /// Raises the read timeout for responses, but not for handshakes.
    pub(super) fn allow_slow_responses(&mut self, read_timeout: Duration) {
        self.connector.read_timeout = Some(read_timeout);
        self.idle_timeout = SHORT_IDLE_TIMEOUT;
    }

    pub(super) fn send(&self, request: Request<Body>) -> ResponseFuture {
        let mut slot = lock(self.clients.get());
        if let Some(client) = slot.as_ref().and_then(Expiring::get) {
            return client.request(request);
        }

        let client = client_builder()
            .pool_idle_timeout(self.idle_timeout)
            .build(self.connector.clone());
        let response = client.request(request);
        *slot = Some(Expiring::new(Arc::new(client)));
        response
    }

    /// The connection is not reused, and has no `TCP_USER_TIMEOUT`. Its socket is attached to the
    /// request's [`SocketHandle`], if there is one.
    pub(super) fn send_on_new_connection(&self, mut request: Request<Body>) -> ResponseFuture {
        let connector = Connector {
            socket: request.extensions_mut().remove(),
            ..self.unpooled_connector.clone()
        };
        let client = client_builder().pool_max_idle_per_host(0).build(connector);
        client.request(request)
    }

    /// Stops reusing the connections of the calling worker, or else of the main runtime.
    pub(super) fn reconnect(&self) {
        *lock(self.clients.get()) = None;
    }
}

fn client_builder() -> Builder {
    let mut builder = Client::builder(TokioExecutor::new());
    builder
        .pool_timer(TokioTimer::new())
        .http1_max_buf_size(MAX_BUFFER_LEN)
        .http1_max_headers(MAX_HEADERS);
    builder
}

impl Service<Uri> for Connector {
    type Response = <TlsConnector as Service<Uri>>::Response;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        let connection = timeout(self.timeout, TlsConnector::clone(&self.tls).oneshot(url));
        let read_timeout = self.read_timeout;
        let socket = self.socket.clone();

        Box::pin(connection.map(move |result| {
            let mut stream = result??;
            let tcp = match &mut stream {
                MaybeHttpsStream::Http(tcp) => tcp,
                MaybeHttpsStream::Https(tls) => tls.inner_mut().get_mut().0.inner_mut(),
            };
            tcp.as_mut().set_read_timeout_pinned(read_timeout);
            if let Some(socket) = socket {
                socket.attach(tcp.get_ref())?;
            }
            Ok(stream)
        }))
    }
}
