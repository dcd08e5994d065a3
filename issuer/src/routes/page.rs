use aws_lc_rs::digest::{SHA256, digest};
use axum::extract::State;
use axum::response::{Html, IntoResponse as _, Response};
use data_encoding::BASE64;
use gatepass_api::gateway::MESSAGE_PREFIX;
use gatepass_api::page::{STYLE, html, policy, text};

use crate::app::App;
use crate::config::kubeconfig::setup_line;

/// `GET /`: the landing page, which explains how to connect to the cluster.
pub(super) async fn landing_page(State(app): State<App>) -> Response {
    let active = app.config.load();
    let cluster = &active.cluster;
    let dashboard_link = active.web.headlamp.as_ref().map_or(
        "",
        |_| r#"<a class="button" href="/ui/">Open the dashboard</a>"#,
    );
    let web_links = cluster.browser_auth.as_ref().map_or(String::new(), |_| {
        format!(
            r#"<p class="actions">{dashboard_link}<a class="button plain" href="/v1/people">Active users</a></p>"#
        )
    });

    let name = text(&cluster.name);
    let download_hint = match &cluster.download_url {
        Some(url) => format!("<a href=\"{}\">Download it</a>", text(url)),
        None => "Get it from your platform team".into(),
    };

    // Never show a private CA's hash here. A user who bypasses the browser's certificate warning
    // may be reading an attacker's page, so users must not learn to copy the hash from this page.
    let setup_instructions = match &cluster.issuer_ca {
        Some(_) => "<p>Run the full command that your platform team sent you. It begins with \
             <code>kubectl gatepass setup</code> and ends with <code>--ca-hash \
             sha256:…</code></p><p class=\"soft\">The command is deliberately not shown here, \
             because an attacker who intercepts your connection could replace it.</p>"
            .into(),
        None => format!(
            "<pre>{}</pre><p class=\"soft\">Click the command to select it. The command asks for \
             confirmation before it changes anything.</p>",
            text(&setup_line(&cluster.url, None))
        ),
    };

    let body = format!(
        include_str!("page.html"),
        name = name,
        web = web_links,
        download = download_hint,
        setup = setup_instructions,
        context = text(&context_name(&cluster.name)),
    );
    html_page(&format!("Cluster {name}"), &body)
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
    /// The heading, as HTML.
    pub(super) title: String,
    /// The message, as plain text.
    pub(super) message: String,
    /// Links to the next steps, as HTML.
    pub(super) links: String,
}

impl Notice {
    /// Renders the page. Error pages include the `request_id`.
    pub(super) fn page(&self, request_id: Option<&str>) -> Response {
        let Self {
            title,
            message,
            links,
        } = self;

        let mut message = text(
            message
                .trim_start_matches(MESSAGE_PREFIX)
                .trim_end_matches('.'),
        );
        if let Some(first) = message.get_mut(..1) {
            first.make_ascii_uppercase();
        }

        let help = request_id.map_or(String::new(), |id| {
            format!(r#"<p class="soft">If you need help, send this request ID to your platform team: <code>{id}</code></p>"#)
        });
        let body = format!(
            r#"<h1>{title}</h1><p>{message}.</p><p class="actions">{links}<a class="button plain" href="/">Start page</a></p>{help}"#
        );
        html_page(title, &body)
    }
}

/// Renders a page with the common layout and security headers. `title` and `body` are HTML.
pub(super) fn html_page(title: &str, body: &str) -> Response {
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
    (headers, Html(html(title, body))).into_response()
}
