//! Whole logins and renewals, against a [`FakeCluster`].

mod attempts;
mod handover;
mod login;
mod renewal;
mod trust;

use std::time::{Duration, Instant};

use crate::auth::context::TrustedContext;
use crate::testing::fake_cluster::FakeCluster;
use crate::testing::fake_home::FakeHome;

fn cluster_and_home() -> (FakeCluster, FakeHome) {
    let cluster = FakeCluster::start();
    let home = cluster.home();
    (cluster, home)
}

fn context(home: &FakeHome) -> TrustedContext<'_> {
    home.context().pinned().unwrap()
}

/// Lets the other futures of the test run until `find` returns a value.
async fn until<T>(find: impl Fn() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(found) = find() {
            return found;
        }
        assert!(start.elapsed() < Duration::from_secs(180), "timed out");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
