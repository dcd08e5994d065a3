//! Clients for the services and programs that a login involves.
//!
//! [`issuer`] calls the Gatepass issuer, [`oidc`] calls the identity provider, and [`ssh_agent`]
//! signs with hardware-backed keys. [`exec_credential`] implements kubectl's credential plugin
//! protocol.

pub mod exec_credential;
pub mod issuer;
pub mod oidc;
pub mod ssh_agent;
