//! Finds the recordings that match the filters, and checks them for damage.

use std::io::Write;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use tokio::time::Instant;

use super::RecordingsError;
use super::archive::{Archive, Damage, missing_between};
use super::filter::Conditions;
use super::summary::Summary;
use crate::cast::{Content, Entry};
use crate::storage::{RecordingId, Segments};

/// How many recordings a search reads at once.
const CONCURRENCY: usize = 64;
/// How many of a recording's last segments a search reads by default. Reading all of them would
/// download the whole storage.
pub(super) const CHECKED_SEGMENTS: usize = 8;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Search<'a> {
    pub(super) archive: &'a Archive,
    pub(super) conditions: Conditions,
    /// The search stops after this many sessions, starting with the newest.
    pub(super) limit: usize,
    pub(super) checked_segments: usize,
}

#[derive(Default)]
pub(super) struct Found {
    /// Oldest first.
    pub(super) sessions: Vec<Summary>,
    /// Whether the limit has left out older sessions.
    pub(super) has_more: bool,
    /// The number of recordings that may match, but whose details could not be read.
    pub(super) unreadable: usize,
}

enum Outcome {
    Match(Box<Summary>),
    NoMatch,
    Unreadable(RecordingsError),
    /// The recording is encrypted to other keys, and nothing was added to it during the time range.
    EarlierWithOtherKey,
}

impl Search<'_> {
    /// Reports progress and each unreadable recording on `warnings`.
    pub(super) async fn run(&self, warnings: &mut dyn Write) -> Result<Found, RecordingsError> {
        let mut found = Found::default();
        let mut searched = 0_u64;
        let mut with_other_key = 0_u64;
        let mut last_progress = Instant::now();

        let days = self.archive.storage.days().await?.into_iter().rev();
        'days: for day in days.filter(|day| self.conditions.may_match_day(*day)) {
            let recordings = self.archive.storage.list_day(day).await?.into_iter().rev();
            let outcomes =
                stream::iter(recordings).map(|(id, segments)| self.examine(id, segments));
            let mut outcomes = outcomes.buffered(CONCURRENCY);
            while let Some(outcome) = outcomes.next().await {
                match outcome {
                    Outcome::Match(_) if found.sessions.len() == self.limit => {
                        found.has_more = true;
                        break 'days;
                    }
                    Outcome::Match(summary) => found.sessions.push(*summary),
                    Outcome::NoMatch => {}
                    Outcome::Unreadable(error) => {
                        writeln!(warnings, "warning: {error}")?;
                        found.unreadable += 1;
                    }
                    Outcome::EarlierWithOtherKey => with_other_key += 1,
                }
                searched += 1;
                if last_progress.elapsed() >= PROGRESS_INTERVAL {
                    let matches = found.sessions.len();
                    writeln!(
                        warnings,
                        "Searched {searched} recordings so far, newest first; {matches} match."
                    )?;
                    last_progress = Instant::now();
                }
            }
        }

        if with_other_key > 0 {
            writeln!(
                warnings,
                "warning: {with_other_key} of the recordings from before --since cannot be \
                 decrypted with any of the --identity keys, and may belong to shells that were \
                 still open"
            )?;
        }

        found.sessions.reverse();
        Ok(found)
    }

    async fn examine(&self, id: RecordingId, segments: Segments) -> Outcome {
        if !self.conditions.may_match_start(id.started()) {
            return Outcome::NoMatch;
        }

        // Most recordings that began before the time range have also ended before it, which their
        // last segment alone shows. Without an end, a shell may have been open for as long as a
        // session can last.
        if !self.conditions.matches_end_time(id.started())
            && let Some(last @ 1..) = segments.numbers.last().copied()
            && let Ok([.., Entry(seconds, Content::End(_))]) = self.archive.read_entries(&id, last, None).await.as_deref()
            // Round up, because the start time is rounded down.
            && !self.conditions.matches_end_time(id.started().add_seconds(seconds.ceil() as i64))
        {
            return Outcome::NoMatch;
        }

        let header = match self.archive.read_header(&id, None).await {
            Ok(header) if self.conditions.matches_session(&header.metadata) => header,
            Ok(_) => return Outcome::NoMatch,
            Err(Damage::NoMatchingKey)
                if !self.conditions.may_match_modified(segments.modified) =>
            {
                return Outcome::EarlierWithOtherKey;
            }
            Err(damage) => return Outcome::Unreadable(RecordingsError::Header(id, damage)),
        };

        let mut summary = Summary::new(id, header);
        let mut previous = 0;
        let numbers: Vec<_> = segments.numbers.range(1..).copied().collect();
        for (index, &number) in numbers.iter().enumerate() {
            summary.problems.extend(missing_between(previous, number));
            previous = number;
            if numbers.len() - index <= self.checked_segments {
                match self.archive.read_entries(&summary.id, number, None).await {
                    Ok(entries) => summary.add_segment(number, entries),
                    Err(damage) => summary.problems.push(damage.describe(number)),
                }
            }
        }

        Outcome::Match(Box::new(summary))
    }
}
