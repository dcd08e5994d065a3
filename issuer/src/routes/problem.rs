//! Error responses. A handler returns a [`Problem`], and [`finish_response`] turns it into a
//! problem document (RFC 9457).

use std::sync::Arc;

use aws_lc_rs::rand;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use data_encoding::HEXLOWER;
use gatepass_api::{Code, PROBLEM_MEDIA_TYPE, PROBLEM_TYPE_PREFIX};
use gatepass_core::encoding::escape::sanitize;
use gatepass_core::refusal::Refusal;
use gatepass_core::timestamp::Timestamp;

use super::page::Notice;
use crate::app::App;

/// The request ID used in the response, the log and the audit record. The issuer always generates
/// it, because a client that could choose the ID could reuse another request's ID.
#[derive(Clone, Debug)]
pub(super) struct RequestId(pub(super) String);

/// An error response that has not been serialized yet.
#[derive(Clone, Debug)]
pub(super) struct Problem {
    pub(super) code: Code,
    pub(super) detail: String,
    pub(super) login_after: Option<Timestamp>,
    /// What the client may learn about a 5xx error.
    public_cause: Option<String>,
}

impl Problem {
    pub(super) fn new(code: Code, detail: impl ToString) -> Self {
        Self {
            code,
            detail: detail.to_string(),
            login_after: None,
            public_cause: None,
        }
    }

    /// Returns the message for the client. For most 5xx errors, the message omits the details,
    /// which are in the issuer's log.
    pub(super) fn client_message(&self) -> String {
        // The user needs the cause of stale revocations, which the gateway reports too.
        let hides_detail = self.code.status() >= 500 && self.code != Code::RevocationViewStale;

        if let Some(cause) = &self.public_cause {
            cause.clone()
        } else if hides_detail {
            format!("{}; try again later", self.code.title())
        } else {
            self.detail.clone()
        }
    }

    /// The page for a user who has opened the address in a browser.
    fn into_notice(self) -> Notice {
        let (title, message) = match self.code {
            Code::NotFound | Code::MethodNotAllowed => (
                "Page not found",
                "there is no page at this address. Check that the link is complete".into(),
            ),
            _ => ("Request failed", self.client_message()),
        };
        Notice {
            title,
            message,
            links: Vec::new(),
            viewer: None,
        }
    }

    fn into_document(self, request_id: String, now: Timestamp) -> gatepass_api::Problem {
        gatepass_api::Problem {
            kind: format!("{PROBLEM_TYPE_PREFIX}{}", self.code),
            title: self.code.title().to_owned(),
            status: self.code.status(),
            detail: self.client_message(),
            code: self.code,
            request_id,
            server_time: now.to_rfc3339(),
            login_after: self.login_after.map(Timestamp::to_rfc3339),
        }
    }
}

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Self {
        Self {
            code: refusal.code(),
            detail: refusal.to_string(),
            login_after: refusal.login_after(),
            public_cause: match refusal {
                Refusal::Signer { service, .. } => Some(format!("{service} failed to sign")),
                Refusal::SudoStorage(_) => Some(refusal.to_string()),
                _ => None,
            },
        }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status =
            StatusCode::from_u16(self.code.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        (status, axum::Extension(self)).into_response()
    }
}

/// Whether a browser will show the response as a page.
pub(super) fn is_for_page(request: &Request) -> bool {
    let destination = request.headers().get("sec-fetch-dest");
    destination.is_some_and(|destination| destination == "document")
}

/// Assigns each request an ID, renders problem documents and notice pages, and sets the headers
/// common to all responses.
pub(super) async fn finish_response(
    State(app): State<Arc<App>>,
    mut request: Request,
    next: Next,
) -> Response {
    let mut bytes = [0; 16];
    let id = match rand::fill(&mut bytes) {
        Ok(()) => HEXLOWER.encode(&bytes),
        Err(_) => "unknown".into(),
    };
    request.extensions_mut().insert(RequestId(id.clone()));

    let method = request.method().clone();
    let path = request.uri().path().to_owned();
    let is_for_page = is_for_page(&request);
    let mut response = next.run(request).await;
    tracing::debug!(
        request_id = id, %method, path = %sanitize(&path, 128), status = response.status().as_u16(), "request completed"
    );

    if is_for_page && let Some(problem) = response.extensions_mut().remove::<Problem>() {
        response.extensions_mut().insert(problem.into_notice());
    }

    if let Some(notice) = response.extensions_mut().remove::<Notice>() {
        let is_refusal = !response.status().is_success();
        // The page shows the request ID, so log it for the operator to find. The log line is
        // rate-limited, because unauthenticated clients can trigger it.
        if is_refusal && app.may_log("refusal page") {
            let path = sanitize(&path, 128);
            let detail = sanitize(&notice.message, 500);
            tracing::info!(request_id = id, %path, %detail, "served an error page");
        }
        let (page, body) = notice.page(is_refusal.then_some(&id)).into_parts();
        response.headers_mut().remove(header::CONTENT_LENGTH);
        response.headers_mut().extend(page.headers);
        *response.body_mut() = body;
    }

    if let Some(problem) = response.extensions_mut().remove::<Problem>() {
        let document = problem.into_document(id, (app.clock)());
        *response.body_mut() = Body::from(serde_json::to_vec(&document).unwrap_or_default());
        let headers = response.headers_mut();
        headers.remove(header::CONTENT_LENGTH);
        headers.insert(
            header::CONTENT_TYPE,
            HeaderValue::from_static(PROBLEM_MEDIA_TYPE),
        );
    }

    let headers = response.headers_mut();
    headers
        .entry(header::CACHE_CONTROL)
        .or_insert(HeaderValue::from_static("no-store"));
    if app.config.load().cluster.browser_auth.is_some() {
        headers.insert(
            header::STRICT_TRANSPORT_SECURITY,
            HeaderValue::from_static("max-age=31536000"),
        );
    }
    headers.insert(
        header::X_CONTENT_TYPE_OPTIONS,
        HeaderValue::from_static("nosniff"),
    );
    response
}
