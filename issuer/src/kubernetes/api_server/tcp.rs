//! TCP connections to the API server, and the timeouts that reveal a peer that has vanished.

use std::time::Duration;

use axum::http::Uri;
use gatepass_http::HANDSHAKE_TIMEOUT;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::TokioIo;
use kube::Config;
use tokio::net::TcpStream;
use tower::util::BoxCloneSyncService;
use tower::{BoxError, ServiceExt as _};

use super::read_ahead::ReadAhead;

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

pub(super) type TcpConnector = BoxCloneSyncService<Uri, TokioIo<ReadAhead<TcpStream>>, BoxError>;

/// Creates a connector that reaches the API server directly or through a proxy.
pub(super) fn connector(config: &Config, user_timeout: Option<Duration>) -> TcpConnector {
    let mut connector = HttpConnector::new();
    connector.enforce_http(false);
    connector.set_nodelay(true);
    // This timeout begins after the DNS lookup.
    connector.set_connect_timeout(Some(HANDSHAKE_TIMEOUT));
    connector.set_keepalive(Some(KEEPALIVE_IDLE));
    connector.set_keepalive_interval(Some(KEEPALIVE_INTERVAL));
    connector.set_keepalive_retries(Some(KEEPALIVE_RETRIES));
    #[cfg(target_os = "linux")]
    connector.set_tcp_user_timeout(user_timeout);
    #[cfg(not(target_os = "linux"))]
    let _unsupported = user_timeout;
    let connector = connector.map_response(|tcp| TokioIo::new(ReadAhead::new(tcp.into_inner())));

    let proxy = config.proxy_url.as_ref().and_then(|url| {
        let proxy = Matcher::builder().all(url.to_string()).build();
        proxy.intercept(&config.cluster_url)
    });
    let Some(proxy) = proxy else {
        return BoxCloneSyncService::new(connector.map_err(BoxError::from));
    };

    let url = proxy.uri().clone();
    if url
        .scheme_str()
        .is_some_and(|scheme| scheme.starts_with("socks"))
    {
        let mut socks = SocksV5::new(url, connector);
        if let Some((user, password)) = proxy.raw_auth() {
            socks = socks.with_auth(user.to_owned(), password.to_owned());
        }
        return BoxCloneSyncService::new(socks.map_err(BoxError::from));
    }

    let mut tunnel = Tunnel::new(url, connector);
    if let Some(credentials) = proxy.basic_auth() {
        tunnel = tunnel.with_auth(credentials.clone());
    }
    BoxCloneSyncService::new(tunnel.map_err(BoxError::from))
}
