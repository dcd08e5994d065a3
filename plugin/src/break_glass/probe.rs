//! Probes an API server or a gateway without credentials, to read its time and the list of client CAs that it accepts.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use gatepass_break_glass::kit::pinned_ca;
use reqwest::{Response, header};
use rustls::{
    ClientConfig, SignatureScheme,
    client::{ResolvesClientCert, WantsClientCert},
    pki_types::{CertificateDer, PrivatePkcs8KeyDer, pem::PemObject as _},
    sign::CertifiedKey,
};
use rustls_platform_verifier::BuilderVerifierExt as _;
use serde_json::Value;
use time::OffsetDateTime;
use url::Url;

use super::session::EmergencySession;
use crate::{
    http::{self, HttpError},
    os::runtime::block_on,
    text::escape::Escaped,
};

/// The timeout of a request, including the DNS lookup.
const PROBE_TIMEOUT: Duration = gatepass_http::CONNECT_TIMEOUT;

/// Errors when probing a server.
#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    #[error("{:?} is not a valid https URL for an API server", Escaped(.0).to_string())]
    Url(String),
    #[error("{0} cannot be verified, because its configured CA cannot be used: {1}")]
    Ca(String, String),
    #[error("{url} cannot be reached: {source}")]
    Unreachable { url: String, source: HttpError },
    #[error("{url} did not respond in time")]
    Timeout { url: String },
}

impl ProbeError {
    /// Whether the server's certificate is from a CA other than the expected one.
    pub fn is_unexpected_ca(&self) -> bool {
        matches!(self, Self::Unreachable { source, .. } if source.is_unknown_ca())
    }
}

/// The result of a probe.
#[derive(Debug)]
pub struct ProbeResponse {
    /// Whether the response came from a gateway. It is false for an API server, and for an issuer in direct mode.
    pub is_gateway: bool,
    /// The `Date` header. TLS authenticates the server, but nothing checks that its time is correct.
    pub unverified_time: Option<OffsetDateTime>,
    /// The subjects (DER) of the accepted client CAs. `None` if the server requested no client certificate.
    client_cas: Option<Vec<Vec<u8>>>,
}

/// Whether a server accepts client certificates from a CA.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum CaTrust {
    /// The server lists the CA's subject. A different CA could have the same subject.
    Yes,
    /// The server lists only other CAs.
    No,
    /// The server lists no CAs. The string explains this to the user.
    Unknown(&'static str),
}

impl ProbeResponse {
    /// Whether the server accepts client certificates from the CA with this subject (DER).
    pub fn trusts(&self, subject: &[u8]) -> CaTrust {
        match &self.client_cas {
            None => CaTrust::Unknown(
                "it does not request client certificates, possibly because a load balancer in front of it terminates TLS",
            ),
            Some(subjects) if subjects.is_empty() => {
                CaTrust::Unknown("it does not list the client CAs that it accepts")
            }
            Some(subjects) if subjects.iter().any(|name| name == subject) => CaTrust::Yes,
            Some(_) => CaTrust::No,
        }
    }
}

/// Requests `<server>/version` without a credential, trusting only `ca` (PEM), or the system's CAs if `ca` is `None`. Any HTTP status is
/// treated as a successful probe.
pub async fn probe(server: &str, ca: Option<&str>) -> Result<ProbeResponse, ProbeError> {
    probe_within(server, ca, PROBE_TIMEOUT).await
}

async fn probe_within(
    server: &str,
    ca: Option<&str>,
    timeout: Duration,
) -> Result<ProbeResponse, ProbeError> {
    let request_url = version_url(server).ok_or_else(|| ProbeError::Url(server.into()))?;
    let escaped_url = || Escaped(server).to_string();
    let recorder = Arc::new(ClientCaRecorder::default());
    let client = tls_builder(ca).and_then(|tls| http_client(tls.with_client_cert_resolver(recorder.clone())));
    let client = client.map_err(|problem| ProbeError::Ca(escaped_url(), Escaped(&problem).to_string()))?;
    let probe = async {
        let response = client.get(request_url).send().await?;
        let date = response.headers().get(header::DATE);
        let date = date.and_then(|date| httpdate::parse_http_date(date.to_str().ok()?).ok());
        Ok::<_, HttpError>(ProbeResponse {
            is_gateway: is_from_gateway(response).await,
            unverified_time: date.map(Into::into),
            client_cas: recorder
                .subjects
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .clone(),
        })
    };
    let result = tokio::time::timeout(timeout, probe).await;
    let result = result.map_err(|_| ProbeError::Timeout { url: escaped_url() })?;
    result.map_err(|source| ProbeError::Unreachable {
        url: escaped_url(),
        source,
    })
}

