//! When a connection is closed, and how its peer loses no request or response in transit.

use std::future::pending;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWriteExt as _, copy, sink};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tower::BoxError;

use super::ActiveConnection;
use crate::server::socket::{Owner, Transport};
use crate::server::{ListenerRole, wait_for_stop};

/// The response to a webhook call that may be in transit at shutdown. An API server repeats a call
/// after this response, but not if the connection just closes. hyper cannot respond before it has a
/// request, so the response is a constant.
///
/// An API server logs an unsolicited response for each of its up to 25 idle connections.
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
        let usage = self.connection.handle().usage();
        let limits = self.handler.limits;
        let is_shared = self.peer.is_terminating_proxy;

        let max_age = async {
            sleep(limits.max_connection_age).await;
            if is_shared || usage.is_authenticated() {
                pending::<()>().await;
            }
        };

        tokio::select! {
            () = max_age => {}
            () = usage.until_idle(|| self.idle_timeout()) => {}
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
        let deadline = if limits.role == ListenerRole::Webhooks {
            self.opened_at + API_SERVER_TIMEOUT
        } else {
            Instant::now() + limits.header_timeout
        };

        let first_request = self.connection.handle().usage().until_used();
        let _timed_out = timeout_at(deadline, first_request).await;
    }

    /// Lets `http_connection` finish its requests, and closes its socket.
    pub(super) async fn drain(
        &self,
        http_connection: impl Future<Output = Result<(), BoxError>>,
        socket: &Owner<impl Transport>,
    ) -> Result<(), BoxError> {
        let may_receive_call = self.handler.limits.role == ListenerRole::Webhooks
            && *self.handler.stopping.borrow()
            && !self.uses_http2();
        if may_receive_call {
            socket.ignore_shutdown();
        }
        http_connection.await?;

        if may_receive_call && let Some(mut stream) = socket.take_stream() {
            stream.write_all(RETRY_ELSEWHERE).await?;
            stream.shutdown().await?;
            return timeout(API_SERVER_TIMEOUT, wait_for_close(stream)).await?;
        }
        self.deliver_unsent_data(socket).await
    }

    /// Keeps the socket open until the client has read everything that hyper wrote to it.
    pub(super) async fn deliver_unsent_data(
        &self,
        socket: &Owner<impl Transport>,
    ) -> Result<(), BoxError> {
        // An HTTP/2 client sends window updates while it reads. HTTP/1.1 clients do not, and an
        // idle one may never close its side.
        if self.has_served_http2.load(Ordering::Relaxed)
            && let Some(stream) = socket.take_stream()
        {
            return wait_for_close(stream).await;
        }
        Ok(())
    }

    fn uses_http2(&self) -> bool {
        self.peer.negotiated_http2 || self.has_served_http2.load(Ordering::Relaxed)
    }
}

/// Reads until the peer closes its side. If data arrived at a closed socket, the kernel would reset
/// the connection and discard what it has not yet sent.
async fn wait_for_close(mut stream: impl AsyncRead + Unpin) -> Result<(), BoxError> {
    copy(&mut stream, &mut sink()).await?;
    Ok(())
}
