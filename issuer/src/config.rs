//! The configuration. [`Configuration`] is `issuer.yaml` as plain data, and [`RuntimeConfig`] holds the objects that are built from it.
//!
//! Requests read the [`active`] configuration, which [`reload`] replaces when a file changes. [`kubeconfig`] renders the kubeconfig and the
//! setup command for users, and `headlamp` loads the dashboard's files.
//!
//! # Adding a key
//!
//! 1. Add the field in `config/file.rs`, or in its section's module. Its doc comment becomes the description in the schema.
//! 2. Validate it in `config/build.rs`, and test that in `config/tests.rs`.
//! 3. Run `cargo test -p gatepass-issuer`, which updates `config.schema.json`, and commit the result.

pub mod active;
mod authenticators;
mod break_glass;
mod build;
mod deserialize;
mod error;
mod file;
pub(crate) mod headlamp;
pub mod kubeconfig;
mod notifications;
mod proxies;
pub(crate) mod recording;
pub mod reload;
pub(crate) mod signer;
mod sudo;
mod values;
mod web;

pub use build::{RuntimeConfig, ServingValidity, Webhooks};
use error::at_key;
pub use error::{ConfigError, InvalidSetting};
pub use file::Configuration;
pub(crate) use notifications::NotificationFormat;
pub use notifications::Notifications;
pub use web::Web;

#[cfg(test)]
mod tests;
