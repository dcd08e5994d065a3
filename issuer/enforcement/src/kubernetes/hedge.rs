//! Sends a call a second time, on other connections, if the first attempt is slow or fails.
//!
//! A call that may wait for a slow etcd usually gets a new connection. That connection may lead to
//! an API server that has lost etcd, or may not open at all during a DNS outage. The watch's
//! connections lead to a server that works, but they time out before a slow write can finish. So
//! they carry the second attempt, and never replace the first.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use tokio::time::timeout;

/// How long the first attempt runs alone. A healthy API server responds much sooner.
pub const HEDGE_DELAY: Duration = Duration::from_secs(2);

pub trait CallError {
    /// Whether the call may succeed on another connection.
    fn is_retryable(&self) -> bool;
}

impl CallError for kube::Error {
    fn is_retryable(&self) -> bool {
        !matches!(self, Self::Api(status) if status.code < 500)
    }
}

/// Returns the first success of either attempt, or else the error of `first`. Both attempts can
/// reach the API server, so a write must not be able to take effect twice.
pub async fn hedged<T, E: CallError>(
    first: impl Future<Output = Result<T, E>>,
    second: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let mut first = pin!(first);
    match timeout(HEDGE_DELAY, &mut first).await {
        Ok(Err(error)) if error.is_retryable() => return second.await.or(Err(error)),
        Ok(result) => return result,
        Err(_elapsed) => {}
    }

    match select(first, pin!(second)).await {
        Either::Left((Ok(value), _)) | Either::Right((Ok(value), _)) => Ok(value),
        Either::Left((Err(error), second)) => second.await.or(Err(error)),
        Either::Right((Err(_), first)) => first.await,
    }
}
