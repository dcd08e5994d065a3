//! Makes untrusted strings safe to show in logs, audit records and messages.

use std::borrow::Cow;
use std::iter::repeat_n;

use crate::classify_chars;

/// Shows deceptive characters as `\u{…}`, and truncates after about `limit` bytes.
///
/// Backslashes stay as they are, so that `CORP\admins` can be copied into a role binding. They are
/// doubled only before `u{` or an escape, where two strings could otherwise look the same.
pub fn sanitize(text: &str, limit: usize) -> Cow<'_, str> {
    if text.len() <= limit && classify_chars(text).all(|(c, is_plain)| is_plain && c != '\\') {
        return Cow::Borrowed(text);
    }

    let mut escaped = String::new();
    let mut backslashes = 0;
    for ((offset, c), (_, is_plain)) in text.char_indices().zip(classify_chars(text)) {
        if !is_plain || text[offset..].starts_with("u{") {
            let room = limit.saturating_sub(escaped.len());
            escaped.extend(repeat_n('\\', room.min(backslashes)));
        }
        backslashes = if c == '\\' { backslashes + 1 } else { 0 };

        if escaped.len() >= limit {
            escaped.push('…');
            break;
        }
        if is_plain {
            escaped.push(c);
        } else {
            escaped.extend(c.escape_unicode());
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

    #[test]
    fn prints_backslash_once() {
        for name in [
            r"CORP\admins",
            r"CORP\users",
            r"\\host\share\",
            r"CN=Doe\, Jo",
        ] {
            assert_eq!(sanitize(name, 99), name);
        }
    }

    #[test]
    fn different_texts_never_look_the_same() {
        let mut outputs = std::collections::HashSet::new();
        for count in 0..5 {
            for end in ["", "\n", "u{a}", "u"] {
                let text = r"\".repeat(count) + end;
                assert!(outputs.insert(sanitize(&text, 99).into_owned()), "{text:?}");
            }
        }
    }
}
