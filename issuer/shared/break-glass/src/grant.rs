//! The result of a ceremony. Anyone who has the kit can rebuild it from its [`Proof`], and so
//! verify who signed.

use std::collections::BTreeMap;

use frost_ed25519::round2::SignatureShare;
use frost_ed25519::{Error as FrostError, Identifier, SigningPackage, aggregate};
use rustls_pki_types::CertificateDer;

use crate::approval::{Approval, is_quorum};
use crate::certificate::{self, signed};
use crate::credential::{approved, credential_id};
use crate::kit::{Kit, signature_bytes};
use crate::name::Name;
use crate::request::{Request, RequestError, Signers};

pub type SignatureShares = BTreeMap<Identifier, SignatureShare>;

/// A signed request, with proof of who signed it.
#[derive(Clone, Debug)]
pub struct Grant {
    pub request: Request,
    pub proof: Proof,
    pub holders: Vec<Name>,
    /// `None` for a drill.
    pub certificate: Option<Certificate>,
}

/// What the holders contributed to a grant.
#[derive(Clone, Debug)]
pub enum Proof {
    /// For an Ed25519 kit.
    Shares(Signers, SignatureShares),
    /// For a P-384 kit.
    Approvals(Vec<Approval>),
}

/// A certificate that a quorum signed.
#[derive(Clone, Debug)]
pub struct Certificate {
    pub der: CertificateDer<'static>,
    pub pem: String,
    /// `X509SHA256=…`, as in audit logs.
    pub credential_id: String,
}

impl From<CertificateDer<'static>> for Certificate {
    fn from(der: CertificateDer<'static>) -> Self {
        Self {
            pem: certificate::pem(&der),
            credential_id: credential_id(&der),
            der,
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum GrantError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Frost(#[from] FrostError),
    #[error(transparent)]
    Certificate(#[from] der::Error),
    #[error("the signatures are not those of a quorum of this kit")]
    NoQuorum,
}

/// Verifies the approvals of a P-384 kit's holders, and builds the certificate around them.
pub fn approved_grant(
    kit: &Kit,
    request: Request,
    approvals: Vec<Approval>,
) -> Result<Grant, GrantError> {
    if !is_quorum(&approvals, kit, &request.message(kit)?) {
        return Err(GrantError::NoQuorum);
    }

    let certificate = match request.leaf(kit)? {
        Some(leaf) => Some(approved::build(kit, &leaf, &request, &approvals)?.into()),
        None => None,
    };

    Ok(Grant {
        holders: approvals.iter().map(|one| one.holder.clone()).collect(),
        request,
        proof: Proof::Approvals(approvals),
        certificate,
    })
}

/// Verifies each signature share and aggregates them. Only the holder of a key share can produce
/// its signature share.
pub fn aggregate_grant(
    kit: &Kit,
    request: Request,
    signers: Signers,
    shares: SignatureShares,
) -> Result<Grant, GrantError> {
    let keys = kit.shared_keys().ok_or(GrantError::NoQuorum)?;
    let message = request.message(kit)?;
    for (id, share) in &shares {
        verify_share(kit, &signers, *id, share, &message)?;
    }

    let package = SigningPackage::new(signers.clone(), &message);
    let signature = aggregate(&package, &shares, keys)?;

    let certificate = if request.is_drill() {
        None
    } else {
        Some(signed::assemble(&message, &signature_bytes(&signature))?.into())
    };

    let holders = kit.holders().filter(|(id, _)| shares.contains_key(id));
    Ok(Grant {
        holders: holders.map(|(_, name)| name.clone()).collect(),
        request,
        proof: Proof::Shares(signers, shares),
        certificate,
    })
}

/// Verifies one holder's signature share (RFC 9591, section 5.4).
pub fn verify_share(
    kit: &Kit,
    signers: &Signers,
    id: Identifier,
    share: &SignatureShare,
    message: &[u8],
) -> Result<(), FrostError> {
    let keys = kit.shared_keys().ok_or(FrostError::UnknownIdentifier)?;
    let verifying_share = keys
        .verifying_shares()
        .get(&id)
        .ok_or(FrostError::UnknownIdentifier)?;
    let package = SigningPackage::new(signers.clone(), message);
    frost_core::verify_signature_share(id, verifying_share, share, &package, keys.verifying_key())
}
