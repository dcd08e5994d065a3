//! Generates the end of the chart's `values.schema.json` from `issuer/config.schema.json`, so that
//! Helm rejects a misspelled key under `config`.

use serde_json::{Map, Value, json};

use crate::page::{assert_file_current, read};
use crate::schema::Schema;

const FILE: &str = "deploy/chart/values.schema.json";
/// The end of the last line that is not generated.
const MARKER: &str = "make generate\",\n";

#[test]
fn chart_schema_has_the_issuers_keys() {
    let issuer: Value = serde_json::from_str(&read("issuer/config.schema.json")).unwrap();
    let issuer = Schema::new(&issuer);
    let sections: Vec<_> = issuer
        .properties()
        .map(|(key, node)| format!("        \"{key}\": {}", keys_only(issuer.resolve(node))))
        .collect();
    let sections = sections.join(",\n");
    let current = read(FILE);
    let (head, _) = current.split_once(MARKER).unwrap();
    let tail = format!(
        r#"      "additionalProperties": false,
      "properties": {{
{sections}
      }}
    }}
  }}
}}
"#
    );
    assert_file_current(FILE, &format!("{head}{MARKER}{tail}"));
}

/// Drops everything but the names of keys. `config` is merged with what the chart generates, so no
/// key is required. Types are not checked, because the issuer accepts more than its schema says,
/// such as a number for a string.
fn keys_only(schema: Schema<'_>) -> Value {
    if schema.is_list() {
        let items = keys_only(schema.element());
        return if items == json!({}) {
            items
        } else {
            json!({"items": items})
        };
    }
    if schema.node["additionalProperties"] != false {
        return json!({});
    }
    let properties: Map<_, _> = schema
        .properties()
        .map(|(key, node)| (key.to_owned(), keys_only(schema.resolve(node))))
        .collect();
    json!({"additionalProperties": false, "properties": properties})
}
