//! Verifies a certificate that this cluster's CA signed, whether it was presented in TLS, as a
//! token or in a cookie.

use std::collections::BTreeMap;

use gatepass_algorithm::{KeyAlgorithm, key_id};
use gatepass_api::{GROUP_PREFIX, Marker};
use gatepass_break_glass::certificate::USER_PREFIX;
use gatepass_break_glass::credential::id_of_bytes;
use serde::{Deserialize, Serialize};
use x509_cert::der::asn1::{BitString, Utf8StringRef};
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::{Any, Decode as _, Encode as _};
use x509_cert::spki::AlgorithmIdentifierOwned;
use x509_parser::certificate::X509Certificate;
use x509_parser::oid_registry::{OID_X509_COMMON_NAME, OID_X509_ORGANIZATION_NAME};
use x509_parser::prelude::FromDer as _;
use x509_parser::x509::SubjectPublicKeyInfo;

use super::{CredentialError, GatewayClaims, GatewayCredential, Identity, ProofKind, SigningKeys};
use crate::cluster::{Cluster, PolicyDigest};
use crate::flows::exchange::ApprovedCertificate;
use crate::policy::scope::Scope;
use crate::timestamp::Timestamp;

/// The extension that holds an `IssuanceContext`, as JSON in a UTF8String. The OID uses the private
/// enterprise number 32473, which RFC 5612 reserves for examples, because Gatepass has not
/// registered its own.
pub const ISSUANCE_CONTEXT_OID: ObjectIdentifier =
    ObjectIdentifier::new_unwrap("1.3.6.1.4.1.32473.1");
/// Kubernetes' attribute for a user's UID (k8s.io/apimachinery `pkg/apis/asn1`).
pub const UID_OID: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.4.1.57683.2");
/// The common name of the certificate that accompanies a scoped token. It only proves possession of
/// the key.
pub const PLACEHOLDER_NAME: &str = "gatepass:lent";

/// The data that a certificate carries in addition to its subject and validity.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct IssuanceContext {
    provider: String,
    client: Option<String>,
    policy: Option<PolicyDigest>,
    bound: bool,
    is_workload: bool,
    extra: BTreeMap<String, Vec<String>>,
    issued: Timestamp,
    claims_time: Timestamp,
    /// The JSON name must remain `lent`. During an upgrade, a replica that knows only that name
    /// would otherwise treat the credential as unscoped.
    #[serde(rename = "lent")]
    scope: Option<Scope>,
}

/// The names in a certificate's subject.
struct Subject<'a> {
    username: &'a str,
    uid: &'a str,
    /// The groups, without the session marker.
    groups: Vec<&'a str>,
    marker: &'a str,
}

/// The credential IDs of a certificate. Its tokens carry both, so that a revocation of either
/// covers them too.
#[derive(Debug)]
pub struct CredentialIds {
    /// `X509SHA256=<hex SHA-256 of the DER>`, as the API server writes it.
    pub id: String,
    /// The ID that the certificate has with the other valid form of its ECDSA signature. `None` if
    /// the signature is malformed.
    pub alternate: Option<String>,
}

impl CredentialIds {
    pub fn new(der: &[u8]) -> Self {
        Self {
            id: id_of_bytes(der),
            alternate: with_negated_signature(der).map(|der| id_of_bytes(&der)),
        }
    }
}

impl Cluster {
    /// Authenticates a client that sent no token by its TLS certificate. The handshake must have
    /// proven possession of the key.
    ///
    /// This verifies a signature, so cache the result for the connection, and call
    /// [`GatewayCredential::check`] for every request.
    pub fn authenticate_certificate(
        &self,
        der: &[u8],
    ) -> Result<GatewayCredential, CredentialError> {
        if has_break_glass_name(der) {
            return Ok(self.authenticate_break_glass(der)?);
        }

        let Some(credential) = self.verify_certificate(der, ProofKind::Certificate) else {
            if has_placeholder_name(der) {
                return Err(CredentialError::NeedsToken);
            }
            return Err(CredentialError::UnknownCertificate);
        };

        let is_unscoped = credential
            .login()
            .is_some_and(|login| login.scope.is_none());
        if !is_unscoped {
            return Err(CredentialError::NeedsToken);
        }

        Ok(credential)
    }

