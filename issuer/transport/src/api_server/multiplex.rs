//! Watches and followed logs share HTTP/2 connections, whose pings keep load balancers from closing
//! them and reveal an API server that hangs. Bursts of other reads share them too, or a few IDEs
//! would exhaust a node's outbound ports.
//!
//! Requests never block each other:
//!
//! - A connection carries only as many requests as the API server allows. Further requests open
//!   another connection.
//! - A client that stops reading fills only its own stream's flow-control window. The connection
//!   window is larger than all stream windows combined.
//! - If a shared connection fails or the API server is closing it, the request falls back to a
//!   dedicated connection.
//!
//! A user who opens and cancels very many requests at once may still make the API server close a
//! shared connection, and a proxy in front of it may do the same for oversized headers. Other
//! users' responses on that connection are then cut off, and their clients reopen their watches.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody as _};
use axum::http::header::UPGRADE;
use axum::http::{HeaderName, Method, Request, Response, Uri};
use futures_util::FutureExt as _;
use h2::client::{Builder, SendRequest};
use h2::{Ping, PingPong};
use kube::Config;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use tower::{BoxError, ServiceExt as _};

use super::dedicated::MAX_BUFFER_LEN;
use super::expiring::Expiring;
use super::tcp::{
    self, KEEPALIVE_IDLE, KEEPALIVE_INTERVAL, KEEPALIVE_RETRIES, TcpConnector, USER_TIMEOUT,
};
use super::{connect_timeout, shared_body};
use crate::https::error_chain;
use crate::workers::PerWorker;

/// The maximum number of requests per connection, unless the API server allows fewer. This limits
/// how many fail if a connection breaks.
const MAX_REQUESTS: usize = 100;
/// The flow-control window of one response, in bytes.
const WINDOW: u32 = 256 * 1024;
/// The window on connections that are opened while more than [`MAX_WIDE_RESPONSES`] are open. A burst
/// of events fills the windows of stalled clients sooner than those clients can be shed.
const NARROW_WINDOW: u32 = 64 * 1024;
const MAX_WIDE_RESPONSES: usize = 500;
/// The largest window that HTTP/2 allows.
const CONNECTION_WINDOW: u32 = u32::MAX / 2;
/// The same response header limit as on HTTP/1.1 connections.
const MAX_HEADER_LEN: u32 = MAX_BUFFER_LEN as u32;
const H2: &[u8] = b"h2";

/// Marks a request that should use a shared connection.
#[derive(Clone, Copy)]
pub struct AllowMultiplexing;

/// The HTTP/2 connections that accept new requests.
pub(super) struct Http2Pool {
    tcp: TcpConnector,
    tls: TlsConnector,
    url: Uri,
    server_name: ServerName<'static>,
    connect_timeout: Duration,
    /// Set to false once the peer declines HTTP/2, as some proxies do.
    supports_http2: AtomicBool,
    /// Locked while a connection is being opened, so that a burst of requests opens no more
    /// connections than it needs.
    connections: PerWorker<Mutex<Vec<Expiring<SharedConnection>>>>,
    open_responses: ResponseCount,
}

/// Counts the responses on all shared connections. Each holds a clone until it ends.
#[derive(Clone, Default)]
struct ResponseCount(Arc<()>);

impl ResponseCount {
    /// The window of each response on a new connection.
    fn window(&self) -> u32 {
        // The pool holds one clone itself.
        if Arc::strong_count(&self.0) - 1 > MAX_WIDE_RESPONSES {
            return NARROW_WINDOW;
        }
        WINDOW
    }
}

/// A shared HTTP/2 connection. Each request holds a clone until its response ends.
#[derive(Clone)]
struct SharedConnection {
    sender: SendRequest<Bytes>,
    ref_count: Arc<()>,
}

/// Whether the request may share a connection. Such a request is read-only and has no body, so it
/// is safe to retry.
pub(super) fn may_share(request: &Request<Body>) -> bool {
    request.extensions().get::<AllowMultiplexing>().is_some()
        && request.method() == Method::GET
        && request.body().is_end_stream()
        && !request.headers().contains_key(UPGRADE)
        && request.headers().keys().all(is_safe_header_name)
}

/// Whether a header name is safe to send on a shared connection. h2 may accept names that Go's
/// server rejects, possibly by closing the whole connection. See `readMetaFrame` in
/// golang.org/x/net/http2.
fn is_safe_header_name(name: &HeaderName) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.%".contains(c);
    name.as_str().chars().all(is_allowed)
}

