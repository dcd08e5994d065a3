//! Builds client certificates (RFC 5280, section 4.1).

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::rand::{self, SystemRandom};
use aws_lc_rs::signature::EcdsaKeyPair;
use data_encoding::HEXLOWER;
use der::asn1::{Any, BitString, OctetString, SetOfVec, Utf8StringRef};
use der::oid::db::rfc4519::{COMMON_NAME, ORGANIZATION_NAME};
use der::oid::db::rfc5912::ID_KP_CLIENT_AUTH;
use der::oid::{AssociatedOid, ObjectIdentifier};
use der::pem::{LineEnding, encode_string};
use der::{DateTime, Encode, Sequence};
use gatepass_core::flows::credential::{
    CredentialIds, ISSUANCE_CONTEXT_OID, PLACEHOLDER_NAME, UID_OID,
};
use gatepass_core::flows::exchange::ApprovedCertificate;
use gatepass_core::timestamp::Timestamp;
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::certificate::Version;
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::{
    AuthorityKeyIdentifier, BasicConstraints, ExtendedKeyUsage, KeyUsage, KeyUsages,
    SubjectKeyIdentifier,
};
use x509_cert::name::{Name, RdnSequence, RelativeDistinguishedName};
use x509_cert::serial_number::SerialNumber;
use x509_cert::spki::{AlgorithmIdentifierOwned, SubjectPublicKeyInfoOwned};
use x509_cert::time::{Time, Validity};

use super::{CaCertificate, SignError, SignedCertificate};

#[derive(Debug)]
pub(super) struct Draft<'a> {
    ca: &'a CaCertificate,
    tbs: TbsCertificate,
    /// The bytes to sign, with the CA's algorithm.
    pub(super) to_be_signed: Vec<u8>,
}

/// The `TBSCertificate` structure of RFC 5280: the part of a certificate that is signed.
#[derive(Debug, Sequence)]
struct TbsCertificate {
    #[asn1(context_specific = "0", tag_mode = "EXPLICIT")]
    version: Version,
    serial_number: SerialNumber,
    signature: AlgorithmIdentifierOwned,
    issuer: Name,
    validity: Validity,
    subject: RdnSequence,
    key: SubjectPublicKeyInfoOwned,
    #[asn1(context_specific = "3", tag_mode = "EXPLICIT")]
    extensions: Vec<Extension>,
}

#[derive(Sequence)]
struct Asn1Certificate {
    tbs: TbsCertificate,
    algorithm: AlgorithmIdentifierOwned,
    signature: BitString,
}

impl CaCertificate {
    /// Builds the unsigned certificate for `approved`, with a random serial number.
    pub(super) fn draft(&self, approved: &ApprovedCertificate) -> Result<Draft<'_>, SignError> {
        // The extension is critical on a scoped credential, so verifiers that cannot enforce the
        // scope reject the certificate.
        let context_extension = approved.issuance_context().map(|text| {
            Ok::<_, der::Error>(Extension {
                extn_id: ISSUANCE_CONTEXT_OID,
                critical: approved.is_scoped(),
                extn_value: OctetString::new(Utf8StringRef::new(&text)?.to_der()?)?,
            })
        });

