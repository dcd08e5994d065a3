//! Enforces the limits of delegated credentials (`lend`), and reflects them in
//! `kubectl auth can-i`.

use axum::Json;
use axum::extract::Request;
use axum::http::header::UPGRADE;
use axum::response::{IntoResponse as _, Response};
use gatepass_api::Delegation;
use gatepass_core::flows::credential::GatewayCredential;
use gatepass_core::policy::delegation;
use gatepass_core::policy::request_info::RequestInfo;
use gatepass_transport::api_server::ApiServer;
use serde_json::json;

use super::access_review::{SELF_ACCESS_REVIEWS, SELF_RULES_REVIEWS, forward_review};
use super::headers::has_impersonation;
use super::rejection::Rejection;

/// Rejects requests that the delegation does not allow.
pub(super) fn authorize(delegation: &Delegation, request: &Request) -> Result<(), Rejection> {
    // The allowlist reads the path as it was sent, to refuse ambiguous spellings. A GET can also
    // open a shell, by upgrading to WebSocket or SPDY.
    let is_listed = delegation::allows(delegation, request.method().as_str(), request.uri().path());
    let is_upgrade = request.headers().contains_key(UPGRADE);
    if is_listed && !is_upgrade && !has_impersonation(request.headers()) {
        return Ok(());
    }

    Err(Rejection::outside_delegation(format!(
        "this access was lent to {}: it cannot read Secrets, open shells or make changes",
        delegation::describe_for_denial(delegation)
    )))
}

/// Whether the client is querying its own permissions. The response must reflect the delegation's
/// limits, or the client would attempt requests that the gateway then denies.
pub(super) fn is_access_review(info: &RequestInfo<'_>) -> bool {
    info.method == "POST" && [SELF_ACCESS_REVIEWS, SELF_RULES_REVIEWS].contains(&info.path)
}

/// Forwards an access review, and overrides the result where the delegation is more restrictive.
pub(super) async fn review_access(
    delegation: &Delegation,
    api_server: &ApiServer,
    credential: &GatewayCredential,
    request: Request,
) -> Result<Response, Rejection> {
    let is_rules_review = request.uri().path() == SELF_RULES_REVIEWS;
    let (status, mut review) = forward_review(api_server, credential, request).await?;

    let reason = format!(
        "this access was lent to {}",
        delegation::describe_for_denial(delegation)
    );
    if status.is_success() && is_rules_review {
        review["status"]["incomplete"] = true.into();
        review["status"]["evaluationError"] =
            format!("{reason}, so some of the listed permissions do not apply").into();
    } else if status.is_success() && !delegation::allows_review(delegation, &review["spec"]) {
        review["status"] = json!({"allowed": false, "reason": reason});
    }

    Ok((status, Json(review)).into_response())
}
