//! Verifies a certificate that the issuer has generated against the CA that signed it. A CA that an
//! operator supplies may load and sign, although no client accepts the result.

use gatepass_core::timestamp::Timestamp;
use gatepass_http::tls;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tower::BoxError;
use x509_parser::prelude::{
    GeneralName, ParsedExtension, X509Certificate, X509Extension, X509Version,
    parse_x509_certificate,
};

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
        "the CA's certificate needs CA:TRUE, and any key usage extensions must allow keyCertSign \
         and serverAuth"
    )]
    Usage,
    #[error("the CA has the critical extension {0}, which Go programs such as kubectl reject")]
    CriticalExtension(String),
    #[error(
        "the CA's critical name constraints include a type of name, such as a UPN, that Go \
         programs such as kubectl reject"
    )]
    CriticalConstraint,
    #[error("the CA has a negative serial number, which Go programs such as kubectl reject")]
    NegativeSerial,
    #[error("{0}")]
    Other(BoxError),
}

impl CaDefect {
    pub(crate) fn is_ignored_by_plugin(&self) -> bool {
        matches!(
            self,
            Self::Usage
                | Self::CriticalExtension(_)
                | Self::CriticalConstraint
                | Self::NegativeSerial
        )
    }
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
        Ok(_) => check_rules_of_go(&ca),
        Err(_) if has_name_constraints => Err(CaDefect::NameConstraints),
        Err(error) => Err(other(error)),
    }
}

/// rustls ignores all of this in a CA that it trusts, but Go's `crypto/x509` does not.
fn check_rules_of_go(ca: &X509Certificate<'_>) -> Result<(), CaDefect> {
    if !may_sign_for_servers(ca) {
        return Err(CaDefect::Usage);
    }
    if ca.raw_serial().first().is_some_and(|byte| *byte >= 0x80) {
        return Err(CaDefect::NegativeSerial);
    }

    ca.iter_extensions()
        .filter(|extension| extension.critical)
        .try_for_each(check_critical_extension)
}

/// Follows `processExtensions` in Go's `crypto/x509`.
fn check_critical_extension(extension: &X509Extension<'_>) -> Result<(), CaDefect> {
    match extension.parsed_extension() {
        ParsedExtension::BasicConstraints(_)
        | ParsedExtension::CertificatePolicies(_)
        | ParsedExtension::CRLDistributionPoints(_)
        | ParsedExtension::ExtendedKeyUsage(_)
        | ParsedExtension::InhibitAnyPolicy(_)
        | ParsedExtension::KeyUsage(_)
        | ParsedExtension::PolicyConstraints(_)
        | ParsedExtension::PolicyMappings(_) => Ok(()),
        // Go may be able to parse it.
        ParsedExtension::ParseError { .. } => Ok(()),
        ParsedExtension::SubjectAlternativeName(names)
            if names.general_names.iter().any(is_known_to_go) =>
        {
            Ok(())
        }
        ParsedExtension::NameConstraints(constraints) => {
            let permitted = constraints.permitted_subtrees.iter().flatten();
            let excluded = constraints.excluded_subtrees.iter().flatten();
            let mut names = permitted.chain(excluded).map(|subtree| &subtree.base);
            let is_handled = names.all(is_known_to_go);
            is_handled.then_some(()).ok_or(CaDefect::CriticalConstraint)
        }
        _ => Err(CaDefect::CriticalExtension(extension.oid.to_id_string())),
    }
}

fn is_known_to_go(name: &GeneralName<'_>) -> bool {
    matches!(
        name,
        GeneralName::DNSName(_)
            | GeneralName::IPAddress(_)
            | GeneralName::RFC822Name(_)
            | GeneralName::URI(_)
    )
}

fn may_sign_for_servers(ca: &X509Certificate<'_>) -> bool {
    // A version 1 certificate has no extensions.
    let is_ca = ca.is_ca() || ca.version() == X509Version::V1;
    let key_usage = ca.key_usage().ok().flatten();
    let extended_usage = ca.extended_key_usage().ok().flatten();

    is_ca
        && key_usage.is_none_or(|usage| usage.value.key_cert_sign())
        && extended_usage.is_none_or(|usage| usage.value.server_auth || usage.value.any)
}

fn other(error: impl Into<BoxError>) -> CaDefect {
    CaDefect::Other(error.into())
}
