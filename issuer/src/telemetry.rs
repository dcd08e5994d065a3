//! Information for operators. The audit log and the metrics are in `gatepass-enforcement`.
//!
//! - [`log`] writes the issuer's own log, without blocking requests.
//! - [`findings`] reports the use of suspicious certificates.

pub mod findings;
pub mod log;
