//! Follows the revocations while the cluster is healthy.
//!
//! A watch without events is indistinguishable from a dead connection, or from an API server that
//! has lost etcd. So each watch lasts only seconds, and beside it runs a *quick read*: a consistent
//! list that selects no object. The API server responds to that once its watch cache has reached
//! etcd's version, or else after three seconds. A quicker response, and a watch that ends cleanly
//! after it, therefore confirm the view.
//!
//! With Kubernetes before 1.31, or etcd before 3.4.31 or 3.5.13, a list does not wait for the
//! cache. To notice a stuck cache there, the replica regularly compares its version with etcd's.
//!
//! Whenever this evidence is missing, the [slow checks](super::slow_checks) take over.

use std::pin::pin;
use std::time::Duration;

use futures_util::TryStreamExt as _;
use gatepass_transport::api_server;
use hyper_util::client::legacy::connect::capture_connection;
use kube::api::{ListParams, WatchParams};
use tokio::time::{Instant, sleep};

use super::View;
use crate::kubernetes::resource::{Source, WatchChange, parse_version};
use crate::revocations::failure::{FailureLog, timed_out, user_message};
use crate::revocations::progress::Reading;
use crate::revocations::revocation_object::RevocationObject;
use crate::revocations::status_queue::StatusQueue;

/// The server-side timeout of each watch, in seconds.
const WATCH_TIMEOUT: u32 = 2;
/// The same while quick reads fail. The API server sends a bookmark two seconds before a watch
/// ends, so a shorter watch gets none.
const BOOKMARK_WATCH_TIMEOUT: u32 = 3;
/// Safely below the three seconds after which the API server stops waiting for its cache. A read
/// within this limit spans at most two watches, so the view is confirmed before it is 10 s old.
const QUICK_READ_TIMEOUT: Duration = Duration::from_millis(2500);
/// How long to keep watching after the quick read returns, so that all earlier events can arrive
/// on the watch.
const WATCH_LAG: Duration = Duration::from_millis(500);
/// How often the watch cache's version is compared with etcd's. A list that follows must still
/// arrive within the 30 s for which the gateway trusts a view.
const COMPARISON_INTERVAL: Duration = Duration::from_secs(15);
/// The maximum delay before a retry. It is short because a newly started API server rejects watches
/// for a while, but already stores revocations and serves users. During that time, the issuer only
/// sees new revocations by relisting.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The retry delay if there are more than [`LARGE_LIST`] revocations, which are expensive for the
/// API server to list.
const LONG_RETRY_INTERVAL: Duration = Duration::from_secs(4);
pub(crate) const LARGE_LIST: usize = 2000;

/// State that persists across reconnects to the API server.
struct RetryState {
    log: FailureLog,
    delay: Duration,
}

impl View {
    /// Lists the revocations, and then watches them. Never returns.
    pub(in crate::revocations) async fn follow_forever(&self, status_queue: &StatusQueue) {
        let mut retry = RetryState {
            log: FailureLog::default(),
            delay: RETRY_INTERVAL,
        };

        loop {
            tokio::select! {
                biased;
                // The cluster is slow, so the next list cannot wait for a quick read to fail.
                () = self.slow_checks.wait_for_list() => self.slow_checks.request_all(),
                () = self.list_until_success(status_queue, &mut retry) => {}
            }
            if self.revocations.count() > LARGE_LIST {
                retry.delay = LONG_RETRY_INTERVAL;
            }

            let result = self.watch_and_confirm(status_queue, &mut retry).await;

            // etcd may be restored before the next list, and earlier results must not follow that.
            self.mirror.abandon_checks();
            if let Err(error) = result {
                self.back_off(&error, &mut retry).await;
            }
        }
    }

    /// These lists give up quickly, to reach another API server if this one has failed.
    async fn list_until_success(&self, status_queue: &StatusQueue, retry: &mut RetryState) {
        while let Err(error) = self.relist(status_queue).await {
            let may_be_slow =
                !matches!(error, kube::Error::Api(_)) && !api_server::was_not_sent(&error);
            if may_be_slow {
                self.slow_checks.request_list();
            }
            self.back_off(&error, retry).await;
        }
    }

    pub(in crate::revocations) async fn relist(
        &self,
        status_queue: &StatusQueue,
    ) -> kube::Result<()> {
        let check = self.mirror.start_check();
        let parameters = ListParams::default();
        self.list(&self.clients.quick, parameters, check, 0, status_queue)
            .await
    }

    async fn back_off(&self, error: &kube::Error, retry: &mut RetryState) {
        self.mirror.mark_disconnected(user_message(error));
        retry.log.record(error);
        // The idle connections may lead to the same failed API server.
        self.clients.connections.reconnect();

        sleep(self.clients.with_jitter(retry.delay)).await;
    }

