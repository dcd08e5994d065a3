//! The kit: the file that identifies a cluster or fleet, its break-glass holders and their keys.

mod keys;
mod payload;

use std::fmt;
use std::ops::Range;

use data_encoding::HEXLOWER;
use frost_ed25519::keys::PublicKeyPackage;
use frost_ed25519::{Identifier, Signature};
pub use keys::{HolderKey, Keys, KitAlgorithm};
pub use payload::{Holder, Payload, Server, check_cluster, check_quorum};
use rustls_pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

use crate::armor::{self, ArmorError, Armored};
use crate::certificate::{self, Ca, signed};
use crate::issuers::Issuers;
use crate::name::{Escaped, Name};
use crate::words::{Words, sha256};

/// A valid kit, whose signatures or checksum were verified.
#[derive(Clone, Debug)]
pub struct Kit {
    file: KitFile,
    payload: Payload,
    server: Option<Server>,
    ca: Ca,
    certificate: Option<CertificateDer<'static>>,
}

/// The serialized form of a kit. An Ed25519 kit has both signatures, and a P-384 kit has the hash.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct KitFile {
    /// The [`Payload`] as JSON, exactly as it was signed or hashed.
    payload: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    signature: Option<Signature>,
    /// The signature of the CA certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    authority_signature: Option<Signature>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hash: Option<Hash>,
}

impl Armored for KitFile {
    const LABEL: &'static str = "GATEPASS KIT";
}

#[derive(Debug, thiserror::Error)]
pub enum KitError {
    #[error(transparent)]
    Armor(#[from] ArmorError),
    /// The payload cannot be parsed.
    #[error(
        "the kit is corrupted or comes from a different version of the plugin ({0}); use another \
         copy of the kit, update the plugin, or create a new kit with `init --rotate`"
    )]
    Content(Escaped),
    /// The payload fails validation.
    #[error("{0}")]
    Invalid(String),
    /// A signature does not verify against the quorum's key.
    #[error(
        "the kit's signature is invalid, so the file was modified after it was created; use \
         another copy, and find out who changed it"
    )]
    Signature,
    #[error(
        "the kit's checksum is wrong, so the file was modified after it was created; use another \
         copy, and find out who changed it"
    )]
    Checksum,
    #[error("failed to build the CA certificate from the kit: {0}")]
    Certificate(#[from] der::Error),
}

/// The value of [`Server::ca`] for a server with a publicly trusted certificate. It is an empty PEM
/// block, because the kit's signed format requires a block.
pub const SYSTEM_CAS: &str = "-----BEGIN CERTIFICATE-----\n-----END CERTIFICATE-----\n";

/// The CA that a [`Server::ca`] pins; `None` for the system's CAs.
pub fn pinned_ca(server_ca: &str) -> Option<&str> {
    (server_ca != SYSTEM_CAS).then_some(server_ca)
}

/// The first line of the encrypted part of a share file.
pub const AGE_HEADER: &str = "-----BEGIN AGE ENCRYPTED FILE-----";

impl Kit {
    /// Reads a kit, from its own file or from a share file, and verifies it.
    pub fn parse(text: &str) -> Result<Self, KitError> {
        match armor::read(text) {
            Err(ArmorError::Content { detail, .. }) => Err(KitError::Content(detail)),
            file => Self::verify(file?),
        }
    }

    /// Creates an Ed25519 kit. `sign` is called for the payload and for the CA certificate.
    pub fn sign(
        payload: &Payload,
        mut sign: impl FnMut(&[u8]) -> Result<Signature, frost_ed25519::Error>,
    ) -> Result<Self, KitError> {
        let Keys::Shared(keys) = &payload.keys else {
            return Err(KitError::Signature);
        };
        let (_, tbs) = shared_ca(payload, keys)?;
        let mut sign =
            |message: &[u8]| sign(message).map_err(|error| KitError::Invalid(error.to_string()));

        let mut file = KitFile::new(payload);
        file.signature = Some(sign(&file.message(payload.version))?);
        file.authority_signature = Some(sign(&tbs)?);
        Self::verify(file)
    }

