//! The probe endpoint, which reports how a request arrived at the gateway. `doctor` and
//! `check --online` use it to detect how proxies between the client and the gateway change
//! requests.

use serde::{Deserialize, Serialize};

/// `GET`, without authentication: returns [`Received`]. A request for a protocol upgrade gets
/// `101`, and its connection is then closed.
pub const PATH: &str = "/v1/probe";

/// The common name of the self-signed certificate that a probing client presents. It distinguishes
/// that certificate from a client certificate that a proxy presents.
pub const CLIENT_NAME: &str = "gatepass-probe";

/// A description of the probe request as it arrived at the gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Received {
    /// Whether the TLS client presented a certificate for [`CLIENT_NAME`].
    pub client_certificate: bool,
    /// The length of the `Authorization` header's value, or 0 if there is none.
    pub authorization_bytes: usize,
    /// Whether the request came from an address in `listen.terminatingProxy.trustedProxies`.
    #[serde(default)]
    pub trusted_proxy: bool,
}
