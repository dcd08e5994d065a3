//! Server verification against configured certificates, with the rules of Go's `crypto/x509`.
//!
//! Like kubectl and the API server, this module accepts a server certificate that is itself among
//! the trusted certificates. rustls alone rejects such a certificate if it is marked as a CA, as
//! `openssl req -x509` does by default.

mod provider;
mod unverified;

use std::sync::Arc;
use std::time::Duration;

pub use provider::provider;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};
use rustls_platform_verifier::Verifier as SystemVerifier;
pub use unverified::unverified_client_config;
use x509_parser::parse_x509_certificate;
use x509_parser::time::ASN1Time;

/// The trusted certificates cannot be used. "It" in a message is the CA bundle, which the caller
/// must name.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("it contains no PEM certificate")]
    Empty,
    #[error("it is not valid PEM: {0}")]
    Pem(#[from] pem::Error),
    #[error("it contains an invalid certificate: {0}")]
    Certificate(#[from] rustls::Error),
    #[error("the system's CAs cannot be loaded: {0}")]
    System(rustls::Error),
}

/// The CAs that a client trusts, as PEM.
#[derive(Clone, Copy, Debug)]
pub struct Trust<'a> {
    /// The server's private CA. `None` means the system's CAs.
    pub ca: Option<&'a str>,
    /// The CA of a proxy that inspects TLS. It is trusted in addition to `ca`, because the proxy
    /// may not inspect every host or network.
    pub proxy_ca: Option<&'a str>,
}

impl<'a> Trust<'a> {
    /// Trusts only `ca`, or the system's CAs if `ca` is `None`. No proxy CA is trusted.
    pub fn only(ca: Option<&'a str>) -> Self {
        Self { ca, proxy_ca: None }
    }

    /// An HTTP/1.1 client configuration.
    pub fn client_config(self) -> Result<ClientConfig, Error> {
        self.verifier().map(config_with_verifier)
    }

    pub(crate) fn verifier(self) -> Result<Arc<dyn ServerCertVerifier>, Error> {
        let provider = Arc::new(provider());
        let parse_pem = |pem: &str| {
            CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>()
        };
        Ok(
            match (
                self.ca.map(parse_pem).transpose()?,
                self.proxy_ca.map(parse_pem).transpose()?,
            ) {
                (Some(server_cas), proxy_cas) => {
                    verifier([server_cas, proxy_cas.unwrap_or_default()].concat())?
                }
                (None, proxy_cas) => {
                    let system = match proxy_cas {
                        Some(proxy_cas) => {
                            SystemVerifier::new_with_extra_roots(proxy_cas, provider)
                        }
                        None => SystemVerifier::new(provider),
                    };
                    Arc::new(system.map_err(Error::System)?)
                }
            },
        )
    }
}

pub(crate) fn config_with_verifier(verifier: Arc<dyn ServerCertVerifier>) -> ClientConfig {
    let mut config = ClientConfig::builder_with_provider(Arc::new(provider()))
        .with_safe_default_protocol_versions()
        .expect("the provider supports the default versions")
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".into()];
    config
}

/// An HTTP/1.1 client configuration that trusts only the certificates in `pem`.
pub fn client_config(pem: &str) -> Result<ClientConfig, Error> {
    Trust::only(Some(pem)).client_config()
}

/// A verifier that accepts a server certificate if it chains to one of `trusted`, or is one of
/// them.
pub fn verifier(
    trusted: Vec<CertificateDer<'static>>,
) -> Result<Arc<dyn ServerCertVerifier>, Error> {
    let mut roots = RootCertStore::empty();
    for certificate in &trusted {
        roots.add(certificate.clone())?;
    }
    let webpki = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::new(provider()));
    // Without CRLs, this fails only if there are no roots.
    let webpki = webpki.build().map_err(|_| Error::Empty)?;
    Ok(Arc::new(Verifier { trusted, webpki }))
}

#[derive(Debug)]
struct Verifier {
    trusted: Vec<CertificateDer<'static>>,
    webpki: Arc<WebPkiServerVerifier>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if self.trusted.contains(end_entity) {
            return verify_pinned(end_entity, name, now);
        }
        self.webpki
            .verify_server_cert(end_entity, intermediates, name, ocsp, now)
    }

    // The handshake signature proves that the server holds the certificate's key, whether or not
    // the certificate is pinned.
    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.webpki
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.webpki
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}

/// Verifies a certificate that is itself trusted. Only chain validation is skipped: the validity
/// period, the extended key usage and the host name are still checked.
fn verify_pinned(
    der: &CertificateDer<'_>,
    name: &ServerName<'_>,
    time: UnixTime,
) -> Result<ServerCertVerified, rustls::Error> {
    let (_, certificate) =
        parse_x509_certificate(der).map_err(|_| CertificateError::BadEncoding)?;

    let validity = certificate.validity();
    let (not_before, not_after) = (
        unix_time(validity.not_before),
        unix_time(validity.not_after),
    );
    if time < not_before {
        return Err(CertificateError::NotValidYetContext { time, not_before }.into());
    }
    if time > not_after {
        return Err(CertificateError::ExpiredContext { time, not_after }.into());
    }

    let usage = certificate.extended_key_usage();
    let usage = usage.map_err(|_| CertificateError::BadEncoding)?;
    if usage.is_some_and(|usage| !usage.value.server_auth) {
        return Err(CertificateError::InvalidPurpose.into());
    }

    verify_server_name(&ParsedCertificate::try_from(der)?, name)?;
    Ok(ServerCertVerified::assertion())
}

/// Times before 1970 become the epoch.
fn unix_time(time: ASN1Time) -> UnixTime {
    let seconds = u64::try_from(time.timestamp()).unwrap_or(0);
    UnixTime::since_unix_epoch(Duration::from_secs(seconds))
}

#[cfg(test)]
mod tests;
