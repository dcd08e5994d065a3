//! Audit records and metrics for gateway requests.

use std::sync::Arc;
use std::time::Instant;

use axum::extract::Request;
use axum::http::header::UPGRADE;
use axum::http::{HeaderMap, Method, Response, StatusCode};
use gatepass_core::audit_context::AuditContext;
use gatepass_core::encoding::escape::sanitize;
use gatepass_core::flows::credential::Origin;
use gatepass_core::policy::request_info::RequestInfo;
use gatepass_core::shell::exit::ExitStatusReader;
use gatepass_core::shell::target::Target;
use gatepass_recordings::storage::RecordingId;
use gatepass_transport::api_server::{Input, Repeated};
use gatepass_transport::server::RemoteAddr;

use super::ending::CloseReason;
use super::headers::AUDIT_ID;
use super::refusals::AuthenticatedRequest;
use super::registry::Registration;
use super::{Gateway, Rejection, SentRequest, Services, limits};
use crate::audit::{
    Admission, AuthMethod, Backlog, Closed, Event, ExecCommand, GatewayDetails, GatewayRequest,
    PodAccess, Record,
};

/// Maximum recorded length of a path, in bytes.
pub(super) const MAX_PATH_LEN: usize = 1024;

/// An open request. Dropping it updates the metrics and writes the audit record, however the
/// request ends.
pub(super) struct OpenRequest {
    gateway: Arc<Gateway>,
    registration: Arc<Registration>,
    started: Instant,
    method: Method,
    path: String,
    remote: RemoteAddr,
    is_dry_run: bool,
    /// The kind of record that the request gets once it has been forwarded, if any.
    backlog: Option<Backlog>,
    /// `None` for a request that does not wait for the audit log. Its records are best-effort.
    admission: Option<Admission>,
    target: Option<Box<Target>>,
    /// Whether the request was sent to the API server. If not, it gets no `gateway.passed` record,
    /// except under break-glass.
    is_forwarded: bool,
    /// The username from `--as`.
    acting_as: Option<String>,
    /// The ID of the request in the API server's audit log, once it is known.
    audit_id: String,
    /// The API server's response status, once it has responded.
    status: Option<StatusCode>,
    /// Extracts the exit code of an `exec` over WebSocket. `None` for `attach`, whose status
    /// message has no exit code.
    exit_status: Option<Box<ExitStatusReader>>,
    recording: Option<RecordingId>,
    input: Option<Input>,
}

impl OpenRequest {
    pub(super) fn new(
        gateway: Arc<Gateway>,
        registration: Arc<Registration>,
        request: &Request,
        info: &RequestInfo<'_>,
        remote: RemoteAddr,
    ) -> Self {
        gateway.services.metrics.add_in_flight(1);

        // Under sudo, all reads are audited, so that the use of a role can be reviewed.
        let is_mutating = !request.method().is_safe() && !info.is_review();
        let is_elevated = registration.credential.elevation().is_some();
        let backlog = if is_mutating || is_elevated || registration.stream_path.is_some() {
            Some(Backlog::Requests)
        } else {
            info.reads_secrets().then_some(Backlog::SecretReads)
        };

        Self {
            gateway,
            registration,
            started: Instant::now(),
            method: request.method().clone(),
            path: sanitize(request.uri().path(), MAX_PATH_LEN).into_owned(),
            remote,
            is_dry_run: info.is_dry_run(),
            backlog,
            admission: None,
            target: Target::of(info).map(Box::new),
            is_forwarded: false,
            acting_as: None,
            audit_id: String::new(),
            status: None,
            exit_status: None,
            recording: None,
            input: None,
        }
    }

    pub(super) fn registration(&self) -> &Arc<Registration> {
        &self.registration
    }

    pub(super) fn is_long_running(&self) -> bool {
        self.registration.stream_path.is_some()
    }

    /// Records that the gateway refuses the request, and returns the rejection. A break-glass
    /// request has its `gateway.passed` record instead.
    pub(super) fn refuse(&self, headers: &HeaderMap, rejection: Rejection) -> Rejection {
        let attempt = AuthenticatedRequest {
            credential: &self.registration.credential,
            remote: self.remote.0,
            method: &self.method,
            path: &self.path,
            headers,
        };

        match attempt.credential.origin() {
            Origin::Login(_) => self.gateway.refusals.record(&attempt, &rejection),
            Origin::Emergency(_) => {}
        }
        rejection
    }

    /// The backlog for which the request must wait before it is forwarded. Break-glass and `revoke`
    /// do not wait, because an operator needs them during an incident.
    pub(super) fn required_backlog(&self, info: &RequestInfo<'_>) -> Option<Backlog> {
        let backlog = self.backlog?;
        match self.registration.credential.origin() {
            Origin::Login(_) => (!info.is_needed_to_revoke()).then_some(backlog),
            Origin::Emergency(_) => None,
        }
    }

