//! The errors of creating a kit, and of both sides of a ceremony.

use aws_lc_rs::error::Unspecified;
use frost_ed25519::Error as FrostError;
use gatepass_break_glass::grant::GrantError;
use gatepass_break_glass::kit::KitError;
use gatepass_break_glass::name::Name;
use gatepass_break_glass::request::RequestError;
use gatepass_break_glass::words::Words;

#[derive(Debug, thiserror::Error)]
pub enum KeygenError {
    #[error(transparent)]
    Kit(#[from] KitError),
    #[error("failed to generate the key shares ({0}); run `init` again")]
    Frost(#[from] FrostError),
    #[error("failed to generate the holders' keys; run `init` again")]
    Ecdsa(#[from] Unspecified),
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

/// Ceremony errors. A rejected response does not discard earlier progress.
#[derive(Debug, thiserror::Error)]
pub enum CeremonyError {
    #[error("invalid request: {0}")]
    Request(#[from] RequestError),
    #[error(
        "this response is for a different request, possibly an earlier one (that request's \
         verification words: {received}; this request's: {expected})"
    )]
    RequestMismatch {
        /// The verification words of the request that the response is for.
        received: Words,
        /// The verification words of this request.
        expected: Words,
    },
    #[error("{0} is not a holder of this kit")]
    UnknownHolder(Name),
    /// The response claims to be from a holder who signs on this machine. Such a holder never sends
    /// a response.
    #[error(
        "{0} has already approved on this machine, so a response from {0} is either forged or \
         redundant"
    )]
    LocalHolder(Name),
    #[error("the response of {0} was already counted")]
    Repeated(Name),
    #[error(
        "this is the earlier answer of {0}, from the first round; paste the one that {0} sends \
         after receiving the ROUND TWO message"
    )]
    FirstRoundResponse(Name),
    #[error("{0} has already sent a different response")]
    ConflictingResponse(Name),
    #[error("the quorum is already complete, so the approval of {0} is not needed")]
    NotNeeded(Name),
    #[error(
        "ignored a response from {0} with a missing or invalid signature; a valid response will \
         still be accepted"
    )]
    InvalidShare(Name),
    #[error("some responses are still missing")]
    Incomplete,
    #[error("failed to combine the signature shares: {0}")]
    Frost(#[from] FrostError),
    #[error("failed to sign with a share on this machine; start a new request")]
    Ecdsa(#[from] Unspecified),
    #[error("failed to build the certificate: {0}")]
    Certificate(#[from] der::Error),
}

impl From<GrantError> for CeremonyError {
    fn from(error: GrantError) -> Self {
        match error {
            GrantError::Request(error) => Self::Request(error),
            GrantError::Frost(error) => Self::Frost(error),
            GrantError::Certificate(error) => Self::Certificate(error),
            GrantError::NoQuorum => Self::Incomplete,
        }
    }
}
