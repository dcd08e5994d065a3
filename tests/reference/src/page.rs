//! Helpers that read the repository's files and write Markdown.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use regex_lite::Regex;

/// Resolves a path from the repository's root.
pub(crate) fn repo_path(relative: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .join(relative)
}

pub(crate) fn read(relative: &str) -> String {
    fs::read_to_string(repo_path(relative)).unwrap_or_else(|error| panic!("{relative}: {error}"))
}

/// Asserts that a page in `docs/reference/` is up to date. `make generate` rewrites it instead.
pub(crate) fn assert_current(name: &str, source: &str, page: &str) {
    let file = format!("docs/reference/{name}.md");
    let page =
        format!("<!-- Generated from {source}. To update it, run: make generate -->\n\n{page}");
    assert_file_current(&file, &page);
}

/// Like `assert_current`, for any file of the repository.
pub(crate) fn assert_file_current(file: &str, contents: &str) {
    fakes::generated::assert_current(&repo_path(file), contents);
}

/// Renders a table, with a blank line before it.
pub(crate) fn table<const N: usize>(
    header: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let mut table = format!("\n| {} |\n|{}\n", header.join(" | "), "---|".repeat(N));
    for row in rows {
        table += &format!(
            "| {} |\n",
            row.map(|cell| cell.replace('|', r"\|")).join(" | ")
        );
    }
    table
}

/// Converts a comment or a help text to one line of Markdown that ends with a period. Paths like
/// `docs/keys.md` become links.
pub(crate) fn prose(text: &str) -> String {
    static DOCS_PATH: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"docs/[\w/-]+\.md(#[\w-]+)?").unwrap());
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let parts = text.split('`').enumerate().map(|(index, part)| {
        let is_code = index % 2 == 1;
        if is_code {
            return part.to_owned();
        }
        let escaped = part
            .replace('<', "&lt;")
            .replace('*', r"\*")
            .replace('~', r"\~");
        DOCS_PATH
            .replace_all(&escaped, "[${0}](../../${0})")
            .replace("(../../docs/", "(../")
    });
    let text = parts.collect::<Vec<_>>().join("`");
    if text.is_empty() || text.ends_with('.') {
        text
    } else {
        text + "."
    }
}

/// Formats values as a comma-separated list of code spans.
pub(crate) fn code_list(values: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let values = values
        .into_iter()
        .map(|value| format!("`{}`", value.as_ref()));
    values.collect::<Vec<_>>().join(", ")
}

#[test]
fn prose_escapes_markup_outside_code() {
    assert_eq!(prose("Use <b> or\n  `<*>`"), "Use &lt;b> or `<*>`.");
    assert_eq!(
        prose("See docs/keys.md."),
        "See [docs/keys.md](../keys.md)."
    );
}
