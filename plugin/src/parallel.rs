//! Contacts many clusters concurrently.

use futures_util::{StreamExt as _, stream};
use gatepass_client::http::MAX_CONCURRENCY;

/// Calls `task` for each cluster, and returns the results in the same order. A slow task occupies
/// one slot and does not delay the others.
pub async fn for_each_cluster<'a, C, T>(
    clusters: &'a [C],
    task: impl AsyncFn(&'a C) -> T,
) -> Vec<T> {
    for_each_cluster_up_to(MAX_CONCURRENCY, clusters, task).await
}

/// Like [`for_each_cluster`], with a lower limit for tasks that need more than one socket.
pub async fn for_each_cluster_up_to<'a, C, T>(
    limit: usize,
    clusters: &'a [C],
    task: impl AsyncFn(&'a C) -> T,
) -> Vec<T> {
    let task = &task;
    let tasks = clusters
        .iter()
        .enumerate()
        .map(|(index, cluster)| async move { (index, task(cluster).await) });

    let mut results: Vec<_> = stream::iter(tasks).buffer_unordered(limit).collect().await;
    results.sort_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::time::Duration;

    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn bounds_concurrency_without_waiting_for_slow_task() {
        let clusters: Vec<_> = (0..3 * MAX_CONCURRENCY).collect();
        let (running, peak, start) = (Cell::new(0), Cell::new(0), Instant::now());
        let results = for_each_cluster(&clusters, async |&cluster| {
            running.set(running.get() + 1);
            peak.set(peak.get().max(running.get()));
            sleep(Duration::from_secs(if cluster == 0 { 20 } else { 1 })).await;
            running.set(running.get() - 1);
            cluster
        })
        .await;
        assert_eq!(results, clusters);
        assert_eq!(peak.get(), MAX_CONCURRENCY);
        assert_eq!(start.elapsed().as_secs(), 20);
    }
}
