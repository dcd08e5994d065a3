//! Signs the client certificates that the issuer has approved.
//!
//! The CA key is either in a file or in a service that does not export it. Each service implements
//! [`KeyService`] in its own module, which also defines its configuration section.

mod agent;
mod aws;
mod ca_certificate;
mod certificate;
mod key_service;
mod vault;

use std::fmt;
use std::sync::Arc;

pub use agent::Agent;
pub use aws::Aws;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{EcdsaKeyPair, KeyPair as _};
pub use ca_certificate::{CaCertificate, LoadError};
use data_encoding::BASE64URL_NOPAD;
use gatepass_algorithm::KeyAlgorithm;
use gatepass_core::flows::credential::CredentialIds;
use gatepass_core::flows::exchange::ApprovedCertificate;
use gatepass_core::refusal::Refusal;
use gatepass_core::timestamp::Timestamp;
use gatepass_enforcement::audit::Audited;
use key_service::verified_signature;
pub(crate) use key_service::{KeyMatch, KeyService, compare_key, create_ca};
pub use vault::Vault;

use super::private_key;

/// The CA that signs user certificates.
pub struct Signer {
    ca: CaCertificate,
    key: CaKey,
}

/// The location of the CA's key.
enum CaKey {
    File(EcdsaKeyPair),
    Service(Arc<dyn KeyService>),
}

impl Signer {
    pub fn from_pem(certificate: &str, key: &str, now: Timestamp) -> Result<Self, LoadError> {
        let ca = CaCertificate::from_pem(certificate, now)?;
        let key = parse_key_pair(key)?;

        // SubjectPublicKeyInfo ends with the public key's bytes.
        if !ca.public_key().ends_with(key.public_key().as_ref()) {
            return Err(LoadError::KeyMismatch);
        }

        let key = CaKey::File(key);
        Ok(Self { ca, key })
    }

    /// Creates a signer whose key is in an SSH agent or a key service.
    pub(crate) fn remote(ca: CaCertificate, service: Arc<dyn KeyService>) -> Self {
        let key = CaKey::Service(service);
        Self { ca, key }
    }

    /// The CA certificate. No issued certificate outlives it.
    pub fn ca(&self) -> &CaCertificate {
        &self.ca
    }

    /// The display name of the key service, or `None` if the key is in a file.
    pub(crate) fn service_name(&self) -> Option<&'static str> {
        match &self.key {
            CaKey::File(_) => None,
            CaKey::Service(service) => Some(service.name()),
        }
    }

    pub async fn sign(&self, approved: &ApprovedCertificate) -> Result<SignedCertificate, Refusal> {
        let draft = self.ca.draft(approved)?;
        let signature = self.sign_message(&draft.to_be_signed).await?;
        Ok(draft.finish(&signature)?)
    }

    /// Signs `message` with the CA's algorithm, and returns the signature in DER.
    pub(crate) async fn sign_message(&self, message: &[u8]) -> Result<Vec<u8>, Refusal> {
        match &self.key {
            CaKey::File(key) => match key.sign(&SystemRandom::new(), message) {
                Ok(signature) => Ok(signature.as_ref().to_vec()),
                Err(_) => Err(SignError(
                    "the ECDSA signing operation with the CA key failed".into(),
                )
                .into()),
            },
            CaKey::Service(service) => {
                verified_signature(&**service, self.ca.public_key(), message).await
            }
        }
    }
}

/// Omits the key.
impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Signer")
            .field("authority", &self.ca.name)
            .finish_non_exhaustive()
    }
}

fn parse_key_pair(pem: &str) -> Result<EcdsaKeyPair, LoadError> {
    let key = private_key::read(pem)?;

    // This reads both PKCS#8 and SEC 1.
    let parse_as = |algorithm: KeyAlgorithm| {
        EcdsaKeyPair::from_private_key_der(algorithm.der_signing(), key.secret_der()).ok()
    };
    KeyAlgorithm::ALL
        .into_iter()
        .find_map(parse_as)
        .ok_or(LoadError::Key)
}

/// An internal failure while signing a valid request.
#[derive(Debug, thiserror::Error)]
#[error("cannot sign a certificate: {0}")]
pub struct SignError(pub String);

impl From<SignError> for Refusal {
    fn from(error: SignError) -> Self {
        Self::Internal(error.to_string())
    }
}

/// A signed certificate. Reading it requires [`Audited`], so no certificate is released without an
/// audit record.
#[derive(Debug)]
pub struct SignedCertificate {
    chain: String,
    der: Vec<u8>,
    pub ids: CredentialIds,
    /// The serial number in lowercase hex.
    pub serial: String,
}

impl SignedCertificate {
    /// Encodes the leaf certificate as a gateway token. `Audited` proves that the audit record was
    /// written.
    pub fn to_token(&self, _audited: &Audited) -> String {
        BASE64URL_NOPAD.encode(&self.der)
    }

    /// The certificate and its intermediates in PEM. `Audited` proves that the audit record was
    /// written.
    pub fn into_chain(self, _audited: Audited) -> String {
        self.chain
    }
}

impl From<der::Error> for SignError {
    fn from(error: der::Error) -> Self {
        Self(error.to_string())
    }
}