impl Http2Pool {
    pub(super) fn new(
        config: &Config,
        mut tls: ClientConfig,
        server_name: ServerName<'static>,
    ) -> Self {
        tls.alpn_protocols = vec![H2.into(), b"http/1.1".into()];
        let url = config.cluster_url.clone();
        Self {
            tcp: tcp::connector(config, &tls, Some(USER_TIMEOUT)),
            tls: Arc::new(tls).into(),
            server_name,
            connect_timeout: connect_timeout(config),
            supports_http2: (url.scheme_str() == Some("https")).into(),
            url,
            connections: PerWorker::new(Mutex::default),
            open_responses: ResponseCount::default(),
        }
    }

    /// Sends the request on a shared connection. Returns `None` if it needs a dedicated connection
    /// instead.
    pub(super) async fn send(&self, head: Request<()>) -> Option<Response<Body>> {
        let connection = timeout(self.connect_timeout, self.connection_with_room())
            .await
            .ok()?;
        let response = async { Ok(connection?.send(head, self.open_responses.clone()).await?) };
        let log_failure = |error: &BoxError| {
            tracing::debug!(
                error = error_chain(&**error),
                "failed to use a shared connection; falling back to a dedicated one"
            )
        };
        response.await.inspect_err(log_failure).ok()
    }

    async fn connection_with_room(&self) -> Result<SharedConnection, BoxError> {
        let mut connections = self.connections.get().lock().await;
        connections.retain(|entry| entry.get().is_some_and(|connection| connection.is_usable()));
        if let Some(connection) = connections
            .iter()
            .filter_map(Expiring::get)
            .find(|connection| connection.has_room())
        {
            return Ok(SharedConnection::clone(&connection));
        }

        let connection = self.connect().await?;
        connections.push(Expiring::new(Arc::new(connection.clone())));
        Ok(connection)
    }

    async fn connect(&self) -> Result<SharedConnection, BoxError> {
        const NO_HTTP2: &str = "the API server does not support HTTP/2";
        const TIMED_OUT: &str = "a connection to the API server timed out: closing its watches; \
            new watches will use another connection";

        if !self.supports_http2.load(Ordering::Relaxed) {
            return Err(NO_HTTP2.into());
        }

        let tcp = self
            .tcp
            .clone()
            .oneshot(self.url.clone())
            .await?
            .into_inner();
        let tls = self.tls.connect(self.server_name.clone(), tcp).await?;
        if tls.get_ref().1.alpn_protocol() != Some(H2) {
            if self.supports_http2.swap(false, Ordering::Relaxed) {
                tracing::warn!("{NO_HTTP2}, so each watch needs its own connection");
            }
            return Err(NO_HTTP2.into());
        }

        let builder = client_builder(self.open_responses.window());
        let (sender, mut connection) = builder.handshake(tls).await?;
        let mut pings = connection
            .ping_pong()
            .expect("the ping handle is taken only once");
        // Wait for a ping response, so that the stream limit is known: the API server sends its
        // settings before it acknowledges a ping.
        tokio::select! {
            pong = pings.ping(Ping::opaque()) => pong?,
            _ = &mut connection => return Err("the API server closed a new connection".into()),
        };

        tokio::spawn(async move {
            tokio::select! {
                _ = connection => {}
                () = until_ping_timeout(pings) => tracing::warn!("{TIMED_OUT}"),
            }
        });

        Ok(SharedConnection {
            sender,
            ref_count: Arc::default(),
        })
    }
}

fn client_builder(window: u32) -> Builder {
    let mut builder = Builder::new();
    builder
        .initial_window_size(window)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_header_list_size(MAX_HEADER_LEN)
        .enable_push(false)
        // h2 counts late frames of cancelled requests as errors. Cancelled watches must not close
        // the shared connection.
        .max_local_error_reset_streams(None);
    builder
}

impl SharedConnection {
    fn is_usable(&self) -> bool {
        !matches!(self.sender.clone().ready().now_or_never(), Some(Err(_)))
    }

    fn has_room(&self) -> bool {
        // The comparison is `<=` because the count includes the pool's own clone.
        Arc::strong_count(&self.ref_count)
            <= self.sender.current_max_send_streams().min(MAX_REQUESTS)
    }

    async fn send(
        mut self,
        head: Request<()>,
        count: ResponseCount,
    ) -> Result<Response<Body>, h2::Error> {
        let (response, _) = self.sender.send_request(head, true)?;
        Ok(response
            .await?
            .map(|response| shared_body::new(response, (self, count))))
    }
}

