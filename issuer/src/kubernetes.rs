//! Access to the Kubernetes API.
//!
//! - [`clients`], `resource`, `object`, `lookup`, `hedge` and `failure` read and write objects of
//!   any kind.
//! - `claim` lets one replica report a break-glass certificate.
//! - `in_cluster` builds the client for the issuer's own namespace.
//! - [`kubeconfig`] reads kubeconfig files.
//! - `sudo_requests` stores `SudoRequest` objects.
//! - `webhook_probe` tests whether the API server calls the authorization webhook.

pub(crate) mod claim;
pub mod clients;
pub(crate) mod failure;
#[cfg(test)]
pub(crate) mod fake;
pub(crate) mod hedge;
pub(crate) mod in_cluster;
pub mod kubeconfig;
pub(crate) mod lookup;
pub(crate) mod object;
pub(crate) mod resource;
pub(crate) mod sudo_requests;
pub(crate) mod webhook_probe;
