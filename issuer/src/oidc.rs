//! Clients for OpenID Connect identity providers. `gatepass-core` verifies the tokens.
//!
//! - [`jwks`] fetches and caches each provider's discovery document and signing keys.
//! - `code_flow` runs the authorization code flow for browser logins and `whois`.
//! - `probe` tests whether a provider is down.

pub(crate) mod code_flow;
pub mod jwks;
mod probe;
