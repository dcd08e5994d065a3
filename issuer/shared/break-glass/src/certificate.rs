//! The client certificate that a quorum grants. An Ed25519 kit's is [`signed`] by the kit's CA, and
//! a P-384 kit's is [approved](crate::credential::approved) by each holder separately.
//!
//! Each holder builds the bytes to sign locally from the approved request, and never accepts them
//! from another party. Every release must produce identical bytes, so this module sets each field
//! explicitly and relies on DER being canonical. The tests of `gatepass-ceremony` hold stored files
//! that must stay valid.

pub mod signed;

use std::ops::RangeInclusive;

use data_encoding::HEXLOWER;
use der::asn1::{BitString, OctetString, SetOfVec, Uint, Utf8StringRef};
use der::oid::db::{rfc4519, rfc5280, rfc5912};
use der::oid::{AssociatedOid, ObjectIdentifier};
use der::{Any, DateTime, Encode, Sequence};
use gatepass_algorithm::KeyAlgorithm;
use rustls_pki_types::CertificateDer;
use time::{Duration, OffsetDateTime};
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::{ExtendedKeyUsage, KeyUsage, KeyUsages};
use x509_cert::spki::{AlgorithmIdentifierOwned, SubjectPublicKeyInfoOwned};
use x509_cert::time::{Time, Validity};

use crate::issuers::Issuers;
use crate::name::Name;

/// The only group in a break-glass certificate.
pub const GROUP: &str = "gatepass:break-glass";

pub const USER_PREFIX: &str = "break-glass:";

/// The permitted lifetimes of a certificate. Certificates are backdated, so part of the lifetime
/// has already passed at signing.
pub const LIFETIMES: RangeInclusive<Duration> = Duration::minutes(10)..=Duration::HOUR;

/// RFC 5280, section 4.1: `TBSCertificate`.
#[derive(Sequence)]
pub(crate) struct TbsCertificate {
    #[asn1(context_specific = "0", tag_mode = "EXPLICIT")]
    version: u8,
    serial: Uint,
    algorithm: AlgorithmIdentifierOwned,
    issuer: DistinguishedName,
    validity: Validity,
    subject: DistinguishedName,
    key: SubjectPublicKeyInfoOwned,
    #[asn1(context_specific = "3", tag_mode = "EXPLICIT")]
    pub(crate) extensions: Vec<Extension>,
}

/// RFC 5280, section 4.1: `Certificate`.
#[derive(Sequence)]
pub(crate) struct SignedCertificate {
    pub(crate) tbs: Any,
    pub(crate) algorithm: AlgorithmIdentifierOwned,
    pub(crate) signature: BitString,
}

type DistinguishedName = Vec<SetOfVec<AttributeTypeAndValue>>;

/// The issuer that a kit's certificates name.
#[derive(Clone, Debug)]
pub(crate) struct Ca {
    pub(crate) cluster: String,
    /// The hash of the CA's key, or of the kit if there is no such key.
    pub(crate) hash: [u8; 32],
    pub(crate) not_before: OffsetDateTime,
    pub(crate) not_after: OffsetDateTime,
}

/// The variable fields of a client certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leaf {
    /// The user's name, without [`USER_PREFIX`].
    pub user: Name,
    /// The user's public key, an uncompressed point (SEC 1, section 2.3.3).
    pub key: Vec<u8>,
    /// The hash from which the serial number is derived. It is unique per request.
    pub serial: [u8; 32],
    pub issuers: Issuers,
    pub not_before: OffsetDateTime,
    pub not_after: OffsetDateTime,
}

/// Why a client certificate is not valid for a kit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeafError {
    /// The certificate may belong to another kit.
    #[error("the certificate was not signed by the CA of this break-glass kit")]
    Signature,
    #[error(
        "this break-glass certificate is not the one that a quorum of holders approved; to get a \
         valid one, run `kubectl gatepass break-glass open`"
    )]
    NotApproved,
    /// The certificate is for this kit, but its contents differ from those that an unmodified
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

impl Ca {
    /// Eight hexadecimal digits that identify this CA.
    pub(crate) fn id(&self) -> String {
        HEXLOWER.encode(&self.hash[..4])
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
}

impl Leaf {
    /// The fields that the certificates of all kits have.
    pub(crate) fn to_tbs(
        &self,
        ca: &Ca,
        signature_algorithm: AlgorithmIdentifierOwned,
        key_algorithm: KeyAlgorithm,
    ) -> der::Result<TbsCertificate> {
        let user = format!("{USER_PREFIX}{}", self.user);

        Ok(TbsCertificate {
            version: V3,
            serial: serial(&self.serial)?,
            algorithm: signature_algorithm,
            issuer: ca.subject()?,
            validity: validity(self.not_before, self.not_after)?,
            subject: vec![
                attribute(rfc4519::COMMON_NAME, &user)?,
                attribute(rfc4519::ORGANIZATION_NAME, GROUP)?,
            ],
            key: public_key_info(key_algorithm, &self.key)?,
            extensions: vec![
                critical_extension(&KeyUsage(KeyUsages::DigitalSignature.into()))?,
                extension(&client_auth_usage())?,
            ],
        })
    }
}

impl TbsCertificate {
    pub(crate) fn extension(&self, oid: ObjectIdentifier) -> Option<&[u8]> {
        let extension = self.extensions.iter().find(|one| one.extn_id == oid)?;
        Some(extension.extn_value.as_bytes())
    }
}

/// Whether `key` is an uncompressed point on the algorithm's curve.
pub(crate) fn is_point_of(algorithm: KeyAlgorithm, key: &[u8]) -> bool {
    KeyAlgorithm::of_point(key) == Some(algorithm) && KeyAlgorithm::of_public_key(key).is_some()
}

pub(crate) fn public_key_info(
    algorithm: KeyAlgorithm,
    point: &[u8],
) -> der::Result<SubjectPublicKeyInfoOwned> {
    Ok(SubjectPublicKeyInfoOwned {
        algorithm: AlgorithmIdentifierOwned {
            oid: rfc5912::ID_EC_PUBLIC_KEY,
            parameters: Some(Any::encode_from(&algorithm.curve_oid())?),
        },
        subject_public_key: BitString::from_bytes(point)?,
    })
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

/// Derives a 127-bit serial number from a hash. RFC 5280, section 4.1.2.2, requires a positive
/// number of at most 20 bytes.
fn serial(hash: &[u8; 32]) -> der::Result<Uint> {
    let mut bytes = hash[..16].to_vec();
    // Set the top two bits to 01, so that the encoding always has the 16 bytes that `read_leaf`
    // expects.
    bytes[0] = bytes[0] & 0x7f | 0x40;
    Uint::new(&bytes)
}

pub(crate) fn validity(
    not_before: OffsetDateTime,
    not_after: OffsetDateTime,
) -> der::Result<Validity> {
    let time = |time: OffsetDateTime| {
        let since_epoch = (time - OffsetDateTime::UNIX_EPOCH).try_into();
        DateTime::from_unix_duration(since_epoch.map_err(|_| der::ErrorKind::DateTime)?)
            .map(Time::from)
    };
    Ok(Validity::new(time(not_before)?, time(not_after)?))
}
