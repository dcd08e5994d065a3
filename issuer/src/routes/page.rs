//! The landing page, pages with a short message, and what all pages share. The templates are in
//! `issuer/templates`.

use std::sync::Arc;

use askama::Template;
use aws_lc_rs::digest::{SHA256, digest};
use axum::extract::State;
use axum::response::{Html, IntoResponse as _, Response};
use data_encoding::BASE64;
use gatepass_api::gateway::MESSAGE_PREFIX;
use gatepass_api::page::{STYLE, html, policy, text};

use crate::app::App;
use crate::config::kubeconfig::setup_line;

#[derive(Template)]
#[template(path = "landing.html")]
struct LandingPage<'a> {
    name: &'a str,
    has_web_pages: bool,
    has_dashboard: bool,
    download_url: Option<&'a str>,
    setup_command: Option<String>,
    context: String,
}

/// `GET /`: the landing page, which explains how to connect to the cluster.
pub(super) async fn landing_page(State(app): State<Arc<App>>) -> Response {
    let active = app.config.load();
    let cluster = &active.cluster;

    // Never show a private CA's hash here. A user who bypasses the browser's certificate warning
    // may be reading an attacker's page, so users must not learn to copy the hash from this page.
    let is_publicly_trusted = cluster.issuer_ca.is_none();
    let page = LandingPage {
        name: &cluster.name,
        has_web_pages: cluster.browser_auth.is_some(),
        has_dashboard: active.web.headlamp.is_some(),
        download_url: cluster.download_url.as_deref(),
        setup_command: is_publicly_trusted.then(|| setup_line(&cluster.url, None)),
        context: context_name(&cluster.name),
    };
    html_page(&format!("Cluster {}", cluster.name), &page)
}

/// Returns the default name that `kubectl gatepass setup` gives the cluster's context. `setup`
/// picks another if this one is taken.
fn context_name(cluster_name: &str) -> String {
    cluster_name.replace(|c: char| !c.is_alphanumeric() && !"-_.".contains(c), "-")
}

/// A page that shows a short message. Handlers put it into the response's extensions, and
/// [`super::problem::finish_response`] renders it.
#[derive(Clone)]
pub(super) struct Notice {
    pub(super) title: &'static str,
    pub(super) message: String,
    /// The next steps. The first is highlighted.
    pub(super) links: Vec<Link>,
    pub(super) viewer: Option<Viewer>,
}

/// The account that was refused. Its user may have meant to use another one.
#[derive(Clone)]
pub(super) struct Viewer {
    pub(super) cluster: String,
    pub(super) username: String,
    /// The page to return to after a logout.
    pub(super) path: String,
}

#[derive(Clone)]
pub(super) struct Link {
    pub(super) label: &'static str,
    pub(super) url: String,
}

#[derive(Template)]
#[template(path = "notice.html")]
struct NoticePage<'a> {
    notice: &'a Notice,
    request_id: Option<&'a str>,
}

impl Notice {
    /// Renders the page. Error pages include the `request_id`.
    pub(super) fn page(&self, request_id: Option<&str>) -> Response {
        let page = NoticePage {
            notice: self,
            request_id,
        };
        html_page(self.title, &page)
    }

    fn sentence(&self) -> String {
        sentence(&self.message)
    }
}

/// Turns an error message into a sentence.
pub(super) fn sentence(message: &str) -> String {
    let message = message.trim_start_matches(MESSAGE_PREFIX);
    let mut sentence = format!("{}.", message.trim_end_matches('.'));
    if let Some(first) = sentence.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    sentence
}

/// Renders a page with the common layout and security headers.
pub(super) fn html_page(title: &str, body: &impl Template) -> Response {
    let style_hash = BASE64.encode(digest(&SHA256, STYLE.as_bytes()).as_ref());
    let headers = [
        // Allow forms to target any HTTPS URL, because browsers also apply `form-action` to the
        // redirects of a login, and the identity provider may redirect to any host.
        ("content-security-policy", policy(&style_hash, "https:")),
        ("referrer-policy", "no-referrer".into()),
        // Prevents a script in the dashboard (Headlamp), which has the same origin, from opening
        // this page in a window and reading it.
        ("cross-origin-opener-policy", "same-origin".into()),
    ];
    (headers, Html(html(&text(title), &body.to_string()))).into_response()
}
