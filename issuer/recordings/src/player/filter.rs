//! Selects sessions by user, pod and time.

use std::time::Duration;

use gatepass_core::timestamp::{Timestamp, parse_duration};

use super::RecordingsError;
use crate::cast::Metadata;
use crate::cli::Filter;

const DAY: Duration = Duration::from_hours(24);
/// The longest time that a shell can stay open, which is the largest allowed value of
/// `session.maxAge`.
const MAX_SESSION_AGE: Duration = Duration::from_hours(30 * 24);

pub(super) struct Conditions {
    filter: Filter,
    since: Timestamp,
    until: Timestamp,
}

impl Conditions {
    pub(super) fn new(filter: Filter, now: Timestamp) -> Result<Self, RecordingsError> {
        let parse_bound = |flag, text: &Option<String>, time_of_day, default| match text {
            Some(text) => parse_time(text, time_of_day, now)
                .ok_or_else(|| RecordingsError::Time(flag, text.clone())),
            None => Ok(default),
        };
        let since = parse_bound("--since", &filter.since, "00:00:00", Timestamp::MIN)?;
        let until = parse_bound("--until", &filter.until, "23:59:59", Timestamp::MAX)?;

        if since > until {
            return Err(RecordingsError::EmptyRange);
        }
        Ok(Self {
            filter,
            since,
            until,
        })
    }

    /// Whether a session that began on this day could match. `day` is the start of the day.
    pub(super) fn may_match_day(&self, day: Timestamp) -> bool {
        day <= self.until && self.matches_end_time(day + DAY + MAX_SESSION_AGE)
    }

    /// Whether a session that began at this time matches, unless it ended before the range.
    pub(super) fn may_match_start(&self, started: Timestamp) -> bool {
        started <= self.until && self.matches_end_time(started + MAX_SESSION_AGE)
    }

    /// Whether a segment that was stored at `modified` may be from the time range. Allows one day
    /// of clock skew, because `modified` comes from the storage's clock.
    pub(super) fn may_match_modified(&self, modified: Timestamp) -> bool {
        self.matches_end_time(modified + DAY)
    }

    pub(super) fn matches_session(&self, session: &Metadata) -> bool {
        let filter = &self.filter;
        let matches_user =
            |name: &String| session.username == *name || session.acting_as.as_ref() == Some(name);
        let matches_pod = |pattern: &String| {
            let (namespace, name) = pattern
                .split_once('/')
                .unwrap_or((&session.namespace, pattern));
            let prefix = name.strip_suffix('*');
            namespace == session.namespace
                && prefix.map_or(session.pod == name, |prefix| {
                    session.pod.starts_with(prefix)
                })
        };

        filter.user.as_ref().is_none_or(matches_user)
            && filter.pod.as_ref().is_none_or(matches_pod)
            && filter
                .namespace
                .as_ref()
                .is_none_or(|name| *name == session.namespace)
    }

    pub(super) fn matches_end_time(&self, end: Timestamp) -> bool {
        end >= self.since
    }
}

fn parse_time(text: &str, time_of_day: &str, now: Timestamp) -> Option<Timestamp> {
    let parse_date = || Timestamp::parse_rfc3339(&format!("{text}T{time_of_day}Z"));
    if let Some(time) = Timestamp::parse_rfc3339(text).or_else(parse_date) {
        return Some(time);
    }

    // These parse as durations, but `08:00:00` means a time of day, and `+1h` the future.
    if text.contains([':', '+']) {
        return None;
    }
    Some(now - parse_duration(text)?.unsigned_abs())
}
