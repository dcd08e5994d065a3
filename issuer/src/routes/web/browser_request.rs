//! The extractor for browser requests, and their error pages.

use std::fmt::Display;
use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::extract::{FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use gatepass_core::cluster::{BrowserAuth, Cluster};
use gatepass_core::flows::credential::{CredentialError, GatewayCredential};
use gatepass_core::timestamp::Timestamp;
use gatepass_enforcement::gateway::{CredentialSource, Gateway, Rejection};
use url::form_urlencoded;

use crate::app::App;
use crate::routes::page::{Link, Notice, Viewer};
use crate::routes::problem::Problem;
use crate::routes::request_context::RequestContext;

pub(super) struct BrowserRequest {
    pub(super) app: Arc<App>,
    pub(super) gateway: Arc<Gateway>,
    pub(super) context: RequestContext,
}

/// A response that replaces the requested one, such as an error page or a login redirect.
pub(super) struct EarlyResponse(pub(super) Box<Response>);

impl FromRequestParts<Arc<App>> for BrowserRequest {
    type Rejection = StatusCode;

    async fn from_request_parts(head: &mut Parts, app: &Arc<App>) -> Result<Self, StatusCode> {
        let gateway = head
            .extensions
            .get()
            .cloned()
            .ok_or(StatusCode::NOT_FOUND)?;
        Ok(Self {
            app: Arc::clone(app),
            gateway,
            context: RequestContext::without_body(app, head.clone()),
        })
    }
}

impl BrowserRequest {
    pub(super) fn cluster(&self) -> &Cluster {
        &self.context.config.cluster
    }

    pub(super) fn now(&self) -> Timestamp {
        (self.app.clock)()
    }

    pub(super) fn browser_auth(&self) -> Result<&BrowserAuth, EarlyResponse> {
        self.cluster()
            .browser_auth
            .as_ref()
            .ok_or_else(EarlyResponse::disabled)
    }

    /// Returns a header's value, or an empty string if it is missing.
    pub(super) fn header(&self, name: &str) -> &str {
        let value = self.context.head.headers.get(name);
        value
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default()
    }

    /// Returns a form field, or an empty string. A POST's fields come only from its body, because a
    /// form is posted to the page's own URL, whose query a link may have chosen.
    pub(super) fn field(&self, name: &str) -> String {
        let head = &self.context.head;
        let form = match head.method {
            Method::POST => &self.context.body[..],
            _ => head.uri.query().unwrap_or_default().as_bytes(),
        };

        form_urlencoded::parse(form)
            .find(|(key, _)| key == name)
            .map(|(_, value)| value.into_owned())
            .unwrap_or_default()
    }

    /// Reads a form, and rejects it if another origin submitted it. `SameSite` cookies are not
    /// enough, because browsers also send them with a form from another subdomain of the same site.
    pub(super) async fn read_form(&mut self, body: Body) -> Result<(), EarlyResponse> {
        if self.header("sec-fetch-site") != "same-origin" {
            return Err(EarlyResponse::new(
                StatusCode::FORBIDDEN,
                "No changes were made",
                "this form was submitted from another site",
            ));
        }
        let request = Request::from_parts(self.context.head.clone(), body);
        self.context =
            RequestContext::read(&self.app, request, "application/x-www-form-urlencoded").await?;
        Ok(())
    }

    /// Authenticates and authorizes the request as the gateway does.
    pub(super) fn authenticate(
        &self,
        source: CredentialSource,
    ) -> Result<Arc<GatewayCredential>, Rejection> {
        self.gateway.authenticate(&self.context.head, source)
    }

    /// Returns the credential in the cookie, even if it has expired or was revoked. The session's
    /// shells may still be running, so a logout must still be able to identify the session.
    ///
    /// Returns `None` once the session has reached `session.maxAge` or the credential's signing key
    /// is retired. Later cookies have the same session ID, so without this limit an attacker could
    /// use a copy of an old cookie to log the user out at any time.
    pub(super) fn last_credential(&self) -> Option<Arc<GatewayCredential>> {
        let RequestContext { head, config, .. } = &self.context;
        let now = self.now();
        let max_age = config.cluster.lifetimes.session;
        let credential = CredentialSource::Cookie
            .credential(&head.headers, head.extensions.get()?, &config.cluster, now)
            .ok()?;
        let is_recent = credential.login()?.login_time.abs_diff(now) < max_age;
        (is_recent && credential.check_expiry(now) != Err(CredentialError::RetiredSigner))
            .then_some(credential)
    }
}

impl EarlyResponse {
    /// Creates a page that shows a short message.
    pub(super) fn new(status: StatusCode, title: &'static str, message: impl Display) -> Self {
        Self::with_links(status, title, message, [])
    }

    /// Like `new`, with links to the next steps.
    pub(super) fn with_links(
        status: StatusCode,
        title: &'static str,
        message: impl Display,
        links: impl IntoIterator<Item = Link>,
    ) -> Self {
        let notice = Notice {
            title,
            message: message.to_string(),
            links: links.into_iter().collect(),
            viewer: None,
        };
        Self(Box::new((status, Extension(notice)).into_response()))
    }

    /// Adds the name in the browser's cookie and a *Log out* button, which returns to `path`.
    pub(super) fn with_viewer(self, browser: &BrowserRequest, path: &str) -> Self {
        let credential = browser.last_credential();
        let username = credential.map(|it| it.identity().username.clone());
        self.with_username(username, browser, path)
    }

    /// Like `with_viewer`, for a user who has no cookie yet.
    pub(super) fn with_username(
        mut self,
        username: Option<String>,
        browser: &BrowserRequest,
        path: &str,
    ) -> Self {
        if let Some(notice) = self.0.extensions_mut().get_mut::<Notice>() {
            notice.viewer = username.map(|username| Viewer {
                cluster: browser.cluster().name.clone(),
                username,
                path: path.into(),
            });
        }
        self
    }

    pub(super) fn is_outage(&self) -> bool {
        self.0.status().is_server_error()
    }

    pub(super) fn disabled() -> Self {
        Self::new(
            StatusCode::NOT_FOUND,
            "Page not available",
            "your platform team has not enabled this page",
        )
    }
}

impl From<Problem> for EarlyResponse {
    fn from(problem: Problem) -> Self {
        let message = problem.client_message();
        Self::new(problem.into_response().status(), "Request failed", message)
    }
}

impl IntoResponse for EarlyResponse {
    fn into_response(self) -> Response {
        *self.0
    }
}
