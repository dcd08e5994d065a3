//! Writes audit records on a dedicated thread, so that a slow disk does not block other requests.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Write};
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use data_encoding::HEXLOWER;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::{Audited, Event, Line, LogRateLimiter, Record, Unavailable};

/// The maximum number of queue entries. When the queue is full, certificate requests are rejected,
/// which bounds memory use.
const QUEUE_CAPACITY: usize =
    1024 + MAX_GATEWAY_REFUSALS + MAX_SECRET_READS + MAX_REVOCATION_CHANGES;
/// How many queued records may be best-effort. As many are reserved for the records of
/// certificates and `sudo`, so that a flood of best-effort records cannot block logins.
const MAX_BEST_EFFORT: usize = 512;
/// The gateway's refusals have their own share of the queue, so that they displace no other record.
const MAX_GATEWAY_REFUSALS: usize = 256;
/// So do reads of Secrets, of which Helm makes many.
const MAX_SECRET_READS: usize = 512;
/// So do changes to the revocations, of which a bulk block makes many.
const MAX_REVOCATION_CHANGES: usize = 1024;
/// The maximum number of queue entries per write.
const MAX_BATCH_SIZE: usize = 256;
/// Each write has only a few reads of Secrets, so that they do not delay a login if the log is slow.
const MAX_READS_PER_BATCH: usize = 16;
/// How long a request waits for its record to be written.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// A destination for audit records.
pub trait Sink: Send + 'static {
    /// Writes complete lines and returns once they are safely stored.
    fn write_lines(&mut self, lines: &[u8]) -> io::Result<()>;
}

impl Sink for File {
    fn write_lines(&mut self, lines: &[u8]) -> io::Result<()> {
        self.write_all(lines)?;
        self.sync_data()
    }
}

impl Sink for io::Stdout {
    fn write_lines(&mut self, lines: &[u8]) -> io::Result<()> {
        let mut locked = self.lock();
        locked.write_all(lines)?;
        locked.flush()
    }
}

struct QueueEntry {
    lines: Vec<u8>,
    record_count: usize,
    is_secret_read: bool,
    /// Reports whether the write succeeded. `None` for a best-effort record.
    result_sender: Option<oneshot::Sender<bool>>,
    /// The queue permit of a best-effort record.
    _permit: Option<OwnedSemaphorePermit>,
}

/// A share of the queue whose dropped records count as lost.
#[derive(Debug)]
struct Share {
    slots: Arc<Semaphore>,
    capacity: usize,
    /// Whether a record was dropped since this share was last empty.
    is_dropping: AtomicBool,
}

impl Share {
    fn new(capacity: usize) -> Self {
        Self {
            slots: Arc::new(Semaphore::new(capacity)),
            capacity,
            is_dropping: AtomicBool::new(false),
        }
    }
}

/// A handle to the audit log's writer thread.
#[derive(Clone, Debug)]
pub struct AuditLog {
    queue: Arc<SyncSender<QueueEntry>>,
    best_effort: Arc<Share>,
    revocation_changes: Arc<Share>,
    gateway_refusal_slots: Arc<Semaphore>,
    secret_read_slots: Arc<Semaphore>,
    /// The dropped reads of Secrets that no record has reported yet.
    unreported_reads: Arc<AtomicU64>,
    /// A random ID, which tells this process's sequence numbers from those of other replicas and
    /// from those before a restart.
    process: Arc<str>,
    next_sequence: Arc<AtomicU64>,
    /// Limits how many lines requests can add to the audit log and to the issuer's own log.
    pub rate_limiter: Arc<LogRateLimiter>,
    /// Counts the records that were dropped or could not be written.
    pub lost: Counter,
    /// Counts the reads of Secrets that did not fit in the queue.
    pub dropped_reads: Counter,
}

