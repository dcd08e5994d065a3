//! Limits the connections that have not authenticated, so that anonymous clients can neither lock
//! users out nor use up the replica's memory.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, sleep_until};

use super::{ConnectionHandle, ListenerRole};
use crate::memory::{self, MemoryUse};
use crate::sync::lock;

/// Minimum time in a pool before a connection can be evicted. This leaves time for a handshake or a
/// first request when thousands of clients reconnect. It also sets the pace at which a pool full of
/// silent connections admits others, so a longer time would lock users out.
const MIN_EVICTION_AGE: Duration = Duration::from_secs(1);
/// A handshake takes round trips but little memory, so more of them may be in progress.
const HANDSHAKES_PER_CONNECTION: usize = 4;
const SHEDDING_INTERVAL: Duration = Duration::from_millis(250);

pub(super) struct Pool {
    capacity: usize,
    role: ListenerRole,
    slots: Arc<Semaphore>,
    /// Held during [`Self::admit`], so that connections are admitted in order, and each evicts only
    /// one other.
    admission: tokio::sync::Mutex<()>,
    /// The connections with their times of entry, oldest first. Some may have closed or
    /// authenticated since.
    members: Mutex<VecDeque<(Instant, ConnectionHandle)>>,
}

impl Pool {
    pub(super) fn new(capacity: usize, role: ListenerRole) -> Self {
        Self {
            capacity,
            role,
            slots: Arc::new(Semaphore::new(capacity)),
            admission: tokio::sync::Mutex::default(),
            members: Mutex::default(),
        }
    }

    pub(super) fn for_handshakes(max_connections: usize) -> Self {
        let max_open_files = getrlimit(Resource::Nofile).current;
        Self::new(
            max_handshakes(max_connections, max_open_files),
            ListenerRole::Public,
        )
    }

    /// Waits for a free slot. On the public listener, this evicts a connection if there is none.
    pub(super) async fn reserve(&self) -> OwnedSemaphorePermit {
        let mut slot = pin!(Arc::clone(&self.slots).acquire_owned());
        let slot = tokio::select! {
            biased;
            slot = slot.as_mut() => slot,
            () = self.evict_oldest(), if self.role == ListenerRole::Public => slot.await,
        };
        slot.expect("the semaphore is never closed")
    }

    pub(super) fn try_reserve(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.slots).try_acquire_owned().ok()
    }

    /// Adds the connection that holds a reserved slot.
    pub(super) fn enter(&self, connection: &ConnectionHandle) {
        let mut members = lock(&self.members);
        if members.len() > 2 * self.capacity {
            members.retain(|(_, member)| is_evictable(member));
        }
        members.push_back((Instant::now(), connection.clone()));
    }

    /// Reserves a slot and adds the connection. Several tasks may call this at once.
    pub(super) async fn admit(&self, connection: &ConnectionHandle) -> OwnedSemaphorePermit {
        let _turn = self.admission.lock().await;
        let slot = self.reserve().await;
        self.enter(connection);
        slot
    }

    async fn evict_oldest(&self) {
        // The oldest connection may close or authenticate during the sleep.
        while let Some(evictable_at) = self.try_evict_oldest() {
            sleep_until(evictable_at).await;
        }
    }

    /// If the oldest connection is still too new, returns when to try again.
    fn try_evict_oldest(&self) -> Option<Instant> {
        let mut members = lock(&self.members);
        while members
            .front()
            .is_some_and(|(_, oldest)| !is_evictable(oldest))
        {
            members.pop_front();
        }

        let evictable_at = members.front()?.0 + MIN_EVICTION_AGE;
        if Instant::now() < evictable_at {
            return Some(evictable_at);
        }
        members.pop_front()?.1.cancel();
        None
    }

    /// While memory is short, resets connections that have sent requests and never authenticated.
    /// Never returns.
    pub(super) async fn shed_unauthenticated(&self, memory_use: MemoryUse) {
        loop {
            sleep(SHEDDING_INTERVAL).await;
            let connections = self.anonymous_connections();
            if let Some(shedding) = memory::choose(connections, memory_use) {
                shedding.stalled.iter().for_each(ConnectionHandle::reset);
            }
        }
    }

    /// Returns each connection with the time since its first request. A proxy's connection is left
    /// out, because it may carry many users' logins.
    fn anonymous_connections(&self) -> Vec<(Duration, ConnectionHandle)> {
        let now = Instant::now();
        lock(&self.members)
            .iter()
            .map(|(_, member)| member)
            .filter(|member| is_evictable(member) && !member.is_shared && !member.is_reset())
            .filter_map(|member| Some((now - member.usage().first_used_at()?, member.clone())))
            .collect()
    }
}

fn is_evictable(connection: &ConnectionHandle) -> bool {
    connection.is_open() && !connection.usage().is_authenticated()
}

/// Handshakes get at most a quarter of the file descriptors, because users and the API server need
/// the others. They never get fewer than `max_connections`, which the operator has chosen.
fn max_handshakes(max_connections: usize, max_open_files: Option<u64>) -> usize {
    let affordable = max_open_files.and_then(|limit| usize::try_from(limit / 4).ok());
    let wanted = HANDSHAKES_PER_CONNECTION * max_connections;
    affordable.map_or(wanted, |count| count.clamp(max_connections, wanted))
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;
    use crate::memory::SPARED_STALLS;

    #[test]
    fn handshakes_leave_most_file_descriptors_free() {
        let limits = [None, Some(1 << 20), Some(8192), Some(1024)];
        assert_eq!(
            limits.map(|limit| max_handshakes(1024, limit)),
            [4096, 4096, 2048, 1024]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn sheds_only_anonymous_connections_that_have_sent_a_request() {
        let pool = Pool::new(100, ListenerRole::Public);
        let [silent, authenticated, mut proxy, anonymous] =
            [(); 4].map(|()| ConnectionHandle::default());
        authenticated.usage().mark_authenticated();
        proxy.is_shared = true;
        pool.enter(&silent);
        for connection in [&authenticated, &proxy, &anonymous] {
            connection.usage().mark_used();
            pool.enter(connection);
        }

        sleep(Duration::from_secs(1)).await;
        let newer = [(); SPARED_STALLS].map(|()| ConnectionHandle::default());
        for connection in &newer {
            connection.usage().mark_used();
            pool.enter(connection);
        }

        let shedding = pool.shed_unauthenticated(|| Some(0.9));
        timeout(Duration::from_secs(60), shedding)
            .await
            .unwrap_err();

        let older = [silent, authenticated, proxy, anonymous];
        assert_eq!(
            older.map(|connection| connection.is_reset()),
            [false, false, false, true]
        );
        assert!(!newer.iter().any(ConnectionHandle::is_reset));
    }
}
