//! HTTP client code that the plugin and the issuer share: server verification ([`tls`]), token
//! response parsing ([`oauth`]), diagnosis of proxies in front of the gateway ([`probe`]), and
//! connections through proxies and tunnels ([`connector`], [`dialer`]).
//!
//! This crate may depend on `gatepass-api`, `gatepass-terminal` and libraries for HTTP clients,
//! OAuth and TLS. The plugin includes it, so it must not depend on `gatepass-core` or a Kubernetes
//! client.

pub mod connector;
pub mod dialer;
pub mod oauth;
pub mod probe;
pub mod tls;

use std::error::Error;
use std::io;
use std::iter::successors;
use std::time::Duration;

/// Timeout for a new connection, including the DNS lookup.
///
/// Resolvers wait 5 s before they retry or move to the next name server, and they use at most three
/// name servers. A slow lookup can therefore take 10 s and still succeed.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// Iterates over an error and its causes. The `source` of an `io::Error` skips the error that it
/// wraps, but this does not.
pub fn causes<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    successors(Some(error), |&error| {
        match error.downcast_ref().and_then(io::Error::get_ref) {
            Some(wrapped) => Some(wrapped as _),
            None => error.source(),
        }
    })
}

/// Returns the innermost cause. reqwest's own message, "error sending request", does not give the
/// reason.
pub fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    causes(error).last().unwrap_or(error)
}
