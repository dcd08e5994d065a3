//! The routes for `sudo` role requests.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{self, State};
use axum::response::{IntoResponse as _, Response};
use gatepass_api::sudo::{self, Action, SudoRequest, Wish};
use gatepass_core::audit_context::AuditContext;
use gatepass_core::cluster::Cluster;
use gatepass_core::encoding::strict_json;
use gatepass_core::flows::sudo_action::{NextStep, Participant};
use gatepass_core::policy::sudo::{Error, RoleRequest};
use gatepass_core::refusal::Refusal;
use gatepass_core::timestamp::Timestamp;
use gatepass_core::token::marker::MacDomain;
use gatepass_enforcement::audit::Event;
use gatepass_enforcement::kubernetes::clients::MAX_WRITE_ATTEMPTS;
use tokio::time::{Instant, timeout_at};

use super::problem::Problem;
use super::request_context::RequestContext;
use crate::app::App;
use crate::kubernetes::sudo_requests::{StoredRequest, WriteOutcome};

/// Maximum number of requests in a list response.
const MAX_LISTED_REQUESTS: usize = 500;
/// Maximum number of role requests per user per day. It limits storage, because each request stays
/// in etcd for a month.
const MAX_DAILY_REQUESTS: usize = 200;
const DAY: Duration = Duration::from_hours(24);
/// How long a call may wait for the API server. The plugin disconnects after 20 seconds. That would
/// cancel the call without an audit record, and the user would suspect their network.
const STORAGE_TIMEOUT: Duration = Duration::from_secs(18);

/// The time at which a call stops waiting for the API server.
#[derive(Clone, Copy)]
pub(super) struct Deadline(Instant);

impl Deadline {
    pub(super) fn start() -> Self {
        Self(Instant::now() + STORAGE_TIMEOUT)
    }

    pub(super) async fn read<T>(
        self,
        read: impl Future<Output = Result<T, Refusal>>,
    ) -> Result<T, Refusal> {
        self.run(read, "").await
    }

    /// A write that has been sent continues after the deadline. `subject` names what it stores.
    async fn write<T>(
        self,
        subject: &str,
        write: impl Future<Output = Result<T, Refusal>>,
    ) -> Result<T, Refusal> {
        self.run(write, &format!(", but the {subject} may still be stored"))
            .await
    }

    async fn run<T>(
        self,
        call: impl Future<Output = Result<T, Refusal>>,
        caveat: &str,
    ) -> Result<T, Refusal> {
        timeout_at(self.0, call).await.map_err(|_| {
            let seconds = STORAGE_TIMEOUT.as_secs();
            Refusal::SudoStorage(format!("it did not respond within {seconds} s{caveat}"))
        })?
    }
}

/// Performs sudo actions for an authenticated requester or approver.
pub(super) struct SudoHandler<'a> {
    pub(super) app: &'a Arc<App>,
    pub(super) context: &'a RequestContext,
    pub(super) participant: Participant<'a>,
}

/// `POST /v1/sudo`: creates, approves, denies or lists role requests.
pub(super) async fn handle(
    State(app): State<Arc<App>>,
    request: extract::Request,
) -> Result<Response, Problem> {
    let context = RequestContext::read(&app, request, "application/json").await?;
    let mut audit_context = AuditContext::default();
    let result = perform_action(&app, &context, &mut audit_context).await;
    result.map_err(|refusal| context.refuse(&app, Event::SudoRefused, &audit_context, refusal))
}

