//! The conditions for `rotate --algorithm`.

use gatepass_algorithm::KeyAlgorithm;
use gatepass_core::policy::key_rotation::{Keys, Step};
use kube::api::ResourceExt as _;

use super::pod::{Pod, image};
use crate::ca::pki;

#[derive(Debug, thiserror::Error)]
pub enum MigrationError {
    #[error(
        "no key was changed, because these pods run another image, which may not support the \
         algorithm: {}. Finish the upgrade or rollback, then run the command again",
        .0.join(", ")
    )]
    OtherImage(Vec<String>),
    #[error(
        "no key was changed, because a rotation to another algorithm is still at the step \
         `{step}`. Run the command again when `gatepass-issuer check` shows that it has finished. \
         To switch now, use `rotate --emergency --algorithm {requested}`, which ends every \
         credential"
    )]
    OtherAlgorithm {
        step: &'static str,
        requested: &'static str,
    },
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

    Err(MigrationError::OtherAlgorithm {
        step: step.name(),
        requested: requested.name(),
    })
}

/// Fails unless all pods run the image of `own_pod`. A replica that cannot load the new CA would
/// keep restoring the previous keys.
pub(super) fn check_images(pods: &[Pod], own_pod: &str) -> Result<(), MigrationError> {
    let own_image = pods
        .iter()
        .find(|pod| pod.name_any() == own_pod)
        .and_then(image);

    let others = pods.iter().filter(|pod| image(pod) != own_image);
    let names: Vec<_> = others.map(Pod::name_any).collect();
    if names.is_empty() {
        return Ok(());
    }
    Err(MigrationError::OtherImage(names))
}
