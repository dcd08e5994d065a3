//! Audit records, metrics and other information for operators.
//!
//! - [`audit`] writes the audit log. A certificate is released only after its record is stored.
//! - [`log`] writes the issuer's own log, without blocking requests.
//! - [`metrics`] exposes Prometheus metrics.
//! - [`findings`] reports the use of suspicious certificates.
//! - [`activity`] tracks recent sessions and refusals in memory, for `kubectl gatepass who`.

pub mod activity;
pub mod audit;
pub mod findings;
pub mod log;
pub mod metrics;
