//! The issuer's own uses of the Kubernetes API, apart from revocations.
//!
//! - `claim` lets one replica report a break-glass certificate.
//! - `in_cluster` builds the client for the issuer's own namespace.
//! - [`kubeconfig`] reads kubeconfig files.
//! - `pod` reads the issuer's pods.
//! - `sudo_requests` stores `SudoRequest` objects.
//! - `webhook_probe` tests whether the API server calls the authorization webhook.

pub(crate) mod claim;
pub(crate) mod in_cluster;
pub mod kubeconfig;
pub(crate) mod pod;
pub(crate) mod sudo_requests;
pub(crate) mod webhook_probe;
