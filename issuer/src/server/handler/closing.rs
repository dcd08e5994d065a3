//! When a connection is closed, and how its peer loses no request or response in transit.

use std::future::pending;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadBuf, copy, sink};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tower::BoxError;

use super::ActiveConnection;
use crate::server::wait_for_stop;
use crate::sync::lock;

/// The response to a webhook call that may be in transit at shutdown. An API server repeats a call
/// after this response, but not if the connection just closes. hyper cannot respond before it has a
/// request, so the response is a constant.
const RETRY_ELSEWHERE: &[u8] = b"HTTP/1.1 429 Too Many Requests\r\n\
    Retry-After: 0\r\n\
    Connection: close\r\n\
    Content-Length: 0\r\n\r\n";
/// How long shutdown waits for an API server to use a new connection, or to close one.
const API_SERVER_TIMEOUT: Duration = Duration::from_secs(1);
/// The time that a webhook listener needs to close its connections.
pub const WEBHOOK_SHUTDOWN_TIME: Duration = API_SERVER_TIMEOUT.saturating_mul(2);

impl ActiveConnection {
    /// Waits until the connection should stop accepting requests.
    pub(super) async fn until_drain_starts(&self) {
        let cancel_handle = self.connection.cancel_handle();
        let limits = self.handler.limits;
        let is_shared = self.peer.is_terminating_proxy;

        let max_age = async {
            sleep(limits.max_connection_age).await;
            if is_shared || cancel_handle.is_authenticated() {
                pending::<()>().await;
            }
        };

        tokio::select! {
            () = max_age => {}
            () = cancel_handle.until_idle(|| self.idle_timeout()) => {}
            () = self.proxy_status_changed.notified() => {}
            () = wait_for_stop(self.handler.stopping.clone()) => {
                self.wait_for_first_request().await;
            }
        }
    }

    /// On shutdown, hyper would close a connection that has not read anything yet, and lose a
    /// request in transit.
    async fn wait_for_first_request(&self) {
        let limits = self.handler.limits;

        // An API server keeps spare connections that it has never used. They must not delay a
        // restart.
        let deadline = if limits.serves_webhooks {
            self.opened_at + API_SERVER_TIMEOUT
        } else {
            Instant::now() + limits.header_timeout
        };

        let first_request = async {
            while self.connection.cancel_handle().is_unused() {
                sleep(Duration::from_millis(5)).await;
            }
        };
        let _timed_out = timeout_at(deadline, first_request).await;
    }

    /// Lets `http_connection` finish its requests, and closes its `stream`.
    pub(super) async fn drain(
        &self,
        http_connection: impl Future<Output = Result<(), BoxError>>,
        mut stream: SharedStream<impl AsyncRead + AsyncWrite + Unpin>,
    ) -> Result<(), BoxError> {
        let may_receive_call =
            self.handler.limits.serves_webhooks && *self.handler.stopping.borrow();
        stream.ignore_shutdown(may_receive_call);
        http_connection.await?;
        stream.ignore_shutdown(false);

        if may_receive_call {
            stream.write_all(RETRY_ELSEWHERE).await?;
            stream.shutdown().await?;
            return timeout(API_SERVER_TIMEOUT, wait_for_close(stream)).await?;
        }

        // An HTTP/2 client sends window updates while it reads. HTTP/1.1 clients do not, and an
        // idle one may never close its side.
        if self.has_served_http2.load(Ordering::Relaxed) {
            return wait_for_close(stream).await;
        }
        Ok(())
    }
}

/// Reads until the peer closes its side. If data arrived at a closed socket, the kernel would reset
/// the connection and discard what it has not yet sent.
async fn wait_for_close(mut stream: impl AsyncRead + Unpin) -> Result<(), BoxError> {
    copy(&mut stream, &mut sink()).await?;
    Ok(())
}

/// A stream that remains usable after hyper has finished with it.
pub(super) struct SharedStream<S>(Arc<Mutex<State<S>>>);

struct State<S> {
    stream: S,
    ignores_shutdown: bool,
}

impl<S> SharedStream<S> {
    pub(super) fn new(stream: S) -> Self {
        Self(Arc::new(Mutex::new(State {
            stream,
            ignores_shutdown: false,
        })))
    }

    fn ignore_shutdown(&self, ignores_shutdown: bool) {
        lock(&self.0).ignores_shutdown = ignores_shutdown;
    }
}

impl<S> Clone for SharedStream<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for SharedStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut lock(&self.0).stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for SharedStream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut lock(&self.0).stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut lock(&self.0).stream).poll_write_vectored(context, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        lock(&self.0).stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut lock(&self.0).stream).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = lock(&self.0);
        if state.ignores_shutdown {
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut state.stream).poll_shutdown(context)
    }
}