        self.draft_with_subject(approved, subject(approved)?, context_extension.transpose()?)
    }

    /// Builds a certificate that has the key of `approved` but identifies no user. A client with a
    /// scoped credential presents it to prove possession of the key, because TLS verifiers would
    /// reject the scoped certificate's critical extension. It is signed with a throwaway key, so it
    /// grants no access by itself.
    pub fn placeholder_certificate(
        &self,
        approved: &ApprovedCertificate,
    ) -> Result<SignedCertificate, SignError> {
        let subject = vec![rdn(COMMON_NAME, PLACEHOLDER_NAME)?];
        let draft = self.draft_with_subject(approved, subject.into(), None)?;

        let to_error = |_| SignError("failed to generate or use a throwaway signing key".into());
        let key = EcdsaKeyPair::generate(self.algorithm.der_signing()).map_err(to_error)?;
        let signature = key
            .sign(&SystemRandom::new(), &draft.to_be_signed)
            .map_err(to_error)?;
        draft.finish(signature.as_ref())
    }

    fn draft_with_subject(
        &self,
        approved: &ApprovedCertificate,
        subject: RdnSequence,
        extra_extension: Option<Extension>,
    ) -> Result<Draft<'_>, SignError> {
        let mut serial = [0; 20];
        rand::fill(&mut serial)
            .map_err(|_| SignError("the system's random number generator failed".into()))?;
        // Set the first two bits to 01, so that the serial number is positive and has a constant
        // length. 158 random bits remain.
        serial[0] = serial[0] & 0x7f | 0x40;

        let key = approved.csr().key();
        let constraints = BasicConstraints {
            ca: false,
            path_len_constraint: None,
        };
        let authority_key_id = AuthorityKeyIdentifier {
            key_identifier: Some(self.key_id.clone()),
            ..Default::default()
        };
        let mut extensions = vec![
            extension(true, &constraints)?,
            extension(true, &KeyUsage(KeyUsages::DigitalSignature.into()))?,
            extension(false, &ExtendedKeyUsage(vec![ID_KP_CLIENT_AUTH]))?,
            extension(false, &SubjectKeyIdentifier(key_id(key)?))?,
            extension(false, &authority_key_id)?,
        ];
        extensions.extend(extra_extension);

        let tbs = TbsCertificate {
            version: Version::V3,
            serial_number: SerialNumber::new(&serial)?,
            signature: AlgorithmIdentifierOwned {
                oid: self.algorithm.signature_oid(),
                parameters: None,
            },
            issuer: self.name.clone(),
            validity: Validity::new(
                time(approved.validity().not_before)?,
                time(approved.validity().not_after)?,
            ),
            subject,
            key: key.clone(),
            extensions,
        };

        Ok(Draft {
            ca: self,
            to_be_signed: tbs.to_der()?,
            tbs,
        })
    }
}

impl Draft<'_> {
    /// Attaches the signature, an ECDSA-Sig-Value in DER.
    pub(super) fn finish(self, signature: &[u8]) -> Result<SignedCertificate, SignError> {
        let serial = HEXLOWER.encode(self.tbs.serial_number.as_bytes());
        let certificate = Asn1Certificate {
            algorithm: self.tbs.signature.clone(),
            tbs: self.tbs,
            signature: BitString::from_bytes(signature)?,
        };

        let der = certificate.to_der()?;
        let pem = encode_string("CERTIFICATE", LineEnding::LF, &der)
            .map_err(|error| SignError(error.to_string()))?;

        Ok(SignedCertificate {
            chain: pem + &self.ca.intermediates,
            ids: CredentialIds::new(&der),
            der,
            serial,
        })
    }
}

/// Builds the subject with one RDN per value, in the order that the claim mapping produced. DER
/// would sort the values of a multi-valued RDN, and some parsers would read only one of them.
fn subject(approved: &ApprovedCertificate) -> der::Result<RdnSequence> {
    let identity = approved.identity();
    let mut subject = vec![rdn(COMMON_NAME, identity.username())?];
    for group in identity.groups() {
        subject.push(rdn(ORGANIZATION_NAME, group)?);
    }
    subject.push(rdn(ORGANIZATION_NAME, approved.marker())?);
    subject.push(rdn(UID_OID, identity.uid())?);
    Ok(subject.into())
}

fn rdn(oid: ObjectIdentifier, value: &str) -> der::Result<RelativeDistinguishedName> {
    let value = Any::from(Utf8StringRef::new(value)?);
    Ok(SetOfVec::try_from([AttributeTypeAndValue { oid, value }])?.into())
}

/// Computes the key identifier as in RFC 7093 section 2, method 1: SHA-256 truncated to 20 bytes.
pub(super) fn key_id(key: &SubjectPublicKeyInfoOwned) -> der::Result<OctetString> {
    let digest = digest(&SHA256, key.subject_public_key.raw_bytes());
    OctetString::new(&digest.as_ref()[..20])
}

fn extension<T: AssociatedOid + Encode>(critical: bool, value: &T) -> der::Result<Extension> {
    Ok(Extension {
        extn_id: T::OID,
        critical,
        extn_value: OctetString::new(value.to_der()?)?,
    })
}

fn time(timestamp: Timestamp) -> der::Result<Time> {
    let seconds = u64::try_from(timestamp.to_unix()).map_err(|_| der::ErrorKind::DateTime)?;
    DateTime::from_unix_duration(std::time::Duration::from_secs(seconds)).map(Time::from)
}
