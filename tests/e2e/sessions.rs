//! Session renewal, termination, logout and isolation, and where session keys are stored.

mod containers;
mod hardware_keys;
mod isolation;
mod keyring;
mod keyring_access;
mod keys;
mod logout;
mod renewal;
pub(crate) mod termination;
