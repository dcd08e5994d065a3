//! The requester's side of a ceremony: collects responses, signs last and builds the certificate.

use aws_lc_rs::error::Unspecified;
use frost_ed25519::Error as FrostError;
use gatepass_break_glass::grant::{Grant, GrantError};
use gatepass_break_glass::issuers::Issuers;
use gatepass_break_glass::kit::Kit;
use gatepass_break_glass::name::Name;
use gatepass_break_glass::request::{Request, RequestError, RequestKind, Signers, Terms};
use gatepass_break_glass::words::Words;
use rand_core::CryptoRngCore;
use time::OffsetDateTime;

use crate::approver::{HolderResponse, RoundTwo};
use crate::scheme::{self, Collector};
use crate::share::Share;

pub struct Ceremony<'k> {
    kit: &'k Kit,
    /// The holders who sign in this process.
    local_holders: Vec<Name>,
    collector: Box<dyn Collector + 'k>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum NextStep {
    /// Wait for more responses.
    Wait {
        /// The number of responses still needed.
        needed: usize,
        /// The holders who can still respond.
        candidates: Vec<Name>,
    },
    /// Send this message to every holder who responded. Each of them then responds again.
    Send(RoundTwo),
    /// Call [`Ceremony::finish`].
    Finish,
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

impl<'k> Ceremony<'k> {
    /// Creates a request. `shares` has the key share of each holder who approved on this machine.
    pub fn begin(
        kit: &'k Kit,
        requester: Name,
        time: OffsetDateTime,
        kind: RequestKind,
        issuers: Issuers,
        shares: &[Share],
        rng: &mut dyn CryptoRngCore,
    ) -> Result<Self, CeremonyError> {
        let terms = Terms {
            kit: kit.hash(),
            by: requester,
            time: time.truncate_to_second(),
            ask: kind,
            issuers,
            signers: Signers::new(),
        };
        let collector = scheme::of(kit.algorithm()).begin(kit, terms, shares, rng);
        collector.request().message(kit)?;

        Ok(Self {
            kit,
            local_holders: shares.iter().map(Share::holder).cloned().collect(),
            collector,
        })
    }

    pub fn request(&self) -> &Request {
        self.collector.request()
    }

    pub fn needs_remote_holders(&self) -> bool {
        self.local_holders.len() < self.kit.threshold()
    }

    /// Advances the ceremony and returns the next action.
    pub fn step(&mut self) -> NextStep {
        self.collector.step()
    }

    /// Adds a response. An attacker can send one in any holder's name, because only its signature
    /// is authenticated. A signature is therefore accepted only if it verifies, and this method
    /// never replaces an earlier response.
    pub fn add_response(&mut self, response: &HolderResponse) -> Result<(), CeremonyError> {
        if response.request != self.request().hash() {
            return Err(CeremonyError::RequestMismatch {
                received: Words::from_hash(&response.request.0),
                expected: self.request().words(),
            });
        }

        let holder = &response.holder;
        if self.kit.position(holder).is_none() {
            return Err(CeremonyError::UnknownHolder(holder.clone()));
        }
        if self.local_holders.contains(holder) {
            return Err(CeremonyError::LocalHolder(holder.clone()));
        }

        self.collector.add_response(response)
    }

    /// Accepts a response that failed with [`CeremonyError::ConflictingResponse`] or
    /// [`CeremonyError::NotNeeded`], after the user has confirmed it. If round two has started, all
    /// other remote holders must then respond again, because nonces are single-use.
    pub fn replace_response(&mut self, response: &HolderResponse) -> Result<(), CeremonyError> {
        self.collector.make_room_for(response);
        self.add_response(response)
    }

    /// Signs with the local shares, and builds the grant.
    pub fn finish(self) -> Result<Grant, CeremonyError> {
        self.collector.finish()
    }
}
