//! Stores a recording in segments, and decides whether the shell is closed when the storage fails.
//!
//! The relay appends events to a buffer, without waiting for each write. A background task takes
//! the buffer when it is full or [`FLUSH_INTERVAL`] old, encrypts it and stores it. A session
//! therefore needs at most three buffers, regardless of its traffic: one for new events, and two
//! for the plaintext and the ciphertext of the previous segment.
//!
//! A write fails after ten seconds, so a `required` shell is closed within 12 seconds of the first
//! data that cannot be stored. A `bestEffort` shell buffers up to 1 MiB, and marks the rest as a
//! gap. A replica that is killed loses its buffers and any write in progress.

use std::io;
use std::mem::{swap, take};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::http::StatusCode;
use gatepass_core::encoding::escape::sanitize;
use gatepass_core::shell::exit::ExitStatus;
use gatepass_core::shell::frames::{Channel, Decoder};
use gatepass_recordings::cast::{Header, write_line};
use gatepass_recordings::keys::{encrypt, hash};
use gatepass_recordings::storage::{RecordingId, StorageError};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::budget::Reservation;
use super::report::{Failure, Reporter, ShellOutcome};
use super::transcript::Transcript;
use crate::gateway::registry::Registration;
use crate::gateway::rejection::Rejection;
use crate::gateway::{Recording, RecordingMode};

/// The size at which a segment is full.
pub(super) const SEGMENT_LEN: usize = 512 << 10;
/// The minimum number of bytes that a message counts toward `maxSize`, because each event also
/// stores a timestamp.
const MIN_EVENT_LEN: usize = 32;
/// How long events are buffered before an incomplete segment is stored.
const FLUSH_INTERVAL: Duration = Duration::from_secs(2);
/// If a write takes longer than this, a `required` session is paused. A `bestEffort` session
/// continues, and its recording has a gap while the buffer is full.
const SLOW_WRITE_THRESHOLD: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long failed writes are retried after the shell has closed.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// The memory, in bytes, that a closed session uses in addition to its header and events.
const ENDED_SESSION_OVERHEAD: usize = 64 << 10;
/// The maximum memory use per byte of session data. Encoding turns one byte into fewer than eight,
/// and the buffer may be half empty.
const MAX_EXPANSION: usize = 16;
/// The maximum recorded length of an error message from the server, in bytes.
const MAX_ERROR_LEN: usize = 1024;

/// The side of the connection that sent the data.
#[derive(Clone, Copy)]
pub(super) enum Side {
    Client,
    Server,
}

/// An open recording. Dropping it ends the recording, and its last segment is stored in the
/// background.
pub(super) struct Recorder {
    shared: Arc<Shared>,
    started: Instant,
    header_len: usize,
    records_input: bool,
    /// The status message of `attach` has no exit code.
    is_exec: bool,
    registration: Arc<Registration>,
    phase: ShellPhase,
}

/// How far the shell has got. A cancelled request just drops the recorder, so the phase at that
/// moment shows how the shell ended.
enum ShellPhase {
    Opening,
    Refused(String),
    Open,
    /// The client or the server has closed the connection.
    Finished,
}

/// State shared between the relay and the task that stores segments.
struct Shared {
    id: RecordingId,
    settings: Arc<Recording>,
    mode: RecordingMode,
    reporter: Reporter,
    state: watch::Sender<RecorderState>,
}

#[derive(Default)]
struct RecorderState {
    transcript: Transcript,
    status: ExitStatus,
    /// The number of recorded bytes, as counted toward `maxSize`.
    size: u64,
    /// When the write of the current segment began, if one is in progress.
    writing_since: Option<Instant>,
    /// Why the shell must be closed.
    stop_reason: Option<Failure>,
    /// The failures that were reported, so that each is reported once.
    reported_failures: Vec<Failure>,
    is_ended: bool,
    /// Held until the last segment is stored or discarded. `None` for break-glass sessions, which
    /// are exempt from the limits.
    reservation: Option<Reservation>,
}

impl RecorderState {
    fn is_full(&self) -> bool {
        self.transcript.lines.len() >= SEGMENT_LEN
    }
}

/// The buffers of the segment that is being stored. A shell with continuous output reuses them.
/// Without reuse, the allocator would keep freed buffers for each thread that has handled a
/// segment, and the issuer's memory use would rise with the amount of output.
#[derive(Default)]
struct Buffers {
    plaintext: Vec<u8>,
    ciphertext: Bytes,
}

