//! Verification of tokens, proofs and keys. These modules establish what is authentic;
//! [`crate::policy`] decides what is allowed.
//!
//! - [`id_token`] and [`logout_token`] verify the JWTs of an identity provider ([`idp`]). `jws`
//!   parses them.
//! - [`proof`] verifies the DPoP proof, and [`binding`] checks that the ID token's nonce was
//!   derived from the key that signed the proof.
//! - [`csr`] verifies the certificate signing request.
//! - [`marker`] creates and verifies the session marker and all other MACs. [`ids`] derives subject
//!   and session IDs.

pub mod binding;
pub mod csr;
pub mod id_token;
pub mod idp;
pub mod ids;
pub(crate) mod jws;
pub mod logout_token;
pub mod marker;
pub mod proof;
