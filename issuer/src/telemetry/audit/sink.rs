//! Writes audit records on a dedicated thread, so that a slow disk does not block other requests.

use std::fs::File;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::{Audited, LogRateLimiter, Record, Unavailable};

/// The maximum number of queued records. When the queue is full, certificate requests are rejected,
/// which bounds memory use.
const QUEUE_CAPACITY: usize = 1024 + MAX_GATEWAY_REFUSALS;
/// How many queued records may be best-effort. As many are reserved for the records of
/// certificates and `sudo`, so that a flood of best-effort records cannot block logins.
const MAX_BEST_EFFORT: usize = 512;
/// The gateway's refusals have their own share of the queue, so that they displace no other record.
const MAX_GATEWAY_REFUSALS: usize = 256;
/// The maximum number of records per write.
const MAX_BATCH_SIZE: usize = 256;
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
    line: Vec<u8>,
    /// Reports whether the write succeeded. `None` for a best-effort record.
    result_sender: Option<oneshot::Sender<bool>>,
    /// The queue permit of a best-effort record.
    _permit: Option<OwnedSemaphorePermit>,
}

/// A handle to the audit log's writer thread.
#[derive(Clone, Debug)]
pub struct AuditLog {
    queue: Arc<SyncSender<QueueEntry>>,
    best_effort_slots: Arc<Semaphore>,
    gateway_refusal_slots: Arc<Semaphore>,
    /// Limits how many lines requests can add to the audit log and to the issuer's own log.
    pub rate_limiter: Arc<LogRateLimiter>,
    /// Counts the records that were dropped or could not be written.
    pub lost: Counter,
    /// Whether a best-effort record was dropped since their part of the queue was last empty.
    is_dropping: Arc<AtomicBool>,
}

impl AuditLog {
    /// Starts the writer thread. It exits once the last clone of the log is dropped and the queue
    /// is empty.
    pub fn start(sink: impl Sink) -> io::Result<(Self, std::thread::JoinHandle<()>)> {
        let (queue, entries) = sync_channel(QUEUE_CAPACITY);
        let lost = Counter::default();
        let lost_for_writer = lost.clone();
        let writer = std::thread::Builder::new()
            .name("audit".into())
            .spawn(move || run_writer(sink, &entries, &lost_for_writer))?;
        Ok((
            Self {
                queue: Arc::new(queue),
                best_effort_slots: Arc::new(Semaphore::new(MAX_BEST_EFFORT)),
                gateway_refusal_slots: Arc::new(Semaphore::new(MAX_GATEWAY_REFUSALS)),
                rate_limiter: Arc::default(),
                lost,
                is_dropping: Arc::default(),
            },
            writer,
        ))
    }

    /// Writes a record and waits until it is stored.
    pub async fn record(&self, record: &Record<'_>) -> Result<Audited, Unavailable> {
        let (result_sender, confirmation) = oneshot::channel();
        let entry = QueueEntry {
            line: record.to_json_line()?,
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
        if self.best_effort_slots.available_permits() == MAX_BEST_EFFORT {
            self.is_dropping.store(false, Ordering::Relaxed);
        }

        if self.try_queue(&self.best_effort_slots, record).is_err() {
            self.lost.inc();
            if !self.is_dropping.swap(true, Ordering::Relaxed) {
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
        self.try_queue(&self.gateway_refusal_slots, record)
    }

    fn try_queue(&self, slots: &Arc<Semaphore>, record: &Record<'_>) -> Result<(), Unavailable> {
        let permit = Arc::clone(slots)
            .try_acquire_owned()
            .map_err(|_| Unavailable)?;
        let entry = QueueEntry {
            line: record.to_json_line()?,
            result_sender: None,
            _permit: Some(permit),
        };
        self.queue.try_send(entry).map_err(|_| Unavailable)
    }
}

fn run_writer(mut sink: impl Sink, entries: &Receiver<QueueEntry>, lost: &Counter) {
    // A failed write can leave half a line. A newline then separates it from the next record.
    let mut write_failed = false;
    while let Ok(first) = entries.recv() {
        let mut batch = vec![first];
        batch.extend(entries.try_iter().take(MAX_BATCH_SIZE - 1));
        let mut lines = if write_failed {
            b"\n".to_vec()
        } else {
            Vec::new()
        };
        lines.extend(batch.iter().flat_map(|entry| &entry.line));
        let result = sink.write_lines(&lines);
        write_failed = result.is_err();
        if let Err(error) = result {
            lost.inc_by(batch.len() as u64);
            tracing::error!(%error, records = batch.len(), "failed to write audit records; no \
                certificates are issued until this is fixed");
        }
        for sender in batch.into_iter().filter_map(|entry| entry.result_sender) {
            // Sending fails if the request has stopped waiting. Its certificate is then never
            // released, even if the record was stored.
            let _receiver_dropped = sender.send(!write_failed);
        }
    }
}

#[cfg(test)]
mod tests;
