//! A TCP link that can be interrupted silently, like an unplugged cable.

use std::net::{Ipv4Addr, SocketAddr};

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::net::http::runtime;

/// Forwards bytes in both directions while connected.
pub struct Link {
    /// The port on which the link listens.
    pub port: u16,
    connected: watch::Sender<bool>,
}

impl Link {
    /// Listens on a free port and forwards to the port `upstream`.
    pub fn to(upstream: u16) -> Self {
        Self::to_address((Ipv4Addr::LOCALHOST, upstream).into())
    }

    /// Like `to`, for an address of another host.
    pub fn to_address(upstream: SocketAddr) -> Self {
        let listener = runtime()
            .block_on(TcpListener::bind("127.0.0.1:0"))
            .expect("loopback has a free port");
        let port = listener
            .local_addr()
            .expect("a bound listener has an address")
            .port();
        let (connected, is_connected) = watch::channel(true);
        runtime().spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let is_connected = is_connected.clone();
                tokio::spawn(async move {
                    let Ok(server) = TcpStream::connect(upstream).await else {
                        return;
                    };
                    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
                        (client.into_split(), server.into_split());
                    tokio::select! {
                        () = relay(&mut from_client, &mut to_server, is_connected.clone()) => {}
                        () = relay(&mut from_server, &mut to_client, is_connected) => {}
                    }
                });
            }
        });
        Self { port, connected }
    }

    /// Stops forwarding without closing any connection.
    pub fn disconnect(&self) {
        self.connected.send_replace(false);
    }

    /// Resumes forwarding, including the data sent while disconnected.
    pub fn reconnect(&self) {
        self.connected.send_replace(true);
    }
}

async fn relay(
    reader: &mut (impl AsyncRead + Unpin),
    writer: &mut (impl AsyncWrite + Unpin),
    mut is_connected: watch::Receiver<bool>,
) {
    let mut buffer = vec![0; 16 * 1024];
    while let Ok(count @ 1..) = reader.read(&mut buffer).await {
        if is_connected
            .wait_for(|is_connected| *is_connected)
            .await
            .is_err()
            || writer.write_all(&buffer[..count]).await.is_err()
        {
            return;
        }
    }
    // While the link is disconnected, delay the EOF as well as the data.
    let _ = is_connected.wait_for(|is_connected| *is_connected).await;
}
