//! An HTTPS client for one server, which keeps apart the name that it verifies, the address that it
//! dials and the proxy. reqwest cannot, because it takes both name and address from the URL.

use std::time::Duration;
use std::{env, fmt};

use gatepass_api::proxy;
use gatepass_terminal::wait::wait_for;
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::body::Bytes;
use hyper::header::{HeaderMap, HeaderValue, USER_AGENT};
pub use hyper::http::request::Builder as RequestBuilder;
pub use hyper::{Request, Response};
use hyper::{Uri, http};
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::ClientConfig;
use serde::{Deserialize, Serialize};
use tokio::time::error::Elapsed;
use tokio::time::timeout;
use tower::{BoxError, ServiceExt as _};
use url::Url;

use crate::dialer::{Dialer, Proxy, Stream, dialer};
use crate::{CONNECT_TIMEOUT, causes, root_cause};

/// The default limit for a response body. Metadata and token responses are far smaller.
pub const MAX_RESPONSE_BYTES: usize = 1024 * 1024;
/// Timeout for a complete response.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// Idle connections are dropped early: the server may close one while the user logs in, and the
/// next request on it would fail.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(2);

/// The proxy or tunnel through which kubectl reaches a server.
///
/// It comes from an untrusted kubeconfig, so it affects neither the name nor the CA that verify the
/// server. No intermediary can therefore read the requests.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// `server` in the kubeconfig.
    pub server: Url,
    /// `proxy-url` in the kubeconfig.
    pub proxy: Option<String>,
}