/// `POST /v1/sudo/wait`: waits up to a few seconds for a pending role request to change, and
/// returns its current state. The caller authenticates with the ticket that it received when it
/// made the request. Only refusals are audited.
pub(super) async fn wait(
    State(app): State<Arc<App>>,
    request: extract::Request,
) -> Result<Json<SudoRequest>, Problem> {
    let context = RequestContext::read(&app, request, "application/json").await?;
    let requests = &app.sudo_requests;
    let cluster = &context.config.cluster;

    let deadline = Deadline::start();
    let wait_and_reread = async {
        let body = strict_json::parse_object(&context.body).unwrap_or_default();
        let ticket = body
            .get("ticket")
            .and_then(|ticket| cluster.decode_with_mac(MacDomain::SudoTicket, ticket.as_str()?));
        let (id, session): (String, String) = ticket.ok_or(Error::NotFound)?;
        let stored = deadline.read(requests.get(&id, cluster)).await?;
        // Compare the session too. The ID is only a short hash of the request, so an attacker could
        // craft a request with the same ID as another user's, and use its ticket to read that
        // user's request.
        if stored.request.terms().session != session {
            return Err(Error::NotFound.into());
        }

        let first_state = to_api_request(&app, cluster, &stored.request)?;
        let reread = async {
            if first_state.state == sudo::State::Waiting {
                requests.wait_for_change(&stored).await?;
            }
            to_api_request(&app, cluster, &requests.get(&id, cluster).await?.request)
        };
        // A slow API server is no reason to refuse: the plugin calls again while it waits.
        let latest_state = timeout_at(deadline.0, reread).await;
        latest_state.unwrap_or(Ok(first_state))
    };

    wait_and_reread.await.map(Json).map_err(|refusal| {
        context.refuse(&app, Event::SudoRefused, &AuditContext::default(), refusal)
    })
}

async fn perform_action(
    app: &Arc<App>,
    context: &RequestContext,
    audit_context: &mut AuditContext,
) -> Result<Response, Refusal> {
    let deadline = Deadline::start();
    let cluster = &context.config.cluster;
    let verification = context.verify_with_proof(
        app,
        audit_context,
        |cluster, raw_request, keys, now, audit_context| {
            cluster.verify_sudo(raw_request, keys, &app.revocations, now, audit_context)
        },
    );
    let (participant, action) = verification.await?;

    let handler = SudoHandler {
        app,
        context,
        participant,
    };
    let request = match action {
        Action::Ask(parameters) => {
            let request = handler.request_role(&parameters, audit_context);
            let request = deadline.write("request", request).await?;
            SudoRequest {
                ticket: cluster.encode_with_mac(
                    MacDomain::SudoTicket,
                    &(&request.id, &request.terms.session),
                ),
                ..request
            }
        }
        Action::Approve(id) => {
            deadline
                .write("approval", handler.approve(&id, audit_context))
                .await?
        }
        Action::Deny(id) => {
            deadline
                .write("denial", handler.deny(&id, audit_context))
                .await?
        }
        Action::List => return Ok(Json(deadline.read(handler.list()).await?).into_response()),
    };
    Ok(Json(request).into_response())
}

impl<'a> SudoHandler<'a> {
    async fn request_role(
        &self,
        parameters: &Wish,
        audit_context: &mut AuditContext,
    ) -> Result<SudoRequest, Refusal> {
        let requests = &self.app.sudo_requests;
        let cluster = &self.context.config.cluster;
        let now = (self.app.clock)();
        let step = self.participant.request_role(parameters, now)?;
        let (NextStep::Store(request) | NextStep::Confirm(request, _)) = &step;
        audit_context.add_sudo_request(&request.id(), request.terms());

        // Check for a duplicate and the daily limit even if the user has yet to confirm the request
        // by logging in again, so that they do not log in only to be refused.
        let previous_requests = requests.list(Some(request.requester()), cluster).await?;
        if let Some(duplicate) = previous_requests
            .iter()
            .find(|previous| previous.terms() == request.terms())
        {
            return self.to_api(duplicate);
        }

        if previous_requests
            .iter()
            .filter(|previous| previous.requested_at() > now - DAY)
            .count()
            >= MAX_DAILY_REQUESTS
        {
            return Err(Error::DailyLimit(MAX_DAILY_REQUESTS).into());
        }

        match step {
            NextStep::Confirm(request, login_parameters) => Ok(SudoRequest {
                login: login_parameters,
                ..self.to_api(&request)?
            }),
            NextStep::Store(request) => {
                let api_request = self.to_api(&request)?;
                self.audit(Event::SudoRequested, audit_context).await?;
                self.store(None, request, &api_request)
                    .await
                    .map(|_| api_request)
            }
        }
    }

    pub(super) async fn approve(
        &self,
        id: &str,
        audit_context: &mut AuditContext,
    ) -> Result<SudoRequest, Refusal> {
        self.update_request(id, Participant::approve, Event::SudoApproved, audit_context)
            .await
    }

