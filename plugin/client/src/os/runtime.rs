//! The single-threaded async runtime, started only when the network is needed.

use std::io;

#[derive(Debug, thiserror::Error)]
#[error("failed to start the async runtime: {0}")]
pub struct RuntimeError(#[from] io::Error);

/// Runs a future to completion. Does not wait for threads still blocked in a DNS lookup, because
/// the resolver's timeout is long.
pub fn block_on<T>(future: impl Future<Output = T>) -> Result<T, RuntimeError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let output = runtime.block_on(Box::pin(future));
    runtime.shutdown_background();
    Ok(output)
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;

    #[test]
    fn does_not_wait_for_blocked_threads() {
        let start = Instant::now();
        let (_sender, receiver) = std::sync::mpsc::channel::<()>();
        let result = block_on(async {
            tokio::task::spawn_blocking(move || receiver.recv_timeout(Duration::from_secs(60)));
            7
        });
        assert_eq!(result.unwrap(), 7);
        assert!(start.elapsed() < Duration::from_secs(30));
    }
}
