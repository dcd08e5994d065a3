//! A forward proxy that supports HTTP CONNECT and SOCKS5.

use std::io;
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::TcpStream;

use crate::net::http::runtime;
use crate::net::server::listen;

/// A running proxy. It connects every client to the requested port on loopback, regardless of the
/// requested host name.
pub struct Proxy {
    /// The `host:port` on which the proxy listens.
    pub address: String,
    targets: Arc<Mutex<Vec<String>>>,
}

impl Proxy {
    /// Starts a proxy on a free port.
    pub fn start() -> Self {
        let (listener, port) = listen();
        let targets = Arc::new(Mutex::new(Vec::new()));
        let shared_targets = Arc::clone(&targets);
        runtime().spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(relay(client, Arc::clone(&shared_targets)));
            }
        });
        Self {
            address: format!("127.0.0.1:{port}"),
            targets,
        }
    }

    /// Returns the distinct `host:port` targets requested since the last call.
    pub fn take_targets(&self) -> Vec<String> {
        let mut targets =
            std::mem::take(&mut *self.targets.lock().expect("the mutex is not poisoned"));
        targets.sort();
        targets.dedup();
        targets
    }
}

async fn relay(mut client: TcpStream, targets: Arc<Mutex<Vec<String>>>) -> io::Result<()> {
    let (target, success_reply) = match client.read_u8().await? {
        5 => (
            read_socks_target(&mut client).await?,
            &b"\x05\0\0\x01\0\0\0\0\0\0"[..],
        ),
        _ => (
            read_connect_target(&mut client).await?,
            &b"HTTP/1.1 200 OK\r\n\r\n"[..],
        ),
    };
    let port = target
        .rsplit(':')
        .next()
        .and_then(|port| port.parse::<u16>().ok());
    targets
        .lock()
        .expect("the mutex is not poisoned")
        .push(target);
    let mut server =
        TcpStream::connect(("127.0.0.1", port.ok_or(io::ErrorKind::InvalidData)?)).await?;
    client.write_all(success_reply).await?;
    copy_bidirectional(&mut client, &mut server).await?;
    Ok(())
}

/// Reads a SOCKS5 request (RFC 1928). It must contain a host name: an address would mean that the
/// client resolved the name.
async fn read_socks_target(client: &mut TcpStream) -> io::Result<String> {
    let mut methods = vec![0; client.read_u8().await?.into()];
    client.read_exact(&mut methods).await?;
    client.write_all(&[5, 0]).await?;
    let mut head = [0; 5];
    client.read_exact(&mut head).await?;
    let [_, _, _, 3, length] = head else {
        return Err(io::ErrorKind::InvalidData.into());
    };
    let mut name = vec![0; length.into()];
    client.read_exact(&mut name).await?;
    let port = client.read_u16().await?;
    Ok(format!("{}:{port}", String::from_utf8_lossy(&name)))
}

/// Reads `CONNECT host:port HTTP/1.1` and the headers. The caller has already consumed the first
/// byte.
async fn read_connect_target(client: &mut TcpStream) -> io::Result<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(client.read_u8().await?);
    }
    let head = String::from_utf8_lossy(&head).into_owned();
    Ok(head.split(' ').nth(1).unwrap_or_default().to_owned())
}
