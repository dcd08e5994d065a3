//! Connections to the API server, for the gateway and for the issuer's own requests.
//!
//! A request has exclusive use of a pooled HTTP/1.1 connection. Reads that the gateway marks,
//! because too many are open, share a few HTTP/2 connections instead: see [`multiplex`]. HTTP/2
//! cannot carry an upgraded connection such as a shell, and a write cannot be retried if a shared
//! connection closes.

mod batch;
mod multiplex;
mod read_ahead;
mod shared_body;

use std::error::Error;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::uri::InvalidUri;
use axum::http::{Request, Response, StatusCode, Uri};
pub(crate) use batch::batched;
use gatepass_http::{CONNECT_TIMEOUT, HANDSHAKE_TIMEOUT, tls};
use hyper_rustls::{FixedServerNameResolver, HttpsConnectorBuilder};
use hyper_timeout::TimeoutConnector;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::client::legacy::{self as client, Client};
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use k8s_openapi::apimachinery::pkg::version::Info;
use kube::Config;
use kube::client::ConfigExt as _;
use kube::config::{Cluster as KubeconfigCluster, KubeConfigOptions, Kubeconfig, KubeconfigError};
pub(crate) use multiplex::AllowMultiplexing;
use multiplex::Http2Pool;
use read_ahead::ReadAhead;
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::net::TcpStream;
use tower::util::{BoxCloneSyncService, option_layer};
use tower::{BoxError, Layer as _, ServiceExt as _, service_fn};

use crate::https;
use crate::workers::PerWorker;

/// Shorter than the API server's idle timeout of 90 seconds, because a request sent on a closing
/// connection can be lost.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of response bytes buffered for a slow reader. The response headers must fit.
const MAX_BUFFER_LEN: usize = 64 * 1024;
/// Maximum number of response headers. The API server sends one header per warning. It limits the
/// total length of the warnings to 4,096 characters, but not their number.
const MAX_HEADERS: usize = 2000;
/// The idle time before TCP keepalive probes start. Firewalls drop connections that are idle for
/// minutes.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(30);
/// The interval between keepalive probes. With `KEEPALIVE_RETRIES`, a dead API server is detected
/// after a minute.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_RETRIES: u32 = 3;

type TcpConnector = BoxCloneSyncService<Uri, TokioIo<ReadAhead<TcpStream>>, BoxError>;

/// An HTTP client for the API server that authenticates with the configured credentials.
#[derive(Clone)]
pub(crate) struct ApiServer(BoxCloneSyncService<Request<Body>, Response<Body>, BoxError>);

struct Pools<C> {
    http1: PerWorker<Client<C, Body>>,
    http2: Http2Pool,
}

impl ApiServer {
    pub(crate) fn new(config: &Config) -> Result<Self, kube::Error> {
        let (tls, tls_name) = (tls_config(config)?, server_name(config)?);
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls.clone())
            .https_or_http()
            .with_server_name_resolver(FixedServerNameResolver::new(tls_name.clone()))
            .enable_http1()
            .wrap_connector(tcp_connector(config));

        let mut connector = TimeoutConnector::new(connector);
        connector.set_connect_timeout(config.connect_timeout);
        connector.set_read_timeout(config.read_timeout);
        // Restart the read timeout for each request. Otherwise, the time that a pooled connection
        // was idle would count toward it.
        connector.set_reset_reader_on_write(true);
        // The client clones its connector for every request, so make that cheap.
        let connector = Arc::new(connector);
        let connector =
            service_fn(move |url: Uri| Box::pin(TimeoutConnector::clone(&connector).oneshot(url)));

        let mut builder = Client::builder(TokioExecutor::new());
        builder
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .http1_max_buf_size(MAX_BUFFER_LEN)
            .http1_max_headers(MAX_HEADERS);
        let pools = Arc::new(Pools {
            http1: PerWorker::new(|| builder.build::<_, Body>(connector.clone())),
            http2: Http2Pool::new(config, tls, tls_name),
        });

        let client = service_fn(move |request: Request<Body>| {
            let pools = Arc::clone(&pools);
            async move {
                // Box the future, or that of every request would include kilobytes of handshake
                // state.
                if let Some(head) = multiplex::replayable_head(&request)
                    && let Some(response) = Box::pin(pools.http2.send(head)).await
                {
                    return Ok::<_, BoxError>(response);
                }
                Ok(pools.http1.get().request(request).await?.map(Body::new))
            }
        });

        // The service account token is rotated while the issuer runs, and this layer reloads it.
        let client = option_layer(config.auth_layer()?).layer(client);
        let client = config.extra_headers_layer()?.layer(client);
        Ok(Self(BoxCloneSyncService::new(
            config.base_uri_layer().layer(client),
        )))
    }

    /// An API server that is a function.
    #[cfg(test)]
    pub(crate) fn fake(respond: fn() -> Response<Body>) -> Self {
        Self(BoxCloneSyncService::new(service_fn(move |_| {
            std::future::ready(Ok(respond()))
        })))
    }

    pub(crate) async fn send(&self, request: Request<Body>) -> Result<Response<Body>, BoxError> {
        self.0.clone().oneshot(request).await
    }

    /// Whether the API server rejects the issuer's credentials. If it does, even public endpoints
    /// return 401.
    pub(crate) async fn rejects_credentials(&self) -> bool {
        let request = Request::get("/version").body(Body::empty());
        let response = self.send(request.expect("the request is valid")).await;
        response.is_ok_and(|response| response.status() == StatusCode::UNAUTHORIZED)
    }
}

