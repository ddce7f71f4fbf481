//! Parses and formats the times that users write: dates, relative times such as `1h ago`, Unix timestamps, and
//! durations.

use crate::InputError;
use highwater_core::client::position::parse_integer;
use highwater_core::time::Timestamp;
use jiff::civil::Time;
use jiff::fmt::temporal::Pieces;
use jiff::tz::{Offset, TimeZone};
use jiff::{Span, SpanRelativeTo, Timestamp as Instant};
use std::borrow::Cow;
use std::time::Duration;

/// Parses a point in time: `2026-11-22`, `2026-11-22T19:30`, `2026-11-22 19:30:05.250+0200`, `1h ago`, `-1h`,
/// `now`, or `@` followed by a Unix timestamp. An integer of at least 10 digits needs no `@`, unless it also
/// spells a date and time, as `202611221930` does. A date without a UTC offset is in UTC.
pub fn parse(text: &str) -> Result<Timestamp, InputError> {
    parse_at(text, Instant::now())
}

/// Parses a duration such as `1h`, `2 days` or ISO 8601's `P1DT2H`, and returns the current time minus that
/// duration.
pub fn parse_ago(text: &str) -> Result<Timestamp, InputError> {
    let ago = parse_relative(text.trim(), Instant::now());
    ago.map(to_timestamp).ok_or_else(|| InputError::Duration(text.to_owned()))
}

/// Parses a duration such as `500ms`, `2 days` or `PT30M`. A number without a unit counts seconds, and a day has
/// 24 hours.
pub fn parse_duration(text: &str) -> Result<Duration, InputError> {
    let trimmed = text.trim();
    // jiff would read the comma of `1,500 ms` as a decimal separator.
    let (number, unit) = trimmed.split_at(trimmed.find(char::is_alphabetic).unwrap_or(trimmed.len()));
    let ungrouped =
        parse_integer(number).map_or_else(|| trimmed.to_owned(), |number| format!("{number}{unit}"));
    let span = ungrouped.parse::<Span>().or_else(|_| format!("{ungrouped}s").parse());
    let signed = span.and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()));
    signed.and_then(Duration::try_from).map_err(|_| InputError::Duration(text.to_owned()))
}

/// Like [`parse_duration`], but rejects zero.
pub fn parse_positive_duration(text: &str) -> Result<Duration, InputError> {
    match parse_duration(text)? {
        Duration::ZERO => Err(InputError::ZeroDuration),
        duration => Ok(duration),
    }
}

/// Like [`parse_duration`], for a flag that counts whole seconds.
pub fn parse_seconds(text: &str) -> Result<u64, InputError> {
    let duration = parse_duration(text)?;
    match duration.subsec_nanos() {
        0 => Ok(duration.as_secs()),
        _ => Err(InputError::FractionalSeconds(text.to_owned())),
    }
}

/// Like [`parse_seconds`], but rejects zero.
pub fn parse_positive_seconds(text: &str) -> Result<u64, InputError> {
    parse_positive_duration(text).and_then(|_| parse_seconds(text))
}

/// Returns whether the time that [`parse`] returns for `text` depends on the current time.
pub fn is_relative(text: &str) -> bool {
    parse_at(text, Instant::UNIX_EPOCH) != parse(text)
}

