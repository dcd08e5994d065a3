//! Records which CA signed a server's certificate. hyper does not report the certificate of a
//! connection through a proxy.

use std::sync::{Arc, OnceLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, Error, SignatureScheme};
use x509_parser::parse_x509_certificate;

/// A verifier that records the name of the issuing CA, and delegates all verification to `inner`.
#[derive(Debug)]
pub(super) struct SignerRecorder {
    inner: Arc<dyn ServerCertVerifier>,
    name: OnceLock<String>,
}

impl SignerRecorder {
    pub(super) fn new(inner: Arc<dyn ServerCertVerifier>) -> Self {
        let name = OnceLock::new();
        Self { inner, name }
    }

    /// The issuer name in the server certificate of the earliest handshake, whether or not that
    /// certificate was accepted.
    pub(super) fn name(&self) -> String {
        self.name
            .get()
            .map_or("an unnamed CA", String::as_str)
            .to_owned()
    }
}

fn issuer_name(der: &[u8]) -> Option<String> {
    let (_, certificate) = parse_x509_certificate(der).ok()?;
    let name = certificate
        .issuer()
        .iter_common_name()
        .last()?
        .as_str()
        .ok()?;
    // RFC 5280 limits a common name to 64 characters, but an attacker's certificate may exceed that
    // limit.
    Some(name.chars().take(64).collect())
}

impl ServerCertVerifier for SignerRecorder {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(name) = issuer_name(end_entity) {
            self.name.get_or_init(|| name);
        }
        self.inner
            .verify_server_cert(end_entity, intermediates, server, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}
