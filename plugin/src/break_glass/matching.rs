//! Matches a kit for one cluster to a context, both for kubectl's requests and for a ceremony.

use gatepass_break_glass::kit::Server;
use gatepass_client::config::ca_bundle::share_a_ca;
use gatepass_client::config::settings::Settings;
use gatepass_client::exec_credential::ExecCluster;
use gatepass_client::text::server::same_url;

pub fn has_issuer(kit: &Server, settings: &Settings) -> bool {
    let issuer = settings.issuer.as_ref();
    issuer.is_some_and(|issuer| has_issuer_url(kit, issuer.as_str()))
}

/// If the kit names no issuer, its server is compared, because a gateway has its issuer's URL.
pub fn has_issuer_url(kit: &Server, issuer: &str) -> bool {
    same_url(issuer, kit.issuer.as_ref().unwrap_or(&kit.url))
}

/// Whether the context appears to connect to the kit's server, possibly through a tunnel.
pub fn has_server(kit: &Server, settings: &Settings, cluster: &ExecCluster) -> bool {
    let has_url = cluster
        .server
        .as_ref()
        .is_some_and(|url| same_url(url, &kit.url));
    let Some(ca) = cluster.ca() else {
        return has_url;
    };

    // Two clusters with different issuers may share a CA. If the URL matches, the cluster is the
    // same even if its issuer has moved since the kit was created.
    let may_be_same = has_url || kit.issuer.is_none() || settings.issuer.is_none();
    may_be_same && share_a_ca(&kit.ca, &ca)
}