impl AuditLog {
    /// Starts the writer thread. It exits once the last clone of the log is dropped and the queue
    /// is empty.
    pub fn start(sink: impl Sink) -> io::Result<(Self, std::thread::JoinHandle<()>)> {
        let mut process = [0; 8];
        aws_lc_rs::rand::fill(&mut process).expect("the system provides random numbers");

        let (queue, entries) = sync_channel(QUEUE_CAPACITY);
        let lost = Counter::default();
        let lost_for_writer = lost.clone();
        let writer = std::thread::Builder::new()
            .name("audit".into())
            .spawn(move || run_writer(sink, &entries, &lost_for_writer))?;
        Ok((
            Self {
                queue: Arc::new(queue),
                best_effort: Arc::new(Share::new(MAX_BEST_EFFORT)),
                revocation_changes: Arc::new(Share::new(MAX_REVOCATION_CHANGES)),
                gateway_refusal_slots: Arc::new(Semaphore::new(MAX_GATEWAY_REFUSALS)),
                secret_read_slots: Arc::new(Semaphore::new(MAX_SECRET_READS)),
                unreported_reads: Arc::default(),
                process: HEXLOWER.encode(&process).into(),
                next_sequence: Arc::new(AtomicU64::new(1)),
                rate_limiter: Arc::default(),
                lost,
                dropped_reads: Counter::default(),
            },
            writer,
        ))
    }

    /// Writes a record and waits until it is stored.
    pub async fn record(&self, record: &Record<'_>) -> Result<Audited, Unavailable> {
        let (result_sender, confirmation) = oneshot::channel();
        let entry = QueueEntry {
            lines: self.to_line(record, self.take_sequence(1))?,
            record_count: 1,
            is_secret_read: false,
            result_sender: Some(result_sender),
            _permit: None,
        };
        self.queue.try_send(entry).map_err(|_| Unavailable)?;
        match tokio::time::timeout(WRITE_TIMEOUT, confirmation).await {
            Ok(Ok(true)) => Ok(Audited(())),
            _ => Err(Unavailable),
        }
    }

    /// Queues a record without waiting, or drops it if too many are queued. Used for rejections,
    /// logouts and gateway requests, which must keep working when the disk is full.
    pub fn record_best_effort(&self, record: &Record<'_>) {
        self.queue_or_drop(&self.best_effort, std::slice::from_ref(record));
    }

