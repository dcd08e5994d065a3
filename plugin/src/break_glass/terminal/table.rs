//! Formats rows of names and values. Long values wrap with an indent, so that untrusted text never
//! starts in the name column and cannot be mistaken for a separate row.

use gatepass_client::text::escape;
use unicode_width::UnicodeWidthChar as _;

/// The column at which values start.
const INDENT: usize = 15;
/// The width of the value column. A SHA-256 hash fits on one line, and a row fits an 80-column
/// terminal.
const VALUE_WIDTH: usize = 64;

pub(super) fn row(name: &str, value: &str) -> String {
    let indent = " ".repeat(INDENT);
    // Escape before wrapping, because escaping makes the text wider.
    let lines = escape::message(value)
        .lines()
        .flat_map(wrap_line)
        .collect::<Vec<_>>();
    let value = lines.join(&format!("\n{indent}"));
    match name.len() + 3 {
        0..=INDENT => format!("  {name:<12} {value}"),
        _ => format!("  {name}\n{indent}{value}"),
    }
}

/// Wraps a line between words, and splits a word only if it is too long.
fn wrap_line(value: &str) -> Vec<String> {
    let mut lines = Vec::new();
    let mut line = String::new();
    let mut column = 0;
    for word in value.split(' ') {
        if column > 0 {
            match column + 1 + display_width(word) {
                ..=VALUE_WIDTH => {
                    line.push(' ');
                    column += 1;
                }
                _ => {
                    lines.push(std::mem::take(&mut line));
                    column = 0;
                }
            }
        }
        for grapheme in graphemes(word) {
            if column > 0 && column + display_width(grapheme) > VALUE_WIDTH {
                lines.push(std::mem::take(&mut line));
                column = 0;
            }
            line.push_str(grapheme);
            column += display_width(grapheme);
        }
    }

    lines.push(line);
    lines
}

/// Splits a word into approximate graphemes: each character with the zero-width characters, such as
/// combining marks, that follow it.
fn graphemes(word: &str) -> impl Iterator<Item = &str> {
    let mut rest = word;
    std::iter::from_fn(move || {
        let mut following = rest.char_indices().skip(1);
        let end = following.find(|(_, c)| c.width() != Some(0));
        let (grapheme, remainder) = rest.split_at(end.map_or(rest.len(), |(index, _)| index));
        rest = remainder;
        (!grapheme.is_empty()).then_some(grapheme)
    })
}

/// An upper bound on the display width. Some terminals give a combining mark its own column, and
/// some draw ambiguous-width letters in two columns.
fn display_width(text: &str) -> usize {
    text.chars()
        .map(|c| c.width_cjk().unwrap_or(1).max(1))
        .sum()
}

#[cfg(test)]
mod tests {
    use unicode_width::UnicodeWidthStr as _;

    use super::*;

    /// Asserts that every line fits in 80 columns, and that only the row's name appears left of the
    /// value column.
    fn assert_fits(row: &str, name: &str) {
        for (number, line) in row.lines().enumerate() {
            let prefix = match number {
                0 => format!("  {name}"),
                _ => " ".repeat(INDENT),
            };
            assert!(line.starts_with(&prefix), "{line:?} in {row}");
            assert!(line.width_cjk() < 80, "{line:?} in {row}");
        }
    }

    #[test]
    fn short_value_follows_name() {
        assert_eq!(row("why", "\"IdP down\""), "  why          \"IdP down\"");
        assert_eq!(row("API server", ""), "  API server   ");
    }

    #[test]
    fn long_name_gets_its_own_line() {
        let hash = "0123456789abcdef".repeat(4);
        assert_eq!(
            row("CA of the API server", &format!("SHA-256 {hash}")),
            format!("  CA of the API server\n               SHA-256\n               {hash}")
        );
    }

    #[test]
    fn value_cannot_imitate_a_row() {
        // Vary the prefix length, so that the fake row starts at the wrap point of every likely
        // terminal width.
        for repeats in 0..200 {
            for fill in ["x", "x ", "宕", "e\u{301}\u{301}", "🔥", "\u{34f} ", "\n"] {
                let value = format!("\"{}  words        abandon ability\"", fill.repeat(repeats));
                let row = row("why", &value);
                assert_fits(&row, "why");
                assert!(!row.contains("\n  words"), "{row}");
            }
        }
    }

    #[test]
    fn wrapping_preserves_content() {
        for value in [
            "one two ".repeat(40),
            "x".repeat(500),
            "宕机🔥e\u{301}".repeat(50),
        ] {
            let rendered = row("why", &value).replacen("why", "", 1);
            let strip_whitespace = |text: &str| text.split_whitespace().collect::<String>();
            assert_eq!(strip_whitespace(&rendered), strip_whitespace(&value));
        }
    }

    #[test]
    fn wrapping_keeps_marks_with_their_letter() {
        let row = row("why", &"e\u{323}\u{302}".repeat(64));
        assert!(
            !row.contains("\n               \u{323}") && !row.contains("\n               \u{302}")
        );
        assert_fits(&row, "why");
    }
}
