//! Verifies a certificate that the issuer has generated against the CA that signed it. A CA that an
//! operator supplies may load and sign, although no client accepts the result.

use gatepass_core::timestamp::Timestamp;
use gatepass_http::tls;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tower::BoxError;
use x509_parser::prelude::{X509Certificate, X509Version, parse_x509_certificate};

/// Why clients reject the certificates that the issuer signs with a CA.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CaDefect {
    #[error(
        "the CA's subject ({0}) repeats an attribute, which the issuer cannot copy into a \
         certificate"
    )]
    Subject(String),
    #[error(
        "the CA's name constraints do not allow all of the certificate's names, or include a \
         directory name, which the plugin does not support"
    )]
    NameConstraints,
    #[error(
        "the CA's certificate needs CA:TRUE and no unknown critical extension, and any key usage \
         extensions must allow keyCertSign and serverAuth"
    )]
    Usage,
    #[error("{0}")]
    Other(BoxError),
}

/// Verifies `certificate` for the server `host`. The first certificate in `cas` has signed it. Both
/// are PEM.
pub(crate) fn verify_generated(
    certificate: &str,
    cas: &str,
    host: &str,
    now: Timestamp,
) -> Result<(), CaDefect> {
    let leaf_der = CertificateDer::from_pem_slice(certificate.as_bytes()).map_err(other)?;
    let ca_der = CertificateDer::from_pem_slice(cas.as_bytes()).map_err(other)?;
    let (_, leaf) = parse_x509_certificate(&leaf_der).map_err(other)?;
    let (_, ca) = parse_x509_certificate(&ca_der).map_err(other)?;

    // rcgen keeps only one attribute of each type.
    if leaf.issuer().as_raw() != ca.subject().as_raw() {
        return Err(CaDefect::Subject(ca.subject().to_string()));
    }

    let verifier = tls::verifier(vec![ca_der.clone()]).map_err(other)?;
    let name = ServerName::try_from(host).map_err(other)?;
    let time = UnixTime::since_unix_epoch(now.since(Timestamp::from_unix(0)));
    let has_name_constraints = matches!(ca.name_constraints(), Ok(Some(_)));

    match verifier.verify_server_cert(&leaf_der, &[], &name, &[], time) {
        Ok(_) if may_sign_for_servers(&ca) => Ok(()),
        Ok(_) => Err(CaDefect::Usage),
        Err(_) if has_name_constraints => Err(CaDefect::NameConstraints),
        Err(error) => Err(other(error)),
    }
}

/// rustls ignores these extensions in a CA that it trusts, but kubectl does not.
fn may_sign_for_servers(ca: &X509Certificate<'_>) -> bool {
    // A version 1 certificate has no extensions.
    let is_ca = ca.is_ca() || ca.version() == X509Version::V1;
    let key_usage = ca.key_usage().ok().flatten();
    let extended_usage = ca.extended_key_usage().ok().flatten();
    let has_unknown_critical = ca
        .iter_extensions()
        .any(|extension| extension.critical && extension.parsed_extension().unsupported());

    is_ca
        && !has_unknown_critical
        && key_usage.is_none_or(|usage| usage.value.key_cert_sign())
        && extended_usage.is_none_or(|usage| usage.value.server_auth || usage.value.any)
}

fn other(error: impl Into<BoxError>) -> CaDefect {
    CaDefect::Other(error.into())
}