    pub(super) fn verify_certificate(
        &self,
        der: &[u8],
        proof: ProofKind,
    ) -> Option<GatewayCredential> {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        let context = read_issuance_context(&certificate)?;
        let subject = read_subject(&certificate)?;

        // The same CA may sign for other clusters, but the session marker's MAC is specific to this
        // cluster. The MAC is checked first, so that unauthenticated clients cannot trigger the
        // much slower signature verification.
        let marker_key = self.hmac_keys.marker_signer(
            &self.id,
            subject.username,
            subject.groups.iter().copied(),
            &Marker::parse(subject.marker)?,
        )?;

        if !is_canonical(der) {
            return None;
        }
        let signing_keys =
            SigningKeys::with_ca(self, marker_key, |key| is_issued_by(&certificate, key))?;

        let ids = CredentialIds::new(der);
        let claims = GatewayClaims {
            provider: context.provider,
            client: context.client,
            policy: context.policy,
            identity: Identity {
                username: subject.username.to_owned(),
                uid: subject.uid.to_owned(),
                groups: subject.groups.into_iter().map(str::to_owned).collect(),
                extra: context.extra,
            },
            marker: subject.marker.to_owned(),
            credential_id: ids.id,
            alternate_id: Some(ids.alternate?),
            bound: context.bound,
            is_workload: context.is_workload,
            issued: context.issued,
            claims_time: context.claims_time,
            key: key_id(&certificate.public_key().subject_public_key.data),
        };
        claims.into_credential(self, proof, context.scope, signing_keys)
    }
}

impl ApprovedCertificate {
    /// The value of the [`ISSUANCE_CONTEXT_OID`] extension; `None` unless the certificate is for a
    /// gateway.
    pub fn issuance_context(&self) -> Option<String> {
        if !self.is_for_gateway {
            return None;
        }

        let context = IssuanceContext {
            provider: self.provider().to_owned(),
            client: Some(self.client.clone()),
            policy: Some(self.policy()),
            bound: self.is_bound(),
            is_workload: self.is_workload(),
            extra: self.identity().extra().clone(),
            issued: self.issued_at,
            claims_time: self.claims_time,
            scope: self.scope.clone(),
        };
        Some(serde_json::to_string(&context).expect("the value serializes to JSON"))
    }
}

/// Returns `None` if the subject has an unknown or malformed attribute, or does not have exactly
/// one session marker.
fn read_subject<'a>(certificate: &'a X509Certificate<'_>) -> Option<Subject<'a>> {
    let mut username = "";
    let mut uid = "";
    let mut groups = Vec::new();
    let mut markers = Vec::new();

    for attribute in certificate.subject().iter_attributes() {
        let oid = attribute.attr_type();
        let value = attribute.as_str().ok()?;

        if *oid == OID_X509_COMMON_NAME {
            username = value;
        } else if *oid == OID_X509_ORGANIZATION_NAME && value.starts_with(GROUP_PREFIX) {
            markers.push(value);
        } else if *oid == OID_X509_ORGANIZATION_NAME {
            groups.push(value);
        } else if oid.as_bytes() == UID_OID.as_bytes() {
            uid = value;
        } else {
            return None;
        }
    }

    let [marker] = markers[..] else { return None };
    Some(Subject {
        username,
        uid,
        groups,
        marker,
    })
}

/// Reads the [`ISSUANCE_CONTEXT_OID`] extension. Returns `None` if it is missing or malformed, or
/// if the certificate has an unknown critical extension.
fn read_issuance_context(certificate: &X509Certificate<'_>) -> Option<IssuanceContext> {
    let mut context = None;
    for extension in certificate.extensions() {
        if extension.oid.as_bytes() == ISSUANCE_CONTEXT_OID.as_bytes() {
            let text = Utf8StringRef::from_der(extension.value).ok()?;
            context = Some(serde_json::from_str(text.as_str()).ok()?);
        } else if extension.critical && extension.parsed_extension().unsupported() {
            return None;
        }
    }

    context
}

