//! Records `exec` and `attach`. The gateway calls [`start`] before it forwards a request. If
//! `start` returns a [`RecordedSession`], that session handles the response.
//!
//! | module | contents |
//! |---|---|
//! | `budget` | limits the memory of all recorded shells |
//! | `handshake` | restricts the handshake to protocols that can be decoded, and sends preflight requests to the API server |
//! | `relay` | copies the stream in both directions, and passes each byte to the recorder first |
//! | `recorder` | stores segments, and handles storage failures |
//! | `transcript` | turns channel data into asciicast events |
//! | `report` | audit records and metrics |

mod budget;
mod handshake;
mod recorder;
mod relay;
mod report;
mod transcript;

use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::http::header::UPGRADE;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::Response;
pub(crate) use budget::Budget;
use gatepass_core::flows::credential::{GatewayCredential, Origin};
use gatepass_core::shell::target::{Shell, Target};
use gatepass_recordings::cast::{Header, Metadata, Sudo};
use gatepass_recordings::storage::RecordingId;
use gatepass_transport::server::Connection;
pub(super) use handshake::is_decodable;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use recorder::Recorder;
use report::{Failure, Reporter};
use tokio_util::io::InspectReader;

use super::open_request::OpenRequest;
use super::registry::Registration;
use super::rejection::Rejection;
use super::response_body::stream_response;
use super::settings::{Recording, RecordingMode, ShellRecording};
use super::{Gateway, shell_closer, with_review_timeout};

/// The sender of a request that the gateway is about to forward.
pub(super) struct Caller<'a> {
    pub(super) credential: &'a GatewayCredential,
    pub(super) identity: &'a HeaderMap,
    pub(super) acting_as: Option<&'a str>,
    pub(super) remote: SocketAddr,
}

/// A shell whose recording has begun.
pub(super) struct RecordedSession {
    recorder: Recorder,
    /// The message that notifies the user of the recording. `None` if there is no terminal to show
    /// it in.
    notice: Option<String>,
    /// See [`handshake::accept_key`].
    accept_key: Option<HeaderValue>,
}

/// Starts a recording if the request opens a shell that the `recording` settings apply to, and
/// refuses the shell if it cannot be recorded. Returns `None` for all other requests, and for a
/// shell that the API server would refuse.
pub(super) async fn start(
    gateway: &Gateway,
    caller: Caller<'_>,
    open_request: &mut OpenRequest,
    request: &mut Request,
) -> Result<Option<RecordedSession>, Rejection> {
    let shell = match open_request.target() {
        Some(Target::Shell(shell)) => Some(shell),
        Some(Target::IndirectShell) => None,
        Some(Target::PortForward(_)) | None => return Ok(None),
    };

    let settings = (gateway.services.settings)().recording;
    let namespace = shell.map(|shell| &*shell.pod.namespace);
    let settings = settings.filter(|settings| settings.applies_to(caller.credential, namespace));
    open_request.registration().mark_shell(ShellRecording {
        namespace: namespace.map(str::to_owned),
        settings: settings.clone(),
    });
    let Some(settings) = settings else {
        return Ok(None);
    };

    let reporter = Reporter::new(gateway.services.clone(), &caller, request.uri().path());
    let Some(shell) = shell else {
        return Err(reporter.refuse(Failure::IndirectShell));
    };

    let registration = Arc::clone(open_request.registration());
    // Box this future, because it would otherwise increase the size of every request's future.
    let session = Box::pin(RecordedSession::start(
        gateway,
        settings,
        reporter,
        &caller,
        shell,
        registration,
        request,
    ))
    .await?;

    if let Some(session) = &session {
        open_request.mark_recorded(session.recorder.id(), session.recorder.request_id());
    }
    Ok(session)
}

