//! Observes and closes a connection from outside its task.

use std::sync::Arc;

use futures_util::future::AbortHandle;
use tokio::sync::watch;

use super::usage::Usage;
use super::wait_for_stop;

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
    cancel: watch::Sender<bool>,
}

impl ConnectionHandle {
    pub(crate) fn usage(&self) -> &Usage {
        &self.status.usage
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

    #[cfg(test)]
    pub(crate) fn is_cancelled(&self) -> bool {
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