fn parse_at(text: &str, now: Instant) -> Result<Timestamp, InputError> {
    let trimmed = text.trim();
    let (digits, has_at_prefix) = match trimmed.strip_prefix('@') {
        Some(digits) => (digits, true),
        None => (trimmed, false),
    };
    // jiff would read `09:00:00` as a duration, and so as nine hours ago.
    let starts_with_hour = digits.split_once(':').is_some_and(|(hour, _)| hour.parse::<u8>().is_ok());
    if starts_with_hour && !digits.ends_with("ago") {
        return Err(InputError::TimeOfDay(text.to_owned()));
    }
    let is_unix_timestamp = digits.len() >= 10 && digits.bytes().all(|byte| byte.is_ascii_digit());
    if is_unix_timestamp
        && !has_at_prefix
        && let Some(instant) = parse_compact_date_time(digits)
    {
        return Err(InputError::AmbiguousTime { digits: digits.to_owned(), date_time: instant.to_string() });
    }
    let parsed = if has_at_prefix || is_unix_timestamp { parse_unix_timestamp(digits) } else { None };
    let parsed = parsed.or_else(|| match trimmed {
        "now" => Some(to_timestamp(now)),
        _ if has_at_prefix => parse_relative(digits, now).map(to_timestamp),
        _ => parse_date_time(trimmed).or_else(|| parse_relative(trimmed, now)).map(to_timestamp),
    });
    parsed.ok_or_else(|| InputError::Time(text.to_owned()))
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

/// Parses an ISO 8601 date or date and time into nanoseconds since 1970. Without a UTC offset it is in UTC.
pub fn parse_date_time_nanos(text: &str) -> Option<i128> {
    parse_date_time(text).map(|instant| instant.as_nanosecond())
}

/// Parses a time of day such as `09:30` or `09:30:00.250` into nanoseconds since midnight.
pub fn parse_time_of_day_nanos(text: &str) -> Option<i128> {
    text.parse::<Time>().ok().map(|time| time.duration_since(Time::midnight()).as_nanos())
}

/// Parses `YYYYMMDDhhmm`, with optional seconds, in the years 2000 to 2099. Ten digits are always Unix seconds.
fn parse_compact_date_time(digits: &str) -> Option<Instant> {
    let (date, time) = digits.split_at_checked(8)?;
    let is_compact = date.starts_with("20") && matches!(time.len(), 4 | 6);
    if is_compact { parse_date_time(&format!("{date}T{time}")) } else { None }
}

/// Converts a zone that follows a space, as in `19:30 +0200` or `19:30 UTC`, to ISO 8601's form.
fn normalize_zone(text: &str) -> Cow<'_, str> {
    match text.rsplit_once(' ') {
        Some((time, "UTC" | "utc" | "GMT" | "gmt" | "Z")) if time.contains(':') => format!("{time}Z").into(),
        Some((time, offset)) if time.contains(':') && offset.starts_with(['+', '-']) => {
            format!("{time}{offset}").into()
        }
        _ => text.into(),
    }
}

fn parse_date_time(text: &str) -> Option<Instant> {
    let text = normalize_zone(text);
    let components = Pieces::parse(text.as_bytes()).ok()?;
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
            ("2025-11-22 21:33:20.123 +0200", NOW),
            ("2025-11-22 14:03:20.123 -05:30", NOW),
            ("2025-11-22 19:33:20.123 UTC", NOW),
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
    fn rejects_a_number_that_is_also_a_compact_time() {
        for digits in ["202701021200", "20270102120000"] {
            let error = parse(digits).expect_err(digits).to_string();
            assert!(
                error.contains("2027-01-02T12:00:00Z") && error.contains(&format!("@{digits}")),
                "{error}"
            );
        }
        assert_eq!(parse_millis("@202701021200"), Some(202_701_021_200));
        assert_eq!(parse_millis("202713021200"), Some(202_713_021_200));
        assert_eq!(parse_millis("2027010212000"), Some(2_027_010_212_000));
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
    fn parses_the_durations_that_commands_print() {
        for (text, ms) in [
            ("90", 90_000),
            ("0.5 s", 500),
            ("1,500 ms", 1500),
            ("5 min", 300_000),
            ("1h30m", 5_400_000),
            ("2 days", 172_800_000),
            ("PT30M", 1_800_000),
        ] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        for text in ["", "0", "-5s", "soon", "1 month", "1500ms"] {
            assert!(parse_positive_seconds(text).is_err(), "{text}");
        }
    }

    #[test]
    fn rejects_invalid_times() {
        for text in [
            "",
            "yesterday",
            "09:00:00",
            "9:00",
            "@09:00:00.250",
            "2025-13-01",
            "2025-02-29",
            "2025-11-22T25:00",
            "2025-11-22T",
            "2025-11-22 10:00 CST",
            "2025-11-22 10:00+02:00 UTC",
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
