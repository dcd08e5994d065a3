//! The CA certificate, and the client certificate that a quorum signs.
//!
//! Each holder builds the bytes to sign locally from the approved request, and never accepts them
//! from another party. Every release must produce identical bytes, so this module sets each field
//! explicitly and relies on DER being canonical. The tests of `gatepass-ceremony` hold files from
//! the first release that must stay valid.

use std::ops::RangeInclusive;

use aws_lc_rs::signature::{ED25519, UnparsedPublicKey};
use der::asn1::{BitString, OctetString, SetOfVec, Uint, Utf8StringRef};
use der::oid::db::{rfc4519, rfc5280, rfc5912, rfc8410};
use der::oid::{AssociatedOid, ObjectIdentifier};
use der::{Any, DateTime, Decode as _, Encode, Sequence};
use rustls_pki_types::CertificateDer;
use time::{Duration, OffsetDateTime};
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, KeyUsage, KeyUsages};
use x509_cert::spki::{AlgorithmIdentifierOwned, SubjectPublicKeyInfoOwned};
use x509_cert::time::{Time, Validity};

use crate::issuers::Issuers;
use crate::name::Name;
use crate::words::sha256;

/// The only group in a break-glass certificate.
pub const GROUP: &str = "gatepass:break-glass";

pub const USER_PREFIX: &str = "break-glass:";

/// The permitted lifetimes of a certificate. Certificates are backdated, so part of the lifetime
/// has already passed at signing.
pub const LIFETIMES: RangeInclusive<Duration> = Duration::minutes(10)..=Duration::HOUR;

/// The extension that lists a fleet certificate's [`Issuers`], as a SEQUENCE OF UTF8String. It is
/// critical, so that an API server, which cannot check the list, rejects the certificate. RFC 5612
/// reserves the enterprise number for examples; Gatepass has none of its own.
const ISSUERS_OID: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.4.1.32473.2");

/// RFC 5280, section 4.1: `TBSCertificate`.
#[derive(Sequence)]
struct TbsCertificate {
    #[asn1(context_specific = "0", tag_mode = "EXPLICIT")]
    version: u8,
    serial: Uint,
    algorithm: AlgorithmIdentifierOwned,
    issuer: DistinguishedName,
    validity: Validity,
    subject: DistinguishedName,
    key: SubjectPublicKeyInfoOwned,
    #[asn1(context_specific = "3", tag_mode = "EXPLICIT")]
    extensions: Vec<Extension>,
}

/// RFC 5280, section 4.1: `Certificate`.
#[derive(Sequence)]
struct SignedCertificate {
    tbs: Any,
    algorithm: AlgorithmIdentifierOwned,
    signature: BitString,
}

type DistinguishedName = Vec<SetOfVec<AttributeTypeAndValue>>;

/// The certificate authority of a kit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ca<'a> {
    pub(crate) cluster: &'a str,
    pub(crate) key: [u8; 32],
    pub(crate) not_before: OffsetDateTime,
    pub(crate) not_after: OffsetDateTime,
}

/// The variable fields of a client certificate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Leaf<'a> {
    pub(crate) user: &'a Name,
    /// An uncompressed P-256 point (SEC 1, section 2.3.3).
    pub(crate) key: &'a [u8; 65],
    /// The hash from which the serial number is derived. It is unique per request.
    pub(crate) serial: &'a [u8; 32],
    pub(crate) issuers: &'a Issuers,
    pub(crate) not_before: OffsetDateTime,
    pub(crate) not_after: OffsetDateTime,
}

/// A client certificate that a quorum signed. The caller must still check that the current time is
/// within its validity period.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct VerifiedLeaf {
    /// The user's name, without [`USER_PREFIX`].
    pub user: Name,
    /// The user's public key, an uncompressed P-256 point.
    pub key: [u8; 65],
    pub(crate) issuers: Issuers,
    pub not_before: OffsetDateTime,
    pub not_after: OffsetDateTime,
}

/// Why a client certificate is not valid for a kit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeafError {
    #[error("the certificate was not signed by the CA of this break-glass kit")]
    Signature,
    /// The kit's CA signed the certificate, but its contents differ from those that an unmodified
    /// plugin produces.
    #[error(
        "a break-glass certificate must have a username that starts with `{USER_PREFIX}`, only the \
         group {GROUP}, and a lifetime of 10 to 60 minutes"
    )]
    UnexpectedContent,
    /// The certificate is from a fleet kit, and does not list this gateway.
    #[error(
        "the holders signed this break-glass certificate for other clusters; to get one for this \
         cluster, select its context and run `kubectl gatepass break-glass open`"
    )]
    OtherIssuers,
}

