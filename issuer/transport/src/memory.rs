//! Chooses what a replica sheds when it nears its memory limit.
//!
//! A client that stops reading holds buffers in the issuer and in the kernel. A budget of bytes
//! would miss the kernel's share, and a limit on the number of such clients would close them while
//! memory is plentiful. So the replica reads its cgroup, as Envoy's overload manager does.
//!
//! Shedding starts only after a second, and closes about a thousand requests each second. A fast
//! flood, a burst of events for many thousands of stalled watches, or thousands of slow readers can
//! therefore still exceed the limit. A client that reads less than about 64 KiB within the
//! tolerated stall counts as stalled.
//!
//! A connection that has not authenticated at the gateway counts as stalled from its first request,
//! unless it is a terminating proxy's or an API server's. Only the log reports that it was closed.

mod cgroup;
mod socket_room;

use std::cmp::Reverse;
use std::sync::Mutex;
use std::time::Duration;

pub use cgroup::{socket_memory, used_share};
pub(crate) use socket_room::{SocketMemory, SocketRoom, SocketSampler, set_unsent_limit};
use tokio::time::Instant;

use crate::sync::lock;

/// The share of the memory limit from which a stall of [`MAX_TOLERATED_STALL`] is shed.
const SHEDDING_SHARE: f64 = 0.6;
/// The share from which a stall of [`MIN_TOLERATED_STALL`] is shed.
const CRITICAL_SHARE: f64 = 0.9;
const MAX_TOLERATED_STALL: Duration = Duration::from_secs(10);
const MIN_TOLERATED_STALL: Duration = Duration::from_secs(1);
/// So many stalls are never shed. The allocator keeps freed memory, so after one overload, every
/// paused pager would otherwise be closed.
pub const SPARED_STALLS: usize = 32;
/// The audit records of one sweep must not fill the audit log's backlog, which delays other requests.
const MAX_SHED_PER_SWEEP: usize = 256;

/// Returns the share of the memory limit that is in use, or `None` if there is no limit.
pub type MemoryUse = fn() -> Option<f64>;

/// The requests or connections to close in one sweep.
pub struct Shedding<T> {
    pub stalled: Vec<T>,
    pub tolerated_stall: Duration,
}

/// Chooses among `stalls`, each of which has its duration. Calls `memory_use` only if so many have
/// stalled that its result matters.
pub fn choose<T>(
    stalls: impl IntoIterator<Item = (Duration, T)>,
    memory_use: MemoryUse,
) -> Option<Shedding<T>> {
    let mut stalls: Vec<_> = stalls
        .into_iter()
        .filter(|(stall, _)| *stall >= MIN_TOLERATED_STALL)
        .collect();
    if stalls.len() <= SPARED_STALLS {
        return None;
    }

    let used_share = memory_use()?;
    let tolerated_stall = tolerated_stall(used_share)?;
    stalls.retain(|(stall, _)| *stall >= tolerated_stall);
    let count = stalls
        .len()
        .saturating_sub(SPARED_STALLS)
        .min(MAX_SHED_PER_SWEEP);
    if count == 0 {
        return None;
    }

    tracing::warn!(
        count,
        memory_percent = (used_share * 100.0) as u64,
        "closing stalled requests or connections, because this replica is near its memory limit; \
         if this recurs, raise the limit or add replicas"
    );
    stalls.sort_by_key(|(stall, _)| Reverse(*stall));
    let longest = stalls.into_iter().take(count);
    Some(Shedding {
        stalled: longest.map(|(_, stalled)| stalled).collect(),
        tolerated_stall,
    })
}

/// Returns `None` while memory is plentiful.
fn tolerated_stall(used_share: f64) -> Option<Duration> {
    let pressure = (used_share - SHEDDING_SHARE) / (CRITICAL_SHARE - SHEDDING_SHARE);
    let range = MAX_TOLERATED_STALL - MIN_TOLERATED_STALL;
    (pressure >= 0.0).then(|| MAX_TOLERATED_STALL - range.mul_f64(pressure.min(1.0)))
}

/// Measures a wait in one task, for a sweep in another.
#[derive(Default)]
pub struct Stopwatch(Mutex<Option<Instant>>);

impl Stopwatch {
    pub fn restart(&self) {
        *lock(&self.0) = Some(Instant::now());
    }

    pub fn stop(&self) {
        *lock(&self.0) = None;
    }

    /// Returns zero while the stopwatch is stopped.
    pub fn elapsed(&self, now: Instant) -> Duration {
        lock(&self.0).map_or(Duration::ZERO, |start| now.duration_since(start))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds of the stalls that are shed.
    fn shed(seconds: impl IntoIterator<Item = u64>, memory_use: MemoryUse) -> Vec<u64> {
        let stalls = seconds
            .into_iter()
            .map(|stall| (Duration::from_secs(stall), stall));
        choose(stalls, memory_use).map_or(Vec::new(), |shedding| shedding.stalled)
    }

    #[test]
    fn sheds_nothing_while_memory_is_plentiful_or_unlimited() {
        assert!(shed(0..1000, || Some(0.59)).is_empty());
        assert!(shed(0..1000, || None).is_empty());
    }

    #[test]
    fn sheds_the_longest_stalls_and_spares_32() {
        assert_eq!(shed(100..135, || Some(0.6)), [134, 133, 132]);
        assert!(shed(100..132, || Some(1.0)).is_empty());
    }

    #[test]
    fn short_waits_do_not_use_up_the_spared_stalls() {
        assert!(shed([2; 100].into_iter().chain([600]), || Some(0.6)).is_empty());
    }

    #[test]
    fn sheds_at_most_256_in_one_sweep() {
        assert_eq!(shed(0..4000, || Some(0.9)).len(), 256);
    }

    #[test]
    fn tolerates_shorter_stalls_as_memory_fills() {
        let tenths =
            |share| tolerated_stall(share).map(|stall| (stall.as_secs_f64() * 10.0).round());
        assert_eq!(
            [0.5, 0.6, 0.75, 0.9, 1.5].map(tenths),
            [None, Some(100.0), Some(55.0), Some(10.0), Some(10.0)]
        );
    }
}
