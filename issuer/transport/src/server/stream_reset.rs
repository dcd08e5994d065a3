//! Resets one HTTP/2 stream without closing its connection.
//!
//! hyper stops polling a response body while the client is not reading, so the body cannot end the
//! stream. However, hyper runs each stream as a task, and dropping that task discards the buffered
//! data and sends `RST_STREAM`.

use futures_util::future::{AbortHandle, abortable};
use hyper::rt::Executor;

tokio::task_local! {
    static RESET: AbortHandle;
}

/// Spawns the tasks of a connection's streams.
#[derive(Clone, Copy)]
pub(super) struct StreamExecutor;

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for StreamExecutor {
    fn execute(&self, stream: F) {
        let (stream, reset) = abortable(stream);
        tokio::spawn(RESET.scope(reset, stream));
    }
}

/// Returns a handle that resets the current task's stream. Returns `None` over HTTP/1.1, where the
/// connection carries only one request at a time.
pub(super) fn reset_handle() -> Option<AbortHandle> {
    RESET.try_with(Clone::clone).ok()
}
