//! The HTTP clients: a [`Connector`] for an issuer or a cluster, and reqwest for other URLs. Both
//! allow only HTTPS, follow no redirects, and limit response time and size.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use gatepass_http::connector::{
    self, IDLE_TIMEOUT, MAX_RESPONSE_BYTES, REQUEST_TIMEOUT, proxy_from_environment,
};
pub use gatepass_http::connector::{Connector, Request, RequestBuilder, Route};
use gatepass_http::probe::{self, Probe};
pub use gatepass_http::tls::Trust;
use gatepass_http::{CONNECT_TIMEOUT, causes, root_cause, tls};
use gatepass_terminal::wait::wait_for;
use oauth2::http;
use reqwest::header::{ACCEPT, HeaderValue, RETRY_AFTER};
use reqwest::{Client, ClientBuilder, Proxy, Response, redirect};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, ClientConfig};
use time::OffsetDateTime;
use time::macros::format_description;

const CONNECTION_FAILURES: [io::ErrorKind; 6] = [
    io::ErrorKind::BrokenPipe,
    io::ErrorKind::ConnectionAborted,
    io::ErrorKind::ConnectionRefused,
    io::ErrorKind::ConnectionReset,
    io::ErrorKind::NotConnected,
    io::ErrorKind::UnexpectedEof,
];

/// The maximum number of clusters to contact at once. Each needs a socket, and macOS limits a
/// process to 256 open files by default.
pub const MAX_CONCURRENCY: usize = 100;

const USER_AGENT: &str = concat!("kubectl-gatepass/", env!("CARGO_PKG_VERSION"));

