//! Reads, verifies and decrypts the segments of recordings.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::path::Path;

use gatepass_escape::sanitize;
use serde_json::Value;

use super::RecordingsError;
use crate::cast::{Entry, Header, decode};
use crate::cli::Source;
use crate::keys::{Identities, hash};
use crate::storage::{Location, RecordingId, Storage, StorageError};

/// The reason why a segment is unusable. Each message completes a sentence that begins with the
/// segment's name.
#[derive(Debug, thiserror::Error)]
pub enum Damage {
    #[error("is missing")]
    Missing,
    #[error("cannot be downloaded: {}", sanitize(&.0.to_string(), 2000))]
    Storage(StorageError),
    #[error("has no hash in the audit log, so it is forged or the audit log is incomplete")]
    NotAudited,
    #[error("does not match its hash in the audit log, so it was changed after it was written")]
    Altered,
    #[error("cannot be decrypted with any of the --identity keys")]
    NoMatchingKey,
    #[error("is damaged, or is not part of this recording")]
    Invalid,
}

impl Damage {
    pub(super) fn describe(&self, number: u32) -> String {
        format!("segment {number} {self}")
    }
}

/// Describes the segments that are missing between two stored ones, if any are.
pub(super) fn missing_between(previous: u32, next: u32) -> Option<String> {
    match next - previous {
        0 | 1 => None,
        2 => Some(Damage::Missing.describe(previous + 1)),
        _ => Some(format!(
            "segments {} to {} are missing",
            previous + 1,
            next - 1
        )),
    }
}

/// Describes a segment that cannot follow the previous one, whose last entry was at
/// `previous_time`.
pub(super) fn out_of_order(
    number: u32,
    entries: &[Entry],
    previous_time: f64,
    has_ended: bool,
) -> Option<String> {
    let starts_earlier = entries.first().is_some_and(|entry| entry.0 < previous_time);
    (has_ended || starts_earlier).then(|| format!("segment {number} is out of order"))
}

/// The hashes of a recording's segments, by number.
pub(super) type Hashes = BTreeMap<u32, String>;

pub(super) struct Archive {
    pub(super) storage: Storage,
    identities: Identities,
}

impl Archive {
    pub(super) fn open(source: &Source) -> Result<Self, RecordingsError> {
        let mut identities = Identities::default();
        for path in &source.identity {
            identities.add_file(path).map_err(file_error(path))?;
        }
        // Fail if the directory does not exist, so that a mistyped path is not reported as having
        // no recordings.
        if let Location::Directory(path) = &source.storage {
            path.read_dir().map_err(file_error(path))?;
        }
        let storage = Storage::open(&source.storage, Path::new(""))?;
        Ok(Self {
            storage,
            identities,
        })
    }

    pub(super) async fn read_header(
        &self,
        id: &RecordingId,
        hashes: Option<&Hashes>,
    ) -> Result<Header, Damage> {
        let line = self.read_segment(id, 0, hashes).await?;
        let header = serde_json::from_slice::<Header>(&line).ok();
        header
            .filter(|header| header.metadata.id == id.as_str())
            .ok_or(Damage::Invalid)
    }

    pub(super) async fn read_entries(
        &self,
        id: &RecordingId,
        number: u32,
        hashes: Option<&Hashes>,
    ) -> Result<Vec<Entry>, Damage> {
        decode(&self.read_segment(id, number, hashes).await?).ok_or(Damage::Invalid)
    }

    /// Whether the last of a recording's segments is encrypted to other keys. If the first one is
    /// too, the auditor lacks the key. If not, the first one is damaged.
    pub(super) async fn lacks_key(&self, id: &RecordingId, numbers: &BTreeSet<u32>) -> bool {
        let last = numbers.last().copied().unwrap_or(0);
        matches!(
            self.read_segment(id, last, None).await,
            Err(Damage::NoMatchingKey)
        )
    }

    async fn read_segment(
        &self,
        id: &RecordingId,
        number: u32,
        hashes: Option<&Hashes>,
    ) -> Result<Vec<u8>, Damage> {
        let segment = self
            .storage
            .read(id, number)
            .await
            .map_err(|error| match error {
                StorageError::Store(object_store::Error::NotFound { .. }) => Damage::Missing,
                other => Damage::Storage(other),
            })?;
        if let Some(hashes) = hashes
            && *hashes.get(&number).ok_or(Damage::NotAudited)? != hash(&segment)
        {
            return Err(Damage::Altered);
        }
        self.identities
            .decrypt(&segment)
            .map_err(|error| match error {
                age::DecryptError::NoMatchingKeys => Damage::NoMatchingKey,
                _ => Damage::Invalid,
            })
    }
}

/// Reads the recording's segment hashes from the `recording.segment` records in an audit log.
/// Ignores other lines, and any text before a record, such as the prefix that
/// `kubectl logs --prefix` adds.
pub(super) fn read_audited_hashes(path: &Path, id: &RecordingId) -> io::Result<Hashes> {
    let mut hashes = Hashes::new();
    gatepass_text::lines(File::open(path)?, |line| {
        if !line.contains(id.as_str()) {
            return;
        }
        let Some(start) = line.find('{') else {
            return;
        };
        let record: Value = serde_json::from_str(&line[start..]).unwrap_or_default();
        let segment = &record["segment"];
        if record["event"] == "recording.segment"
            && segment["recording"] == id.as_str()
            && let Some(number) = segment["number"]
                .as_u64()
                .and_then(|number| u32::try_from(number).ok())
            && let Some(sha256) = segment["sha256"].as_str()
        {
            hashes.entry(number).or_insert_with(|| sha256.to_owned());
        }
    })?;
    Ok(hashes)
}

pub(super) fn file_error(path: &Path) -> impl FnOnce(io::Error) -> RecordingsError {
    move |error| RecordingsError::File(path.to_owned(), error)
}
