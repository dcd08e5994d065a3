//! Listeners, TLS, proxies in front of them, connection handling, and graceful shutdown.

mod connection;
mod handle;
mod handler;
mod pool;
mod proxies;
mod proxy_protocol;
mod socket;
mod stream_reset;
mod tcp;
mod tls;
mod unread_body;
mod usage;

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use arc_swap::ArcSwap;
use axum::Router;
pub use connection::{Connection, UserSlot};
pub use handle::ConnectionHandle;
pub use handler::WEBHOOK_SHUTDOWN_TIME;
use handler::{ConnectionHandler, MAX_WIDE_WINDOWS};
use pool::Pool;
use proxies::BodySlots;
pub use proxies::{TerminatingProxies, TrustedProxies};
pub use tls::{
    AnyClientVerifier, ClientAuthMode, ClientCa, ClientCertificate, TlsError, TlsVersion,
    server_config,
};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::JoinSet;
use tokio_rustls::rustls::ServerConfig;

use crate::memory::{MemoryUse, SocketRoom, SocketSampler};
use crate::workers::Workers;

/// The length of the public listener's queue in the kernel, which `net.core.somaxconn` can lower.
/// With Linux's defaults, the API server's queue is as long.
const LISTEN_QUEUE_LEN: i32 = 4096;

/// Who a listener's clients are, which decides when it may close their connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenerRole {
    /// Anyone can connect. At the connection limit, a new connection evicts the oldest
    /// unauthenticated one instead of waiting.
    Public,
    /// The clients are API servers, which do not retry a webhook call that they send while the
    /// connection closes. An idle connection stays open for as long as client-go may reuse it, and
    /// shutdown asks for a retry. The handshake must verify every client.
    Webhooks,
    /// The clients are probes and metrics scrapers.
    Health,
}

/// Connection limits. Request limits are in `gatepass_api::limit`.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub role: ListenerRole,
    /// Maximum number of open connections. Further connections wait in the kernel's accept queue.
    /// Once a connection has [authenticated](Connection::mark_authenticated), it counts against the
    /// gateway's limit instead. The public listener counts TLS handshakes separately.
    pub max_connections: usize,
    pub handshake_timeout: Duration,
    /// Timeout for reading request headers, which is also the idle timeout between requests.
    /// Connections that use the gateway or come from a TLS-terminating proxy may get longer
    /// timeouts, as do those of [`ListenerRole::Webhooks`].
    pub header_timeout: Duration,
    /// Maximum lifetime of a connection, unless it has authenticated or comes from a
    /// TLS-terminating proxy. When it is reached, requests in flight get `shutdown_timeout` to
    /// complete.
    pub max_connection_age: Duration,
    /// How long shutdown waits for requests in flight.
    pub shutdown_timeout: Duration,
    /// Decides when [`ListenerRole::Public`] sheds unauthenticated connections.
    pub memory_use: MemoryUse,
    /// Decides when the unsent data of each connection is limited.
    pub socket_memory: SocketSampler,
    /// The time for the `Date` header. It must not be before 1970.
    pub clock: fn() -> SystemTime,
}

/// The client's address, stored in each request's extensions. Behind a trusted proxy, it is the
/// address that the proxy reported.
#[derive(Clone, Copy, Debug)]
pub struct RemoteAddr(pub SocketAddr);

/// The common name of the client certificate, stored in each request's extensions. Only the webhook
/// listener verifies that certificate. On the gateway's listener the client can choose any name, so
/// never use it for authorization there.
#[derive(Clone, Debug)]
pub struct ClientName(pub Arc<str>);

/// Whether this replica accepts requests. Shutdown sets it to false, which makes `/readyz` fail.
#[derive(Clone, Debug, Default)]
pub struct Readiness(Arc<AtomicBool>);

impl Readiness {
    pub fn set(&self, ready: bool) {
        self.0.store(ready, Ordering::Release);
    }

