//! The client certificate of a P-384 kit. No CA signs it. Instead, an extension carries the request
//! and a quorum's approvals, and every other field follows from those.

use der::asn1::{BitString, OctetString};
use der::oid::ObjectIdentifier;
use der::{Any, Decode as _, Encode as _, Sequence};
use gatepass_algorithm::KeyAlgorithm;
use rustls_pki_types::CertificateDer;
use x509_cert::ext::Extension;
use x509_cert::spki::AlgorithmIdentifierOwned;

use crate::approval::{Approval, Signature, is_quorum};
use crate::certificate::{Leaf, LeafError, SignedCertificate, TbsCertificate};
use crate::kit::Kit;
use crate::request::Request;

/// The extension that holds an [`EncodedProof`]. It is not critical, because some clients parse
/// their own certificate.
const PROOF_OID: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.4.1.32473.3");

#[derive(Sequence)]
struct EncodedProof {
    request: String,
    approvals: Vec<EncodedApproval>,
}

#[derive(Sequence)]
struct EncodedApproval {
    holder: String,
    signature: OctetString,
}

/// Verifies a certificate (DER), and believes only the signed request in it.
///
/// Requests and approvals are visible in a chat. Without the comparison of all bytes, anyone who
/// reads them could put them into a certificate for another key.
pub(crate) fn verify(der: &[u8], kit: &Kit) -> Result<Leaf, LeafError> {
    let (request, approvals) = read_proof(der).ok_or(LeafError::Signature)?;
    if request.terms().kit != kit.hash() {
        return Err(LeafError::Signature);
    }

    // A drill has no certificate.
    let (Ok(message), Ok(Some(leaf))) = (request.message(kit), request.leaf(kit)) else {
        return Err(LeafError::UnexpectedContent);
    };

    let rebuilt = build(kit, &leaf, &request, &approvals);
    let matches_request = rebuilt.is_ok_and(|rebuilt| *rebuilt == *der);
    if !matches_request || !is_quorum(&approvals, kit, &message) {
        return Err(LeafError::NotApproved);
    }
    Ok(leaf)
}

/// Builds the certificate, and verifies nothing. `leaf` must come from `request`.
pub fn build(
    kit: &Kit,
    leaf: &Leaf,
    request: &Request,
    approvals: &[Approval],
) -> der::Result<CertificateDer<'static>> {
    let encode = |approval: &Approval| {
        Ok(EncodedApproval {
            holder: approval.holder.to_string(),
            signature: OctetString::new(approval.signature.0.clone())?,
        })
    };
    let proof = EncodedProof {
        request: request.clone().into(),
        approvals: approvals.iter().map(encode).collect::<der::Result<_>>()?,
    };

    let algorithm = AlgorithmIdentifierOwned {
        oid: KeyAlgorithm::EcdsaP384.signature_oid(),
        parameters: None,
    };
    let mut tbs = leaf.to_tbs(kit.ca(), algorithm.clone(), KeyAlgorithm::EcdsaP384)?;
    tbs.extensions.push(Extension {
        extn_id: PROOF_OID,
        critical: false,
        extn_value: OctetString::new(proof.to_der()?)?,
    });

    let certificate = SignedCertificate {
        tbs: Any::encode_from(&tbs)?,
        algorithm,
        signature: placeholder_signature()?,
    };
    Ok(certificate.to_der()?.into())
}

/// Reads the unverified request and approvals. Returns `None` for any other kind of certificate.
pub(super) fn read_proof(der: &[u8]) -> Option<(Request, Vec<Approval>)> {
    let certificate = SignedCertificate::from_der(der).ok()?;
    if certificate.signature != placeholder_signature().ok()? {
        return None;
    }

    let tbs: TbsCertificate = certificate.tbs.decode_as().ok()?;
    let proof = EncodedProof::from_der(tbs.extension(PROOF_OID)?).ok()?;

    let decode = |approval: EncodedApproval| {
        Some(Approval {
            holder: approval.holder.try_into().ok()?,
            signature: Signature(approval.signature.as_bytes().to_vec()),
        })
    };
    let approvals: Option<_> = proof.approvals.into_iter().map(decode).collect();
    Some((proof.request.try_into().ok()?, approvals?))
}

/// A well-formed ECDSA signature, with r = s = 1.
fn placeholder_signature() -> der::Result<BitString> {
    BitString::from_bytes(&vec![1_u8, 1].to_der()?)
}