impl Ca<'_> {
    /// Eight hexadecimal digits that identify this CA.
    pub(crate) fn id(&self) -> String {
        data_encoding::HEXLOWER.encode(&sha256(&[&self.key])[..4])
    }

    /// The subject includes the CA's ID, because the API server distinguishes CAs by subject and
    /// one cluster may have two kits.
    fn subject(&self) -> der::Result<DistinguishedName> {
        let name = format!("Gatepass break-glass {} {}", self.cluster, self.id());
        Ok(vec![attribute(rfc4519::COMMON_NAME, &name)?])
    }

    /// The CA's subject, DER-encoded.
    pub(crate) fn subject_der(&self) -> der::Result<Vec<u8>> {
        self.subject()?.to_der()
    }

    /// The to-be-signed part of the CA certificate. The quorum signs it once.
    pub(crate) fn tbs_certificate(&self) -> der::Result<Vec<u8>> {
        let constraints = BasicConstraints {
            ca: true,
            path_len_constraint: Some(0),
        };
        let tbs = TbsCertificate {
            version: V3,
            serial: serial(&sha256(&[&self.key]))?,
            algorithm: ed25519(),
            issuer: self.subject()?,
            validity: validity(self.not_before, self.not_after)?,
            subject: self.subject()?,
            key: SubjectPublicKeyInfoOwned {
                algorithm: ed25519(),
                subject_public_key: BitString::from_bytes(&self.key)?,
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
    pub(crate) fn tbs_leaf(&self, leaf: &Leaf<'_>) -> der::Result<Vec<u8>> {
        let user = format!("{USER_PREFIX}{}", leaf.user);

        let mut extensions = vec![
            critical_extension(&KeyUsage(KeyUsages::DigitalSignature.into()))?,
            extension(&client_auth_usage())?,
        ];
        if !leaf.issuers.is_empty() {
            extensions.push(Extension {
                extn_id: ISSUERS_OID,
                critical: true,
                extn_value: OctetString::new(leaf.issuers.to_vec().to_der()?)?,
            });
        }

        let tbs = TbsCertificate {
            version: V3,
            serial: serial(leaf.serial)?,
            algorithm: ed25519(),
            issuer: self.subject()?,
            validity: validity(leaf.not_before, leaf.not_after)?,
            subject: vec![
                attribute(rfc4519::COMMON_NAME, &user)?,
                attribute(rfc4519::ORGANIZATION_NAME, GROUP)?,
            ],
            key: SubjectPublicKeyInfoOwned {
                algorithm: AlgorithmIdentifierOwned {
                    oid: rfc5912::ID_EC_PUBLIC_KEY,
                    parameters: Some(Any::encode_from(&rfc5912::SECP_256_R_1)?),
                },
                subject_public_key: BitString::from_bytes(leaf.key)?,
            },
            extensions,
        };
        tbs.to_der()
    }

    /// Verifies a client certificate (DER).
    ///
    /// A quorum that runs a modified plugin can sign anything, so a valid signature is not enough.
    /// This function reads only the fields that vary between requests, rebuilds the certificate
    /// from them, and requires identical bytes. The comparison also rejects alternative encodings
    /// of a valid certificate, which would have a different credential ID and so evade revocation.
    pub(crate) fn verify_leaf(&self, der: &[u8]) -> Result<VerifiedLeaf, LeafError> {
        let (tbs, signature) = self.verify_signature(der).ok_or(LeafError::Signature)?;
        let (leaf, serial) = read_leaf(&tbs).ok_or(LeafError::UnexpectedContent)?;

        let rebuilt = self.tbs_leaf(&Leaf {
            user: &leaf.user,
            key: &leaf.key,
            serial: &serial,
            issuers: &leaf.issuers,
            not_before: leaf.not_before,
            not_after: leaf.not_after,
        });
        let rebuilt = rebuilt.and_then(|tbs| assemble(&tbs, &signature));
        if !rebuilt.is_ok_and(|rebuilt| *rebuilt == *der) {
            return Err(LeafError::UnexpectedContent);
        }

        if !LIFETIMES.contains(&(leaf.not_after - leaf.not_before)) {
            return Err(LeafError::UnexpectedContent);
        }
        Ok(leaf)
    }

    /// Returns the signed part of a certificate and its signature, if this CA made the signature.
    fn verify_signature(&self, der: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
        let certificate = SignedCertificate::from_der(der).ok()?;
        let tbs = certificate.tbs.to_der().ok()?;
        let signature = certificate.signature.raw_bytes();
        let key = UnparsedPublicKey::new(&ED25519, self.key);
        key.verify(&tbs, signature).ok()?;
        Some((tbs, signature.to_vec()))
    }
}

/// Reads the fields that vary between client certificates. The second value is the serial number,
/// padded to 32 bytes for [`Leaf`].
fn read_leaf(tbs: &[u8]) -> Option<(VerifiedLeaf, [u8; 32])> {
    let tbs = TbsCertificate::from_der(tbs).ok()?;
    let user = tbs.subject.first()?.get(0)?;
    let user = Utf8StringRef::try_from(&user.value).ok()?;
    let instant = |time: Time| OffsetDateTime::UNIX_EPOCH + time.to_unix_duration();

    let issuers = match tbs
        .extensions
        .iter()
        .find(|extension| extension.extn_id == ISSUERS_OID)
    {
        Some(extension) => Vec::<String>::from_der(extension.extn_value.as_bytes()).ok()?,
        None => Vec::new(),
    };

    let leaf = VerifiedLeaf {
        user: user
            .as_str()
            .strip_prefix(USER_PREFIX)?
            .to_owned()
            .try_into()
            .ok()?,
        key: tbs.key.subject_public_key.raw_bytes().try_into().ok()?,
        issuers: issuers.try_into().ok()?,
        not_before: instant(tbs.validity.not_before),
        not_after: instant(tbs.validity.not_after),
    };

    let serial = [tbs.serial.as_bytes(), &[0; 16]].concat();
    Some((leaf, serial.try_into().ok()?))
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

/// Encodes a certificate as PEM (RFC 7468, section 5.1).
pub(crate) fn pem(certificate: &CertificateDer<'_>) -> String {
    let config = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    pem::encode_config(&pem::Pem::new("CERTIFICATE", certificate.to_vec()), config)
}

/// X.509 version 3 is encoded as 2.
const V3: u8 = 2;

fn attribute(oid: ObjectIdentifier, value: &str) -> der::Result<SetOfVec<AttributeTypeAndValue>> {
    let value = Any::encode_from(&Utf8StringRef::new(value)?)?;
    SetOfVec::from_iter([AttributeTypeAndValue { oid, value }])
}

fn extension<T: AssociatedOid + Encode>(value: &T) -> der::Result<Extension> {
    Ok(Extension {
        extn_id: T::OID,
        critical: false,
        extn_value: OctetString::new(value.to_der()?)?,
    })
}

fn critical_extension<T: AssociatedOid + Encode>(value: &T) -> der::Result<Extension> {
    Ok(Extension {
        critical: true,
        ..extension(value)?
    })
}

fn client_auth_usage() -> ExtendedKeyUsage {
    ExtendedKeyUsage(vec![rfc5280::ID_KP_CLIENT_AUTH])
}

fn ed25519() -> AlgorithmIdentifierOwned {
    AlgorithmIdentifierOwned {
        oid: rfc8410::ID_ED_25519,
        parameters: None,
    }
}

/// Derives a 127-bit serial number from a hash. RFC 5280, section 4.1.2.2, requires a positive
/// number of at most 20 bytes.
fn serial(hash: &[u8; 32]) -> der::Result<Uint> {
    let mut bytes = hash[..16].to_vec();
    // Set the top two bits to 01, so that the encoding always has the 16 bytes that `read_leaf`
    // expects.
    bytes[0] = bytes[0] & 0x7f | 0x40;
    Uint::new(&bytes)
}

fn validity(not_before: OffsetDateTime, not_after: OffsetDateTime) -> der::Result<Validity> {
    let time = |time: OffsetDateTime| {
        let since_epoch = (time - OffsetDateTime::UNIX_EPOCH).try_into();
        DateTime::from_unix_duration(since_epoch.map_err(|_| der::ErrorKind::DateTime)?)
            .map(Time::from)
    };
    Ok(Validity::new(time(not_before)?, time(not_after)?))
}
