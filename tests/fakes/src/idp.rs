use aws_lc_rs::encoding::{AsDer, PublicKeyX509Der};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::{KeyPair as RsaKeyPair, KeySize};
use aws_lc_rs::signature::{
    self, ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING,
    ECDSA_P521_SHA512_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair, PqdsaKeyPair,
    PqdsaSigningAlgorithm,
};
use serde_json::{Value, json};

use crate::jose::{b64, compact};

/// A key pair that signs tokens.
#[derive(Debug)]
pub enum SigningKey {
    /// RSA, for the RS and PS algorithms.
    Rsa(Box<RsaKeyPair>),
    /// P-256, for ES256.
    P256(EcdsaKeyPair),
    /// P-384, for ES384.
    P384(EcdsaKeyPair),
    /// P-521, for ES512.
    P521(EcdsaKeyPair),
    /// Ed25519, for EdDSA.
    Ed25519(Ed25519KeyPair),
    /// ML-DSA, with the name of its JWS algorithm.
    MlDsa(String, PqdsaKeyPair),
}

impl SigningKey {
    /// A new RSA key of 2048 bits.
    pub fn rsa() -> Self {
        Self::Rsa(Box::new(
            RsaKeyPair::generate(KeySize::Rsa2048).expect("key generation"),
        ))
    }

    /// A new P-256 key.
    pub fn p256() -> Self {
        Self::P256(
            EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).expect("key generation"),
        )
    }

    /// A new P-384 key.
    pub fn p384() -> Self {
        Self::P384(
            EcdsaKeyPair::generate(&ECDSA_P384_SHA384_FIXED_SIGNING).expect("key generation"),
        )
    }

    /// A new P-521 key.
    pub fn p521() -> Self {
        Self::P521(
            EcdsaKeyPair::generate(&ECDSA_P521_SHA512_FIXED_SIGNING).expect("key generation"),
        )
    }

    /// A new Ed25519 key.
    pub fn ed25519() -> Self {
        Self::Ed25519(Ed25519KeyPair::generate().expect("key generation"))
    }

    fn ml_dsa(alg: &str, parameters: &'static PqdsaSigningAlgorithm) -> Self {
        let key = PqdsaKeyPair::generate(parameters).expect("key generation");
        Self::MlDsa(alg.to_owned(), key)
    }

    /// Generates a key for the JWS algorithm `alg`.
    pub fn for_alg(alg: &str) -> Self {
        match alg {
            "ES256" => Self::p256(),
            "ES384" => Self::p384(),
            "ES512" => Self::p521(),
            "EdDSA" | "Ed25519" => Self::ed25519(),
            "ML-DSA-44" => Self::ml_dsa(alg, &signature::ML_DSA_44_SIGNING),
            "ML-DSA-65" => Self::ml_dsa(alg, &signature::ML_DSA_65_SIGNING),
            "ML-DSA-87" => Self::ml_dsa(alg, &signature::ML_DSA_87_SIGNING),
            _ => Self::rsa(),
        }
    }

    /// Returns the JWS signature of `message` with the algorithm `alg`.
    ///
    /// # Panics
    ///
    /// If the key does not support `alg`.
    pub fn sign(&self, alg: &str, message: &[u8]) -> Vec<u8> {
        let random = SystemRandom::new();
        match self {
            Self::Rsa(key) => {
                let encoding: &dyn signature::RsaEncoding = match alg {
                    "RS256" => &signature::RSA_PKCS1_SHA256,
                    "RS384" => &signature::RSA_PKCS1_SHA384,
                    "RS512" => &signature::RSA_PKCS1_SHA512,
                    "PS256" => &signature::RSA_PSS_SHA256,
                    "PS384" => &signature::RSA_PSS_SHA384,
                    "PS512" => &signature::RSA_PSS_SHA512,
                    other => panic!("an RSA key does not support the algorithm {other}"),
                };
                let mut signature_bytes = vec![0; key.public_modulus_len()];
                key.sign(encoding, &random, message, &mut signature_bytes)
                    .expect("signing");
                signature_bytes
            }
            Self::P256(key) | Self::P384(key) | Self::P521(key) => key
                .sign(&random, message)
                .expect("signing")
                .as_ref()
                .to_vec(),
            Self::Ed25519(key) => key.sign(message).as_ref().to_vec(),
            Self::MlDsa(_, key) => {
                let mut signature_bytes = vec![0; key.algorithm().signature_len()];
                key.sign(message, &mut signature_bytes).expect("signing");
                signature_bytes
            }
        }
    }

    /// The public key as a JWK, with only the members that its type requires.
    pub fn public_jwk(&self) -> Value {
        match self {
            Self::Rsa(key) => {
                let public = key.public_key();
                let b64_uint = |bytes: &[u8]| {
                    b64(&bytes[bytes.iter().take_while(|byte| **byte == 0).count()..])
                };
                let (n, e) = rsa_components(public.as_ref());
                json!({"kty": "RSA", "n": b64_uint(&n), "e": b64_uint(&e)})
            }
            Self::P256(key) => ec_jwk("P-256", key.public_key().as_ref()),
            Self::P384(key) => ec_jwk("P-384", key.public_key().as_ref()),
            Self::P521(key) => ec_jwk("P-521", key.public_key().as_ref()),
            Self::Ed25519(key) => {
                json!({"kty": "OKP", "crv": "Ed25519", "x": b64(key.public_key())})
            }
            Self::MlDsa(alg, key) => {
                json!({"kty": "AKP", "alg": alg, "pub": b64(key.public_key())})
            }
        }
    }

    /// Returns the public key as DER (SubjectPublicKeyInfo), which an algorithm confusion attack
    /// uses as the HMAC secret.
    ///
    /// # Panics
    ///
    /// Never for keys generated by this crate.
    pub fn public_der(&self) -> Vec<u8> {
        let der: PublicKeyX509Der<'_> = match self {
            Self::Rsa(key) => key.public_key().as_der().expect("encoding"),
            Self::P256(key) | Self::P384(key) | Self::P521(key) => {
                key.public_key().as_der().expect("encoding")
            }
            Self::Ed25519(key) => key.public_key().as_der().expect("encoding"),
            Self::MlDsa(_, key) => key.public_key().as_der().expect("encoding"),
        };
        der.as_ref().to_vec()
    }
}

