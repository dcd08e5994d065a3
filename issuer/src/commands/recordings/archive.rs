//! Finds, verifies and decrypts recordings.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Write};
use std::path::Path;

use futures_util::{StreamExt as _, stream};
use gatepass_core::encoding::escape::sanitize;
use serde_json::Value;

use super::RecordingsError;
use super::filter::Conditions;
use super::summary::Summary;
use crate::cli::recordings::Source;
use crate::recordings::cast::{Event, Header, Kind};
use crate::recordings::keys::{Identities, hash};
use crate::recordings::storage::{Location, RecordingId, Segments, Storage, StorageError};

/// How many recordings a search reads at once.
const CONCURRENCY: usize = 16;

/// The reason why a segment is unusable. Each message completes a sentence that begins with the segment's name.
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

/// The hashes of a recording's segments, by number.
type Hashes = BTreeMap<u32, String>;

pub(super) struct Archive {
    storage: Storage,
    identities: Identities,
}

impl Archive {
    pub(super) fn open(source: &Source) -> Result<Self, RecordingsError> {
        let mut identities = Identities::default();
        for path in &source.identity {
            identities.add_file(path).map_err(file_error(path))?;
        }
        // Fail if the directory does not exist, so that a mistyped path is not reported as having no recordings.
        if let Location::Directory(path) = &source.storage {
            path.read_dir().map_err(file_error(path))?;
        }
        let storage = Storage::open(&source.storage, Path::new(""))?;
        Ok(Self { storage, identities })
    }

    /// Returns the matching sessions, and the number of recordings that could not be read. Each unreadable recording is reported on
    /// `warnings`.
    pub(super) async fn search(
        &self,
        conditions: &Conditions,
        warnings: &mut dyn Write,
    ) -> Result<(Vec<Summary>, usize), RecordingsError> {
        let mut recordings = self.storage.list(|day| conditions.may_match_day(day)).await?;
        recordings.retain(|_, segments| conditions.may_match_modified(segments.modified));
        let summaries =
            stream::iter(recordings).map(|(id, segments)| self.summarize(id, segments, conditions));
        let mut summaries = summaries.buffered(CONCURRENCY);
        let (mut sessions, mut unreadable) = (Vec::new(), 0);
        while let Some(summary) = summaries.next().await {
            match summary {
                Ok(summary) => sessions.extend(summary),
                Err(error) => {
                    writeln!(warnings, "warning: {error}")?;
                    unreadable += 1;
                }
            }
        }
        Ok((sessions, unreadable))
    }

    async fn summarize(
        &self,
        id: RecordingId,
        segments: Segments,
        conditions: &Conditions,
    ) -> Result<Option<Summary>, RecordingsError> {
        let header = self.read_header(&id, None).await?;
        if !conditions.matches_header(&header) {
            return Ok(None);
        }
        // Use the last readable segment, so that a session is listed even if its last segment is damaged.
        let mut last_event = None;
        for number in segments.numbers.range(1..).rev() {
            last_event = self
                .read_events(&id, *number, None)
                .await
                .unwrap_or_default()
                .pop();
            if last_event.is_some() {
                break;
            }
        }
        let summary = Summary::new(id, header, last_event);
        Ok(conditions
            .matches_end_time(summary.last_activity)
            .then_some(summary))
    }

    pub(super) async fn into_playback(
        self,
        id: RecordingId,
        audit_log: Option<&Path>,
    ) -> Result<Playback, RecordingsError> {
        let hashes = audit_log.map(|path| read_audited_hashes(path, &id).map_err(file_error(path)));
        let hashes = hashes.transpose()?;
        let mut unread_segments = self
            .storage
            .segments(&id)
            .await?
            .ok_or(RecordingsError::NotFound)?
            .numbers;
        unread_segments.extend(hashes.iter().flat_map(Hashes::keys));
        // Segment 0 is the header.
        unread_segments.remove(&0);
        Ok(Playback {
            header: self.read_header(&id, hashes.as_ref()).await?,
            archive: self,
            id,
            hashes,
            unread_segments,
            last_segment: 0,
            events: VecDeque::new(),
            time: 0.0,
            has_ended: false,
            problems: Vec::new(),
        })
    }

    async fn read_header(
        &self,
        id: &RecordingId,
        hashes: Option<&Hashes>,
    ) -> Result<Header, RecordingsError> {
        let header = self.read_segment(id, 0, hashes).await.and_then(|line| {
            let header = serde_json::from_slice::<Header>(&line).ok();
            header
                .filter(|header| header.metadata.id == id.as_str())
                .ok_or(Damage::Invalid)
        });
        header.map_err(|damage| RecordingsError::Header(id.clone(), damage))
    }

