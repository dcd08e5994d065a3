//! Logout, initiated by a user or by their identity provider.

use axum::Json;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use gatepass_core::audit_context::AuditContext;
use gatepass_core::cluster::Cluster;
use gatepass_core::encoding::request_body;
use gatepass_core::refusal::Refusal;
use serde_json::json;

use super::problem::Problem;
use super::request_context::RequestContext;
use crate::app::App;
use crate::telemetry::audit::Event;

/// `POST /v1/logout`: revokes the caller's session.
pub(super) async fn log_out(
    State(app): State<App>,
    request: Request,
) -> Result<StatusCode, Problem> {
    let context = RequestContext::read(&app, request, "application/json").await?;
    let mut audit_context = AuditContext::default();
    match revoke_session(&app, &context, &mut audit_context).await {
        Ok(()) => {
            app.audit.record_best_effort(&context.new_record(
                &app,
                Event::SessionEnded,
                &audit_context,
            ));
            Ok(StatusCode::NO_CONTENT)
        }
        Err(refusal) => Err(context.refuse(&app, Event::LogoutRefused, &audit_context, refusal)),
    }
}

async fn revoke_session(
    app: &App,
    context: &RequestContext,
    audit_context: &mut AuditContext,
) -> Result<(), Refusal> {
    let logout = context
        .verify_with_proof(app, audit_context, Cluster::log_out)
        .await?;
    app.store.log_out(&logout).await
}

/// `POST /v1/backchannel-logout`: an identity provider reports that a user has logged out (OpenID
/// Connect Back-Channel Logout 1.0, section 2.5 and following). The logout token's signature
/// authenticates the request.
pub(super) async fn log_out_subject(State(app): State<App>, request: Request) -> Response {
    let context =
        match RequestContext::read(&app, request, "application/x-www-form-urlencoded").await {
            Ok(context) => context,
            Err(problem) => {
                if app.may_log("unreadable logout request") {
                    tracing::warn!(code = %problem.code, "rejected a back-channel logout request");
                }
                return backchannel_error(&problem);
            }
        };
    let mut audit_context = AuditContext::default();
    match revoke_subject_sessions(&app, &context, &mut audit_context).await {
        Ok(()) => {
            app.audit.record_best_effort(&context.new_record(
                &app,
                Event::SubjectLoggedOut,
                &audit_context,
            ));
            StatusCode::OK.into_response()
        }
        Err(refusal) => backchannel_error(&context.refuse(
            &app,
            Event::BackchannelLogoutRefused,
            &audit_context,
            refusal,
        )),
    }
}

async fn revoke_subject_sessions(
    app: &App,
    context: &RequestContext,
    audit_context: &mut AuditContext,
) -> Result<(), Refusal> {
    let token = request_body::parse_logout_token(&context.body)?;
    let cluster = &context.config.cluster;
    let revocation = context
        .verify(app, audit_context, |keys, now, audit_context| {
            cluster.backchannel_logout(&token, keys, now, audit_context)
        })
        .await?;
    Ok(app.store.put(&revocation.name, &revocation.spec).await?)
}

/// Formats an error response as in section 2.8 of OpenID Connect Back-Channel Logout 1.0. A failure
/// in the issuer or a rate limit gets a 5xx status, so that the identity provider retries.
fn backchannel_error(problem: &Problem) -> Response {
    let (status, error) = match problem.code.status() {
        429 | 503 => (StatusCode::SERVICE_UNAVAILABLE, "temporarily_unavailable"),
        500.. => (StatusCode::INTERNAL_SERVER_ERROR, "server_error"),
        _ => (StatusCode::BAD_REQUEST, "invalid_request"),
    };
    let body = json!({"error": error, "error_description": problem.client_message()});
    (status, Json(body)).into_response()
}
