//! Resets one HTTP/2 stream without closing its connection.
//!
//! hyper stops polling a response body while the client is not reading, so the body cannot end the
//! stream. However, hyper runs each stream as a task, and dropping that task discards the buffered
//! data and sends `RST_STREAM`.

use hyper::rt::Executor;
use tokio::sync::watch;

use super::wait_for_stop;

tokio::task_local! {
    static RESET: watch::Sender<bool>;
}

/// Spawns the tasks of a connection's streams.
#[derive(Clone, Copy)]
pub(super) struct StreamExecutor {
    /// Whether each stream can be reset through [`reset_handle`].
    pub(super) is_resettable: bool,
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for StreamExecutor {
    fn execute(&self, stream: F) {
        if !self.is_resettable {
            tokio::spawn(stream);
            return;
        }
        // Box the stream, which would otherwise take up space in the task twice.
        let stream = Box::pin(stream);
        let (reset_sender, reset_receiver) = watch::channel(false);
        tokio::spawn(RESET.scope(reset_sender, async {
            tokio::select! {
                biased;
                () = wait_for_stop(reset_receiver) => {}
                () = stream => {}
            }
        }));
    }
}

/// Returns a sender that resets the current task's stream when set to true. Returns `None` if the
/// stream is not resettable, and over HTTP/1.1, where the connection carries only one request at a
/// time.
pub(super) fn reset_handle() -> Option<watch::Sender<bool>> {
    RESET.try_with(Clone::clone).ok()
}
