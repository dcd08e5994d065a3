//! Parses durations entered by users.
//!
//! The issuer's configuration has its own parser, which also accepts forms such as `2 hours`.

use time::Duration;

/// Parses a duration such as `90s`, `12h` or `1d12h`. The format is like Go's, but adds days, and
/// has no signs, fractions or units below a second. A zero duration is an error.
pub fn parse(text: &str) -> Result<Duration, String> {
    let invalid = || {
        format!(
            "{text:?} is not a duration: use whole numbers with the units d, h, m and s, such as \
             7d or 1d12h"
        )
    };

    let mut rest = text;
    let mut seconds = 0_i64;
    while !rest.is_empty() {
        let digit_count = rest.bytes().take_while(u8::is_ascii_digit).count();
        let (number, suffix) = rest.split_at(digit_count);
        let unit_seconds = match suffix.bytes().next() {
            Some(b'd') => 86400,
            Some(b'h') => 3600,
            Some(b'm') => 60,
            Some(b's') => 1,
            Some(_) | None => return Err(invalid()),
        };
        let number: i64 = number.parse().map_err(|_| invalid())?;
        seconds = number
            .checked_mul(unit_seconds)
            .and_then(|part_seconds| seconds.checked_add(part_seconds))
            .ok_or_else(invalid)?;
        rest = &suffix[1..];
    }

    match seconds {
        0 => Err(format!("the duration {text:?} must be greater than zero")),
        seconds => Ok(Duration::seconds(seconds)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_go_durations_with_days() {
        for (text, seconds) in [
            ("90s", 90),
            ("3m", 180),
            ("1h30m", 5400),
            ("7d", 604_800),
            ("1d12h", 129_600),
        ] {
            assert_eq!(parse(text), Ok(Duration::seconds(seconds)), "{text}");
        }
        for text in [
            "",
            "7",
            "d",
            "1.5h",
            "-3m",
            "+3m",
            "3 m",
            "1w",
            "0s",
            "9999999999999999999s",
            "9223372036854775807d",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
