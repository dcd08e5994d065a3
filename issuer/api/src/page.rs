//! The template and style of the issuer's web pages, and of the page that the plugin shows after a
//! login.

/// The stylesheet of all pages.
pub const STYLE: &str = include_str!("page.css");

/// Renders a page. `title` and `body` are HTML, so escape untrusted input with [`text`] first.
pub fn html(title: &str, body: &str) -> String {
    format!(
        include_str!("page.html"),
        title = title,
        style = STYLE,
        body = body
    )
}

/// A `Content-Security-Policy` value that lets a page load only [`STYLE`] and `data:` images.
/// `style_digest` is the SHA-256 of [`STYLE`] in base64, and `form_action` lists where forms may be
/// submitted.
pub fn policy(style_digest: &str, form_action: &str) -> String {
    format!(
        "default-src 'none'; style-src 'sha256-{style_digest}'; img-src data:; base-uri 'none'; \
         form-action {form_action}; frame-ancestors 'none'"
    )
}

/// Escapes a string for HTML content or a quoted attribute value.
pub fn text(raw: &str) -> String {
    raw.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
        .replace('\'', "&#39;")
}
