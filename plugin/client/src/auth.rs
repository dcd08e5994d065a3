//! Obtains credentials: short-lived client certificates, with a gateway token where the cluster has
//! a gateway.
//!
//! The [`cache`] holds a [`credential`] that is usually still fresh. [`login`] starts a session at
//! the identity provider, and [`credential_renewal`] continues one. Both [`exchange`] the session's
//! ID token for a [`certificate`], and [`store`] the result. They take their dependencies from a
//! [`context`]. A [`logout`] ends the session at an issuer.
//!
//! [`attempts`] and the locks in [`crate::store::lock`] let concurrent processes share one login,
//! one renewal and one error message. A [`batch`] renews the credentials of many clusters at once.
//! On a remote host, `forwarded_sockets` finds the sockets that `kubectl  gatepass ssh` has
//! forwarded. [`streams`] and the [`renewal_process`] keep renewing while shells are open, and a
//! [`handover`] lets those shells outlast a second login.

pub mod advice;
pub mod attempts;
pub mod batch;
pub mod cache;
pub mod certificate;
pub mod context;
pub mod credential;
pub mod credential_renewal;
pub mod discard;
pub mod exchange;
#[cfg(unix)]
pub mod forwarded_sockets;
pub mod groups;
pub mod handover;
pub mod login;
pub mod logout;
pub mod renewal_process;
pub mod store;
pub mod streams;

#[cfg(test)]
mod tests;
