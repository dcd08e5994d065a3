//! The break-glass ceremony: a quorum of share holders signs a client certificate that is valid for
//! at most an hour.
//!
//! [`keygen`] creates a [`share`] for each holder, kept in a [`share_file`]. It is either a part
//! of one Ed25519 key, or a P-384 key of the holder's own. Only the module `scheme` knows which.
//!
//! **Start at [`requester::Ceremony`]**, which creates the request of a user who needs access.
//! Holders at the same machine sign in the requester's process, and remote holders sign on their
//! own machines ([`approver`]). The [`log`] proves who signed.
//!
//! This crate may depend on [`gatepass_break_glass`], which defines and verifies kits, requests and
//! certificates, and on libraries for cryptography and encodings. Callers pass in the time, FROST's
//! source of randomness and a way to prompt. The issuer must not depend on it.

pub mod approver;
pub mod encryption;
mod error;
pub mod keygen;
pub mod log;
mod message;
pub mod requester;
mod scheme;
pub mod share;
pub mod share_file;
mod spec;

#[cfg(test)]
mod tests;
