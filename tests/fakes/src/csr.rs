use data_encoding::BASE64;
use rcgen::{CertificateParams, DnType, KeyPair, RsaKeySize};

/// Key types for certificate requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CsrKey {
    P256,
    P384,
    Ed25519,
    Rsa2048,
}

impl CsrKey {
    pub fn generate(self) -> KeyPair {
        match self {
            Self::P256 => KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256),
            Self::P384 => KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384),
            Self::Ed25519 => KeyPair::generate_for(&rcgen::PKCS_ED25519),
            Self::Rsa2048 => KeyPair::generate_rsa_for(&rcgen::PKCS_RSA_SHA256, RsaKeySize::_2048),
        }
        .expect("key generation")
    }
}

/// Creates a PEM certificate request with a new key. Its subject requests `system:admin`, which the
/// issuer must never grant.
pub fn csr(key: CsrKey) -> String {
    pem(&csr_der(&key.generate()))
}

/// Creates a DER certificate request for `key`. Its subject and extensions request names that the
/// issuer must never grant.
pub fn csr_der(key: &KeyPair) -> Vec<u8> {
    let mut params =
        CertificateParams::new(["attacker.example".to_owned()]).expect("a valid DNS name");
    params
        .distinguished_name
        .push(DnType::CommonName, "system:admin");
    params
        .distinguished_name
        .push(DnType::OrganizationName, "system:masters");
    params
        .serialize_request(key)
        .expect("the key can sign the request")
        .der()
        .to_vec()
}

/// Encodes `der` as a PEM `CERTIFICATE REQUEST`.
pub fn pem(der: &[u8]) -> String {
    let mut text = String::from("-----BEGIN CERTIFICATE REQUEST-----\n");
    let base64 = BASE64.encode(der);
    for line in base64.as_bytes().chunks(64) {
        text.push_str(&String::from_utf8_lossy(line));
        text.push('\n');
    }
    text.push_str("-----END CERTIFICATE REQUEST-----\n");
    text
}