/// A request failed without a usable response.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    #[error("the configured CA certificate cannot be used: {0}")]
    Ca(#[from] tls::Error),
    #[error(
        "this machine has no CA certificates: install the package ca-certificates, or set \
         SSL_CERT_FILE to a CA bundle"
    )]
    NoSystemCas(#[source] tls::Error),
    #[error("the client certificate or its key is invalid")]
    Identity,
    #[error("{}", describe_error(.0))]
    Request(#[from] reqwest::Error),
    #[error("{}", describe_error(.0))]
    Connection(#[from] connector::Error),
    #[error("the response is too large")]
    TooLarge,
    #[error(transparent)]
    Probe(probe::Error),
}

impl From<probe::Error> for HttpError {
    fn from(error: probe::Error) -> Self {
        match error {
            probe::Error::Request(error) => Self::Connection(error),
            other => Self::Probe(other),
        }
    }
}

impl HttpError {
    /// Whether the server's certificate was issued by an untrusted CA.
    pub fn is_unknown_ca(&self) -> bool {
        certificate_error(self).is_some_and(is_untrusted)
    }

    /// Whether the request timed out, perhaps during its DNS lookup.
    pub fn is_timeout(&self) -> bool {
        match self {
            Self::Request(error) => error.is_timeout(),
            Self::Connection(connector::Error::Timeout | connector::Error::ConnectTimeout) => true,
            _ => false,
        }
    }

    /// Whether a [`Connector`] failed before the end of the TLS handshake, so that nothing was sent.
    pub fn was_not_sent(&self) -> bool {
        match self {
            Self::Connection(connector::Error::Proxy) => true,
            Self::Connection(error) => error.was_not_sent(),
            _ => false,
        }
    }

    /// Whether an immediate retry may succeed: the server is restarting, or closed the connection
    /// before responding. Timeouts and TLS errors would recur.
    pub fn is_transient(&self) -> bool {
        let is_io_failure = |error: &io::Error| CONNECTION_FAILURES.contains(&error.kind());
        let is_closed = |error: &hyper::Error| {
            error.is_incomplete_message() || error.is_canceled() || error.is_closed()
        };
        causes(self).any(|cause| {
            cause.downcast_ref().is_some_and(is_io_failure)
                || cause.downcast_ref().is_some_and(is_closed)
        })
    }
}

/// Describes the innermost error. Unlike reqwest's own message, it names the cause and never
/// contains the URL's query.
fn describe_error(error: &(dyn Error + 'static)) -> String {
    use CertificateError::{ExpiredContext, NotValidForNameContext, NotValidYetContext};

    if error.downcast_ref().is_some_and(reqwest::Error::is_timeout) {
        return "the request timed out".into();
    }

    let validity_error = |preposition: &str, limit: &UnixTime, now: &UnixTime| {
        format!(
            "its certificate is valid {preposition} {}; this machine's clock says {}, so check \
             that the clock is correct",
            format_utc(limit),
            format_utc(now)
        )
    };

    match certificate_error(error) {
        Some(ExpiredContext { time, not_after }) => validity_error("until", not_after, time),
        Some(NotValidYetContext { time, not_before }) => validity_error("from", not_before, time),
        Some(NotValidForNameContext {
            expected,
            presented,
        }) => {
            // Each name has the form `DnsName("gatepass.example.com")`.
            let names = presented
                .iter()
                .filter_map(|name| name.split(['(', ')', '"']).rfind(|part| !part.is_empty()));
            let names: Vec<_> = names.collect();
            format!(
                "its certificate is not for {}, but for {}",
                expected.to_str(),
                names.join(", ")
            )
        }
        Some(error) if is_untrusted(error) => {
            "its certificate is from a CA that this machine does not trust".into()
        }
        _ => root_cause(error).to_string(),
    }
}

fn format_utc(time: &UnixTime) -> String {
    let time = i64::try_from(time.as_secs())
        .ok()
        .and_then(|seconds| OffsetDateTime::from_unix_timestamp(seconds).ok());
    let format = format_description!("[year]-[month]-[day] [hour]:[minute] UTC");
    time.and_then(|time| time.format(format).ok())
        .unwrap_or_default()
}

fn certificate_error<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a CertificateError> {
    match root_cause(error).downcast_ref()? {
        rustls::Error::InvalidCertificate(error) => Some(error),
        _ => None,
    }
}

/// Whether the error means that the certificate's CA is not trusted.
fn is_untrusted(error: &CertificateError) -> bool {
    match error {
        // If the server's CA was replaced by one with the same name, verification fails with
        // `BadSignature`.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => true,
        // A self-signed certificate that is not pinned. rustls has no variant for this.
        CertificateError::Other(reason) if reason.to_string() == "CaUsedAsEndEntity" => true,
        // macOS rejects a private CA's certificates for several reasons, such as a long lifetime,
        // and reports numeric codes. Treat every code as an untrusted CA, except the two that mean
        // that the certificate is expired or not yet valid.
        CertificateError::Other(reason) if cfg!(target_os = "macos") => {
            let reason = reason.to_string();
            !reason.ends_with("-67818") && !reason.ends_with("-67819")
        }
        _ => false,
    }
}

/// Builds a client that trusts these CAs. See [`crate::config::settings::Settings::trust`].
pub fn client(trust: Trust<'_>) -> Result<Client, HttpError> {
    build(base_builder(), trust)
}

/// Like [`client`], with another limit for a complete response. The limit for connecting stays.
pub(crate) fn client_with_timeout(
    trust: Trust<'_>,
    timeout: Duration,
) -> Result<Client, HttpError> {
    build(base_builder().timeout(timeout), trust)
}

fn build(builder: ClientBuilder, trust: Trust<'_>) -> Result<Client, HttpError> {
    Ok(builder
        .tls_backend_preconfigured(tls_config(trust)?)
        .build()?)
}

/// Builds a client for one server. It presents `identity`: a certificate chain and its key as PEM.
pub fn connector(
    url: &str,
    route: Option<&Route>,
    trust: Trust<'_>,
    identity: Option<(&str, &str)>,
) -> Result<Connector, HttpError> {
    let mut tls = tls_config(trust)?;
    if let Some((chain, key)) = identity {
        let chain = CertificateDer::pem_slice_iter(chain.as_bytes()).collect::<Result<_, _>>();
        let chain = chain.map_err(|_| HttpError::Identity)?;
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| HttpError::Identity)?;
        let key = tls.crypto_provider().key_provider.load_private_key(key);
        let identity = CertifiedKey::new(chain, key.map_err(|_| HttpError::Identity)?);
        // rustls cannot parse a fleet's break-glass certificate, because of its critical extension.
        // The server verifies it.
        if !matches!(
            identity.keys_match(),
            Ok(()) | Err(rustls::Error::InvalidCertificate(_))
        ) {
            return Err(HttpError::Identity);
        }
        tls.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(identity));
        // Disable TLS session resumption, because the session cache may be shared with clients that
        // have another identity.
        tls.resumption = Resumption::disabled();
    }

    let mut connector = Connector::new(url, route, tls, USER_AGENT)?;
    connector
        .headers
        .insert(ACCEPT, HeaderValue::from_static("application/json"));
    Ok(connector)
}

/// Builds a client that passes each request for a client certificate to `resolver`.
pub fn connector_with_resolver(
    url: &str,
    route: Option<&Route>,
    trust: Trust<'_>,
    resolver: Arc<dyn ResolvesClientCert>,
) -> Result<Connector, HttpError> {
    let mut tls = tls_config(trust)?;
    tls.client_auth_cert_resolver = resolver;
    // A server does not request a certificate when it resumes a TLS session.
    tls.resumption = Resumption::disabled();
    Ok(Connector::new(url, route, tls, USER_AGENT)?)
}

/// Builds the TLS configuration. The system's CAs are cached, because loading them takes longer
/// than a request, and a command for a fleet of clusters creates hundreds of clients.
fn tls_config(trust: Trust<'_>) -> Result<ClientConfig, HttpError> {
    /// Configurations that trust the system's CAs, keyed by the additional proxy CA.
    static WITH_SYSTEM_CAS: Mutex<BTreeMap<Option<String>, ClientConfig>> =
        Mutex::new(BTreeMap::new());

    if trust.ca.is_some() {
        return Ok(trust.client_config()?);
    }

    let mut cache = WITH_SYSTEM_CAS
        .lock()
        .unwrap_or_else(PoisonError::into_inner);
    let key = trust.proxy_ca.map(str::to_owned);
    if let Some(config) = cache.get(&key) {
        return Ok(config.clone());
    }

    let config = trust.client_config().map_err(|error| match error {
        tls::Error::System(_) => HttpError::NoSystemCas(error),
        error => error.into(),
    })?;
    Ok(cache.entry(key).or_insert(config).clone())
}

/// Builds a probe that diagnoses the network path to an issuer's gateway.
pub fn probe(issuer: &str, route: Option<&Route>, trust: Trust<'_>) -> Result<Probe, HttpError> {
    Ok(Probe::new(issuer, route, trust, USER_AGENT)?)
}

/// Fetches a URL without verifying the server's certificate. Never trust the response: a network
/// attacker may have forged it.
pub async fn get_unverified(url: &str) -> Result<Vec<u8>, HttpError> {
    let client = base_builder()
        .tls_backend_preconfigured(tls::unverified_client_config())
        .build()?;
    read(execute(client.get(url)).await?).await
}

/// Like [`get_unverified`], but builds a client that can take a route.
pub fn unverified_connector(url: &str, route: Option<&Route>) -> Result<Connector, HttpError> {
    let tls = tls::unverified_client_config();
    Ok(Connector::new(url, route, tls, USER_AGENT)?)
}

fn base_builder() -> ClientBuilder {
    // Ignore the error: it only means that an earlier call has already installed this crypto
    // provider.
    let _ = tls::provider().install_default();
    Client::builder()
        .https_only(true)
        // Do not follow redirects, which could leak a token or an authorization code to a server
        // that is not pinned.
        .redirect(redirect::Policy::none())
        .proxy(Proxy::custom(proxy_from_environment))
        .connect_timeout(CONNECT_TIMEOUT)
        .timeout(REQUEST_TIMEOUT)
        .pool_idle_timeout(IDLE_TIMEOUT)
        .user_agent(USER_AGENT)
}

/// Sends a request, and names the server if it is slow to respond.
pub async fn execute(request: reqwest::RequestBuilder) -> reqwest::Result<Response> {
    let (client, request) = request.build_split();
    let request = request?;

    let server = request.url().origin().ascii_serialization();
    wait_for(&server, client.execute(request)).await
}

/// Reads a response body, failing if it exceeds the size limit.
pub async fn read(response: Response) -> Result<Vec<u8>, HttpError> {
    read_at_most(response, MAX_RESPONSE_BYTES).await
}

/// Like [`read`], with a custom size limit.
pub async fn read_at_most(mut response: Response, max_bytes: usize) -> Result<Vec<u8>, HttpError> {
    let server = response.url().origin().ascii_serialization();
    let mut body = Vec::new();
    while let Some(chunk) = wait_for(&server, response.chunk()).await? {
        if body.len() + chunk.len() > max_bytes {
            return Err(HttpError::TooLarge);
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

/// Sends one request to the identity provider. Response headers other than `Retry-After` are
/// dropped, so that JSON is accepted under any `Content-Type`.
pub async fn send(
    client: &Client,
    request: http::Request<Vec<u8>>,
) -> Result<http::Response<Vec<u8>>, HttpError> {
    let request = reqwest::Request::try_from(request)?;
    // Do not log the query, which may hold secrets.
    let method = request.method().clone();
    let host = request.url().authority().to_owned();
    let path = request.url().path().to_owned();
    let response = execute(reqwest::RequestBuilder::from_parts(client.clone(), request)).await?;
    tracing::debug!(%method, host, path, status = response.status().as_u16(), "received a response from the identity provider");
    let status = response.status();
    let retry_after = response.headers().get(RETRY_AFTER).cloned();
    let mut response = http::Response::new(read(response).await?);
    *response.status_mut() = status;
    if let Some(value) = retry_after {
        response.headers_mut().insert(RETRY_AFTER, value);
    }
    Ok(response)
}

#[cfg(test)]
mod tests {
    use std::iter;
    use std::net::{Shutdown, TcpListener};

    use reqwest::dns::{Name, Resolve, Resolving};

    use super::*;
    use crate::config::settings::IssuerUrl;
    use crate::issuer::IssuerError;
    use crate::testing::fake_issuer::{NO_RESPONSE, fake_server, fake_server_with_key};

    /// Returns the error of a GET request to a server that handles its first connection with
    /// `respond`.
    async fn request_error(
        respond: impl FnOnce(std::net::TcpStream) + Send + 'static,
    ) -> HttpError {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = std::thread::spawn(move || respond(listener.accept().unwrap().0));
        let url = format!("https://127.0.0.1:{port}");
        let client = connector(&url, None, Trust::only(None), None).unwrap();
        let error = client.get("/").await.unwrap_err().into();
        server.join().unwrap();
        error
    }

    #[tokio::test]
    async fn explains_wrong_host_or_untrusted_ca() {
        for (host, trusts_ca, expected) in [
            (
                "localhost",
                true,
                "its certificate is not for localhost, but for 127.0.0.1",
            ),
            (
                "127.0.0.1",
                false,
                "its certificate is from a CA that this machine does not trust",
            ),
        ] {
            let server = fake_server(vec![NO_RESPONSE]);
            let client = client(Trust::only(trusts_ca.then_some(&server.ca))).unwrap();
            let result = client
                .get(server.url.replace("127.0.0.1", host))
                .send()
                .await;
            assert_eq!(HttpError::from(result.unwrap_err()).to_string(), expected);
        }
    }

    #[tokio::test]
    async fn route_changes_the_address_but_not_the_verified_name() {
        let server = fake_server(vec![(200, "ok".into()), NO_RESPONSE]);
        let route = Route {
            server: server.url.parse().unwrap(),
            proxy: None,
        };
        let get = async |url| {
            let client = connector(url, Some(&route), Trust::only(Some(&server.ca)), None)?;
            Ok::<_, HttpError>(client.get("/").await?.status())
        };

        assert_eq!(get("https://127.0.0.1:1").await.unwrap(), 200);
        assert_eq!(
            get("https://localhost:1").await.unwrap_err().to_string(),
            "its certificate is not for localhost, but for 127.0.0.1"
        );
    }

    #[test]
    fn refuses_plain_http_and_unknown_kind_of_proxy() {
        let server = fake_server(Vec::new());
        let refusal = |url, proxy: &str| {
            let route = Route {
                server: server.url.parse().unwrap(),
                proxy: Some(proxy.into()),
            };
            connector(url, Some(&route), Trust::only(Some(&server.ca)), None).err()
        };

        assert!(refusal("https://localhost", "socks5://localhost").is_none());
        assert!(matches!(
            refusal("http://localhost", "socks5://localhost"),
            Some(HttpError::Connection(connector::Error::Url))
        ));
        assert!(matches!(
            refusal("https://localhost", "ftp://localhost"),
            Some(HttpError::Connection(connector::Error::Proxy))
        ));
    }

    /// A resolver that takes over five seconds, as the system's resolver does if its first name
    /// server never responds.
    struct SlowResolver;

    impl Resolve for SlowResolver {
        fn resolve(&self, _: Name) -> Resolving {
            Box::pin(async {
                tokio::time::pause();
                tokio::time::sleep(Duration::from_millis(5100)).await;
                tokio::time::resume();
                Ok(Box::new(iter::once("127.0.0.1:0".parse().unwrap())) as _)
            })
        }
    }

    #[test]
    fn hint_for_a_timeout_names_dns() {
        let hint = |error: connector::Error| {
            let url = IssuerUrl::parse("https://gatepass.example.com").unwrap();
            IssuerError::Unreachable(url, error.into()).hint().unwrap()
        };

        assert!(hint(connector::Error::ConnectTimeout).contains("DNS"));
        assert!(!hint(connector::Error::TooLarge).contains("DNS"));
    }

    #[tokio::test]
    async fn tolerates_slow_dns_lookup() {
        let server = fake_server(vec![NO_RESPONSE]);
        let client = build(
            base_builder().dns_resolver(SlowResolver),
            Trust::only(Some(&server.ca)),
        )
        .unwrap();
        let result = client
            .get(server.url.replace("127.0.0.1", "localhost"))
            .send()
            .await;
        // The request got as far as the server's certificate, which names only its IP address.
        let error = HttpError::from(result.unwrap_err()).to_string();
        assert!(
            error.starts_with("its certificate is not for localhost"),
            "{error}"
        );
    }

    #[tokio::test]
    async fn trusts_self_signed_certificate_only_if_pinned() {
        let (server, other) = (
            fake_server(vec![(200, "ok".into()), NO_RESPONSE]),
            fake_server(Vec::new()),
        );
        let get = |ca| {
            client(Trust::only(Some(ca)))
                .unwrap()
                .get(&server.url)
                .send()
        };
        assert_eq!(get(&server.ca).await.unwrap().status(), 200);
        let error = HttpError::from(get(&other.ca).await.unwrap_err());
        assert!(error.is_unknown_ca(), "{error}");
    }

    #[tokio::test]
    async fn trusts_proxy_ca_in_addition() {
        let [server, proxy, unrelated] =
            [2, 2, 1].map(|count| fake_server(vec![(200, "ok".into()); count]));
        let get = async |ca, url: &str| {
            let proxy_ca = Some(proxy.ca.as_str());
            let result = client(Trust { ca, proxy_ca })
                .unwrap()
                .get(url)
                .send()
                .await;
            result
                .map(drop)
                .map_err(|error| HttpError::from(error).is_unknown_ca())
        };
        let ca = Some(server.ca.as_str());
        assert_eq!(get(ca, &server.url).await, Ok(()));
        assert_eq!(get(ca, &proxy.url).await, Ok(()));
        assert_eq!(get(ca, &unrelated.url).await, Err(true));
        // Wine cannot create the chain engine that adds a CA to Windows's trust store.
        #[cfg(not(windows))]
        assert_eq!(get(None, &server.url).await, Err(true));
    }

    #[tokio::test]
    async fn hangup_is_transient_but_plain_http_is_not() {
        let closed = request_error(|stream| {
            // Read first: closing with unread bytes would cause a reset, which is tested
            // separately.
            io::Read::read(&mut &stream, &mut [0; 4096]).unwrap();
            stream.shutdown(Shutdown::Both).unwrap();
        });
        let closed = closed.await;
        assert!(closed.is_transient(), "{closed}");
        let reset = request_error(drop).await;
        assert!(reset.is_transient(), "{reset}");
        let plain = request_error(|stream| {
            io::Read::read(&mut &stream, &mut [0; 4096]).unwrap();
            io::Write::write_all(&mut &stream, b"HTTP/1.1 400 Bad Request\r\n\r\n").unwrap();
        });
        let plain = plain.await;
        assert!(!plain.is_transient(), "{plain}");
    }

    #[tokio::test]
    async fn reaches_ml_dsa_server_before_and_after_pinning() {
        for algorithm in [
            &rcgen::PKCS_ML_DSA_44,
            &rcgen::PKCS_ML_DSA_65,
            &rcgen::PKCS_ML_DSA_87,
        ] {
            let key = rcgen::KeyPair::generate_for(algorithm).unwrap();
            let server = fake_server_with_key(&key, vec![(200, 7.into()); 2]);
            assert_eq!(get_unverified(&server.url).await.unwrap(), b"7");

            let pinned = client(Trust::only(Some(&server.ca))).unwrap();
            assert_eq!(pinned.get(&server.url).send().await.unwrap().status(), 200);
        }
    }
}
