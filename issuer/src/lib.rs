//! The Gatepass issuer. It exchanges OIDC ID tokens for short-lived Kubernetes client certificates,
//! and runs an impersonating gateway in front of the API server.
//!
//! `gatepass-core` makes the decisions, and this crate does the I/O. Start at
//! `routes/certificates.rs`, which verifies, decides, signs and audits one exchange.
//!
//! Each module depends only on those below it:
//!
//! | module | contents |
//! |---|---|
//! | [`commands`], [`cli`] | `serve`, `init`, `check` and the other subcommands; their arguments |
//! | [`routes`] | the issuer's HTTP API, the webhooks for API servers, and the web pages |
//! | [`app`] | the state that the routes share |
//! | [`notifications`] | messages to a webhook about role requests and break-glass use |
//! | [`key_rotation`] | rotates the keys in the chart's Secret |
//! | [`config`] | `issuer.yaml`, the objects built from it, and reloading |
//! | [`ca`] | signers, key generation and pod certificates |
//! | [`gateway`] | the proxy that authenticates users and impersonates them at the API server |
//! | [`store`] | runs the view of revocations, writes their status and deletes expired objects |
//! | [`revocations`] | the view and the writer of revocations |
//! | [`kubernetes`], [`oidc`] | clients for the API server and for identity providers |
//! | `detached` | runs work that outlives its request |
//! | [`telemetry`] | audit log, metrics, findings and recent activity |
//! | [`clock`] | the only place that reads the time |
//!
//! This crate may depend on every other crate under `issuer/`, and on none under `plugin/`.

pub mod app;
pub mod ca;
pub mod cli;
pub mod clock;
pub mod commands;
pub mod config;
mod detached;
pub mod gateway;
pub mod key_rotation;
pub mod kubernetes;
pub mod notifications;
pub mod oidc;
pub mod revocations;
pub mod routes;
pub mod store;
pub mod telemetry;