impl Recorder {
    /// Starts a recording. In `required` mode, returns only after the header is stored.
    pub(super) async fn start(
        settings: Arc<Recording>,
        mode: RecordingMode,
        mut reporter: Reporter,
        id: RecordingId,
        header: &Header,
        reservation: Option<Reservation>,
        registration: Arc<Registration>,
    ) -> Result<Self, Rejection> {
        reporter.recording = Some(id.clone());
        let shared = Arc::new(Shared {
            id,
            settings,
            mode,
            reporter,
            state: watch::Sender::new(RecorderState {
                reservation,
                ..RecorderState::default()
            }),
        });

        let mut buffers = Buffers::default();
        write_line(&mut buffers.plaintext, header);
        let header_len = buffers.plaintext.len();
        let refuse = |failure| shared.reporter.refuse(failure);
        let mut unstored_header = Some(shared.encrypt(0, &mut buffers).await.map_err(refuse)?);
        if let Some(segment) = unstored_header.take_if(|_| mode == RecordingMode::Required) {
            let result = shared.write(0, segment, false).await;
            result.map_err(|error| refuse(Failure::storage(&error)))?;
        }

        shared.reporter.report_start();
        tokio::spawn(Arc::clone(&shared).store_segments(unstored_header));
        Ok(Self {
            shared,
            started: Instant::now(),
            header_len,
            records_input: header.metadata.input_recorded,
            is_exec: header.metadata.command.is_some(),
            registration,
            phase: ShellPhase::Opening,
        })
    }

    pub(super) fn id(&self) -> &RecordingId {
        &self.shared.id
    }

    pub(super) fn request_id(&self) -> &str {
        &self.shared.reporter.request_id
    }

    /// Waits until more data may be recorded, or the shell must be closed.
    pub(super) async fn ready(&self) {
        let shared = &self.shared;
        match shared.mode {
            RecordingMode::Required => {
                let is_slow = |state: &RecorderState| {
                    state
                        .writing_since
                        .is_some_and(|since| since.elapsed() >= SLOW_WRITE_THRESHOLD)
                };
                shared
                    .wait_until(|state| {
                        state.stop_reason.is_some() || !state.is_full() && !is_slow(state)
                    })
                    .await;
            }
            RecordingMode::BestEffort => {
                let since = shared
                    .state
                    .borrow()
                    .writing_since
                    .unwrap_or_else(Instant::now);
                let has_room = shared.wait_until(|state| !state.is_full());
                let _timed_out = timeout_at(since + SLOW_WRITE_THRESHOLD, has_room).await;
            }
        }
    }

    /// Records bytes that one side has sent. The caller must not forward them if this returns an
    /// error.
    pub(super) fn record(
        &self,
        side: Side,
        decoder: &mut Decoder,
        bytes: &[u8],
    ) -> Result<(), Failure> {
        let shared = &self.shared;
        let mut result = Ok(());
        let max_size = shared.settings.max_size;

        shared.state.send_if_modified(|state| {
            let was_empty = state.transcript.lines.is_empty();
            let skip_reason = match shared.mode {
                RecordingMode::BestEffort if state.size > max_size => Some(Failure::Size(max_size)),
                RecordingMode::BestEffort if state.is_full() => Some(Failure::SlowStorage),
                _ => None,
            };
            state.transcript.now = self.started.elapsed();
            let decoded = decoder.decode(bytes, |channel, data| match skip_reason {
                _ if !self.is_recorded(side, channel) => match (side, channel) {
                    (Side::Client, Channel::Stdin) => {
                        state.transcript.unechoed_bytes += data.len() as u64
                    }
                    (Side::Server, Channel::Status) => state.status.extend(data),
                    _ => {}
                },
                Some(failure) => {
                    state.transcript.skip(data.len(), failure);
                    shared.fail(state, failure);
                }
                None => {
                    state.transcript.record(channel, data);
                    state.size += data.len().max(MIN_EVENT_LEN) as u64;
                }
            });
            result = decoded.map_err(Failure::from);
            match result {
                Err(failure) => shared.fail(state, failure),
                Ok(()) if state.size > max_size && shared.mode == RecordingMode::Required => {
                    shared.fail(state, Failure::Size(max_size));
                }
                Ok(()) => {}
            }
            // Wake waiting tasks only if one of their conditions may have changed, which is not the
            // case for most keystrokes.
            was_empty != state.transcript.lines.is_empty()
                || state.is_full()
                || state.stop_reason.is_some()
        });
        result
    }

