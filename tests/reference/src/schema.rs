//! Navigates the JSON Schemas of `issuer.yaml` and of the chart's values.

use serde_json::Value;

/// A node of a schema, with its references resolved.
#[derive(Clone, Copy)]
pub(crate) struct Schema<'a> {
    root: &'a Value,
    pub(crate) node: &'a Value,
}

impl<'a> Schema<'a> {
    pub(crate) fn new(root: &'a Value) -> Self {
        Self { root, node: root }
    }

    /// Returns `node`, which must be in the same document, after following `$ref`s. An optional
    /// value, `anyOf: [T, null]`, resolves to `T`.
    pub(crate) fn resolve(self, node: &'a Value) -> Self {
        if let Some(reference) = node["$ref"].as_str() {
            return self.resolve(
                self.root
                    .pointer(reference.trim_start_matches('#'))
                    .unwrap(),
            );
        }
        match node["anyOf"].as_array().map(Vec::as_slice) {
            Some([value, null]) if null["type"] == "null" => self.resolve(value),
            _ => Self { node, ..self },
        }
    }

    /// Returns the schema of a list's items, or `self` if this node is not a list.
    pub(crate) fn element(self) -> Self {
        self.node
            .get("items")
            .map_or(self, |items| self.resolve(items))
    }

    pub(crate) fn is_list(self) -> bool {
        self.types().contains(&"array")
    }

    pub(crate) fn property(self, key: &str) -> Option<Self> {
        Some(self.resolve(self.element().node["properties"].get(key)?))
    }

    /// The declared properties of an object, or of a list's items. Their `$ref`s are not resolved,
    /// because the description is stored next to the `$ref` and would be lost.
    pub(crate) fn properties(self) -> impl Iterator<Item = (&'a str, &'a Value)> {
        let properties = self.element().node["properties"]
            .as_object()
            .into_iter()
            .flatten();
        properties.map(|(key, node)| (key.as_str(), node))
    }

    pub(crate) fn requires(self, key: &str) -> bool {
        strings(&self.element().node["required"]).contains(&key)
    }

    /// Returns the type's name in YAML terms, such as "list" and "map".
    pub(crate) fn type_name(self) -> String {
        let names = self.types().into_iter().map(|name| match name {
            "array" => "list",
            "object" => "map",
            other => other,
        });
        let names: Vec<_> = names.collect();
        // Enumerations declare no type.
        if names.is_empty() {
            "string".into()
        } else {
            names.join(" or ")
        }
    }

    fn types(self) -> Vec<&'a str> {
        let mut types = strings(&self.node["type"]);
        types.retain(|name| *name != "null");
        types
    }
}

/// Reads a string, or the strings in a list.
pub(crate) fn strings(value: &Value) -> Vec<&str> {
    let values = value
        .as_array()
        .map_or(std::slice::from_ref(value), Vec::as_slice);
    values.iter().filter_map(Value::as_str).collect()
}
