use std::sync::Arc;

use gatepass_algorithm::key_id;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, SubjectPublicKeyInfoDer, UnixTime};
use serde::Deserialize;
use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key,
};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::server::{
    NoServerSessionStorage, VerifierBuilderError, WebPkiClientVerifier,
};
use tokio_rustls::rustls::{
    self, CertificateError, DigitallySignedStruct, DistinguishedName, RootCertStore, ServerConfig,
    SignatureScheme,
};

/// The minimum TLS version that the listener accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum TlsVersion {
    /// Accept TLS 1.2 and 1.3.
    #[serde(rename = "1.2")]
    V1_2,
    /// Accept only TLS 1.3.
    #[default]
    #[serde(rename = "1.3")]
    V1_3,
}

/// Errors from building a listener's TLS configuration.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("invalid certificate: expected at least one PEM-encoded X.509 certificate")]
    Certificate,
    #[error("invalid key: expected a PEM-encoded private key")]
    Key,
    #[error("{0}")]
    Rustls(#[from] rustls::Error),
    #[error("invalid client CA: {0}")]
    ClientCa(#[from] VerifierBuilderError),
}

/// The CA that signs client certificates, for listeners that require one.
#[derive(Clone, Debug)]
pub struct ClientCa(Vec<CertificateDer<'static>>);

impl ClientCa {
    /// Parses all certificates in a PEM string.
    pub fn from_pem(pem: &str) -> Result<Self, TlsError> {
        let certificates: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes())
            .collect::<Result<_, _>>()
            .map_err(|_| TlsError::Certificate)?;
        if certificates.is_empty() {
            return Err(TlsError::Certificate);
        }
        Ok(Self(certificates))
    }

    /// Whether one of the CA certificates has this public key (SubjectPublicKeyInfo in DER).
    pub fn has_key(&self, spki: &[u8]) -> bool {
        self.0.iter().any(|certificate| {
            x509_parser::parse_x509_certificate(certificate)
                .is_ok_and(|(_, certificate)| certificate.public_key().raw == spki)
        })
    }
}

/// Returns the last common name in the subject of a DER-encoded certificate.
pub(super) fn common_name(certificate: &[u8]) -> Option<Arc<str>> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let name = certificate.subject().iter_common_name().last()?;
    Some(name.as_str().ok()?.into())
}

/// The client certificate. The handshake proved possession of its key. Nothing else about it is
/// verified.
pub struct ClientCertificate {
    pub der: Box<[u8]>,
    /// The [`key_id`] of its public key.
    pub key_id: String,
}

impl ClientCertificate {
    pub fn parse(der: &[u8]) -> Option<Self> {
        let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
        Some(Self {
            der: der.into(),
            key_id: key_id(&certificate.public_key().subject_public_key.data),
        })
    }
}

/// How a listener authenticates clients in the TLS handshake.
#[derive(Clone, Debug)]
pub enum ClientAuthMode {
    /// No client certificate is requested.
    Disabled,
    /// Every client must present a certificate that this CA has signed.
    SignedBy(ClientCa),
    /// Clients may present any certificate, or none. The handshake only proves possession of the
    /// key, and the gateway verifies the certificate later. An expired certificate must get a 401,
    /// because client-go does not rerun the plugin after a failed handshake.
    Any(AnyClientVerifier),
}

/// Accepts any client certificate, provided that the client proves possession of its key.
#[derive(Clone, Debug)]
pub struct AnyClientVerifier {
    /// The CA names that the server advertises in the handshake. A browser prompts for a
    /// certificate only if it has one from these CAs. `break-glass drill` reads the names to check
    /// that the issuer trusts its break-glass CA.
    ca_names: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl AnyClientVerifier {
    /// `ca_names` are the CAs' names in DER.
    pub fn new(ca_names: impl IntoIterator<Item = Vec<u8>>) -> Self {
        Self {
            ca_names: ca_names.into_iter().map(Into::into).collect(),
            algorithms: gatepass_http::tls::provider().signature_verification_algorithms,
        }
    }
}

impl ClientCertVerifier for AnyClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.ca_names
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        // rustls has no such function for a raw key in TLS 1.2, where one scheme stands for several
        // algorithms.
        let key = public_key(certificate)?;
        let key = webpki::RawPublicKeyEntity::try_from(&key)
            .map_err(|_| CertificateError::BadEncoding)?;
        let schemes = self.algorithms.mapping.iter();
        let mut algorithms = schemes
            .filter(|(scheme, _)| *scheme == signature.scheme)
            .flat_map(|(_, algorithms)| *algorithms);

        if algorithms.any(|algorithm| {
            key.verify_signature(*algorithm, message, signature.signature())
                .is_ok()
        }) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature_with_raw_key(
            message,
            &public_key(certificate)?,
            signature,
            &self.algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// The key of a client certificate, as [`ClientCertificate::parse`] reads it. rustls's own parser
/// rejects the critical extension of a fleet's break-glass certificate.
fn public_key(certificate: &[u8]) -> Result<SubjectPublicKeyInfoDer<'_>, CertificateError> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate)
        .map_err(|_| CertificateError::BadEncoding)?;
    Ok(certificate.tbs_certificate.subject_pki.raw.into())
}

/// Builds the TLS configuration of a listener.
pub fn server_config(
    certificate: &str,
    key: &str,
    min_version: TlsVersion,
    client_auth: ClientAuthMode,
) -> Result<Arc<ServerConfig>, TlsError> {
    let chain = CertificateDer::pem_slice_iter(certificate.as_bytes())
        .collect::<Result<Vec<_>, _>>()
        .map_err(|_| TlsError::Certificate)?;
    if chain.is_empty() {
        return Err(TlsError::Certificate);
    }
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| TlsError::Key)?;

    let versions: &[&rustls::SupportedProtocolVersion] = match min_version {
        TlsVersion::V1_2 => &[&rustls::version::TLS13, &rustls::version::TLS12],
        TlsVersion::V1_3 => &[&rustls::version::TLS13],
    };
    let provider = Arc::new(gatepass_http::tls::provider());
    let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(versions)?;
    let mut protocols = vec![b"http/1.1".to_vec()];

    let builder = match client_auth {
        ClientAuthMode::Disabled => builder.with_no_client_auth(),
        ClientAuthMode::Any(verifier) => {
            protocols.insert(0, b"h2".to_vec());
            builder.with_client_cert_verifier(Arc::new(verifier))
        }
        ClientAuthMode::SignedBy(ClientCa(certificates)) => {
            let mut roots = RootCertStore::empty();
            for certificate in certificates {
                roots.add(certificate)?;
            }
            let verifier =
                WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build()?;
            builder.with_client_cert_verifier(verifier)
        }
    };

    let mut config = builder.with_single_cert(chain, key)?;
    config.alpn_protocols = protocols;
    // Disable session resumption, so that every connection proves possession of its key.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}
