//! The sections of `issuer.yaml` that have their own validation or runtime settings.

pub(super) mod break_glass;
pub(crate) mod key_rotation;
pub(super) mod notifications;
pub(super) mod proxies;
pub(crate) mod recording;
pub(crate) mod signer;
pub(super) mod sudo;
pub(super) mod web;