impl RecordedSession {
    async fn start(
        gateway: &Gateway,
        settings: Arc<Recording>,
        reporter: Reporter,
        caller: &Caller<'_>,
        shell: &Shell,
        registration: Arc<Registration>,
        request: &mut Request,
    ) -> Result<Option<Self>, Rejection> {
        let api_server = &gateway.api_server;
        let services = &gateway.services;
        let uri = request.uri().clone();
        let preflight = |method| {
            with_review_timeout(handshake::preflight(
                api_server,
                method,
                uri.clone(),
                caller,
            ))
        };
        if preflight(request.method().clone()).await?.as_u16() > StatusCode::BAD_REQUEST.as_u16() {
            // Forward the request, so that the client receives the API server's own error. Without
            // `Upgrade`, it cannot open a shell.
            request.headers_mut().remove(UPGRADE);
            return Ok(None);
        }

        // Enforce the per-user and per-replica limits on recorded shells even in `bestEffort` mode.
        // Otherwise a user could open enough shells to avoid being recorded. Check them before the
        // protocol, so that kubectl's retry with SPDY fails with the same error.
        let credential = caller.credential;
        let reservation = match credential.origin() {
            Origin::Login(_) => Some(
                gateway
                    .recording_budget
                    .reserve(&credential.identity().username),
            ),
            Origin::Emergency(_) => None,
        };
        let reservation = reservation
            .transpose()
            .map_err(|limit| reporter.refuse(Failure::Limit(limit)))?;

        let mode = settings.mode(credential);
        let now = (services.clock)();
        if !handshake::restrict(request) {
            // This may be kubectl's SPDY retry after a refused WebSocket request, and kubectl shows
            // only the retry's error. Look for the cause of that refusal, a missing permission or a
            // storage failure, and report it instead of the unsupported protocol.
            if request.method() != Method::GET
                && preflight(Method::GET).await? == StatusCode::FORBIDDEN
            {
                let subresource = if shell.command.is_some() {
                    "exec"
                } else {
                    "attach"
                };
                return Err(reporter.refuse(Failure::Permission(subresource)));
            }
            let probe_result = match mode {
                RecordingMode::Required => settings.storage.probe(now).await,
                RecordingMode::BestEffort => Ok(()),
            };
            let failure =
                probe_result.map_or_else(|error| Failure::storage(&error), |()| Failure::Protocol);
            return Err(reporter.refuse(failure));
        }

        let tty = match shell.command {
            Some(_) => shell.tty,
            None => with_review_timeout(handshake::has_tty(api_server, shell, caller)).await?,
        };
        let id = RecordingId::new(now);
        let metadata = Metadata {
            id: id.to_string(),
            cluster: services.cluster().id.clone(),
            request_id: reporter.request_id.clone(),
            tty,
            // Do not record terminal input: it includes passwords, and everything else appears in
            // the output as an echo. If the client did not request stdout, the gateway sees no
            // echo, so it records the input.
            input_recorded: !(tty && shell.stdout),
            stderr_marked: true,
            ..shell_metadata(caller, shell)
        };
        let header = Header::new(now, metadata);
        let notice = format!("Gatepass: this session is recorded ({id}).\r\n");

        Ok(Some(Self {
            recorder: Recorder::start(
                settings,
                mode,
                reporter,
                id,
                &header,
                reservation,
                registration,
            )
            .await?,
            notice: (shell.tty && shell.stdout).then_some(notice),
            accept_key: handshake::accept_key(request.headers()),
        }))
    }

    /// Completes the handshake and records the stream.
    pub(super) fn respond(
        self,
        mut response: Response,
        client_io: OnUpgrade,
        connection: &Connection,
        mut open_request: OpenRequest,
    ) -> Result<Response, Rejection> {
        let Self {
            mut recorder,
            notice,
            accept_key,
        } = self;

        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            recorder.abandon(response.status());
            let Some(accept_key) = accept_key else {
                return Ok(stream_response(response, open_request, None));
            };
            connection.set_tunnel(Box::pin(async move {
                let _guard = open_request;
                if let (Ok(client_io), error) =
                    tokio::join!(client_io, handshake::error_message(response))
                {
                    relay::report_error(TokioIo::new(client_io), &error).await;
                }
            }));
            return Ok(handshake::accept(accept_key));
        }

        if !handshake::is_decodable(response.headers()) {
            return Err(recorder.refuse(Failure::Protocol));
        }

        let upstream_io = hyper::upgrade::on(&mut response);
        connection.set_tunnel(Box::pin(async move {
            if let (Ok(client_io), Ok(upstream_io)) = tokio::join!(client_io, upstream_io) {
                let registration = Arc::clone(open_request.registration());
                let upstream_io = InspectReader::new(TokioIo::new(upstream_io), |bytes| {
                    open_request.inspect_output(bytes)
                });
                recorder.mark_open();
                let relay = |upstream_io| {
                    relay::run(TokioIo::new(client_io), upstream_io, &recorder, notice)
                };
                shell_closer::run(registration, upstream_io, relay).await;
                recorder.finish();
            }
        }));
        Ok(response.map(|_| Body::empty()))
    }
}

fn shell_metadata(caller: &Caller<'_>, shell: &Shell) -> Metadata {
    let credential = caller.credential;
    Metadata {
        remote: caller.remote.to_string(),
        username: credential.identity().username.clone(),
        acting_as: caller.acting_as.map(str::to_owned),
        sudo: credential.elevation().map(|elevation| Sudo {
            role: elevation.role.clone(),
            reason: elevation.reason.clone(),
            request: elevation.request.clone(),
            approved_by: elevation.approved_by.clone(),
        }),
        break_glass: match credential.origin() {
            Origin::Login(_) => false,
            Origin::Emergency(_) => true,
        },
        session: credential.session_id().to_owned(),
        credential_id: credential.credential_id().to_owned(),
        namespace: shell.pod.namespace.clone(),
        pod: shell.pod.name.clone(),
        container: shell.container.clone(),
        command: shell.command.clone(),
        ..Metadata::default()
    }
}

#[cfg(test)]
mod tests;
