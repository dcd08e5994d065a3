//! Makes untrusted strings safe to show in logs, audit records and messages.

use std::borrow::Cow;
use std::fmt::Write;

use gatepass_escape::classify_chars;
pub use gatepass_escape::is_control;

/// Escapes backslashes and deceptive characters as in a Rust string, and truncates after about `limit` bytes.
pub fn sanitize(text: &str, limit: usize) -> Cow<'_, str> {
    if text.len() <= limit && classify_chars(text).all(|(c, is_plain)| is_plain && c != '\\') {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::new();
    for (c, is_plain) in classify_chars(text) {
        if escaped.len() >= limit {
            escaped.push('…');
            break;
        }
        match (c, is_plain) {
            ('\\', _) => escaped.push_str("\\\\"),
            (c, true) => escaped.push(c),
            (c, false) => write!(escaped, "{}", c.escape_unicode()).expect("writing to a String cannot fail"),
        }
    }
    Cow::Owned(escaped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leaves_harmless_text_unchanged() {
        assert!(matches!(
            sanitize("Zoë 漢字 <b>", 99),
            Cow::Borrowed("Zoë 漢字 <b>")
        ));
    }

    #[test]
    fn escapes_control_characters_unambiguously() {
        assert_eq!(
            sanitize("a\n\x1b[0m\u{202e}b\u{2028}\\u{a}\0 c\u{34f}", 99),
            r"a\u{a}\u{1b}[0m\u{202e}b\u{2028}\\u{a}\u{0} c\u{34f}"
        );
    }

    #[test]
    fn truncates_long_text() {
        assert_eq!(sanitize("ééééé", 4), "éé…");
    }
}
