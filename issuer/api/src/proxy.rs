//! Proxy selection. Like kubectl, the plugin and the issuer follow Go's rules
//! (golang.org/x/net/http/httpproxy). The built-in rules of the HTTP client library are not used,
//! because they would send requests for `localhost` through the proxy.

use std::net::IpAddr;

/// The HTTPS proxy from the environment, and the hosts that bypass it.
#[derive(Clone)]
pub struct Proxy {
    url: String,
    no_proxy: String,
}

impl Proxy {
    /// Reads the proxy settings. `env_var` looks up an environment variable.
    pub fn new(env_var: impl Fn(&str) -> Option<String>) -> Self {
        let first_nonempty = |names: &[&str]| {
            let mut values = names.iter().filter_map(|name| env_var(name));
            values.find(|value| !value.is_empty()).unwrap_or_default()
        };
        Self {
            // Go ignores `ALL_PROXY`. It is honored here for compatibility with curl.
            url: first_nonempty(&["HTTPS_PROXY", "https_proxy", "ALL_PROXY", "all_proxy"]),
            no_proxy: first_nonempty(&["NO_PROXY", "no_proxy"]),
        }
    }

    /// The URL of the proxy for `https://host:port`, or `None` for a direct connection.
    pub fn to(&self, host: &str, port: u16) -> Option<String> {
        let host = host.trim_matches(['[', ']']).to_lowercase();
        let ip = host.parse::<IpAddr>().ok().map(|ip| ip.to_canonical());
        let is_local = host == "localhost" || ip.is_some_and(|ip| ip.is_loopback());
        let mut no_proxy_entries = self
            .no_proxy
            .split(',')
            .map(|entry| entry.trim().to_lowercase());
        if self.url.is_empty()
            || is_local
            || no_proxy_entries.any(|entry| entry_matches(&entry, &host, ip, port))
        {
            return None;
        }
        Some(read(&self.url))
    }
}

/// Normalizes a proxy URL for the HTTP client. In Go, `socks5` means that the proxy resolves host
/// names. The HTTP client calls that scheme `socks5h`.
pub fn read(url: &str) -> String {
    match url.split_once("://") {
        Some(("socks5", rest)) => format!("socks5h://{rest}"),
        Some(_) => url.to_owned(),
        None => format!("http://{url}"),
    }
}

/// Whether a `NO_PROXY` entry matches this server: `*`, `10.0.0.0/8`, `10.1.2.3`, `example.com`
/// (including subdomains), or `.example.com` and `*.example.com` (subdomains only). A port may
/// follow a name or an address.
fn entry_matches(entry: &str, host: &str, ip: Option<IpAddr>, port: u16) -> bool {
    if let Some((network, prefix_length)) = entry.split_once('/') {
        let (Ok(network), Ok(prefix_length), Some(ip)) =
            (network.parse::<IpAddr>(), prefix_length.parse::<u32>(), ip)
        else {
            return false;
        };
        return network.is_ipv4() == ip.is_ipv4()
            && (left_aligned_bits(network) ^ left_aligned_bits(ip)).leading_zeros()
                >= prefix_length;
    }
    let name = match entry.rsplit_once(':') {
        // In an IPv6 address without brackets, a colon does not introduce a port.
        Some((name, entry_port)) if !name.contains(':') || name.ends_with(']') => {
            if entry_port != port.to_string() {
                return false;
            }
            name
        }
        _ => entry,
    };
    let name = name.trim_matches(['[', ']']);
    if let Ok(address) = name.parse::<IpAddr>() {
        return ip == Some(address.to_canonical());
    }
    let suffix = name.strip_prefix('*').unwrap_or(name);
    if suffix.starts_with('.') {
        return host.ends_with(suffix);
    }
    if name.is_empty() {
        return false;
    }

    let rest = host.strip_suffix(name);
    name == "*" || rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

fn left_aligned_bits(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(ip) => u128::from(ip.to_bits()) << 96,
        IpAddr::V6(ip) => ip.to_bits(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn select_proxy(variables: &[(&str, &str)], host: &str, port: u16) -> Option<String> {
        let env_var = |name: &str| {
            let found = variables.iter().find(|(key, _)| *key == name);
            found.map(|(_, value)| (*value).to_owned())
        };
        Proxy::new(env_var).to(host, port)
    }

    #[test]
    fn no_proxy_matches_like_kubectl() {
        for (no_proxy, direct_hosts, proxied_hosts) in [
            (
                "",
                &[
                    "localhost",
                    "127.0.0.1",
                    "127.9.9.9",
                    "[::1]",
                    "::ffff:127.0.0.1",
                ][..],
                &["example.com", "10.0.0.1"][..],
            ),
            ("*", &["example.com", "10.0.0.1", "[2001:db8::1]"], &[]),
            ("a.test, *", &["example.com"], &[]),
            (
                "Example.com",
                &["example.com", "idp.EXAMPLE.com", "a.b.example.com"],
                &["myexample.com", "example.com.test"],
            ),
            (
                ".example.com",
                &["idp.example.com"],
                &["example.com", "myexample.com"],
            ),
            ("*.example.com", &["idp.example.com"], &["example.com"]),
            ("example.com:443", &["example.com", "idp.example.com"], &[]),
            (
                "example.com:8443,*.b.test:8443,10.0.0.1:8443",
                &[],
                &["example.com", "a.b.test", "10.0.0.1"],
            ),
            (
                "10.0.0.0/8, 2001:db8::/32",
                &["10.200.1.1", "[2001:db8:5::1]"],
                &["11.0.0.1", "[2001:db9::1]", "10.test"],
            ),
            (
                "0.0.0.0/0",
                &["11.0.0.1"],
                &["[2001:db8::1]", "example.com"],
            ),
            (
                "10.0.0.1,2001:db8::1",
                &["10.0.0.1", "[2001:db8::1]"],
                &["10.0.0.11"],
            ),
            (
                "[2001:db8::1]:443, 10.0.0.1:443",
                &["[2001:db8::1]", "10.0.0.1"],
                &["[2001:db8::2]"],
            ),
            (",, :443, /8, .", &[], &["example.com"]),
        ] {
            let variables = [
                ("HTTPS_PROXY", "http://proxy.test:3128"),
                ("NO_PROXY", no_proxy),
            ];
            for host in direct_hosts {
                assert_eq!(
                    select_proxy(&variables, host, 443),
                    None,
                    "{no_proxy:?}: {host}"
                );
            }
            for host in proxied_hosts {
                let expected = Some("http://proxy.test:3128".to_owned());
                assert_eq!(
                    select_proxy(&variables, host, 443),
                    expected,
                    "{no_proxy:?}: {host}"
                );
            }
        }
    }

    #[test]
    fn first_nonempty_variable_selects_proxy() {
        let proxy_url = |variables: &[_]| select_proxy(variables, "example.com", 443);
        assert_eq!(
            proxy_url(&[("HTTP_PROXY", "http://plain.test"), ("NO_PROXY", "a")]),
            None
        );
        let variables = [
            ("HTTPS_PROXY", ""),
            ("https_proxy", "lowercase.test:3128"),
            ("ALL_PROXY", "socks5://all.test"),
        ];
        assert_eq!(
            proxy_url(&variables).as_deref(),
            Some("http://lowercase.test:3128")
        );
        assert_eq!(
            proxy_url(&variables[2..]).as_deref(),
            Some("socks5h://all.test")
        );
        assert_eq!(
            proxy_url(&[variables[2], ("no_proxy", "example.com")]),
            None
        );
    }
}
