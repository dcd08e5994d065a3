//! `audit-events.md` is written by hand, because its examples come from real runs. These tests
//! compare it with the source code.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use regex_lite::Regex;
use serde_json::Value;

use crate::page::{read, repo_path};

const PAGE: &str = "docs/reference/audit-events.md";
/// An example of each event that has none on the page.
const EXAMPLES: &str = "tests/reference/audit-examples.jsonl";
const AUDIT_SOURCE: &str = "issuer/enforcement/src/audit.rs";

/// Returns the first capture group of each match of `pattern`.
fn find_all(pattern: &str, text: &str) -> BTreeSet<String> {
    let pattern = Regex::new(pattern).unwrap();
    pattern
        .captures_iter(text)
        .map(|captures| captures[1].to_owned())
        .collect()
}

/// Returns the source text of the variants of the enum `name` in `file`.
fn enum_body(file: &str, name: &str) -> String {
    find_all(&format!(r"(?s)pub enum {name} \{{(.*?)\n\}}"), &read(file))
        .pop_first()
        .unwrap()
}

fn examples() -> Vec<Value> {
    let mut records = find_all(r"(?s)```json\n(.*?)```", &read(PAGE));
    records.extend(read(EXAMPLES).lines().map(str::to_owned));
    records
        .iter()
        .map(|record| serde_json::from_str(record).unwrap())
        .collect()
}

/// The names in the first column of the page's tables.
fn documented_names() -> BTreeSet<String> {
    let cells: String = find_all(r"(?m)^\| (`[^|]+)\|", &read(PAGE))
        .into_iter()
        .collect();
    find_all("`([^`]+)`", &cells)
}

/// Returns the JSON member names that the audit `Record` and its nested types serialize.
fn declared_members() -> BTreeSet<String> {
    let field_pattern =
        Regex::new(r"(?m)(?:^    #\[serde\((.*)\)\]\n)?^    (?:pub(?:\(\w+\))? )?(\w+): .*,$")
            .unwrap();
    let mut members = BTreeSet::new();
    for source in [AUDIT_SOURCE, "issuer/core/src/audit_context.rs"].map(read) {
        // An untagged variant, such as `Opened { stream: … }`, adds its one field.
        members.extend(find_all(r"(?m)^    [A-Z]\w+ \{ (\w+): ", &source));
        for captures in field_pattern.captures_iter(&source) {
            let options = captures.get(1).map_or("", |options| options.as_str());
            if !["flatten", "skip"].contains(&options) {
                let renamed = find_all(r#"rename = "(\w+)""#, options).pop_first();
                members.insert(renamed.unwrap_or_else(|| camel_case(&captures[2])));
            }
        }
    }
    members
}

/// Returns the JSON member names that the code under `dir` passes to `AuditContext::add`.
fn added_members(dir: &Path) -> BTreeSet<String> {
    let mut members = BTreeSet::new();
    for path in fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
    {
        members.extend(if path.is_dir() {
            added_members(&path)
        } else {
            find_all(
                r#"(?:audit\w*|self)\.add\(\s*"(\w+)","#,
                &fs::read_to_string(path).unwrap_or_default(),
            )
        });
    }
    members
}

/// Converts the name of a field or variant to camelCase, as serde does.
fn camel_case(name: &str) -> String {
    let words = name
        .split('_')
        .enumerate()
        .map(|(index, word)| match index {
            0 => word[..1].to_lowercase() + &word[1..],
            _ => word[..1].to_uppercase() + &word[1..],
        });
    words.collect()
}

#[test]
fn every_event_has_an_example() {
    let events = find_all(r#"rename = "(.*)""#, &enum_body(AUDIT_SOURCE, "Event"));
    let example_events = examples()
        .into_iter()
        .map(|example| example["event"].as_str().unwrap().to_owned());
    assert_eq!(
        example_events.collect::<BTreeSet<_>>(),
        events,
        "{EXAMPLES} needs an example record for each audit event: copy it from an audit.jsonl \
         under target/e2e"
    );
}

#[test]
fn every_member_is_described() {
    let mut names = declared_members();
    names.extend(added_members(&repo_path("issuer")));
    let variants = enum_body("issuer/core/src/flows/credential.rs", "ProofKind")
        + &enum_body(AUDIT_SOURCE, "AuthMethod");
    let methods = find_all(r"(?m)^    (\w+),$", &variants);
    names.extend(methods.iter().map(|method| camel_case(method)));
    let documented = documented_names();
    let missing: Vec<_> = names.difference(&documented).collect();
    assert!(
        missing.is_empty(),
        "{PAGE} needs a row for each of {missing:?}"
    );
}

#[test]
fn examples_have_only_existing_members() {
    let mut members = declared_members();
    members.extend(added_members(&repo_path("issuer")));
    for example in examples() {
        for member in example.as_object().unwrap().keys() {
            assert!(
                members.contains(member),
                "{PAGE} or {EXAMPLES} shows {member}, which the issuer does not write"
            );
        }
    }
}
