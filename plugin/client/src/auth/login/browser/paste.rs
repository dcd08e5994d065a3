//! Parses the redirect URL that the user pastes from a browser on another device.

use percent_encoding::percent_decode_str;
use url::Url;

use crate::oidc::Redirect;

/// Finds the redirect for the login with this `redirect_uri` and `state` in the pasted text. The
/// error is a message for the user.
pub(super) fn parse(text: &str, redirect_uri: &Url, state: &str) -> Result<Redirect, String> {
    // Chat programs may percent-encode the whole URL, so try the decoded text too. Try it first if
    // `%25` shows a doubly encoded escape.
    let decoded = percent_decode_str(text).decode_utf8_lossy();
    let mut candidates = [text, &*decoded];
    if text.contains("%25") {
        candidates.reverse();
    }

    let queries: Vec<_> = candidates
        .into_iter()
        .filter_map(|text| extract_query(text, redirect_uri))
        .collect();
    if queries.is_empty() {
        return Err(format!(
            "this is not the redirect URL of this login, which begins with {redirect_uri}?"
        ));
    }

    let mut redirects = queries
        .iter()
        .filter_map(|query| Redirect::parse(query, state));
    redirects
        .next()
        .ok_or_else(|| "this URL belongs to another login or is incomplete".into())
}

/// Extracts the query string of the URL in `text`. Host and port are ignored, because `state`
/// identifies the login.
fn extract_query(text: &str, redirect_uri: &Url) -> Option<String> {
    let (_, rest) = text.split_once(redirect_uri.path())?;
    let rest = rest.strip_prefix('/').unwrap_or(rest).strip_prefix('?')?;
    let mut query = String::new();

    // Mail programs wrap long URLs, so a line with a single word is treated as a continuation.
    for line in rest.lines() {
        let mut words = line.split_whitespace();
        let (Some(word), second_word) = (words.next(), words.next()) else {
            break;
        };
        if query.is_empty() || second_word.is_none() {
            query += word;
        }
        if second_word.is_some() {
            break;
        }
    }

    // Strip surrounding punctuation and the fragment, which a browser would not send.
    let ends_url = |c: char| !c.is_ascii_graphic() || "<>\"'`]#".contains(c);
    let query = query
        .split(ends_url)
        .next()?
        .trim_end_matches(['/', '.', ',', ')']);
    Some(query.replace("&amp;", "&"))
}

#[cfg(test)]
mod tests {
    use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

    use super::*;

    const VALID_URL: &str =
        "http://127.0.0.1:8000/callback?code=c-1%2F2&state=s&iss=https%3A%2F%2Fidp";

    fn parse_pasted(text: &str) -> Result<Redirect, String> {
        parse(
            text,
            &Url::parse("http://127.0.0.1:8000/callback").unwrap(),
            "s",
        )
    }

    #[test]
    fn finds_url_in_mangled_text() {
        let escaped = utf8_percent_encode(VALID_URL, NON_ALPHANUMERIC);
        for text in [
            VALID_URL.to_owned(),
            format!("\n  {VALID_URL}#\r\n\n"),
            format!("<{VALID_URL}>"),
            format!("“{VALID_URL}”"),
            format!("It says '{VALID_URL}', and nothing else."),
            format!("[{VALID_URL}]({VALID_URL})"),
            format!("\x1b[200~{VALID_URL}\x1b[201~"),
            format!("{VALID_URL}/"),
            format!("{VALID_URL}\ntouch stolen\nexit"),
            format!("{VALID_URL}\n\nexit"),
            VALID_URL.replace("c-1", "c-\r\n  1"),
            VALID_URL
                .replace("&state", "\n&state")
                .replace("%3A", "%3\nA"),
            VALID_URL.replace("127.0.0.1", "localhost"),
            VALID_URL.replace("http://", ""),
            VALID_URL.replace("callback", "callback/"),
            VALID_URL.replace('&', "&amp;"),
            VALID_URL.replace("%2F", "/").replace("%3A", ":"),
            VALID_URL.replace('%', "%25"),
            escaped.to_string(),
            format!("https://links.example.com/?url={escaped}&data=05%7C02"),
        ] {
            let redirect =
                parse_pasted(&text).unwrap_or_else(|problem| panic!("{text}: {problem}"));
            assert_eq!(redirect.outcome.as_deref(), Ok("c-1/2"), "{text}");
            assert_eq!(redirect.iss.as_deref(), Some("https://idp"), "{text}");
        }
    }

    #[test]
    fn rejects_incomplete_or_foreign_url() {
        for (text, expected) in [
            (String::new(), "begins with http://127.0.0.1:8000/callback?"),
            (
                VALID_URL.replace("callback", "callback2"),
                "not the redirect URL",
            ),
            (
                "https://idp/auth?redirect_uri=http%3A%2F%2F127.0.0.1%3A8000%2Fcallback&state=s"
                    .into(),
                "not the redirect URL",
            ),
            (
                VALID_URL.replace("state=s", "state=other"),
                "belongs to another login",
            ),
            (VALID_URL.replace("&state=s", ""), "is incomplete"),
            (VALID_URL.replace("code=c-1%2F2&", ""), "is incomplete"),
        ] {
            let problem = parse_pasted(&text).unwrap_err();
            assert!(problem.contains(expected), "{text}: {problem}");
        }
    }
}
