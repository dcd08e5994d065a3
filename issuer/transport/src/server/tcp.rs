//! The client's TCP stream, below TLS. It limits the kernel's unsent data while the [`SocketRoom`]
//! is exhausted, and accepts a write whenever the client has made room for one.
//!
//! Linux has two thresholds. It accepts a write while the send buffer is not full and the unsent
//! data is below `TCP_NOTSENT_LOWAT`. But it reports the socket as writable only once a third of the
//! buffer is free and the unsent data is below half of that limit: see `sk_stream_write_space` and
//! `tcp_stream_memory_free`. A slow reader can take many seconds to get from the first threshold to
//! the second, and would be shed as stalled if its writes waited for that report.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::net::sockopt::socket_send_buffer_size;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::task::coop;
use tokio::time::{Sleep, sleep};

use crate::memory::{SocketRoom, set_unsent_limit};

/// Half of the shortest stall that is shed.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const MIN_UNSENT_LIMIT: usize = 128 * 1024;

pub(super) struct ClientStream {
    tcp: TcpStream,
    room: Arc<SocketRoom>,
    /// See [`set_unsent_limit`].
    unsent_limit: Option<usize>,
    /// When to repeat the write that the kernel has refused.
    retry: Option<Pin<Box<Sleep>>>,
}

impl ClientStream {
    pub(super) fn new(tcp: TcpStream, room: Arc<SocketRoom>) -> Self {
        Self {
            tcp,
            room,
            unsent_limit: None,
            retry: None,
        }
    }

    /// Keeps the limit above the socket's backlog, or a client that lags would get no write until it
    /// has caught up. Only `unsafe` code could read that backlog. But it is below the size of the
    /// buffer, and below half of the limit whenever the socket is writable.
    fn limit_unsent_data(&mut self) -> io::Result<()> {
        if self.unsent_limit.is_none() {
            let buffer_size = socket_send_buffer_size(&self.tcp)?;
            self.change_unsent_limit(Some(buffer_size.max(MIN_UNSENT_LIMIT)))?;
        }

        while let Some(limit) = self.unsent_limit
            && limit > MIN_UNSENT_LIMIT
            && self.is_writable()
        {
            self.change_unsent_limit(Some((limit / 2).max(MIN_UNSENT_LIMIT)))?;
        }
        Ok(())
    }

    fn change_unsent_limit(&mut self, limit: Option<usize>) -> io::Result<()> {
        if limit == self.unsent_limit {
            return Ok(());
        }

        self.unsent_limit = limit;
        set_unsent_limit(&self.tcp, limit)
    }

    /// Asks the kernel, because tokio remembers only its last report.
    fn is_writable(&self) -> bool {
        let mut sockets = [PollFd::new(&self.tcp, PollFlags::OUT)];
        poll(&mut sockets, Some(&Timespec::default())) == Ok(1)
    }

    /// Writes to a socket that has not been reported as writable, which tokio does not try.
    fn poll_retry(
        &mut self,
        context: &mut Context<'_>,
        buffers: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        loop {
            if let Some(retry) = &mut self.retry {
                ready!(retry.as_mut().poll(context));
            }

            match rustix::io::writev(&self.tcp, buffers) {
                Err(Errno::AGAIN) => self.retry = Some(Box::pin(sleep(RETRY_INTERVAL))),
                result => return Poll::Ready(Ok(result?)),
            }
        }
    }
}

impl AsRef<TcpStream> for ClientStream {
    fn as_ref(&self) -> &TcpStream {
        &self.tcp
    }
}

impl AsyncRead for ClientStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_read(context, buffer)
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let _unsupported = if self.room.is_exhausted() {
            self.limit_unsent_data()
        } else {
            self.change_unsent_limit(None)
        };

        let mut result = Pin::new(&mut self.tcp).poll_write_vectored(context, buffers);
        // A task that has used up its budget must yield to others, although it could write.
        if result.is_pending() && coop::has_budget_remaining() {
            result = self.poll_retry(context, buffers);
        }
        let len = ready!(result)?;

        self.retry = None;
        self.room.record_write(len);
        Poll::Ready(Ok(len))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_shutdown(context)
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests;
