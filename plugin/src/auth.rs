//! Obtains credentials: short-lived client certificates, with a gateway token where the cluster has a gateway.
//!
//! [`login`] starts a session at the identity provider. [`renewal`] refreshes the session and exchanges its ID token for a [`credential`],
//! whose [`certificate`] is checked before it is stored. Login and renewal take their dependencies from a [`context`].
//!
//! [`attempts`] and the locks in [`crate::store::lock`] let concurrent processes share one login, one renewal and one error message. A
//! [`batch`] renews the credentials of many clusters at once. On a remote host, `forwarded_sockets` finds the sockets that `kubectl
//! gatepass ssh` has forwarded. [`streams`] and the [`background`] process keep renewing while shells are open.

pub mod attempts;
pub mod background;
pub mod batch;
pub mod certificate;
pub mod context;
pub mod credential;
#[cfg(unix)]
pub mod forwarded_sockets;
pub mod login;
pub mod renewal;
pub mod streams;
