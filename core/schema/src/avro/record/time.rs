//! Converts Avro dates, times and durations between their underlying numbers and ISO 8601.
//!
//! All arithmetic uses civil times, because the range of jiff's `Timestamp` excludes 9999-12-31, which
//! databases use to mean "never".

use jiff::SignedDuration;
use jiff::civil::{DateTime, Time};
use jiff::fmt::temporal::Pieces;

use crate::avro::logical::{LogicalType, TimeUnit};

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
const NANOS_PER_SECOND: i128 = 1_000_000_000;
const NANOS_PER_DAY: i128 = 86_400 * NANOS_PER_SECOND;

/// Returns the nanoseconds per stored unit and the number of fractional-second digits of a date or time type.
/// Returns `None` for other logical types.
fn resolution(logical: LogicalType) -> Option<(i128, usize)> {
    match logical {
        LogicalType::Date => Some((NANOS_PER_DAY, 0)),
        LogicalType::Time(unit) | LogicalType::Timestamp(unit) | LogicalType::LocalTimestamp(unit) => {
            Some(match unit {
                TimeUnit::Millis => (1_000_000, 3),
                TimeUnit::Micros => (1_000, 6),
                TimeUnit::Nanos => (1, 9),
            })
        }
        LogicalType::Decimal { .. } | LogicalType::BigDecimal | LogicalType::Uuid | LogicalType::Duration => {
            None
        }
    }
}

/// Returns a suffix for an error message that states how many fractional-second digits the time type allows.
pub(super) fn describe_precision(logical: LogicalType) -> String {
    let digits = resolution(logical).map_or(0, |(_, digits)| digits);
    format!(" (seconds have at most {digits} digits after the point)")
}

/// Formats the `stored` int or long of a date, time or timestamp as ISO 8601. Returns `None` for other logical
/// types, if a time of day is out of range, or if the year is outside -9999 to 9999.
pub(super) fn format(logical: LogicalType, stored: i64) -> Option<String> {
    let (unit, digits) = resolution(logical)?;
    let nanos = i128::from(stored) * unit;
    let seconds = i64::try_from(nanos / NANOS_PER_SECOND).ok()?;
    let datetime = EPOCH.checked_add(SignedDuration::new(seconds, (nanos % NANOS_PER_SECOND) as i32)).ok()?;
    match logical {
        LogicalType::Date => Some(datetime.date().to_string()),
        LogicalType::Time(_) if (0..NANOS_PER_DAY).contains(&nanos) => {
            Some(format!("{:.digits$}", datetime.time()))
        }
        LogicalType::Timestamp(_) => Some(format!("{datetime:.digits$}Z")),
        LogicalType::LocalTimestamp(_) => Some(format!("{datetime:.digits$}")),
        _ => None,
    }
}

/// Parses an ISO 8601 date, time or timestamp into the int or long that Avro stores. A UTC offset is required
/// for a timestamp, and forbidden for a date, time or local timestamp. Returns `None` for other logical types,
/// and if the text is malformed, is more precise than the type, or overflows an `i64`.
pub(super) fn parse(logical: LogicalType, text: &str) -> Option<i64> {
    let (unit, _) = resolution(logical)?;
    let nanos = if let LogicalType::Time(_) = logical {
        // jiff would also accept a complete timestamp, and drop its date and offset.
        if !text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b':' | b'.')) {
            return None;
        }
        text.parse::<Time>().ok()?.duration_since(Time::midnight()).as_nanos()
    } else {
        let parsed = Pieces::parse(text).ok()?;
        let offset = parsed.to_numeric_offset();
        if offset.is_some() != matches!(logical, LogicalType::Timestamp(_)) {
            return None;
        }
        let local = parsed.date().to_datetime(parsed.time().unwrap_or(Time::midnight()));
        let offset_seconds = offset.map_or(0, |offset| offset.seconds());
        local.duration_since(EPOCH).as_nanos() - i128::from(offset_seconds) * NANOS_PER_SECOND
    };
    if nanos % unit == 0 { i64::try_from(nanos / unit).ok() } else { None }
}

/// Formats an Avro duration (months, days and milliseconds) like `P1M2DT3.004S`.
pub(super) fn format_duration(bytes: &[u8; 12]) -> String {
    let [months, days, millis] = [0, 1, 2].map(|index| u32::from_le_bytes(bytes.as_chunks().0[index]));
    format!("P{months}M{days}DT{}.{:03}S", millis / 1_000, millis % 1_000)
}

/// Parses a duration such as `P1M2DT3.004S` into Avro's 12 bytes. The inverse of [`format_duration`]. Returns
/// `None` if the text has any other format, or if a part overflows 32 bits.
pub(super) fn parse_duration(text: &str) -> Option<Vec<u8>> {
    let (months, rest) = text.strip_prefix('P')?.strip_suffix('S')?.split_once('M')?;
    let (days, seconds) = rest.split_once("DT")?;
    let (whole_seconds, fraction) = seconds.split_once('.').unwrap_or((seconds, ""));
    if fraction.len() > 3 {
        return None;
    }
    let mut bytes = Vec::new();
    for part in [months, days, &format!("{whole_seconds}{fraction:0<3}")] {
        bytes.extend(part.parse::<u32>().ok()?.to_le_bytes());
    }
    Some(bytes)
}