    /// Waits until the audit log can take the request's records.
    pub(super) async fn wait_for_audit_log(&mut self, backlog: Backlog) -> Result<(), Rejection> {
        let services = &self.gateway.services;
        let Ok(admission) = services.audit.admit(backlog).await else {
            limits::report_audit_unavailable(services);
            return Err(Rejection::audit_unavailable());
        };

        self.admission = Some(admission);
        Ok(())
    }

    /// Call this just before the request is sent to the API server.
    pub(super) fn mark_forwarded(&mut self, acting_as: Option<String>) {
        self.is_forwarded = true;
        self.acting_as = acting_as;
    }

    /// Makes an upload end with this request. If the gateway closes the request, the input that is
    /// still queued for the API server is discarded too.
    pub(super) fn track_input(&mut self, request: &mut Request) {
        self.input = Input::track(request);
    }

    /// Links the request to its recording, and adopts the request ID that the recording's audit
    /// records already use.
    pub(super) fn mark_recorded(&mut self, recording: &RecordingId, audit_id: &str) {
        self.recording = Some(recording.clone());
        self.audit_id = audit_id.to_owned();
    }

    /// Sets the `Audit-ID` header of an upgrade request. The gateway chooses the ID, because the
    /// API server does not return a generated ID in a 101 response.
    pub(super) fn set_audit_id(&mut self, request: &mut HeaderMap) {
        if request.contains_key(UPGRADE) {
            if self.audit_id.is_empty() {
                self.audit_id = new_audit_id();
            }
            request.insert(AUDIT_ID, self.audit_id.parse().expect("a UUID is ASCII"));
        }
    }