/// Builds a client configuration without credentials. If `ca_bundle` (PEM) is `None`, the system's
/// CAs are trusted.
pub(crate) fn anonymous_config(url: &str, ca_bundle: Option<&str>) -> Result<Config, InvalidUri> {
    let mut config = Config::new(url.parse()?);
    config.root_cert = ca_bundle.map(|pem| {
        CertificateDer::pem_slice_iter(pem.as_bytes())
            .flatten()
            .map(|certificate| certificate.to_vec())
            .collect()
    });
    Ok(config)
}

pub(crate) fn client(config: &Config) -> Result<kube::Client, kube::Error> {
    let to_body = |request: Request<kube::client::Body>| request.map(Body::new);
    let service = ApiServer::new(config)?.0.map_request(to_body);
    Ok(kube::Client::new(service, "default"))
}

/// Returns the API server's effective minor version, such as 36, or `u32::MAX` if it is unknown.
pub(crate) async fn minor_version(client: &kube::Client) -> Result<u32, kube::Error> {
    Ok(effective_minor(&client.apiserver_version().await?))
}

/// With `--emulated-version`, features follow the emulated version, while `gitVersion` still names
/// the binary.
fn effective_minor(version: &Info) -> u32 {
    let minors = [
        version.emulation_minor.as_deref(),
        version.git_version.split('.').nth(1),
    ];
    // Some distributions append a plus sign.
    let parse = |minor: &str| minor.trim_end_matches('+').parse().ok();
    minors
        .into_iter()
        .flatten()
        .find_map(parse)
        .unwrap_or(u32::MAX)
}

/// kube's TLS configuration, extended to accept a pinned self-signed certificate as kubectl does.
pub(crate) fn tls_config(config: &Config) -> Result<ClientConfig, kube::Error> {
    let mut tls = config.rustls_client_config()?;
    // In a pod, kube installs a verifier that reloads the cluster's CA file. Do not replace that
    // verifier.
    if let Some(roots) = &config.root_cert
        && config.root_cert_file.is_none()
        && !config.accept_invalid_certs
    {
        let verifier = tls::verifier(roots.iter().cloned().map(Into::into).collect());
        let verifier = verifier.map_err(|error| kube::Error::Service(error.into()))?;
        tls.dangerous().set_certificate_verifier(verifier);
    }
    Ok(tls)
}

/// The name that the API server's certificate must have.
fn server_name(config: &Config) -> Result<ServerName<'static>, kube::Error> {
    let name = config.tls_server_name.as_deref().unwrap_or(host(config));
    ServerName::try_from(name.to_owned()).map_err(|error| kube::Error::Service(error.into()))
}

fn host(config: &Config) -> &str {
    let host = config.cluster_url.host().unwrap_or_default();
    host.trim_matches(['[', ']'])
}

/// Timeout for a new connection. It is shorter if no DNS lookup is needed, as in a pod, where the
/// API server's URL has an IP address.
pub(crate) fn connect_timeout(config: &Config) -> Duration {
    if config.proxy_url.is_none() && host(config).parse::<IpAddr>().is_ok() {
        HANDSHAKE_TIMEOUT
    } else {
        CONNECT_TIMEOUT
    }
}

/// Creates a connector that reaches the API server directly or through a proxy.
fn tcp_connector(config: &Config) -> TcpConnector {
    let mut connector = HttpConnector::new();
    connector.enforce_http(false);
    connector.set_nodelay(true);
    // This timeout begins after the DNS lookup.
    connector.set_connect_timeout(Some(HANDSHAKE_TIMEOUT));
    connector.set_keepalive(Some(KEEPALIVE_IDLE));
    connector.set_keepalive_interval(Some(KEEPALIVE_INTERVAL));
    connector.set_keepalive_retries(Some(KEEPALIVE_RETRIES));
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

pub(crate) fn current_cluster(kubeconfig: &Kubeconfig) -> Option<&KubeconfigCluster> {
    let name = kubeconfig.current_context.as_ref()?;
    let context = kubeconfig
        .contexts
        .iter()
        .find(|entry| entry.name == *name)?;
    let name = &context.context.as_ref()?.cluster;
    let cluster = kubeconfig
        .clusters
        .iter()
        .find(|entry| entry.name == *name)?;
    cluster.cluster.as_ref()
}

/// Builds the client configuration for a kubeconfig's current context.
pub(crate) async fn config_from_kubeconfig(
    kubeconfig: Kubeconfig,
) -> Result<Config, KubeconfigError> {
    let proxy = current_cluster(&kubeconfig).and_then(|cluster| cluster.proxy_url.clone());
    let mut config =
        Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
    // Choose the proxy here, because kube honors the proxy environment variables but ignores
    // `NO_PROXY`.
    if proxy.is_none_or(|proxy| proxy.is_empty()) {
        let url = &config.cluster_url;
        let proxy = https::proxy().to(
            url.host().unwrap_or_default(),
            url.port_u16().unwrap_or(443),
        );
        config.proxy_url = proxy.and_then(|proxy| proxy.parse().ok());
    }
    Ok(config)
}

/// Whether a request failed before any of it reached the API server.
pub(crate) fn was_not_sent(error: &(dyn Error + 'static)) -> bool {
    let mut causes = std::iter::successors(Some(error), |&error| error.source());
    causes.any(|cause| cause.downcast_ref().is_some_and(client::Error::is_connect))
}

#[cfg(test)]
mod tests;
