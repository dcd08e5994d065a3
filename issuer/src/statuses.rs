//! Writes the status of revocations, from what this replica has seen. Start at `report`.
//!
//! A status tells `revoke` whether the revocation hit its target. It also lists the accounts that a
//! block extends to, so a block follows a rename only once that status is written.

mod account_record;
mod lookalikes;
mod report;
mod seen;
mod spelling;
mod status;
mod superseded;

pub(crate) use account_record::AccountRecord;
pub use report::StatusReporter;
pub(crate) use seen::Sighting;

#[cfg(test)]
mod tests;