    pub fn is_ready(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

/// How a listener accepts TLS connections.
#[derive(Debug)]
pub struct ListenerConfig {
    /// TLS settings for all peers except `terminating`.
    pub tls: Arc<ServerConfig>,
    /// The peers that may send a PROXY protocol header. The address in the header is then used
    /// instead of the peer's address.
    pub proxy_protocol: TrustedProxies,
    /// The proxies that terminate TLS in front of this listener.
    pub terminating: Option<TerminatingProxies>,
}

impl ListenerConfig {
    pub fn without_proxies(tls: Arc<ServerConfig>) -> Arc<Self> {
        Arc::new(Self {
            tls,
            proxy_protocol: TrustedProxies::default(),
            terminating: None,
        })
    }

    /// Returns the settings for TLS-terminating proxies if `peer` is such a proxy.
    fn terminating_proxy(&self, peer: SocketAddr) -> Option<&TerminatingProxies> {
        self.terminating
            .as_ref()
            .filter(|proxies| proxies.trusted.contains(peer.ip()))
    }
}

/// A listener's current configuration. New TLS settings affect only new connections.
pub type SharedListenerConfig = Arc<ArcSwap<ListenerConfig>>;

/// Serves `router` on `listener` until `shutdown` completes, then drains queued connections,
/// handshakes and requests in flight. Connections run on `workers`. Without `tls` it serves plain
/// HTTP, for health checks.
pub async fn serve(
    listener: TcpListener,
    tls: Option<SharedListenerConfig>,
    router: Router,
    limits: Limits,
    workers: Workers,
    shutdown: impl Future<Output = ()>,
) -> Unfinished {
    let is_public = limits.role == ListenerRole::Public;
    if is_public && let Err(error) = rustix::net::listen(&listener, LISTEN_QUEUE_LEN) {
        tracing::warn!(%error, "failed to lengthen the queue of new connections");
    }

    let pool = Arc::new(Pool::new(limits.max_connections, limits.role));
    let entrance = if is_public && tls.is_some() {
        Arc::new(Pool::for_handshakes(limits.max_connections))
    } else {
        Arc::clone(&pool)
    };

    let (stop_sender, stopping) = watch::channel(false);
    let mut acceptor = Acceptor {
        handler: ConnectionHandler {
            tls,
            pool: Arc::clone(&pool),
            body_slots: BodySlots::default(),
            window_slots: Arc::new(Semaphore::new(MAX_WIDE_WINDOWS)),
            socket_room: SocketRoom::sampled(limits.socket_memory),
            router,
            limits,
            stopping,
        },
        entrance,
        workers,
        connections: JoinSet::new(),
    };

    // API servers never count as authenticated, and closing their webhook calls could admit revoked
    // users. So only the public listener sheds connections.
    tokio::select! {
        () = shutdown => {}
        () = acceptor.run(&listener) => {}
        () = pool.shed_unauthenticated(limits.memory_use), if is_public => {}
    }

    // Drain the kernel's accept queue first. Closing the listener would reset the connections in
    // it.
    while let Ok(Ok((stream, remote))) =
        tokio::time::timeout(Duration::from_millis(1), listener.accept()).await
    {
        let Some(slot) = acceptor.entrance.try_reserve() else {
            break;
        };
        acceptor.spawn_connection(stream, remote, slot);
    }
    drop(listener);

    stop_sender.send_replace(true);
    let mut unfinished = Unfinished(acceptor.connections);
    let _timed_out = tokio::time::timeout(limits.shutdown_timeout, unfinished.closed()).await;
    unfinished
}

/// The connections that were still open at the end of a shutdown. Dropping this closes them.
pub struct Unfinished(JoinSet<()>);

impl Unfinished {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub async fn closed(&mut self) {
        while self.0.join_next().await.is_some() {}
    }
}

struct Acceptor {
    handler: ConnectionHandler,
    /// The pool that a new connection enters. On the public listener, it is only for handshakes.
    entrance: Arc<Pool>,
    workers: Workers,
    connections: JoinSet<()>,
}

impl Acceptor {
    async fn run(&mut self, listener: &TcpListener) {
        loop {
            let slot = self.entrance.reserve().await;
            match listener.accept().await {
                Ok((stream, remote)) => self.spawn_connection(stream, remote, slot),
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a connection");
                    // The likely cause is a lack of file descriptors, so an immediate retry would
                    // also fail.
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }

    fn spawn_connection(
        &mut self,
        stream: TcpStream,
        remote: SocketAddr,
        slot: OwnedSemaphorePermit,
    ) {
        let handle = ConnectionHandle::default();
        self.entrance.enter(&handle);

        let handler = self.handler.clone();
        let remote = proxies::canonical(remote);
        self.workers.spawn(&mut self.connections, async move {
            // Register the socket with the worker's runtime, so that its events wake no other
            // thread.
            match stream.into_std().and_then(TcpStream::from_std) {
                Ok(stream) => handler.serve(stream, remote, slot, handle).await,
                Err(error) => tracing::warn!(%remote, %error, "failed to accept a connection"),
            }
        });

        while self.connections.try_join_next().is_some() {}
    }
}

/// Waits until `stopping` is true or its sender is dropped.
pub async fn wait_for_stop(mut stopping: watch::Receiver<bool>) {
    // An error means that the sender was dropped, so the server has stopped too.
    let _was_signalled = stopping.wait_for(|stop| *stop).await.is_ok();
}

#[cfg(test)]
mod tests;
