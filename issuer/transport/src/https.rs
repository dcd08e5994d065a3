//! The HTTPS client for identity providers, signers, webhooks and the `check` command. It enforces
//! timeouts and does not follow redirects.

use std::error::Error;
use std::iter::successors;
use std::time::Duration;

use gatepass_http::connector::{IDLE_TIMEOUT, proxy_from_environment};
pub use gatepass_http::root_cause;
use gatepass_http::{CONNECT_TIMEOUT, tls};

/// Timeout for a whole request, including a new connection.
const REQUEST_TIMEOUT: Duration = CONNECT_TIMEOUT.saturating_add(Duration::from_secs(5));
const SIGNER_IDLE_TIMEOUT: Duration = Duration::from_secs(90);
pub const USER_AGENT: &str = concat!("gatepass-issuer/", env!("CARGO_PKG_VERSION"));

#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The configured CA certificates are unusable.
    #[error(transparent)]
    CaBundle(#[from] tls::Error),
    #[error("failed to create the HTTPS client: {0}")]
    Client(#[from] reqwest::Error),
}

/// Returns a builder for a client that trusts the system's CAs.
pub fn client_builder() -> reqwest::ClientBuilder {
    reqwest::Client::builder()
        .proxy(reqwest::Proxy::custom(proxy_from_environment))
        .https_only(true)
        .redirect(reqwest::redirect::Policy::none())
        .connect_timeout(CONNECT_TIMEOUT)
        .timeout(REQUEST_TIMEOUT)
        .pool_max_idle_per_host(1)
        .pool_idle_timeout(IDLE_TIMEOUT)
        .user_agent(USER_AGENT)
}

/// Builds a client that trusts only the CAs in `ca_bundle` (PEM), or the system's CAs if that is
/// `None`.
pub fn client(ca_bundle: Option<&str>) -> Result<reqwest::Client, ClientError> {
    build(client_builder(), ca_bundle)
}

/// Like [`client`], but keeps an idle connection, so that certificates are still signed while DNS
/// fails. That connection may have died when it is reused, so the caller must retry.
pub fn signer_client(ca_bundle: Option<&str>) -> Result<reqwest::Client, ClientError> {
    let builder = client_builder().pool_idle_timeout(SIGNER_IDLE_TIMEOUT);
    build(builder, ca_bundle)
}

fn build(
    mut builder: reqwest::ClientBuilder,
    ca_bundle: Option<&str>,
) -> Result<reqwest::Client, ClientError> {
    if let Some(pem) = ca_bundle {
        builder = builder.tls_backend_preconfigured(tls::client_config(pem)?);
    }
    Ok(builder.build()?)
}

pub fn error_chain(error: &dyn Error) -> String {
    let chain = successors(Some(error), |&error| error.source());
    chain
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(": ")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::TcpListener;
    use tokio::time::timeout;
    use tokio_rustls::TlsAcceptor;

    use super::*;
    use crate::api_server::test_support::{acceptor_and_ca, hold_clock, pass, read_head};

    #[tokio::test(start_paused = true)]
    async fn signer_needs_no_new_connection_after_a_minute() {
        let _clock_guard = hold_clock();
        let (acceptor, ca) = acceptor_and_ca();
        let mut tls = acceptor.config().as_ref().clone();
        tls.alpn_protocols.clear();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            let (tcp, _) = listener.accept().await.unwrap();
            drop(listener);
            let mut stream = TlsAcceptor::from(Arc::new(tls)).accept(tcp).await.unwrap();
            for _ in 0..2 {
                read_head(&mut stream).await;
                let response = b"HTTP/1.1 204 No Content\r\n\r\n";
                stream.write_all(response).await.unwrap();
            }
        });
        let client = signer_client(Some(&ca)).unwrap();

        client.get(&url).send().await.unwrap();
        pass(0).await;
        pass(60).await;

        client.get(&url).send().await.unwrap();
    }

    #[tokio::test]
    async fn closes_an_idle_connection_before_a_server_would() {
        let _ = tls::provider().install_default();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let client = client_builder()
            .no_proxy()
            .https_only(false)
            .build()
            .unwrap();
        let response = tokio::spawn(client.get(url).send());

        let (mut stream, _) = listener.accept().await.unwrap();
        let (reader, mut writer) = stream.split();
        let mut lines = BufReader::new(reader).lines();
        while !lines.next_line().await.unwrap().unwrap().is_empty() {}
        writer
            .write_all(b"HTTP/1.1 204 No Content\r\n\r\n")
            .await
            .unwrap();
        assert_eq!(response.await.unwrap().unwrap().status(), 204);

        // Without a setting, the client would keep the connection for 90 seconds.
        let end = timeout(Duration::from_mins(1), lines.next_line()).await;
        assert!(matches!(end, Ok(Ok(None))), "{end:?}");
    }
}
