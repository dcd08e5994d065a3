//! Decides when the kernel may hold only little unsent data for each client.
//!
//! Linux holds about 4 MB for a client that lags. A slow reader needs that buffer, because the API
//! server ends a watch that falls behind. But a few hundred stalled clients would fill a replica's
//! memory with it before any of them could be shed.
//!
//! A few dozen paused large downloads start the limit. The API server then ends a lagging watch
//! sooner, and a stop cuts a paused download whose rest the kernel would otherwise deliver. A
//! connection that is already further behind may keep up to twice its backlog.
//!
//! The limit needs a memory limit and cgroup v2. Without them, one user's 1,000 connections can
//! hold 4 GB of the node's TCP memory, unless `net.ipv4.tcp_mem` or `tcp_wmem` allows less.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use tokio::net::TcpStream;

/// Sockets may hold the free memory divided by this. A share of all memory in use would not do,
/// because the allocator keeps that high long after an overload.
const FREE_MEMORY_DIVISOR: i64 = 8;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

/// A sample of a cgroup whose sockets count against its memory limit, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SocketMemory {
    pub held: i64,
    /// What is left of the limit.
    pub free: i64,
}

/// Returns `None` if there is no memory limit, or if sockets do not count against it.
pub(crate) type SocketSampler = fn() -> Option<SocketMemory>;

/// How many more bytes the sockets may hold before their unsent data is limited.
pub(crate) struct SocketRoom(AtomicI64);

impl SocketRoom {
    pub(crate) fn new(sample: Option<SocketMemory>) -> Self {
        Self(AtomicI64::new(sample.map_or(i64::MAX, room_in)))
    }

    /// Returns a room that a task keeps up to date until it is dropped.
    pub(crate) fn sampled(sampler: SocketSampler) -> Arc<Self> {
        let room = Arc::new(Self::new(sampler()));

        let weak_room = Arc::downgrade(&room);
        tokio::spawn(async move {
            while let Some(room) = weak_room.upgrade() {
                tokio::time::sleep(SAMPLE_INTERVAL).await;
                room.update(sampler());
            }
        });
        room
    }

    /// A missing sample changes nothing. An overloaded replica may have no file descriptor left for
    /// reading its cgroup. So after the memory limit is removed, only a restart is sure to lift the
    /// limit on unsent data.
    pub(crate) fn update(&self, sample: Option<SocketMemory>) {
        if let Some(memory) = sample {
            self.0.store(room_in(memory), Ordering::Relaxed);
        }
    }

    /// Counts a write as unsent until the next sample, so that a burst cannot outrun the samples.
    pub(crate) fn record_write(&self, len: usize) {
        self.0.fetch_sub(len as i64, Ordering::Relaxed);
    }

    pub(crate) fn is_exhausted(&self) -> bool {
        self.0.load(Ordering::Relaxed) < 0
    }
}

/// Sets or lifts the limit on the data that the kernel holds and has not yet sent. Data in transit
/// does not count, so this does not limit the data in each round trip.
#[cfg(target_os = "linux")]
pub(crate) fn set_unsent_limit(tcp: &TcpStream, limit: Option<usize>) -> io::Result<()> {
    const KERNEL_DEFAULT: u32 = 0;

    let limit = limit.map_or(KERNEL_DEFAULT, |limit| limit as u32);
    socket2::SockRef::from(tcp).set_tcp_notsent_lowat(limit)
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn set_unsent_limit(_tcp: &TcpStream, _limit: Option<usize>) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

fn room_in(memory: SocketMemory) -> i64 {
    memory.free / FREE_MEMORY_DIVISOR - memory.held
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;

    use super::*;

    fn sample(held: i64, free: i64) -> Option<SocketMemory> {
        Some(SocketMemory { held, free })
    }

    #[test]
    fn is_exhausted_once_sockets_hold_more_than_an_eighth_of_the_free_memory() {
        assert!(!SocketRoom::new(sample(100, 800)).is_exhausted());
        assert!(SocketRoom::new(sample(101, 800)).is_exhausted());
        assert!(SocketRoom::new(sample(0, -800)).is_exhausted());
    }

    #[test]
    fn writes_use_up_the_room_until_the_next_sample() {
        let room = SocketRoom::new(sample(40, 800));

        room.record_write(60);
        assert!(!room.is_exhausted());
        room.record_write(1);
        assert!(room.is_exhausted());

        room.update(sample(40, 800));
        assert!(!room.is_exhausted());
    }

    #[test]
    fn is_never_exhausted_if_sockets_count_against_no_limit() {
        let room = SocketRoom::new(None);
        room.record_write(u32::MAX as usize);
        assert!(!room.is_exhausted());
    }

    #[test]
    fn stays_exhausted_if_a_sample_fails() {
        let room = SocketRoom::new(sample(101, 800));
        room.update(None);
        assert!(room.is_exhausted());
    }

    #[tokio::test(start_paused = true)]
    async fn follows_the_samples() {
        static IS_FULL: AtomicBool = AtomicBool::new(false);
        let room = SocketRoom::sampled(|| sample(IS_FULL.load(Ordering::Relaxed).into(), 0));

        for is_full in [true, false] {
            IS_FULL.store(is_full, Ordering::Relaxed);
            tokio::time::sleep(2 * SAMPLE_INTERVAL).await;
            assert_eq!(room.is_exhausted(), is_full);
        }
    }
}
