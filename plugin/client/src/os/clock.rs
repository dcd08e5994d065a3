//! The clock. Only this module reads the system time; other code takes a [`Clock`] or the time as a
//! parameter.

use time::format_description::well_known::Rfc3339;
use time::{Duration, OffsetDateTime};

/// The largest offset between two clocks that the plugin compensates for. A larger offset means
/// that one of the clocks is broken.
pub(crate) const MAX_OFFSET: Duration = Duration::days(366);

pub trait Clock: Sync {
    /// The current time according to this machine's clock, which may be inaccurate.
    fn now(&self) -> OffsetDateTime;
}

pub struct SystemClock;

impl Clock for SystemClock {
    #[expect(
        clippy::disallowed_methods,
        reason = "the only place that reads the system clock"
    )]
    fn now(&self) -> OffsetDateTime {
        OffsetDateTime::now_utc()
    }
}

/// Converts Unix seconds, such as a claim of a token. A value out of range becomes the earliest or
/// the latest time.
pub(crate) fn from_unix(seconds: i64) -> OffsetDateTime {
    OffsetDateTime::UNIX_EPOCH.saturating_add(Duration::seconds(seconds))
}

/// Parses a timestamp of the issuer's protocol.
pub fn from_rfc3339(text: &str) -> Option<OffsetDateTime> {
    OffsetDateTime::parse(text, &Rfc3339).ok()
}

/// For `#[serde(with)]`: stores a time as Unix seconds, and a duration as seconds.
pub mod seconds {
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer};
    use time::{Duration, OffsetDateTime};

    /// `None` stands for JSON's `null`.
    pub trait Seconds: Sized {
        fn store(&self) -> Option<i64>;
        fn load(seconds: Option<i64>) -> Option<Self>;
    }

    impl Seconds for OffsetDateTime {
        fn store(&self) -> Option<i64> {
            Some(self.unix_timestamp())
        }

        fn load(seconds: Option<i64>) -> Option<Self> {
            seconds.map(super::from_unix)
        }
    }

    impl Seconds for Duration {
        fn store(&self) -> Option<i64> {
            Some(self.whole_seconds())
        }

        fn load(seconds: Option<i64>) -> Option<Self> {
            seconds.map(Self::seconds)
        }
    }

    impl<T: Seconds> Seconds for Option<T> {
        fn store(&self) -> Option<i64> {
            self.as_ref()?.store()
        }

        fn load(seconds: Option<i64>) -> Option<Self> {
            Some(T::load(seconds))
        }
    }

    pub fn serialize<S: Serializer>(
        value: &impl Seconds,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        value.store().serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>, T: Seconds>(
        deserializer: D,
    ) -> Result<T, D::Error> {
        T::load(Option::deserialize(deserializer)?)
            .ok_or_else(|| D::Error::custom("expected seconds"))
    }
}

/// Waits until `duration` has passed, including any time for which the machine was suspended.
///
/// Timers stop during suspend, so this also polls the wall clock. The timer still applies if the
/// wall clock is set back.
pub async fn sleep(clock: &dyn Clock, duration: Duration) {
    const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_secs(1);
    let deadline = clock.now().saturating_add(duration);
    let wall_clock = async {
        while clock.now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let _ = tokio::time::timeout(duration.try_into().unwrap_or_default(), wall_clock).await;
}

/// Describes a clock offset, as in `90 s behind`. `offset` is the described clock minus the
/// reference clock.
pub fn describe_offset(offset: Duration) -> String {
    let direction = if offset.is_positive() {
        "ahead of"
    } else {
        "behind"
    };
    format!("{} s {direction}", offset.whole_seconds().unsigned_abs())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicI64, Ordering};

    use tokio::time::Instant;

    use super::*;

    /// A wall clock that jumps by this many seconds after each reading.
    struct JumpingClock(i64, AtomicI64);

    impl Clock for JumpingClock {
        fn now(&self) -> OffsetDateTime {
            from_unix(self.1.fetch_add(self.0, Ordering::Relaxed))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn sleep_ends_at_timer_or_wall_clock_deadline() {
        for (jump, expected_seconds) in [(200, 1), (0, 300), (-200, 300)] {
            let started = Instant::now();
            sleep(
                &JumpingClock(jump, AtomicI64::new(0)),
                Duration::seconds(300),
            )
            .await;
            assert_eq!(started.elapsed().as_secs(), expected_seconds, "{jump}");
        }
    }
}
