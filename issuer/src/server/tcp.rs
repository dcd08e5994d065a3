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

use rustix::io::Errno;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::task::coop;
use tokio::time::{Sleep, sleep};

use crate::memory::SocketRoom;

/// Half of the shortest stall that is shed.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct ClientStream {
    tcp: TcpStream,
    room: Arc<SocketRoom>,
    has_unsent_limit: bool,
    /// When to repeat the write that the kernel has refused.
    retry: Option<Pin<Box<Sleep>>>,
}

impl ClientStream {
    pub(super) fn new(tcp: TcpStream, room: Arc<SocketRoom>) -> Self {
        Self {
            tcp,
            room,
            has_unsent_limit: false,
            retry: None,
        }
    }

    fn follow_room(&mut self) {
        let needs_limit = self.room.is_exhausted();
        if needs_limit != self.has_unsent_limit {
            self.has_unsent_limit = needs_limit;
            let _unsupported = set_unsent_limit(&self.tcp, needs_limit);
        }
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

/// Sets or lifts the limit on the data that the kernel holds and has not yet sent. Data in transit
/// does not count, so this does not limit the data in each round trip.
#[cfg(target_os = "linux")]
fn set_unsent_limit(tcp: &TcpStream, is_limited: bool) -> io::Result<()> {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};

    const MIN_LIMIT: u32 = 128 * 1024;
    const KERNEL_DEFAULT: u32 = 0;

    let socket = socket2::SockRef::from(tcp);
    if !is_limited {
        return socket.set_tcp_notsent_lowat(KERNEL_DEFAULT);
    }

    // The limit must be above the socket's backlog, or a client that lags would get no write until
    // it has caught up. Only `unsafe` code could read that backlog. But it is below the size of the
    // buffer, and below `limit` if the socket is writable with twice that limit.
    let buffer_size = socket.send_buffer_size()?;
    let mut limit = MIN_LIMIT;
    while (limit as usize) < buffer_size {
        socket.set_tcp_notsent_lowat(2 * limit)?;
        let mut writable = [PollFd::new(tcp, PollFlags::OUT)];
        if poll(&mut writable, Some(&Timespec::default())) == Ok(1) {
            break;
        }
        limit *= 2;
    }
    socket.set_tcp_notsent_lowat(limit)
}

#[cfg(not(target_os = "linux"))]
fn set_unsent_limit(_tcp: &TcpStream, _is_limited: bool) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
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
        self.follow_room();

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
