//! Verifies and identifies the client certificates of both kinds of kit.

pub mod approved;

use crate::certificate::{Leaf, LeafError, signed};
use crate::kit::{Hash, Keys, Kit, ca_key};
use crate::words::sha256;

/// Verifies that a client certificate (DER) was signed by this kit's quorum, has exactly the
/// form that a quorum signs, and is valid at the gateway with the URL `issuer`. The caller must
/// have checked that the gateway accepts this kit, and must still check the current time.
pub fn verify_leaf(kit: &Kit, der: &[u8], issuer: &str) -> Result<Leaf, LeafError> {
    let leaf = match &kit.payload().keys {
        Keys::Shared(keys) => {
            let key = ca_key(keys).expect("a verified kit has a valid key");
            signed::verify(der, kit.ca(), &key)?
        }
        Keys::Individual { .. } => approved::verify(der, kit)?,
    };

    if !kit.allows(&leaf.issuers) {
        return Err(LeafError::UnexpectedContent);
    }
    if kit.payload().fleet && !leaf.issuers.contains(issuer) {
        return Err(LeafError::OtherIssuers);
    }
    Ok(leaf)
}

/// The credential ID of any client certificate (DER).
///
/// Holders can approve one request again, which gives another certificate. The ID of an
/// [`approved`] certificate therefore comes from its request, or it could evade its revocation.
pub fn credential_id(der: &[u8]) -> String {
    match approved::read_proof(der) {
        Some((request, _)) => format_id(request.hash()),
        None => id_of_bytes(der),
    }
}

/// The credential ID that an API server derives from a certificate (DER). A stored revocation may
/// name any emergency certificate by this ID.
pub fn id_of_bytes(der: &[u8]) -> String {
    format_id(Hash(sha256(&[der])))
}

fn format_id(hash: Hash) -> String {
    format!("X509SHA256={hash}")
}
