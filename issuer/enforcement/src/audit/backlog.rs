//! Holds back the gateway's requests while the log is behind, so that none runs without a record.
//!
//! A request does not reserve a place for its records, because open watches would take all places.
//! A backlog can therefore exceed [`MAX_BACKLOG`], by at most two records for each open request.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::Unavailable;

/// With so many unwritten records in its backlog, a request waits.
pub(super) const MAX_BACKLOG: usize = 512;
/// Waiting requests are refused once a single write has taken this long.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// A kind of records that are never dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Backlog {
    /// Changes, long-running requests, and everything under `sudo`.
    Requests,
    /// Helm reads many Secrets, which must not delay the other requests.
    SecretReads,
}

/// Proof that a request has waited for its backlog. Only [`Backlogs::admit`] creates one.
#[derive(Debug)]
pub(crate) struct Admission(Backlog);

/// What the requests and the log's writer thread tell each other.
#[derive(Debug, Default)]
pub(super) struct Backlogs {
    requests: AtomicUsize,
    secret_reads: AtomicUsize,
    writer: watch::Sender<WriterState>,
}

#[derive(Clone, Copy, Debug, Default)]
struct WriterState {
    /// When the current write began. `None` between writes.
    writing_since: Option<Instant>,
    /// Whether the last write failed. A full disk fails at once, so no backlog grows.
    has_failed: bool,
}

impl Admission {
    pub(super) fn backlog(&self) -> Backlog {
        self.0
    }
}

impl Backlogs {
    /// Waits until `backlog` has room, for as long as the log makes progress.
    pub(super) async fn admit(&self, backlog: Backlog) -> Result<Admission, Unavailable> {
        let mut writer = self.writer.subscribe();
        loop {
            let (state, len) = {
                let state = writer.borrow_and_update();
                (*state, self.len(backlog).load(Ordering::Relaxed))
            };
            if state.has_failed {
                return Err(Unavailable);
            }
            if len < MAX_BACKLOG {
                return Ok(Admission(backlog));
            }

            let deadline = state.writing_since.unwrap_or_else(Instant::now) + STALL_TIMEOUT;
            if timeout_at(deadline, writer.changed()).await.is_err() {
                return Err(Unavailable);
            }
        }
    }

    pub(super) fn add(&self, backlog: Backlog) {
        self.len(backlog).fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn begin_write(&self) {
        self.writer
            .send_modify(|state| state.writing_since = Some(Instant::now()));
    }

    /// Takes the records of a write out of their backlogs, and wakes the waiting requests.
    pub(super) fn end_write(&self, records: impl Iterator<Item = Backlog>, has_failed: bool) {
        // Do both under the channel's lock, or a request could find room after a failed write.
        self.writer.send_modify(|state| {
            for backlog in records {
                self.len(backlog).fetch_sub(1, Ordering::Relaxed);
            }
            *state = WriterState {
                writing_since: None,
                has_failed,
            };
        });
    }

    fn len(&self, backlog: Backlog) -> &AtomicUsize {
        match backlog {
            Backlog::Requests => &self.requests,
            Backlog::SecretReads => &self.secret_reads,
        }
    }
}
