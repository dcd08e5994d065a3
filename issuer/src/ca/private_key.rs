//! Reads the private keys that operators supply. Each caller decides which algorithms it accepts.

use rcgen::KeyPair;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;

/// PKCS#8 has its own label for an encrypted key, and OpenSSL's older format has a header.
const ENCRYPTION_MARKERS: [&str; 2] = ["BEGIN ENCRYPTED PRIVATE KEY", "Proc-Type: 4,ENCRYPTED"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error(
        "the key is encrypted with a passphrase, which the issuer cannot ask for: decrypt it with \
         `openssl pkey -in FILE -out NEW-FILE`"
    )]
    Encrypted,
    #[error("the key is not a PEM-encoded private key (PKCS#8, SEC 1 or PKCS#1)")]
    Malformed,
    #[error("the key is damaged, or its algorithm or size is not supported")]
    Unsupported,
}

/// Returns the first private key in a PEM file. Other blocks are skipped, such as a certificate or
/// the `EC PARAMETERS` that `openssl ecparam -genkey` writes.
pub(crate) fn read(file: &str) -> Result<PrivateKeyDer<'static>, KeyError> {
    if let Ok(key) = PrivateKeyDer::from_pem_slice(file.as_bytes()) {
        return Ok(key);
    }
    if ENCRYPTION_MARKERS
        .iter()
        .any(|marker| file.contains(marker))
    {
        return Err(KeyError::Encrypted);
    }

    // Unlike rustls, this parser accepts a block that is indented or on a single line.
    let blocks = pem::parse_many(file).unwrap_or_default();
    blocks
        .into_iter()
        .find_map(|block| PrivateKeyDer::try_from(block.into_contents()).ok())
        .ok_or(KeyError::Malformed)
}

/// Like [`read`], for a key of any algorithm that rcgen can sign with.
pub(crate) fn read_key_pair(file: &str) -> Result<KeyPair, KeyError> {
    KeyPair::try_from(read(file)?.secret_der()).map_err(|_| KeyError::Unsupported)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_a_key_from_untidy_files() {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).unwrap();
        let pem = key.serialize_pem();
        let parameters =
            "-----BEGIN EC PARAMETERS-----\nBgUrgQQAIg==\n-----END EC PARAMETERS-----\n";

        for file in [
            format!("{parameters}{pem}"),
            format!("Bag Attributes\n    localKeyID: 01\n{pem}"),
            format!("{parameters}{pem}").replace('\n', "\n    "),
            pem.replace('\n', " "),
            pem.replace('\n', "\r\n\r\n"),
        ] {
            let found = read_key_pair(&file).unwrap();
            assert_eq!(found.public_key_raw(), key.public_key_raw(), "{file}");
        }
    }

    #[test]
    fn refuses_a_file_without_a_private_key() {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).unwrap();

        for file in ["", &key.public_key_pem(), &key.serialize_pem()[..100]] {
            assert_eq!(read(file), Err(KeyError::Malformed), "{file}");
        }
    }
}
