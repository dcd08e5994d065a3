//! Reports the progress and failures of a recording in the audit log, in metrics and to the user.

use gatepass_core::encoding::escape::sanitize;
use gatepass_core::shell::frames;
use gatepass_core::timestamp::Timestamp;
use gatepass_recordings::storage::RecordingId;
use gatepass_transport::https::root_cause;

use super::Caller;
use super::budget::Limit;
use crate::audit::{Event, GatewayDetails, RecordingFailure, RecordingSegment};
use crate::gateway::Services;
use crate::gateway::open_request::{MAX_PATH_LEN, audit, new_audit_id};
use crate::gateway::rejection::Rejection;

/// Why a shell cannot be recorded. Users see these messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Failure {
    #[error("the storage for recordings is unavailable or full")]
    Storage,
    #[error("the storage for recordings is too slow")]
    SlowStorage,
    #[error("the session has exceeded the limit of {} MiB of input and output \
             (recording.maxSize)", .0 >> 20)]
    Size(u64),
    #[error(transparent)]
    Limit(Limit),
    #[error(
        "only the binary WebSocket protocols can be recorded, not SPDY or base64; use kubectl 1.30 \
         or later, without KUBECTL_REMOTE_COMMAND_WEBSOCKETS=false"
    )]
    Protocol,
    /// The user may open this subresource only with SPDY's POST request.
    #[error(
        "a recorded shell uses WebSocket, which needs the `get` permission on pods/{0} in addition \
         to `create`; ask your platform team to add it to your role"
    )]
    Permission(&'static str),
    #[error(transparent)]
    Frame(#[from] frames::Error),
    #[error(
        "the gateway cannot record a request that uses nodes/proxy or has `.` or `..` in its path; \
         use kubectl exec"
    )]
    IndirectShell,
}

impl Failure {
    /// Logs a storage error and returns a generic failure. Users must not see the error itself,
    /// because it names the bucket.
    pub(super) fn storage(error: &(dyn std::error::Error + 'static)) -> Self {
        tracing::error!(%error, cause = %root_cause(error), "failed to store a recording");
        Self::Storage
    }
}

/// The effect of a failure on the shell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ShellOutcome {
    Refused,
    Closed,
    Continued,
}

pub(super) struct Reporter {
    /// This contains a handle to the audit log. Shutdown waits until all handles are dropped, so
    /// it also waits for the last segment.
    services: Services,
    remote: String,
    username: String,
    path: String,
    /// The gateway also uses this as the request's audit ID, so that all audit records of a session
    /// have the same ID.
    pub(super) request_id: String,
    pub(super) recording: Option<RecordingId>,
}

impl Reporter {
    pub(super) fn new(services: Services, caller: &Caller<'_>, path: &str) -> Self {
        Self {
            services,
            remote: caller.remote.to_string(),
            username: caller.credential.identity().username.clone(),
            path: sanitize(path, MAX_PATH_LEN).into_owned(),
            request_id: new_audit_id(),
            recording: None,
        }
    }

    pub(super) fn now(&self) -> Timestamp {
        (self.services.clock)()
    }

    pub(super) fn report_start(&self) {
        self.services.metrics.recording_started();
    }

    /// Writes a segment's hash to the audit log. Call this before the segment is stored, so that
    /// every stored segment has a hash.
    pub(super) fn report_segment(&self, id: &RecordingId, number: u32, sha256: &str) {
        let segment = RecordingSegment {
            recording: id.as_str(),
            number,
            sha256,
        };
        self.audit(Event::RecordingSegment, GatewayDetails::Segment { segment });
    }

    pub(super) fn report_failure(&self, failure: Failure, outcome: ShellOutcome) {
        let outcome = match outcome {
            ShellOutcome::Refused => "refused",
            ShellOutcome::Closed => "closed",
            ShellOutcome::Continued => "continued",
        };

        // The metric omits unsupported requests, invalid frames and the per-user limit, because
        // operators need no alert for those.
        if matches!(
            failure,
            Failure::Storage
                | Failure::SlowStorage
                | Failure::Size(_)
                | Failure::Limit(Limit::Replica)
        ) {
            self.services.metrics.recording_failed(outcome);
        }

        let failure = RecordingFailure {
            recording: self.recording.as_ref().map(RecordingId::as_str),
            username: &self.username,
            path: &self.path,
            outcome,
            reason: &failure.to_string(),
        };
        self.audit(Event::RecordingFailed, GatewayDetails::Failure { failure });
    }

    pub(super) fn refuse(&self, failure: Failure) -> Rejection {
        self.report_failure(failure, ShellOutcome::Refused);
        let message = format!("this shell must be recorded, but {failure}");
        match failure {
            Failure::Storage | Failure::Limit(Limit::Replica) => Rejection::unavailable(&message),
            _ => Rejection::forbidden(message),
        }
    }

    fn audit(&self, event: Event, details: GatewayDetails<'_>) {
        audit(
            &self.services,
            None,
            event,
            &self.request_id,
            &self.remote,
            details,
        );
    }
}
