use aws_lc_rs::digest::{Digest, SHA256, SHA384, digest};
use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
use fakes::{CsrKey, csr, csr_der, pem};
use proptest::prelude::*;
use x509_cert::der::Encode;
use x509_cert::der::asn1::{Any, BitString, Null};

use super::*;

const ECDSA_WITH_SHA384: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.4.3.3");

fn verify(pem: &str) -> Result<VerifiedCsr, Error> {
    VerifiedCsr::verify(pem, &[])
}

fn error_for(der: &[u8]) -> Option<Error> {
    verify(&pem(der)).err()
}

/// The error for a valid CSR after `change` has modified it.
fn error_after(change: impl FnOnce(&mut CertReq)) -> Option<Error> {
    let mut request = CertReq::from_der(&csr_der(&CsrKey::P256.generate())).unwrap();
    change(&mut request);
    error_for(&request.to_der().unwrap())
}

#[test]
fn extracts_public_key() {
    for kind in [CsrKey::P256, CsrKey::P384] {
        let key = kind.generate();
        let verified = verify(&pem(&csr_der(&key))).unwrap();
        assert_eq!(
            verified.key().to_der().unwrap(),
            rcgen::PublicKeyData::subject_public_key_info(&key)
        );
    }
}

#[test]
fn accepts_crlf_line_endings() {
    assert!(verify(&csr(CsrKey::P256).replace('\n', "\r\n")).is_ok());
}

#[test]
fn rejects_keys_other_than_p256_and_p384() {
    let p521 = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P521_SHA512).unwrap();
    assert_eq!(error_for(&csr_der(&p521)), Some(Error::UnsupportedKey));

    for kind in [CsrKey::Ed25519, CsrKey::Rsa2048] {
        assert_eq!(
            verify(&csr(kind)).err(),
            Some(Error::UnsupportedKey),
            "{kind:?}"
        );
    }
}

#[test]
fn rejects_compressed_or_wrong_length_points() {
    for point in [&[2; 33][..], &[4; 64], &[4; 66], &[4; 97], &[6; 65], &[0]] {
        let error = error_after(|request| {
            request.info.public_key.subject_public_key = BitString::from_bytes(point).unwrap();
        });
        assert!(matches!(error, Some(Error::Malformed(_))), "{point:?}");
    }
}

#[test]
fn rejects_valid_signature_with_other_hash() {
    let key = CsrKey::P256.generate();
    let signing_key =
        EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &key.serialize_der()).unwrap();
    let mut request = CertReq::from_der(&csr_der(&key)).unwrap();
    // aws-lc-rs does not sign with P-256 and SHA-384. ECDSA on P-256 uses only the first 32 bytes
    // of a digest, so signing those bytes as if they were a SHA-256 digest is equivalent.
    let hash = digest(&SHA384, &request.info.to_der().unwrap());
    let hash = Digest::import_less_safe(&hash.as_ref()[..32], &SHA256).unwrap();
    let signature = signing_key.sign_digest(&hash).unwrap();
    request.signature = BitString::from_bytes(signature.as_ref()).unwrap();
    request.algorithm.oid = ECDSA_WITH_SHA384;
    let der = request.to_der().unwrap();
    let (_, parsed) = X509CertificationRequest::from_der(&der).unwrap();
    assert!(
        parsed.verify_signature().is_ok(),
        "the signature itself should be valid"
    );
    assert_eq!(error_for(&der), Some(Error::BadSignature));
}

#[test]
fn rejects_signature_algorithm_parameters() {
    assert_eq!(error_after(|_| {}), None);
    // The signature does not cover its own algorithm, so this request is still signed by its key.
    let error = error_after(|request| request.algorithm.parameters = Some(Any::from(Null)));
    assert_eq!(error, Some(Error::BadSignature));
}

#[test]
fn rejects_session_key() {
    let key = CsrKey::P256.generate();
    let request = pem(&csr_der(&key));
    let point = key.public_key_raw();
    assert_eq!(
        VerifiedCsr::verify(&request, point).err(),
        Some(Error::SessionKey)
    );
}

#[test]
fn rejects_malformed_der() {
    let valid_der = csr_der(&CsrKey::P256.generate());
    for der in [
        vec![],
        vec![0x30],
        valid_der[..valid_der.len() - 1].to_vec(),
        [&valid_der[..], &[0]].concat(),
    ] {
        assert!(matches!(error_for(&der), Some(Error::Malformed(_))));
    }
    // Pad the length field with a leading zero, which is valid BER but not DER.
    let mut ber = valid_der.clone();
    assert_eq!(ber[1], 0x82, "the length should be encoded in two bytes");
    ber[1] = 0x83;
    ber.insert(2, 0);
    assert!(matches!(error_for(&ber), Some(Error::Malformed(_))));
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// Fuzz target: arbitrary input is rejected without a panic.
    #[test]
    fn rejects_arbitrary_input(
        text in ".{0,200}",
        der in proptest::collection::vec(any::<u8>(), 0..200),
    ) {
        prop_assert!(verify(&text).is_err());
        prop_assert!(error_for(&der).is_some());
    }

    #[test]
    fn rejects_any_changed_byte(position: prop::sample::Index, mask in 1u8..) {
        static VALID_DER: std::sync::LazyLock<Vec<u8>> = std::sync::LazyLock::new(|| csr_der(&CsrKey::P256.generate()));
        let mut der = VALID_DER.clone();
        let position = position.index(der.len());
        der[position] ^= mask;
        prop_assert!(error_for(&der).is_some(), "byte {position}");
    }
}

#[test]
fn preserves_original_der() {
    let der = csr_der(&CsrKey::P256.generate());
    assert_eq!(verify(&pem(&der)).unwrap().der(), der);
}
