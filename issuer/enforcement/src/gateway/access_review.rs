//! The requests with which the gateway asks the API server about permissions.

use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use gatepass_core::flows::credential::GatewayCredential;
use gatepass_transport::api_server::{ApiServer, effective_minor};
use http_body_util::BodyExt as _;
use serde_json::{Value, json};

use super::rejection::Rejection;
use super::{headers, was_upload_interrupted};

pub(super) const SELF_ACCESS_REVIEWS: &str =
    "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
pub(super) const ACCESS_REVIEWS: &str = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
pub(super) const SELF_RULES_REVIEWS: &str = "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews";

/// Whether the API server itself honors the verbs of constrained impersonation. An access review
/// cannot tell, because a role with the verb `*` matches them in every version.
///
/// The issuer must just have impersonated `username`. The result is not cached, because a cluster
/// can be upgraded or rolled back while the issuer runs.
pub(super) async fn honors_constrained_verbs(
    api_server: &ApiServer,
    username: &str,
) -> Result<bool, Rejection> {
    let request = Request::get("/version").body(Body::empty());
    let (version_status, version) =
        fetch_json(api_server, request.expect("the request is valid")).await?;
    match effective_minor(&serde_json::from_value(version).unwrap_or_default()) {
        Some(..35) => return Ok(false),
        Some(36..) => return Ok(true),
        // 1.35 has the verbs behind an alpha feature gate, and some clusters restrict `/version`.
        Some(35) | None => {}
    }

    // If the issuer lacks the verb `impersonate`, then the API server must have honored the
    // issuer's own constrained verbs.
    let attributes = json!({"verb": "impersonate", "resource": "users", "name": username});
    let spec = json!({"resourceAttributes": attributes});
    let issuer = api_server.without_impersonation();
    let (_, review) = create_review(&issuer, SELF_ACCESS_REVIEWS, &HeaderMap::new(), &spec).await?;
    if review["status"]["allowed"] == false && review["status"]["evaluationError"].is_null() {
        return Ok(true);
    }

    fail_if_throttled(version_status)?;
    Ok(false)
}

/// Creates an access review, using the impersonation headers in `identity`.
pub(super) async fn create_review(
    api_server: &ApiServer,
    path: &str,
    identity: &HeaderMap,
    spec: &Value,
) -> Result<(StatusCode, Value), Rejection> {
    let kind = match path {
        ACCESS_REVIEWS => "SubjectAccessReview",
        _ => "SelfSubjectAccessReview",
    };
    let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": kind, "spec": spec});

    let mut headers = identity.clone();
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("application/json"),
    );
    let (status, review) =
        send_review(api_server, path, headers, Body::from(review.to_string())).await?;
    fail_if_throttled(status)?;
    Ok((status, review))
}

/// A 429 for one of the gateway's own requests says nothing about the user's permissions.
fn fail_if_throttled(status: StatusCode) -> Result<(), Rejection> {
    if status == StatusCode::TOO_MANY_REQUESTS {
        return Err(Rejection::unavailable(
            "the API server is too busy to check permissions",
        ));
    }
    Ok(())
}

/// Forwards a client's access review, impersonating the client's user. kubectl sends protobuf,
/// which the gateway does not need to decode, because the API server's JSON response repeats the
/// review's `spec`.
pub(super) async fn forward_review(
    api_server: &ApiServer,
    credential: &GatewayCredential,
    request: Request,
) -> Result<(StatusCode, Value), Rejection> {
    let mut headers = headers::for_user(credential)?;
    let (head, body) = request.into_parts();
    if let Some(media_type) = head.headers.get(header::CONTENT_TYPE) {
        headers.insert(header::CONTENT_TYPE, media_type.clone());
    }

    send_review(api_server, head.uri.path(), headers, body).await
}

/// Sends an access review and parses the JSON response.
async fn send_review(
    api_server: &ApiServer,
    path: &str,
    headers: HeaderMap,
    review: Body,
) -> Result<(StatusCode, Value), Rejection> {
    let mut request = Request::post(path)
        .body(review)
        .expect("the review path is a valid URI");
    *request.headers_mut() = headers;
    fetch_json(api_server, request).await
}

/// Returns a null value for a response that is not JSON.
async fn fetch_json(
    api_server: &ApiServer,
    mut request: Request,
) -> Result<(StatusCode, Value), Rejection> {
    request
        .headers_mut()
        .insert(header::ACCEPT, HeaderValue::from_static("application/json"));

    let response = match api_server.send(request).await {
        Ok(response) => response,
        Err(error) if was_upload_interrupted(&*error) => return Err(Rejection::incomplete_body()),
        Err(_) => return Err(Rejection::unreachable()),
    };
    let status = response.status();
    if status == StatusCode::UNAUTHORIZED || status.is_server_error() {
        return Err(Rejection::unreachable());
    }

    let response = response.into_body().collect().await;
    let response = response.map_err(|_| Rejection::unreachable())?.to_bytes();
    Ok((
        status,
        serde_json::from_slice(&response).unwrap_or_default(),
    ))
}
