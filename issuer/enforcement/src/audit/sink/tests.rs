use std::sync::Mutex;

use futures_util::FutureExt as _;
use gatepass_core::audit_context::AuditContext;

use super::*;
use crate::audit::Event;
use crate::audit::backlog::{MAX_BACKLOG, STALL_TIMEOUT};
use crate::testing::{CapturedLog, MemorySink};

/// More records than any share of the queue holds.
const FLOOD: usize = 4096;

/// A sink that writes half of its input and then fails, while `broken` is set.
#[derive(Clone, Default)]
struct FlakySink {
    written: Arc<Mutex<Vec<u8>>>,
    broken: Arc<Mutex<bool>>,
}

impl Sink for FlakySink {
    fn write_lines(&mut self, lines: &[u8]) -> io::Result<()> {
        if *self.broken.lock().unwrap() {
            self.written
                .lock()
                .unwrap()
                .extend_from_slice(&lines[..lines.len() / 2]);
            return Err(io::Error::other("disk full"));
        }
        self.written.lock().unwrap().extend_from_slice(lines);
        Ok(())
    }
}

fn record_with_id<'a>(id: &'a str, audit_context: &'a AuditContext) -> Record<'a> {
    Record {
        time: String::new(),
        event: Event::CertificateIssued,
        request_id: id,
        remote: "",
        cluster: "c",
        refusal: None,
        context: audit_context,
        certificate: None,
        gateway_request: None,
    }
}

async fn write_record(log: &AuditLog, id: &str) -> Result<Audited, Unavailable> {
    log.record(&record_with_id(id, &AuditContext::default()))
        .await
}