/// Whether the first common name is a break-glass username. The certificate is not verified, so use
/// this only to select how to verify it.
fn has_break_glass_name(der: &[u8]) -> bool {
    let Ok((_, certificate)) = X509Certificate::from_der(der) else {
        return false;
    };
    let Some(name) = certificate.subject().iter_common_name().next() else {
        return false;
    };

    name.as_str()
        .is_ok_and(|name| name.starts_with(USER_PREFIX))
}

/// Whether the common name is [`PLACEHOLDER_NAME`]. The certificate is not verified, so use this
/// only to select an error message.
fn has_placeholder_name(der: &[u8]) -> bool {
    X509Certificate::from_der(der).is_ok_and(|(_, certificate)| {
        let mut names = certificate.subject().iter_common_name();
        names.any(|name| name.as_str() == Ok(PLACEHOLDER_NAME))
    })
}

/// Whether `key`, a SubjectPublicKeyInfo, has signed the certificate with its own algorithm. With
/// another hash function, [`with_negated_signature`] would compute on the wrong curve.
fn is_issued_by(certificate: &X509Certificate<'_>, key: &[u8]) -> bool {
    let Ok((_, key)) = SubjectPublicKeyInfo::from_der(key) else {
        return false;
    };

    let signature_oid = certificate.signature_algorithm.algorithm.as_bytes();
    let has_own_algorithm = KeyAlgorithm::of_point(&key.subject_public_key.data)
        .is_some_and(|algorithm| algorithm.signature_oid().as_bytes() == signature_oid);
    has_own_algorithm && certificate.verify_signature(Some(&key)).is_ok()
}

/// Whether the fields outside the signed part of the certificate have the encoding that issuers
/// use. An attacker could otherwise re-encode them to change the credential ID and evade a
/// revocation.
fn is_canonical(der: &[u8]) -> bool {
    x509_cert::Certificate::from_der(der).is_ok_and(|parsed| {
        parsed.signature_algorithm() == parsed.tbs_certificate().signature()
            && !parsed.signature().has_unused_bits()
    })
}

/// Returns the certificate with its ECDSA signature (r, s) replaced by (r, -s), which is equally
/// valid and which anyone can compute. Issuers produce signatures of both forms, so the gateway
/// cannot reject either form.
pub(super) fn with_negated_signature(der: &[u8]) -> Option<Vec<u8>> {
    let mut fields = Vec::<Any>::from_der(der).ok()?;
    let [_, algorithm_field, signature_field] = &mut fields[..] else {
        return None;
    };
    let identifier: AlgorithmIdentifierOwned = algorithm_field.decode_as().ok()?;
    let algorithm = KeyAlgorithm::find(|algorithm| algorithm.signature_oid() == identifier.oid)?;
    let bits: BitString = signature_field.decode_as().ok()?;

    let negated_bits = BitString::from_bytes(&negate(algorithm, bits.as_bytes()?)?).ok()?;
    *signature_field = Any::encode_from(&negated_bits).ok()?;

    fields.to_der().ok()
}

fn negate(algorithm: KeyAlgorithm, signature: &[u8]) -> Option<Vec<u8>> {
    match algorithm {
        KeyAlgorithm::EcdsaP256 => {
            use p256::ecdsa::Signature;
            let (r, s) = Signature::from_der(signature).ok()?.split_scalars();
            let negated = Signature::from_scalars(r, -s).ok()?;
            Some(negated.to_der().as_bytes().to_vec())
        }
        KeyAlgorithm::EcdsaP384 => {
            use p384::ecdsa::Signature;
            let (r, s) = Signature::from_der(signature).ok()?.split_scalars();
            let negated = Signature::from_scalars(r, -s).ok()?;
            Some(negated.to_der().as_bytes().to_vec())
        }
    }
}
