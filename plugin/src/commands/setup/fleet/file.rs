//! Reads and validates a fleet file.

use std::collections::{BTreeMap, HashMap};
use std::path::{self, Path};
use std::{fmt, io};

use gatepass_api::fleet::{check_label_key, check_label_value, check_name};
use gatepass_client::config::settings::{IssuerUrl, Settings};
use gatepass_client::http::{self, HttpError, Trust};
use gatepass_client::keys::sha256_hex;
use gatepass_client::text::document;
use gatepass_text::Reader;
use serde::de::{self, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_saphyr::Spanned;
use url::Url;

use super::error::FleetError;
use crate::cli::parse_ca_hash;
use crate::selector::Labels;

const MAX_CLUSTERS: usize = 5000;
const MAX_LABELS: usize = 32;
const MAX_FILE_MIB: usize = 4;
const MAX_FILE_BYTES: usize = MAX_FILE_MIB * 1024 * 1024;
/// Valid keys and values are ASCII, so a file in a legacy encoding is either read correctly or
/// fails at the offending line.
const READER: Reader = Reader::up_to_mib(MAX_FILE_MIB as u64).lossy();

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) name: String,
    pub(super) url: IssuerUrl,
    pub(super) ca_hash: Option<[u8; 32]>,
    pub(super) labels: Labels,
}

/// The location of a fleet file. A fleet is identified by this location rather than by the file's
/// content, which an attacker may control.
pub(super) enum Source {
    Url {
        url: Url,
        /// The URL with its query replaced by a hash. This form is printed and stored, because a
        /// query may contain a signature or a token.
        redacted: String,
    },
    /// An absolute path. Symbolic links are not resolved, so that the fleet keeps its identity if
    /// an update changes a link's target.
    Path(String),
}

impl Source {
    pub(super) fn parse(text: &str) -> Result<Self, FleetError> {
        if !text.contains("://") {
            let path = path::absolute(document::expand_tilde(Path::new(text)));
            let path = path.map_err(|_| FleetError::InvalidSource)?;
            return Ok(Self::Path(path.to_string_lossy().into()));
        }
        match Url::parse(text) {
            Ok(mut url)
                if url.scheme() == "https"
                    && url.username().is_empty()
                    && url.password().is_none() =>
            {
                url.set_fragment(None);
                let mut redacted = url.clone();
                let hash = url.query().map(|query| sha256_hex(query.as_bytes()));
                redacted.set_query(
                    hash.map(|hash| format!("redacted-{}", &hash[..16]))
                        .as_deref(),
                );
                let redacted = redacted.into();
                Ok(Self::Url { url, redacted })
            }
            _ => Err(FleetError::InvalidSource),
        }
    }

    /// The location as it is printed and stored. A URL's query is redacted.
    pub(super) fn as_str(&self) -> &str {
        match self {
            Self::Url { redacted, .. } => redacted,
            Self::Path(path) => path,
        }
    }

    /// Whether `other` is the same location as this source. A URL's query is ignored, because the
    /// query of a signed URL differs on every run.
    pub(super) fn has_same_location(&self, other: &str) -> bool {
        match self {
            Self::Url { url, .. } => url.as_str().split('?').next() == other.split('?').next(),
            Self::Path(path) => path == other,
        }
    }

    pub(super) async fn read(&self, settings: &Settings) -> Result<Vec<Entry>, FleetError> {
        let text = match self {
            Self::Url { url, .. } => {
                let bytes = download(url, settings.trust(None)).await;
                bytes
                    .map_err(io::Error::other)
                    .and_then(|bytes| READER.decode(&bytes))
            }
            Self::Path(path) => READER.read(Path::new(path)),
        };

        let file = self.as_str().to_owned();
        match text {
            Ok(text) => parse(&text).map_err(|problem| FleetError::Invalid { file, problem }),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(FleetError::Invalid {
                file,
                problem: error.to_string(),
            }),
            Err(error) => Err(FleetError::Unreadable {
                file,
                problem: error.to_string(),
            }),
        }
    }
}

fn too_large_message() -> String {
    format!("it exceeds the limit of {MAX_FILE_MIB} MiB")
}