    /// Whether data from `side` on `channel` is recorded. Each side ignores data on channels that
    /// its peer should not write to, and recording such data would let a client forge output.
    fn is_recorded(&self, side: Side, channel: Channel) -> bool {
        match (side, channel) {
            (Side::Client, Channel::Stdin) => self.records_input,
            (Side::Client, Channel::Resize) | (Side::Server, Channel::Stdout | Channel::Stderr) => {
                true
            }
            _ => false,
        }
    }

    /// Waits until the shell must be closed.
    pub(super) async fn stopped(&self) -> Failure {
        self.shared
            .wait_until(|state| state.stop_reason.is_some())
            .await;
        self.shared
            .state
            .borrow()
            .stop_reason
            .expect("the stop reason is never cleared")
    }

    pub(super) fn mark_open(&mut self) {
        self.phase = ShellPhase::Open;
    }

    pub(super) fn finish(mut self) {
        self.phase = ShellPhase::Finished;
    }

    /// Ends the recording when the API server or the kubelet has refused to open the shell.
    pub(super) fn abandon(mut self, status: StatusCode) {
        self.phase = ShellPhase::Refused(format!("the shell was not opened: {status}"));
    }

    pub(super) fn refuse(mut self, failure: Failure) -> Rejection {
        self.phase = ShellPhase::Refused(failure.to_string());
        self.shared.reporter.refuse(failure)
    }

    /// Why the shell ended, unless its command exited or one side hung up.
    fn error(&self, state: &RecorderState) -> Option<String> {
        if let Some(failure) = state.stop_reason {
            return Some(failure.to_string());
        }
        if state.status.code().is_some() {
            return None;
        }
        if let Some(reason) = self.registration.close_reason() {
            let reason = reason.message();
            return Some(format!("the gateway closed the shell: {reason}"));
        }
        if let Some(message) = state.status.failure() {
            return Some(sanitize(&message, MAX_ERROR_LEN).into_owned());
        }

        match &self.phase {
            ShellPhase::Opening => Some("the request ended before the shell was opened".to_owned()),
            ShellPhase::Refused(reason) => Some(reason.clone()),
            // Only a shutdown cancels an open shell without giving a reason.
            ShellPhase::Open => {
                Some("the gateway closed the shell: the replica shut down".to_owned())
            }
            ShellPhase::Finished => None,
        }
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        self.shared.state.send_modify(|state| {
            let error = self.error(state);
            let status = take(&mut state.status);
            let exit_code = if self.is_exec { status.code() } else { None };
            state.transcript.now = self.started.elapsed();
            state.transcript.end(exit_code, error);
            state.is_ended = true;
            // Release the memory that is no longer needed. Otherwise, a script that runs many short
            // commands during a storage outage would exhaust the budget.
            let size = usize::try_from(state.size).unwrap_or(usize::MAX);
            let len = size
                .saturating_mul(MAX_EXPANSION)
                .saturating_add(ENDED_SESSION_OVERHEAD + self.header_len);
            if let Some(reservation) = &mut state.reservation {
                reservation.shrink_to(len);
            }
        });
    }
}

impl Shared {
    async fn wait_until(&self, condition: impl FnMut(&RecorderState) -> bool) {
        // The wait cannot fail, because `self` owns the sender.
        let _is_ok = self.state.subscribe().wait_for(condition).await.is_ok();
    }

    /// Reports a failure once, and closes the shell in `required` mode. A stream that cannot be
    /// decoded is closed in both modes, because a client could otherwise send invalid frames to
    /// avoid being recorded.
    fn fail(&self, state: &mut RecorderState, failure: Failure) {
        let closes_shell =
            self.mode == RecordingMode::Required || matches!(failure, Failure::Frame(_));
        if closes_shell {
            state.stop_reason.get_or_insert(failure);
        }
        if !state.reported_failures.contains(&failure) {
            state.reported_failures.push(failure);
            let outcome = if closes_shell {
                ShellOutcome::Closed
            } else {
                ShellOutcome::Continued
            };
            self.reporter.report_failure(failure, outcome);
        }
    }

