//! The break-glass ceremony: a quorum of share holders signs a client certificate that is valid for
//! at most an hour.
//!
//! The CA's complete private key is never computed. [`keygen`] creates one [`share`] of the key for
//! each holder (FROST threshold signatures, RFC 9591), protected by [`encryption`]. The [`kit`] is
//! a public file with the CA's public key and the list of holders.
//!
//! A user who needs access creates a [`request`]. Holders at the same machine sign in the
//! [`requester`]'s process, and remote holders sign on their own machines ([`approver`]). The two
//! sides exchange ASCII-armored messages ([`armor`]). The [`log`] proves who signed.
//!
//! A kit belongs to one cluster or to a fleet. A fleet kit names no cluster, so each of its
//! requests and certificates lists [`issuers`].

pub mod approver;
pub mod armor;
pub mod certificate;
pub mod encryption;
pub mod event;
pub mod grant;
pub mod issuers;
pub mod keygen;
pub mod kit;
pub mod log;
pub mod name;
pub mod recipients;
pub mod request;
pub mod requester;
pub mod share;
pub mod words;

#[cfg(test)]
mod tests;
