//! Protobuf's well-known types that have a special JSON representation, with the formatting and parsing of
//! timestamps, durations and field masks.

use jiff::civil::DateTime;
use jiff::fmt::temporal::Pieces;
use jiff::{SignedDuration, civil};

use super::ast::camel_case;
use super::types::{MessageType, TypeTable, ValueType};

#[derive(Clone, Copy, PartialEq)]
pub(super) enum WellKnownType {
    Any,
    Timestamp,
    Duration,
    FieldMask,
    /// `google.protobuf.Value`, which represents an arbitrary JSON value.
    Value,
    /// `Struct`, `ListValue` and the scalar wrappers such as `Int32Value`. Their JSON representation is that of
    /// their only field.
    Wrapper,
}

/// The table by which `WellKnownType::detect` recognises the well-known types. Each entry holds the name within
/// `google.protobuf`, the expected field types separated by `; `, and the kind. The fields are numbered
/// consecutively from 1.
const EXPECTED_FIELDS: [(&str, &str, WellKnownType); 16] = [
    ("Any", "string; bytes", WellKnownType::Any),
    ("Timestamp", "int64; int32", WellKnownType::Timestamp),
    ("Duration", "int64; int32", WellKnownType::Duration),
    ("FieldMask", "repeated string", WellKnownType::FieldMask),
    ("Value", "NullValue; double; string; bool; Struct; ListValue", WellKnownType::Value),
    ("Struct", "repeated map<string, Value>", WellKnownType::Wrapper),
    ("ListValue", "repeated Value", WellKnownType::Wrapper),
    ("DoubleValue", "double", WellKnownType::Wrapper),
    ("FloatValue", "float", WellKnownType::Wrapper),
    ("Int64Value", "int64", WellKnownType::Wrapper),
    ("UInt64Value", "uint64", WellKnownType::Wrapper),
    ("Int32Value", "int32", WellKnownType::Wrapper),
    ("UInt32Value", "uint32", WellKnownType::Wrapper),
    ("BoolValue", "bool", WellKnownType::Wrapper),
    ("StringValue", "string", WellKnownType::Wrapper),
    ("BytesValue", "bytes", WellKnownType::Wrapper),
];
const PACKAGE: &str = "google.protobuf.";

impl WellKnownType {
    /// Returns the well-known type that `message` is, if any. A schema reference may redeclare a well-known
    /// type; the type keeps its special JSON representation only if its fields are unchanged.
    pub(super) fn detect(types: &TypeTable, message: &MessageType) -> Option<Self> {
        let name = message.name.full.strip_prefix(PACKAGE)?;
        let (_, shape, well_known) = EXPECTED_FIELDS.iter().find(|shape| shape.0 == name)?;
        let mut fields = Vec::new();
        for (number, field) in (1..).zip(&message.fields) {
            if field.number != number {
                return None;
            }
            let label = if field.is_repeated() { "repeated " } else { "" };
            fields.push(format!("{label}{}", types.describe(field.value_type).replace(PACKAGE, "")));
        }
        (fields.join("; ") == *shape).then_some(*well_known)
    }
}

/// Returns whether JSON's `null` is a value of `value_type`, which is the case for `google.protobuf.NullValue`
/// and `google.protobuf.Value`. For other types, `null` means that the field is not set.
pub(super) fn accepts_null(types: &TypeTable, value_type: ValueType) -> bool {
    match value_type {
        ValueType::Scalar(_) => false,
        ValueType::Enum(id) => types.enumeration(id).name.full.strip_prefix(PACKAGE) == Some("NullValue"),
        ValueType::Message(id) => types.message(id).well_known == Some(WellKnownType::Value),
    }
}

const EPOCH: DateTime = civil::datetime(1970, 1, 1, 0, 0, 0, 0);
const NANOS_MAX: i32 = 999_999_999;
/// The valid seconds of a `Timestamp`, counted from the Unix epoch: from the year 1 to the year 9999.
const TIMESTAMP_SECONDS: std::ops::RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;
/// The maximum magnitude of a `Duration`'s seconds, which is 10,000 years.
const DURATION_SECONDS_MAX: u64 = 315_576_000_000;

pub(super) fn format_timestamp(seconds: i64, nanos: i32) -> Option<String> {
    if !TIMESTAMP_SECONDS.contains(&seconds) || !(0..=NANOS_MAX).contains(&nanos) {
        return None;
    }
    let time = EPOCH.checked_add(SignedDuration::from_secs(seconds)).ok()?;
    Some(format!("{time}{}Z", format_fraction(nanos.unsigned_abs())))
}

pub(super) fn parse_timestamp(text: &str) -> Option<(i64, i32)> {
    let components = Pieces::parse(text).ok()?;
    let time = components.time()?;
    let date_time = components.date().at(time.hour(), time.minute(), time.second(), 0);
    let seconds =
        date_time.duration_since(EPOCH).as_secs() - i64::from(components.to_numeric_offset()?.seconds());
    TIMESTAMP_SECONDS.contains(&seconds).then_some((seconds, time.subsec_nanosecond()))
}

pub(super) fn format_duration(seconds: i64, nanos: i32) -> Option<String> {
    let signs_agree = seconds.signum() * i64::from(nanos.signum()) >= 0;
    if !signs_agree
        || seconds.unsigned_abs() > DURATION_SECONDS_MAX
        || !(-NANOS_MAX..=NANOS_MAX).contains(&nanos)
    {
        return None;
    }
    let sign = if seconds < 0 || nanos < 0 { "-" } else { "" };
    Some(format!("{sign}{}{}s", seconds.unsigned_abs(), format_fraction(nanos.unsigned_abs())))
}

pub(super) fn parse_duration(text: &str) -> Option<(i64, i32)> {
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |text| (-1, text));
    let text = text.strip_suffix('s')?;
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, "0"));
    if fraction.len() > 9 || !seconds.bytes().chain(fraction.bytes()).all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let seconds = seconds.parse::<u64>().ok().filter(|seconds| *seconds <= DURATION_SECONDS_MAX)?;
    let nanos: i32 = format!("{fraction:0<9}").parse().ok()?;
    Some((i64::from(sign) * seconds as i64, sign * nanos))
}

/// Formats nanoseconds as a decimal point followed by three, six or nine digits. Returns an empty string for
/// zero.
fn format_fraction(nanos: u32) -> String {
    let digits = format!(".{nanos:09}");
    if nanos == 0 { String::new() } else { digits.trim_end_matches("000").to_owned() }
}

/// Converts a field mask path to its camel-case JSON form. Returns `None` if parsing that form would not
/// reproduce the path, which includes an empty path and a path with a comma.
pub(super) fn format_mask_path(path: &str) -> Option<String> {
    let camel = camel_case(path);
    (!path.is_empty() && !path.contains(',') && parse_mask_path(&camel) == path).then_some(camel)
}

pub(super) fn parse_mask_path(camel: &str) -> String {
    let mut path = String::new();
    for character in camel.chars() {
        if character.is_ascii_uppercase() {
            path.push('_');
        }
        path.push(character.to_ascii_lowercase());
    }
    path
}
