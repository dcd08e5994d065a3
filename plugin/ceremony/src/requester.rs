//! The requester's side of a ceremony: collects responses, signs last and aggregates the signature.

use frost_ed25519::keys::KeyPackage;
use frost_ed25519::round1::{self, SigningNonces};
use frost_ed25519::{Error as FrostError, Identifier, SigningPackage, round2};
use gatepass_break_glass::grant::{
    Grant, GrantError, SignatureShares, aggregate_grant, verify_share,
};
use gatepass_break_glass::issuers::Issuers;
use gatepass_break_glass::kit::Kit;
use gatepass_break_glass::name::Name;
use gatepass_break_glass::request::{Request, RequestError, RequestKind, Signers, Terms};
use gatepass_break_glass::words::Words;
use rand_core::{CryptoRng, RngCore};
use time::OffsetDateTime;

use crate::approver::{HolderResponse, RoundTwo};
use crate::share::Share;

pub struct Ceremony<'k> {
    kit: &'k Kit,
    request: Request,
    /// The holders who sign in this process. They sign only in `finish`, after all remote holders
    /// have signed.
    local_keys: Vec<(KeyPackage, SigningNonces)>,
    signers: Signers,
    /// The signature shares received from remote holders.
    shares: SignatureShares,
    is_round_two: bool,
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
    #[error("failed to build the certificate: {0}")]
    Certificate(#[from] der::Error),
}

impl From<GrantError> for CeremonyError {
    fn from(error: GrantError) -> Self {
        match error {
            GrantError::Request(error) => Self::Request(error),
            GrantError::Frost(error) => Self::Frost(error),
            GrantError::Certificate(error) => Self::Certificate(error),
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
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Result<Self, CeremonyError> {
        let mut local_keys = Vec::new();
        let mut signers = Signers::new();
        for share in shares {
            let (nonces, commitments) = round1::commit(share.key().signing_share(), rng);
            signers.insert(*share.key().identifier(), commitments);
            local_keys.push((share.key().clone(), nonces));
        }

        let request = Request::new(Terms {
            kit: kit.hash(),
            by: requester,
            time: time.truncate_to_second(),
            ask: kind,
            issuers,
            signers: signers.clone(),
        });
        request.message(kit)?;

        Ok(Self {
            kit,
            request,
            local_keys,
            signers,
            shares: SignatureShares::new(),
            is_round_two: false,
        })
    }

    pub fn request(&self) -> &Request {
        &self.request
    }

    /// Advances the ceremony and returns the next action.
    pub fn step(&mut self) -> NextStep {
        let threshold = self.kit.threshold();
        let wait_for = |count: usize, is_missing: &dyn Fn(&Identifier) -> bool| {
            let holders = self.kit.holders().filter(|(id, _)| is_missing(id));
            NextStep::Wait {
                needed: threshold - count,
                candidates: holders.map(|(_, name)| name.clone()).collect(),
            }
        };

        if self.signers.len() < threshold {
            return wait_for(self.signers.len(), &|id| !self.signers.contains_key(id));
        }
        if self.shares.len() + self.local_keys.len() == threshold {
            return NextStep::Finish;
        }
        if !self.is_round_two {
            self.is_round_two = true;
            return NextStep::Send(RoundTwo {
                request: self.request.hash(),
                signers: self.signers.clone(),
            });
        }

        let is_local = |id: &Identifier| self.request.terms().signers.contains_key(id);
        wait_for(self.shares.len() + self.local_keys.len(), &|id| {
            self.signers.contains_key(id) && !is_local(id) && !self.shares.contains_key(id)
        })
    }

    /// Adds a response. An attacker can send one in any holder's name, because only the signature
    /// share is authenticated. A signature share is therefore accepted only if it verifies, and
    /// this method never replaces an earlier response.
    pub fn add_response(&mut self, response: &HolderResponse) -> Result<(), CeremonyError> {
        let holder = || response.holder.clone();
        if response.request != self.request.hash() {
            return Err(CeremonyError::RequestMismatch {
                received: Words::from_hash(&response.request.0),
                expected: self.request.words(),
            });
        }

        let id = self
            .kit
            .identifier(&response.holder)
            .ok_or_else(|| CeremonyError::UnknownHolder(holder()))?;
        let local_signers = &self.request.terms().signers;
        if local_signers.contains_key(&id) {
            return Err(CeremonyError::LocalHolder(holder()));
        }

        let threshold = self.kit.threshold();
        let mut signers = self.signers.clone();
        match signers.get(&id) {
            Some(recorded) if *recorded == response.commitments => {}
            None if signers.len() < threshold => drop(signers.insert(id, response.commitments)),
            // The signature share was made with a different commitment than the one recorded for
            // this holder.
            Some(_) if response.share.is_some() => {
                return Err(CeremonyError::InvalidShare(holder()));
            }
            Some(_) => return Err(CeremonyError::ConflictingResponse(holder())),
            None => return Err(CeremonyError::NotNeeded(holder())),
        }

        match response.share {
            Some(share) if signers.len() == threshold => {
                let message = self.request.message(self.kit)?;
                verify_share(self.kit, &signers, id, &share, &message)
                    .map_err(|_| CeremonyError::InvalidShare(holder()))?;
                self.shares.insert(id, share);
            }
            // A response without a signature share is valid only if several remote holders are
            // needed. If only one is needed, that holder signs in the first response.
            None if local_signers.len() + 1 < threshold => {}
            _ => return Err(CeremonyError::InvalidShare(holder())),
        }

        self.signers = signers;
        Ok(())
    }

    /// Accepts a response that failed with [`CeremonyError::ConflictingResponse`] or
    /// [`CeremonyError::NotNeeded`], after the user has confirmed it. If round two has started, all
    /// other remote holders must then respond again, because nonces are single-use.
    pub fn replace_response(&mut self, response: &HolderResponse) -> Result<(), CeremonyError> {
        if std::mem::take(&mut self.is_round_two) {
            self.signers = self.request.terms().signers.clone();
            self.shares.clear();
        } else if let Some(id) = self.kit.identifier(&response.holder) {
            self.signers.remove(&id);
        }
        self.add_response(response)
    }

    /// Signs with the local key shares and aggregates the signature.
    pub fn finish(mut self) -> Result<Grant, CeremonyError> {
        if self.shares.len() + self.local_keys.len() != self.kit.threshold() {
            return Err(CeremonyError::Incomplete);
        }
        let message = self.request.message(self.kit)?;
        let package = SigningPackage::new(self.signers.clone(), &message);
        for (key, nonces) in self.local_keys {
            self.shares
                .insert(*key.identifier(), round2::sign(&package, &nonces, &key)?);
        }
        Ok(aggregate_grant(
            self.kit,
            self.request,
            self.signers,
            self.shares,
        )?)
    }
}
