//! The approver's side of a ceremony: signs one request with one share.
//!
//! If the quorum needs only one more holder, that holder signs immediately. Otherwise there are two
//! rounds: each holder sends a commitment to its nonces, and signs once all holders have committed.
//! Reusing a nonce would leak the share, so nonces exist only in [`PendingApproval`], which cannot
//! be cloned or serialized and is consumed by signing.

use frost_ed25519::round1::{self, SigningCommitments, SigningNonces};
use frost_ed25519::round2::{self, SignatureShare};
use frost_ed25519::{Error as FrostError, SigningPackage};
use gatepass_break_glass::armor::Armored;
use gatepass_break_glass::kit::Hash;
use gatepass_break_glass::name::Name;
use gatepass_break_glass::request::{Request, RequestError, Signers};
use rand_core::{CryptoRng, RngCore};
use serde::{Deserialize, Serialize};

use crate::share::Share;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct HolderResponse {
    pub request: Hash,
    /// The sender's claimed name. It is authenticated only when `share` is present and verifies.
    pub holder: Name,
    /// Commitments to two nonces (RFC 9591, section 5.1).
    pub commitments: SigningCommitments,
    /// The signature share (RFC 9591, section 5.2). Absent until all signers have committed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share: Option<SignatureShare>,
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
}

#[must_use]
pub enum Approval {
    /// The holder completed the quorum and has signed.
    Signed(HolderResponse),
    /// The holder has committed and waits for round two.
    Committed(Box<PendingApproval>, HolderResponse),
}

/// A holder's state between the two rounds.
pub struct PendingApproval {
    share: Share,
    request: Request,
    nonces: SigningNonces,
    commitments: SigningCommitments,
}

/// Commits to a request, and also signs it if this holder completes the quorum.
pub fn approve_request(
    share: Share,
    request: Request,
    rng: &mut (impl RngCore + CryptoRng),
) -> Result<Approval, ApprovalError> {
    // Building the message to sign validates the request, so an invalid request is rejected before
    // any commitment is made.
    request.message(share.kit())?;

    let (nonces, commitments) = round1::commit(share.key().signing_share(), rng);
    let mut signers = request.terms().signers.clone();
    if signers
        .insert(*share.key().identifier(), commitments)
        .is_some()
    {
        return Err(ApprovalError::AlreadyApproved(share.holder().clone()));
    }

    let round_two = RoundTwo {
        request: request.hash(),
        signers,
    };
    let completes_quorum = round_two.signers.len() == share.kit().threshold();
    let pending = PendingApproval {
        share,
        request,
        nonces,
        commitments,
    };

    if completes_quorum {
        pending
            .sign(&round_two)
            .map(Approval::Signed)
            .map_err(|(_, error)| error)
    } else {
        let response = pending.response(None);
        Ok(Approval::Committed(Box::new(pending), response))
    }
}

impl PendingApproval {
    /// Signs in round two. An invalid message does not consume the nonces, so the caller can retry
    /// with the correct one.
    #[expect(
        clippy::result_large_err,
        reason = "the error holds the state for a retry"
    )]
    pub fn sign(self, round_two: &RoundTwo) -> Result<HolderResponse, (Self, ApprovalError)> {
        match self.signing_package(round_two) {
            Err(error) => Err((self, error)),
            Ok(package) => match round2::sign(&package, &self.nonces, self.share.key()) {
                Ok(signature_share) => Ok(self.response(Some(signature_share))),
                Err(error) => Err((self, error.into())),
            },
        }
    }

    fn signing_package(&self, round_two: &RoundTwo) -> Result<SigningPackage, ApprovalError> {
        let RoundTwo { request, signers } = round_two;
        if *request != self.request.hash() {
            return Err(ApprovalError::RequestMismatch);
        }
        let kit = self.share.kit();
        let has_own_commitment =
            signers.get(self.share.key().identifier()) == Some(&self.commitments);
        if !has_own_commitment || signers.len() != kit.threshold() {
            return Err(ApprovalError::InvalidSigners);
        }
        Ok(SigningPackage::new(
            signers.clone(),
            &self.request.message(kit)?,
        ))
    }

    fn response(&self, signature_share: Option<SignatureShare>) -> HolderResponse {
        HolderResponse {
            request: self.request.hash(),
            holder: self.share.holder().clone(),
            commitments: self.commitments,
            share: signature_share,
        }
    }
}
