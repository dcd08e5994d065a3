//! `fleet-entry`: prints this cluster's entry for a fleet file.

use std::collections::BTreeMap;

use gatepass_api::fleet::{SyntaxError, check_name};
use serde::Serialize;

use crate::cli::FleetEntryArgs;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum FleetEntryError {
    #[error("in a fleet file, the cluster name {0:?} {1}; choose another with --name")]
    Name(String, #[source] SyntaxError),
    #[error("--label {0} is given more than once")]
    DuplicateLabel(String),
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Entry<'a> {
    name: &'a str,
    url: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    ca_hash: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    labels: BTreeMap<&'a str, &'a str>,
}

/// Renders the entry as a YAML list item, which can be appended to a file that ends with the
/// `clusters` list.
pub(super) fn render(
    args: &FleetEntryArgs,
    cluster_name: &str,
    url: &str,
    ca_hash: Option<String>,
) -> Result<String, FleetEntryError> {
    let name = args.name.as_deref().unwrap_or(cluster_name);
    check_name(name).map_err(|error| FleetEntryError::Name(name.into(), error))?;

    let mut labels = BTreeMap::new();
    for (key, value) in &args.labels {
        if labels.insert(key.as_str(), value.as_str()).is_some() {
            return Err(FleetEntryError::DuplicateLabel(key.clone()));
        }
    }

    let entry = Entry {
        name,
        url,
        ca_hash,
        labels,
    };

    // Write long strings inline too; by default they would become YAML block scalars.
    let options = serde_saphyr::ser_options! { prefer_block_scalars: false };
    Ok(serde_saphyr::to_string_with_options(&vec![entry], options)
        .expect("strings can be written as YAML"))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use serde_json::{Value, json};

    use super::*;
    use crate::cli::{Cli, Command};

    fn parse(flags: &[&str]) -> Option<FleetEntryArgs> {
        let args = ["gatepass-issuer", "fleet-entry", "--config=issuer.yaml"];
        match Cli::try_parse_from(args.iter().chain(flags)).ok()?.command {
            Command::FleetEntry(args) => Some(args),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn entries_can_be_concatenated() {
        let labelled_args = parse(&["--name=eu", "--label=pci=true", "--label=tier=1"]).unwrap();
        let first = render(
            &labelled_args,
            "prod",
            "https://a",
            Some("sha256:00".into()),
        )
        .unwrap();
        let second = render(&parse(&[]).unwrap(), "dev", "https://b", None).unwrap();
        let file: Value = serde_saphyr::from_str(&format!("clusters:\n{first}{second}")).unwrap();
        let expected = json!([
            {
                "name": "eu",
                "url": "https://a",
                "caHash": "sha256:00",
                "labels": {"pci": "true", "tier": "1"},
            },
            {"name": "dev", "url": "https://b"},
        ]);
        assert_eq!(file["clusters"], expected);
    }

    #[test]
    fn rejects_invalid_names_and_labels() {
        for label in ["--label=env", "--label==prod", "--label=env=a b"] {
            assert!(parse(&[label]).is_none(), "{label}");
        }
        let error_for = |flags: &[&str], name| {
            render(&parse(flags).unwrap(), name, "https://a", None).unwrap_err()
        };
        assert!(matches!(
            error_for(&[], "Prod (EU)"),
            FleetEntryError::Name(..)
        ));
        assert_eq!(
            error_for(&["--label=a=1", "--label=a=2"], "prod"),
            FleetEntryError::DuplicateLabel("a".into())
        );
    }

    #[test]
    fn quotes_values_that_yaml_would_convert() {
        for text in [
            "83e4721",
            "007",
            "0x1f",
            "1_000",
            "no",
            "null",
            "2026-01-02",
        ] {
            let args = parse(&[&format!("--label={text}={text}")]).unwrap();
            let entry = render(&args, text, "https://a", None)
                .unwrap()
                .replace('\'', "\"");
            assert_eq!(entry.matches(&format!("{text:?}")).count(), 3, "{entry}");
        }
    }
}