    /// Creates a P-384 kit.
    pub fn with_checksum(payload: &Payload) -> Result<Self, KitError> {
        let mut file = KitFile::new(payload);
        file.hash = Some(file.compute_hash(payload.version));
        Self::verify(file)
    }

    fn verify(file: KitFile) -> Result<Self, KitError> {
        let payload: Payload = serde_json::from_str(&file.payload)
            // The error may quote the payload, which is untrusted.
            .map_err(|error| KitError::Content(Escaped::new(&error.to_string())))?;
        payload.check()?;

        let (ca, certificate) = match &payload.keys {
            Keys::Shared(keys) => {
                let (ca, certificate) = file.verify_signatures(&payload, keys)?;
                (ca, Some(certificate))
            }
            Keys::Individual { .. } => (file.verify_checksum(&payload)?, None),
        };

        Ok(Self {
            ca,
            certificate,
            server: payload.server()?,
            payload,
            file,
        })
    }

    pub fn file_contents(&self) -> String {
        let owner = if self.payload.fleet {
            "a fleet of Kubernetes clusters"
        } else {
            "a Kubernetes cluster"
        };
        format!(
            "The break-glass kit of {owner}. Share it only with those who need it. To verify it \
             and show its contents, run:\nkubectl gatepass break-glass verify THIS-FILE\n\n\
             {}",
            self.armored()
        )
    }

    /// The armored message, without the file's introduction.
    pub fn armored(&self) -> String {
        self.file.armor()
    }

    pub fn payload(&self) -> &Payload {
        &self.payload
    }

    /// `None` for a fleet kit.
    pub fn server(&self) -> Option<&Server> {
        self.server.as_ref()
    }

    /// The hash by which share files and requests refer to this kit.
    pub fn hash(&self) -> Hash {
        self.file.compute_hash(self.payload.version)
    }

    pub fn algorithm(&self) -> KitAlgorithm {
        self.payload.keys.algorithm()
    }

    /// The verification words that users compare to identify this kit.
    pub fn words(&self) -> Words<12> {
        Words::from_hash(&self.hash().0)
    }

    /// The number of holders that form a quorum.
    pub fn threshold(&self) -> usize {
        self.payload.keys.threshold()
    }

    /// The CA certificate. Only an Ed25519 kit has one.
    pub fn certificate(&self) -> Option<&CertificateDer<'static>> {
        self.certificate.as_ref()
    }

    /// The CA certificate (PEM), for the API server's client CA bundle.
    pub fn certificate_pem(&self) -> Option<String> {
        self.certificate().map(certificate::pem)
    }

    /// The SHA-256 of the CA certificate, or the hash of a kit that has none.
    pub fn fingerprint(&self) -> Hash {
        match self.certificate() {
            Some(certificate) => Hash(sha256(&[certificate])),
            None => self.hash(),
        }
    }

    /// No session outlasts this period.
    pub fn validity(&self) -> Range<OffsetDateTime> {
        self.ca.not_before..self.ca.not_after
    }

    /// The CA's subject (DER), as a server lists it among its accepted client CAs.
    pub fn ca_subject(&self) -> Vec<u8> {
        self.ca
            .subject_der()
            .expect("a valid cluster name can be encoded")
    }

    /// Eight hexadecimal digits that identify the CA. They are the suffix of its common name.
    pub fn ca_id(&self) -> String {
        self.ca.id()
    }

    /// The requests and certificates of a fleet kit must list issuers, and those of any other kit
    /// must not.
    pub(crate) fn allows(&self, issuers: &Issuers) -> bool {
        self.payload.fleet != issuers.is_empty()
    }

    pub(crate) fn ca(&self) -> &Ca {
        &self.ca
    }

    /// The FROST keys of an Ed25519 kit.
    pub fn shared_keys(&self) -> Option<&PublicKeyPackage> {
        match &self.payload.keys {
            Keys::Shared(keys) => Some(keys),
            Keys::Individual { .. } => None,
        }
    }

    /// The key of a P-384 kit's holder.
    pub fn holder_key(&self, name: &Name) -> Option<&HolderKey> {
        match &self.payload.keys {
            Keys::Shared(_) => None,
            Keys::Individual { holders, .. } => holders.get(self.position(name)?),
        }
    }

    /// A holder's index in the list of holders.
    pub fn position(&self, name: &Name) -> Option<usize> {
        let mut holders = self.payload.holders.iter();
        holders.position(|holder| holder.name == *name)
    }

    /// Looks up a holder's FROST identifier.
    pub fn identifier(&self, name: &Name) -> Option<Identifier> {
        identifier(self.position(name)?).ok()
    }

    /// The holders with their FROST identifiers.
    pub fn holders(&self) -> impl Iterator<Item = (Identifier, &Name)> {
        let numbered = self.payload.holders.iter().enumerate();
        numbered.filter_map(|(index, holder)| Some((identifier(index).ok()?, &holder.name)))
    }
}