fn ec_jwk(curve: &str, point: &[u8]) -> Value {
    let (x, y) = point[1..].split_at((point.len() - 1) / 2);
    json!({"kty": "EC", "crv": curve, "x": b64(x), "y": b64(y)})
}

/// Returns the modulus and exponent of a DER RSAPublicKey: SEQUENCE { INTEGER, INTEGER }.
fn rsa_components(der: &[u8]) -> (Vec<u8>, Vec<u8>) {
    fn split_der_value(input: &[u8]) -> (&[u8], &[u8]) {
        let (length, header_len) = match input[1] {
            short @ 0..=127 => (usize::from(short), 2),
            long => {
                let count = usize::from(long & 0x7f);
                let length = input[2..2 + count]
                    .iter()
                    .fold(0, |sum, byte| sum << 8 | usize::from(*byte));
                (length, 2 + count)
            }
        };
        input[header_len..].split_at(length)
    }
    let (sequence, _) = split_der_value(der);
    let (n, rest) = split_der_value(sequence);
    let (e, _) = split_der_value(rest);
    (n.to_vec(), e.to_vec())
}

/// A fake identity provider with one published key of each type. The key IDs are `rsa`, `p256`,
/// `p384`, `p521`, `ed25519`, `mldsa44`, `mldsa65` and `mldsa87`.
#[derive(Debug)]
pub struct Idp {
    issuer: String,
    keys: Vec<(&'static str, SigningKey)>,
}

impl Idp {
    /// Creates a provider with new keys.
    pub fn new(issuer: &str) -> Self {
        let keys = vec![
            ("rsa", SigningKey::rsa()),
            ("p256", SigningKey::p256()),
            ("p384", SigningKey::p384()),
            ("p521", SigningKey::p521()),
            ("ed25519", SigningKey::ed25519()),
            ("mldsa44", SigningKey::for_alg("ML-DSA-44")),
            ("mldsa65", SigningKey::for_alg("ML-DSA-65")),
            ("mldsa87", SigningKey::for_alg("ML-DSA-87")),
        ];
        Self {
            issuer: issuer.to_owned(),
            keys,
        }
    }

    /// The OIDC issuer URL.
    pub fn issuer(&self) -> &str {
        &self.issuer
    }

    /// Returns the `kid` and the signing key for `alg`.
    pub fn key(&self, alg: &str) -> (&'static str, &SigningKey) {
        let kid = match alg {
            "ES256" => "p256",
            "ES384" => "p384",
            "ES512" => "p521",
            "EdDSA" | "Ed25519" => "ed25519",
            "ML-DSA-44" => "mldsa44",
            "ML-DSA-65" => "mldsa65",
            "ML-DSA-87" => "mldsa87",
            _ => "rsa",
        };
        let (_, key) = self
            .keys
            .iter()
            .find(|(id, _)| *id == kid)
            .expect("a key of each kind");
        (kid, key)
    }

    /// Signs `claims` with a published key and a valid header.
    pub fn sign(&self, alg: &str, claims: &Value) -> String {
        let (kid, _) = self.key(alg);
        self.sign_with_header(&json!({"alg": alg, "kid": kid, "typ": "JWT"}), claims)
    }

    /// Signs a token with an arbitrary header, using the published key for the header's `alg`.
    ///
    /// # Panics
    ///
    /// If the header has no `alg` that a published key supports.
    pub fn sign_with_header(&self, header: &Value, claims: &Value) -> String {
        let alg = header["alg"]
            .as_str()
            .expect("a header with `alg`")
            .to_owned();
        self.sign_text(&alg, &header.to_string(), &claims.to_string())
    }

    /// Signs `header` and `payload` verbatim with `alg`, regardless of the algorithm that the
    /// header names.
    pub fn sign_text(&self, alg: &str, header: &str, payload: &str) -> String {
        compact(header, payload, |message| {
            self.key(alg).1.sign(alg, message)
        })
    }

    /// The published key set.
    pub fn jwks(&self) -> Value {
        let to_jwk = |(kid, key): &(&str, SigningKey)| {
            let mut jwk = key.public_jwk();
            jwk["kid"] = json!(kid);
            jwk["use"] = json!("sig");
            jwk
        };
        json!({"keys": self.keys.iter().map(to_jwk).collect::<Vec<_>>()})
    }

    /// Returns the discovery document, which points to `jwks_uri`.
    pub fn metadata(&self, jwks_uri: &str) -> Value {
        json!({
            "issuer": self.issuer,
            "jwks_uri": jwks_uri,
            "authorization_endpoint": format!("{}/auth", self.issuer),
            "token_endpoint": format!("{}/token", self.issuer),
            "response_types_supported": ["code"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": ["RS256", "ES256", "EdDSA"],
        })
    }
}
