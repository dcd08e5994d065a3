//! The requester's side of a ceremony: collects responses, signs last and builds the certificate.

use gatepass_break_glass::grant::Grant;
use gatepass_break_glass::issuers::Issuers;
use gatepass_break_glass::kit::Kit;
use gatepass_break_glass::name::Name;
use gatepass_break_glass::request::{Request, RequestKind, Signers, Terms};
use gatepass_break_glass::words::Words;
use rand_core::CryptoRngCore;
use time::OffsetDateTime;

pub use crate::error::CeremonyError;
use crate::message::HolderResponse;
pub use crate::scheme::NextStep;
use crate::scheme::{self, Collector};
use crate::share::Share;

pub struct Ceremony<'k> {
    kit: &'k Kit,
    /// The holders who sign in this process.
    local_holders: Vec<Name>,
    collector: Box<dyn Collector + 'k>,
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
