//! The problems that a probe can find, and their remedies.

use std::fmt;

/// The approximate size of a bearer token without groups.
const BASE_TOKEN_BYTES: usize = 900;
/// The number of bytes that each group adds to a token if group names are UUIDs, as they are in
/// Entra ID.
const GROUP_BYTES: usize = 52;

/// A proxy behavior that breaks clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem {
    /// A proxy terminates TLS, and kubectl sends no bearer token that could replace its client
    /// certificate. The caller must escape `signer`, the name of the CA that signed the proxy's
    /// certificate.
    NoBearerTokens { signer: String },
    /// Tokens larger than this many bytes do not reach the gateway. 0 means that the Authorization
    /// header is removed or replaced.
    TokenLimit(usize),
    /// Neither WebSocket nor SPDY reaches the gateway.
    UpgradesDropped,
    /// Only SPDY reaches the gateway.
    WebSocketDropped,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoBearerTokens { signer } => write!(
                f,
                "a proxy terminates or inspects TLS (its certificate is from \"{signer}\"), so \
                 kubectl's client certificate does not reach the gateway"
            ),
            Self::TokenLimit(0) => {
                f.write_str("a proxy removes or replaces the Authorization header")
            }
            Self::TokenLimit(bytes) => write!(
                f,
                "a proxy's header limit blocks tokens larger than about {bytes} bytes (about {} \
                 groups)",
                estimate_groups(*bytes)
            ),
            Self::UpgradesDropped => f.write_str(
                "a proxy drops WebSocket and SPDY upgrades, so exec, attach, cp and port-forward \
                 fail",
            ),
            Self::WebSocketDropped => f.write_str(
                "a proxy drops WebSocket upgrades, so exec and port-forward work only in clients \
                 that fall back to SPDY, such as kubectl",
            ),
        }
    }
}

impl Problem {
    /// The remedy for an operator. It starts with a lowercase verb, so that callers can embed it in
    /// a sentence.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::NoBearerTokens { .. } => {
                "set `gateway.bearerTokens: always`; or pass TLS through to the gateway (if the \
                 network inspects TLS, add an exemption for this host)"
            }
            Self::TokenLimit(0) => {
                "make the proxy forward the Authorization header, and turn off the proxy's own \
                 authentication for this host"
            }
            Self::TokenLimit(_) => {
                "raise the proxy's limit (nginx: large_client_header_buffers; HAProxy: \
                 tune.bufsize; Envoy: max_request_headers_kb), or map fewer groups with an \
                 expression in claimMappings.groups"
            }
            Self::UpgradesDropped | Self::WebSocketDropped => {
                "enable WebSocket in the proxy (nginx: proxy_http_version 1.1, and \
                 proxy_set_header for Upgrade and Connection), or exempt this host from TLS \
                 inspection"
            }
        }
    }
}

/// The approximate number of groups that fit into a token of this size, rounded down to a multiple
/// of ten.
pub fn estimate_groups(token_bytes: usize) -> usize {
    token_bytes.saturating_sub(BASE_TOKEN_BYTES) / GROUP_BYTES / 10 * 10
}

/// The approximate size of the token of a user with this many groups.
pub const fn estimate_token_bytes(groups: usize) -> usize {
    BASE_TOKEN_BYTES + groups * GROUP_BYTES
}
