//! The issuer's URL and listen addresses.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use url::{Host, Url};

use crate::cli::InitArgs;

pub(super) struct Addresses {
    url: Url,
    /// The listener for users' clients.
    pub(super) listen: SocketAddr,
    /// The listener for API servers.
    pub(super) webhooks: SocketAddr,
    pub(super) health: SocketAddr,
}

impl Addresses {
    pub(super) fn new(options: &InitArgs) -> Self {
        // A hostname gets IPv4, because `[::]` fails on a machine without IPv6, and would expose
        // the webhooks and the metrics on addresses that a firewall may not cover.
        let ip: IpAddr = match options.url.as_ref().map(Url::host) {
            Some(Some(Host::Ipv6(_))) => Ipv6Addr::UNSPECIFIED.into(),
            Some(_) => Ipv4Addr::UNSPECIFIED.into(),
            None => Ipv4Addr::LOCALHOST.into(),
        };
        let port = options
            .url
            .as_ref()
            .and_then(Url::port_or_known_default)
            .unwrap_or(8443);

        let listen = options.listen.unwrap_or((ip, port).into());
        let localhost_url =
            || Url::parse(&format!("https://localhost:{}", listen.port())).expect("a URL");
        Self {
            url: options.url.clone().unwrap_or_else(localhost_url),
            listen,
            webhooks: options.webhook_listen.unwrap_or((ip, 8444).into()),
            // Metrics need no authentication, so never serve them on more addresses than the issuer
            // itself.
            health: (if ip.is_loopback() { ip } else { listen.ip() }, 8081).into(),
        }
    }

    /// The issuer's URL, without a trailing slash.
    pub(super) fn url(&self) -> &str {
        self.url.as_str().trim_end_matches('/')
    }

    /// The host and port at which API servers reach the webhooks.
    pub(super) fn webhook_host_port(&self) -> String {
        let host = self.url.host_str().unwrap_or_default();
        format!("{host}:{}", self.webhooks.port())
    }
}
