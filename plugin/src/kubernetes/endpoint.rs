//! The address, CA and route by which kubectl reaches a server.

use gatepass_client::config::ca_bundle::same_cas;
use gatepass_client::exec_credential::ExecCluster;
use gatepass_client::http::{self, Connector, HttpError, Trust};
use gatepass_client::text::server::same_url;

/// How to reach an API server or a gateway.
#[derive(Clone, Debug)]
pub struct Endpoint {
    pub url: String,
    /// The only trusted CA (PEM); `None` for the system's CAs.
    pub ca: Option<String>,
    /// The proxy or tunnel that a kubeconfig specifies.
    pub route: Option<http::Route>,
}

impl Endpoint {
    pub fn new(url: &str, ca: Option<&str>) -> Self {
        Self {
            url: url.into(),
            ca: ca.map(Into::into),
            route: None,
        }
    }

    /// A client that trusts only this endpoint's CA. `identity` is a certificate chain and its key.
    pub fn client(&self, identity: Option<(&str, &str)>) -> Result<Connector, HttpError> {
        let trust = Trust::only(self.ca.as_deref());
        http::connector(&self.url, self.route.as_ref(), trust, identity)
    }

    /// Whether the server has this URL, as its address or as the name that TLS verifies.
    pub fn is_for(&self, url: &str) -> bool {
        let has_address = |route: &http::Route| same_url(route.server.as_str(), url);
        same_url(&self.url, url) || self.route.as_ref().is_some_and(has_address)
    }

    pub fn is_same_route(&self, other: &Self) -> bool {
        same_url(&self.url, &other.url)
            && same_cas(self.ca.as_deref(), other.ca.as_deref())
            && self.route == other.route
    }

    /// How kubectl reaches a cluster. `insecure-skip-tls-verify` is ignored.
    pub fn for_cluster(cluster: &ExecCluster) -> Option<Self> {
        let route = cluster.route()?;
        let url = cluster.verified_url()?;

        let route = (route.proxy.is_some() || url != route.server).then_some(route);
        Some(Self {
            url: url.as_str().trim_end_matches('/').into(),
            ca: cluster.ca(),
            route,
        })
    }
}
