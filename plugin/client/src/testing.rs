//! Test doubles that the unit tests of the client and of the commands share.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

#[cfg(test)]
pub(crate) mod fake_cluster;
pub mod fake_home;
pub mod fake_issuer;
pub mod fixtures;
pub mod revoked;
