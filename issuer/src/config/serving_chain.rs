//! Whether clients can verify a serving certificate that the operator supplies.
//!
//! The issuer serves the certificate even if they cannot, because the previous one may be stolen.

use gatepass_core::timestamp::Timestamp;
use gatepass_http::tls;
use rustls::CertificateError::{NotValidForName, NotValidForNameContext};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use url::Url;

use super::expiry;
use super::file::Configuration;

#[derive(Debug, thiserror::Error)]
pub(crate) enum UntrustedChain {
    #[error("listen.tls.authority: clients cannot use this file, because {0}. Replace it")]
    UnusableAuthority(#[from] tls::Error),
    #[error(
        "listen.tls.certificate: clients that trust listen.tls.authority reject this certificate \
         ({0}). It must be signed by that CA, include its unexpired intermediates, and be valid \
         for the issuer's hostname. If the CA has changed, see \
         docs/rotating-keys-by-hand.md#serving-certificate"
    )]
    Rejected(#[from] rustls::Error),
    #[error(
        "listen.tls.certificate: the certificate of the CA that signed it expired at {}. Replace \
         that certificate in the chain, or remove it if clients trust that CA directly",
        .0.to_rfc3339()
    )]
    ExpiredIssuer(Timestamp),
}

/// `listen.tls.certificate`, and what clients verify it against.
#[derive(Clone, Debug)]
pub struct ServingChain {
    chain: Vec<CertificateDer<'static>>,
    authority: Option<Vec<CertificateDer<'static>>>,
    issuer_expiry: Option<Timestamp>,
    host: ServerName<'static>,
    is_behind_proxy: bool,
}

impl ServingChain {
    /// Returns `None` if the issuer generates its own certificate.
    pub(super) fn new(config: &Configuration) -> Option<Self> {
        let tls = &config.listen.tls;
        let pem = &tls.certificate.as_ref()?.text;
        let url = Url::parse(&config.cluster.url).ok()?;
        let host = url.host_str()?.trim_matches(['[', ']']);

        Some(Self {
            chain: decode(pem),
            authority: tls.authority.as_ref().map(|file| decode(&file.text)),
            issuer_expiry: expiry::of_direct_issuer(pem),
            host: host.to_owned().try_into().ok()?,
            is_behind_proxy: config.listen.terminating_proxy.is_some(),
        })
    }

    pub(crate) fn verify(&self, now: Timestamp) -> Result<(), UntrustedChain> {
        // Without `authority`, users' machines may trust CAs that this machine does not know.
        let Some(authority) = &self.authority else {
            return match self.issuer_expiry {
                Some(time) if time < now => Err(UntrustedChain::ExpiredIssuer(time)),
                _ => Ok(()),
            };
        };

        let verifier = tls::verifier(authority.clone())?;
        let (leaf, cas) = self
            .chain
            .split_first()
            .ok_or(rustls::Error::NoCertificatesPresented)?;
        let time = UnixTime::since_unix_epoch(now.since(Timestamp::from_unix(0)));

        match verifier.verify_server_cert(leaf, cas, &self.host, &[], time) {
            Ok(_) => Ok(()),
            // A proxy may expect an internal name. The verifier checks the name last.
            Err(error) if self.is_behind_proxy && is_name_mismatch(&error) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

fn decode(pem: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem.as_bytes())
        .map_while(Result::ok)
        .collect()
}

fn is_name_mismatch(error: &rustls::Error) -> bool {
    matches!(
        error,
        rustls::Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. })
    )
}
