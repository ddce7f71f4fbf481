//! Parses and formats the points in time that users write: dates, relative times such as `1h ago`, and Unix
//! timestamps.

use highwater_core::time::Timestamp;
use jiff::civil::Time;
use jiff::fmt::temporal::Pieces;
use jiff::tz::{Offset, TimeZone};
use jiff::{Span, Timestamp as Instant};

/// Parses a point in time: `2026-11-22`, `2026-11-22T19:30`, `2026-11-22 19:30:05.250+0200`, `1h ago`, `-1h`,
/// `now`, or `@` followed by a Unix timestamp. An integer of at least 10 digits needs no `@`. A date without a
/// UTC offset is in UTC.
pub fn parse(text: &str) -> Result<Timestamp, String> {
    parse_at(text, Instant::now())
}

/// Parses a duration such as `1h`, `2 days` or ISO 8601's `P1DT2H`, and returns the current time minus that
/// duration.
pub fn parse_ago(text: &str) -> Result<Timestamp, String> {
    let ago = parse_relative(text.trim(), Instant::now());
    ago.map(to_timestamp).ok_or_else(|| format!("{text:?} is no duration; write 1h, 2d or PT30M"))
}

/// Returns whether the time that [`parse`] returns for `text` depends on the current time.
pub fn is_relative(text: &str) -> bool {
    parse_at(text, Instant::UNIX_EPOCH) != parse(text)
}

fn parse_at(text: &str, now: Instant) -> Result<Timestamp, String> {
    let trimmed = text.trim();
    let (digits, has_at_prefix) = match trimmed.strip_prefix('@') {
        Some(digits) => (digits, true),
        None => (trimmed, false),
    };
    let is_unix_timestamp = digits.len() >= 10 && digits.bytes().all(|byte| byte.is_ascii_digit());
    let parsed = if has_at_prefix || is_unix_timestamp { parse_unix_timestamp(digits) } else { None };
    let parsed = parsed.or_else(|| match trimmed {
        "now" => Some(to_timestamp(now)),
        _ if has_at_prefix => parse_relative(digits, now).map(to_timestamp),
        _ => parse_date_time(trimmed).or_else(|| parse_relative(trimmed, now)).map(to_timestamp),
    });
    parsed.ok_or_else(|| {
        format!(
            "{text:?} is no time; write 2026-11-22T19:30:00Z, \"1h ago\", or @ and seconds or milliseconds since 1970"
        )
    })
}

fn to_timestamp(instant: Instant) -> Timestamp {
    Timestamp(instant.as_millisecond())
}

