//! Observes and closes a connection from outside its task.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::AbortHandle;
use tokio::sync::watch;
use tokio::time::Instant;

use super::usage::Usage;
use super::wait_for_stop;
use crate::memory::Stopwatch;

/// Refers to a connection, and to one request on it. The handle does not own the connection: a
/// connection owns its tunnel, which holds a handle, so ownership would create a reference cycle.
#[derive(Clone, Default)]
pub struct ConnectionHandle {
    status: Arc<Status>,
    /// The HTTP/2 stream of the request that the handle came from.
    pub(super) stream: Option<AbortHandle>,
    /// See [`Connection::is_shared`](super::Connection::is_shared).
    pub(super) is_shared: bool,
}

#[derive(Default)]
struct Status {
    usage: Usage,
    progress: WriteProgress,
    cancel: watch::Sender<bool>,
    is_reset: AtomicBool,
}

/// Whether the client reads what is written to its socket.
#[derive(Default)]
pub(super) struct WriteProgress {
    /// Runs while the socket accepts no more data.
    pub(super) blocked: Stopwatch,
    pub(super) since_write: Stopwatch,
}

impl ConnectionHandle {
    pub fn usage(&self) -> &Usage {
        &self.status.usage
    }

    pub(super) fn progress(&self) -> &WriteProgress {
        &self.status.progress
    }

    /// How long the socket has accepted no data.
    pub fn blocked_time(&self, now: Instant) -> Duration {
        self.progress().blocked.elapsed(now)
    }

    /// How long the request has stalled, given that a chunk of its response has waited for `wait`.
    ///
    /// The streams of a slow reader take turns, so progress on the connection counts for all of
    /// them. On a shared connection, that progress may be another user's.
    pub fn response_stall(&self, wait: Duration, now: Instant) -> Duration {
        let carries_other_users = self.is_shared && self.stream.is_some();
        let stall = if carries_other_users {
            wait
        } else {
            wait.min(self.progress().since_write.elapsed(now))
        };
        stall.max(self.blocked_time(now))
    }

    /// Closes the connection immediately, aborting all requests on it. Ending only the response
    /// would not affect a client that has stopped reading. If the connection is shared, this aborts
    /// only the request that the handle came from.
    pub fn cancel(&self) {
        if self.is_shared {
            return self.cancel_request();
        }
        self.status.cancel.send_replace(true);
    }

    /// Aborts only the request that the handle came from. Over HTTP/1.1, this closes the connection.
    pub fn cancel_request(&self) {
        if let Some(stream) = &self.stream {
            return stream.abort();
        }
        self.status.cancel.send_replace(true);
    }

    /// Closes the connection with a TCP reset, even if it is shared. The kernel then frees the
    /// unsent data, and no client can take a partial response for a complete one.
    pub fn reset(&self) {
        self.status.is_reset.store(true, Ordering::Release);
        self.status.cancel.send_replace(true);
    }

    /// Resets the request's HTTP/2 stream, or else its connection.
    pub fn reset_request(&self) {
        match &self.stream {
            Some(stream) => stream.abort(),
            None => self.reset(),
        }
    }

    pub fn is_reset(&self) -> bool {
        self.status.is_reset.load(Ordering::Acquire)
    }

    #[cfg(any(test, feature = "testing"))]
    pub fn is_cancelled(&self) -> bool {
        *self.status.cancel.borrow()
    }

    pub(super) async fn cancelled(&self) {
        wait_for_stop(self.status.cancel.subscribe()).await;
    }

    /// Whether any other handle exists. The connection's task holds one until it ends.
    pub(super) fn is_open(&self) -> bool {
        Arc::strong_count(&self.status) > 1
    }
}
