//! The result of a ceremony. Anyone who has the kit can rebuild it from the signature shares, and
//! so verify who signed.

use std::collections::BTreeMap;

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXLOWER;
use frost_ed25519::round2::SignatureShare;
use frost_ed25519::{Error as FrostError, Identifier, SigningPackage, aggregate};

use crate::certificate;
use crate::kit::{Kit, signature_bytes};
use crate::name::Name;
use crate::request::{Request, RequestError, Signers};

pub type SignatureShares = BTreeMap<Identifier, SignatureShare>;

/// A signed request, with proof of who signed it.
#[derive(Clone, Debug)]
pub struct Grant {
    pub request: Request,
    pub signers: Signers,
    pub shares: SignatureShares,
    pub holders: Vec<Name>,
    /// `None` for a drill.
    pub certificate: Option<Certificate>,
}

/// A certificate that a quorum signed.
#[derive(Clone, Debug)]
pub struct Certificate {
    pub pem: String,
    /// `X509SHA256=…`, as the API server reports it.
    pub credential_id: String,
}

#[derive(Debug, thiserror::Error)]
pub enum GrantError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Frost(#[from] FrostError),
    #[error(transparent)]
    Certificate(#[from] der::Error),
}

/// Verifies each signature share and aggregates them. Only the holder of a key share can produce
/// its signature share.
pub fn aggregate_grant(
    kit: &Kit,
    request: Request,
    signers: Signers,
    shares: SignatureShares,
) -> Result<Grant, GrantError> {
    let message = request.message(kit)?;
    for (id, share) in &shares {
        verify_share(kit, &signers, *id, share, &message)?;
    }

    let package = SigningPackage::new(signers.clone(), &message);
    let signature = aggregate(&package, &shares, &kit.payload().keys)?;

    let certificate = if request.is_drill() {
        None
    } else {
        let der = certificate::assemble(&message, &signature_bytes(&signature))?;
        Some(Certificate {
            pem: certificate::pem(&der),
            credential_id: format!(
                "X509SHA256={}",
                HEXLOWER.encode(digest(&SHA256, &der).as_ref())
            ),
        })
    };

    let holders = kit.holders().filter(|(id, _)| shares.contains_key(id));
    Ok(Grant {
        holders: holders.map(|(_, name)| name.clone()).collect(),
        request,
        signers,
        shares,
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
    let keys = &kit.payload().keys;
    let verifying_share = keys
        .verifying_shares()
        .get(&id)
        .ok_or(FrostError::UnknownIdentifier)?;
    let package = SigningPackage::new(signers.clone(), message);
    frost_core::verify_signature_share(id, verifying_share, share, &package, keys.verifying_key())
}
