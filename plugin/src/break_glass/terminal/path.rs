//! Reads a path as users type, paste or drag it into a terminal.

use std::path::{Path, PathBuf};

use gatepass_client::text::document::expand_tilde;

/// Expands a leading `~/`. If no file has the literal path, also removes the quotes that Windows
/// adds, and the shell escapes that terminals on macOS and Linux add.
pub(super) fn parse(input: &str) -> PathBuf {
    let expand = |path: &str| expand_tilde(Path::new(path));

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
    fn expands_a_leading_tilde() {
        let home = std::env::home_dir().unwrap();
        assert_eq!(parse("~/bob.share"), home.join("bob.share"));
    }

    #[test]
    fn removes_quotes_and_escapes() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("bob's own.share");
        fs::write(&file, "").unwrap();

        let dir = dir.path().display();
        for input in [
            format!("{dir}/bob's own.share"),
            #[cfg(unix)]
            format!(r"{dir}/bob\'s\ own.share"),
            format!(r"'{dir}/bob'\''s own.share'"),
            format!("\"{}\"", file.display()),
        ] {
            assert_eq!(parse(&input), file, "{input}");
        }
    }

    #[test]
    fn prefers_the_literal_path() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["bob", "bob'"] {
            fs::write(dir.path().join(name), "").unwrap();
        }
        let literal = dir.path().join("bob'");

        assert_eq!(parse(literal.to_str().unwrap()), literal);
    }
}
