//! The authorization webhook, which denies revoked users, and the client certificate check for the
//! webhook listener.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use gatepass_api::{Code, limit};
use gatepass_core::encoding::escape::sanitize;
use gatepass_core::policy::authorize::{
    Decision, DenyReason, ReviewResponse, SubjectAccessReview, decide_with_cache,
};
use gatepass_transport::server::ClientName;
use tokio::sync::Semaphore;

use super::body;
use super::problem::{Problem, RequestId};
use crate::app::App;
use crate::kubernetes::webhook_probe::is_probe;

/// Maximum size of a SubjectAccessReview, in bytes. A user can exceed it with long selectors in a
/// URL. The webhook denies an oversized review instead of returning an error, because with
/// `failurePolicy: NoOpinion` an error would let a revoked user through.
const MAX_REVIEW: usize = 1024 * 1024;
/// Every review tries to take a permit, and only one that gets it may be as long as `MAX_REVIEW`.
/// Hundreds of such reviews at once would exhaust memory, and a crashed issuer cannot deny revoked
/// users.
static LONG_REVIEWS: Semaphore = Semaphore::const_new(32);
/// Maximum size of a review while `LONG_REVIEWS` has no free permit. It is large enough for a user
/// with the maximum number of groups.
const MAX_SHORT_REVIEW: usize = 2 * limit::NAMES;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum logged length of a name, in bytes.
const MAX_LOGGED_LEN: usize = 1024;

/// Rejects a client unless its certificate has one of the configured common names. Verifying the
/// certificate is not enough, because its CA may also sign certificates for other clients. Also
/// logs this listener's error responses, with a rate limit.
pub(super) async fn require_allowed_client(
    State(app): State<Arc<App>>,
    request: Request,
    next: Next,
) -> Response {
    let id = request.extensions().get::<RequestId>().cloned();
    let client_name = request.extensions().get::<ClientName>().cloned();
    let active = app.config.load_full();
    let is_allowed = |client_name: &ClientName| {
        active
            .webhook_clients
            .iter()
            .any(|allowed_name| **allowed_name == *client_name.0)
    };

    let response = if client_name.as_ref().is_some_and(is_allowed) {
        next.run(request).await
    } else {
        let detail = "the client certificate's common name is not listed in webhooks.clients.names";
        Problem::new(Code::NotPermitted, detail).into_response()
    };

    if let Some(Problem { code, detail, .. }) = response.extensions().get()
        && app.may_log("API servers")
    {
        let client = client_name.map_or(String::new(), |client_name| {
            sanitize(&client_name.0, MAX_LOGGED_LEN).into_owned()
        });
        tracing::error!(request_id = id.map(|id| id.0), client, %code, detail, "rejected a webhook request");
    }
    response
}

/// `POST /v1/authorize`: the API server's authorization webhook. It either denies or has no
/// opinion.
pub(super) async fn authorize(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Json<ReviewResponse>, Problem> {
    let outcome = decide_review(&app, request).await;
    let decision = outcome.inspect_err(|_| app.metrics.webhook_decision(None))?;
    Ok(Json(ReviewResponse::from(&decision)))
}

/// Makes the decision, and counts and logs it unless the review is a probe.
async fn decide_review(app: &App, request: Request) -> Result<Decision, Problem> {
    let (parts, body) = request.into_parts();
    let permit = LONG_REVIEWS.try_acquire();
    let limits = body::BodyLimits {
        media_type: "application/json",
        max_len: if permit.is_ok() {
            MAX_REVIEW
        } else {
            MAX_SHORT_REVIEW
        },
        timeout: BODY_TIMEOUT,
    };
    let bytes = match body::read(&parts.headers, body, limits).await {
        Err(body::Error::TooLarge(_)) => {
            let decision = Decision::Deny(DenyReason::TooLong);
            app.metrics.webhook_decision(Some(&decision));
            return Ok(decision);
        }
        bytes => bytes?,
    };
    let review = SubjectAccessReview::parse(&bytes)
        .map_err(|error| Problem::new(Code::MalformedRequest, error))?;
    let user_info = review.user_info();
    let cluster = app.config.load_full().cluster.clone();
    let now = (app.clock)();
    app.statuses.mark_webhook_called();
    let decision = decide_with_cache(
        &user_info,
        &cluster.id,
        &cluster.hmac_keys,
        cluster.providers(),
        &app.revocations,
        now,
    );
    // On an error, the API server applies its `failurePolicy`.
    let decision = decision.map_err(|stale| Problem::new(Code::RevocationViewStale, stale))?;
    if is_probe(&user_info) {
        return Ok(decision);
    }

    app.metrics.webhook_decision(Some(&decision));
    if let Decision::Deny(why) = &decision
        && app.may_log("revoked")
    {
        let revoked = match why {
            // Log the revocation's target type, such as user or group, to help an operator find the
            // revocation.
            DenyReason::Revoked { target, .. } => Some(target),
            DenyReason::Forged
            | DenyReason::Expired(_)
            | DenyReason::TooLong
            | DenyReason::RevocationsUnknown => None,
        };
        let credential_id = user_info
            .credential_ids
            .first()
            .map_or("".into(), |id| sanitize(id, 128));
        tracing::info!(
            request_id = parts.extensions.get::<RequestId>().map(|id| &id.0), user = %sanitize(user_info.user, MAX_LOGGED_LEN),
            %credential_id, revoked, %why, "the authorization webhook denied a request"
        );
    }
    Ok(decision)
}
