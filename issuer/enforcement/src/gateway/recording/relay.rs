//! Copies a recorded stream in both directions. Bytes are forwarded unchanged, and only after the
//! recorder has seen them.
//!
//! The echo of a command can be lost if the client disconnects at once. The recording then ends
//! with the number of bytes typed after the last output.

use std::io;
use std::time::Duration;

use gatepass_core::shell::frames::{Channel, Decoder, MAX_LAST_FRAME_LEN, error_frames};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, copy, sink, split};
use tokio::sync::Notify;
use tokio::time::timeout;

use super::recorder::{Recorder, Side};
use super::report::Failure;

const BUFFER_LEN: usize = 16 << 10;
/// How long the gateway waits for the client's first message before it sends a message of its own.
/// kubectl discards messages that arrive before it has set up its channels. With a terminal,
/// kubectl's first message is the terminal size.
const CLIENT_SETUP_TIMEOUT: Duration = Duration::from_millis(200);
/// How long the connection stays open after a shell is closed, so that the client can read the
/// reason.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs until both sides have closed the stream, or the recorder stops it.
pub(super) async fn run(
    client: impl AsyncRead + AsyncWrite,
    server: impl AsyncRead + AsyncWrite,
    recorder: &Recorder,
    notice: Option<String>,
) {
    let (mut from_client, to_client) = split(client);
    let (from_server, to_server) = split(server);
    let client_has_sent = Notify::new();

    let input = async {
        tokio::select! {
            biased;
            _ = recorder.stopped() => {}
            // Ignore the result: whether the input was closed or failed, the server may still have
            // output for the client.
            _result = copy_input(&mut from_client, to_server, recorder, &client_has_sent) => {}
        }
        drain(&mut from_client).await;
        Ok(())
    };

    let mut output = Output {
        from_server,
        to_client,
        recorder,
        decoder: Decoder::default(),
        buffer: vec![0; BUFFER_LEN],
    };
    let output = async {
        let mut result = Ok(());
        if let Some(notice) = notice {
            let _timed_out = timeout(CLIENT_SETUP_TIMEOUT, client_has_sent.notified()).await;
            result = output.show_notice(&notice).await;
        }
        if result.is_ok() {
            result = output.copy().await;
        }
        if result.is_err() {
            let _timed_out = timeout(CLOSE_TIMEOUT, output.record_rest()).await;
        }
        result
    };

    let _result = tokio::try_join!(input, output);
}

/// Reports why a shell could not be opened, on a connection that the gateway has accepted itself.
pub(super) async fn report_error(client: impl AsyncRead + AsyncWrite, message: &str) {
    let (mut from_client, mut to_client) = split(client);
    let _timed_out = timeout(CLIENT_SETUP_TIMEOUT, from_client.read_u8()).await;
    if close_with_error(&mut to_client, message).await.is_ok() {
        drain(&mut from_client).await;
    }
}

async fn copy_input(
    from_client: &mut (impl AsyncRead + Unpin),
    mut to_server: impl AsyncWrite + Unpin,
    recorder: &Recorder,
    client_has_sent: &Notify,
) -> io::Result<()> {
    let mut decoder = Decoder::default();
    let mut buffer = vec![0; BUFFER_LEN];
    while let Ok(len @ 1..) = from_client.read(&mut buffer).await {
        client_has_sent.notify_one();
        recorder.ready().await;
        recorder
            .record(Side::Client, &mut decoder, &buffer[..len])
            .map_err(io::Error::other)?;
        send(&mut to_server, &buffer[..len]).await?;
    }
    to_server.shutdown().await
}

/// Copies output from the server to the client.
struct Output<'a, R, W> {
    from_server: R,
    to_client: W,
    recorder: &'a Recorder,
    decoder: Decoder,
    buffer: Vec<u8>,
}

impl<R: AsyncRead + Unpin, W: AsyncWrite + Unpin> Output<'_, R, W> {
    /// Shows a message in the user's terminal. The message is also recorded, so that the replay
    /// matches what the user saw.
    async fn show_notice(&mut self, notice: &str) -> io::Result<()> {
        let frame = Channel::Stdout.frame(notice.as_bytes());
        self.buffer[..frame.len()].copy_from_slice(&frame);
        self.forward(frame.len()).await
    }

    async fn copy(&mut self) -> io::Result<()> {
        loop {
            let len = tokio::select! {
                biased;
                failure = self.recorder.stopped() => return timeout(CLOSE_TIMEOUT, self.stop(failure)).await?,
                read = self.from_server.read(&mut self.buffer) => read?,
            };
            if len == 0 {
                return self.to_client.shutdown().await;
            }
            self.recorder.ready().await;
            self.forward(len).await?;
        }
    }

    /// Records the remaining output after the client has disconnected. Otherwise, a user could keep
    /// a command's echo out of the recording by disconnecting right after typing it.
    async fn record_rest(&mut self) {
        let record_until_eof = async {
            while let Ok(len @ 1..) = self.from_server.read(&mut self.buffer).await {
                self.recorder.ready().await;
                self.recorder
                    .record(Side::Server, &mut self.decoder, &self.buffer[..len])?;
            }
            Ok::<_, Failure>(())
        };
        tokio::select! {
            biased;
            _ = self.recorder.stopped() => {}
            _ = record_until_eof => {}
        }
    }

    /// Closes the shell with an error message. Completes the current frame first, because the
    /// client could not otherwise parse the message.
    async fn stop(&mut self, failure: Failure) -> io::Result<()> {
        while let missing @ 1.. = self.decoder.min_bytes_to_frame_end() {
            if missing > MAX_LAST_FRAME_LEN {
                return Err(io::Error::other(failure));
            }
            let len = self
                .from_server
                .read_exact(&mut self.buffer[..missing.min(BUFFER_LEN)])
                .await?;
            self.forward(len).await?;
        }
        let message =
            format!("Gatepass: the shell was closed because it must be recorded, but {failure}");
        close_with_error(&mut self.to_client, &message).await
    }

    async fn forward(&mut self, len: usize) -> io::Result<()> {
        let bytes = &self.buffer[..len];
        self.recorder
            .record(Side::Server, &mut self.decoder, bytes)
            .map_err(io::Error::other)?;
        send(&mut self.to_client, bytes).await
    }
}

async fn send(writer: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    writer.write_all(bytes).await?;
    writer.flush().await
}

/// Ends the stream with an error on the status channel, which clients display.
async fn close_with_error(client: &mut (impl AsyncWrite + Unpin), message: &str) -> io::Result<()> {
    send(client, &error_frames(message)).await?;
    client.shutdown().await
}

/// Discards the client's remaining input. Closing a socket with unread data resets the connection,
/// and the client could then miss the error message.
async fn drain(client: &mut (impl AsyncRead + Unpin)) {
    let _timed_out = timeout(CLOSE_TIMEOUT, copy(client, &mut sink())).await;
}
