//! The messages that follow a request.

use frost_ed25519::round1::SigningCommitments;
use frost_ed25519::round2::SignatureShare;
use gatepass_break_glass::approval::Signature;
use gatepass_break_glass::armor::Armored;
use gatepass_break_glass::kit::Hash;
use gatepass_break_glass::name::Name;
use gatepass_break_glass::request::{Request, Signers};
use serde::{Deserialize, Serialize};

use crate::share::Share;

/// A P-384 kit's holder sends `signature`. An Ed25519 kit's sends `commitments` and `share`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct HolderResponse {
    pub request: Hash,
    /// The sender's claimed name. Only a valid `signature` or `share` authenticates it.
    pub holder: Name,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signature: Option<Signature>,
    /// Commitments to two nonces (RFC 9591, section 5.1).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commitments: Option<SigningCommitments>,
    /// The signature share (RFC 9591, section 5.2). Absent until all signers have committed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub share: Option<SignatureShare>,
}

impl HolderResponse {
    pub(crate) fn new(request: &Request, share: &Share) -> Self {
        Self {
            request: request.hash(),
            holder: share.holder().clone(),
            signature: None,
            commitments: None,
            share: None,
        }
    }
}

impl Armored for HolderResponse {
    const LABEL: &'static str = "GATEPASS ANSWER";
}

/// The message that the requester sends to all signers once they have committed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RoundTwo {
    pub request: Hash,
    pub signers: Signers,
}

impl Armored for RoundTwo {
    const LABEL: &'static str = "GATEPASS ROUND TWO";
}
