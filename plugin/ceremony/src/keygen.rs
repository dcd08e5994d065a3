//! Generates a kit and its shares.

use aws_lc_rs::error::Unspecified;
use frost_ed25519::Error as FrostError;
use gatepass_break_glass::kit::{
    Holder, Keys, Kit, KitAlgorithm, KitError, Payload, Server, check_cluster, check_quorum,
};
use rand_core::CryptoRngCore;
use time::OffsetDateTime;

use crate::scheme;
use crate::share::Share;

#[derive(Clone, Debug)]
pub struct KitSpec {
    /// See [`Payload::cluster`].
    pub cluster: String,
    /// `None` for a fleet.
    pub server: Option<Server>,
    pub created: OffsetDateTime,
    /// The number of holders that form a quorum.
    pub threshold: u16,
    pub holders: Vec<Holder>,
}

#[derive(Debug, thiserror::Error)]
pub enum KeygenError {
    #[error(transparent)]
    Kit(#[from] KitError),
    #[error("failed to generate the key shares ({0}); run `init` again")]
    Frost(#[from] FrostError),
    #[error("failed to generate the holders' keys; run `init` again")]
    Ecdsa(#[from] Unspecified),
}

impl KitSpec {
    /// Validates the parameters, so that errors surface before any holder is prompted.
    pub fn check(&self) -> Result<(), KitError> {
        check_cluster(&self.cluster, self.server.as_ref())?;
        check_quorum(self.threshold.into(), &self.holders)
    }

    pub(crate) fn into_payload(self, keys: Keys) -> Payload {
        Payload::new(self.cluster, self.server, self.created, self.holders, keys)
    }
}

/// Generates a kit and every holder's share, entirely in this process's memory.
pub fn generate(
    spec: KitSpec,
    algorithm: KitAlgorithm,
    rng: &mut dyn CryptoRngCore,
) -> Result<(Kit, Vec<Share>), KeygenError> {
    spec.check()?;
    let (kit, secrets) = scheme::of(algorithm).generate(spec, rng)?;

    let holders = kit.payload().holders.iter().zip(secrets);
    let shares =
        holders.map(|(holder, secret)| Share::new(kit.clone(), holder.name.clone(), secret));
    Ok((kit.clone(), shares.collect()))
}
