//! The signature algorithms of CAs, session keys and certificate keys. A key determines its
//! [`KeyAlgorithm`], including the hash function, so nothing is configured or negotiated.
//!
//! This crate may depend on libraries for encoding and cryptography, but on no other Gatepass
//! crate.

use std::fmt;

use aws_lc_rs::digest;
use aws_lc_rs::signature::{
    self, EcdsaSigningAlgorithm, EcdsaVerificationAlgorithm, ParsedPublicKey,
};
use data_encoding::BASE64URL_NOPAD;
use der::oid::ObjectIdentifier;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyAlgorithm {
    /// ECDSA with P-256 and SHA-256.
    EcdsaP256,
    /// ECDSA with P-384 and SHA-384.
    EcdsaP384,
}

impl KeyAlgorithm {
    pub const ALL: [Self; 2] = [Self::EcdsaP256, Self::EcdsaP384];
    /// The algorithm of a new installation's CAs, and of the plugin's new keys.
    pub const DEFAULT: Self = Self::EcdsaP384;

    /// Recognizes a valid public key: a point, or a SubjectPublicKeyInfo in DER.
    pub fn of_public_key(key: &[u8]) -> Option<Self> {
        Self::find(|algorithm| ParsedPublicKey::new(algorithm.der_verification(), key).is_ok())
    }

    /// Recognizes an uncompressed point (SEC 1 section 2.3.3) by its form alone. The point may not
    /// be on the curve.
    pub fn of_point(point: &[u8]) -> Option<Self> {
        Self::find(|algorithm| point.len() == algorithm.point_len() && point[0] == 4)
    }

    pub fn find(predicate: impl Fn(Self) -> bool) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|&algorithm| predicate(algorithm))
    }

    /// The value of `--algorithm`.
    pub fn name(self) -> &'static str {
        match self {
            Self::EcdsaP256 => "ecdsa-p256",
            Self::EcdsaP384 => "ecdsa-p384",
        }
    }

    /// The `alg` of a JWS.
    pub fn jws_name(self) -> &'static str {
        match self {
            Self::EcdsaP256 => "ES256",
            Self::EcdsaP384 => "ES384",
        }
    }

    /// The `crv` of a JWK.
    pub fn curve_name(self) -> &'static str {
        match self {
            Self::EcdsaP256 => "P-256",
            Self::EcdsaP384 => "P-384",
        }
    }

    /// RFC 5480 section 2.1.1.1.
    pub fn curve_oid(self) -> ObjectIdentifier {
        match self {
            Self::EcdsaP256 => const { ObjectIdentifier::new_unwrap("1.2.840.10045.3.1.7") },
            Self::EcdsaP384 => const { ObjectIdentifier::new_unwrap("1.3.132.0.34") },
        }
    }

    /// RFC 5758 section 3.2.
    pub fn signature_oid(self) -> ObjectIdentifier {
        match self {
            Self::EcdsaP256 => const { ObjectIdentifier::new_unwrap("1.2.840.10045.4.3.2") },
            Self::EcdsaP384 => const { ObjectIdentifier::new_unwrap("1.2.840.10045.4.3.3") },
        }
    }

    /// The length in bytes of a signature's r or s, and of a point's coordinate.
    pub fn scalar_len(self) -> usize {
        match self {
            Self::EcdsaP256 => 32,
            Self::EcdsaP384 => 48,
        }
    }

    /// The length in bytes of an uncompressed point.
    pub fn point_len(self) -> usize {
        1 + 2 * self.scalar_len()
    }

    pub fn digest(self, message: &[u8]) -> digest::Digest {
        match self {
            Self::EcdsaP256 => digest::digest(&digest::SHA256, message),
            Self::EcdsaP384 => digest::digest(&digest::SHA384, message),
        }
    }

    pub fn der_signing(self) -> &'static EcdsaSigningAlgorithm {
        match self {
            Self::EcdsaP256 => &signature::ECDSA_P256_SHA256_ASN1_SIGNING,
            Self::EcdsaP384 => &signature::ECDSA_P384_SHA384_ASN1_SIGNING,
        }
    }

    pub fn jws_verification(self) -> &'static EcdsaVerificationAlgorithm {
        match self {
            Self::EcdsaP256 => &signature::ECDSA_P256_SHA256_FIXED,
            Self::EcdsaP384 => &signature::ECDSA_P384_SHA384_FIXED,
        }
    }

    fn der_verification(self) -> &'static EcdsaVerificationAlgorithm {
        match self {
            Self::EcdsaP256 => &signature::ECDSA_P256_SHA256_ASN1,
            Self::EcdsaP384 => &signature::ECDSA_P384_SHA384_ASN1,
        }
    }
}

impl fmt::Display for KeyAlgorithm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ECDSA {}", self.curve_name())
    }
}

/// Verifies a signature in DER with the algorithm of `key`, which is a point or a
/// SubjectPublicKeyInfo in DER.
#[must_use]
pub fn is_signed_by(key: &[u8], message: &[u8], signature: &[u8]) -> bool {
    KeyAlgorithm::ALL
        .into_iter()
        .find_map(|algorithm| ParsedPublicKey::new(algorithm.der_verification(), key).ok())
        .is_some_and(|key| key.verify_sig(message, signature).is_ok())
}

/// The ID of a public key, given a certificate's `subjectPublicKey` bits.
pub fn key_id(public_key: &[u8]) -> String {
    BASE64URL_NOPAD.encode(digest::digest(&digest::SHA256, public_key).as_ref())
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::encoding::AsDer as _;
    use aws_lc_rs::signature::{EcdsaKeyPair, KeyPair as _};

    use super::*;

    /// The point and the SubjectPublicKeyInfo.
    fn encodings(key: &EcdsaKeyPair) -> [Vec<u8>; 2] {
        let key = key.public_key();
        [key.as_ref().into(), key.as_der().unwrap().as_ref().into()]
    }

    #[test]
    fn key_determines_the_algorithm() {
        for algorithm in KeyAlgorithm::ALL {
            let pair = EcdsaKeyPair::generate(algorithm.der_signing()).unwrap();
            let signature = pair.sign_digest(&algorithm.digest(b"message")).unwrap();

            for key in encodings(&pair) {
                assert_eq!(KeyAlgorithm::of_public_key(&key), Some(algorithm));
                assert!(is_signed_by(&key, b"message", signature.as_ref()));
                assert!(!is_signed_by(&key, b"other", signature.as_ref()));
            }
        }
    }

    #[test]
    fn recognizes_no_other_curve() {
        for other in [
            &signature::ECDSA_P256K1_SHA256_ASN1_SIGNING,
            &signature::ECDSA_P521_SHA512_ASN1_SIGNING,
        ] {
            for key in encodings(&EcdsaKeyPair::generate(other).unwrap()) {
                assert_eq!(KeyAlgorithm::of_public_key(&key), None);
            }
        }
    }

    #[test]
    fn key_id_is_sha256_digest() {
        assert_eq!(
            key_id(b"abc"),
            "ungWv48Bz-pBQUDeXa4iI7ADYaOWF3qctBD_YfIAFa0"
        );
    }
}
