//! Reads from a socket in large blocks. rustls reads 4 KiB at a time, which would take 250,000
//! system calls per gigabyte.

use std::cell::Cell;
use std::io::{self, IoSlice};
use std::mem;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};

use hyper_util::client::legacy::connect::{Connected, Connection};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};

const READ_SIZE: usize = 64 * 1024;

thread_local! {
    /// The empty buffer that this thread's next read uses.
    static SPARE_BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Like [`tokio::io::BufReader`], except that an idle connection holds no buffer.
pub(super) struct ReadAhead<T> {
    socket: T,
    buffer: Vec<u8>,
    consumed: usize,
}

impl<T> ReadAhead<T> {
    pub(super) fn new(socket: T) -> Self {
        Self {
            socket,
            buffer: Vec::new(),
            consumed: 0,
        }
    }

    pub(super) fn get_ref(&self) -> &T {
        &self.socket
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for ReadAhead<T> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let mut result = Poll::Ready(Ok(()));
        if this.buffer.is_empty() {
            this.buffer = SPARE_BUFFER.take();
            this.buffer.reserve_exact(READ_SIZE);
            result = pin!(this.socket.read_buf(&mut this.buffer))
                .poll(context)
                .map_ok(drop);
        }

        let unread = &this.buffer[this.consumed..];
        let length = unread.len().min(out.remaining());
        out.put_slice(&unread[..length]);
        this.consumed += length;

        if this.consumed == this.buffer.len() {
            this.buffer.clear();
            this.consumed = 0;
            SPARE_BUFFER.set(mem::take(&mut this.buffer));
        }
        result
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for ReadAhead<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(context, data)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

impl<T: Connection> Connection for ReadAhead<T> {
    fn connected(&self) -> Connected {
        self.socket.connected()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::io::{AsyncWriteExt as _, duplex};

    use super::*;

    #[tokio::test]
    async fn reads_ahead_and_preserves_the_bytes() {
        let sent: Vec<u8> = (0..=250).cycle().take(2 * READ_SIZE).collect();
        let (socket, mut peer) = duplex(sent.len());
        peer.write_all(&sent).await.unwrap();
        drop(peer);
        let (mut reader, mut received) = (ReadAhead::new(socket), vec![0; 1000]);
        reader.read_exact(&mut received).await.unwrap();
        assert_eq!(reader.buffer.len(), READ_SIZE);
        reader.read_to_end(&mut received).await.unwrap();
        assert!(received == sent);
    }

    #[tokio::test]
    async fn idle_connection_holds_no_buffer() {
        let (socket, mut peer) = duplex(100);
        let mut reader = ReadAhead::new(socket);
        peer.write_all(b"event").await.unwrap();
        assert_eq!(
            reader.read(&mut [0; 100]).now_or_never().unwrap().unwrap(),
            5
        );
        assert_eq!(reader.buffer.capacity(), 0);
        assert!(reader.read(&mut [0; 100]).now_or_never().is_none());
        assert_eq!(reader.buffer.capacity(), 0);
        let spare = SPARE_BUFFER.take();
        assert_eq!((spare.len(), spare.capacity()), (0, READ_SIZE));
    }
}
