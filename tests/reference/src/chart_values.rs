//! Generates `chart-values.md` from the comments in `values.yaml`, with types from
//! `values.schema.json`.
//!
//! A value's description is the comment above it, or after it on the same line. A value without a
//! default is commented out, with an example: `# nodePort: 30443`.

use regex_lite::Regex;
use serde_json::Value;

use crate::page::{assert_current, code_list, prose, read, table};
use crate::schema::{Schema, strings};

const INTRODUCTION: &str = "\
# Chart values

These are the values of the [Helm chart](../../deploy/chart). The [quick start](../quick-start.md) installs it, and
[The Helm chart](../helm-chart.md) has the settings that cluster policies, Argo CD and `helm template` need. `[]` in a name stands
for each item of a list.

Running pods [reload a changed value](../upgrades.md#what-closes-shells), unless this page says that a change replaces the pods.
";

/// Values that the chart passes to the section of the same name in the issuer's configuration.
/// `gateway` is not one of them, because the chart accepts only some of that section's keys.
const CONFIGURATION_SECTIONS: [&str; 4] = ["breakGlass", "keyRotation", "recording", "sudo"];

/// The keys of those sections that exist only in the chart, or have another meaning there.
const CHART_KEYS: [&str; 4] = [
    "breakGlass[].kit",
    "recording.credentialsSecret",
    "recording.existingClaim",
    "sudo[].clusterRole",
];

const STANDARD_POD_VALUES: [&str; 9] = [
    "nodeSelector",
    "tolerations",
    "affinity",
    "podLabels",
    "podAnnotations",
    "extraEnv",
    "extraVolumes",
    "extraVolumeMounts",
    "imagePullSecrets",
];

/// A key in `values.yaml`.
struct Entry<'a> {
    name: String,
    indent: usize,
    schema: Schema<'a>,
    is_required: bool,
    description: String,
    default: &'a Value,
    /// The value of a key that is commented out.
    example: Option<String>,
}

impl Entry<'_> {
    fn has_row(&self) -> bool {
        let name = self.name.as_str();
        match name.split_once(['.', '[']) {
            Some((section, _)) if CONFIGURATION_SECTIONS.contains(&section) => {
                CHART_KEYS.contains(&name)
            }
            _ => !STANDARD_POD_VALUES.contains(&name),
        }
    }
}

#[test]
fn chart_values_page_is_current() {
    let yaml = read("deploy/chart/values.yaml");
    let defaults: Value = serde_saphyr::from_str(&yaml).unwrap();
    let schema: Value = serde_json::from_str(&read("deploy/chart/values.schema.json")).unwrap();
    let schema = Schema::new(&schema);
    let entries = parse(&yaml, schema, &defaults);
    for (key, _) in schema.properties() {
        let is_listed = entries.iter().any(|entry| entry.name == key);
        assert!(
            is_listed,
            "add {key} to values.yaml, commented out if it has no default"
        );
    }

    let rows = entries
        .iter()
        .filter(|entry| entry.has_row())
        .map(|entry| row(entry, &entries));
    let page = format!(
        "{INTRODUCTION}\nThese values for the pods work as in most charts, and a change replaces the pods: {}.\n{}",
        code_list(STANDARD_POD_VALUES),
        table(["Value", "Type", "Default", "Description"], rows)
    );
    assert_current(
        "chart-values",
        "the comments in deploy/chart/values.yaml",
        &page,
    );
}

fn parse<'a>(yaml: &str, root: Schema<'a>, defaults: &'a Value) -> Vec<Entry<'a>> {
    let key_line =
        Regex::new(r"^( *)(# )?( *(?:- )?)(\w+):(?: +([^# ].*?))?(?: +# (.*))?$").unwrap();
    let (mut entries, mut comment) = (Vec::<Entry<'_>>::new(), String::new());
    for line in yaml.lines() {
        let entry = key_line.captures(line).and_then(|parts| {
            let (indent, key) = (parts[1].len() + parts[3].len(), &parts[4]);
            let (prefix, parent, defaults) =
                match entries.iter().rfind(|entry| entry.indent < indent) {
                    Some(list) if list.schema.is_list() => {
                        (format!("{}[].", list.name), list.schema, list.default)
                    }
                    Some(map) => (format!("{}.", map.name), map.schema, map.default),
                    None => (String::new(), root, defaults),
                };
            let trailing_comment = parts.get(6).map(|text| capitalize(text.as_str()));
            Some(Entry {
                name: prefix + key,
                indent,
                schema: parent.property(key)?,
                is_required: parent.requires(key),
                description: format!("{comment} {}", trailing_comment.unwrap_or_default()),
                default: &defaults[key],
                example: parts
                    .get(2)
                    .and(parts.get(5))
                    .map(|value| value.as_str().to_owned()),
            })
        });
        match (&entry, line.trim_start().strip_prefix('#')) {
            (None, Some(text)) => comment += text,
            _ => comment.clear(),
        }
        entries.extend(entry);
    }
    entries
}

fn row(entry: &Entry<'_>, entries: &[Entry<'_>]) -> [String; 4] {
    let Entry { name, schema, .. } = entry;
    let declared_keys = schema.properties().map(|(key, _)| key);
    let keys = declared_keys.chain(strings(&schema.element().node["propertyNames"]["enum"]));
    let (keys_with_row, keys_without_row): (Vec<_>, Vec<_>) = keys.partition(|key| {
        let child = format!("{name}.{key}").replace("[]", "");
        entries
            .iter()
            .any(|other| other.name.replace("[]", "") == child)
    });
    let mut description = prose(&entry.description.replace(" (required)", ""));
    assert!(
        !description.is_empty() || !keys_with_row.is_empty(),
        "{name} needs a comment in values.yaml"
    );
    if CONFIGURATION_SECTIONS.contains(&name.as_str()) {
        let anchor = name.to_lowercase();
        description += &format!(" The [configuration](configuration.md#{anchor}) lists its keys.");
    } else if !keys_without_row.is_empty() {
        let label = if keys_with_row.is_empty() {
            "Keys"
        } else {
            "Other keys"
        };
        description += &format!(" {label}: {}.", code_list(keys_without_row));
    }
    if let Some(example) = entry
        .example
        .as_deref()
        .filter(|value| !["|", "{}"].contains(value))
    {
        description += &format!(" Example: `{example}`.");
    }
    let default = match entry.default {
        Value::Null if entry.is_required => "(required)".into(),
        Value::Null => String::new(),
        Value::Object(_) if !keys_with_row.is_empty() => String::new(),
        value => format!(
            "`{}`",
            value
                .to_string()
                .replace("\":", "\": ")
                .replace(",\"", ", \"")
        ),
    };
    [
        format!("`{name}`"),
        schema.type_name(),
        default,
        description,
    ]
}

fn capitalize(text: &str) -> String {
    let mut text = text.to_owned();
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}
