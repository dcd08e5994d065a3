//! HTTP client code that the plugin and the issuer share: server verification ([`tls`]), token response parsing ([`oauth`]), diagnosis of
//! proxies in front of the gateway ([`probe`]), and connection timeouts.

pub mod oauth;
pub mod probe;
pub mod tls;

use std::time::Duration;

/// Timeout for the TCP and TLS handshakes with a server whose address is known.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for a new connection, including the DNS lookup.
///
/// Resolvers wait 5 s before they retry or move to the next name server, and they use at most three name servers. A slow lookup can
/// therefore take 10 s and still succeed.
pub const CONNECT_TIMEOUT: Duration = HANDSHAKE_TIMEOUT.saturating_add(Duration::from_secs(10));