    /// Returns `Ok` if etcd's version has gone backwards. The watch would then miss all events
    /// until etcd reaches the old version again.
    async fn watch_and_confirm(
        &self,
        status_queue: &StatusQueue,
        retry: &mut RetryState,
    ) -> kube::Result<()> {
        let mut timeout = WATCH_TIMEOUT;
        let mut compared_at = Instant::now();

        loop {
            let check = self.mirror.start_check();
            let mut pending_read = pin!(self.read_beside_watch(&mut compared_at));

            // Only a watch that ends after the quick read has all events up to that read. A slow
            // read needs a second watch.
            let read_result = loop {
                let mut watch = pin!(self.watch(timeout, status_queue));
                tokio::select! {
                    // Start the read first, so that it takes the connection of the previous watch.
                    // Otherwise, a healthy API server could keep vouching for one without etcd.
                    biased;
                    read_result = &mut pending_read => {
                        watch.await?;
                        break read_result;
                    }
                    watch_result = &mut watch => watch_result?,
                }
            };

            match read_result {
                Ok(version) => {
                    if self.mirror.confirm(check, version) == Reading::WentBackwards {
                        return Ok(());
                    }
                    timeout = WATCH_TIMEOUT;
                    retry.delay = RETRY_INTERVAL;
                    retry.log.clear();
                }
                Err(error) => {
                    timeout = BOOKMARK_WATCH_TIMEOUT;
                    retry.log.record(&error);
                    // A read that reached no server says nothing about the watch's connection.
                    if !api_server::was_not_sent(&error) {
                        self.clients.connections.reconnect();
                    }
                }
            }
        }
    }

    /// Applies all changes that the view lacks until the API server closes the watch.
    async fn watch(&self, timeout: u32, status_queue: &StatusQueue) -> kube::Result<()> {
        let check = self.mirror.start_check();
        let parameters = WatchParams::default().timeout(timeout);
        let version = check.view_version.to_string();
        let mut changes = self.clients.quick.watch(&parameters, &version).await?;

        while let Some(change) = changes.try_next().await? {
            match change {
                WatchChange::Applied(object) => {
                    let revocation = RevocationObject::new(object);
                    if self.mirror.apply_event(check, &revocation, false) {
                        status_queue.push(revocation);
                    }
                }
                WatchChange::Deleted(object) => {
                    let revocation = RevocationObject::new(object);
                    self.mirror.apply_event(check, &revocation, true);
                }
                WatchChange::Bookmark(version) => {
                    self.mirror.apply_bookmark(check, parse_version(&version));
                }
            }
        }
        Ok(())
    }

    /// Returns etcd's version once its events have had time to arrive. Requests slow checks without
    /// waiting for the watch to end, because the view ages meanwhile.
    async fn read_beside_watch(&self, compared_at: &mut Instant) -> kube::Result<u64> {
        let version = self.quick_read().await;
        let version = version.inspect_err(|_| self.slow_checks.request_all())?;
        let lag = sleep(WATCH_LAG);

        if compared_at.elapsed() >= COMPARISON_INTERVAL {
            *compared_at = Instant::now();
            let cache_version = self.read_version(Source::WatchCache).await;
            if !cache_version.is_ok_and(|cache_version| cache_version >= version) {
                self.slow_checks.request_list();
            }
        }

        lag.await;
        Ok(version)
    }

    /// Returns etcd's version, if the API server responds before it could have given up on its
    /// cache.
    ///
    /// The timeout alone does not show that, because a busy replica starts it late and can find the
    /// response first. So the whole time is measured. That includes connecting, and if the
    /// connection was slow to open, a second read finds it ready.
    pub(in crate::revocations) async fn quick_read(&self) -> kube::Result<u64> {
        for _ in 0..2 {
            let started_at = Instant::now();
            let version = self.read_version(Source::Etcd).await?;
            if started_at.elapsed() <= QUICK_READ_TIMEOUT {
                return Ok(version);
            }
        }
        Err(timed_out())
    }

    async fn read_version(&self, source: Source) -> kube::Result<u64> {
        let mut request = self.clients.quick.version_request(source)?;

        // Connecting has its own timeout, and its duration says nothing about etcd.
        let mut connection = capture_connection(&mut request);
        let deadline = async {
            connection.wait_for_connection_metadata().await;
            sleep(QUICK_READ_TIMEOUT).await;
        };

        tokio::select! {
            biased;
            version = self.clients.quick.read_version(request) => version,
            () = deadline => Err(timed_out()),
        }
    }
}
