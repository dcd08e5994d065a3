//! Writes audit records on a dedicated thread, so that a slow disk does not block other requests.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use data_encoding::HEXLOWER;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::backlog::{Admission, Backlog, Backlogs};
use super::{Audited, Line, LogRateLimiter, Record, Unavailable};

/// How many records may be queued whose requests wait for the write, such as those of certificates
/// and `sudo`. Each kind of record has its own share of the queue, so that none displaces another.
const MAX_AWAITED: usize = 1024;
const MAX_BEST_EFFORT: usize = 512;
const MAX_GATEWAY_REFUSALS: usize = 256;
/// A bulk block makes many changes to the revocations.
const MAX_REVOCATION_CHANGES: usize = 1024;
/// Each write has only a few reads of Secrets, so that they do not delay a login if the log is slow.
const MAX_READS_PER_BATCH: usize = 16;
/// How long a request waits for its record to be written.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// A destination for audit records.
pub trait Sink: Send + 'static {
    /// The maximum number of queue entries per write.
    const MAX_BATCH_SIZE: usize = 256;

    /// Writes complete lines and returns once they are safely stored.
    fn write_lines(&mut self, lines: &[u8]) -> io::Result<()>;
}

impl Sink for File {
    fn write_lines(&mut self, lines: &[u8]) -> io::Result<()> {
        self.write_all(lines)?;

        // Syncing a pipe or a terminal fails, although the lines have been delivered.
        if self.metadata()?.is_file() {
            self.sync_data()?;
        }
        Ok(())
    }
}

impl Sink for io::Stdout {
    /// Only a finished write counts as progress, so a large one would make a slow reader look
    /// stalled. Unlike a file, a pipe has no sync that more records could share.
    const MAX_BATCH_SIZE: usize = 16;

    fn write_lines(&mut self, lines: &[u8]) -> io::Result<()> {
        let mut locked = self.lock();
        locked.write_all(lines)?;
        locked.flush()
    }
}

struct QueueEntry {
    lines: Vec<u8>,
    record_count: usize,
    /// Reports whether the write succeeded, if a request waits for that.
    result_sender: Option<oneshot::Sender<bool>>,
    place: Place,
}

/// What an entry counts against until it is written. The channel itself has no limit.
enum Place {
    Share { _permit: OwnedSemaphorePermit },
    Backlog(Backlog),
}

impl Place {
    fn try_take(slots: &Arc<Semaphore>) -> Result<Self, Unavailable> {
        let permit = Arc::clone(slots).try_acquire_owned();
        Ok(Self::Share {
            _permit: permit.map_err(|_| Unavailable)?,
        })
    }

    fn backlog(&self) -> Option<Backlog> {
        match self {
            Self::Share { .. } => None,
            Self::Backlog(backlog) => Some(*backlog),
        }
    }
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
    queue: Arc<Sender<QueueEntry>>,
    awaited_slots: Arc<Semaphore>,
    best_effort: Arc<Share>,
    revocation_changes: Arc<Share>,
    gateway_refusal_slots: Arc<Semaphore>,
    backlogs: Arc<Backlogs>,
    /// A random ID, which tells this process's sequence numbers from those of other replicas and
    /// from those before a restart.
    process: Arc<str>,
    next_sequence: Arc<AtomicU64>,
    /// Limits how many lines requests can add to the audit log and to the issuer's own log.
    pub rate_limiter: Arc<LogRateLimiter>,
    /// Counts the records that were dropped or could not be written.
    pub lost: Counter,
}

