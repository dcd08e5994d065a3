//! `POST /v1/break-glass/evidence`: records why a break-glass certificate was signed, and by whom.
//! Access never depends on this request.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use gatepass_api::Code;
use gatepass_api::gateway::MESSAGE_PREFIX;
use gatepass_core::audit_context::AuditContext;
use gatepass_core::flows::credential::EvidenceError;
use gatepass_core::timestamp::Timestamp;
use gatepass_enforcement::audit::{BreakGlassGrant, Event, GatewayDetails, Record};
use gatepass_enforcement::gateway::CredentialSource;
use gatepass_transport::server::Connection;
use gatepass_transport::sync::lock;

use super::problem::Problem;
use super::request_context::RequestContext;
use crate::app::App;

/// The credential IDs for which this replica has written a record, with their expiry. Only a quorum
/// can add an entry.
#[derive(Clone, Default)]
pub(super) struct Recorded(Arc<Mutex<HashMap<String, Timestamp>>>);

impl Recorded {
    fn unexpired(&self, now: Timestamp) -> MutexGuard<'_, HashMap<String, Timestamp>> {
        let mut recorded = lock(&self.0);
        recorded.retain(|_, not_after| *not_after > now);
        recorded
    }
}

/// Revocations are not checked, so that the record is also written while the API server is down.
pub(super) async fn record_evidence(
    State(app): State<Arc<App>>,
    Extension(recorded): Extension<Recorded>,
    Extension(connection): Extension<Connection>,
    request: Request,
) -> Result<StatusCode, Problem> {
    let context = RequestContext::read(&app, request, "application/json").await?;
    let cluster = &context.config.cluster;
    let now = (app.clock)();

    let credential = CredentialSource::TokenOrCertificate
        .credential(&context.head.headers, &connection, cluster, now)
        .map_err(|rejection| {
            Problem::new(
                Code::NotPermitted,
                rejection.message.trim_start_matches(MESSAGE_PREFIX),
            )
        })?;

    let id = credential.credential_id();
    let evidence = cluster.verify_evidence(&credential, &context.body).map_err(|error| {
        if error == EvidenceError::NotBreakGlass {
            return Problem::new(Code::NotPermitted, error);
        }
        if app.may_log("break-glass evidence") {
            tracing::warn!(credential_id = id, %error, "rejected the evidence for a break-glass certificate");
        }
        Problem::new(Code::MalformedRequest, error)
    })?;

    if recorded
        .unexpired(now)
        .insert(id.to_owned(), evidence.not_after)
        .is_some()
    {
        return Ok(StatusCode::NO_CONTENT);
    }

    let grant = BreakGlassGrant {
        username: &credential.identity().username,
        credential_id: id,
        reason: evidence.reason.as_str(),
        holders: &evidence.holders,
        issuers: &evidence.issuers,
        not_after: evidence.not_after.to_rfc3339(),
    };
    let audit_context = AuditContext::default();
    let record = Record {
        gateway_request: Some(GatewayDetails::Granted { grant }),
        ..context.new_record(&app, Event::BreakGlassGranted, &audit_context)
    };

    if let Err(error) = app.audit.record(&record).await {
        recorded.unexpired(now).remove(id);
        return Err(Problem::new(Code::AuditUnavailable, error));
    }
    Ok(StatusCode::NO_CONTENT)
}
