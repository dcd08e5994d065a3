//! Rate limiting for log lines that requests can trigger.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Mutex;

use gatepass_core::timestamp::Timestamp;
use gatepass_transport::sync::lock;

/// The maximum number of lines of one kind per second.
const MAX_PER_SECOND: u64 = 10;

/// Allows a few lines of each kind per second, and counts the rest.
#[derive(Debug, Default)]
pub struct LogRateLimiter(Mutex<BTreeMap<&'static str, Window>>);

#[derive(Debug, Default)]
struct Window {
    time: Timestamp,
    lines: u64,
}

impl LogRateLimiter {
    /// Returns `None` if the line must be dropped. Otherwise returns the number of dropped lines
    /// that have not been reported yet.
    pub fn allow(&self, kind: &'static str, now: Timestamp) -> Option<u64> {
        let mut windows = lock(&self.0);
        let window = windows.entry(kind).or_default();
        let mut dropped = 0;
        if window.time != now {
            let previous = mem::replace(
                window,
                Window {
                    time: now,
                    lines: 0,
                },
            );
            dropped = previous.lines.saturating_sub(MAX_PER_SECOND);
        }
        window.lines += 1;
        (window.lines <= MAX_PER_SECOND).then_some(dropped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);

    #[test]
    fn reports_lines_dropped_over_the_limit() {
        let limiter = LogRateLimiter::default();
        let log_burst = |kind, now| {
            (0..2000)
                .filter_map(|_| limiter.allow(kind, now))
                .collect::<Vec<_>>()
        };
        assert_eq!(log_burst("anonymous", NOW), [0; 10]);
        assert_eq!(
            limiter.allow("known", NOW),
            Some(0),
            "each kind has its own limit"
        );
        assert_eq!(
            log_burst("anonymous", NOW.add_seconds(60)),
            [[1990].as_slice(), &[0; 9]].concat()
        );
    }
}
