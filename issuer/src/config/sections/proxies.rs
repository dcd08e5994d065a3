//! The sections that describe the proxies in front of `listen.address`.

use std::net::IpAddr;

use gatepass_transport::server::TrustedProxies;
use ipnet::IpNet;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use crate::config::referenced_file::File;
use crate::config::values;

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ProxyProtocol {
    /// The IP addresses or CIDR ranges of the load balancers. Only these peers may send a PROXY
    /// protocol header; any other peer that sends one is disconnected. Every listed load balancer
    /// must send the header. If one does not, its clients can forge the header.
    #[serde(deserialize_with = "trusted_proxies")]
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub trusted_proxies: TrustedProxies,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TerminatingProxy {
    /// The IP addresses or CIDR ranges of all proxies between users and the issuer. The client's
    /// address is the last entry in X-Forwarded-For that is not listed, so every proxy must append
    /// to that header or replace it. Listed peers cannot use client certificates, including
    /// break-glass certificates.
    #[serde(deserialize_with = "trusted_proxies")]
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub trusted_proxies: TrustedProxies,
    /// Path to the PEM certificate of the private CA that signs the proxy's certificate for
    /// `cluster.url`. `kubectl gatepass setup` downloads it. Omit it if the CA is publicly trusted.
    pub public_authority: Option<File>,
}

fn trusted_proxies<'de, D: Deserializer<'de>>(deserializer: D) -> Result<TrustedProxies, D::Error> {
    #[derive(Deserialize)]
    struct Network(#[serde(deserialize_with = "network")] IpNet);

    let networks = Vec::<Network>::deserialize(deserializer)?;
    if networks.is_empty() {
        return Err(D::Error::custom(
            "must list one or more IP addresses or CIDR ranges",
        ));
    }
    Ok(TrustedProxies::new(
        networks.iter().map(|network| network.0).collect(),
    ))
}

fn network<'de, D: Deserializer<'de>>(deserializer: D) -> Result<IpNet, D::Error> {
    let expected = "a proxy's IP address or a CIDR range in standard form, such as 10.0.0.0/16 or \
        fd00::/8, but not /0, which would let any client choose its address";
    values::parse_string(deserializer, expected, |text| {
        let single_address = || text.parse::<IpAddr>().ok().map(IpNet::from);
        let network = text
            .parse()
            .ok()
            .or_else(single_address)
            .or_else(|| zero_padded_range(text))?;
        // Reject IPv4-mapped IPv6 ranges. They would never match, because such peer addresses are
        // converted to IPv4 before the comparison.
        let is_canonical = network.addr() == network.addr().to_canonical();
        (network.prefix_len() > 0 && is_canonical).then_some(network)
    })
}

/// Parses an IPv4 range such as `10.010.0.0/16`, which ipnet refuses. The numbers are decimal, as
/// they are for Kubernetes.
fn zero_padded_range(text: &str) -> Option<IpNet> {
    let number = |digits: &str| {
        let is_plain = digits.len() <= 3 && !digits.starts_with('+');
        digits.parse::<u8>().ok().filter(|_| is_plain)
    };

    let (address, prefix) = text.split_once('/')?;
    let octets: Option<Vec<u8>> = address.split('.').map(number).collect();
    let octets: [u8; 4] = octets?.try_into().ok()?;

    IpNet::new(octets.into(), number(prefix)?).ok()
}
