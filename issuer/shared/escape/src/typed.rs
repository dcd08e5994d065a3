//! Finds the characters that come along when a name is copied from a list, a chat or a web page.

use crate::{classify_chars, sanitize};

const MAX_QUOTED_BYTES: usize = 200;
/// The spaces that are normal within a name. The second separates the parts of a Japanese one.
const SPACES: [char; 2] = [' ', '\u{3000}'];
/// The quotes and separators that surround the items of a list.
const DELIMITERS: &str = "\"'`‘’“”„<>,;";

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

    for (side, edge) in [
        ("starts", name.chars().next()),
        ("ends", name.chars().next_back()),
    ] {
        match edge {
            Some(c) if c.is_whitespace() => return error(format!("{side} with a space")),
            Some(c) if DELIMITERS.contains(c) => {
                return error(format!("{side} with a quote or separator ({c})"));
            }
            _ => {}
        }
    }
    Ok(())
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
            "山田\u{3000}花子",
        ] {
            assert_eq!(check_typed_name(name), Ok(()));
        }
    }
}
