//! TCP connections to the API server, and the timeouts that reveal a peer that has vanished.

use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gatepass_http::dialer::{Dialer, Proxy, Stream, dialer};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use kube::Config;
use rustix::net::sockopt::set_socket_linger;
use rustix::net::{Shutdown, shutdown};
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tower::ServiceExt as _;

use super::read_ahead::ReadAhead;
use crate::https::USER_AGENT;
use crate::memory::set_unsent_limit;
use crate::sync::lock;

/// Timeout for a TCP or TLS handshake. It allows a connection that takes six seconds to open, and
/// still reveals a failed server before the revocation cache is 10 s old.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(7);
/// The idle time before TCP keepalive probes start. Firewalls drop connections that are idle for
/// minutes.
pub(super) const KEEPALIVE_IDLE: Duration = Duration::from_secs(30);
/// The interval between keepalive probes. With `KEEPALIVE_RETRIES`, a dead API server is detected
/// after a minute.
pub(super) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
pub(super) const KEEPALIVE_RETRIES: u32 = 3;
/// `TCP_USER_TIMEOUT`: how long sent data may stay unacknowledged. Keepalive probes stop during
/// that time. Linux also applies this timeout to a live peer that has stopped reading.
pub(super) const USER_TIMEOUT: Duration = Duration::from_secs(60);

/// Without a limit, the kernel would take a whole write of a megabyte while the API server reads
/// nothing. That write would count against the memory limit, but not look stalled.
const UNSENT_LIMIT: usize = 64 * 1024;

pub(super) type TcpConnector = Dialer<Socket>;
type Socket = TokioIo<ReadAhead<TokioIo<Stream>>>;

/// Creates a connector that reaches the API server directly or through a proxy.
pub(super) fn connector(
    config: &Config,
    tls: &ClientConfig,
    user_timeout: Option<Duration>,
) -> TcpConnector {
    let mut connector = HttpConnector::new();
    // This timeout begins after the DNS lookup.
    connector.set_connect_timeout(Some(HANDSHAKE_TIMEOUT));
    connector.set_keepalive(Some(KEEPALIVE_IDLE));
    connector.set_keepalive_interval(Some(KEEPALIVE_INTERVAL));
    connector.set_keepalive_retries(Some(KEEPALIVE_RETRIES));
    #[cfg(target_os = "linux")]
    connector.set_tcp_user_timeout(user_timeout);
    #[cfg(not(target_os = "linux"))]
    let _unsupported = user_timeout;

    let proxy_url = config.proxy_url.as_ref();
    let proxy = proxy_url.and_then(|url| Proxy::parse(&url.to_string()));
    let prepare = |stream| {
        let _unsupported = set_unsent_limit(tcp_stream(&stream), Some(UNSENT_LIMIT));
        TokioIo::new(ReadAhead::new(TokioIo::new(stream)))
    };
    Dialer::new(dialer(connector, proxy, tls, USER_AGENT).map_response(prepare))
}

fn tcp_stream(stream: &Stream) -> &TcpStream {
    match stream {
        Stream::Http(tcp) => tcp.inner(),
        Stream::Https(to_proxy) => to_proxy.inner().get_ref().0.inner().inner(),
    }
}

/// A second descriptor of a socket that hyper owns. The socket stays open until both are closed.
#[derive(Clone, Default)]
pub(super) struct SocketHandle(Arc<Mutex<Option<OwnedFd>>>);

impl SocketHandle {
    pub(super) fn attach(&self, socket: &Socket) -> io::Result<()> {
        let tcp = tcp_stream(socket.inner().get_ref().inner());
        *lock(&self.0) = Some(tcp.as_fd().try_clone_to_owned()?);
        Ok(())
    }

    /// Discards the unsent bytes and resets the connection, if a socket was attached.
    pub(super) fn reset(&self) {
        let Some(socket) = lock(&self.0).take() else {
            return;
        };

        // Without lingering, the last close sends a reset. The shutdown fails hyper's pending write,
        // so that hyper closes its descriptor too. Both calls can fail if the peer has already left.
        let _result = set_socket_linger(&socket, Some(Duration::ZERO));
        let _result = shutdown(&socket, Shutdown::Both);
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use tokio::net::TcpListener;

    use super::super::test_support::acceptor_and_ca;
    use super::super::{anonymous_config, tls_config};
    use super::*;

    #[tokio::test]
    async fn kernel_takes_little_for_a_server_that_does_not_read() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let config = anonymous_config(&url, Some(&acceptor_and_ca().1)).unwrap();
        let connector = connector(&config, &tls_config(&config).unwrap(), None);
        let socket = connector.oneshot(config.cluster_url).await.unwrap();
        let (server, _) = listener.accept().await.unwrap();

        let tcp = tcp_stream(socket.inner().get_ref().inner());
        let mut accepted = 0;
        while let Ok(len) = rustix::io::write(tcp, &[0; 16 * 1024]) {
            accepted += len;
        }

        let received = rustix::io::ioctl_fionread(&server).unwrap() as usize;
        assert!(accepted - received <= 4 * UNSENT_LIMIT, "{accepted} bytes");
    }
}
