//! Runs a test on several new connections, because each may reach another API server.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout_at};

const MAX_ATTEMPTS: usize = 4;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Runs `test` `count` times at once, and returns the results of the runs that complete within
/// `limit`. An error means that no server gave a result, so that run is retried. Fails only if there
/// is no result at all.
pub async fn sample<T, F>(
    count: usize,
    limit: Duration,
    test: impl Fn() -> F,
) -> Result<Vec<T>, String>
where
    F: Future<Output = Result<T, String>>,
{
    let deadline = Instant::now() + limit;
    let outcomes = join_all((0..count).map(|_| retry(deadline, &test))).await;

    let mut results = Vec::new();
    let mut last_error = String::new();
    for outcome in outcomes {
        match outcome {
            Ok(result) => results.push(result),
            Err(error) => last_error = error,
        }
    }

    if results.is_empty() {
        return Err(last_error);
    }
    Ok(results)
}

async fn retry<T, F>(deadline: Instant, test: impl Fn() -> F) -> Result<T, String>
where
    F: Future<Output = Result<T, String>>,
{
    let mut last_error = "timed out".to_owned();
    for attempt in 1..=MAX_ATTEMPTS {
        match timeout_at(deadline, test()).await {
            Ok(Ok(result)) => return Ok(result),
            Ok(Err(error)) => last_error = error,
            Err(_elapsed) => break,
        }
        if attempt < MAX_ATTEMPTS {
            sleep(RETRY_INTERVAL).await;
        }
    }
    Err(last_error)
}
