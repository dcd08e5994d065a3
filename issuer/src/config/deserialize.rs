//! Converts parsed YAML to the configuration's types, and suggests quotes when YAML has read a
//! string as a number or a boolean.

use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_path_to_error::{Error, Path, Segment, deserialize};

use super::InvalidSetting;

/// Keys whose default is less secure than the value that the operator forgot to fill in, such as
/// the system's CAs in place of a private one. Each entry is the end of a key's path. Adding a key
/// stops existing configurations that leave it empty from loading.
const NEED_A_VALUE: [&str; 6] = [
    ".acr",
    ".approval",
    ".authority",
    ".certificateAuthority",
    ".mode",
    ".publicAuthority",
];

/// Removes keys without a value, such as a section whose lines are all commented out, so that their
/// defaults apply.
fn remove_nulls(value: &mut Value, path: &str) -> Result<(), InvalidSetting> {
    match value {
        Value::Object(members) => {
            for (key, member) in members.iter_mut() {
                let path = format!("{path}.{key}");
                // An example's claims are data, not settings.
                if member.is_null()
                    && !path.contains("].claims.")
                    && NEED_A_VALUE.iter().any(|end| path.ends_with(end))
                {
                    return Err(InvalidSetting::new(
                        &path[1..],
                        "has no value: set one, or remove the key to use the default",
                    ));
                }
                remove_nulls(member, &path)?;
            }
            members.retain(|_, member| !member.is_null());
        }
        Value::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                remove_nulls(item, &format!("{path}[{index}]"))?;
            }
        }
        _ => {}
    }
    Ok(())
}

/// Deserializes `document`. Never converts a number or boolean to a string, because the YAML parser
/// has already lost the original text of values such as `1.10`, `007` and `on`.
pub(super) fn from_value<T: DeserializeOwned>(mut document: Value) -> Result<T, InvalidSetting> {
    remove_nulls(&mut document, "")?;
    let error = match deserialize(&document) {
        Ok(typed) => return Ok(typed),
        Err(error) => error,
    };

    let path = error.path().to_string();
    let Some(value) = value_at(&mut document, error.path()) else {
        return Err(error.into());
    };
    let kind = match value {
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        _ => return Err(error.into()),
    };

    // Retry with the value as a string, and recommend quotes only if that fixes the error.
    *value = value.to_string().into();
    let has_same_path = |other: &Error<_>| other.path().to_string() == path;
    Err(
        match deserialize::<_, T>(&document).err().filter(has_same_path) {
            None => InvalidSetting::new(
                &path,
                format!("YAML reads this value as {kind}; put it in quotes"),
            ),
            // For an enum, report the error from the retry, because only that error lists the
            // allowed values.
            Some(retry_error) if error.to_string().ends_with("expected string or map") => {
                retry_error.into()
            }
            Some(_) => error.into(),
        },
    )
}

fn value_at<'a>(document: &'a mut Value, path: &Path) -> Option<&'a mut Value> {
    path.iter()
        .try_fold(document, |value, segment| match segment {
            Segment::Seq { index } => value.get_mut(index),
            Segment::Map { key } | Segment::Enum { variant: key } => value.get_mut(key),
            Segment::Unknown => None,
        })
}