/// Every release of the gateway refuses an anonymous request with a `Status` whose message starts with `Gatepass: `.
async fn is_from_gateway(response: Response) -> bool {
    let body = http::read(response).await.unwrap_or_default();
    let status: Value = serde_json::from_slice(&body).unwrap_or_default();
    status["message"]
        .as_str()
        .is_some_and(|message| message.starts_with("Gatepass: "))
}

/// Makes one last request with the certificate when the session is closed, only to produce an audit event. An API server drops events that
/// it cannot deliver to the issuer's audit sink within about 80 s. Without this request, the issuer would have no record of a session that
/// was used only during a longer outage of the issuer.
pub fn trigger_audit_event(session: &EmergencySession, key: &str) {
    let sent = block_on(async {
        let url = version_url(&session.server)?;
        let pem_blocks = |text: &str| pem::parse_many(text).unwrap_or_default().into_iter();
        let chain = pem_blocks(&session.certificate).map(|block| CertificateDer::from(block.into_contents()));
        let key = PrivatePkcs8KeyDer::from(pem_blocks(key).next()?.into_contents());
        let tls = tls_builder(pinned_ca(&session.server_ca)).ok()?;
        let tls = tls.with_client_auth_cert(chain.collect(), key.into()).ok()?;
        let client = http_client(tls).ok()?;
        let response = tokio::time::timeout(PROBE_TIMEOUT, client.get(url).send()).await;
        response.ok()?.ok().map(drop)
    });
    if !matches!(sent, Ok(Some(()))) {
        tracing::info!(
            "failed to reach the server with the break-glass certificate, so the issuer may have no audit record of the emergency session"
        );
    }
}

fn version_url(server: &str) -> Option<Url> {
    let mut url = Url::parse(server).ok()?;
    let is_plain_https = url.scheme() == "https" && url.query().is_none() && url.fragment().is_none();
    let has_no_userinfo = url.username().is_empty() && url.password().is_none();
    // Behind a proxy, the API server's URL may have a path prefix.
    url.path_segments_mut().ok()?.pop_if_empty().push("version");
    (is_plain_https && has_no_userinfo).then_some(url)
}

/// A builder for a TLS configuration that trusts only `ca` (PEM), or the system's CAs.
fn tls_builder(ca: Option<&str>) -> Result<rustls::ConfigBuilder<ClientConfig, WantsClientCert>, String> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?;
    let Some(ca) = ca else {
        return builder
            .with_platform_verifier()
            .map_err(|error| error.to_string());
    };
    let trusted: Result<_, _> = CertificateDer::pem_slice_iter(ca.as_bytes()).collect();
    let verifier = trusted.map_err(Into::into).and_then(gatepass_http::tls::verifier);
    let verifier = verifier.map_err(|error| error.to_string())?;
    Ok(builder.dangerous().with_custom_certificate_verifier(verifier))
}

fn http_client(config: ClientConfig) -> Result<reqwest::Client, String> {
    reqwest::Client::builder()
        .tls_backend_preconfigured(config)
        .https_only(true)
        .redirect(reqwest::redirect::Policy::none())
        .user_agent(concat!("kubectl-gatepass/", env!("CARGO_PKG_VERSION")))
        .build()
        .map_err(|error| HttpError::from(error).to_string())
}

/// Records the CAs that the server lists, and presents no certificate.
#[derive(Debug, Default)]
struct ClientCaRecorder {
    subjects: Mutex<Option<Vec<Vec<u8>>>>,
}

impl ResolvesClientCert for ClientCaRecorder {
    fn resolve(&self, root_hint_subjects: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let subjects = root_hint_subjects.iter().map(|name| name.to_vec()).collect();
        *self.subjects.lock().unwrap_or_else(PoisonError::into_inner) = Some(subjects);
        None
    }

    /// Returns true although there is no certificate, so that rustls calls `resolve`.
    fn has_certs(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests;
