//! Reads Kubernetes objects that other clients may have written.

use std::fmt;

use serde::de::{DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};

/// Far more than Gatepass's own objects need, and far less than serde_json's limit of 128.
const MAX_DEPTH: usize = 32;

/// An object without its `metadata.managedFields`, in which very deeply nested values are null.
///
/// The API server stores objects that do not parse as a [`Value`], and one of them would fail a
/// whole list: they can have thousands of levels, or the key that serde_json reserves for its
/// `RawValue`. That key also rules out reading them as raw values.
#[derive(Debug, Default)]
pub struct PrunedJson(pub Value);

impl<'de> Deserialize<'de> for PrunedJson {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Position::default().deserialize(deserializer).map(Self)
    }
}

/// Where a value is in the object.
#[derive(Default)]
struct Position {
    depth: usize,
    is_metadata: bool,
}

impl Position {
    fn child(&self, key: Option<&str>) -> Self {
        Self {
            depth: self.depth + 1,
            is_metadata: self.depth == 0 && key == Some("metadata"),
        }
    }
}

impl<'de> DeserializeSeed<'de> for Position {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        if self.depth > MAX_DEPTH {
            // serde_json skips a value without recursion, so its limit does not apply.
            return IgnoredAny::deserialize(deserializer).map(|_| Value::Null);
        }
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Position {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut map = Map::new();
        while let Some(key) = entries.next_key::<String>()? {
            if self.is_metadata && key == "managedFields" {
                entries.next_value::<IgnoredAny>()?;
                continue;
            }

            let value = entries.next_value_seed(self.child(Some(&key)))?;
            map.insert(key, value);
        }
        Ok(map.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element_seed(self.child(None))? {
            list.push(item);
        }
        Ok(Value::Array(list))
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn removes_only_the_managed_fields() {
        let expected = json!({
            "metadata": {"labels": {"managedFields": "a"}},
            "spec": {
                "metadata": {"managedFields": [null, true, -1, u64::MAX, 0.5]},
                "reason": "{\"$serde_json::private::RawValue",
            },
        });
        let mut stored = expected.clone();
        stored["metadata"]["managedFields"] = json!([{"manager": "kubectl"}]);

        let PrunedJson(object) = serde_json::from_str(&stored.to_string()).unwrap();

        assert_eq!(object, expected);
    }
}
