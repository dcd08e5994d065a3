//! The plugin's key pairs. A session key signs the DPoP-style proofs (RFC 9449) that authenticate
//! requests to the issuer. A credential key is the key of a client certificate.

use aws_lc_rs::digest;
use aws_lc_rs::error::Unspecified;
use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use gatepass_algorithm::KeyAlgorithm;
use gatepass_api::{PROOF_TYPE, Salt};
use jsonwebtoken::jwk::{Jwk, ThumbprintHash};
use jsonwebtoken::{Algorithm, EncodingKey};
use pkcs8::PrivateKeyInfoRef;
use rcgen::{CertificateParams, KeyPair, SignatureAlgorithm};
use sec1::der::{Decode as _, Encode as _};
use sec1::{EcParameters, EcPrivateKey};
use serde::Serialize;
use serde_json::json;
use zeroize::{Zeroize as _, Zeroizing};

#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    #[error("the system's random number generator failed")]
    Random(#[from] Unspecified),
    #[error("failed to create a key or certificate signing request: {0}")]
    Key(#[from] rcgen::Error),
    #[error("cannot sign the request to the issuer with the session's key: {0}")]
    Proof(#[from] jsonwebtoken::errors::Error),
}

/// The key of a session. It is used only to sign proofs.
pub struct SessionKey {
    pub private: PrivateKey,
    algorithm: KeyAlgorithm,
    public: Jwk,
    /// The JWK thumbprint (RFC 7638): SHA-256, base64url-encoded.
    thumbprint: String,
}

pub enum PrivateKey {
    Local(EncodingKey),
    /// The key is in an SSH agent, and is identified by this uncompressed public point.
    InAgent(Vec<u8>),
}

impl SessionKey {
    /// Generates a key and returns it with its PKCS#8 encoding, which the session stores.
    pub fn generate() -> Result<(Self, Zeroizing<Vec<u8>>), KeyError> {
        let pair = KeyPair::generate_for(x509_algorithm(KeyAlgorithm::DEFAULT))?;
        let pkcs8 = Zeroizing::new(pair.serialize_der());
        Ok((Self::read(&pkcs8)?, pkcs8))
    }

    /// Parses a stored key: either PKCS#8 or the public point of a key in an SSH agent. Does not
    /// contact the agent.
    pub fn read(stored: &[u8]) -> Result<Self, KeyError> {
        let (algorithm, public, private) = match KeyAlgorithm::of_point(stored) {
            Some(algorithm) => {
                let public = point_to_jwk(algorithm, stored);
                (algorithm, public, PrivateKey::InAgent(stored.to_vec()))
            }
            None => {
                let key = EncodingKey::from_ec_der(stored);
                let read_as = |algorithm| {
                    Jwk::from_encoding_key(&key, jws_algorithm(algorithm))
                        .map(|public| (algorithm, public))
                };
                let (algorithm, public) = read_as(KeyAlgorithm::EcdsaP384)
                    .or_else(|_| read_as(KeyAlgorithm::EcdsaP256))?;
                (algorithm, public, PrivateKey::Local(key))
            }
        };

        let thumbprint = Jwk::thumbprint(&public, ThumbprintHash::SHA256)?;
        Ok(Self {
            private,
            algorithm,
            public,
            thumbprint,
        })
    }

    pub(crate) fn algorithm(&self) -> Algorithm {
        jws_algorithm(self.algorithm)
    }

    /// The SSH fingerprint, if the key is held by an agent.
    pub fn agent_fingerprint(&self) -> Option<String> {
        match &self.private {
            PrivateKey::Local(_) => None,
            PrivateKey::InAgent(point) => gatepass_agent::fingerprint(point),
        }
    }

    /// Returns the OIDC nonce that binds an ID token to this key: a hash of the key's thumbprint
    /// and the salt.
    pub fn nonce(&self, salt: &Salt) -> String {
        sha256_base64url(&salt.commitment_preimage(&self.thumbprint))
    }

    /// The JWS signing input of a proof (RFC 9449 section 4.2): its encoded header and claims.
    pub(crate) fn signing_input(&self, claims: &impl Serialize) -> String {
        let header = json!({"typ": PROOF_TYPE, "alg": self.algorithm(), "jwk": self.public});
        [header, json!(claims)]
            .map(|part| BASE64URL_NOPAD.encode(part.to_string().as_bytes()))
            .join(".")
    }
}

fn jws_algorithm(algorithm: KeyAlgorithm) -> Algorithm {
    match algorithm {
        KeyAlgorithm::EcdsaP256 => Algorithm::ES256,
        KeyAlgorithm::EcdsaP384 => Algorithm::ES384,
    }
}

pub(crate) fn x509_algorithm(algorithm: KeyAlgorithm) -> &'static SignatureAlgorithm {
    match algorithm {
        KeyAlgorithm::EcdsaP256 => &rcgen::PKCS_ECDSA_P256_SHA256,
        KeyAlgorithm::EcdsaP384 => &rcgen::PKCS_ECDSA_P384_SHA384,
    }
}

fn point_to_jwk(algorithm: KeyAlgorithm, point: &[u8]) -> Jwk {
    let (x, y) = point[1..].split_at(algorithm.scalar_len());
    let [x, y] = [x, y].map(|coordinate| BASE64URL_NOPAD.encode(coordinate));
    let jwk = json!({"kty": "EC", "crv": algorithm.curve_name(), "x": x, "y": y});
    serde_json::from_value(jwk).expect("the JWK is valid")
}

/// The key of a credential. Only its CSR leaves the machine. Each certificate has its own
/// key, except in gateway mode, where all certificates of one session at one cluster share a key.
pub struct CredentialKey(KeyPair);

impl CredentialKey {
    pub fn generate() -> Result<Self, KeyError> {
        Self::generate_for(KeyAlgorithm::DEFAULT)
    }

    pub fn generate_for(algorithm: KeyAlgorithm) -> Result<Self, KeyError> {
        Ok(Self(KeyPair::generate_for(x509_algorithm(algorithm))?))
    }

    /// Parses the output of [`Self::pem`].
    pub fn from_pem(pem: &str) -> Result<Self, KeyError> {
        Ok(Self(KeyPair::from_pem(pem)?))
    }

    /// A PEM-encoded certificate signing request. The issuer uses only its public key.
    pub fn csr(&self) -> Result<String, KeyError> {
        Ok(CertificateParams::default()
            .serialize_request(&self.0)?
            .pem()?)
    }

    /// The public key as an uncompressed point (SEC 1 section 2.3.3).
    pub fn public_point(&self) -> &[u8] {
        self.0.public_key_raw()
    }

    /// The private key as PEM-encoded PKCS#8.
    pub fn pem(&self) -> Zeroizing<String> {
        Zeroizing::new(self.0.serialize_pem())
    }
}

/// Converts an ECDSA key from PKCS#8 to SEC1, both PEM. SEC1 is the only encoding that every client
/// library reads. Returns `None` for other keys.
///
/// This only changes the encoding. Loading the key would also validate it, which for P-384 would
/// slow down every kubectl command.
pub fn pkcs8_to_sec1(pkcs8: &str) -> Option<Zeroizing<String>> {
    let pkcs8 = Zeroizing::new(pem::parse(pkcs8).ok()?.into_contents());
    let info = PrivateKeyInfoRef::from_der(&pkcs8).ok()?;
    let curve = info.algorithm.parameters_oid().ok()?;
    let key = EcPrivateKey {
        parameters: Some(EcParameters::NamedCurve(curve)),
        ..EcPrivateKey::from_der(info.private_key.as_bytes()).ok()?
    };

    let block = pem::Pem::new("EC PRIVATE KEY", key.to_der().ok()?);
    let config = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    let encoded = Zeroizing::new(pem::encode_config(&block, config));
    block.into_contents().zeroize();
    Some(encoded)
}

/// SHA-256 as base64url without padding.
pub fn sha256_base64url(bytes: &[u8]) -> String {
    BASE64URL_NOPAD.encode(digest::digest(&digest::SHA256, bytes).as_ref())
}

pub fn sha256_hex(bytes: &[u8]) -> String {
    HEXLOWER.encode(digest::digest(&digest::SHA256, bytes).as_ref())
}

pub fn random<const N: usize>() -> Result<[u8; N], KeyError> {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::encoding::{AsDer as _, EcPrivateKeyRfc5915Der};
    use aws_lc_rs::signature::EcdsaKeyPair;
    use gatepass_api::ProofClaims;
    use serde_json::Value;

    use super::*;

    #[test]
    fn proof_contains_only_public_key() {
        let (key, pkcs8) = SessionKey::generate().unwrap();
        let reloaded = SessionKey::read(&pkcs8).unwrap();
        assert_eq!(key.thumbprint, reloaded.thumbprint);
        assert_eq!(key.thumbprint.len(), 43);

        let claims = ProofClaims {
            htm: "POST".into(),
            htu: "https://i/v1/certificates".into(),
            iat: 1,
            jti: "j".into(),
            cluster: "c".into(),
            salt: "s".into(),
            body: "b".into(),
        };
        let proof = reloaded.signing_input(&claims);
        let header = BASE64URL_NOPAD
            .decode(proof.split('.').next().unwrap().as_bytes())
            .unwrap();
        let header: Value = serde_json::from_slice(&header).unwrap();
        assert_eq!(header["typ"], "dpop+jwt");
        assert_eq!(header["alg"], "ES384");
        assert_eq!(header["jwk"]["crv"], "P-384");
        assert_eq!(header["jwk"]["d"], Value::Null);
    }

    #[test]
    fn each_credential_has_its_own_key() {
        let (first, second) = (
            CredentialKey::generate().unwrap(),
            CredentialKey::generate().unwrap(),
        );
        assert_ne!(*first.pem(), *second.pem());
        assert!(
            first
                .csr()
                .unwrap()
                .starts_with("-----BEGIN CERTIFICATE REQUEST-----")
        );
    }

    /// The vectors of PROTOCOL.md. Every release stores an agent's key as its point.
    #[test]
    fn stored_agent_key_matches_test_vectors() {
        let salt = Salt::new(
            1_790_000_000,
            std::array::from_fn(|i| u8::try_from(i).unwrap()),
        );
        for (algorithm, x, y, jkt, nonce) in [
            (
                Algorithm::ES256,
                "MKBCTNIcKUSDii11ySs3526iDZ8AiTo7Tu6KPAqv7D4",
                "4Etl6SRW2YiLUrN5vfvVHuhp7x8PxltmWWlbbM4IFyM",
                "cn-I_WNMClehiVp51i_0VpOENW1upEerA8sEam5hn-s",
                "1Fz-inoDvAS1o35a4i1jodPw2peC5H-ih7QfNUYDIVY",
            ),
            (
                Algorithm::ES384,
                "qofKIr6LBTeOscce8yCtdG4dO2KLp5uYWfdB4IJUKjhVAvJdv1UpbDpUXjhydgq3",
                "NhfeSpYmLG9dnpi_kpLcKfj0Hb0omhR86doxE7XwuMAKYLHOHX6BnXpDHXyQ6g5f",
                "-W6Wzot_wuerYbKBVKfGEks3iY2EALna-hBqObnPuJE",
                "fMnF-c-pZjSdewRABdZJjfrjPhXYPdArUn2GGxy5vQE",
            ),
        ] {
            let [x, y] = [x, y].map(|text| BASE64URL_NOPAD.decode(text.as_bytes()).unwrap());
            let key = SessionKey::read(&[vec![4], x, y].concat()).unwrap();

            assert!(key.agent_fingerprint().is_some());
            assert_eq!(key.algorithm(), algorithm);
            assert_eq!(key.thumbprint, jkt);
            assert_eq!(key.nonce(&salt), nonce);
        }
    }

    #[test]
    fn new_credential_key_is_p384() {
        let key = CredentialKey::generate().unwrap();

        assert_eq!(
            KeyAlgorithm::of_public_key(key.public_point()),
            Some(KeyAlgorithm::EcdsaP384)
        );
    }

    #[test]
    fn reads_stored_session_keys_of_both_curves() {
        for (algorithm, expected) in [
            (&rcgen::PKCS_ECDSA_P256_SHA256, Algorithm::ES256),
            (&rcgen::PKCS_ECDSA_P384_SHA384, Algorithm::ES384),
        ] {
            let pair = KeyPair::generate_for(algorithm).unwrap();
            let key = SessionKey::read(&pair.serialize_der()).unwrap();

            assert_eq!(key.algorithm(), expected);
            assert_eq!(
                key.thumbprint,
                SessionKey::read(pair.public_key_raw()).unwrap().thumbprint
            );
        }
    }

    #[test]
    fn converts_both_curves_to_sec1_as_aws_lc_does() {
        for algorithm in KeyAlgorithm::ALL {
            let key = CredentialKey::generate_for(algorithm).unwrap();
            let pair = EcdsaKeyPair::from_pkcs8(algorithm.der_signing(), key.0.serialized_der());
            let expected: EcPrivateKeyRfc5915Der<'_> =
                pair.unwrap().private_key().as_der().unwrap();

            let sec1 = pem::parse(&*pkcs8_to_sec1(&key.pem()).unwrap()).unwrap();

            assert_eq!(sec1.tag(), "EC PRIVATE KEY");
            assert_eq!(sec1.contents(), expected.as_ref());
        }
    }

    #[test]
    fn converts_no_other_key_to_sec1() {
        let pair = KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();

        assert!(pkcs8_to_sec1(&pair.serialize_pem()).is_none());
    }
}
