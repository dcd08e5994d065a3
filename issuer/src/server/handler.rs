//! Serves one connection: the PROXY protocol header, the TLS handshake, HTTP, and the tunnel after
//! an upgrade.

use std::convert::Infallible;
use std::future::pending;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use axum::Router;
use axum::body::Body;
use axum::http::header::{CACHE_CONTROL, CONNECTION, COOKIE, DATE};
use axum::http::{HeaderValue, Request, StatusCode, Version};
use axum::response::{IntoResponse as _, Response};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use gatepass_core::timestamp::Timestamp;
use hyper::body::Incoming;
use hyper::rt::{Sleep, Timer};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use rustix::net::sockopt;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::{Notify, OwnedSemaphorePermit, watch};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tower::ServiceExt as _;

use super::connection::{CancelHandle, Connection};
use super::proxies::BodySlots;
use super::stream_reset::StreamExecutor;
use super::tls::{ClientCertificate, common_name};
use super::unread_body::UnreadBody;
use super::{
    ClientName, Limits, ListenerConfig, RemoteAddr, SharedListenerConfig, proxy_protocol,
    wait_for_stop,
};
use crate::clock;

/// Maximum total size of a request's headers. The largest header is a gateway token, which contains
/// up to [`gatepass_api::limit::NAMES`] bytes of group names, encoded in base64.
const MAX_HEADER_BYTES: usize = 80 * 1024;
const MAX_HEADER_COUNT: usize = 64;
/// The number of `Cookie` headers allowed in addition to `MAX_HEADER_COUNT`. Browsers keep at most
/// this many cookies per domain. Over HTTP/2, each cookie is a separate header, including those of
/// the parent domain.
const MAX_COOKIES: usize = 180;
/// Idle timeout for authenticated connections, and the HTTP/1.1 header timeout for those with a
/// client certificate. It exceeds client-go's 90 s, so that the client closes the connection first:
/// a request can be lost if it is sent while the server is closing the connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(100);
/// Idle timeout for a TLS-terminating proxy's connections. It exceeds AWS ALB's maximum idle
/// timeout of 4000 s, so that the proxy never sends a request on a connection that the issuer is
/// closing.
const PROXY_IDLE_TIMEOUT: Duration = Duration::from_mins(70);
/// Maximum number of concurrent HTTP/2 requests per connection.
const MAX_STREAMS: u32 = 100;
/// Maximum inbound bytes buffered per HTTP/2 connection or, on a terminating proxy's connection,
/// per request.
const WINDOW_SIZE: u32 = 128 * 1024;
/// Maximum outbound bytes buffered per HTTP/2 request.
const SEND_BUFFER_SIZE: usize = 16 * 1024;
/// Interval between keepalive probes. Load balancers drop connections that are silent for minutes.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(30);

/// State shared by all connections of a listener.
#[derive(Clone)]
pub(super) struct ConnectionHandler {
    pub(super) tls: Option<SharedListenerConfig>,
    pub(super) body_slots: BodySlots,
    pub(super) router: Router,
    pub(super) limits: Limits,
    pub(super) stopping: watch::Receiver<bool>,
}

/// The other end of a connection.
struct Peer {
    /// The address from the PROXY protocol header or, if there is none, the socket's peer address.
    address: SocketAddr,
    is_terminating_proxy: bool,
    name: Option<ClientName>,
}

struct ActiveConnection {
    handler: ConnectionHandler,
    peer: Peer,
    connection: Connection,
    opened_at: tokio::time::Instant,
    /// Notified if a reload has added the peer to the terminating proxies, or removed it. The
    /// connection must then be replaced.
    proxy_status_changed: Notify,
}

