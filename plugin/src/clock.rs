//! The clock. Only this module reads the system time; other code takes a [`Clock`] or the time as a parameter.

use time::{Duration, OffsetDateTime};

/// A larger offset means a broken clock.
pub const LARGEST_OFFSET: Duration = Duration::days(366);

/// Where the time comes from.
pub trait Clock: Sync {
    /// The local time, which may be wrong.
    fn now(&self) -> OffsetDateTime;
}

/// The system's clock.
pub struct SystemClock;

impl Clock for SystemClock {
    #[expect(clippy::disallowed_methods, reason = "the edge at which the clock is read")]
    fn now(&self) -> OffsetDateTime {
        OffsetDateTime::now_utc()
    }
}

/// How one clock differs from another, as in `90 s behind`. `ahead` is the first minus the second.
pub fn difference(ahead: Duration) -> String {
    let direction = if ahead.is_positive() { "ahead of" } else { "behind" };
    format!("{} s {direction}", ahead.whole_seconds().unsigned_abs())
}

/// A clock that stands still.
#[cfg(test)]
pub(crate) struct At(pub(crate) OffsetDateTime);

#[cfg(test)]
impl Clock for At {
    fn now(&self) -> OffsetDateTime {
        self.0
    }
}
