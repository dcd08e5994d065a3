//! The approver's side of a ceremony: signs one request with one share.

use aws_lc_rs::error::Unspecified;
use frost_ed25519::Error as FrostError;
use frost_ed25519::round1::SigningCommitments;
use frost_ed25519::round2::SignatureShare;
use gatepass_break_glass::approval::Signature;
use gatepass_break_glass::armor::Armored;
use gatepass_break_glass::event::Event;
use gatepass_break_glass::kit::Hash;
use gatepass_break_glass::name::Name;
use gatepass_break_glass::request::{Request, RequestError, Signers};
use rand_core::CryptoRngCore;
use serde::{Deserialize, Serialize};

use crate::scheme;
pub use crate::scheme::frost::approver::PendingApproval;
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

#[derive(Debug, thiserror::Error)]
pub enum ApprovalError {
    #[error("the request was rejected: {0}")]
    Request(#[from] RequestError),
    /// The request already lists this holder among those who sign on the requester's machine.
    #[error("{0} has already approved this request on the requester's machine")]
    AlreadyApproved(Name),
    /// The round-two message belongs to another request.
    #[error(
        "the pasted message is not for the request that you approved, which may indicate an \
         attack; ask the requester for the correct one"
    )]
    RequestMismatch,
    /// The signers are not a quorum that includes this holder's commitment.
    #[error(
        "the pasted message does not include your first response, or lists the wrong number of \
         signers; run `approve` again and paste the original request"
    )]
    InvalidSigners,
    #[error("failed to sign ({0}); run `approve` again and paste the original request")]
    Frost(#[from] FrostError),
    #[error("failed to sign; run `approve` again and paste the original request")]
    Ecdsa(#[from] Unspecified),
}

#[must_use]
pub enum Progress {
    Signed(Box<SignedResponse>),
    /// The holder must send this response, and wait for round two.
    Committed(Box<PendingApproval>, Box<HolderResponse>),
}

/// A holder's last response, and the event for the holder's log.
pub struct SignedResponse {
    pub response: HolderResponse,
    pub event: Event,
}

/// Validates a request, and signs it unless that takes a second round.
pub fn approve_request(
    share: Share,
    request: Request,
    rng: &mut dyn CryptoRngCore,
) -> Result<Progress, ApprovalError> {
    scheme::of(share.kit().algorithm()).approve(share, request, rng)
}