impl ConnectionHandler {
    pub(super) async fn serve(
        self,
        stream: TcpStream,
        remote: SocketAddr,
        slot: OwnedSemaphorePermit,
        cancel_handle: CancelHandle,
    ) {
        let _unsupported = stream.set_nodelay(true);
        let _unsupported = enable_tcp_keepalive(&stream);

        let Some(config) = self.tls.as_ref().map(|tls| tls.load_full()) else {
            let peer = Peer {
                address: remote,
                is_terminating_proxy: false,
                name: None,
            };
            let connection = Connection::new(None, Some(slot), cancel_handle);
            return self.into_active(peer, connection).serve_http(stream).await;
        };

        // Box the handshake and its stream. Otherwise each would add its size to this future for
        // the connection's lifetime.
        let handshake = Box::pin(handshake(stream, remote, config));
        let (stream, peer) = tokio::select! {
            accepted = timeout(self.limits.handshake_timeout, handshake) => match accepted {
                Ok(Some(accepted)) => accepted,
                Ok(None) => return,
                Err(_) => return tracing::debug!(%remote, "TLS handshake timed out"),
            },
            () = cancel_handle.cancelled() => return,
        };

        let certificate = client_certificate(&stream).and_then(ClientCertificate::parse);
        let connection = Connection::new(certificate, Some(slot), cancel_handle);
        self.into_active(peer, connection).serve_http(stream).await;
    }

    fn into_active(self, peer: Peer, connection: Connection) -> Arc<ActiveConnection> {
        Arc::new(ActiveConnection {
            handler: self,
            peer,
            connection,
            opened_at: tokio::time::Instant::now(),
            proxy_status_changed: Notify::new(),
        })
    }
}

/// Reads the PROXY protocol header if the peer may send one, and completes the TLS handshake. Logs
/// a failure.
async fn handshake(
    mut stream: TcpStream,
    mut remote: SocketAddr,
    config: Arc<ListenerConfig>,
) -> Option<(Box<TlsStream<TcpStream>>, Peer)> {
    if config.proxy_protocol.contains(remote.ip()) {
        let source = proxy_protocol::read_source(&mut stream).await;
        let source = source
            .inspect_err(|error| tracing::debug!(%remote, %error, "invalid PROXY protocol header"));
        remote = source.ok()?.unwrap_or(remote);
    } else {
        proxy_protocol::warn_if_present(&stream, remote).await;
    }

    let proxy = config.terminating_proxy(remote);
    let tls = TlsAcceptor::from(Arc::clone(proxy.map_or(&config.tls, |proxy| &proxy.tls)));
    let stream = tls.accept(stream).await;
    let stream = stream
        .inspect_err(|error| tracing::debug!(%remote, %error, "TLS handshake failed"))
        .ok()?;

    let peer = Peer {
        address: remote,
        is_terminating_proxy: proxy.is_some(),
        name: client_certificate(&stream)
            .and_then(common_name)
            .map(ClientName),
    };
    Some((Box::new(stream), peer))
}

/// Adds the headers that every response needs, whichever route it comes from.
fn finish(mut response: Response) -> Response {
    // Break-glass reads this clock. hyper would repeat its last `Date` until a clock that was set
    // back has caught up.
    response.headers_mut().entry(DATE).or_insert_with(|| {
        let date =
            httpdate::fmt_http_date(UNIX_EPOCH + clock::now().since(Timestamp::from_unix(0)));
        date.try_into().expect("a date is ASCII")
    });
    // kubectl stores any response to a discovery request, and replays it while its own clock is
    // behind the `Date`.
    if response.status().as_u16() >= 400 {
        let no_store = HeaderValue::from_static("no-store");
        response.headers_mut().insert(CACHE_CONTROL, no_store);
    }
    response
}

fn client_certificate(stream: &TlsStream<TcpStream>) -> Option<&[u8]> {
    Some(stream.get_ref().1.peer_certificates()?.first()?)
}

