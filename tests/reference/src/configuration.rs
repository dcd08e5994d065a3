//! Generates `configuration.md` from `issuer/config.schema.json`. An issuer unit test keeps that
//! schema in sync with the Rust types.

use regex_lite::Regex;
use serde_json::Value;

use crate::page::{assert_current, code_list, prose, read, table};
use crate::schema::{Schema, strings};

const INTRODUCTION: &str = "\
# Issuer configuration

These are the keys of `issuer.yaml`. [Configuration](../configuration.md) explains how the file is loaded, reloaded and checked. With the
Helm chart, set these keys under the [value](chart-values.md) `config`. Editors can validate the file against
[config.schema.json](../../issuer/config.schema.json).

Paths are relative to the file. Durations are written like `90s`, `10m` or `1h30m`. `[]` in a key stands for each item of a list. A key
that is marked as required is needed only if its parent is present. If changes to a key require a restart, so do changes to the keys below it.

The fields of each claim mapping and validation rule, and `audienceMatchPolicy`, are those of Kubernetes'
[AuthenticationConfiguration](https://kubernetes.io/docs/reference/access-authn-authz/authentication/#using-authentication-configuration).
";

const RESTART_NOTE: &str = " Changes require a restart";

#[test]
fn configuration_page_is_current() {
    let root: Value = serde_json::from_str(&read("issuer/config.schema.json")).unwrap();
    let root = Schema::new(&root);
    let (mut leaf_rows, mut sections) = (Vec::new(), String::new());
    for (key, declaration) in root.properties() {
        let mut rows = Vec::new();
        add_rows(root, "", key, declaration, &mut rows);
        rows.retain(|[name, ..]| !restates_kubernetes(name));
        match rows.len() {
            1 => leaf_rows.extend(rows),
            _ => sections += &format!("\n## {key}\n{}", table(HEADER, rows)),
        }
    }
    let page = format!("{INTRODUCTION}{}{sections}", table(HEADER, leaf_rows));
    assert_current(
        "configuration",
        "the doc comments in issuer/src/config",
        &page,
    );
}

const HEADER: [&str; 4] = ["Key", "Type", "Default", "Description"];

/// Adds the rows of one key of `parent`, and of all keys below it.
fn add_rows(
    parent: Schema<'_>,
    prefix: &str,
    key: &str,
    declaration: &Value,
    rows: &mut Vec<[String; 4]>,
) {
    let (schema, path) = (parent.resolve(declaration), format!("{prefix}{key}"));
    let description = declaration["description"].as_str();
    let description = prose(description.unwrap_or_else(|| panic!("{path} needs a doc comment")));
    let (description, stated_default) = split_default(&description);
    let default = match (stated_default, &declaration["default"]) {
        _ if parent.requires(key) => "(required)".into(),
        (Some(stated), _) => stated,
        (None, Value::Null) => String::new(),
        (None, value) => format!("`{value}`"),
    };
    let description = description + &allowed_values(schema.element().node);
    let requires_restart = description.contains(RESTART_NOTE);
    rows.push([
        format!("`{path}`"),
        schema.type_name(),
        default,
        description,
    ]);

    let first_child = rows.len();
    let prefix = format!("{path}{}.", if schema.is_list() { "[]" } else { "" });
    for (key, declaration) in schema.properties() {
        add_rows(schema, &prefix, key, declaration, rows);
    }

    if requires_restart {
        for [.., description] in &mut rows[first_child..] {
            *description = description.replace(&format!("{RESTART_NOTE}."), "");
        }
    }
}

/// Whether the page leaves this key to the Kubernetes documentation. The schema still describes it.
fn restates_kubernetes(name: &str) -> bool {
    Regex::new(r"claimMappings\.[^.]+\.|ValidationRules\[\]\.|audienceMatchPolicy")
        .unwrap()
        .is_match(name)
}

/// Splits a short sentence such as "Defaults to 10m." from a description, and returns the remaining
/// text and the default. The schema has no `default` for durations and computed values, so their
/// descriptions state it.
fn split_default(description: &str) -> (String, Option<String>) {
    let sentence = Regex::new(r#" Defaults to ("[^"]+"|`[^`]+`|[^.`]{1,45})\.( |$)"#).unwrap();
    let default = sentence
        .captures(description)
        .map(|captures| match &captures[1] {
            words if words.contains([' ', '`']) => words.to_owned(),
            literal => format!("`{literal}`"),
        });
    (sentence.replace(description, "$2").into_owned(), default)
}

/// Lists an enumeration's values.
fn allowed_values(node: &Value) -> String {
    if let values @ [_, ..] = &strings(&node["enum"])[..] {
        return format!(" Values: {}.", code_list(values));
    }
    let variants = node["oneOf"].as_array().into_iter().flatten();
    let variants = variants.map(|variant| {
        let values = [strings(&variant["const"]), strings(&variant["enum"])].concat();
        let description = prose(variant["description"].as_str().unwrap_or_default());
        format!("<br>{}: {description}", code_list(values))
    });
    variants.collect()
}
