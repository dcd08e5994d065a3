//! The subcommands, one module each. Their arguments are defined in [`crate::cli`].
//!
//! kubectl runs [`get_credential`] and [`completion`]; users and operators run the others.
//! [`revocation`] implements `revoke`, `unrevoke` and `revocations`, and [`sudo`] also implements
//! `approve` and `requests`.

pub mod break_glass;
pub mod completion;
pub mod doctor;
pub mod get_credential;
pub mod lend;
pub mod login;
pub mod logout;
pub mod renew_streams;
pub mod revocation;
pub mod setup;
#[cfg(unix)]
pub mod ssh;
pub mod status;
pub mod sudo;
pub mod who;
