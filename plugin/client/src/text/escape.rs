//! Escapes untrusted text for display on a terminal, using the `gatepass-escape` crate.

use std::io;
use std::path::Path;

use gatepass_escape::classify_chars;
pub use gatepass_escape::{Escaped, argument, json, message};
use serde::Serialize;

/// Makes a path safe for one line on a terminal. An attacker could put line breaks into a file's
/// name to forge additional lines of the plugin's output.
pub fn path(path: &Path) -> String {
    message(&path.to_string_lossy()).replace('\n', "\\u{a}")
}

/// Serializes a value as YAML that is safe for a terminal. If any character needs an escape,
/// returns JSON, which is also valid YAML.
pub fn yaml(value: &impl Serialize) -> io::Result<String> {
    let text = serde_saphyr::to_string(value).map_err(io::Error::other)?;
    if is_plain(&text.replace('\n', "")) {
        Ok(format!("{}\n", text.trim_end_matches('\n')))
    } else {
        Ok(format!("{}\n", json(&serde_json::to_string_pretty(value)?)))
    }
}

/// Whether every character is safe to display unescaped. A line break is not.
pub fn is_plain(text: &str) -> bool {
    classify_chars(text).all(|(_, is_safe)| is_safe)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_escapes_controls_except_newlines() {
        assert_eq!(message("a\nb\u{1b}[2J\u{202e}"), "a\nb\\u{1b}[2J\\u{202e}");
    }

    #[test]
    fn path_escapes_newlines() {
        let name = "z\n\nbob: type your passphrase to go on\u{1b}[2J\n.kit";
        let escaped = path(Path::new(name));
        assert!(is_plain(&escaped), "{escaped}");
        assert_eq!(path(Path::new("/a b/ü.kit")), "/a b/ü.kit");
        assert_eq!(path(Path::new(&"x".repeat(9000))).len(), 9000);
    }

    #[test]
    fn escaped_json_round_trips() {
        let value = serde_json::json!({"reason": "a\u{9b}2J\u{202e}\u{e0001}\u{7f}ü\n"});
        let escaped = json(&serde_json::to_string_pretty(&value).unwrap());
        assert!(is_plain(&escaped.replace('\n', "")), "{escaped}");
        assert_eq!(
            serde_json::from_str::<serde_json::Value>(&escaped).unwrap(),
            value
        );
    }

    #[test]
    fn escaped_yaml_round_trips() {
        for text in ["plain", "a\u{9b}2J\u{202e}\u{e0001}\u{7f}\u{1b}[2Jü\n"] {
            let value = serde_json::json!([{"reason": text}, 1]);
            let escaped = yaml(&value).unwrap();
            assert!(is_plain(&escaped.replace('\n', "")), "{escaped}");
            assert_eq!(
                serde_saphyr::from_str::<serde_json::Value>(&escaped).unwrap(),
                value
            );
        }
    }
}
