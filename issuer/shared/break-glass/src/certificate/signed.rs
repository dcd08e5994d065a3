//! The certificates of an Ed25519 kit: that of its CA, and the client certificates that the CA
//! signs.

use aws_lc_rs::signature::{ED25519, UnparsedPublicKey};
use der::asn1::{BitString, OctetString, Utf8StringRef};
use der::oid::ObjectIdentifier;
use der::oid::db::rfc8410;
use der::{Any, Decode as _, Encode as _};
use gatepass_algorithm::KeyAlgorithm;
use rustls_pki_types::CertificateDer;
use time::OffsetDateTime;
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::{BasicConstraints, KeyUsage, KeyUsages};
use x509_cert::spki::{AlgorithmIdentifierOwned, SubjectPublicKeyInfoOwned};
use x509_cert::time::Time;

use super::{
    Ca, LIFETIMES, Leaf, LeafError, SignedCertificate, TbsCertificate, USER_PREFIX, V3,
    client_auth_usage, critical_extension, extension, serial, validity,
};

/// The extension that lists a fleet certificate's gateways, as a SEQUENCE OF UTF8String. It is
/// critical, so that an API server, which cannot check the list, rejects the certificate. RFC 5612
/// reserves the enterprise number for examples; Gatepass has none of its own.
const ISSUERS_OID: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.4.1.32473.2");

/// The to-be-signed part of the CA certificate. The quorum signs it once.
pub(crate) fn tbs_ca(ca: &Ca, key: &[u8]) -> der::Result<Vec<u8>> {
    let constraints = BasicConstraints {
        ca: true,
        path_len_constraint: Some(0),
    };
    let tbs = TbsCertificate {
        version: V3,
        serial: serial(&ca.hash)?,
        algorithm: ed25519(),
        issuer: ca.subject()?,
        validity: validity(ca.not_before, ca.not_after)?,
        subject: ca.subject()?,
        key: SubjectPublicKeyInfoOwned {
            algorithm: ed25519(),
            subject_public_key: BitString::from_bytes(key)?,
        },
        extensions: vec![
            critical_extension(&constraints)?,
            critical_extension(&KeyUsage(KeyUsages::KeyCertSign.into()))?,
            // Go's verifier checks a leaf's extended key usages against its CA's, so this
            // limits the CA to client certificates.
            extension(&client_auth_usage())?,
        ],
    };
    tbs.to_der()
}

/// The to-be-signed part of a client certificate.
pub(crate) fn tbs_leaf(ca: &Ca, leaf: &Leaf) -> der::Result<Vec<u8>> {
    let mut tbs = leaf.to_tbs(ca, ed25519(), KeyAlgorithm::EcdsaP256)?;
    if !leaf.issuers.is_empty() {
        tbs.extensions.push(Extension {
            extn_id: ISSUERS_OID,
            critical: true,
            extn_value: OctetString::new(leaf.issuers.to_vec().to_der()?)?,
        });
    }
    tbs.to_der()
}

/// Verifies a client certificate (DER).
///
/// A quorum that runs a modified plugin can sign anything, so a valid signature is not enough.
/// This function reads only the fields that vary between requests, rebuilds the certificate
/// from them, and requires identical bytes. The comparison also rejects alternative encodings
/// of a valid certificate, which would have a different credential ID and so evade revocation.
pub(crate) fn verify(der: &[u8], ca: &Ca, key: &[u8]) -> Result<Leaf, LeafError> {
    let (tbs, signature) = verify_signature(der, key).ok_or(LeafError::Signature)?;
    let leaf = read_leaf(&tbs).ok_or(LeafError::UnexpectedContent)?;

    let rebuilt = tbs_leaf(ca, &leaf).and_then(|tbs| assemble(&tbs, &signature));
    if !rebuilt.is_ok_and(|rebuilt| *rebuilt == *der) {
        return Err(LeafError::UnexpectedContent);
    }

    if !LIFETIMES.contains(&(leaf.not_after - leaf.not_before)) {
        return Err(LeafError::UnexpectedContent);
    }
    Ok(leaf)
}

/// Returns the signed part of a certificate and its signature, if this key made the signature.
fn verify_signature(der: &[u8], key: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let certificate = SignedCertificate::from_der(der).ok()?;
    let tbs = certificate.tbs.to_der().ok()?;
    let signature = certificate.signature.raw_bytes();
    let key = UnparsedPublicKey::new(&ED25519, key);
    key.verify(&tbs, signature).ok()?;
    Some((tbs, signature.to_vec()))
}

/// Reads the fields that vary between client certificates.
fn read_leaf(tbs: &[u8]) -> Option<Leaf> {
    let tbs = TbsCertificate::from_der(tbs).ok()?;
    let user = tbs.subject.first()?.get(0)?;
    let user = Utf8StringRef::try_from(&user.value).ok()?;
    let instant = |time: Time| OffsetDateTime::UNIX_EPOCH + time.to_unix_duration();

    let issuers = match tbs.extension(ISSUERS_OID) {
        Some(value) => Vec::<String>::from_der(value).ok()?,
        None => Vec::new(),
    };
    let key: [u8; 65] = tbs.key.subject_public_key.raw_bytes().try_into().ok()?;
    let padded_serial = [tbs.serial.as_bytes(), &[0; 16]].concat();

    Some(Leaf {
        user: user
            .as_str()
            .strip_prefix(USER_PREFIX)?
            .to_owned()
            .try_into()
            .ok()?,
        key: key.into(),
        serial: padded_serial.try_into().ok()?,
        issuers: issuers.try_into().ok()?,
        not_before: instant(tbs.validity.not_before),
        not_after: instant(tbs.validity.not_after),
    })
}

/// Builds a certificate from its to-be-signed (TBS) part and the signature.
pub fn assemble(tbs: &[u8], signature: &[u8]) -> der::Result<CertificateDer<'static>> {
    let certificate = SignedCertificate {
        tbs: Any::from_der(tbs)?,
        algorithm: ed25519(),
        signature: BitString::from_bytes(signature)?,
    };
    Ok(certificate.to_der()?.into())
}

fn ed25519() -> AlgorithmIdentifierOwned {
    AlgorithmIdentifierOwned {
        oid: rfc8410::ID_ED_25519,
        parameters: None,
    }
}
