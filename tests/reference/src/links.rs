//! Checks that Markdown links, and references to documentation pages in any other file, point to
//! existing files and headings.

use std::fs;
use std::path::{Path, PathBuf};

use regex_lite::Regex;

use crate::page::{read, repo_path};

/// Returns the path and contents of each text file under `dir`, except for build output.
fn text_files(dir: &Path) -> Vec<(PathBuf, String)> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let (name, path) = (entry.file_name(), entry.path());
        if [".git", ".demo", "node_modules", "target"]
            .iter()
            .any(|skipped| name == *skipped)
        {
            continue;
        }
        if entry.file_type().unwrap().is_dir() {
            files.extend(text_files(&path));
        } else if let Ok(text) = fs::read_to_string(&path) {
            files.push((path, text));
        }
    }
    files
}

/// Returns the lines of a document that are outside code blocks.
fn prose_lines(markdown: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    markdown.lines().filter(move |line| {
        is_code ^= line.trim_start().starts_with("```");
        !is_code
    })
}

/// Returns the anchors that GitHub gives a document's headings.
fn anchors(markdown: &str) -> Vec<String> {
    let link_target = Regex::new(r"\]\([^)]*\)").unwrap();
    let mut anchors = Vec::new();
    for heading in prose_lines(markdown).filter(|line| line.starts_with('#')) {
        let text = link_target.replace_all(heading.trim_start_matches('#').trim(), "");
        let base = text.to_lowercase().replace(' ', "-");
        let base = base.replace(|c: char| !(c.is_alphanumeric() || c == '-' || c == '_'), "");
        let mut candidates = [base.clone()]
            .into_iter()
            .chain((1..).map(|n| format!("{base}-{n}")));
        anchors.push(candidates.find(|anchor| !anchors.contains(anchor)).unwrap());
    }
    anchors
}

/// Returns the relative targets of a document's inline links, link definitions and HTML tags.
fn links(markdown: &str) -> Vec<String> {
    let text = prose_lines(markdown).collect::<Vec<_>>().join("\n");
    let text = Regex::new("`[^`\n]*`").unwrap().replace_all(&text, "code");
    let link = Regex::new(r#"(?m)(?:\]\(|^\[[^\]]+\]: +|\b(?:src|href)=")([^\s)"]+)"#).unwrap();
    let targets = link
        .captures_iter(&text)
        .map(|captures| captures[1].to_owned());
    targets.filter(|target| !target.contains(':')).collect()
}

/// Whether `link`, which is relative to the file `source`, leads to an existing file and heading.
fn resolves(source: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = match file {
        "" => source.to_owned(),
        file => source.with_file_name(file),
    };
    let has_anchor = |text: String| anchors(&text).iter().any(|known| known == anchor);
    target.exists() && (anchor.is_empty() || fs::read_to_string(target).is_ok_and(has_anchor))
}

#[test]
fn markdown_links_resolve() {
    let mut broken = Vec::new();
    for (path, text) in text_files(&repo_path("")) {
        if path.extension() == Some("md".as_ref()) {
            let broken_links = links(&text)
                .into_iter()
                .filter(|link| !resolves(&path, link));
            broken.extend(broken_links.map(|link| format!("{}: {link}", path.display())));
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

/// Comments, error messages and the chart refer to documentation pages by their path from the
/// repository root.
#[test]
fn cited_pages_exist() {
    let citation = Regex::new(
        r"(?:^|[^\w/.-]|\.\./)((?:docs|deploy|issuer|plugin|tests)/[\w/-]+\.md(?:#[\w-]+)?)",
    )
    .unwrap();
    let (mut citation_count, mut broken) = (0, Vec::new());
    for (path, text) in text_files(&repo_path("")) {
        for line in text.lines().filter(|line| line.contains(".md")) {
            for captures in citation.captures_iter(line) {
                citation_count += 1;
                if !resolves(&repo_path("README.md"), &captures[1]) {
                    broken.push(format!("{}: {}", path.display(), &captures[1]));
                }
            }
        }
    }
    assert!(citation_count > 0 && broken.is_empty(), "{broken:#?}");
}

/// Released programs, charts and alerts keep printing their links after the source has changed.
#[test]
fn links_of_releases_resolve() {
    let list = read("tests/reference/released-links.txt");
    let links: Vec<_> = list.lines().filter(|line| !line.starts_with('#')).collect();
    assert!(!links.is_empty());

    let readme = repo_path("README.md");
    let broken: Vec<_> = links
        .into_iter()
        .filter(|link| !resolves(&readme, link))
        .collect();
    assert!(
        broken.is_empty(),
        "a release prints these links, so keep each page and heading, if only with a pointer to \
         the new place: {broken:#?}"
    );
}

#[test]
fn finds_links_outside_code() {
    let page = "[a](a.md#b) [`c`](c.md \"title\") `[no](no.md)` [d](https://example.com) <img \
                src=\"e.png\">\n```\n[no](no.md)\n\
                ```\n[f]: f.md";
    assert_eq!(links(page), ["a.md#b", "c.md", "e.png", "f.md"]);
}

#[test]
fn derives_anchors_as_github_does() {
    let page = "# Use `sudo`, [lend](lend.md)\n```sh\n# comment\n```\n## Keys\n## Keys";
    assert_eq!(anchors(page), ["use-sudo-lend", "keys", "keys-1"]);
}

#[test]
fn rejects_missing_file_or_heading() {
    let readme = repo_path("README.md");
    assert!(resolves(&readme, "#gatepass") && resolves(&readme, "LICENSE"));
    assert!(!resolves(&readme, "#missing") && !resolves(&readme, "missing.md"));
}
