//! The CA for pod certificates, and their certificate profile.

use gatepass_algorithm::KeyAlgorithm;
use gatepass_core::timestamp::Timestamp;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    CertificateParams, Issuer, KeyPair, KeyUsagePurpose, PublicKeyData as _, SanType,
    SubjectPublicKeyInfo,
};
use url::Url;

use crate::ca::signer::{CaCertificate, LoadError, Signer};
use crate::ca::verify::{CaDefect, verify_generated};
use crate::ca::{pki, private_key};

#[derive(Debug, thiserror::Error)]
pub(crate) enum PodCaError {
    #[error(transparent)]
    Load(#[from] LoadError),
    #[error(
        "this CA also signs user certificates, so pods could authenticate as users: use a separate \
         CA"
    )]
    SameAsUserCa,
    #[error(transparent)]
    Certificate(#[from] rcgen::Error),
    #[error(transparent)]
    Url(#[from] url::ParseError),
}

#[derive(Debug)]
pub(crate) struct PodCa {
    /// The PEM trust bundle for pods: this CA and, during a rotation, the other CAs.
    pub(super) bundle: String,
    issuer: Issuer<'static, KeyPair>,
    trust_domain: String,
}

impl PodCa {
    /// `url` is the issuer's URL, whose host becomes the trust domain. Fails if `key` is also the
    /// key of `user_ca`.
    pub(crate) fn new(
        certificates: &str,
        key: &str,
        url: &str,
        user_ca: &CaCertificate,
        now: Timestamp,
    ) -> Result<Self, PodCaError> {
        let signer = Signer::from_pem(certificates, key, now)?;
        if signer.ca().public_key() == user_ca.public_key() {
            return Err(PodCaError::SameAsUserCa);
        }

        let key = private_key::read_key_pair(key).map_err(LoadError::from)?;
        Ok(Self {
            bundle: certificates.to_owned(),
            issuer: Issuer::from_ca_cert_pem(certificates, key)?,
            trust_domain: Url::parse(url)?
                .host_str()
                .unwrap_or_default()
                .replace(['[', ']', ':'], "-"),
        })
    }

    /// Signs a certificate for a key that is then discarded, and verifies it as a pod would.
    pub(crate) fn verify_sample(&self, now: Timestamp) -> Result<(), CaDefect> {
        let validity = (now, now + super::LIFETIME);
        let sample = KeyPair::generate_for(pki::rcgen_algorithm(KeyAlgorithm::DEFAULT))
            .and_then(|key| {
                self.sign(
                    "default",
                    "default",
                    &key.subject_public_key_info(),
                    validity,
                )
            })
            .map_err(|error| CaDefect::Other(error.into()))?;

        verify_generated(&sample, &self.bundle, "default.default.svc", now)
    }

    /// Signs a certificate for a service account and returns it as PEM. `key` is a
    /// SubjectPublicKeyInfo in DER.
    pub(super) fn sign(
        &self,
        namespace: &str,
        service_account: &str,
        key: &[u8],
        validity: (Timestamp, Timestamp),
    ) -> Result<String, rcgen::Error> {
        let mut params = CertificateParams::new([format!("{service_account}.{namespace}.svc")])?;
        let spiffe_id = format!(
            "spiffe://{}/ns/{namespace}/sa/{service_account}",
            self.trust_domain
        );
        params
            .subject_alt_names
            .push(SanType::URI(spiffe_id.try_into()?));

        // nginx identifies clients only by subject. The slash stops legacy clients from treating
        // the common name as a hostname.
        pki::set_name_and_validity(
            &mut params,
            &format!("{namespace}/{service_account}"),
            validity,
        )?;

        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ServerAuth, ClientAuth];
        params.use_authority_key_identifier_extension = true;

        Ok(params
            .signed_by(&SubjectPublicKeyInfo::from_der(key)?, &self.issuer)?
            .pem())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_user_ca_as_pod_ca() {
        const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);
        let ca = pki::generate_ca(KeyAlgorithm::DEFAULT, "users", &[], NOW).unwrap();
        let user_ca = CaCertificate::from_pem(&ca.pem(), NOW).unwrap();
        let result = PodCa::new(
            &ca.pem(),
            &ca.key().serialize_pem(),
            "https://example.com",
            &user_ca,
            NOW,
        );
        assert!(matches!(result, Err(PodCaError::SameAsUserCa)));
    }
}
