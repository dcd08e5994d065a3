//! The requester's part in a FROST signature: collects commitments and signature shares, and
//! aggregates them.

use frost_ed25519::keys::KeyPackage;
use frost_ed25519::round1::{self, SigningNonces};
use frost_ed25519::{Identifier, SigningPackage, round2};
use gatepass_break_glass::grant::{Grant, SignatureShares, aggregate_grant, verify_share};
use gatepass_break_glass::kit::Kit;
use gatepass_break_glass::request::{Request, Signers, Terms};
use rand_core::{CryptoRng, RngCore};

use super::key_package;
use crate::error::CeremonyError;
use crate::message::{HolderResponse, RoundTwo};
use crate::scheme::{Collector, NextStep};
use crate::share::Share;

pub(super) struct Rounds<'k> {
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

impl<'k> Rounds<'k> {
    pub(super) fn begin(
        kit: &'k Kit,
        mut terms: Terms,
        local_shares: &[Share],
        rng: &mut (impl RngCore + CryptoRng),
    ) -> Self {
        let mut local_keys = Vec::new();
        for key in local_shares.iter().map(key_package) {
            let (nonces, commitments) = round1::commit(key.signing_share(), rng);
            terms.signers.insert(*key.identifier(), commitments);
            local_keys.push((key, nonces));
        }

        Self {
            kit,
            signers: terms.signers.clone(),
            request: Request::new(terms),
            local_keys,
            shares: SignatureShares::new(),
            is_round_two: false,
        }
    }

    /// A holder who has committed can add only a signature share, and only one.
    fn refuse_repetition(
        &self,
        id: Identifier,
        response: &HolderResponse,
    ) -> Result<(), CeremonyError> {
        let holder = response.holder.clone();
        match (self.shares.get(&id), response.share) {
            (None, Some(_)) => Ok(()),
            (None, None) if self.is_round_two => Err(CeremonyError::FirstRoundResponse(holder)),
            _ => Err(CeremonyError::Repeated(holder)),
        }
    }
}

impl Collector for Rounds<'_> {
    fn request(&self) -> &Request {
        &self.request
    }

    fn step(&mut self) -> NextStep {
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

    fn add_response(&mut self, response: &HolderResponse) -> Result<(), CeremonyError> {
        let holder = || response.holder.clone();
        let id = self.kit.identifier(&response.holder);
        let (Some(id), Some(commitments)) = (id, response.commitments) else {
            return Err(CeremonyError::InvalidShare(holder()));
        };

        let threshold = self.kit.threshold();
        let mut signers = self.signers.clone();
        match signers.get(&id) {
            Some(recorded) if *recorded == commitments => self.refuse_repetition(id, response)?,
            None if signers.len() < threshold => drop(signers.insert(id, commitments)),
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
            None if self.local_keys.len() + 1 < threshold => {}
            _ => return Err(CeremonyError::InvalidShare(holder())),
        }

        self.signers = signers;
        Ok(())
    }

    fn make_room_for(&mut self, response: &HolderResponse) {
        if std::mem::take(&mut self.is_round_two) {
            self.signers = self.request.terms().signers.clone();
            self.shares.clear();
        } else if let Some(id) = self.kit.identifier(&response.holder) {
            self.signers.remove(&id);
        }
    }

    fn finish(mut self: Box<Self>) -> Result<Grant, CeremonyError> {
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