impl AuditLog {
    /// Starts the writer thread. It exits once the last clone of the log is dropped and the queue
    /// is empty.
    pub fn start(sink: impl Sink) -> io::Result<(Self, std::thread::JoinHandle<()>)> {
        let mut process = [0; 8];
        aws_lc_rs::rand::fill(&mut process).expect("the system provides random numbers");

        let (queue, entries) = channel();
        let backlogs = Arc::new(Backlogs::default());
        let backlogs_for_writer = Arc::clone(&backlogs);
        let lost = Counter::default();
        let lost_for_writer = lost.clone();
        let writer = std::thread::Builder::new()
            .name("audit".into())
            .spawn(move || run_writer(sink, &entries, &backlogs_for_writer, &lost_for_writer))?;
        Ok((
            Self {
                queue: Arc::new(queue),
                awaited_slots: Arc::new(Semaphore::new(MAX_AWAITED)),
                best_effort: Arc::new(Share::new(MAX_BEST_EFFORT)),
                revocation_changes: Arc::new(Share::new(MAX_REVOCATION_CHANGES)),
                gateway_refusal_slots: Arc::new(Semaphore::new(MAX_GATEWAY_REFUSALS)),
                backlogs,
                process: HEXLOWER.encode(&process).into(),
                next_sequence: Arc::new(AtomicU64::new(1)),
                rate_limiter: Arc::default(),
                lost,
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
            result_sender: Some(result_sender),
            place: Place::try_take(&self.awaited_slots)?,
        };
        self.queue.send(entry).map_err(|_| Unavailable)?;
        match tokio::time::timeout(WRITE_TIMEOUT, confirmation).await {
            Ok(Ok(true)) => Ok(Audited(())),
            _ => Err(Unavailable),
        }
    }

    /// Waits until the log can take the records of another gateway request. Fails if the log has
    /// stalled, or if its last write failed. Any successful write ends that failure.
    pub(crate) async fn admit(&self, backlog: Backlog) -> Result<Admission, Unavailable> {
        self.backlogs.admit(backlog).await
    }

    /// Queues a record of an admitted request, however many are queued.
    pub(crate) fn record_admitted(&self, admission: &Admission, record: &Record<'_>) {
        let backlog = admission.backlog();
        self.backlogs.add(backlog);

        let records = std::slice::from_ref(record);
        let result = self.send(records, self.take_sequence(1), Place::Backlog(backlog));
        if result.is_err() {
            self.lost.inc();
        }
    }

    /// Queues a record without waiting, or drops it if too many are queued. Used for what must keep
    /// working when the disk is full, such as rejections, logouts, revocations and break-glass.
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
        let place = Place::try_take(&self.gateway_refusal_slots)?;
        self.send(std::slice::from_ref(record), self.take_sequence(1), place)
    }

    /// Numbers the records first, so that they leave a gap in the sequence if they are dropped.
    fn try_queue(&self, slots: &Arc<Semaphore>, records: &[Record<'_>]) -> Result<(), Unavailable> {
        let first_sequence = self.take_sequence(records.len());
        self.send(records, first_sequence, Place::try_take(slots)?)
    }

    fn send(
        &self,
        records: &[Record<'_>],
        first_sequence: u64,
        place: Place,
    ) -> Result<(), Unavailable> {
        let mut lines = Vec::new();
        for (record, sequence) in records.iter().zip(first_sequence..) {
            lines.extend(self.to_line(record, sequence)?);
        }

        let entry = QueueEntry {
            lines,
            record_count: records.len(),
            result_sender: None,
            place,
        };
        self.queue.send(entry).map_err(|_| Unavailable)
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

fn run_writer<S: Sink>(
    mut sink: S,
    entries: &Receiver<QueueEntry>,
    backlogs: &Backlogs,
    lost: &Counter,
) {
    // A failed write can leave half a line. A newline then separates it from the next record.
    let mut write_failed = false;
    let mut waiting_reads = VecDeque::new();
    while let Some(batch) = next_batch(entries, &mut waiting_reads, S::MAX_BATCH_SIZE) {
        let mut lines = if write_failed {
            b"\n".to_vec()
        } else {
            Vec::new()
        };
        lines.extend(batch.iter().flat_map(|entry| &entry.lines));

        backlogs.begin_write();
        let result = sink.write_lines(&lines);
        write_failed = result.is_err();
        let admitted_records = batch.iter().filter_map(|entry| entry.place.backlog());
        backlogs.end_write(admitted_records, write_failed);

        if let Err(error) = result {
            let records: usize = batch.iter().map(|entry| entry.record_count).sum();
            lost.inc_by(records as u64);
            tracing::error!(%error, records, "failed to write audit records; logins \
                and changes through the gateway are refused until this is fixed");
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
    max_size: usize,
) -> Option<Vec<QueueEntry>> {
    let first = if waiting_reads.is_empty() {
        Some(entries.recv().ok()?)
    } else {
        None
    };

    let max_reads = MAX_READS_PER_BATCH.min(max_size / 2);
    let mut read_count = waiting_reads.len().min(max_reads);
    let mut batch: Vec<_> = waiting_reads.drain(..read_count).collect();
    for entry in first.into_iter().chain(entries.try_iter()) {
        let is_secret_read = entry.place.backlog() == Some(Backlog::SecretReads);
        if is_secret_read && read_count == max_reads {
            waiting_reads.push_back(entry);
            continue;
        }

        read_count += usize::from(is_secret_read);
        batch.push(entry);
        if batch.len() == max_size {
            break;
        }
    }
    Some(batch)
}

#[cfg(test)]
mod tests;
