//! Detects how the proxies between a client and the gateway modify or block requests, for `doctor`
//! and `check --online`.
//!
//! The probe imitates kubectl by sending a client certificate, a large token and protocol upgrades
//! to [`gatepass_api::gateway::probe::PATH`]. The certificate is self-signed and the token is
//! padding, so no credential is exposed.

mod problem;
mod signer;

use std::sync::Arc;

use gatepass_api::gateway::probe::{CLIENT_NAME, PATH, Received};
use hyper::StatusCode;
use hyper::header::{AUTHORIZATION, CONNECTION, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION, UPGRADE};
pub use problem::{Problem, estimate_groups, estimate_token_bytes};
use rcgen::{CertificateParams, DnType, KeyPair};
use rustls::ClientConfig;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use signer::SignerRecorder;

use crate::connector::{self, Connector, Request, RequestBuilder, Response, Route};
use crate::tls::{self, Trust};

/// The precision, in bytes, with which a proxy's header size limit is measured. It is also the size
/// of the smallest test token, which every proxy is assumed to accept.
const PRECISION_BYTES: usize = 256;

/// Errors that prevent the probe from reaching a result.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{PATH} returned the unexpected status {0}")]
    Status(StatusCode),
    #[error("failed to create a client certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    #[error(transparent)]
    Ca(#[from] tls::Error),
    #[error(transparent)]
    Tls(#[from] rustls::Error),
    #[error(transparent)]
    Request(#[from] connector::Error),
}

#[derive(Debug)]
pub struct TerminatingProxy {
    /// The name of the CA that signed the proxy's certificate. It is not escaped.
    pub signer: String,
    /// Whether the issuer's configuration lists the proxy's address as a trusted proxy.
    pub is_trusted: bool,
    forwards_authorization: bool,
}

/// A client for one gateway's probe endpoint.
pub struct Probe {
    anonymous: Connector,
    with_certificate: Connector,
    signer: Arc<SignerRecorder>,
}

impl Probe {
    pub fn new(
        issuer: &str,
        route: Option<&Route>,
        trust: Trust<'_>,
        user_agent: &'static str,
    ) -> Result<Self, Error> {
        let signer = Arc::new(SignerRecorder::new(trust.verifier()?));
        let tls = tls::config_with_verifier(signer.clone());

        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let mut params = CertificateParams::default();
        params
            .distinguished_name
            .push(DnType::CommonName, CLIENT_NAME);
        let chain = vec![params.self_signed(&key)?.der().clone()];
        let key = PrivatePkcs8KeyDer::from(key.serialize_der());
        let identity = CertifiedKey::from_der(chain, key.into(), tls.crypto_provider())?;

        let mut with_certificate = tls.clone();
        with_certificate.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(identity));
        let client = |tls: ClientConfig| Connector::new(issuer, route, tls, user_agent);

        Ok(Self {
            anonymous: client(tls)?,
            with_certificate: client(with_certificate)?,
            signer,
        })
    }

    /// Connects and returns the unescaped name of the CA that signed the server's certificate, even
    /// if that CA is not trusted.
    pub async fn signer(&self) -> String {
        let _only_the_handshake_matters = self.anonymous.get(PATH).await;
        self.signer.name()
    }

    /// Returns the proxy that terminates TLS, or `None` if client certificates reach the gateway.
    pub async fn terminating_proxy(&self) -> Result<Option<TerminatingProxy>, Error> {
        let (request, sent_bytes) = with_token(PRECISION_BYTES);
        let response = self.anonymous.send(request, &[]).await?;
        let status = response.status();
        let received = parse_report(&response)?.ok_or(Error::Status(status))?;

        // The gateway accepts any certificate in the handshake, so a refusal comes from a proxy
        // that verifies client certificates.
        let forwards_certificate = match self.with_certificate.get(PATH).await {
            Ok(response) => {
                parse_report(&response)?.is_some_and(|report| report.client_certificate)
            }
            Err(error @ (connector::Error::Timeout | connector::Error::ConnectTimeout)) => {
                return Err(error.into());
            }
            Err(_) => false,
        };
        Ok((!forwards_certificate).then_some(TerminatingProxy {
            signer: self.signer.name(),
            is_trusted: received.trusted_proxy,
            forwards_authorization: received.authorization_bytes == sent_bytes,
        }))
    }

    /// Returns the approximate size of the largest token that reaches the gateway, or `None` if
    /// even a token of `max_bytes` reaches it. The size is 0 if the proxy removes or replaces the
    /// Authorization header.
    pub async fn token_limit(
        &self,
        proxy: &TerminatingProxy,
        max_bytes: usize,
    ) -> Result<Option<usize>, Error> {
        if !proxy.forwards_authorization {
            return Ok(Some(0));
        }
        if self.forwards_token(max_bytes).await? {
            return Ok(None);
        }
        let (mut largest_accepted, mut smallest_refused) = (PRECISION_BYTES, max_bytes);
        while smallest_refused > largest_accepted + PRECISION_BYTES {
            let size = largest_accepted.midpoint(smallest_refused);
            if self.forwards_token(size).await? {
                largest_accepted = size
            } else {
                smallest_refused = size
            }
        }
        Ok(Some(largest_accepted))
    }

    /// Checks the WebSocket and SPDY upgrades that `exec` and `port-forward` use. If WebSocket
    /// works, a lack of SPDY is not reported, because only old clients need SPDY and many proxies
    /// cannot forward it.
    pub async fn upgrade_problem(&self) -> Result<Option<Problem>, Error> {
        let upgrade = |protocol| {
            Request::get(PATH)
                .header(CONNECTION, "Upgrade")
                .header(UPGRADE, protocol)
        };

        // The example key of RFC 6455.
        let websocket = upgrade("websocket")
            .header(SEC_WEBSOCKET_KEY, "dGhlIHNhbXBsZSBub25jZQ==")
            .header(SEC_WEBSOCKET_VERSION, "13");
        if self.switches_protocols(websocket).await? {
            return Ok(None);
        }

        Ok(Some(
            if self.switches_protocols(upgrade("SPDY/3.1")).await? {
                Problem::WebSocketDropped
            } else {
                Problem::UpgradesDropped
            },
        ))
    }

    async fn forwards_token(&self, bytes: usize) -> Result<bool, Error> {
        let (request, sent_bytes) = with_token(bytes);
        let Some(response) = self.send(request).await? else {
            return Ok(false);
        };
        let received = parse_report(&response)?;
        Ok(received.is_some_and(|received| received.authorization_bytes == sent_bytes))
    }

    async fn switches_protocols(&self, request: RequestBuilder) -> Result<bool, Error> {
        match self.send(request).await? {
            Some(response) if response.status() == StatusCode::SWITCHING_PROTOCOLS => Ok(true),
            Some(response) => parse_report(&response).map(|_| false),
            None => Ok(false),
        }
    }

    /// Sends a request. Returns `None` if the connection was closed without a response, which is
    /// how some proxies refuse a request.
    async fn send(&self, request: RequestBuilder) -> Result<Option<Response<Vec<u8>>>, Error> {
        match self.anonymous.send(request, &[]).await {
            Ok(response) => Ok(Some(response)),
            Err(connector::Error::Exchange(_)) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

/// A request with a token of this size, and the length of its header's value.
fn with_token(bytes: usize) -> (RequestBuilder, usize) {
    let value = format!("Bearer {}", "x".repeat(bytes));
    let length = value.len();
    (Request::get(PATH).header(AUTHORIZATION, value), length)
}

/// Parses the gateway's report of what it received. Returns `None` if a proxy refused the request.
/// A response from an overloaded proxy, or the issuer's own 404, is an error, because it does not
/// show whether the request would be forwarded.
fn parse_report(response: &Response<Vec<u8>>) -> Result<Option<Received>, Error> {
    let status = response.status();
    let body = response.body();
    match status.as_u16() {
        429 | 503 | 504 => Err(Error::Status(status)),
        404 if serde_json::from_slice::<gatepass_api::Problem>(body).is_ok() => {
            Err(Error::Status(status))
        }
        _ => Ok(serde_json::from_slice(body).ok()),
    }
}