impl ActiveConnection {
    async fn serve_http(
        self: Arc<Self>,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) {
        let cancel_handle = self.connection.cancel_handle();
        let remote = self.peer.address;
        let this = Arc::clone(&self);
        let service = service_fn(move |request| Arc::clone(&this).respond(request));
        let http = self.http_settings();
        let mut http_connection =
            pin!(http.serve_connection_with_upgrades(TokioIo::new(stream), service));

        // `FuturesUnordered` gives this future its own waker, so it is not polled for each frame on
        // the connection.
        let mut drain = FuturesUnordered::from_iter([self.until_drain_starts()]);
        // Check for cancellation first, so that a cancelled connection never starts its next
        // request, which behind a proxy may be another user's.
        let result = tokio::select! {
            biased;
            () = cancel_handle.cancelled() => return,
            result = http_connection.as_mut() => result,
            _ = drain.next() => {
                http_connection.as_mut().graceful_shutdown();
                tokio::select! {
                    result = http_connection => result,
                    () = cancel_handle.cancelled() => return,
                    () = sleep(self.handler.limits.shutdown_timeout) => {
                        return tracing::debug!(%remote, "timed out closing a connection");
                    }
                }
            }
        };
        if let Err(error) = result {
            return tracing::debug!(%remote, %error, "connection failed");
        }

        let Some(tunnel) = self.connection.tunnel().take() else {
            return;
        };
        tokio::select! {
            () = tunnel => {}
            () = cancel_handle.cancelled() => {}
        }
    }

    fn http_settings(&self) -> auto::Builder<StreamExecutor> {
        let is_shared = self.peer.is_terminating_proxy;
        let mut http = auto::Builder::new(StreamExecutor {
            is_resettable: is_shared,
        });

        http.http1()
            .timer(HeaderTimer(self.connection.cancel_handle().clone()))
            .header_read_timeout(match self.connection.key_id() {
                Some(_) => self.idle_timeout().max(IDLE_TIMEOUT),
                None => self.idle_timeout(),
            })
            .max_headers(MAX_HEADER_COUNT)
            .max_buf_size(MAX_HEADER_BYTES);

        http.http2()
            .timer(TokioTimer::new())
            .keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .max_concurrent_streams(MAX_STREAMS)
            .initial_stream_window_size(WINDOW_SIZE)
            .initial_connection_window_size(WINDOW_SIZE)
            .max_send_buf_size(SEND_BUFFER_SIZE)
            .max_header_list_size(MAX_HEADER_BYTES as u32);

        if is_shared {
            // On a shared connection, one user's stalled upload must not exhaust the flow-control
            // window, and one user's cancelled requests must not close the connection.
            http.http2()
                .initial_connection_window_size(MAX_STREAMS * WINDOW_SIZE)
                .max_pending_accept_reset_streams(MAX_STREAMS as usize);
        }
        http
    }

