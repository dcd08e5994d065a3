//! Reads the header with which a layer 4 proxy reports its client's address. Supports versions 1
//! and 2 of the [PROXY protocol](https://www.haproxy.org/download/3.0/doc/proxy-protocol.txt).

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use ppp::{v1, v2};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::net::TcpStream;

use super::proxies::canonical;

/// Maximum length of a version 1 header.
const MAX_LINE_LEN: usize = 107;
/// Length of the fixed part of a version 2 header. Its last two bytes are the length of the rest.
const FIXED_LEN: usize = 16;

#[derive(Debug, thiserror::Error)]
pub(super) enum HeaderError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Version1(#[from] v1::BinaryParseError),
    #[error(transparent)]
    Version2(#[from] v2::ParseError),
}

/// Reads the client's address from the header, and consumes nothing after it. Returns `None` if the
/// header has no address, as in a health check, or if there is no header. The header is optional
/// because other replicas connect directly, often from the proxy's network. The first byte
/// distinguishes a header from a TLS handshake.
pub(super) async fn read_source(stream: &mut TcpStream) -> Result<Option<SocketAddr>, HeaderError> {
    let mut first_byte = [0];
    stream.peek(&mut first_byte).await?;
    let source = match first_byte {
        [b'P'] => read_version_1(stream).await?,
        [b'\r'] => read_version_2(stream).await?,
        _ => None,
    };
    Ok(source.map(canonical))
}

/// Logs a warning if an untrusted peer has sent a PROXY protocol header. The peer's TLS handshake
/// will fail, so if the peer is a load balancer, no user can connect.
pub(super) async fn warn_if_present(stream: &TcpStream, peer: SocketAddr) {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    let mut prefix = [0; 6];
    if stream.peek(&mut prefix).await.is_err()
        || prefix != *b"PROXY " && !v2::PROTOCOL_PREFIX.starts_with(&prefix)
    {
        return;
    }
    // Any client can trigger this warning, so log it exponentially less often.
    let count = COUNT.fetch_add(1, Ordering::Relaxed) + 1;
    if count.is_power_of_two() {
        tracing::warn!(%peer, count, "refused a PROXY protocol header: if this peer is your load \
            balancer, add it to listen.proxyProtocol.trustedProxies");
    }
}

async fn read_version_1(
    mut stream: impl AsyncRead + Unpin,
) -> Result<Option<SocketAddr>, HeaderError> {
    let mut line = Vec::new();
    while !line.ends_with(b"\n") && line.len() < MAX_LINE_LEN {
        line.push(stream.read_u8().await?);
    }
    Ok(match v1::Header::try_from(&line[..])?.addresses {
        v1::Addresses::Tcp4(addresses) => {
            Some((addresses.source_address, addresses.source_port).into())
        }
        v1::Addresses::Tcp6(addresses) => {
            Some((addresses.source_address, addresses.source_port).into())
        }
        v1::Addresses::Unknown => None,
    })
}

async fn read_version_2(
    mut stream: impl AsyncRead + Unpin,
) -> Result<Option<SocketAddr>, HeaderError> {
    let mut bytes = vec![0; FIXED_LEN];
    stream.read_exact(&mut bytes).await?;
    let remaining_len = u16::from_be_bytes([bytes[FIXED_LEN - 2], bytes[FIXED_LEN - 1]]);
    stream
        .take(remaining_len.into())
        .read_to_end(&mut bytes)
        .await?;

    let header = v2::Header::try_from(&bytes[..])?;
    Ok(match (header.command, header.addresses) {
        (v2::Command::Proxy, v2::Addresses::IPv4(addresses)) => {
            Some((addresses.source_address, addresses.source_port).into())
        }
        (v2::Command::Proxy, v2::Addresses::IPv6(addresses)) => {
            Some((addresses.source_address, addresses.source_port).into())
        }
        _ => None,
    })
}
