//! Follows the migration guide as an operator would. A setting that the guide omits is not copied.

use std::collections::BTreeMap;
use std::fs;

use harness::idp::{CLIENT_ID, Idp};
use harness::system::markdown::code_blocks;
use harness::system::paths::root;
use serde_json::{Value, json};

pub(super) const PAGE: &str = "docs/migrating-from-kubelogin.md";
pub(super) const API_SERVER_TABLE: &str = "API server flag";
const KUBELOGIN_TABLE: &str = "kubelogin flag";

/// The API server's flags, with their values.
pub(super) type Flags<'a> = BTreeMap<&'a str, &'a str>;

fn read(page: &str) -> String {
    fs::read_to_string(root().join(page)).expect("the page exists")
}

/// The rows of the table with this first heading, by flag. Each further cell is reduced to its
/// first code span.
pub(super) fn table(heading: &str) -> BTreeMap<String, Vec<String>> {
    let text = read(PAGE);
    let rows = text
        .lines()
        .skip_while(|line| !line.starts_with(&format!("| {heading} |")))
        .skip(2)
        .take_while(|line| line.starts_with('|'));

    let first_code_span = |cell: &str| cell.split('`').nth(1).unwrap_or_default().to_owned();
    rows.map(|row| {
        let mut cells = row.split(" | ").map(first_code_span);
        (cells.next().expect("a flag"), cells.collect())
    })
    .collect()
}

/// The chart values for an API server with these flags, whose users have these extra scopes.
pub(super) fn values_for_flags(idp: &Idp, flags: &Flags<'_>, extra_scopes: &[&str]) -> Value {
    // The quick start has set these values.
    let mut values = json!({"clientId": CLIENT_ID, "ca": idp.ca});

    for (flag, cells) in table(API_SERVER_TABLE) {
        let flag_value = flags.get(flag.as_str()).copied();
        let Some(key) = cells[0].strip_prefix("idp.") else {
            continue;
        };

        let default = cells.get(1).filter(|cell| !cell.is_empty());
        values[key] = match (flag.as_str(), flag_value, default) {
            ("--oidc-client-id", ..) => json!(CLIENT_ID),
            ("--oidc-ca-file", ..) => json!(idp.ca),
            ("--oidc-username-prefix", Some("-"), _) => json!(""),
            ("--oidc-required-claim", Some(pair), _) => {
                let (claim, value) = pair.split_once('=').expect("a claim and its value");
                json!({claim: value})
            }
            (_, Some(value), _) => json!(value),
            (_, None, Some(default)) => yaml(&default.replace("ISSUER-URL", &idp.issuer)),
            (_, None, None) => continue,
        };
    }

    if let Some(scopes) = scopes(extra_scopes) {
        values["scopes"] = scopes;
    }
    json!({"idp": values})
}

/// The chart values for an API server with this entry in its `AuthenticationConfiguration`.
pub(super) fn values_for_entry(mut entry: Value, extra_scopes: &[&str]) -> Value {
    entry["issuer"]["audiences"] = json!([CLIENT_ID]);
    if let Some(scopes) = scopes(extra_scopes) {
        entry["clients"] = json!([{"clientId": CLIENT_ID, "scopes": scopes}]);
    }

    json!({"config": {"authentication": {"jwt": [entry]}}})
}

/// The guide's values with a complete entry.
pub(super) fn complete_example(issuer: &str, ca: &str) -> Value {
    let example = yaml_block_with("authentication:")
        .replace("https://idp.example.com", issuer)
        .replace("YOUR-SCOPES", "email, groups")
        .replace("CA-FILE-CONTENTS", &ca.replace('\n', "\n          "));
    yaml(&example)
}

/// The flags of the guide's example, and the values that it gives for them.
pub(super) fn flags_example() -> (Vec<String>, Value) {
    let flags = serde_saphyr::from_str(&yaml_block_with("- --oidc-")).expect("a list");
    (flags, yaml(&yaml_block_with("usernameClaim:")))
}

fn yaml_block_with(text: &str) -> String {
    let mut blocks = code_blocks(PAGE, "yaml").into_iter();
    blocks.find(|block| block.contains(text)).expect(text)
}

fn scopes(extra_scopes: &[&str]) -> Option<Value> {
    let cells = table(KUBELOGIN_TABLE).remove("--oidc-extra-scope")?;
    let mut setting = yaml(&cells[0].replace("YOUR-SCOPES", &extra_scopes.join(", ")));
    Some(setting["idp.scopes"].take())
}

/// The manual's list of differences from the API server.
pub(super) fn differences() -> String {
    let text = read("docs/configuration.md");
    let mut sections = text.split("\n### ");
    let section = sections.find(|section| section.starts_with("Differences from the API server"));
    section.expect("the section exists").to_owned()
}

fn yaml(text: &str) -> Value {
    serde_saphyr::from_str(text).expect("YAML")
}
