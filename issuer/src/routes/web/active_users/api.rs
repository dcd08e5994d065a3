//! Sends the page's requests through the gateway as the requesting user, so that the API server's
//! RBAC decides what they may see and do.

use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, UPGRADE};
use axum::http::{HeaderValue, Method, StatusCode, Uri};
use axum::response::Response;
use gatepass_api::revocation::stored::StoredRevocation;
use gatepass_api::revocation::{GROUP, PLURAL, Revocation};
use gatepass_enforcement::gateway::CredentialSource;
use gatepass_transport::upload::Upload;
use serde_json::{Value, json};

use crate::routes::web::browser_request::BrowserRequest;

const REVOCATIONS_URI: &str = "/apis/gatepass.dev/v1alpha1/revocations?limit=1";
const REVIEWS_URI: &str = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";

/// An error response of the gateway or the API server.
pub(super) struct ApiFailure {
    pub(super) status: StatusCode,
    pub(super) detail: String,
}

/// Lists revocations, only to check that the user has permission to.
pub(super) async fn list_revocations(
    browser: &BrowserRequest,
    source: CredentialSource,
) -> Response {
    send(browser, source, REVOCATIONS_URI, None).await
}

pub(super) async fn create_revocation(
    browser: &BrowserRequest,
    revocation: &Revocation,
) -> Result<(), ApiFailure> {
    let object = Some(json!(revocation));
    let response = send(browser, CredentialSource::Cookie, REVOCATIONS_URI, object).await;

    let created = StoredRevocation::from_object(&read_object(response).await?);
    if !created.has_effect_of(&revocation.spec) {
        return Err(ApiFailure {
            status: StatusCode::BAD_GATEWAY,
            detail: "the response is incomplete".into(),
        });
    }
    Ok(())
}

/// Whether the user may create revocations. If the API server does not say, the user may try.
pub(super) async fn may_revoke(browser: &BrowserRequest) -> bool {
    let review = json!({
        "apiVersion": "authorization.k8s.io/v1",
        "kind": "SelfSubjectAccessReview",
        "spec": {"resourceAttributes": {"verb": "create", "group": GROUP, "resource": PLURAL}},
    });
    let response = send(browser, CredentialSource::Cookie, REVIEWS_URI, Some(review)).await;

    let review = read_object(response).await.unwrap_or_default();
    review["status"]["allowed"] != false
}

/// Returns the object in a successful response. It is null if the object is large.
pub(super) async fn read_object(response: Response) -> Result<Value, ApiFailure> {
    let status = response.status();
    let body = to_bytes(response.into_body(), 64 * 1024).await;
    let object: Value = serde_json::from_slice(&body.unwrap_or_default()).unwrap_or_default();
    if status.is_success() {
        return Ok(object);
    }

    let detail = object["message"].as_str().unwrap_or(status.as_str()).into();
    Err(ApiFailure { status, detail })
}

/// Creates `new_object`, or else reads.
async fn send(
    browser: &BrowserRequest,
    source: CredentialSource,
    uri: &'static str,
    new_object: Option<Value>,
) -> Response {
    let mut head = browser.context.head.clone();
    head.uri = Uri::from_static(uri);
    head.method = match new_object {
        Some(_) => Method::POST,
        None => Method::GET,
    };
    for name in [ACCEPT, ACCEPT_ENCODING, CONTENT_LENGTH, UPGRADE] {
        head.headers.remove(name);
    }
    head.headers
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    head.extensions.remove::<Upload>();

    let body = new_object.map_or(Body::empty(), |json| json.to_string().into());
    let request = Request::from_parts(head, body);
    let response = Arc::clone(&browser.gateway).forward(request, source).await;
    response.unwrap_or_else(|refusal| refusal.into_response(false))
}