/// Omits the proxy, whose URL may contain a password.
impl fmt::Debug for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Route")
            .field("server", &self.server.as_str())
            .finish_non_exhaustive()
    }
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the server's address is not a valid https URL")]
    Url,
    #[error("the proxy's address is not a valid http, https or socks5 URL")]
    Proxy,
    #[error("the request is invalid: {0}")]
    Request(#[from] http::Error),
    #[error("the request timed out")]
    Timeout,
    #[error("the request timed out")]
    ConnectTimeout,
    #[error("the response is too large")]
    TooLarge,
    #[error("{}", root_cause(&**.0))]
    Connect(#[source] BoxError),
    /// The connection failed after it was established.
    #[error("{}", root_cause(&**.0))]
    Exchange(#[source] BoxError),
}

impl Error {
    /// Whether the connection or its TLS handshake failed, so that the server received no request.
    pub fn was_not_sent(&self) -> bool {
        matches!(self, Self::Connect(_) | Self::ConnectTimeout)
    }
}

/// Follows no redirects, and limits the time and size of responses.
pub struct Connector {
    client: Client<Dialer<MaybeHttpsStream<Stream>>, Full<Bytes>>,
    /// The server's URL, without a trailing slash.
    base: String,
    /// Names the server to the user, without any password in its URL.
    origin: String,
    /// Headers for every request.
    pub headers: HeaderMap,
    pub max_response_bytes: usize,
}

impl Connector {
    /// SNI, the verified name and the `Host` header come from `url`, whatever the `route`.
    pub fn new(
        url: &str,
        route: Option<&Route>,
        tls: ClientConfig,
        user_agent: &'static str,
    ) -> Result<Self, Error> {
        let url = Url::parse(url).map_err(|_| Error::Url)?;
        if url.scheme() != "https" {
            return Err(Error::Url);
        }

        let server = route.map_or(&url, |route| &route.server);
        let address = address_of(server).ok_or(Error::Url)?;
        let proxy = route
            .and_then(|route| route.proxy.clone())
            .or_else(|| proxy_from_environment(server))
            .map(|proxy| Proxy::parse(&proxy).ok_or(Error::Proxy))
            .transpose()?;

        let mut tcp = HttpConnector::new();
        // This is divided among a host's addresses, so that a silent one leaves time for the next.
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let dialer =
            dialer(tcp, proxy, &tls, user_agent).map_request(move |_: Uri| address.clone());

        let connector = HttpsConnector::from((dialer, tls))
            .map_future(|connection| async { timeout(CONNECT_TIMEOUT, connection).await? });
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .build(Dialer::new(connector));

        Ok(Self {
            client,
            base: url.as_str().trim_end_matches('/').into(),
            origin: url.origin().ascii_serialization(),
            headers: HeaderMap::from_iter([(USER_AGENT, HeaderValue::from_static(user_agent))]),
            max_response_bytes: MAX_RESPONSE_BYTES,
        })
    }

    pub async fn get(&self, path: &str) -> Result<Response<Vec<u8>>, Error> {
        self.send(Request::get(path), &[]).await
    }

    /// Sends a request whose URI is a path below the server's URL.
    pub async fn send(
        &self,
        request: RequestBuilder,
        body: &[u8],
    ) -> Result<Response<Vec<u8>>, Error> {
        let mut request = request.body(Full::from(body.to_vec()))?;
        let path = request.uri().path_and_query().ok_or(Error::Url)?;
        let url = format!("{}{path}", self.base);
        *request.uri_mut() = url.parse().map_err(|_| Error::Url)?;
        request.headers_mut().extend(self.headers.clone());

        let exchange = wait_for(&self.origin, self.exchange(request));
        let response = timeout(REQUEST_TIMEOUT, exchange).await;
        response.map_err(|_| Error::Timeout)?
    }

    async fn exchange(&self, request: Request<Full<Bytes>>) -> Result<Response<Vec<u8>>, Error> {
        let (head, body) = match self.client.request(request).await {
            Ok(response) => response.into_parts(),
            Err(error) if causes(&error).any(|cause| cause.is::<Elapsed>()) => {
                return Err(Error::ConnectTimeout);
            }
            Err(error) if error.is_connect() => return Err(Error::Connect(error.into())),
            Err(error) => return Err(Error::Exchange(error.into())),
        };

        match Limited::new(body, self.max_response_bytes).collect().await {
            Ok(body) => Ok(Response::from_parts(head, body.to_bytes().into())),
            Err(error) if error.is::<LengthLimitError>() => Err(Error::TooLarge),
            Err(error) => Err(Error::Exchange(error)),
        }
    }
}

/// The proxy that kubectl would use for this URL. An unusable value, such as GNOME's
/// `all_proxy=socks://…`, is ignored, because it may be meant for other programs.
pub fn proxy_from_environment(url: &Url) -> Option<String> {
    #[expect(
        clippy::disallowed_methods,
        reason = "every HTTP client reads these variables"
    )]
    let variables = proxy::Proxy::new(|name| env::var(name).ok());
    let proxy = variables.to(url.host_str()?, url.port_or_known_default()?);
    proxy.filter(|proxy| Proxy::parse(proxy).is_some())
}

fn address_of(server: &Url) -> Option<Uri> {
    let (host, port) = (server.host_str()?, server.port_or_known_default()?);
    format!("https://{host}:{port}").parse().ok()
}

#[cfg(unix)]
#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::tls;

    #[test]
    fn builds_a_client_without_a_route() {
        let ca = rcgen::generate_simple_self_signed([]).unwrap().cert.pem();
        let tls = tls::client_config(&ca).unwrap();

        Connector::new("https://issuer.test", None, tls, "test").unwrap();
    }

    /// Runs the test above in a child process, because the proxy comes from the environment.
    #[test]
    fn ignores_unusable_proxy_variables() {
        for (name, value) in [
            ("all_proxy", "socks://127.0.0.1:1080/"),
            ("HTTPS_PROXY", "%PROXY%"),
            ("HTTPS_PROXY", "http://:"),
            ("https_proxy", "http://proxy.test:port"),
            ("https_proxy", " "),
        ] {
            let mut child = Command::new(env::current_exe().unwrap());
            child.arg("builds_a_client_without_a_route");
            let output = child.env_clear().env(name, value).output().unwrap();

            let stdout = String::from_utf8(output.stdout).unwrap();
            assert!(stdout.contains("ok. 1 passed"), "{value}: {stdout}");
        }
    }
}
