//! Configuration: the [`settings`] merged from flags, environment, kubeconfig and configuration
//! file, and the [`trusted_issuers`] that this machine has pinned.

pub mod ca_bundle;
pub mod ca_expiry;
pub mod settings;
pub mod trusted_issuers;
