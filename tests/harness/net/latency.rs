//! A TCP forwarder that makes a server on loopback seem far away.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use crate::net::http::runtime;
use crate::net::server::listen;

/// Returns an HTTPS URL that reaches the port `upstream` with this round-trip time.
pub fn distant_url(upstream: u16, round_trip: Duration) -> String {
    let (listener, port) = listen();
    runtime().spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(forward(client, upstream, round_trip));
        }
    });
    format!("https://localhost:{port}")
}

async fn forward(mut client: TcpStream, upstream: u16, round_trip: Duration) -> io::Result<()> {
    // The kernel has completed TCP's handshake at once, so add its round trip here.
    sleep(round_trip).await;
    let mut server = TcpStream::connect(("127.0.0.1", upstream)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;

    let (from_client, to_client) = client.split();
    let (from_server, to_server) = server.split();
    tokio::try_join!(
        copy_delayed(from_client, to_server, round_trip / 2),
        copy_delayed(from_server, to_client, round_trip / 2),
    )?;
    Ok(())
}

/// Keeps reading while earlier data waits, so that the delays do not add up.
async fn copy_delayed(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    delay: Duration,
) -> io::Result<()> {
    let (sender, mut in_flight) = mpsc::unbounded_channel();
    let read = async move {
        let mut buffer = vec![0; 16 * 1024];
        while let Ok(count @ 1..) = from.read(&mut buffer).await {
            let _ = sender.send((Instant::now() + delay, buffer[..count].to_vec()));
        }
    };
    let write = async {
        while let Some((arrival, data)) = in_flight.recv().await {
            sleep_until(arrival).await;
            to.write_all(&data).await?;
        }
        to.shutdown().await
    };

    tokio::join!(read, write).1
}
