//! The public keys that verify the signatures of a kit's holders.

use std::collections::BTreeSet;
use std::fmt;

use data_encoding::BASE64;
use der::{Decode as _, Encode as _};
use frost_ed25519::keys::PublicKeyPackage;
use gatepass_algorithm::KeyAlgorithm;
use serde::{Deserialize, Serialize};
use x509_cert::spki::SubjectPublicKeyInfoOwned;

use super::{KitError, identifier};
use crate::certificate::{is_point_of, public_key_info};

/// How the holders of a kit sign.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KitAlgorithm {
    /// The holders share one key, and produce one signature together (FROST). An API server can
    /// verify it.
    Ed25519,
    /// Each holder has a key, and signs separately. Only a gateway can count the signatures.
    EcdsaP384,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, deny_unknown_fields, expecting = "invalid public keys")]
pub enum Keys {
    /// The public keys of the shares and of the CA, and the threshold.
    Shared(Box<PublicKeyPackage>),
    /// A key for each holder, in the order of the holders.
    Individual {
        threshold: u16,
        holders: Vec<HolderKey>,
    },
}

/// A holder's P-384 key, serialized as a SubjectPublicKeyInfo in base64. Each key has only one
/// representation, so a repeated key cannot be disguised.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct HolderKey(Vec<u8>);

impl KitAlgorithm {
    /// The version of the kit's format.
    pub(super) fn version(self) -> u8 {
        match self {
            Self::Ed25519 => 2,
            Self::EcdsaP384 => 3,
        }
    }

    /// The algorithm of the key that a requester must generate for a certificate.
    pub fn requester_key(self) -> KeyAlgorithm {
        match self {
            Self::Ed25519 => KeyAlgorithm::EcdsaP256,
            Self::EcdsaP384 => KeyAlgorithm::EcdsaP384,
        }
    }
}

impl fmt::Display for KitAlgorithm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ed25519 => f.write_str("Ed25519"),
            Self::EcdsaP384 => KeyAlgorithm::EcdsaP384.fmt(f),
        }
    }
}

impl Keys {
    pub(super) fn algorithm(&self) -> KitAlgorithm {
        match self {
            Self::Shared(_) => KitAlgorithm::Ed25519,
            Self::Individual { .. } => KitAlgorithm::EcdsaP384,
        }
    }

    pub(super) fn threshold(&self) -> usize {
        match self {
            Self::Shared(keys) => keys.min_signers().unwrap_or_default().into(),
            Self::Individual { threshold, .. } => (*threshold).into(),
        }
    }

    /// Requires exactly one key for each holder. A repeated key would count twice in a quorum.
    pub(super) fn check(&self, holder_count: usize) -> Result<(), KitError> {
        let has_key_for_each = match self {
            Self::Shared(keys) => {
                let ids: Result<BTreeSet<_>, _> = (0..holder_count).map(identifier).collect();
                ids.is_ok_and(|ids| ids.iter().eq(keys.verifying_shares().keys()))
            }
            Self::Individual { holders, .. } => {
                let are_distinct = BTreeSet::from_iter(holders).len() == holders.len();
                are_distinct && holders.len() == holder_count
            }
        };

        if !has_key_for_each {
            return Err(KitError::Invalid(
                "the kit does not have a key for each holder, or repeats a key".into(),
            ));
        }
        Ok(())
    }
}

impl HolderKey {
    /// Returns `None` unless `point` is an uncompressed point on P-384.
    pub fn from_point(point: &[u8]) -> Option<Self> {
        is_point_of(KeyAlgorithm::EcdsaP384, point).then(|| Self(point.to_vec()))
    }

    pub fn point(&self) -> &[u8] {
        &self.0
    }

    fn decode(text: &str) -> Option<Self> {
        let der = BASE64.decode(text.as_bytes()).ok()?;
        let info = SubjectPublicKeyInfoOwned::from_der(&der).ok()?;
        let key = Self::from_point(info.subject_public_key.raw_bytes())?;

        (key.to_der() == der).then_some(key)
    }

    fn to_der(&self) -> Vec<u8> {
        public_key_info(KeyAlgorithm::EcdsaP384, &self.0)
            .and_then(|info| info.to_der())
            .expect("a valid point can be encoded")
    }
}

impl TryFrom<String> for HolderKey {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::decode(&text).ok_or("a holder's key must be an uncompressed P-384 key")
    }
}

impl From<HolderKey> for String {
    fn from(key: HolderKey) -> Self {
        BASE64.encode(&key.to_der())
    }
}
