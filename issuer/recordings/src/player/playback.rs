//! Reads one recording from start to end, and notes everything that is missing from it.

use std::collections::{BTreeSet, VecDeque};
use std::io::Write;
use std::path::Path;

use serde::Serialize;

use super::RecordingsError;
use super::archive::{
    Archive, Damage, Hashes, file_error, missing_between, out_of_order, read_audited_hashes,
};
use super::terminal::escape;
use crate::cast::{Content, Entry, GAP_PREFIX, Header, Metadata};
use crate::storage::RecordingId;

const NO_END: &str =
    "the recording has no end: the session is still open, or its last segments were lost";

/// What is known about a session.
#[derive(Serialize)]
#[serde(untagged)]
pub(super) enum Details {
    Known(Box<Metadata>),
    /// The first segment is unusable.
    Lost {
        id: String,
    },
}

/// The entries of one recording. Only one segment is in memory at a time. A marker stands in for
/// each unreadable segment, for each run of missing ones, and for a missing end.
pub(super) struct Playback {
    pub(super) header: Header<Details>,
    archive: Archive,
    id: RecordingId,
    hashes: Option<Hashes>,
    unread_segments: BTreeSet<u32>,
    last_segment: u32,
    entries: VecDeque<Entry>,
    /// The time of the last entry that was read.
    time: f64,
    has_ended: bool,
    /// Why the recording is incomplete.
    problems: Vec<String>,
    /// What may be incomplete, although nothing is known to be lost.
    caveats: BTreeSet<&'static str>,
}

impl Playback {
    pub(super) async fn open(
        archive: Archive,
        id: RecordingId,
        audit_log: Option<&Path>,
    ) -> Result<Self, RecordingsError> {
        let hashes = audit_log.map(|path| read_audited_hashes(path, &id).map_err(file_error(path)));
        let hashes = hashes.transpose()?;

        let mut numbers = archive
            .storage
            .segments(&id)
            .await?
            .unwrap_or_default()
            .numbers;

        let header = archive.read_header(&id, hashes.as_ref()).await;
        if matches!(header, Err(Damage::NoMatchingKey)) && archive.lacks_key(&id, &numbers).await {
            return Err(RecordingsError::Header(id, Damage::NoMatchingKey));
        }

        numbers.extend(hashes.iter().flat_map(Hashes::keys));
        if numbers.is_empty() {
            return Err(RecordingsError::NotFound);
        }

        // Segment 0 is the header.
        numbers.remove(&0);
        let mut playback = Self {
            header: Header::new(id.started(), Details::Lost { id: id.to_string() }),
            archive,
            id,
            hashes,
            unread_segments: numbers,
            last_segment: 0,
            entries: VecDeque::new(),
            time: 0.0,
            has_ended: false,
            problems: Vec::new(),
            caveats: BTreeSet::new(),
        };

        match header {
            Ok(header) => {
                playback.header =
                    Header::new(header.timestamp, Details::Known(Box::new(header.metadata)))
            }
            Err(damage) => playback.add_gap(damage.describe(0)),
        }
        Ok(playback)
    }

    pub(super) async fn next(&mut self) -> Option<Entry> {
        if self.entries.is_empty() {
            self.read_next_segment().await;
        }
        if self.entries.is_empty() && !self.has_ended && self.caveats.insert(NO_END) {
            return Some(Entry(self.time, Content::Marker(NO_END.to_owned())));
        }
        self.entries.pop_front()
    }

    /// Puts the terminal size that the client reported at the start into the header. Call this
    /// before [`Self::next`].
    pub(super) async fn read_initial_size(&mut self) {
        self.read_next_segment().await;
        let first_resize = self.entries.iter().find_map(|entry| match &entry.1 {
            Content::Resize(size) => size.split_once('x'),
            _ => None,
        });
        if let Some((columns, rows)) = first_resize
            && let (Ok(width @ 1..), Ok(height @ 1..)) =
                (columns.parse::<u16>(), rows.parse::<u16>())
        {
            self.header.width = width;
            self.header.height = height;
        }
    }

    /// Adds at least one entry, unless all segments have been read.
    async fn read_next_segment(&mut self) {
        let Some(number) = self.unread_segments.pop_first() else {
            return;
        };

        if let Some(problem) = missing_between(self.last_segment, number) {
            self.add_gap(problem);
        }
        self.last_segment = number;

        let entries = match self
            .archive
            .read_entries(&self.id, number, self.hashes.as_ref())
            .await
        {
            Ok(entries) => entries,
            Err(damage) => return self.add_gap(damage.describe(number)),
        };
        if let Some(problem) = out_of_order(number, &entries, self.time, self.has_ended) {
            self.add_gap(problem);
        }

        for entry in entries {
            if let Some(reason) = entry.gap_reason() {
                self.problems
                    .push(format!("part of the session was not recorded: {reason}"));
            }
            match entry.1 {
                Content::End(_) => self.has_ended = true,
                Content::Unknown => {
                    self.caveats.insert(
                        "the recording has events that this version of \
                        gatepass-issuer cannot show; upgrade it",
                    );
                }
                _ => {}
            }
            self.time = entry.0;
            self.entries.push_back(entry);
        }
    }

    fn add_gap(&mut self, problem: String) {
        let marker = Content::Marker(format!("{GAP_PREFIX}{problem}"));
        self.entries.push_back(Entry(self.time, marker));
        self.problems.push(problem);
    }

    /// Adds a warning unless the recording is known to keep standard error apart from standard
    /// output. A terminal has only one stream.
    pub(super) fn warn_if_stderr_is_mixed(&mut self) {
        if !matches!(&self.header.metadata, Details::Known(session) if session.stderr_marked || session.tty)
        {
            self.caveats.insert(
                "this recording may have standard error mixed into standard output, as earlier \
                 versions stored them together; an archive from `kubectl cp` can then unpack to \
                 wrong contents",
            );
        }
    }

    /// Prints the warnings. Fails if part of the recording is known to be missing.
    pub(super) fn finish(self, warnings: &mut dyn Write) -> Result<(), RecordingsError> {
        for warning in self.problems.iter().map(String::as_str).chain(self.caveats) {
            writeln!(warnings, "warning: {}", escape(warning))?;
        }
        if self.problems.is_empty() {
            Ok(())
        } else {
            Err(RecordingsError::Damaged)
        }
    }
}
