//! tests/attacks.md maps each attack to the code that prevents it and to its tests. This check
//! fails if a reference goes stale.

use std::fs;
use std::path::Path;

use crate::page::repo_path;

/// The directories that paths in the document can be relative to.
const BASE_DIRS: [&str; 5] = ["", "issuer", "tests/e2e", "issuer/src", "plugin"];

/// Appends the contents of a file, or of all files in a directory.
fn append_contents(path: &Path, text: &mut String) {
    if let Ok(entries) = fs::read_dir(path) {
        entries
            .flatten()
            .for_each(|entry| append_contents(&entry.path(), text));
    } else if !path.ends_with("attacks.md") {
        text.push_str(&fs::read_to_string(path).unwrap_or_default());
    }
}

/// Reads a directory, or a file together with the directory of the same name. Returns `None` if the
/// path does not exist.
fn read_reference(root: &Path, name: &str) -> Option<String> {
    let mut paths = BASE_DIRS.iter().map(|base| root.join(base).join(name));
    let path = paths.find(|path| path.exists())?;
    let mut text = String::new();
    append_contents(&path, &mut text);
    append_contents(&path.with_extension(""), &mut text);
    Some(text)
}

#[test]
fn attack_table_references_exist() {
    let root = repo_path("");
    let document =
        fs::read_to_string(root.join("tests/attacks.md")).expect("tests/attacks.md is readable");

    let mut all_sources = String::new();
    for dir in ["issuer", "plugin", "tests"] {
        append_contents(&root.join(dir), &mut all_sources);
    }

    let tables = document
        .split("\n| attack | what answers it | tests |\n|---|---|---|\n")
        .skip(1);
    let rows = tables.flat_map(|table| table.lines().take_while(|line| line.starts_with('|')));
    let rows: Vec<_> = rows.collect();
    assert!(!rows.is_empty(), "no table has the expected header");

    let mut missing = Vec::new();
    for row in rows {
        let cells: Vec<_> = row.trim_matches(['|', ' ']).split(" | ").collect();
        assert_eq!(cells.len(), 3, "{row}");
        for (cell, is_test) in [(cells[1], false), (cells[2], true)] {
            let (mut file_text, mut haystack) = (String::new(), &all_sources);
            let parts: Vec<_> = cell.split('`').collect();
            for &[separator, name] in parts.as_chunks::<2>().0 {
                let is_file = [".rs", ".yaml", ".toml", ".md"]
                    .iter()
                    .any(|extension| name.ends_with(extension));
                if is_file || name.contains('/') {
                    haystack = &all_sources;
                    file_text = read_reference(&root, name).unwrap_or_else(|| {
                        missing.push(name);
                        String::new()
                    });
                    continue;
                }
                // In "`file`: `name`, `name` and `name`", the names must be in that file.
                match separator {
                    ": " => haystack = &file_text,
                    ", " | " and " => {}
                    _ => haystack = &all_sources,
                }
                // A test name may be abbreviated with an ellipsis. It must follow `fn `, unless its
                // start is omitted.
                let must_follow_fn = is_test && !name.starts_with('…');
                let needle = format!(
                    "{}{}",
                    if must_follow_fn { "fn " } else { "" },
                    name.trim_matches('…')
                );
                if !haystack.contains(&needle) {
                    missing.push(name);
                }
            }
        }
    }

    assert!(missing.is_empty(), "{missing:#?}");
}
