//! The client's socket while hyper or a tunnel uses it.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use crate::sync::lock;

/// A TCP connection, with or without TLS.
pub(super) trait Transport: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl Transport for TcpStream {}

impl Transport for Box<TlsStream<TcpStream>> {}

/// Returns its stream to the [`Owner`] when it is dropped, so that the stream remains usable after
/// hyper has finished with it. Reads and writes need no lock.
pub(super) struct Socket<S: Transport> {
    /// `None` only while the socket is dropped.
    stream: Option<S>,
    owner: Arc<Owner<S>>,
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
    pub(super) fn new(stream: S) -> (Self, Arc<Owner<S>>) {
        let owner = Arc::new(Owner {
            returned: Mutex::new(None),
            ignores_shutdown: AtomicBool::new(false),
        });
        let socket = Self {
            stream: Some(stream),
            owner: Arc::clone(&owner),
        };
        (socket, owner)
    }

    fn stream(&mut self) -> Pin<&mut S> {
        Pin::new(self.stream.as_mut().expect("only `drop` takes the stream"))
    }
}

impl<S: Transport> Drop for Socket<S> {
    fn drop(&mut self) {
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
        self.stream().poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stream().poll_write_vectored(context, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.as_ref().is_some_and(S::is_write_vectored)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.owner.ignores_shutdown.load(Ordering::Relaxed) {
            return Poll::Ready(Ok(()));
        }
        self.stream().poll_shutdown(context)
    }
}
