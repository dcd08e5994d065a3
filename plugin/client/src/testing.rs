//! Test doubles that the unit tests of the client and of the commands share.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

#[cfg(test)]
pub(crate) mod fake_cluster;
pub mod fake_home;
pub mod fake_issuer;
pub mod fixtures;
pub mod revoked;

/// A temporary directory that can be a state directory. With umask 002, the group could write to
/// one from [`tempfile::tempdir`], and the plugin would refuse it.
pub fn private_tempdir() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    #[cfg(unix)]
    {
        use std::fs::{self, Permissions};
        use std::os::unix::fs::PermissionsExt as _;

        fs::set_permissions(&dir, Permissions::from_mode(0o700)).unwrap();
    }
    dir
}
