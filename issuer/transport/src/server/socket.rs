//! The client's socket while hyper or a tunnel uses it.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use super::ConnectionHandle;
use super::tcp::ClientStream;
use crate::sync::lock;

/// A shorter write does not count as progress. It is probably an HTTP/2 ping or window update, which
/// even a stalled client receives.
const MIN_PROGRESS_LEN: usize = 64;
/// rustls buffers this much in front of a blocked socket.
const TLS_BUFFER_LEN: usize = 64 * 1024;

/// A TCP connection, with or without TLS.
pub(super) trait Transport: AsyncRead + AsyncWrite + Unpin + Send + 'static {
    fn tcp(&self) -> &TcpStream;
}

impl Transport for ClientStream {
    fn tcp(&self) -> &TcpStream {
        self.as_ref()
    }
}

impl Transport for Box<TlsStream<ClientStream>> {
    fn tcp(&self) -> &TcpStream {
        self.get_ref().0.as_ref()
    }
}

/// Records whether the client reads. Returns its stream to the [`Owner`] when it is dropped, so that
/// the stream remains usable after hyper has finished with it.
pub(super) struct Socket<S: Transport> {
    /// `None` only while the socket is dropped.
    stream: Option<S>,
    owner: Arc<Owner<S>>,
    connection: ConnectionHandle,
    /// While the socket is blocked, the bytes that TLS may still accept although the client reads
    /// nothing.
    blocked: Option<usize>,
}

pub(super) struct Owner<S> {
    returned: Mutex<Option<S>>,
    ignores_shutdown: AtomicBool,
}

impl<S> Owner<S> {
    /// Keeps the stream writable when hyper shuts it down.
    pub(super) fn ignore_shutdown(&self) {
        self.ignores_shutdown.store(true, Ordering::Relaxed);
    }

    /// Returns `None` while the [`Socket`] exists, as it does after a protocol upgrade.
    pub(super) fn take_stream(&self) -> Option<S> {
        lock(&self.returned).take()
    }
}

impl<S: Transport> Socket<S> {
    pub(super) fn new(stream: S, connection: ConnectionHandle) -> (Self, Arc<Owner<S>>) {
        let owner = Arc::new(Owner {
            returned: Mutex::new(None),
            ignores_shutdown: AtomicBool::new(false),
        });
        let socket = Self {
            stream: Some(stream),
            owner: Arc::clone(&owner),
            connection,
            blocked: None,
        };
        (socket, owner)
    }

    fn stream(&mut self) -> Pin<&mut S> {
        Pin::new(self.stream.as_mut().expect("only `drop` takes the stream"))
    }

    fn record_write(&mut self, result: &Poll<io::Result<usize>>) {
        let &Poll::Ready(Ok(len)) = result else {
            return self.set_blocked(Some(0));
        };

        if len >= MIN_PROGRESS_LEN {
            self.connection.progress().since_write.restart();
        }
        self.set_blocked(self.blocked.and_then(|room| room.checked_sub(len)));
    }

    fn set_blocked(&mut self, blocked: Option<usize>) {
        let stopwatch = &self.connection.progress().blocked;
        match (self.blocked, blocked) {
            (None, Some(_)) => stopwatch.restart(),
            (Some(_), None) => stopwatch.stop(),
            _ => {}
        }
        self.blocked = blocked;
    }
}

impl<S: Transport> Drop for Socket<S> {
    fn drop(&mut self) {
        if self.connection.is_reset()
            && let Some(stream) = &self.stream
        {
            let _already_closed = stream.tcp().set_zero_linger();
        }
        *lock(&self.owner.returned) = self.stream.take();
    }
}

impl<S: Transport> AsyncRead for Socket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.stream().poll_read(context, buffer)
    }
}

impl<S: Transport> AsyncWrite for Socket<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let result = self.stream().poll_write(context, bytes);
        self.record_write(&result);
        result
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = self.stream().poll_write_vectored(context, buffers);
        self.record_write(&result);
        result
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.as_ref().is_some_and(S::is_write_vectored)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = self.stream().poll_flush(context);
        let room = self.blocked.unwrap_or(TLS_BUFFER_LEN);
        self.set_blocked(result.is_pending().then_some(room));
        result
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.owner.ignores_shutdown.load(Ordering::Relaxed) {
            return Poll::Ready(Ok(()));
        }
        self.stream().poll_shutdown(context)
    }
}
