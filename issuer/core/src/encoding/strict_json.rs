//! Strict JSON: no duplicate members, and limits on nesting depth and array length.
//!
//! Duplicates are rejected because parsers disagree about which of two `"sub"` members wins, which
//! an attacker could exploit.

use std::cell::Cell;
use std::fmt;

use gatepass_api::limit;
use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Number, Value};

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("it is not JSON")]
    Syntax,
    #[error("it is not a JSON object")]
    NotAnObject,
    #[error("it contains a duplicate object key")]
    Duplicate,
    #[error("it is nested too deeply")]
    TooDeep,
    #[error("it contains an array that is too long")]
    ListTooLong,
}

/// Parses `bytes` as one JSON object and nothing else.
pub fn parse_object(bytes: &[u8]) -> Result<Map<String, Value>, Error> {
    let failure = Cell::new(None);
    let seed = ValueSeed {
        remaining_depth: limit::DEPTH,
        failure: &failure,
    };

    let mut deserializer = serde_json::Deserializer::from_slice(bytes);
    let value = seed
        .deserialize(&mut deserializer)
        .map_err(|_| failure.get().unwrap_or(Error::Syntax))?;
    deserializer.end().map_err(|_| Error::Syntax)?;

    match value {
        Value::Object(members) => Ok(members),
        _ => Err(Error::NotAnObject),
    }
}

/// Parses one value, which may be nested `remaining_depth` levels deep.
#[derive(Clone, Copy)]
struct ValueSeed<'a> {
    remaining_depth: usize,
    failure: &'a Cell<Option<Error>>,
}

impl ValueSeed<'_> {
    fn fail<E: serde::de::Error>(self, error: Error) -> E {
        self.failure.set(Some(error));
        E::custom(error)
    }

    fn descend<E: serde::de::Error>(self) -> Result<Self, E> {
        match self.remaining_depth.checked_sub(1) {
            Some(remaining_depth) => Ok(Self {
                remaining_depth,
                ..self
            }),
            None => Err(self.fail(Error::TooDeep)),
        }
    }
}

impl<'de> DeserializeSeed<'de> for ValueSeed<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueSeed<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(Value::from(value))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(Value::from(value))
    }

    fn visit_f64<E: serde::de::Error>(self, value: f64) -> Result<Value, E> {
        Number::from_f64(value)
            .map(Value::Number)
            .ok_or_else(|| self.fail(Error::Syntax))
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(Value::String(value.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let inner = self.descend()?;

        let mut list = Vec::new();
        while let Some(value) = access.next_element_seed(inner)? {
            if list.len() == limit::LIST {
                return Err(self.fail(Error::ListTooLong));
            }
            list.push(value);
        }

        Ok(Value::Array(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let inner = self.descend()?;

        let mut members = Map::new();
        while let Some(name) = access.next_key::<String>()? {
            let value = access.next_value_seed(inner)?;
            if members.insert(name, value).is_some() {
                return Err(self.fail(Error::Duplicate));
            }
        }

        Ok(Value::Object(members))
    }
}

#[cfg(test)]
mod tests;
