//! Writes the status of revocations, from what this replica has seen. Start at `report`.
//!
//! A status tells `revoke` whether the revocation hit its target. It also lists the accounts that a
//! block extends to, so a block follows a rename only once that status is written.

mod not_seen;
mod report;
mod status;
mod superseded;

pub use report::StatusReporter;

#[cfg(test)]
mod tests;
