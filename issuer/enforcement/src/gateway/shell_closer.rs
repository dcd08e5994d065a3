//! Tells the user why the gateway closes their WebSocket shell. If the connection were just cut,
//! kubectl would print only "close 1006".

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use gatepass_core::shell::frames::{Decoder, MAX_LAST_FRAME_LEN, error_frames};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::sleep;

use super::ending::Stage;
use super::registry::{CLOSE_TIMEOUT, Registration};

/// Runs `relay` between a shell's client and `server`. Once the request is closed, the server gets
/// no more input, and its output ends with the reason. `relay` is then dropped after
/// [`CLOSE_TIMEOUT`], even if the client does not read.
pub(super) async fn run<S, F: Future<Output = ()>>(
    registration: Arc<Registration>,
    server: S,
    relay: impl FnOnce(ClosableServer<S>) -> F,
) {
    let mut relay = pin!(relay(ClosableServer {
        server,
        registration: Arc::clone(&registration),
        decoder: Decoder::default(),
        farewell: None,
    }));
    tokio::select! {
        () = &mut relay => return,
        () = registration.until_closed(Stage::Shell) => {}
    }
    // Polling the relay again also retries its pending read, which now yields the reason.
    tokio::select! {
        () = relay => {}
        () = sleep(CLOSE_TIMEOUT) => {}
    }
}

/// The API server's end of a shell.
pub(super) struct ClosableServer<S> {
    server: S,
    registration: Arc<Registration>,
    decoder: Decoder,
    /// The unread part of the last frames, once the request is closed and the server's current
    /// frame is complete.
    farewell: Option<Vec<u8>>,
}

impl<S: AsyncRead + Unpin> AsyncRead for ClosableServer<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let mut limit = buffer.remaining();
        if let Some(reason) = this.registration.close_reason() {
            // After a decoding error the frame boundaries are unknown, so no message can be
            // inserted.
            this.decoder
                .decode(&[], |_, _| {})
                .map_err(io::Error::other)?;
            match this.decoder.min_bytes_to_frame_end() {
                0 => {
                    let message = || {
                        error_frames(&format!("Gatepass closed this shell: {}", reason.message()))
                    };
                    let farewell = this.farewell.get_or_insert_with(message);
                    buffer.put_slice(farewell.drain(..limit.min(farewell.len())).as_slice());
                    return Poll::Ready(Ok(()));
                }
                missing @ ..=MAX_LAST_FRAME_LEN => limit = limit.min(missing),
                _ => return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into())),
            }
        }

        let mut limited = ReadBuf::new(buffer.initialize_unfilled_to(limit));
        ready!(Pin::new(&mut this.server).poll_read(context, &mut limited))?;
        let _unknown_framing = this.decoder.decode(limited.filled(), |_, _| {});
        let len = limited.filled().len();
        buffer.advance(len);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ClosableServer<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        // Discard the input instead of failing. Closing a socket with unread data resets it, and
        // the client could miss the reason.
        if self.registration.close_reason().is_some() {
            return Poll::Ready(Ok(bytes.len()));
        }
        Pin::new(&mut self.server).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.server).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.server).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use gatepass_core::flows::credential::AccessDenied;
    use gatepass_core::shell::frames::Channel;
    use gatepass_transport::server::ConnectionHandle;
    use tokio::io::{
        AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, copy_bidirectional, duplex,
    };
    use tokio::task::JoinHandle;
    use tokio::time::Instant;

    use super::*;
    use crate::gateway::registry::Registry;
    use crate::gateway::tests::{NOW, alice};

    struct Shell {
        client: DuplexStream,
        server: DuplexStream,
        registry: Registry,
        connection: ConnectionHandle,
        relay: JoinHandle<()>,
    }

    impl Shell {
        /// Opens a shell whose client has a receive buffer of 16 bytes.
        async fn open() -> Self {
            let registry = Registry::new(None);
            let connection = ConnectionHandle::default();
            let credential = Arc::new(alice());
            let (registration, _) = registry
                .add(credential, connection.clone(), None, NOW)
                .unwrap();
            registration.mark_responded();
            let (client, mut client_io) = duplex(16);
            let (server, server_io) = duplex(1024);
            let relay = tokio::spawn(run(registration, server_io, |mut server_io| async move {
                let _result = copy_bidirectional(&mut client_io, &mut server_io).await;
            }));
            sleep(Duration::from_millis(1)).await;
            Self {
                client,
                server,
                registry,
                connection,
                relay,
            }
        }

        fn close(&self) {
            self.registry
                .reauthorize(NOW, |_| Err(AccessDenied::SessionExpired));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn sends_reason_after_current_frame_and_drops_input() {
        let mut shell = Shell::open().await;
        let frame = Channel::Stdout.frame(b"before");
        shell.server.write_all(&frame[..5]).await.unwrap();
        shell.client.read_exact(&mut [0; 5]).await.unwrap();
        shell.close();
        shell.client.write_all(b"rm -rf /").await.unwrap();
        shell
            .server
            .write_all(&[&frame[5..], &Channel::Stdout.frame(b"after")].concat())
            .await
            .unwrap();

        let mut output = Vec::new();
        shell.client.read_to_end(&mut output).await.unwrap();
        let reason =
            error_frames("Gatepass closed this shell: your session has expired; log in again");
        assert_eq!(output, [&frame[5..], &reason].concat());
        assert!(!shell.connection.is_cancelled());
        assert_eq!(shell.server.read_to_end(&mut Vec::new()).await.unwrap(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn says_that_the_replica_is_restarting() {
        let mut shell = Shell::open().await;
        assert!(shell.registry.close_shells());

        let mut output = Vec::new();
        shell.client.read_to_end(&mut output).await.unwrap();
        let reason = "Gatepass closed this shell: the replica is restarting; open a new shell";
        assert_eq!(output, error_frames(reason));
    }

    #[tokio::test(start_paused = true)]
    async fn does_not_wait_for_client_that_does_not_read() {
        let shell = Shell::open().await;
        let start = Instant::now();
        shell.close();
        shell.relay.await.unwrap();
        assert_eq!(start.elapsed().as_secs(), 1);
    }
}