    async fn store_segments(self: Arc<Self>, header: Option<Bytes>) {
        let store_all = async {
            if let Some(header) = header {
                self.state
                    .send_modify(|state| state.writing_since = Some(Instant::now()));
                self.write_with_retries(0, header).await;
            }
            let mut buffers = Buffers::default();
            for number in 1.. {
                let is_last = self.next_segment(&mut buffers.plaintext).await;
                match self.encrypt(number, &mut buffers).await {
                    Ok(segment) => self.write_with_retries(number, segment).await,
                    Err(failure) => self.state.send_modify(|state| self.fail(state, failure)),
                }
                if is_last {
                    return;
                }
                if buffers.plaintext.len() < SEGMENT_LEN {
                    buffers = Buffers::default();
                }
            }
        };
        let give_up = async {
            self.wait_until(|state| state.is_ended).await;
            sleep(RETRY_TIMEOUT).await;
            tracing::error!(
                recording = %self.id,
                "discarded the end of a recording, because the storage was still failing after the \
                 shell closed; check recording.storage"
            );
        };
        tokio::select! {
            () = store_all => {}
            () = give_up => {}
        }
    }

    /// Waits for the next segment and swaps it with `buffer`. Returns whether it is the last one.
    async fn next_segment(&self, buffer: &mut Vec<u8>) -> bool {
        let mut buffered_for = Duration::ZERO;
        self.state.send_modify(|state| {
            // Shorten the flush interval if events were already buffered during the last write.
            if let Some(since) = state.writing_since.take()
                && !state.transcript.lines.is_empty()
            {
                buffered_for = since.elapsed();
            }
        });

        self.wait_until(|state| !state.transcript.lines.is_empty())
            .await;
        let segment_complete = self.wait_until(|state| state.is_full() || state.is_ended);
        let _timed_out = timeout(
            FLUSH_INTERVAL.saturating_sub(buffered_for),
            segment_complete,
        )
        .await;

        let mut is_last = false;
        buffer.clear();
        self.state.send_modify(|state| {
            swap(&mut state.transcript.lines, buffer);
            is_last = state.is_ended;
            state.writing_since = Some(Instant::now());
        });
        is_last
    }

    /// Encrypts a segment, and writes its hash to the audit log.
    async fn encrypt(&self, number: u32, buffers: &mut Buffers) -> Result<Bytes, Failure> {
        let settings = Arc::clone(&self.settings);
        let Buffers {
            plaintext,
            ciphertext,
        } = take(buffers);

        let task = move || {
            let ciphertext: Bytes =
                encrypt(&settings.recipients, &plaintext, ciphertext.into())?.into();
            io::Result::Ok((
                hash(&ciphertext),
                Buffers {
                    plaintext,
                    ciphertext,
                },
            ))
        };

        let result = tokio::task::spawn_blocking(task)
            .await
            .unwrap_or_else(|error| Err(error.into()));
        let (sha256, encrypted) = result.map_err(|error| Failure::storage(&error))?;
        *buffers = encrypted;

        self.reporter.report_segment(&self.id, number, &sha256);
        Ok(buffers.ciphertext.clone())
    }

    async fn write(&self, number: u32, segment: Bytes, is_retry: bool) -> Result<(), StorageError> {
        let storage = &self.settings.storage;
        let Err(error) = storage.write(&self.id, number, segment.into()).await else {
            return Ok(());
        };
        // If the storage refuses this write but accepts new objects, an earlier attempt that seemed
        // to fail has stored the segment. The storage client makes several attempts itself.
        let may_be_stored = error.already_exists() || is_retry && error.is_forbidden();
        if may_be_stored && storage.probe(self.reporter.now()).await.is_ok() {
            // The issuer may not read the object, so it cannot tell who has created it.
            tracing::warn!(
                recording = %self.id,
                segment = number,
                next = "play the recording with --audit-log, which detects a segment that the \
                        issuer did not write",
                "a recording's segment already exists in the storage; either a retried write \
                 stored it, or another writer took its name and this part of the recording is lost"
            );
            return Ok(());
        }
        Err(error)
    }

    /// Retries until the segment is stored. It does so even if the failure closes the shell,
    /// because the segment's data has already been forwarded and must be recorded.
    async fn write_with_retries(&self, number: u32, segment: Bytes) {
        let Err(error) = self.write(number, segment.clone(), false).await else {
            return;
        };
        let failure = Failure::storage(&error);
        self.state.send_modify(|state| self.fail(state, failure));
        loop {
            sleep(RETRY_INTERVAL).await;
            if self.write(number, segment.clone(), true).await.is_ok() {
                return;
            }
        }
    }
}
