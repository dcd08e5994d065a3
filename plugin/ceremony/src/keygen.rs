//! Generates a kit and its shares.

use gatepass_break_glass::kit::{Kit, KitAlgorithm};
use rand_core::CryptoRngCore;

pub use crate::error::KeygenError;
use crate::scheme;
use crate::share::Share;
pub use crate::spec::KitSpec;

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
