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

/// The page after an OAuth error (RFC 6749 sections 4.1.2.1 and 5.2, and OpenID Connect Core section
/// 3.1.2.6). The user of an editor has no terminal, so each standard code has its own sentence. The
/// code may come from the browser's request, so it is never shown.
pub(super) fn refused(code: &str) -> String {
    not_logged_in(match code {
        "access_denied" => {
            "The login was canceled, or your account may not use this application. To try again, \
             run `kubectl gatepass login` in a terminal."
        }
        "login_required" | "interaction_required" | "account_selection_required" => {
            "The identity provider needs you to sign in first. Sign in there, and then run \
             `kubectl gatepass login` in a terminal."
        }
        "consent_required" => {
            "The identity provider needs consent for this application. Ask your platform team to \
             grant it."
        }
        "server_error" | "temporarily_unavailable" => {
            "The identity provider has a problem. Try again later."
        }
        "invalid_grant" => {
            "The login has expired or was already used. To try again, run `kubectl gatepass \
             login` in a terminal."
        }
        "invalid_scope" => {
            "The identity provider refused the scopes that this cluster requires. Tell your \
             platform team."
        }
        "invalid_client" | "unauthorized_client" => {
            "The identity provider does not accept this cluster's OIDC client. Tell your platform \
             team."
        }
        "invalid_request" | "unsupported_response_type" | "unsupported_grant_type" => {
            "The identity provider does not accept this kind of login request. Tell your platform \
             team."
        }
        _ => {
            "The identity provider refused the login. To see why, run `kubectl gatepass login` in \
             a terminal."
        }
    })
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

    #[test]
    fn explains_a_standard_error_and_reflects_no_other() {
        assert!(refused("access_denied").contains("The login was canceled"));
        assert!(refused("temporarily_unavailable").contains("Try again later"));
        assert!(!refused("call 555-0100").contains("555"));
    }
}
