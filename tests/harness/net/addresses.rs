//! Host names and addresses of the test networks. Server certificates from [`crate::net::pki`]
//! cover all of them.

use crate::system::paths::env_var;

/// The identity provider's host name in the documentation.
pub const IDP_HOST: &str = "idp.example.com";
/// The API server's host name in the documentation.
pub const API_SERVER_HOST: &str = "api.prod.example.com";
/// The host name that the test identity provider uses to imitate Entra ID. It is a real host, so
/// only tests in their own network namespace ([`crate::system::netns`]) may resolve it.
pub const ENTRA_HOST: &str = "login.microsoftonline.com";
/// A host name that only the test proxy resolves.
pub const PROXY_ONLY_HOST: &str = "far.test";

/// Returns the Kubernetes node's address.
pub fn node_address() -> String {
    format!("{}.2", node_network())
}

/// Returns this machine's address as seen from pods.
pub fn host_address() -> String {
    format!("{}.1", node_network())
}

/// Returns the first three octets of the node's network, by default an RFC 5737 range. Set
/// `NODE_NET` to run a second node on this machine.
pub(crate) fn node_network() -> String {
    env_var("NODE_NET").map_or("198.51.100".into(), |network| {
        network.to_string_lossy().into_owned()
    })
}
