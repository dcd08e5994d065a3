//! Formats and parses timestamps as RFC 3339, in UTC and whole seconds. All other code uses Unix seconds.

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Formats Unix seconds as RFC 3339.
pub fn rfc3339(unix_seconds: i64) -> String {
    OffsetDateTime::from_unix_timestamp(unix_seconds)
        .ok()
        .and_then(|time| time.format(&Rfc3339).ok())
        // Unreachable: tokens and certificates with times outside the years 1970 to 9999 were already rejected.
        .unwrap_or_else(|| "9999-12-31T23:59:59Z".into())
}

/// Parses RFC 3339 into Unix seconds.
pub fn parse_rfc3339(text: &str) -> Option<i64> {
    OffsetDateTime::parse(text, &Rfc3339)
        .ok()
        .map(OffsetDateTime::unix_timestamp)
}
