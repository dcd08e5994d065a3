//! Certificate authorities and their keys.
//!
//! - [`signer`] signs users' client certificates with a key in a file, an SSH agent or a key
//!   service.
//! - [`keys`] generates an installation's long-lived keys and shares them between replicas through
//!   a Secret.
//! - [`publish`] publishes the serving CA for ingress controllers.
//! - `pods` signs PodCertificateRequests with a separate CA.
//! - `pki` creates CA and TLS certificates, and reads certificate files.
//! - `private_key` reads key files.
//! - `verify` checks that clients would accept a generated certificate.

pub mod keys;
pub(crate) mod pki;
pub(crate) mod pods;
pub(crate) mod private_key;
pub mod publish;
pub mod signer;
pub(crate) mod verify;
