//! Opens a connection to a server, either directly or through an HTTP, HTTPS or SOCKS proxy.

use hyper::Uri;
use hyper::header::{HeaderMap, HeaderValue, USER_AGENT};
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::{SocksV4, SocksV5, Tunnel};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tower::util::BoxCloneSyncService;
use tower::{BoxError, ServiceExt as _};
use url::Url;

const SOCKS_PORT: u16 = 1080;

/// The bytes to and from the server. They are inside another TLS session if the proxy uses HTTPS.
pub type Stream = MaybeHttpsStream<TokioIo<TcpStream>>;
pub type Dialer<S> = BoxCloneSyncService<Uri, S, BoxError>;

/// The address and credentials of a proxy whose protocol is supported.
pub struct Proxy(Intercept);

impl Proxy {
    pub fn parse(url: &str) -> Option<Self> {
        let mut url = Url::parse(&gatepass_api::proxy::read(url)).ok()?;
        if url.scheme().starts_with("socks") && url.port().is_none() {
            url.set_port(Some(SOCKS_PORT)).ok()?;
        }

        // hyper exposes its parser only through a matcher. This one matches every server.
        let matcher = Matcher::builder().all(url.as_str()).build_lossy();
        let any_server = Uri::from_static("https://server.invalid");
        matcher.intercept(&any_server).map(Self)
    }
}

/// `tcp` has the caller's socket options. As in kubectl, the server's TLS configuration also
/// verifies an HTTPS proxy.
pub fn dialer(
    mut tcp: HttpConnector,
    proxy: Option<Proxy>,
    tls: &ClientConfig,
    user_agent: &'static str,
) -> Dialer<Stream> {
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    let Some(Proxy(proxy)) = proxy else {
        return Dialer::new(tcp.map_response(Stream::Http).map_err(BoxError::from));
    };

    let uri = proxy.uri().clone();
    match proxy.uri().scheme_str() {
        Some(scheme @ ("socks4" | "socks4a")) => {
            let socks = SocksV4::new(uri, tcp).local_dns(scheme == "socks4");
            Dialer::new(socks.map_response(Stream::Http).map_err(BoxError::from))
        }
        Some("socks5" | "socks5h") => {
            let mut socks = SocksV5::new(uri, tcp);
            if let Some((user, password)) = proxy.raw_auth() {
                socks = socks.with_auth(user.into(), password.into());
            }
            Dialer::new(socks.map_response(Stream::Http).map_err(BoxError::from))
        }
        _ => {
            // CONNECT is sent as HTTP/1.1, whatever the protocol inside the tunnel.
            let mut tls = tls.clone();
            tls.alpn_protocols = vec![b"http/1.1".into()];
            let to_proxy = HttpsConnector::from((tcp, tls));

            let user_agent = HeaderValue::from_static(user_agent);
            let headers = HeaderMap::from_iter([(USER_AGENT, user_agent)]);
            let mut tunnel = Tunnel::new(uri, to_proxy).with_headers(headers);
            if let Some(authorization) = proxy.basic_auth() {
                tunnel = tunnel.with_auth(authorization.clone());
            }
            Dialer::new(tunnel.map_err(BoxError::from))
        }
    }
}
