use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair, KeyPair,
};
use serde_json::{Value, json};

use crate::jose::{b64, compact, sha256};

/// A session key, which signs proofs.
#[derive(Debug)]
pub struct SessionKey(EcdsaKeyPair);

impl SessionKey {
    /// A new P-256 key.
    pub fn generate() -> Self {
        Self(EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).expect("key generation"))
    }

    pub fn p384() -> Self {
        Self(EcdsaKeyPair::generate(&ECDSA_P384_SHA384_FIXED_SIGNING).expect("key generation"))
    }

    fn bits(&self) -> usize {
        self.0.public_key().as_ref().len() / 2 * 8
    }

    /// Returns the private key as PKCS#8 DER, so that a test can build a CSR with the session key.
    pub fn pkcs8(&self) -> Vec<u8> {
        self.0.to_pkcs8v1().expect("encoding").as_ref().to_vec()
    }

    /// The public key as a JWK with its required members only.
    pub fn jwk(&self) -> Value {
        let point = self.0.public_key().as_ref();
        let (x, y) = point[1..].split_at(self.bits() / 8);
        json!({"kty": "EC", "crv": format!("P-{}", self.bits()), "x": b64(x), "y": b64(y)})
    }

    /// Returns the RFC 7638 thumbprint of the public key, in base64url.
    pub fn thumbprint(&self) -> String {
        let jwk = self.jwk();
        // serde_json sorts members and writes no whitespace, as RFC 7638 requires.
        b64(sha256(jwk.to_string()))
    }

    /// Returns the JWS signature of `message`.
    pub fn sign(&self, message: &[u8]) -> Vec<u8> {
        self.0
            .sign(&SystemRandom::new(), message)
            .expect("signing")
            .as_ref()
            .to_vec()
    }

    /// Returns a valid proof header.
    pub fn proof_header(&self) -> Value {
        json!({"typ": "dpop+jwt", "alg": format!("ES{}", self.bits()), "jwk": self.jwk()})
    }

    /// Signs a proof with arbitrary claims and a valid header.
    pub fn proof(&self, claims: &Value) -> String {
        self.proof_with_header(&self.proof_header(), claims)
    }

    /// Signs a proof with an arbitrary header.
    pub fn proof_with_header(&self, header: &Value, claims: &Value) -> String {
        self.proof_text(&header.to_string(), &claims.to_string())
    }

    /// Signs a proof that contains `header` and `payload` verbatim.
    pub fn proof_text(&self, header: &str, payload: &str) -> String {
        compact(header, payload, |message| self.sign(message))
    }
}

/// Generates the salt from which a login's OIDC nonce is derived: `login_time` (Unix seconds),
/// followed by random bytes.
pub fn salt(login_time: u64) -> [u8; 32] {
    let mut salt = [0; 32];
    salt[..8].copy_from_slice(&login_time.to_be_bytes());
    SystemRandom::new()
        .fill(&mut salt[8..])
        .expect("randomness");
    salt
}

/// Returns the OIDC nonce that binds an ID token to the key with thumbprint `jkt` and to `salt`.
pub fn nonce(jkt: &str, salt: &[u8]) -> String {
    b64(sha256(
        [b"gatepass/v1", &[0][..], jkt.as_bytes(), &[0], salt].concat(),
    ))
}

/// The client's state for one login: the session key, and the salt from which the OIDC nonce is
/// derived.
#[derive(Debug)]
pub struct ClientSession {
    pub key: SessionKey,
    pub salt: [u8; 32],
}

impl ClientSession {
    /// Creates the state for a login at `login_time` (Unix seconds).
    pub fn new(login_time: u64) -> Self {
        Self {
            key: SessionKey::generate(),
            salt: salt(login_time),
        }
    }

    /// Returns the nonce for the authorization request.
    pub fn nonce(&self) -> String {
        nonce(&self.key.thumbprint(), &self.salt)
    }

    /// Returns valid proof claims for a POST of `body` to `url`.
    pub fn proof_claims(&self, url: &str, cluster_id: &str, body: &[u8], now: i64) -> Value {
        json!({
            "htm": "POST", "htu": url, "iat": now, "jti": b64(&salt(0)[8..24]),
            "cluster": cluster_id, "salt": b64(self.salt), "body": b64(sha256(body)),
        })
    }

    /// Signs a valid proof for a POST of `body` to `url`.
    pub fn proof(&self, url: &str, cluster_id: &str, body: &[u8], now: i64) -> String {
        self.key
            .proof(&self.proof_claims(url, cluster_id, body, now))
    }
}
