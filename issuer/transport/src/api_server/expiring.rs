//! Limits how long connections are reused.
//!
//! A load balancer that removes an API server leaves its open connections alone, and a server that
//! has lost etcd still responds to pings. Only a new connection reaches a healthy server.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::task::AbortHandle;
use tokio::time::sleep;

/// No request starts on a connection that is older than this.
pub(super) const MAX_CONNECTION_AGE: Duration = Duration::from_secs(60);

/// A pool's handle to one or more connections. A timer drops it after [`MAX_CONNECTION_AGE`], so
/// that they close with their last request even if the pool is never used again.
pub(super) struct Expiring<T> {
    value: Weak<T>,
    timer: AbortHandle,
}

impl<T: Send + Sync + 'static> Expiring<T> {
    pub(super) fn new(value: Arc<T>) -> Self {
        let weak_value = Arc::downgrade(&value);
        let expiry = sleep(MAX_CONNECTION_AGE);
        let timer = tokio::spawn(async move {
            expiry.await;
            drop(value);
        });

        Self {
            value: weak_value,
            timer: timer.abort_handle(),
        }
    }

    /// Holding the result delays the expiry, so do not hold it across an `await`.
    pub(super) fn get(&self) -> Option<Arc<T>> {
        self.value.upgrade()
    }
}

impl<T> Drop for Expiring<T> {
    fn drop(&mut self) {
        self.timer.abort();
    }
}
