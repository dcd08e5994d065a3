//! The break-glass ceremony: a quorum of share holders signs a client certificate that is valid for
//! at most an hour.
//!
//! The CA's complete private key is never computed. [`keygen`] creates one [`share`] of the key for
//! each holder (FROST threshold signatures, RFC 9591), protected by [`encryption`].
//!
//! **Start at [`requester::Ceremony`]**, which creates the request of a user who needs access.
//! Holders at the same machine sign in the requester's process, and remote holders sign on their
//! own machines ([`approver`]). The [`log`] proves who signed.
//!
//! This crate may depend on [`gatepass_break_glass`], which defines and verifies kits, requests and
//! certificates, and on libraries for cryptography and encodings. Callers pass in the time, a
//! source of randomness and a way to prompt. The issuer must not depend on it.

pub mod approver;
pub mod encryption;
pub mod keygen;
pub mod log;
pub mod requester;
pub mod share;

#[cfg(test)]
mod tests;
