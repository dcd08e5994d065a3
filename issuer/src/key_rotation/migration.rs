//! The condition for `rotate --algorithm`.
//!
//! Every replica loads both algorithms. A third one would need a check that no replica lacks it,
//! because a replica that cannot load the new CA keeps restoring the previous keys.

use gatepass_algorithm::KeyAlgorithm;
use gatepass_core::policy::key_rotation::{Keys, Step};

use crate::ca::pki;

#[derive(Debug, thiserror::Error)]
#[error(
    "no key was changed, because a rotation to another algorithm is still at the step `{step}`. \
     Run the command again when `gatepass-issuer check` shows that it has finished. To switch now, \
     use `rotate --emergency --algorithm {requested}`, which ends every credential"
)]
pub struct MigrationError {
    step: &'static str,
    requested: &'static str,
}

/// Fails if a rotation to another algorithm is under way, which the command must not join.
pub(super) fn check_running_rotation(
    keys: &Keys,
    requested: KeyAlgorithm,
) -> Result<(), MigrationError> {
    let step = &keys.rotation.step;
    let target = pki::key_algorithm(&keys.newest().verifying.ca_certificate);
    if *step == Step::Idle || target == Some(requested) {
        return Ok(());
    }

    Err(MigrationError {
        step: step.name(),
        requested: requested.name(),
    })
}