async fn download(url: &Url, trust: Trust<'_>) -> Result<Vec<u8>, String> {
    let describe = |error| match error {
        HttpError::TooLarge => too_large_message(),
        error => error.to_string(),
    };
    let client = http::client(trust).map_err(describe)?;
    let response = http::execute(client.get(url.clone())).await;
    let response = response.map_err(|error| describe(error.into()))?;
    match response.status() {
        status if status.is_success() => http::read_at_most(response, MAX_FILE_BYTES)
            .await
            .map_err(describe),
        status if status.is_redirection() => Err(format!(
            "the server responded with HTTP status {status}, but redirects are not followed"
        )),
        status => Err(format!("HTTP status {status}")),
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    /// `None` if the key is missing or null. [`parse`] rejects that, so that a truncated file does
    /// not look like an empty fleet.
    clusters: Option<RawEntries>,
}

/// A list of clusters whose deserialization fails as soon as it exceeds [`MAX_CLUSTERS`].
struct RawEntries(Vec<RawEntry>);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct RawEntry {
    name: Spanned<String>,
    url: Spanned<String>,
    ca_hash: Option<Spanned<String>>,
    labels: Option<BTreeMap<String, Spanned<String>>>,
}

impl<'de> Deserialize<'de> for RawEntries {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for RawEntries {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of clusters")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<Self, A::Error> {
        while let Some(entry) = list.next_element()? {
            if self.0.len() == MAX_CLUSTERS {
                return Err(de::Error::custom(format!(
                    "the list exceeds the limit of {MAX_CLUSTERS} clusters"
                )));
            }
            self.0.push(entry);
        }
        Ok(self)
    }
}

/// Parses YAML or JSON. An error names the line.
fn parse(text: &str) -> Result<Vec<Entry>, String> {
    // Remove `.value` from the key path in the error message, because it is a field of `Spanned`
    // and does not appear in the file.
    let document =
        document::from_yaml(text).map_err(|problem| problem.replacen(".value: ", ": ", 1))?;
    let Some(Document {
        clusters: Some(RawEntries(raw)),
    }) = document
    else {
        return Err("it has no list of clusters; for an empty fleet, write `clusters: []`".into());
    };

    let entries: Vec<_> = raw
        .iter()
        .map(RawEntry::validate)
        .collect::<Result<_, _>>()?;

    let mut first_lines = HashMap::new();
    for (raw, entry) in raw.iter().zip(&entries) {
        // Compare names case-insensitively, because names that differ only in case are easy to
        // confuse.
        let unique_fields = [
            ("name", &raw.name, entry.name.to_ascii_lowercase()),
            ("url", &raw.url, entry.url.to_string()),
        ];
        for (key, field, value) in unique_fields {
            if let Some(first_line) = first_lines.insert((key, value), field.referenced.line()) {
                let problem = format!(
                    "the {key} {:?} is already used on line {first_line}",
                    field.value
                );
                return Err(error_at_line(field, problem));
            }
        }
    }

    Ok(entries)
}

impl RawEntry {
    fn validate(&self) -> Result<Entry, String> {
        let Self { name, url, .. } = self;
        check_name(&name.value)
            .map_err(|error| error_at_line(name, format!("the name {:?} {error}", name.value)))?;
        let ca_hash = self.ca_hash.as_ref().map(|hash| {
            parse_ca_hash(&hash.value)
                .map_err(|error| error_at_line(hash, format!("caHash {error}")))
        });

        let mut labels = Labels::new();
        for (key, value) in self.labels.iter().flatten() {
            check_label_key(key)
                .map_err(|error| error_at_line(value, format!("the label key {key:?} {error}")))?;
            check_label_value(&value.value).map_err(|error| {
                error_at_line(value, format!("the label value {:?} {error}", value.value))
            })?;
            if labels.len() == MAX_LABELS {
                return Err(error_at_line(
                    name,
                    format!("the cluster exceeds the limit of {MAX_LABELS} labels"),
                ));
            }
            labels.insert(key.clone(), value.value.clone());
        }

        Ok(Entry {
            name: name.value.clone(),
            url: IssuerUrl::parse(&url.value).map_err(|error| error_at_line(url, error))?,
            ca_hash: ca_hash.transpose()?,
            labels,
        })
    }
}

fn error_at_line(field: &Spanned<String>, problem: impl fmt::Display) -> String {
    format!("line {}: {problem}", field.referenced.line())
}

#[cfg(test)]
mod tests;
