//! A timeout for calls that may never return.

use std::sync::{Mutex, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use super::StoreError;

/// Runs each call on a thread of its own. If the call hangs, the thread is abandoned, because a
/// call to libdbus or to a stopped keyring cannot be interrupted.
#[derive(Debug)]
pub(super) struct Timeout {
    limit: Duration,
    last_failure: Mutex<Option<(Instant, StoreError)>>,
}

/// After a timeout or a dismissed dialog, calls fail immediately for this long. Otherwise each
/// later call in the same command would wait or prompt again.
const FAIL_FAST_PERIOD: Duration = Duration::from_secs(30);

impl Timeout {
    pub(super) fn new(limit: Duration) -> Self {
        Self {
            limit,
            last_failure: Mutex::new(None),
        }
    }

    /// Lets the next call run. Returns whether a failure was remembered.
    #[cfg(target_os = "linux")]
    pub(super) fn forget_failure(&self) -> bool {
        let mut last_failure = self
            .last_failure
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        last_failure.take().is_some()
    }

    pub(super) fn run<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let mut last_failure = self
            .last_failure
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if let Some((failed_at, error)) = last_failure.as_ref()
            && failed_at.elapsed() < FAIL_FAST_PERIOD
        {
            return Err(error.clone());
        }

        let (sender, receiver) = mpsc::sync_channel(1);
        let worker = move || {
            // After the timeout the result has no receiver and is dropped, which zeroizes any
            // secret.
            let _ = sender.send(call());
        };
        let store_error = |reason: String| StoreError::Failed {
            store: "the keyring",
            reason,
        };
        thread::Builder::new()
            .name("keyring".into())
            .spawn(worker)
            .map_err(|error| store_error(error.to_string()))?;

        let result = match receiver.recv_timeout(self.limit) {
            Ok(result) => result,
            Err(mpsc::RecvTimeoutError::Timeout) => Err(StoreError::Timeout { after: self.limit }),
            Err(mpsc::RecvTimeoutError::Disconnected) => {
                Err(store_error("the worker thread exited unexpectedly".into()))
            }
        };

        *last_failure = match &result {
            Err(error @ (StoreError::Timeout { .. } | StoreError::KeychainLocked)) => {
                Some((Instant::now(), error.clone()))
            }
            _ => None,
        };
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fails_fast_after_timeout() {
        let timeout = Timeout::new(Duration::from_millis(50));
        let (_sender, idle_receiver) = mpsc::channel::<()>();
        let result = timeout.run(move || idle_receiver.recv().map_err(|_| StoreError::Locked));
        assert_eq!(
            result,
            Err(StoreError::Timeout {
                after: Duration::from_millis(50)
            })
        );
        let second_result = timeout.run(|| Ok(()));
        assert_eq!(
            second_result,
            Err(StoreError::Timeout {
                after: Duration::from_millis(50)
            })
        );
    }

    #[test]
    fn does_not_repeat_dismissed_dialog() {
        let timeout = Timeout::new(Duration::from_secs(60));
        let dismissed = Err::<(), _>(StoreError::KeychainLocked);
        assert_eq!(timeout.run(|| Err(StoreError::KeychainLocked)), dismissed);
        assert_eq!(timeout.run(|| Ok(())), dismissed);
    }

    #[test]
    fn passes_results_through() {
        let timeout = Timeout::new(Duration::from_secs(5));
        assert_eq!(
            timeout.run(|| Err::<(), _>(StoreError::Locked)),
            Err(StoreError::Locked)
        );
        assert_eq!(timeout.run(|| Ok(7)), Ok(7));
    }

    #[test]
    fn reports_panic_as_error() {
        let result = Timeout::new(Duration::from_secs(5))
            .run(|| -> Result<(), _> { panic!("deliberate panic") });
        assert!(matches!(result, Err(StoreError::Failed { .. })));
    }
}