    async fn read_events(
        &self,
        id: &RecordingId,
        number: u32,
        hashes: Option<&Hashes>,
    ) -> Result<Vec<Event>, Damage> {
        let lines = self.read_segment(id, number, hashes).await?;
        let events: Result<_, _> = serde_json::Deserializer::from_slice(&lines).into_iter().collect();
        events.map_err(|_| Damage::Invalid)
    }

    async fn read_segment(
        &self,
        id: &RecordingId,
        number: u32,
        hashes: Option<&Hashes>,
    ) -> Result<Vec<u8>, Damage> {
        let segment = self.storage.read(id, number).await.map_err(|error| match error {
            StorageError::Store(object_store::Error::NotFound { .. }) => Damage::Missing,
            other => Damage::Storage(other),
        })?;
        if let Some(hashes) = hashes
            && *hashes.get(&number).ok_or(Damage::NotAudited)? != hash(&segment)
        {
            return Err(Damage::Altered);
        }
        self.identities.decrypt(&segment).map_err(|error| match error {
            age::DecryptError::NoMatchingKeys => Damage::NoMatchingKey,
            _ => Damage::Invalid,
        })
    }
}

/// The events of one recording. Only one segment is in memory at a time. An asciicast marker stands in for each gap: an unreadable
/// segment, or a run of missing ones.
pub(super) struct Playback {
    pub(super) header: Header,
    archive: Archive,
    id: RecordingId,
    hashes: Option<Hashes>,
    unread_segments: BTreeSet<u32>,
    last_segment: u32,
    events: VecDeque<Event>,
    /// The time of the last event that was returned.
    time: f64,
    has_ended: bool,
    problems: Vec<String>,
}

impl Playback {
    pub(super) async fn next(&mut self) -> Option<Event> {
        self.refill_events().await;
        let event = self.events.pop_front()?;
        (self.time, self.has_ended) = (event.0, event.1 == Kind::End);
        Some(event)
    }

    /// The terminal size that the client reported at the start, as columns and rows.
    pub(super) async fn initial_size(&mut self) -> Option<(u16, u16)> {
        self.refill_events().await;
        let resize = self.events.iter().find(|event| event.1 == Kind::Resize)?;
        let (columns, rows) = resize.2.split_once('x')?;
        let size: (u16, u16) = (columns.parse().ok()?, rows.parse().ok()?);
        (size.0 > 0 && size.1 > 0).then_some(size)
    }

    async fn refill_events(&mut self) {
        while self.events.is_empty()
            && let Some(number) = self.unread_segments.pop_first()
        {
            match (self.last_segment + 1, number - 1) {
                (first, last) if first == last => self.record_gap(format!("segment {first} is missing")),
                (first, last) if first < last => {
                    self.record_gap(format!("segments {first} to {last} are missing"))
                }
                _ => {}
            }
            self.last_segment = number;
            match self
                .archive
                .read_events(&self.id, number, self.hashes.as_ref())
                .await
            {
                Ok(events) => self.events.extend(events),
                Err(damage) => self.record_gap(format!("segment {number} {damage}")),
            }
        }
    }

    fn record_gap(&mut self, problem: String) {
        self.events
            .push_back(Event(self.time, Kind::Marker, format!("gap: {problem}")));
        self.problems.push(problem);
    }

    /// Prints a warning for each problem. Fails if a segment was missing or damaged.
    pub(super) fn finish(self, warnings: &mut dyn Write) -> Result<(), RecordingsError> {
        for problem in &self.problems {
            writeln!(warnings, "warning: {problem}")?;
        }
        if !self.has_ended {
            writeln!(
                warnings,
                "warning: the recording has no end: the session is still open, or its last segments were lost"
            )?;
        }
        self.problems
            .is_empty()
            .then_some(())
            .ok_or(RecordingsError::Damaged)
    }
}

/// Reads the recording's segment hashes from the `recording.segment` records in an audit log. Ignores other lines, and any text before a
/// record, such as the prefix that `kubectl logs --prefix` adds.
fn read_audited_hashes(path: &Path, id: &RecordingId) -> io::Result<Hashes> {
    let mut hashes = Hashes::new();
    for line in BufReader::new(File::open(path)?).split(b'\n') {
        let line = line?;
        let line = String::from_utf8_lossy(&line);
        let Some(start) = line.find('{').filter(|_| line.contains(id.as_str())) else {
            continue;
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
    }
    Ok(hashes)
}

fn file_error(path: &Path) -> impl FnOnce(io::Error) -> RecordingsError {
    move |error| RecordingsError::File(path.to_owned(), error)
}