    pub(super) async fn deny(
        &self,
        id: &str,
        audit_context: &mut AuditContext,
    ) -> Result<SudoRequest, Refusal> {
        self.update_request(id, Participant::deny, Event::SudoDenied, audit_context)
            .await
    }

    /// Applies `decide` to a stored request, retrying if another user changed it first.
    async fn update_request(
        &self,
        id: &str,
        decide: fn(&Participant<'a>, &RoleRequest, Timestamp) -> Result<NextStep, Refusal>,
        event: Event,
        audit_context: &mut AuditContext,
    ) -> Result<SudoRequest, Refusal> {
        let requests = &self.app.sudo_requests;
        let cluster = &self.context.config.cluster;
        for attempt in 0..MAX_WRITE_ATTEMPTS {
            let stored = requests.get(id, cluster).await?;
            audit_context.add_sudo_request(id, stored.request.terms());
            let updated = match decide(&self.participant, &stored.request, (self.app.clock)())? {
                NextStep::Confirm(request, login_parameters) => {
                    return Ok(SudoRequest {
                        login: login_parameters,
                        ..self.to_api(&request)?
                    });
                }
                NextStep::Store(updated) => updated,
            };
            let api_request = self.to_api(&updated)?;
            if attempt == 0 {
                self.audit(event, audit_context).await?;
            }
            if self.store(Some(stored), updated, &api_request).await? == WriteOutcome::Done {
                return Ok(api_request);
            }
        }
        Err(Refusal::Internal(format!(
            "failed to update sudo request {id}: it was modified concurrently on every attempt"
        )))
    }

    /// Creates a request or replaces `old`, and queues the notification. This runs in its own task,
    /// because a client could otherwise suppress the notification by disconnecting during the
    /// write.
    async fn store(
        &self,
        old: Option<StoredRequest>,
        new: RoleRequest,
        api_request: &SudoRequest,
    ) -> Result<WriteOutcome, Refusal> {
        let app = Arc::clone(self.app);
        let cluster = Arc::clone(&self.context.config.cluster);
        let api_request = api_request.clone();
        let task = tokio::spawn(async move {
            let requests = &app.sudo_requests;
            let outcome = match old {
                Some(old) => requests.replace(old, &new, &cluster).await?,
                None => requests
                    .create(&new, &cluster)
                    .await
                    .map(|()| WriteOutcome::Done)?,
            };
            // If the API server stores the change and its response is lost, the write fails above.
            // No message is then sent, and no alert reports a lost one.
            if outcome == WriteOutcome::Done {
                app.notifier
                    .role_request_stored(&api_request, (app.clock)());
            }
            Ok(outcome)
        });
        task.await.map_err(|error| {
            Refusal::Internal(format!("failed to store the sudo request: {error}"))
        })?
    }

    async fn list(&self) -> Result<Vec<SudoRequest>, Refusal> {
        let mut role_requests = self
            .app
            .sudo_requests
            .list(None, &self.context.config.cluster)
            .await?;
        role_requests.retain(|request| self.participant.can_view(request));
        role_requests.sort_by_key(|request| Reverse(request.requested_at()));
        role_requests
            .iter()
            .take(MAX_LISTED_REQUESTS)
            .map(|request| self.to_api(request))
            .collect()
    }

    /// Writes the audit record. The change must not be stored if this fails.
    async fn audit(&self, event: Event, audit_context: &AuditContext) -> Result<(), Refusal> {
        let record = self.context.new_record(self.app, event, audit_context);
        self.app
            .audit
            .record(&record)
            .await
            .map(drop)
            .map_err(|_| Refusal::Audit)
    }

    pub(super) fn to_api(&self, request: &RoleRequest) -> Result<SudoRequest, Refusal> {
        to_api_request(self.app, &self.context.config.cluster, request)
    }
}

fn to_api_request(
    app: &App,
    cluster: &Cluster,
    request: &RoleRequest,
) -> Result<SudoRequest, Refusal> {
    let now = (app.clock)();
    let api_request = app.revocations.query(now, |view| {
        request.to_api(&cluster.sudo_policy(), view, now)
    })?;
    Ok(SudoRequest {
        has_page: cluster.browser_auth.is_some(),
        ..api_request
    })
}