#[tokio::test]
async fn receipt_implies_stored_record() {
    let sink = FlakySink::default();
    let (log, _writer) = AuditLog::start(sink.clone()).unwrap();
    write_record(&log, "one").await.unwrap();
    let written = sink.written.lock().unwrap();
    assert!(
        written.ends_with(b"\n")
            && String::from_utf8_lossy(&written).contains(r#""requestId":"one""#)
    );
}

#[tokio::test]
async fn recovers_from_partial_write() {
    let sink = FlakySink::default();
    let (log, _writer) = AuditLog::start(sink.clone()).unwrap();
    *sink.broken.lock().unwrap() = true;
    assert_eq!(write_record(&log, "torn").await.unwrap_err(), Unavailable);
    *sink.broken.lock().unwrap() = false;
    write_record(&log, "whole").await.unwrap();
    let written = sink.written.lock().unwrap();
    let last_line = written
        .split(|byte| *byte == b'\n')
        .rfind(|line| !line.is_empty())
        .unwrap();
    assert_eq!(
        serde_json::from_slice::<serde_json::Value>(last_line).unwrap()["requestId"],
        "whole"
    );
}

struct StuckSink;

impl Sink for StuckSink {
    fn write_lines(&mut self, _: &[u8]) -> io::Result<()> {
        loop {
            std::thread::park();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn times_out_on_stuck_sink() {
    let (log, _writer) = AuditLog::start(StuckSink).unwrap();
    assert_eq!(write_record(&log, "one").await.unwrap_err(), Unavailable);
}

#[tokio::test(start_paused = true)]
async fn rejects_immediately_when_queue_is_full() {
    let (log, _writer) = AuditLog::start(StuckSink).unwrap();
    for _ in 0..MAX_AWAITED {
        assert!(write_record(&log, "").now_or_never().is_none());
    }
    let result = write_record(&log, "one more").now_or_never();
    assert_eq!(result.unwrap().unwrap_err(), Unavailable);
}

/// A sink that blocks until it is released.
struct BlockingSink(Receiver<()>);

impl Sink for BlockingSink {
    fn write_lines(&mut self, _: &[u8]) -> io::Result<()> {
        let _released = self.0.recv();
        Ok(())
    }
}

#[tokio::test]
async fn reserves_queue_space_for_certificates() {
    let (release, release_receiver) = std::sync::mpsc::channel();
    let (log, _writer) = AuditLog::start(BlockingSink(release_receiver)).unwrap();
    let audit_context = AuditContext::default();
    for _ in 0..FLOOD {
        log.record_best_effort(&record_with_id("", &audit_context));
    }
    let mut login = std::pin::pin!(write_record(&log, "login"));
    assert!(
        login.as_mut().now_or_never().is_none(),
        "the record should be queued, not rejected"
    );
    drop(release);
    login.await.unwrap();
}

#[tokio::test]
async fn warns_once_for_each_episode_of_dropped_records() {
    let warnings = CapturedLog::start();
    let (log, _writer) = AuditLog::start(FlakySink::default()).unwrap();
    let audit_context = AuditContext::default();

    for episode in 1..=2 {
        let all_slots = log.best_effort.slots.acquire_many(MAX_BEST_EFFORT as u32);
        let full_queue = all_slots.await.unwrap();
        for _ in 0..3 {
            log.record_best_effort(&record_with_id("dropped", &audit_context));
        }
        drop(full_queue);
        log.record_best_effort(&record_with_id("queued", &audit_context));

        let text = warnings.text();
        assert_eq!(text.matches("an audit record was dropped").count(), episode);
        assert_eq!(log.lost.get(), 3 * episode as u64);
    }
}

#[tokio::test]
async fn appends_to_file_until_log_is_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    std::fs::write(&path, "before\n").unwrap();
    let file = std::fs::OpenOptions::new()
        .append(true)
        .open(&path)
        .unwrap();
    let (log, writer) = AuditLog::start(file).unwrap();
    write_record(&log, "one").await.unwrap();
    drop(log);
    writer.join().unwrap();
    let text = std::fs::read_to_string(&path).unwrap();
    assert!(
        text.starts_with("before\n{") && text.ends_with("}\n"),
        "{text}"
    );
}

#[tokio::test]
async fn fails_on_full_device() {
    let Ok(dev_full) = std::fs::OpenOptions::new().write(true).open("/dev/full") else {
        return;
    };
    let (log, _writer) = AuditLog::start(dev_full).unwrap();
    assert_eq!(write_record(&log, "one").await.unwrap_err(), Unavailable);
}

#[tokio::test]
async fn gateway_refusals_displace_no_other_record() {
    let (log, _writer) = AuditLog::start(StuckSink).unwrap();
    let audit_context = AuditContext::default();
    let record = record_with_id("", &audit_context);

    let queued = (0..FLOOD).filter(|_| log.record_gateway_refusal(&record).is_ok());
    assert_eq!(queued.count(), MAX_GATEWAY_REFUSALS);

    for _ in 0..MAX_BEST_EFFORT {
        log.record_best_effort(&record);
        assert!(
            log.record(&record).now_or_never().is_none(),
            "the record should be queued"
        );
    }
    assert_eq!(log.lost.get(), 0);
}

/// Writes one more record, and returns the sequence numbers of all that were written.
async fn written_sequence(log: &AuditLog, sink: &MemorySink) -> Vec<u64> {
    write_record(log, "last").await.unwrap();
    let records = sink.records().into_iter();
    records
        .map(|record| record["sequence"].as_u64().unwrap())
        .collect()
}

fn occupy(slots: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    let count = slots.available_permits().try_into().unwrap();
    Arc::clone(slots).try_acquire_many_owned(count).unwrap()
}

#[tokio::test]
async fn dropped_records_leave_a_gap_in_the_sequence() {
    let sink = MemorySink::default();
    let (log, _writer) = AuditLog::start(sink.clone()).unwrap();
    let audit_context = AuditContext::default();
    let record = || record_with_id("", &audit_context);
    write_record(&log, "first").await.unwrap();

    let _full = [&log.revocation_changes.slots, &log.gateway_refusal_slots].map(occupy);
    log.record_revocation_changes(&[record(), record()]);
    // The caller repeats this one, so it is not lost.
    log.record_gateway_refusal(&record()).unwrap_err();

    assert_eq!(written_sequence(&log, &sink).await, [1, 4]);
    assert_eq!(log.lost.get(), 2);
}

#[tokio::test]
async fn each_process_has_its_own_id() {
    let sink = MemorySink::default();
    for _ in 0..2 {
        let (log, _writer) = AuditLog::start(sink.clone()).unwrap();
        written_sequence(&log, &sink).await;
    }

    let records = sink.records();
    assert_eq!(records[0]["sequence"], records[1]["sequence"]);
    assert_ne!(records[0]["process"], records[1]["process"]);
}

#[tokio::test]
async fn writes_a_batch_that_is_larger_than_the_queue() {
    let sink = MemorySink::default();
    let (log, _writer) = AuditLog::start(sink.clone()).unwrap();
    let audit_context = AuditContext::default();
    let batch = (0..FLOOD).map(|_| record_with_id("", &audit_context));

    log.record_revocation_changes(&batch.collect::<Vec<_>>());

    let expected: Vec<u64> = (1..).take(FLOOD + 1).collect();
    assert_eq!(written_sequence(&log, &sink).await, expected);
}

/// Queues records of one admitted request, as many streams do when they end at once.
async fn queue_admitted(log: &AuditLog, backlog: Backlog, count: usize) {
    let admission = log.admit(backlog).await.unwrap();
    let audit_context = AuditContext::default();
    for _ in 0..count {
        log.record_admitted(&admission, &record_with_id("admitted", &audit_context));
    }
}

#[tokio::test]
async fn full_backlog_displaces_no_other_record() {
    for (full, other) in [
        (Backlog::SecretReads, Backlog::Requests),
        (Backlog::Requests, Backlog::SecretReads),
    ] {
        let (log, _writer) = AuditLog::start(StuckSink).unwrap();
        let audit_context = AuditContext::default();
        let record = record_with_id("", &audit_context);

        queue_admitted(&log, full, FLOOD).await;

        assert!(!matches!(log.admit(full).now_or_never(), Some(Ok(_))));
        log.admit(other).await.unwrap();
        log.record_gateway_refusal(&record).unwrap();
        log.record_best_effort(&record);
        assert!(log.record(&record).now_or_never().is_none());
        assert_eq!(log.lost.get(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn full_backlog_waits_while_the_log_progresses_and_fails_once_it_stalls() {
    let backlogs = Backlogs::default();
    for _ in 0..MAX_BACKLOG {
        backlogs.add(Backlog::Requests);
    }

    // These writes are slow, and have only records of other kinds.
    let mut admission = std::pin::pin!(backlogs.admit(Backlog::Requests));
    for _ in 0..3 {
        backlogs.begin_write();
        let wait = tokio::time::timeout(STALL_TIMEOUT - Duration::from_secs(1), &mut admission);
        wait.await.expect_err("the request still waits");
        backlogs.end_write(std::iter::empty(), false);
    }
    backlogs.end_write([Backlog::Requests].into_iter(), false);
    admission.await.unwrap();

    // The second request does not wait again for a write that is known to have stalled.
    backlogs.add(Backlog::Requests);
    backlogs.begin_write();
    let start = tokio::time::Instant::now();
    for _ in 0..2 {
        backlogs.admit(Backlog::Requests).await.unwrap_err();
        assert_eq!(start.elapsed().as_secs(), STALL_TIMEOUT.as_secs());
    }
}

#[tokio::test]
async fn failed_write_admits_no_request_until_one_succeeds() {
    let sink = FlakySink::default();
    let (log, _writer) = AuditLog::start(sink.clone()).unwrap();

    for is_broken in [true, false] {
        *sink.broken.lock().unwrap() = is_broken;
        assert_eq!(write_record(&log, "").await.is_err(), is_broken);

        for backlog in [Backlog::Requests, Backlog::SecretReads] {
            assert_eq!(log.admit(backlog).await.is_err(), is_broken);
        }
    }
}

#[tokio::test]
async fn bulk_block_displaces_no_other_record_and_warns_once() {
    let warnings = CapturedLog::start();
    let (log, _writer) = AuditLog::start(StuckSink).unwrap();
    let audit_context = AuditContext::default();
    let record = || record_with_id("", &audit_context);

    for _ in 0..MAX_REVOCATION_CHANGES + 500 {
        log.record_revocation_changes(&[record()]);
    }
    assert_eq!(log.lost.get(), 500);

    for _ in 0..MAX_BEST_EFFORT {
        log.record_best_effort(&record());
        assert!(
            log.record(&record()).now_or_never().is_none(),
            "the record should be queued"
        );
    }
    assert_eq!(log.lost.get(), 500);

    log.record_revocation_changes(&[record()]);
    assert_eq!(warnings.text().matches("record was dropped").count(), 1);
}

#[test]
fn login_does_not_wait_for_a_backlog_of_secret_reads() {
    let sink = MemorySink::default();
    let (log, writer) = AuditLog::start(sink.clone()).unwrap();
    let audit_context = AuditContext::default();

    let blocked_sink = sink.lines.lock().unwrap();
    let reads = queue_admitted(&log, Backlog::SecretReads, FLOOD);
    reads.now_or_never().unwrap();
    log.record_best_effort(&record_with_id("login", &audit_context));
    drop((blocked_sink, log));
    writer.join().unwrap();

    let records = sink.records();
    let position = records.iter().position(|it| it["requestId"] == "login");
    assert!(position.unwrap() <= 2 * MAX_READS_PER_BATCH, "{position:?}");
    assert_eq!(records.len(), FLOOD + 1);
}

#[test]
fn writes_to_a_pipe() {
    let (reader, writer) = io::pipe().unwrap();
    let mut file = File::from(std::os::fd::OwnedFd::from(writer));

    file.write_lines(b"{}\n").unwrap();

    drop(file);
    assert_eq!(io::read_to_string(reader).unwrap(), "{}\n");
}