/// Parses a Unix timestamp and infers its unit from the number of digits: 10 or 11 digits are seconds (2001 or
/// later) and may have a fraction, 15 to 17 are microseconds, and 18 or more are nanoseconds. All other lengths
/// are milliseconds.
fn parse_unix_timestamp(text: &str) -> Option<Timestamp> {
    // Accepts the output of `date +%s.%N`.
    let (integer, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_number = |digits: &str| digits.bytes().all(|byte| byte.is_ascii_digit());
    let n: i64 = integer.parse().ok().filter(|_| is_number(integer) && is_number(fraction))?;
    let fraction = fraction.get(..3).unwrap_or(fraction);
    let ms = match n.to_string().len() {
        10 | 11 => format!("{n}{fraction:0<3}").parse().ok()?,
        _ if !fraction.is_empty() => return None,
        ..=14 => n,
        15..=17 => n / 1000,
        _ => n / 1_000_000,
    };
    Some(Timestamp(ms))
}

fn parse_date_time(text: &str) -> Option<Instant> {
    let components = Pieces::parse(text).ok()?;
    // A named time zone would require a time zone database.
    if components.time_zone_annotation().is_some() {
        return None;
    }
    let date_time = components.date().to_datetime(components.time().unwrap_or(Time::midnight()));
    components.to_numeric_offset().unwrap_or(Offset::UTC).to_timestamp(date_time).ok()
}

/// Parses a duration and subtracts it from `now`. The sign is ignored, because users give these times to select
/// records that already exist. Returns `None` if the text is not a duration or the result is out of range.
fn parse_relative(text: &str, now: Instant) -> Option<Instant> {
    let span: Span = text.parse().ok()?;
    let past = now.to_zoned_datetime(TimeZone::UTC).checked_sub(span.abs()).ok()?;
    Some(past.timestamp())
}

/// Formats a timestamp as RFC 3339 in UTC. Returns `none` for −1, and `@` with the milliseconds for any other
/// negative value and for a time too far in the future to have a four-digit year.
pub fn format(timestamp: Timestamp) -> String {
    let ms = timestamp.0;
    // Negative timestamps and years with more than four digits are not real times.
    let instant = Instant::from_millisecond(ms).ok().filter(|_| ms >= 0);
    match instant {
        Some(instant) => instant.strftime("%Y-%m-%dT%H:%M:%S%.3fZ").to_string(),
        None if ms == -1 => "none".to_owned(),
        None => format!("@{ms}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The current time in these tests: 2025-11-22T19:33:20.123Z.
    const NOW: i64 = 1_763_840_000_123;

    fn parse_millis(text: &str) -> Option<i64> {
        let now = Instant::from_millisecond(NOW).expect("a time");
        parse_at(text, now).ok().map(|timestamp| timestamp.0)
    }

    #[test]
    fn parses_dates() {
        for (text, ms) in [
            ("1970-01-01", 0),
            ("2000-02-29T12:00Z", 951_825_600_000),
            ("2025-11-22T19:33:20.123Z", NOW),
            ("2025-11-22 21:33:20.1239+02:00", NOW),
            ("2025-11-22t14:03:20.123-05:30", NOW),
            ("2025-11-22T21:33:20.123+0200", NOW),
            ("2025-11-22T21:33:20.123+02", NOW),
            (" 2025-11-22T19:33:20.123 ", NOW),
        ] {
            assert_eq!(parse_millis(text), Some(ms), "{text}");
        }
    }

    #[test]
    fn infers_unit_of_unix_timestamp_from_its_length() {
        for (text, ms) in [
            ("@1763840000123", NOW),
            ("@1763840000", NOW - 123),
            ("1763840000", NOW - 123),
            ("@1763840000.123456789", NOW),
            ("@1763840000123456", NOW),
            ("@1763840000123456789", NOW),
            ("@17", 17),
            ("@0", 0),
        ] {
            assert_eq!(parse_millis(text), Some(ms), "{text}");
        }
    }

    #[test]
    fn parses_relative_times() {
        for (text, ms) in [
            ("now", NOW),
            ("1h ago", NOW - 3_600_000),
            ("2 hours 30 minutes ago", NOW - 9_000_000),
            ("-1h", NOW - 3_600_000),
            ("@-1h", NOW - 3_600_000),
            ("1d", NOW - 86_400_000),
            ("P1DT1H", NOW - 90_000_000),
        ] {
            assert_eq!(parse_millis(text), Some(ms), "{text}");
        }
        assert!(parse_ago("PT1H").is_ok());
        assert!(parse_ago("2025-11-22").is_err());
    }

    #[test]
    fn rejects_invalid_times() {
        for text in [
            "",
            "yesterday",
            "2025-13-01",
            "2025-02-29",
            "2025-11-22T25:00",
            "2025-11-22T",
            "@-1",
            "@",
            "@17.5",
            "2025-11-22T10:00:00.Z",
            "2025-11-22T10:00+2",
            "2025-11-2\u{e9}",
            "2025-11-22T10:00[Europe/Berlin]",
        ] {
            assert_eq!(parse_millis(text), None, "{text}");
        }
    }

    #[test]
    fn formatted_times_round_trip() {
        for ms in [0, 951_825_600_000, 951_782_399_999, NOW, 1_735_689_599_999, 4_102_444_800_000] {
            assert_eq!(parse(&format(Timestamp(ms))), Ok(Timestamp(ms)), "{}", format(Timestamp(ms)));
        }
        assert_eq!(format(Timestamp(NOW)), "2025-11-22T19:33:20.123Z");
        assert_eq!(format(Timestamp(-1)), "none");
        assert_eq!(format(Timestamp(-2)), "@-2");
        assert_eq!(format(Timestamp(i64::MAX)), format!("@{}", i64::MAX));
    }
}
