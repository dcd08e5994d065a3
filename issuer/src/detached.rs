//! Runs work that must finish even if the client that requested it disconnects.

use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

/// A detached task no longer counts against a connection limit, and may hold connections to the API
/// server.
pub(crate) const MAX_DETACHED_TASKS: u32 = 256;

pub(crate) struct DetachedTasks {
    slots: Arc<Semaphore>,
    cancellation: CancellationToken,
}

impl DetachedTasks {
    pub(crate) fn new() -> Self {
        Self {
            slots: Arc::new(Semaphore::new(MAX_DETACHED_TASKS as usize)),
            cancellation: CancellationToken::new(),
        }
    }

    /// Runs `work` in its own task. If too many are running, `work` runs in the caller's task
    /// instead, and ends when the caller is dropped.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, tokio::task::JoinError> {
        let Ok(slot) = Arc::clone(&self.slots).try_acquire_owned() else {
            return Ok(work.await);
        };

        let task = tokio::spawn(async move {
            let _slot = slot;
            work.await
        });
        task.await
    }

    /// Completes when the replica can wait no longer. The work must then end at once.
    pub(crate) async fn cancelled(&self) {
        self.cancellation.cancelled().await;
    }

    /// Waits for the running tasks until `deadline`, and then cancels them.
    pub(crate) async fn shut_down(&self, deadline: Instant) {
        let _timed_out = timeout_at(deadline, self.slots.acquire_many(MAX_DETACHED_TASKS)).await;
        self.cancellation.cancel();
    }
}
