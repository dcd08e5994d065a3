//! The page that the browser shows at the end of a login.

use gatepass_api::page;

use crate::text::escape::Escaped;

pub(super) fn logged_in(user: &str, cluster: &str, idp: &str) -> String {
    let body = format!(
        "<p>You are <b>{}</b> on cluster <b>{}</b>.</p><p class=\"soft\">Identity provider: {}</p>",
        escape_html(user),
        escape_html(cluster),
        escape_html(idp)
    );
    html("<path d=\"m4 12.5 5.5 5.5L20 7\"/>", "Logged in", &body)
}

/// The page after a failed login. kubectl shows the reason, too.
pub(super) fn not_logged_in(reason: &str) -> String {
    let body = format!("<p>{}</p>", escape_html(reason));
    html(
        "<path class=\"bad\" d=\"m6 6 12 12M18 6 6 18\"/>",
        "Not logged in",
        &body,
    )
}

/// Builds the HTML document; `icon` is SVG. Callers must escape `body` and include nothing from the
/// browser's request.
fn html(icon: &str, title: &str, body: &str) -> String {
    let body = format!(
        "<h1><svg viewBox=\"0 0 24 24\" aria-hidden=\"true\">{icon}</svg>{title}</h1>{body}\
         <p class=\"soft\">You can close this page.</p>"
    );
    page::html(title, &body)
}

fn escape_html(raw: &str) -> String {
    page::text(&Escaped(raw).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_untrusted_names() {
        let html = logged_in("<script>alert(1)</script>\u{202e}", "a\"b", "https://i");
        assert!(
            !html.contains("<script>")
                && html.contains("&lt;script&gt;")
                && !html.contains('\u{202e}')
        );
    }
}
