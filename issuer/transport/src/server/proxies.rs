//! The proxies in front of a listener, and the client addresses that they report.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};

use axum::http::HeaderMap;
use ipnet::IpNet;
use tokio_rustls::rustls::ServerConfig;

use crate::sync::lock;

/// Maximum number of request bodies that are read into memory at once for one client address behind
/// a terminating proxy.
pub(super) const MAX_BODIES_PER_CLIENT: usize = 64;

/// The networks of the proxies that may report a client's address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrustedProxies(Vec<IpNet>);

impl TrustedProxies {
    pub fn new(networks: Vec<IpNet>) -> Self {
        Self(networks)
    }

    pub(super) fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(&address))
    }

    /// Returns the client's address for a request from `peer`.
    ///
    /// Each proxy appends its own peer's address to `X-Forwarded-For`. The header is therefore read
    /// from the right, up to the first address that is not a trusted proxy. The client may have
    /// forged all entries to the left of that address. The port is 0 if the proxy does not report
    /// one.
    pub(super) fn client_address(&self, peer: SocketAddr, headers: &HeaderMap) -> SocketAddr {
        let lines = headers.get_all("x-forwarded-for").iter().rev();
        let mut entries = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
        let mut client = peer;
        while self.contains(client.ip())
            && let Some(previous) = entries.next().and_then(parse_entry)
        {
            client = previous;
        }
        client
    }
}

/// Parses an `X-Forwarded-For` entry, with or without a port. Azure Application Gateway includes
/// the port, and AWS ALB optionally does.
fn parse_entry(entry: &[u8]) -> Option<SocketAddr> {
    let entry = str::from_utf8(entry.trim_ascii()).ok()?;
    let without_port = || {
        Some(SocketAddr::new(
            entry.trim_matches(['[', ']']).parse().ok()?,
            0,
        ))
    };
    entry.parse().ok().or_else(without_port).map(canonical)
}

/// Converts `::ffff:192.0.2.1`, which is how a dual-stack socket reports an IPv4 address, to
/// `192.0.2.1`.
pub(super) fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// Proxies that terminate TLS. Their connections are shared: each carries the requests of many
/// users.
#[derive(Debug)]
pub struct TerminatingProxies {
    pub(super) trusted: TrustedProxies,
    pub(super) tls: Arc<ServerConfig>,
}

impl TerminatingProxies {
    /// `tls` must not request a client certificate, which would identify the proxy rather than a
    /// user.
    pub fn new(trusted: TrustedProxies, tls: Arc<ServerConfig>) -> Self {
        let mut tls = Arc::unwrap_or_clone(tls);
        // Disable ALPN, so that a proxy uses HTTP/1.1 unless it is forced to use HTTP/2. Concurrent
        // requests then have separate connections. Over HTTP/2, HAProxy stops reading the whole
        // connection when the client of one stream stops reading.
        // Headers far above the limit also close the connection for all of its users.
        tls.alpn_protocols.clear();
        Self {
            trusted,
            tls: Arc::new(tls),
        }
    }
}

/// Counts the request bodies that are being read for each client address. The limit is per address,
/// because a limit per connection would let one slow client delay the logins of all users who share
/// a proxy's connection.
#[derive(Clone, Default)]
pub(super) struct BodySlots(Arc<Mutex<HashMap<IpAddr, usize>>>);

/// Decrements a client's count in [`BodySlots`] when dropped.
pub struct BodySlot(BodySlots, IpAddr);

impl BodySlots {
    pub(super) fn try_acquire(&self, client: IpAddr) -> Option<BodySlot> {
        let mut counts = lock(&self.0);
        let count = counts.entry(client).or_default();
        (*count < MAX_BODIES_PER_CLIENT).then(|| {
            *count += 1;
            BodySlot(self.clone(), client)
        })
    }
}

impl Drop for BodySlot {
    fn drop(&mut self) {
        if let Entry::Occupied(mut count) = lock(&self.0.0).entry(self.1) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    fn client_address(peer: &str, lines: &[&[u8]]) -> String {
        let trusted = ["10.0.0.0/8", "fd00::/8"].map(|network| network.parse().unwrap());
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append("x-forwarded-for", HeaderValue::from_bytes(line).unwrap());
        }
        let client =
            TrustedProxies::new(trusted.into()).client_address(peer.parse().unwrap(), &headers);
        client.to_string()
    }

    #[test]
    fn ignores_header_from_unlisted_peer() {
        assert_eq!(
            client_address("192.0.2.1:5", &[b"203.0.113.9"]),
            "192.0.2.1:5"
        );
    }

    #[test]
    fn uses_last_entry_that_is_not_a_proxy() {
        for lines in [
            &[&b"203.0.113.9"[..]][..],
            &[b"192.0.2.66, 203.0.113.9"],
            &[b"10.6.6.6,203.0.113.9 , 10.0.0.2"],
            &[b"192.0.2.66", b"203.0.113.9", b"fd00::2"],
            &[b"\xff forged, 203.0.113.9"],
            &[b"::ffff:203.0.113.9, ::ffff:10.0.0.2"],
        ] {
            assert_eq!(
                client_address("10.0.0.1:5", lines),
                "203.0.113.9:0",
                "{lines:?}"
            );
        }
    }

    #[test]
    fn accepts_ports_and_ipv6() {
        for (entry, expected) in [
            ("203.0.113.9:4711", "203.0.113.9:4711"),
            ("2001:db8::1", "[2001:db8::1]:0"),
            ("[2001:db8::1]", "[2001:db8::1]:0"),
            ("[2001:db8::1]:4711", "[2001:db8::1]:4711"),
        ] {
            assert_eq!(client_address("[fd00::1]:5", &[entry.as_bytes()]), expected);
        }
    }

    #[test]
    fn stops_at_missing_or_invalid_entry() {
        for lines in [
            &[][..],
            &[&b""[..]],
            &[b"192.0.2.66, unknown"],
            &[b"192.0.2.66,"],
        ] {
            assert_eq!(
                client_address("10.0.0.1:5", lines),
                "10.0.0.1:5",
                "{lines:?}"
            );
        }
    }

    #[test]
    fn removes_client_when_last_slot_is_dropped() {
        let slots = BodySlots::default();
        drop([(); 2].map(|()| slots.try_acquire([192, 0, 2, 1].into())));
        assert!(lock(&slots.0).is_empty());
    }
}
