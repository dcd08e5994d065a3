//! Verifies that a PEM certificate signing request (RFC 2986) has a P-256 or P-384 key and is
//! signed by that key. Names and extensions in the request are ignored.

use gatepass_algorithm::KeyAlgorithm;
use x509_cert::der::Decode;
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::pem::decode_vec;
use x509_cert::request::CertReq;
use x509_cert::spki::SubjectPublicKeyInfoOwned;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::FromDer;

const EC: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.2.1");

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("the CSR is malformed: {0}")]
    Malformed(&'static str),
    #[error("the CSR is not signed by its own key with SHA-256 (P-256) or SHA-384 (P-384)")]
    BadSignature,
    #[error("the CSR's key is not a P-256 or P-384 key")]
    UnsupportedKey,
    #[error("the CSR's key is the session key; use a separate key for the certificate")]
    SessionKey,
}

/// A CSR that is signed by its own key.
#[derive(Debug)]
pub struct VerifiedCsr {
    key: SubjectPublicKeyInfoOwned,
    der: Vec<u8>,
}

impl VerifiedCsr {
    /// Verifies a request in PEM. `session_key` is the uncompressed point of the key that signed
    /// the proof.
    pub fn verify(pem: &str, session_key: &[u8]) -> Result<Self, Error> {
        let (label, der) = decode_vec(pem.as_bytes())
            .map_err(|_| Error::Malformed("it is not a single PEM block"))?;
        if label != "CERTIFICATE REQUEST" {
            return Err(Error::Malformed(
                "the PEM block is not a `CERTIFICATE REQUEST`",
            ));
        }

        // Two parsers: x509-cert is strict about DER and trailing bytes, and x509-parser verifies
        // the signature.
        let request = CertReq::from_der(&der)
            .map_err(|_| Error::Malformed("it is not a single DER-encoded request"))?;
        let (_, csr) = X509CertificationRequest::from_der(&der)
            .map_err(|_| Error::Malformed("it is not a single DER-encoded request"))?;

        let key = request.info.public_key;
        let key_algorithm = read_algorithm(&key)?;

        let algorithm = &request.algorithm;
        if algorithm.oid != key_algorithm.signature_oid() || algorithm.parameters.is_some() {
            return Err(Error::BadSignature);
        }
        csr.verify_signature().map_err(|_| Error::BadSignature)?;

        if key.subject_public_key.raw_bytes() == session_key {
            return Err(Error::SessionKey);
        }

        Ok(Self { key, der })
    }

    pub fn key(&self) -> &SubjectPublicKeyInfoOwned {
        &self.key
    }

    pub(crate) fn key_id(&self) -> String {
        gatepass_algorithm::key_id(self.key.subject_public_key.raw_bytes())
    }

    /// The whole request in DER. Names and extensions in it were not checked: do not use them.
    pub fn der(&self) -> &[u8] {
        &self.der
    }
}

fn read_algorithm(key: &SubjectPublicKeyInfoOwned) -> Result<KeyAlgorithm, Error> {
    let parameters = key.algorithm.parameters.as_ref();
    let curve = parameters.and_then(|any| any.decode_as::<ObjectIdentifier>().ok());
    let algorithm = KeyAlgorithm::find(|algorithm| curve == Some(algorithm.curve_oid()))
        .filter(|_| key.algorithm.oid == EC)
        .ok_or(Error::UnsupportedKey)?;

    // Go's X.509 parser, which the API server uses, reads only uncompressed points. Requiring them
    // also gives each key a single encoding.
    let point = key.subject_public_key.as_bytes();
    let is_uncompressed = point.and_then(KeyAlgorithm::of_point) == Some(algorithm);
    if !is_uncompressed {
        return Err(Error::Malformed(
            "its public key is not an uncompressed point",
        ));
    }

    Ok(algorithm)
}

#[cfg(test)]
mod tests;
