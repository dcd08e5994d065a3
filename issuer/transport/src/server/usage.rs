//! Whether a connection has authenticated and is in use, which decides how long it stays open.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

#[derive(Default)]
pub struct Usage {
    is_authenticated: AtomicBool,
    uses: AtomicU64,
    first_used_at: OnceLock<Instant>,
    first_use: Notify,
}

impl Usage {
    /// Records activity, which postpones the idle timeout.
    pub fn mark_used(&self) {
        if self.uses.fetch_add(1, Ordering::Relaxed) == 0 {
            self.first_used_at.get_or_init(Instant::now);
            self.first_use.notify_one();
        }
    }

    pub(super) fn first_used_at(&self) -> Option<Instant> {
        self.first_used_at.get().copied()
    }

    pub(super) fn mark_authenticated(&self) {
        self.is_authenticated.store(true, Ordering::Release);
    }

    pub fn is_authenticated(&self) -> bool {
        self.is_authenticated.load(Ordering::Acquire)
    }

    /// Waits until the connection has been used. Only one caller may wait.
    pub(super) async fn until_used(&self) {
        self.first_use.notified().await;
    }

    /// Waits until the connection has been unused for a whole timeout period.
    pub(super) async fn until_idle(&self, timeout: impl Fn() -> Duration) {
        let mut previous_uses = 0;
        loop {
            tokio::time::sleep(timeout()).await;
            let uses = self.uses.load(Ordering::Relaxed);
            if std::mem::replace(&mut previous_uses, uses) == uses {
                return;
            }
        }
    }
}
