//! The Gatepass issuer. It exchanges OIDC ID tokens for short-lived Kubernetes client certificates,
//! and runs an impersonating gateway in front of the API server.
//!
//! `gatepass-core` makes the access decisions, `gatepass-enforcement` applies them at the gateway,
//! and `gatepass-transport` moves the bytes. This crate has the rest, and assembles a replica in
//! `commands/serve.rs`. Start at `routes/certificates.rs`, which verifies, decides, signs and
//! audits one exchange.
//!
//! Each module depends only on those below it:
//!
//! | module | contents |
//! |---|---|
//! | [`commands`], [`cli`] | `serve`, `init`, `check` and the other subcommands; their arguments |
//! | `drain` | keeps shells and port forwards open while a replica stops |
//! | [`routes`] | the issuer's HTTP API, the webhooks for API servers, and the web pages |
//! | [`app`] | the state that the routes share, and the part of it that the gateway gets |
//! | [`notifications`] | messages to a webhook about role requests and break-glass use |
//! | [`key_rotation`] | rotates the keys in the chart's Secret |
//! | [`config`] | `issuer.yaml`, the objects built from it, and reloading |
//! | [`ca`] | signers, key generation and pod certificates |
//! | [`statuses`] | writes the status of revocations, including the accounts of a block |
//! | `accounts` | the users that the replicas have seen, and the record that they share |
//! | [`kubernetes`], [`oidc`], [`peers`] | calls to the API server, identity providers and replicas |
//! | `detached` | runs work that outlives its request |
//! | [`telemetry`] | the log, and findings |
//!
//! This crate may depend on every other crate under `issuer/`, and on none under `plugin/`.

mod accounts;
pub mod app;
pub mod ca;
pub mod cli;
pub mod commands;
pub mod config;
mod detached;
mod drain;
pub mod key_rotation;
pub mod kubernetes;
pub mod notifications;
pub mod oidc;
pub mod peers;
pub mod routes;
pub mod statuses;
pub mod telemetry;
