//! The issuer's startup, reloads, outages, signers and audit findings.

mod check;
mod detection;
mod false_positives;
pub(crate) mod init;
mod outages;
mod reload;
mod signers;
mod startup;
