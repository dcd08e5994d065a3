//! Validates an issued certificate before it is stored, so that kubectl does not receive an
//! unusable certificate from the cache.

use gatepass_api::CertificateResponse;
use gatepass_api::revocation::CREDENTIAL_ID_PREFIX;
use time::OffsetDateTime;
use x509_parser::pem::parse_x509_pem;

use crate::keys::{CredentialKey, sha256_hex};

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    #[error("the issuer returned a malformed certificate")]
    Malformed,
    #[error("the issuer returned a certificate for another key")]
    KeyMismatch,
    #[error("the issuer returned a credential ID that does not match the certificate")]
    CredentialIdMismatch,
}

/// Computes the credential ID of a DER-encoded certificate.
pub fn credential_id(der: &[u8]) -> String {
    format!("{CREDENTIAL_ID_PREFIX}{}", sha256_hex(der))
}

/// Checks that the certificate matches `key` and the credential ID in the response. Returns the
/// certificate's own expiry, because that is what the API server enforces.
pub fn check(
    response: &CertificateResponse,
    key: &CredentialKey,
) -> Result<OffsetDateTime, CertificateError> {
    let (_, leaf) =
        parse_x509_pem(response.certificate.as_bytes()).map_err(|_| CertificateError::Malformed)?;
    let certificate = leaf.parse_x509().map_err(|_| CertificateError::Malformed)?;

    if certificate.public_key().subject_public_key.data != key.public_point() {
        return Err(CertificateError::KeyMismatch);
    }
    if response.credential_id != credential_id(&leaf.contents) {
        return Err(CertificateError::CredentialIdMismatch);
    }

    Ok(certificate.validity().not_after.to_datetime())
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::digest::{SHA256, digest};
    use data_encoding::HEXLOWER;
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::*;
    use crate::testing::fixtures::issuer_response;

    fn response(key: &CredentialKey) -> CertificateResponse {
        let pair = KeyPair::from_pem(&key.pem()).unwrap();
        let mut params = CertificateParams::default();
        params.not_after = date_time_ymd(2026, 11, 22);
        let certificate = params.self_signed(&pair).unwrap();
        CertificateResponse {
            credential_id: format!(
                "X509SHA256={}",
                HEXLOWER.encode(digest(&SHA256, certificate.der()).as_ref())
            ),
            certificate: certificate.pem(),
            not_after: "9999-12-31T00:00:00Z".into(),
            ..issuer_response("alice")
        }
    }

    #[test]
    fn takes_expiry_from_certificate() {
        let key = CredentialKey::generate().unwrap();

        assert_eq!(
            check(&response(&key), &key),
            Ok(date_time_ymd(2026, 11, 22))
        );
    }

    #[test]
    fn rejects_unusable_certificate() {
        let key = CredentialKey::generate().unwrap();
        let other_key = CredentialKey::generate().unwrap();
        assert_eq!(
            check(&response(&other_key), &key).err(),
            Some(CertificateError::KeyMismatch)
        );
        let mut wrong_id = response(&key);
        wrong_id.credential_id.push('0');
        assert_eq!(
            check(&wrong_id, &key).err(),
            Some(CertificateError::CredentialIdMismatch)
        );
        let mut malformed = response(&key);
        malformed.certificate = "junk".into();
        assert_eq!(
            check(&malformed, &key).err(),
            Some(CertificateError::Malformed)
        );
    }
}
