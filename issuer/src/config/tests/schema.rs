//! `config.schema.json`.

use super::*;

/// Validates a value against a JSON schema. Supports only the keywords below.
fn matches_schema(root: &Value, schema: &Value, value: &Value) -> bool {
    let Some(schema) = schema.as_object() else {
        return schema == &Value::Bool(true);
    };
    let matches_any = |schemas: &Value| {
        schemas
            .as_array()
            .unwrap()
            .iter()
            .any(|schema| matches_schema(root, schema, value))
    };
    let has_type = |name: &Value| match name.as_str().unwrap() {
        "object" => value.is_object(),
        "array" => value.is_array(),
        "string" => value.is_string(),
        "integer" => value.is_u64(),
        "boolean" => value.is_boolean(),
        "null" => value.is_null(),
        other => panic!("{other}"),
    };
    schema.iter().all(|(keyword, rule)| match keyword.as_str() {
        "$schema" | "$defs" | "title" | "description" | "default" | "format" | "minimum" => true,
        "$ref" => matches_schema(
            root,
            root.pointer(&rule.as_str().unwrap()[1..]).unwrap(),
            value,
        ),
        "type" => rule
            .as_array()
            .map_or_else(|| has_type(rule), |types| types.iter().any(has_type)),
        "enum" => rule.as_array().unwrap().contains(value),
        "const" => rule == value,
        "anyOf" | "oneOf" => matches_any(rule),
        "items" => value
            .as_array()
            .is_none_or(|items| items.iter().all(|item| matches_schema(root, rule, item))),
        "required" => rule
            .as_array()
            .unwrap()
            .iter()
            .all(|key| !value[key.as_str().unwrap()].is_null()),
        "properties" => value.as_object().is_none_or(|members| {
            let is_allowed = |(key, value): (&String, &Value)| {
                rule.get(key)
                    .is_none_or(|rule| matches_schema(root, rule, value))
            };
            members.iter().all(is_allowed)
        }),
        "additionalProperties" => {
            assert_eq!(rule, &Value::Bool(false));
            let properties = schema["properties"].as_object().unwrap();
            value
                .as_object()
                .is_none_or(|members| members.keys().all(|key| properties.contains_key(key)))
        }
        other => panic!("{other}"),
    })
}

/// Editors and other tools validate configurations against this schema.
#[test]
fn shipped_schema_matches_types() {
    let schema = schemars::schema_for!(Configuration).to_value();
    let fixture = Fixture::new();
    for (old, new, is_valid) in [
        ("", "", true),
        ("ttl: 10m", "ttl: 10", false),
        ("  name: ", "  nmae: ", false),
        ("mode: best-effort", "mode: lax", false),
        ("flows: [browser]", "flows: browser", false),
    ] {
        let value = serde_saphyr::from_str(&fixture.yaml.replacen(old, new, 1)).unwrap();
        assert_eq!(matches_schema(&schema, &schema, &value), is_valid, "{new}");
    }
    let schema_path = concat!(env!("CARGO_MANIFEST_DIR"), "/config.schema.json");
    fakes::generated::assert_current(schema_path.as_ref(), &format!("{schema:#}\n"));
}