    pub(super) fn for_log(&self) -> SentRequest<'_> {
        SentRequest {
            user: &self.registration.credential.identity().username,
            path: &self.path,
            audit_id: (!self.audit_id.is_empty()).then_some(&self.audit_id),
        }
    }

    /// Records the status of a response that the gateway has built from access reviews.
    pub(super) fn record_status(&mut self, status: StatusCode) {
        self.status = Some(status);
    }

    /// Records the status, audit ID and latency of the API server's response, and the opening of a
    /// stream.
    pub(super) fn record_response<B>(&mut self, response: &Response<B>) {
        self.registration.mark_responded();
        if self.audit_id.is_empty() {
            let id = response
                .headers()
                .get(AUDIT_ID)
                .and_then(|id| id.to_str().ok());
            id.unwrap_or_default().clone_into(&mut self.audit_id);
        }

        if response.extensions().get::<Repeated>().is_some() {
            let user = &self.registration.credential.identity().username;
            let (audit_id, path) = (&self.audit_id, &self.path);
            tracing::warn!(user, audit_id, path, "a read was sent twice");
        }

        let status = *self.status.insert(response.status());
        let seconds = (!self.is_long_running()).then(|| self.started.elapsed().as_secs_f64());
        self.gateway.services.metrics.gateway_response(seconds);

        let is_accepted = status.is_success() || status == StatusCode::SWITCHING_PROTOCOLS;
        if is_accepted && self.is_long_running() {
            let stream = self.describe();
            self.audit(Event::StreamOpened, GatewayDetails::Opened { stream });
        }

        let is_for_pod = matches!(
            self.target(),
            Some(Target::Shell(_) | Target::PortForward(_))
        );
        if is_for_pod && status == StatusCode::SWITCHING_PROTOCOLS {
            self.registration.mark_pod_tunnel();
        }

        if self.is_exec() && is_websocket(response.headers()) {
            self.exit_status = Some(Box::default());
        }
    }

    /// Looks for the exit code in the next bytes that the API server sends after a protocol
    /// upgrade.
    pub(super) fn inspect_output(&mut self, bytes: &[u8]) {
        if let Some(exit_status) = &mut self.exit_status {
            exit_status.inspect(bytes);
        }
    }

    fn exit_code(&self) -> Option<i32> {
        self.exit_status.as_ref()?.code()
    }

    /// The target of an `exec`, `attach` or `port-forward` request. `None` for other requests.
    pub(super) fn target(&self) -> Option<&Target> {
        self.target.as_deref()
    }

    fn is_exec(&self) -> bool {
        matches!(self.target(), Some(Target::Shell(shell)) if shell.command.is_some())
    }

    fn describe(&self) -> GatewayRequest<'_> {
        let credential = &self.registration.credential;
        let (auth_method, bound) = match credential.origin() {
            Origin::Login(login) => (AuthMethod::Login(credential.proof()), login.bound),
            Origin::Emergency(_) => (AuthMethod::BreakGlass, true),
        };

        GatewayRequest {
            username: &credential.identity().username,
            acting_as: self.acting_as.as_deref(),
            lent_to: credential.delegation().map(|delegation| &*delegation.by),
            sudo: credential.elevation(),
            session: credential.session_id(),
            credential_id: credential.credential_id(),
            bound,
            auth_method,
            method: self.method.as_str(),
            path: &self.path,
            dry_run: self.is_dry_run,
            status: self.status.map(|status| status.as_u16()),
            seconds: self.started.elapsed().as_secs(),
            closed: self.registration.close_reason().map(|reason| Closed {
                reason: reason.label(),
                message: reason.message(),
            }),
            pod: self.describe_pod(),
        }
    }

    fn describe_pod(&self) -> Option<PodAccess> {
        let (pod, shell) = match self.target()? {
            Target::Shell(shell) => (&shell.pod, Some(shell)),
            Target::PortForward(pod) => (pod, None),
            Target::IndirectShell => return None,
        };

        let sanitize_name = |name: &str| sanitize(name, MAX_PATH_LEN).into_owned();
        Some(PodAccess {
            namespace: sanitize_name(&pod.namespace),
            pod: sanitize_name(&pod.name),
            container: shell
                .and_then(|shell| shell.container.as_deref())
                .map(sanitize_name),
            exec: shell
                .and_then(|shell| shell.command.as_deref())
                .map(|command| self.describe_command(command)),
            tty: shell.map(|shell| shell.tty),
            exit_code: self.exit_code(),
            recording: self.recording.as_ref().map(RecordingId::to_string),
        })
    }

    fn describe_command(&self, command: &[String]) -> ExecCommand {
        if (self.gateway.services.settings)().audits_arguments {
            ExecCommand::in_full(command)
        } else {
            ExecCommand::without_arguments(command)
        }
    }

    fn record_cut(&self, reason: &CloseReason) {
        let Some(path) = &self.registration.stream_path else {
            return;
        };

        let services = &self.gateway.services;
        services.activity.cuts.record(
            &self.registration.credential,
            path,
            reason.label(),
            &reason.reason(),
            (services.clock)(),
        );
    }

    fn audit(&self, event: Event, details: GatewayDetails<'_>) {
        audit(
            &self.gateway.services,
            self.admission.as_ref(),
            event,
            &self.audit_id,
            &self.remote.0.to_string(),
            details,
        );
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        let services = &self.gateway.services;
        self.registration.remove();
        services.metrics.add_in_flight(-1);
        if let Some(reason) = self.registration.close_reason() {
            if let Some(input) = &self.input {
                input.discard();
            }
            services.metrics.gateway_closed(reason.label());
            self.record_cut(reason);
            if !self.is_forwarded
                && let CloseReason::Denied(denied) = reason
            {
                self.refuse(&HeaderMap::new(), denied.clone().into());
            }
        }

        let backlog = match self.registration.credential.origin() {
            Origin::Login(_) => self.backlog.filter(|_| self.is_forwarded),
            // Even if the gateway refused the request or handled it itself.
            Origin::Emergency(_) => Some(Backlog::Requests),
        };
        match backlog {
            Some(Backlog::Requests) => {
                let request = self.describe();
                self.audit(Event::GatewayRequest, GatewayDetails::Passed(request));
            }
            Some(Backlog::SecretReads) => {
                let read = self.describe();
                self.audit(Event::SecretRead, GatewayDetails::Read { read });
            }
            None => {}
        }
    }
}

/// Queues a record. Without an admission, it is dropped if too many are queued.
pub(super) fn audit(
    services: &Services,
    admission: Option<&Admission>,
    event: Event,
    request_id: &str,
    remote: &str,
    details: GatewayDetails<'_>,
) {
    let record = Record {
        time: (services.clock)().to_rfc3339(),
        event,
        request_id,
        remote,
        cluster: &services.cluster().id,
        refusal: None,
        context: &AuditContext::default(),
        certificate: None,
        gateway_request: Some(details),
    };

    match admission {
        Some(admission) => services.audit.record_admitted(admission, &record),
        None => services.audit.record_best_effort(&record),
    }
}

/// Whether a request or response upgrades its connection to WebSocket.
pub(super) fn is_websocket(headers: &HeaderMap) -> bool {
    let protocol = headers.get(UPGRADE);
    protocol.is_some_and(|protocol| protocol.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// Returns a random version 4 UUID, the form of the API server's own audit IDs.
pub(super) fn new_audit_id() -> String {
    let mut bytes = [0; 16];
    aws_lc_rs::rand::fill(&mut bytes).expect("the system provides random numbers");
    uuid::Builder::from_random_bytes(bytes)
        .into_uuid()
        .to_string()
}