    /// Like [`Self::record_best_effort`]. The records share one place in the queue, so that a large
    /// number of them does not overflow it.
    pub fn record_revocation_changes(&self, records: &[Record<'_>]) {
        self.queue_or_drop(&self.revocation_changes, records);
    }

    fn queue_or_drop(&self, share: &Share, records: &[Record<'_>]) {
        if share.slots.available_permits() == share.capacity {
            share.is_dropping.store(false, Ordering::Relaxed);
        }

        if self.try_queue(&share.slots, records).is_err() {
            self.lost.inc_by(records.len() as u64);
            if !share.is_dropping.swap(true, Ordering::Relaxed) {
                tracing::warn!(
                    "an audit record was dropped: the queue is full; check that audit.file is not \
                     on a slow or blocked device. gatepass_audit_records_lost_total counts this \
                     record and further ones"
                );
            }
        }
    }

    /// Queues a record without waiting. A record that does not fit is not counted in
    /// [`Self::lost`], which raises an alert: the caller reports it in a later record.
    pub fn record_gateway_refusal(&self, record: &Record<'_>) -> Result<(), Unavailable> {
        // The caller tries again, so a full queue must not leave a gap in the sequence.
        let permit = try_acquire(&self.gateway_refusal_slots)?;
        self.send(std::slice::from_ref(record), self.take_sequence(1), permit)
    }

    /// Queues the record that `build` returns, without waiting. `build` is given the number of
    /// earlier reads that were dropped, and that no record has reported yet.
    pub fn record_secret_read<'a>(&self, build: impl FnOnce(Option<NonZeroU64>) -> Record<'a>) {
        let left_out = self.unreported_reads.swap(0, Ordering::Relaxed);
        let record = build(NonZeroU64::new(left_out));

        if self.try_queue(&self.secret_read_slots, &[record]).is_err() {
            self.dropped_reads.inc();
            self.unreported_reads
                .fetch_add(left_out + 1, Ordering::Relaxed);
        }
    }

    /// Numbers the records first, so that they leave a gap in the sequence if they are dropped.
    fn try_queue(&self, slots: &Arc<Semaphore>, records: &[Record<'_>]) -> Result<(), Unavailable> {
        let first_sequence = self.take_sequence(records.len());
        self.send(records, first_sequence, try_acquire(slots)?)
    }

    fn send(
        &self,
        records: &[Record<'_>],
        first_sequence: u64,
        permit: OwnedSemaphorePermit,
    ) -> Result<(), Unavailable> {
        let mut lines = Vec::new();
        for (record, sequence) in records.iter().zip(first_sequence..) {
            lines.extend(self.to_line(record, sequence)?);
        }

        let entry = QueueEntry {
            lines,
            record_count: records.len(),
            is_secret_read: records
                .iter()
                .all(|it| matches!(it.event, Event::SecretRead)),
            result_sender: None,
            _permit: Some(permit),
        };
        self.queue.try_send(entry).map_err(|_| Unavailable)
    }

    /// Reserves `count` consecutive numbers, and returns the first.
    fn take_sequence(&self, count: usize) -> u64 {
        self.next_sequence
            .fetch_add(count as u64, Ordering::Relaxed)
    }

    fn to_line(&self, record: &Record<'_>, sequence: u64) -> Result<Vec<u8>, Unavailable> {
        let line = Line {
            record,
            process: &self.process,
            sequence,
        };
        line.to_json()
    }
}

fn try_acquire(slots: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, Unavailable> {
    Arc::clone(slots)
        .try_acquire_owned()
        .map_err(|_| Unavailable)
}

fn run_writer(mut sink: impl Sink, entries: &Receiver<QueueEntry>, lost: &Counter) {
    // A failed write can leave half a line. A newline then separates it from the next record.
    let mut write_failed = false;
    let mut waiting_reads = VecDeque::new();
    while let Some(batch) = next_batch(entries, &mut waiting_reads) {
        let mut lines = if write_failed {
            b"\n".to_vec()
        } else {
            Vec::new()
        };
        lines.extend(batch.iter().flat_map(|entry| &entry.lines));
        let result = sink.write_lines(&lines);
        write_failed = result.is_err();
        if let Err(error) = result {
            let records: usize = batch.iter().map(|entry| entry.record_count).sum();
            lost.inc_by(records as u64);
            tracing::error!(%error, records, "failed to write audit records; no \
                certificates are issued until this is fixed");
        }
        for sender in batch.into_iter().filter_map(|entry| entry.result_sender) {
            // Sending fails if the request has stopped waiting. Its certificate is then never
            // released, even if the record was stored.
            let _receiver_dropped = sender.send(!write_failed);
        }
    }
}

/// Waits for entries to write. Other records overtake the reads of Secrets that do not fit into the
/// batch. Returns `None` once the log was dropped and everything is written.
fn next_batch(
    entries: &Receiver<QueueEntry>,
    waiting_reads: &mut VecDeque<QueueEntry>,
) -> Option<Vec<QueueEntry>> {
    let first = if waiting_reads.is_empty() {
        Some(entries.recv().ok()?)
    } else {
        None
    };

    let mut read_count = waiting_reads.len().min(MAX_READS_PER_BATCH);
    let mut batch: Vec<_> = waiting_reads.drain(..read_count).collect();
    for entry in first.into_iter().chain(entries.try_iter()) {
        if entry.is_secret_read && read_count == MAX_READS_PER_BATCH {
            waiting_reads.push_back(entry);
            continue;
        }

        read_count += usize::from(entry.is_secret_read);
        batch.push(entry);
        if batch.len() == MAX_BATCH_SIZE {
            break;
        }
    }
    Some(batch)
}

#[cfg(test)]
mod tests;
