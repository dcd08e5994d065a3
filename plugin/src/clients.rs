//! Clients for the services and programs that the plugin communicates with.
//!
//! [`issuer`] calls the Gatepass issuer, [`oidc`] calls the identity provider, and [`ssh_agent`]
//! signs with hardware-backed keys. [`exec_credential`] implements kubectl's credential plugin
//! protocol. [`kubectl`] runs kubectl, and [`kubeconfig`] uses it to read the merged kubeconfig.

pub mod exec_credential;
pub mod issuer;
pub mod kubeconfig;
pub mod kubectl;
pub mod oidc;
pub mod ssh_agent;
