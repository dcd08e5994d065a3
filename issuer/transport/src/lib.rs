//! Moves bytes between clients, the issuer and the API server. This crate knows no user, credential
//! or Kubernetes URL, and decides no access. It gives its callers the means to close a request.
//!
//! Start at [`server::serve`] for a client's connection, and at `api_server/transport.rs` for the
//! connection to the API server.
//!
//! | module | contents |
//! |---|---|
//! | [`server`] | listeners, TLS, connection limits and graceful shutdown |
//! | [`api_server`] | connections to the API server |
//! | [`upload`] | follows a request's body from the client to its reader |
//! | [`memory`] | chooses what to shed near the memory limit |
//! | [`workers`] | the threads that serve client connections |
//! | [`https`], [`sync`] | the client for other services; locking |
//!
//! This crate may depend on the crates in `issuer/shared` and on `gatepass-api`, but not on
//! `gatepass-core`.

pub mod api_server;
pub mod https;
pub mod memory;
pub mod server;
pub mod sync;
pub mod upload;
pub mod workers;
