//! Reads a path as users type, paste or drag it into a terminal.

use std::path::{Path, PathBuf};

/// Expands a leading `~/`. If no file has the literal path, also removes the quotes that Windows
/// adds, and the shell escapes that terminals on macOS and Linux add.
pub(super) fn parse(input: &str, home: Option<&Path>) -> PathBuf {
    let expand = |path: &str| match (path.strip_prefix("~/"), home) {
        (Some(relative), Some(home)) => home.join(relative),
        _ => path.into(),
    };

    let unquoted = input.trim_matches(['"', '\'']).replace(r"'\''", "'");
    let unescaped = input.replace('\\', "");
    let candidates = [input, &unquoted, &unescaped].map(expand);

    let existing = candidates.into_iter().find(|path| path.exists());
    existing.unwrap_or_else(|| expand(input))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn removes_quotes_and_escapes() {
        let home = tempfile::tempdir().unwrap();
        let file = home.path().join("bob's own.share");
        fs::write(&file, "").unwrap();

        for input in [
            "~/bob's own.share",
            r"~/bob\'s\ own.share",
            r"'~/bob'\''s own.share'",
            &format!("\"{}\"", file.display()),
        ] {
            assert_eq!(parse(input, Some(home.path())), file, "{input}");
        }
    }

    #[test]
    fn prefers_the_literal_path() {
        let home = tempfile::tempdir().unwrap();
        for name in ["bob", "bob'"] {
            fs::write(home.path().join(name), "").unwrap();
        }

        let path = parse("~/bob'", Some(home.path()));

        assert_eq!(path, home.path().join("bob'"));
    }
}
