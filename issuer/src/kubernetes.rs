//! Access to the Kubernetes API.
//!
//! - `api_server` manages the connections that the gateway and the issuer's own clients use.
//! - `in_cluster` builds the client for the issuer's own namespace.
//! - `kubeconfig` reads kubeconfig files.
//! - `lookup` reads an object that may not exist.
//! - [`store`] reads, watches and writes the custom resources `Revocation` and `SudoRequest`.
//! - `webhook_probe` tests whether the API server calls the authorization webhook.

pub(crate) mod api_server;
pub(crate) mod in_cluster;
pub(crate) mod kubeconfig;
pub(crate) mod lookup;
pub mod store;
pub(crate) mod webhook_probe;
