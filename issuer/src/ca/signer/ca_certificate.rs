use gatepass_algorithm::KeyAlgorithm;
use gatepass_core::flows::exchange::Validity;
use gatepass_core::timestamp::Timestamp;
use x509_cert::Certificate;
use x509_cert::der::asn1::OctetString;
use x509_cert::der::oid::db::rfc5280::{ANY_EXTENDED_KEY_USAGE, ID_KP_CLIENT_AUTH};
use x509_cert::der::pem::LineEnding;
use x509_cert::der::{Encode, EncodePem};
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, KeyUsage, SubjectKeyIdentifier};
use x509_cert::name::Name;

use super::certificate::key_id;
use crate::ca::pki;
use crate::ca::private_key::KeyError;

/// The certificate of the user CA, without its private key.
#[derive(Clone, Debug)]
pub struct CaCertificate {
    pub(super) name: Name,
    pub(super) algorithm: KeyAlgorithm,
    pub(super) key_id: OctetString,
    /// The PEM chain between a client certificate and the root that the API server trusts.
    pub(super) intermediates: String,
    validity: Validity,
    public_key: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoadError {
    #[error("the certificate is not a PEM-encoded X.509 certificate or chain")]
    Certificate,
    #[error("the certificate's key is not supported: use a CA with an ECDSA P-256 or P-384 key")]
    UnsupportedAlgorithm,
    #[error(transparent)]
    KeyFile(#[from] KeyError),
    #[error("the key is not a P-256 or P-384 private key in PEM (PKCS#8 or SEC 1)")]
    Key,
    #[error(
        "the key does not match the certificate: the key file must contain the first certificate's \
         key, and no other key"
    )]
    KeyMismatch,
    #[error(
        "the certificate cannot sign client certificates: it needs CA:TRUE, and any key usage \
         extensions must allow keyCertSign and clientAuth"
    )]
    NotACa,
    #[error("the certificate has expired or is not valid yet")]
    NotValidNow,
}

impl CaCertificate {
    /// Parses a PEM CA certificate, optionally followed by intermediates.
    pub fn from_pem(pem: &str, now: Timestamp) -> Result<Self, LoadError> {
        let chain =
            Certificate::load_pem_chain(pem.as_bytes()).map_err(|_| LoadError::Certificate)?;
        let ca = chain.first().ok_or(LoadError::Certificate)?;
        check_ca(ca)?;

        let tbs = ca.tbs_certificate();
        let validity = pki::validity(ca);
        if now < validity.not_before || now >= validity.not_after {
            return Err(LoadError::NotValidNow);
        }

        let key = tbs.subject_public_key_info();
        let algorithm = KeyAlgorithm::of_point(key.subject_public_key.raw_bytes())
            .ok_or(LoadError::UnsupportedAlgorithm)?;
        let key_id = match extension::<SubjectKeyIdentifier>(ca)? {
            Some(id) => id.0,
            None => key_id(key).map_err(|_| LoadError::Certificate)?,
        };

        let intermediates = chain
            .iter()
            // Omit the self-signed root, which the API server already has.
            .filter(|certificate| {
                certificate.tbs_certificate().issuer() != certificate.tbs_certificate().subject()
            })
            .map(|certificate| certificate.to_pem(LineEnding::LF))
            .collect::<Result<String, _>>()
            .map_err(|_| LoadError::Certificate)?;

        Ok(Self {
            name: tbs.subject().clone(),
            algorithm,
            key_id,
            intermediates,
            validity,
            public_key: key.to_der().map_err(|_| LoadError::Certificate)?,
        })
    }

    pub fn validity(&self) -> Validity {
        self.validity
    }

    /// The CA's SubjectPublicKeyInfo in DER.
    pub fn public_key(&self) -> &[u8] {
        &self.public_key
    }
}

fn extension<T>(certificate: &Certificate) -> Result<Option<T>, LoadError>
where
    T: for<'a> x509_cert::der::Decode<'a> + x509_cert::der::oid::AssociatedOid,
{
    match certificate.tbs_certificate().get_extension::<T>() {
        Ok(found) => Ok(found.map(|(_, value)| value)),
        Err(_) => Err(LoadError::Certificate),
    }
}

fn check_ca(certificate: &Certificate) -> Result<(), LoadError> {
    let is_ca = extension::<BasicConstraints>(certificate)?.is_some_and(|basic| basic.ca);
    let allows_cert_sign =
        extension::<KeyUsage>(certificate)?.is_none_or(|usage| usage.key_cert_sign());
    let allows_client_auth = extension::<ExtendedKeyUsage>(certificate)?.is_none_or(|usage| {
        usage.0.contains(&ID_KP_CLIENT_AUTH) || usage.0.contains(&ANY_EXTENDED_KEY_USAGE)
    });
    if is_ca && allows_cert_sign && allows_client_auth {
        Ok(())
    } else {
        Err(LoadError::NotACa)
    }
}