/// Returns when a ping times out. TCP keepalive is not enough, because its probes stop while a
/// request is unacknowledged.
async fn until_ping_timeout(mut pings: PingPong) {
    loop {
        sleep(KEEPALIVE_IDLE).await;
        if timeout(
            KEEPALIVE_INTERVAL * KEEPALIVE_RETRIES,
            pings.ping(Ping::opaque()),
        )
        .await
        .is_err()
        {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::sync::atomic::AtomicUsize;

    use futures_util::StreamExt as _;
    use tokio::time::Instant;

    use super::shared_body::MAX_CHUNK;
    use super::*;

    #[test]
    fn multiplexes_only_marked_plain_gets() {
        let watch = || Request::get("/api?watch=1").extension(AllowMultiplexing);
        let eligible_request = watch().header("impersonate-extra-example.com%2fid_2", "");
        assert!(may_share(&eligible_request.body(Body::empty()).unwrap()));
        for request in [
            Request::get("/api").body(Body::empty()),
            watch().method("POST").body(Body::empty()),
            watch().body("text".into()),
            watch().header(UPGRADE, "websocket").body(Body::empty()),
            watch()
                .header(HeaderName::from_static("a!b"), "")
                .body(Body::empty()),
        ] {
            assert!(!may_share(&request.unwrap()));
        }
    }

    #[test]
    fn narrows_new_windows_while_more_than_500_responses_are_open() {
        let count = ResponseCount::default();
        let mut responses: Vec<_> = (0..501).map(|_| count.clone()).collect();
        assert_eq!(count.window(), 64 * 1024);

        responses.pop();
        assert_eq!(count.window(), 256 * 1024);
    }

    #[tokio::test]
    async fn respects_server_stream_limit() {
        let (client_io, server_io) = tokio::io::duplex(1024);
        let api_server = tokio::spawn(async {
            let connection = h2::server::Builder::new()
                .max_concurrent_streams(2)
                .handshake(server_io);
            let mut connection = connection.await.unwrap();
            while let Some(Ok((_, mut response))) = connection.accept().await {
                let mut body = response.send_response(Response::new(()), false).unwrap();
                body.send_data(Bytes::from("response body"), true).unwrap();
            }
        });
        let (sender, mut connection) = h2::client::handshake(client_io).await.unwrap();
        let (mut pings, connection) = (connection.ping_pong().unwrap(), tokio::spawn(connection));
        pings.ping(Ping::opaque()).await.unwrap();
        let ref_count = Arc::default();
        let pooled = SharedConnection { sender, ref_count };

        let first = pooled.clone();
        assert!(pooled.has_room() && pooled.is_usable());
        let _second = pooled.clone();
        assert!(!pooled.has_room());
        let response = first
            .send(
                Request::get("https://api.test/").body(()).unwrap(),
                ResponseCount::default(),
            )
            .await;
        let body = axum::body::to_bytes(response.unwrap().into_body(), 100).await;
        assert_eq!(body.unwrap(), "response body");
        assert!(pooled.has_room());

        api_server.abort();
        let _ended = connection.await;
        assert!(!pooled.is_usable());
    }

    #[tokio::test(start_paused = true)]
    async fn bounds_buffering_for_slow_client() {
        let (client_io, server_io) = tokio::io::duplex(1024);
        let sent_len = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&sent_len);
        tokio::spawn(async move {
            let mut connection = h2::server::handshake(server_io).await.unwrap();
            let (_, mut response) = connection.accept().await.unwrap().unwrap();
            tokio::spawn(async move { connection.accept().await });
            let mut body = response.send_response(Response::new(()), false).unwrap();
            body.reserve_capacity(10 * WINDOW as usize);
            while let Some(Ok(capacity)) = poll_fn(|context| body.poll_capacity(context)).await {
                body.send_data(vec![0; capacity].into(), false).unwrap();
                counter.fetch_add(capacity, Ordering::Relaxed);
            }
        });

        let (sender, connection) = client_builder(WINDOW).handshake(client_io).await.unwrap();
        tokio::spawn(connection);
        let (ref_count, request) = (Arc::default(), Request::get("https://api.test/").body(()));
        let response = SharedConnection { sender, ref_count }
            .send(request.unwrap(), ResponseCount::default())
            .await;

        let (mut chunks, mut received_len) = (response.unwrap().into_body().into_data_stream(), 0);
        while received_len < 4 * WINDOW as usize {
            // The paused clock advances once all tasks are idle.
            sleep(Duration::from_secs(1)).await;
            let buffered_len = sent_len.load(Ordering::Relaxed) - received_len;
            assert!(
                buffered_len <= WINDOW as usize + MAX_CHUNK,
                "{buffered_len} bytes are buffered"
            );
            let chunk = chunks.next().await.unwrap().unwrap();
            assert!(
                chunk.len() <= MAX_CHUNK,
                "a chunk has {} bytes",
                chunk.len()
            );
            received_len += chunk.len();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn drops_silent_connection_after_a_minute() {
        let (client_io, _server_io) = tokio::io::duplex(1024);
        let (_sender, mut connection) = h2::client::handshake(client_io).await.unwrap();
        let (pings, started) = (connection.ping_pong().unwrap(), Instant::now());
        tokio::spawn(connection);
        until_ping_timeout(pings).await;
        assert_eq!(started.elapsed(), Duration::from_secs(60));
    }
}
