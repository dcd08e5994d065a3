//! Applies the decisions of `gatepass-core`: it keeps a replica's revocations current, and refuses
//! or closes the requests of a user who has lost access. With the core and `gatepass-transport`,
//! this is the code on which a revocation within two seconds depends at the gateway.
//!
//! Start at [`gateway::Gateway::reauthorize_streams`] for how a request is closed, and at
//! [`revocations`] for how a replica learns of a revocation.
//!
//! | module | contents |
//! |---|---|
//! | [`gateway`] | the proxy that authenticates users, impersonates them and records their shells |
//! | [`impersonation_probe`] | tests whether the API server honors the impersonation |
//! | [`revocations`] | the view and the writer of revocations |
//! | [`kubernetes`] | reads and writes objects of any kind |
//! | [`audit`] | the audit log; a certificate is released only after its record is stored |
//! | [`metrics`], [`activity`] | Prometheus metrics; recent sessions and refusals, for `who` |
//! | [`clock`] | the only place in the issuer that reads the time |
//!
//! This crate reads no configuration file, and knows no route or CA. It may depend on every crate
//! under `issuer/` except `gatepass-issuer`, which passes it all that it needs in
//! [`gateway::Services`].

pub mod activity;
pub mod audit;
pub mod clock;
pub mod gateway;
pub mod impersonation_probe;
pub mod kubernetes;
pub mod metrics;
pub mod revocations;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
