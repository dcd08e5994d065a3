//! The keys that an identity provider publishes (RFC 7517).

use std::fmt;
use std::sync::Arc;

use aws_lc_rs::signature::{
    self, ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ECDSA_P521_SHA512_FIXED,
    ParsedPublicKey, RsaParameters, RsaPublicKeyComponents,
};
use serde_json::{Map, Value};

use crate::encoding::strict_json;
use crate::token::jws;

/// The maximum number of keys tried for one token. It limits the CPU time that an unauthenticated
/// request can consume.
const MAX_CANDIDATES: usize = 16;

/// The accepted signature algorithms of ID tokens: the algorithms that the Kubernetes API server
/// accepts, and EdDSA. All are asymmetric; `none` is not among them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    Rs256,
    Rs384,
    Rs512,
    Ps256,
    Ps384,
    Ps512,
    Es256,
    Es384,
    Es512,
    EdDsa,
    MlDsa44,
    MlDsa65,
    MlDsa87,
}

impl Algorithm {
    /// The algorithm of a JWS `alg`, compared exactly.
    pub fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "RS256" => Self::Rs256,
            "RS384" => Self::Rs384,
            "RS512" => Self::Rs512,
            "PS256" => Self::Ps256,
            "PS384" => Self::Ps384,
            "PS512" => Self::Ps512,
            "ES256" => Self::Es256,
            "ES384" => Self::Es384,
            "ES512" => Self::Es512,
            // RFC 9864 names EdDSA after its curve, and Ed25519 is the only accepted one.
            "EdDSA" | "Ed25519" => Self::EdDsa,
            "ML-DSA-44" => Self::MlDsa44,
            "ML-DSA-65" => Self::MlDsa65,
            "ML-DSA-87" => Self::MlDsa87,
            _ => return None,
        })
    }
}

const RSA_ALGORITHMS: [(Algorithm, &RsaParameters); 6] = [
    (Algorithm::Rs256, &signature::RSA_PKCS1_2048_8192_SHA256),
    (Algorithm::Rs384, &signature::RSA_PKCS1_2048_8192_SHA384),
    (Algorithm::Rs512, &signature::RSA_PKCS1_2048_8192_SHA512),
    (Algorithm::Ps256, &signature::RSA_PSS_2048_8192_SHA256),
    (Algorithm::Ps384, &signature::RSA_PSS_2048_8192_SHA384),
    (Algorithm::Ps512, &signature::RSA_PSS_2048_8192_SHA512),
];

/// A published key with one algorithm that it may be used with. An RSA key without `alg` becomes
/// several of these.
pub(crate) struct Key {
    kid: Option<String>,
    algorithm: Algorithm,
    public_key: ParsedPublicKey,
}

impl Key {
    pub(crate) fn verifies(&self, message: &[u8], signature: &[u8]) -> bool {
        self.public_key.verify_sig(message, signature).is_ok()
    }
}

/// The signing keys that a provider publishes.
pub struct KeySet {
    keys: Vec<Key>,
}

/// One key set for each identity provider, in the order of
/// [`Cluster::authenticators`](crate::cluster::Cluster); `None` if it could not be fetched.
pub type KeySets = Vec<Option<Arc<KeySet>>>;

impl KeySet {
    /// Parses a JWK set. Skips keys that are private, too small, for encryption, or of an unknown
    /// type or curve.
    pub fn parse(bytes: &[u8]) -> Result<Self, KeySetError> {
        let set = strict_json::parse_object(bytes)?;
        let Some(Value::Array(list)) = set.get("keys") else {
            return Err(KeySetError::NoKeys);
        };

        let keys = list
            .iter()
            .filter_map(Value::as_object)
            .filter_map(signing_keys)
            .flatten()
            .collect();
        Ok(Self { keys })
    }

