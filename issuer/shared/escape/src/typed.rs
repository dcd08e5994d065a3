//! Finds the characters that come along when a name is copied from a list, a chat or a web page.

use crate::{classify_chars, sanitize};

const MAX_QUOTED_BYTES: usize = 200;
/// The spaces that are normal within a name. The second separates the parts of a Japanese one.
const SPACES: [char; 2] = [' ', '\u{3000}'];
/// The quotes and separators that surround the items of a list.
const DELIMITERS: &str = "\"'`‘’“”„<>,;";
/// Quotes that can close each other. Languages differ in which of them opens.
const QUOTE_STYLES: [&str; 5] = ["\"", "'", "`", "“”„", "‘’‚"];

/// Checks a name that is compared exactly, so that a stray character would make it match nothing.
/// The error quotes the name, identifies the character, and is safe to display.
pub fn check_typed_name(name: &str) -> Result<(), String> {
    let error = |problem: String| {
        Err(format!(
            "\"{}\" {problem}",
            sanitize(name, MAX_QUOTED_BYTES)
        ))
    };

    for (c, is_plain) in classify_chars(name) {
        let is_unusual_space = c.is_whitespace() && !SPACES.contains(&c);
        if !is_plain || is_unusual_space {
            let origin = if c == '\r' {
                ", from a Windows line end"
            } else {
                ""
            };
            return error(format!(
                "contains an invisible character (U+{:04X}{origin})",
                u32::from(c)
            ));
        }
    }

    let is_delimiter = |c| DELIMITERS.contains(c);
    let is_enclosed = name.starts_with(is_delimiter) && name.ends_with(is_delimiter);
    let reversed: String = name.chars().rev().collect();
    for (side, inwards) in [("starts", name), ("ends", &reversed)] {
        match inwards.chars().next() {
            Some(c) if c.is_whitespace() => return error(format!("{side} with a space")),
            Some(c) if is_delimiter(c) && (is_enclosed || !starts_with_quoted_words(inwards)) => {
                return error(format!("{side} with a quote or separator ({c})"));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Whether the first character is a quote that is closed at the end of a word, as in
/// `"Atlas" team`, and all quotes of its style are balanced.
fn starts_with_quoted_words(text: &str) -> bool {
    QUOTE_STYLES.iter().any(|quotes| {
        let parts: Vec<_> = text.split(|c| quotes.contains(c)).collect();
        let ["", _quoted, after, rest @ ..] = parts.as_slice() else {
            return false;
        };
        after.starts_with(|c: char| !c.is_alphanumeric()) && rest.len().is_multiple_of(2)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identifies_the_stray_character() {
        for (name, expected) in [
            (
                "lena\r",
                r#""lena\u{d}" contains an invisible character (U+000D"#,
            ),
            ("lena\nomar", "U+000A"),
            ("lena\t", "U+0009"),
            ("\u{feff}lena", "U+FEFF"),
            ("le\u{200b}na", "U+200B"),
            ("Domain\u{a0}Admins", "U+00A0"),
            (" lena", "starts with a space"),
            ("lena\u{3000}", "ends with a space"),
            ("“lena”", "starts with a quote"),
            (r#""lena" "omar""#, "starts with a quote"),
            (r#"lena" "omar""#, "ends with a quote"),
            (r#""Project "Atlas"""#, "starts with a quote"),
            ("'o'neil", "starts with a quote"),
            ("o'neil'", "ends with a quote"),
            (
                "Lena <lena@example.com>",
                "ends with a quote or separator (>)",
            ),
            ("lena;", "ends with a quote or separator (;)"),
        ] {
            let error = check_typed_name(name).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn accepts_real_names() {
        for name in [
            "idp:o'neil@example.com",
            r"CORP\Domain Admins",
            "CN=Zoë,DC=a",
            r#"Project "Atlas""#,
            r#""Atlas" team"#,
            "O'Neil's “Night Shift”",
            "idp:„Atlas“",
            "山田\u{3000}花子",
        ] {
            assert_eq!(check_typed_name(name), Ok(()));
        }
    }
}