impl KitFile {
    fn new(payload: &Payload) -> Self {
        Self {
            payload: serde_json::to_string(payload).expect("a kit serializes to JSON"),
            ..Self::default()
        }
    }

    /// The bytes that a kit's hash and signature cover. The prefix is a domain separator: the
    /// signature is not valid for a certificate or a drill.
    fn message(&self, version: u8) -> Vec<u8> {
        format!("gatepass/kit/v{version}\0{}", self.payload).into_bytes()
    }

    fn compute_hash(&self, version: u8) -> Hash {
        Hash(sha256(&[&self.message(version)]))
    }

    fn verify_checksum(&self, payload: &Payload) -> Result<Ca, KitError> {
        let hash = self.compute_hash(payload.version);
        if self.hash != Some(hash) {
            return Err(KitError::Checksum);
        }
        Ok(payload.ca(hash.0))
    }

    fn verify_signatures(
        &self,
        payload: &Payload,
        keys: &PublicKeyPackage,
    ) -> Result<(Ca, CertificateDer<'static>), KitError> {
        let verify = |message: &[u8], signature: Option<Signature>| {
            signature
                .filter(|signature| keys.verifying_key().verify(message, signature).is_ok())
                .ok_or(KitError::Signature)
        };
        verify(&self.message(payload.version), self.signature)?;

        let (ca, tbs) = shared_ca(payload, keys)?;
        let signature = verify(&tbs, self.authority_signature)?;
        Ok((ca, signed::assemble(&tbs, &signature_bytes(&signature))?))
    }
}

/// The CA of an Ed25519 kit, and the to-be-signed part of its certificate.
fn shared_ca(payload: &Payload, keys: &PublicKeyPackage) -> Result<(Ca, Vec<u8>), KitError> {
    let key = ca_key(keys)?;
    let ca = payload.ca(sha256(&[&key]));
    let tbs = signed::tbs_ca(&ca, &key)?;
    Ok((ca, tbs))
}

pub(crate) fn ca_key(keys: &PublicKeyPackage) -> Result<Vec<u8>, KitError> {
    let key = keys.verifying_key().serialize();
    key.map_err(|_| KitError::Invalid("the kit's CA key is invalid".into()))
}

/// Encodes an Ed25519 signature (RFC 8032, section 5.1.6).
pub fn signature_bytes(signature: &Signature) -> Vec<u8> {
    signature.serialize().expect("a valid signature serializes")
}

/// The FROST identifier of the holder at a zero-based index.
pub fn identifier(index: usize) -> Result<Identifier, frost_ed25519::Error> {
    let number = u16::try_from(index + 1).unwrap_or_default();
    Identifier::try_from(number)
}

/// The SHA-256 of a kit or a request, serialized as 64 lowercase hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Hash(pub [u8; 32]);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a hash must be 64 lowercase hexadecimal digits")]
pub struct HashError;

impl TryFrom<String> for Hash {
    type Error = HashError;

    fn try_from(text: String) -> Result<Self, HashError> {
        let bytes = HEXLOWER.decode(text.as_bytes());
        let hash = bytes.ok().and_then(|bytes| bytes.try_into().ok());
        hash.map(Self).ok_or(HashError)
    }
}

impl From<Hash> for String {
    fn from(hash: Hash) -> Self {
        hash.to_string()
    }
}

impl fmt::Display for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.0))
    }
}

impl fmt::Debug for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