    /// The number of usable pairs of key and algorithm.
    pub fn len(&self) -> usize {
        self.keys.len()
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// The keys that may have signed a token with this algorithm and `kid`. If the token has no
    /// `kid`, as is the case with ADFS, every key for the algorithm is a candidate.
    pub(crate) fn candidates(&self, algorithm: Algorithm, kid: Option<&str>) -> Vec<&Key> {
        let is_candidate =
            |key: &&Key| key.algorithm == algorithm && (kid.is_none() || key.kid.as_deref() == kid);
        self.keys
            .iter()
            .filter(is_candidate)
            .take(MAX_CANDIDATES)
            .collect()
    }
}

impl fmt::Debug for KeySet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.keys.iter().map(|key| (key.algorithm, &key.kid)))
            .finish()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeySetError {
    #[error("the key set is malformed: {0}")]
    Json(#[from] strict_json::Error),
    #[error("the key set has no `keys` array")]
    NoKeys,
}

fn signing_keys(jwk: &Map<String, Value>) -> Option<Vec<Key>> {
    if !is_for_signatures(jwk) {
        return None;
    }

    // Reject a JWK that includes its private key, because anyone could sign tokens with it.
    if jws::is_private(jwk) {
        return None;
    }

    let parsed = public_keys(jwk)?;
    let declared_algorithm = match jwk.get("alg") {
        None => None,
        Some(alg) => Some(Algorithm::from_name(alg.as_str()?)?),
    };
    let kid = match jwk.get("kid") {
        None => None,
        Some(kid) => Some(kid.as_str()?.to_owned()),
    };

    let keys = parsed
        .into_iter()
        .filter(|(algorithm, _)| declared_algorithm.is_none_or(|declared| declared == *algorithm))
        .map(|(algorithm, public_key)| Key {
            kid: kid.clone(),
            algorithm,
            public_key,
        });
    Some(keys.collect())
}

/// Whether `use` and `key_ops`, which are both optional, allow verifying signatures.
fn is_for_signatures(jwk: &Map<String, Value>) -> bool {
    if jwk.get("use").is_some_and(|usage| usage != "sig") {
        return false;
    }

    match jwk.get("key_ops") {
        None => true,
        Some(Value::Array(operations)) => operations.iter().any(|operation| operation == "verify"),
        Some(_) => false,
    }
}

/// Parses the key once for each algorithm that its type and curve allow.
fn public_keys(jwk: &Map<String, Value>) -> Option<Vec<(Algorithm, ParsedPublicKey)>> {
    let key_type = jwk.get("kty")?.as_str()?;
    let curve = jwk.get("crv").and_then(Value::as_str);

    match (key_type, curve) {
        ("RSA", _) => rsa_keys(jwk),
        ("EC", Some("P-256")) => ec_keys(jwk, Algorithm::Es256, &ECDSA_P256_SHA256_FIXED, 32),
        ("EC", Some("P-384")) => ec_keys(jwk, Algorithm::Es384, &ECDSA_P384_SHA384_FIXED, 48),
        ("EC", Some("P-521")) => ec_keys(jwk, Algorithm::Es512, &ECDSA_P521_SHA512_FIXED, 66),
        ("OKP", Some("Ed25519")) => ed25519_keys(jwk),
        ("AKP", _) => ml_dsa_keys(jwk),
        _ => None,
    }
}

fn rsa_keys(jwk: &Map<String, Value>) -> Option<Vec<(Algorithm, ParsedPublicKey)>> {
    let integer = |name: &str| {
        let bytes = decode_member(jwk, name)?;
        let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
        Some(bytes[zeros..].to_vec())
    };

    let (n, e) = (integer("n")?, integer("e")?);
    let bits = n.len() * 8 - n.first()?.leading_zeros() as usize;
    if !(2048..=8192).contains(&bits) || e == [1] {
        return None;
    }

    let key = RsaPublicKeyComponents { n, e };
    RSA_ALGORITHMS
        .iter()
        .map(|(algorithm, rsa)| Some((*algorithm, key.to_parsed_public_key(rsa).ok()?)))
        .collect()
}

fn ec_keys(
    jwk: &Map<String, Value>,
    algorithm: Algorithm,
    verification: &'static signature::EcdsaVerificationAlgorithm,
    length: usize,
) -> Option<Vec<(Algorithm, ParsedPublicKey)>> {
    let point = ec_point(jwk, length)?;
    let key = ParsedPublicKey::new(verification, point).ok()?;
    Some(vec![(algorithm, key)])
}

fn ed25519_keys(jwk: &Map<String, Value>) -> Option<Vec<(Algorithm, ParsedPublicKey)>> {
    let point = decode_member(jwk, "x")?;
    if point.len() != 32 {
        return None;
    }

    let key = ParsedPublicKey::new(&signature::ED25519, point).ok()?;
    Some(vec![(Algorithm::EdDsa, key)])
}

/// The key type `AKP` does not imply an algorithm, so `alg` is required (RFC 9964).
fn ml_dsa_keys(jwk: &Map<String, Value>) -> Option<Vec<(Algorithm, ParsedPublicKey)>> {
    let algorithm = Algorithm::from_name(jwk.get("alg")?.as_str()?)?;
    let (verification, length) = match algorithm {
        Algorithm::MlDsa44 => (&signature::ML_DSA_44, 1312),
        Algorithm::MlDsa65 => (&signature::ML_DSA_65, 1952),
        Algorithm::MlDsa87 => (&signature::ML_DSA_87, 2592),
        _ => return None,
    };

    // aws-lc-rs would also accept a SubjectPublicKeyInfo in place of the raw key.
    let bytes = decode_member(jwk, "pub")?;
    if bytes.len() != length {
        return None;
    }

    let key = ParsedPublicKey::new(verification, bytes).ok()?;
    Some(vec![(algorithm, key)])
}

/// The uncompressed point of an EC JWK whose coordinates have exactly the curve's length.
pub(crate) fn ec_point(jwk: &Map<String, Value>, length: usize) -> Option<Vec<u8>> {
    let mut point = Vec::with_capacity(1 + 2 * length);
    point.push(4);

    for name in ["x", "y"] {
        let coordinate = decode_member(jwk, name)?;
        if coordinate.len() != length {
            return None;
        }
        point.extend(coordinate);
    }

    Some(point)
}

fn decode_member(jwk: &Map<String, Value>, name: &str) -> Option<Vec<u8>> {
    jws::base64url(jwk.get(name)?.as_str()?).ok()
}

#[cfg(test)]
mod tests;
