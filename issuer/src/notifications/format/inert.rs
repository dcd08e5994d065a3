//! Keeps untrusted strings from becoming mentions, links or markup in a chat.
//!
//! Escaping is not enough: chat clients turn anything that looks like a URL or a domain into a
//! link, even in code spans. So strings are visibly defanged, as in `https[:]//example[.]com`.

use gatepass_core::encoding::escape::sanitize;

/// The maximum length before defanging, in bytes. It fits the longest reason, and keeps a card well
/// below the 28 KB that Teams accepts.
const MAX_LEN: usize = 1000;
/// The characters that separate the labels of a domain name (RFC 3490, section 3.1).
const DOTS: [char; 4] = ['.', '\u{3002}', '\u{ff0e}', '\u{ff61}'];

/// One line of text without backticks, angle brackets, mentions or URLs.
pub(super) struct Inert(String);

impl Inert {
    /// Defangs free text, such as the reason for a role request.
    pub(super) fn text(text: &str) -> Self {
        let text = sanitize(text, MAX_LEN);
        let mut inert = String::new();
        let mut previous = ' ';
        let next_chars = text.chars().skip(1).chain([' ']);

        for (c, next) in text.chars().zip(next_chars) {
            let is_inside_word = !previous.is_whitespace() && !next.is_whitespace();
            let needs_brackets = match c {
                '@' => true,
                // Defang the colon of a URL scheme, but not the one in a time of day.
                ':' => is_inside_word && !(previous.is_ascii_digit() && next.is_ascii_digit()),
                // Defang the dots in a domain name, but not those in a version number.
                _ => DOTS.contains(&c) && is_inside_word && next.is_alphabetic(),
            };
            match c {
                _ if needs_brackets => inert.extend(['[', c, ']']),
                '<' => inert.push('‹'),
                '>' => inert.push('›'),
                '`' => inert.push('\''),
                // Insert a space to break up `](` in Markdown links, and `{{` in Adaptive Cards
                // functions.
                '(' if inert.ends_with(']') => inert.push_str(" ("),
                '{' if previous == '{' => inert.push_str(" {"),
                _ => inert.push(c),
            }
            previous = c;
        }
        Self(inert)
    }

    /// Defangs a name only if it has unusual characters, so that names such as
    /// `idp:alice.smith@example.com` stay readable. A chat client may turn such a name into a link,
    /// but the link cannot have a path, or a target that differs from its text.
    pub(super) fn name(name: &str) -> Self {
        let is_ordinary = |(previous, c): (char, char)| match c {
            '@' => previous.is_ascii_alphanumeric(),
            _ => c.is_alphanumeric() || " ,._-+:=".contains(c),
        };
        let mut char_pairs = [' '].into_iter().chain(name.chars()).zip(name.chars());
        if char_pairs.all(is_ordinary) {
            Self(sanitize(name, MAX_LEN).into_owned())
        } else {
            Self::text(name)
        }
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defangs_mentions_links_and_markup() {
        for (text, expected) in [
            (
                "<!channel> <@U1> <at>bob</at>",
                "‹!channel› ‹[@]U1› ‹at›bob‹/at›",
            ),
            ("@here hi@everyone", "[@]here hi[@]everyone"),
            (
                "<https://evil.test|Approve>",
                "‹https[:]//evil[.]test|Approve›",
            ),
            ("[Approve](//evil.test)", "[Approve] (//evil[.]test)"),
            ("www.evil.test evil。test", "www[.]evil[.]test evil[。]test"),
            (
                "mailto:x a:(b) h2://192.0.2.1",
                "mailto[:]x a[:] (b) h2[:]//192.0.2.1",
            ),
            ("` *bold* ```", "' *bold* '''"),
            (
                "{{{DATE(2027-01-01T00:00:00Z)}}",
                "{ { {DATE(2027-01-01T00:00:00Z)}}",
            ),
            ("a\nRole: b\u{202e}", r"a\u{a}Role: b\u{202e}"),
        ] {
            assert_eq!(Inert::text(text).as_str(), expected);
        }
    }

    #[test]
    fn keeps_ordinary_text() {
        let text = "INC-42: Störung in v1.36 since 09:30. Rolling back (again).";
        assert_eq!(Inert::text(text).as_str(), text);
    }

    #[test]
    fn defangs_only_unusual_names() {
        for (name, expected) in [
            ("idp:alice.smith@example.com", "idp:alice.smith@example.com"),
            ("@channel", "[@]channel"),
            ("a -@here", "a -[@]here"),
            ("evil.test/approve", "evil[.]test/approve"),
            ("`<!here>", "'‹!here›"),
        ] {
            assert_eq!(Inert::name(name).as_str(), expected);
        }
    }
}
