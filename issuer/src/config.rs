//! The configuration. [`Configuration`] is `issuer.yaml` as plain data, and [`RuntimeConfig`] holds
//! the objects that are built from it.
//!
//! Request handlers use the [`active`] configuration, which [`reload`] replaces when a file
//! changes. [`kubeconfig`] renders the kubeconfig and the setup command for users, and `headlamp`
//! loads the dashboard's files.
//!
//! # Adding a key
//!
//! 1. Add the field in `config/file.rs`, or in its module in `config/sections/`. Its doc comment
//!    becomes the description in the schema.
//! 2. Validate it in `config/policy.rs`, or in `config/build.rs` if that needs a file. Test that in
//!    `config/tests/`.
//! 3. Run `make generate`, which updates `config.schema.json`, and commit the result.
//! 4. Say what its reload does, in `routes/tests/gateway/reloadable_keys.rs`.

pub mod active;
pub(crate) mod authenticators;
mod build;
mod ca_problems;
mod deserialize;
mod error;
pub mod expiry;
mod file;
pub(crate) mod headlamp;
pub(crate) mod key_loader;
pub mod kubeconfig;
mod policy;
mod referenced_file;
pub mod reload;
pub(crate) mod sections;
pub mod serving_chain;
pub(crate) mod serving_key;
pub(crate) mod stream_policy;
mod values;

pub use build::{RuntimeConfig, ServingValidity, Webhooks};
use error::at_key;
pub use error::{ConfigError, InvalidSetting};
pub use file::Configuration;
pub use sections::key_rotation::{LoadedKeys, Unsupported};
pub(crate) use sections::notifications::NotificationFormat;
pub use sections::notifications::Notifications;
pub use sections::web::Web;

#[cfg(test)]
mod tests;