    async fn respond(self: Arc<Self>, request: Request<Incoming>) -> Result<Response, Infallible> {
        if request.version() >= Version::HTTP_2 {
            return self.route(request.map(Body::new)).await.map(finish);
        }

        let (request, unread_body) = UnreadBody::track(request);
        let mut response = self.route(request).await?;

        let stays_open = response.status() == StatusCode::SWITCHING_PROTOCOLS
            || (unread_body.discard(&self.handler.stopping).await && self.is_reusable());
        if !stays_open {
            response
                .headers_mut()
                .insert(CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(finish(response))
    }

    async fn route(&self, mut request: Request<Body>) -> Result<Response, Infallible> {
        // Postpone the idle timeout. On a user's authenticated connection, the gateway does this
        // once it has authorized the request.
        if self.peer.is_terminating_proxy || !self.connection.cancel_handle().is_authenticated() {
            self.connection.cancel_handle().mark_used();
        }

        if exceeds_header_limits(&request) {
            return Ok(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE.into_response());
        }

        let client = self.client_address(&request);
        let mut connection = self.connection.clone();
        if self.peer.is_terminating_proxy {
            connection =
                connection.for_proxied_request(client.ip(), self.handler.body_slots.clone());
        }
        request.extensions_mut().insert(RemoteAddr(client));
        request.extensions_mut().insert(connection);
        if let Some(name) = &self.peer.name {
            request.extensions_mut().insert(name.clone());
        }

        self.handler.router.clone().oneshot(request).await
    }

    /// Whether the client may send another request after the current response.
    fn is_reusable(&self) -> bool {
        let limits = self.handler.limits;
        let may_expire_while_idle = limits.keeps_idle_connections
            && self.opened_at.elapsed() + IDLE_TIMEOUT >= limits.max_connection_age;

        self.connection.is_reusable() && !may_expire_while_idle
    }

    fn idle_timeout(&self) -> Duration {
        let limits = self.handler.limits;
        let is_authenticated = self.connection.cancel_handle().is_authenticated();

        if self.peer.is_terminating_proxy {
            PROXY_IDLE_TIMEOUT
        } else if is_authenticated || limits.keeps_idle_connections {
            IDLE_TIMEOUT
        } else {
            limits.header_timeout
        }
    }

    /// Returns the address of the request's client. Uses the current list of trusted proxies,
    /// because a proxy's connection can stay open across configuration reloads. If the peer has
    /// joined or left that list, this also starts draining the connection.
    fn client_address(&self, request: &Request<Body>) -> SocketAddr {
        let config = self.handler.tls.as_ref().map(|tls| tls.load());
        let peer = self.peer.address;
        let proxy = config
            .as_ref()
            .and_then(|config| config.terminating_proxy(peer));
        if proxy.is_some() != self.peer.is_terminating_proxy {
            self.proxy_status_changed.notify_one();
        }
        proxy.map_or(peer, |proxy| {
            proxy.trusted.client_address(peer, request.headers())
        })
    }

    /// Waits until the connection should stop accepting requests.
    async fn until_drain_starts(&self) {
        let cancel_handle = self.connection.cancel_handle();
        let limits = self.handler.limits;
        let is_shared = self.peer.is_terminating_proxy;

        let max_age = async {
            sleep(limits.max_connection_age).await;
            if is_shared || cancel_handle.is_authenticated() {
                pending::<()>().await;
            }
        };

        tokio::select! {
            () = max_age => {}
            () = cancel_handle.until_idle(|| self.idle_timeout()) => {}
            () = self.proxy_status_changed.notified() => {}
            () = wait_for_stop(self.handler.stopping.clone()) => {
                self.wait_for_first_request().await;
            }
        }
    }

    /// On shutdown, hyper would close a connection that has not read anything yet, and lose a
    /// request in transit.
    async fn wait_for_first_request(&self) {
        let limits = self.handler.limits;

        // client-go keeps spare connections that it has never used. They must not delay a restart.
        let is_spare =
            limits.keeps_idle_connections && self.opened_at.elapsed() >= limits.header_timeout;
        if is_spare {
            return;
        }

        let first_request = async {
            while self.connection.cancel_handle().is_unused() {
                sleep(Duration::from_millis(5)).await;
            }
        };
        let _timed_out = timeout(limits.header_timeout, first_request).await;
    }
}

/// Extends the HTTP/1.1 header timeout, which includes the time between requests, once the
/// connection has authenticated. hyper's timeout is fixed when the connection opens, before a
/// client with a bearer token can be told from an anonymous one.
struct HeaderTimer(CancelHandle);

impl Timer for HeaderTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    fn sleep_until(&self, mut deadline: Instant) -> Pin<Box<dyn Sleep>> {
        if self.0.is_authenticated() {
            deadline = deadline.max(self.now() + IDLE_TIMEOUT);
        }
        TokioTimer::new().sleep_until(deadline)
    }

    fn now(&self) -> Instant {
        TokioTimer::new().now()
    }
}

/// Enables TCP keepalive. HTTP/2 has its own pings, but shells use HTTP/1.1 and would otherwise
/// stay open for hours after the client disappears.
fn enable_tcp_keepalive(stream: &TcpStream) -> rustix::io::Result<()> {
    sockopt::set_tcp_keepidle(stream, KEEP_ALIVE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(stream, KEEP_ALIVE_INTERVAL)?;
    sockopt::set_socket_keepalive(stream, true)
}

/// Enforces the limits that hyper does not. HTTP/2 allows any number of headers, each of which uses
/// more memory than its size on the wire. The HTTP/1.1 buffer can grow to twice its maximum size.
fn exceeds_header_limits(request: &Request<Body>) -> bool {
    let headers = request.headers();
    let cookie_count = headers.get_all(COOKIE).iter().take(MAX_COOKIES).count();
    let size: usize = headers
        .iter()
        .map(|(name, value)| name.as_str().len() + value.len())
        .sum();

    headers.len() > MAX_HEADER_COUNT + cookie_count || size > MAX_HEADER_BYTES
}
