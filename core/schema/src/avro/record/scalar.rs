//! Decodes and encodes Avro's scalar values: primitives, enums and fixed types, including their logical types.

use super::decimal::{self, AvroDecimal};
use super::wire::{WireError, WireReader, write_bytes, write_count, write_long};
use super::{JsonDialect, time};
use crate::avro::format_names;
use crate::avro::logical::LogicalType;
use crate::avro::model::{AvroType, Primitive, TypeShape};
use crate::json::{Json, JsonNumber, JsonValue, java_double, write_string};
use crate::limits::SAFE_INTEGER_MAX;
use crate::typed_json::{NUMERIC_END, NUMERIC_START};
use crate::{format_guid, parse_guid};

/// Reads an int, long, float, double, string, bytes or fixed value, and appends it to `out` as JSON. Formats
/// the value as the `logical` type, such as a date, where possible.
///
/// # Panics
///
/// Panics if `scalar` is any other type.
pub(super) fn decode(
    scalar: &AvroType,
    logical: Option<LogicalType>,
    reader: &mut WireReader<'_>,
    out: &mut String,
) -> Result<(), WireError> {
    match scalar.shape {
        TypeShape::Primitive(Primitive::Int) => print_integer(reader.read_int()?.into(), logical, out),
        TypeShape::Primitive(Primitive::Long) => print_integer(reader.read_long()?, logical, out),
        TypeShape::Primitive(Primitive::Float) => {
            let value = f32::from_le_bytes(reader.read_array()?);
            print_floating(value.into(), &format!("{value:?}"), out);
        }
        TypeShape::Primitive(Primitive::Double) => {
            let value = f64::from_le_bytes(reader.read_array()?);
            print_floating(value, &format!("{value:?}"), out);
        }
        TypeShape::Primitive(Primitive::String) => write_string(out, reader.read_string()?),
        TypeShape::Primitive(Primitive::Bytes) => print_bytes(reader.read_bytes()?, logical, out),
        TypeShape::Fixed(size) => print_bytes(reader.read_slice(size)?, logical, out),
        _ => unreachable!("the record decoder handles type {} directly", scalar.keyword()),
    }
    Ok(())
}

/// Like [`decode`], but prints a decimal, date or time together with its numeric value.
pub(super) fn decode_typed(
    scalar: &AvroType,
    reader: &mut WireReader<'_>,
    out: &mut String,
) -> Result<(), WireError> {
    let logical = LogicalType::from_type(scalar);
    if matches!(logical, None | Some(LogicalType::Uuid | LogicalType::Duration)) {
        return decode(scalar, logical, reader, out);
    }
    let mut stored = *reader;
    let mut text = String::new();
    decode(scalar, logical, reader, &mut text)?;
    let number = match logical {
        Some(LogicalType::Decimal { .. } | LogicalType::BigDecimal) => text.trim_matches('"').to_owned(),
        _ => stored.read_long()?.to_string(),
    };
    // An invalid decimal is printed as its bytes.
    if number.parse::<f64>().is_ok_and(f64::is_finite) {
        out.extend([NUMERIC_START, &text, ",", &number, NUMERIC_END]);
    } else {
        out.push_str(&text);
    }
    Ok(())
}

fn print_integer(value: i64, logical: Option<LogicalType>, out: &mut String) {
    match logical.and_then(|logical| time::format(logical, value)) {
        Some(text) => write_string(out, &text),
        None => out.push_str(&value.to_string()),
    }
}

fn print_floating(value: f64, shortest: &str, out: &mut String) {
    if value.is_finite() {
        out.push_str(shortest);
    } else {
        write_string(out, &java_double(value));
    }
}

fn print_bytes(bytes: &[u8], logical: Option<LogicalType>, out: &mut String) {
    const HEX: &[u8; 16] = b"0123456789ABCDEF";
    if let Some(text) = logical.and_then(|logical| format_logical_bytes(bytes, logical)) {
        return write_string(out, &text);
    }
    out.push('"');
    for &byte in bytes {
        match byte {
            b'"' | b'\\' => out.extend(['\\', char::from(byte)]),
            b' '..=b'~' => out.push(char::from(byte)),
            _ => {
                out.push_str("\\u00");
                out.extend([byte >> 4, byte & 15].map(|nibble| char::from(HEX[usize::from(nibble)])));
            }
        }
    }
    out.push('"');
}

fn format_logical_bytes(bytes: &[u8], logical: LogicalType) -> Option<String> {
    match logical {
        LogicalType::Decimal { scale, .. } => Some(AvroDecimal::from_bytes(bytes, scale.into())?.to_string()),
        LogicalType::BigDecimal => {
            let mut reader = WireReader(bytes);
            let digits = reader.read_bytes().ok()?;
            let decimal = AvroDecimal::from_bytes(digits, reader.read_int().ok()?.into())?;
            reader.0.is_empty().then(|| decimal.to_string())
        }
        LogicalType::Uuid => Some(format_guid(bytes.try_into().ok()?)),
        LogicalType::Duration => Some(time::format_duration(bytes.try_into().ok()?)),
        LogicalType::Date
        | LogicalType::Time(_)
        | LogicalType::Timestamp(_)
        | LogicalType::LocalTimestamp(_) => None,
    }
}

/// Appends the binary encoding of a primitive, enum or fixed value to `out`. Returns `None` if the JSON is not
/// a valid value of the type.
pub(super) fn encode(
    scalar: &AvroType,
    logical: Option<LogicalType>,
    json: &Json,
    out: &mut Vec<u8>,
) -> Option<()> {
    match &scalar.shape {
        TypeShape::Primitive(Primitive::Null) if json.is_null() => {}
        TypeShape::Primitive(Primitive::Boolean) => out.push(json.as_bool()?.into()),
        TypeShape::Primitive(Primitive::Int) => {
            write_long(out, i32::try_from(parse_integer(json, logical)?).ok()?.into());
        }
        TypeShape::Primitive(Primitive::Long) => write_long(out, parse_integer(json, logical)?),
        TypeShape::Primitive(Primitive::Float) => {
            let value: f32 = floating_text(json)?.parse().ok()?;
            if value.is_infinite() && json.as_number().is_some() {
                return None;
            }
            out.extend(value.to_le_bytes());
        }
        TypeShape::Primitive(Primitive::Double) => {
            let value: f64 = floating_text(json)?.parse().ok()?;
            if value.is_infinite() && json.as_number().is_some() {
                return None;
            }
            out.extend(value.to_le_bytes());
        }
        TypeShape::Primitive(Primitive::String) => {
            let text = json.as_str()?;
            // Reject a malformed UUID, because consumers that convert the logical type would fail on the
            // record.
            if logical == Some(LogicalType::Uuid)
                && !format_guid(&parse_guid(text)?).eq_ignore_ascii_case(text)
            {
                return None;
            }
            write_bytes(out, text.as_bytes());
        }
        TypeShape::Primitive(Primitive::Bytes) => write_bytes(out, &parse_bytes(json, logical, 0)?),
        TypeShape::Fixed(size) => {
            out.extend(parse_bytes(json, logical, *size).filter(|bytes| bytes.len() == *size)?);
        }
        TypeShape::Enum(enumeration) => write_count(out, *enumeration.symbol_indexes.get(json.as_str()?)?),
        _ => return None,
    }
    Some(())
}

/// Appends the binary encoding of a value of a logical type to `out`, for JSON in the format of the Avro
/// specification. Accepts the same JSON as [`encode`], and also the underlying value, such as the raw bytes of
/// a UUID. Returns `None` if the JSON does not match the type.
///
/// Decimals are an exception: a JSON string always means the underlying bytes. The function rejects a string
/// that looks like a number, such as "12.50", or whose bytes are not a valid decimal.
pub(super) fn encode_standard(
    scalar: &AvroType,
    logical: LogicalType,
    json: &Json,
    out: &mut Vec<u8>,
) -> Option<()> {
    match (logical, json.as_str()) {
        (LogicalType::Decimal { .. } | LogicalType::BigDecimal, Some(text)) => {
            if looks_like_number(text, logical)
                || !is_valid_decimal_bytes(&parse_bytes(json, None, 0)?, logical)
            {
                return None;
            }
            encode(scalar, None, json, out)
        }
        // Only a fixed type has an underlying form that `encode` rejects. A UUID in a string has one form, and
        // must be valid.
        _ if matches!(scalar.shape, TypeShape::Fixed(_)) => {
            encode(scalar, Some(logical), json, out).or_else(|| encode(scalar, None, json, out))
        }
        _ => encode(scalar, Some(logical), json, out),
    }
}

/// Whether the type is a long without a logical type.
pub(super) fn is_plain_long(scalar: &AvroType) -> bool {
    scalar.is(Primitive::Long) && LogicalType::from_type(scalar).is_none()
}

/// Parses a long that is written as a string, if `dialect` allows that form for `scalar`. A time may be quoted
/// only if a double cannot hold it, because a string such as "20240531" is more likely a malformed date.
pub(super) fn parse_quoted_long(scalar: &AvroType, json: &Json, dialect: JsonDialect) -> Option<i64> {
    if dialect == JsonDialect::Readable || !scalar.is(Primitive::Long) {
        return None;
    }
    let value = JsonNumber::new(json.as_str()?)?.as_i64()?;
    let is_always_quoted = dialect == JsonDialect::Lossless && is_plain_long(scalar);
    (is_always_quoted || value.unsigned_abs() > SAFE_INTEGER_MAX).then_some(value)
}

/// Whether a string given as a decimal's raw bytes looks like a number instead. Read as bytes, "12.50" would be
/// stored as over two billion, which the sender is unlikely to intend.
///
/// Returns `false` for a string of at most two bytes if the decimal has a positive scale, because the bytes of
/// common amounts look like digits: 0.49 is "1".
fn looks_like_number(text: &str, logical: LogicalType) -> bool {
    // The bytes of common amounts can look like one or two digits: 0.49 is "1". With a scale of zero, the
    // readable form looks the same, so the exception does not apply.
    let is_likely_bytes = text.len() <= 2 && matches!(logical, LogicalType::Decimal { scale: 1.., .. });
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    let has_digit_groups = text.strip_prefix('-').unwrap_or(text).split(['.', ',']).all(is_digits);
    // Languages also print decimals as "5E-8", ".50", "+1.5" or "NaN".
    !is_likely_bytes && (has_digit_groups || text.trim().parse::<f64>().is_ok())
}

/// Whether `bytes` is a valid encoding of the decimal type, which consumers will be able to convert.
fn is_valid_decimal_bytes(bytes: &[u8], logical: LogicalType) -> bool {
    let LogicalType::Decimal { precision, scale } = logical else {
        return format_logical_bytes(bytes, logical).is_some();
    };
    !bytes.is_empty()
        && AvroDecimal::from_bytes(bytes, scale.into())
            .and_then(|decimal| decimal.rescaled(precision, scale))
            .is_some()
}

fn parse_integer(json: &Json, logical: Option<LogicalType>) -> Option<i64> {
    if let Some(text) = json.as_str() {
        return time::parse(logical?, text);
    }
    let number = json.as_number()?;
    // Some programs print integers as `5.0` or `1e3`.
    number.as_i64().or_else(|| AvroDecimal::parse(number.as_str())?.rescaled(19, 0)?.to_string().parse().ok())
}

fn floating_text(json: &Json) -> Option<&str> {
    match &json.value {
        JsonValue::Number(number) => Some(number.as_str()),
        JsonValue::String(text) if matches!(text.as_str(), "NaN" | "Infinity" | "-Infinity") => Some(text),
        _ => None,
    }
}

/// Converts JSON to the contents of a bytes or fixed value, or returns `None` if the JSON is invalid for the
/// type. `size` is the size of a fixed type, or zero for bytes. A decimal is padded to `size`, but the caller
/// must check the length of the result.
fn parse_bytes(json: &Json, logical: Option<LogicalType>, size: usize) -> Option<Vec<u8>> {
    // Avro's standard JSON also uses raw bytes for a decimal. This function rejects them, because a typo such
    // as "12,50" would be accepted as raw bytes.
    let text = match &json.value {
        JsonValue::String(text) if logical.is_none() => {
            return text.chars().map(|c| u8::try_from(c).ok()).collect();
        }
        JsonValue::String(text) => text,
        JsonValue::Number(number) => number.as_str(),
        _ => return None,
    };
    match logical? {
        LogicalType::Decimal { precision, scale } if size <= decimal::BYTES_MAX => {
            Some(AvroDecimal::parse(text)?.rescaled(precision, scale)?.to_bytes(size))
        }
        LogicalType::BigDecimal => {
            let decimal = AvroDecimal::parse(text)?;
            let mut bytes = Vec::new();
            write_bytes(&mut bytes, &decimal.to_bytes(0));
            write_long(&mut bytes, i32::try_from(decimal.scale).ok()?.into());
            Some(bytes)
        }
        LogicalType::Uuid => parse_guid(json.as_str()?).map(Vec::from),
        LogicalType::Duration => time::parse_duration(text),
        _ => None,
    }
}

/// Describes the JSON that [`encode`] accepts for a type, for use in an error message.
pub(super) fn describe_expected(scalar: &AvroType, logical: Option<LogicalType>) -> String {
    let text = match (logical, &scalar.shape) {
        (Some(LogicalType::Decimal { precision, scale }), _) => {
            return format!(
                "a decimal with at most {} digits before the point and {scale} after it",
                precision - scale
            );
        }
        (Some(LogicalType::BigDecimal), _) => "a decimal",
        (Some(LogicalType::Uuid), _) => "a UUID such as \"123e4567-e89b-12d3-a456-426614174000\"",
        (Some(LogicalType::Date), _) => "a date such as \"2024-05-31\"",
        (Some(LogicalType::Duration), _) => "a duration such as \"P1M2DT3.5S\"",
        (Some(time @ LogicalType::Time(_)), _) => {
            return format!("a {time} such as \"13:45:00\"{}", time::describe_precision(time));
        }
        (Some(time @ LogicalType::Timestamp(_)), _) => {
            return format!(
                "a {time} with its offset, such as \"2024-05-31T13:45:00Z\"{}",
                time::describe_precision(time)
            );
        }
        (Some(time @ LogicalType::LocalTimestamp(_)), _) => {
            return format!(
                "a {time} without an offset, such as \"2024-05-31T13:45:00\"{}",
                time::describe_precision(time)
            );
        }
        (None, TypeShape::Primitive(Primitive::Null)) => "null",
        (None, TypeShape::Primitive(Primitive::Boolean)) => "true or false",
        (None, TypeShape::Primitive(Primitive::Int)) => "a whole number of 32 bits",
        (None, TypeShape::Primitive(Primitive::Long)) => "a whole number of 64 bits",
        (None, TypeShape::Primitive(Primitive::Float)) => "a number that fits a float",
        (None, TypeShape::Primitive(Primitive::Double)) => "a number",
        (None, TypeShape::Primitive(Primitive::String)) => "a string",
        (None, TypeShape::Primitive(Primitive::Bytes)) => {
            "bytes, as a string of the characters \\u0000 to \\u00FF"
        }
        (None, TypeShape::Fixed(size)) => {
            return format!("{size} bytes, as a string of the characters \\u0000 to \\u00FF");
        }
        (None, TypeShape::Enum(enumeration)) => {
            return format!("one of {}", format_names(enumeration.symbols.iter().map(String::as_str)));
        }
        (None, TypeShape::Array(_)) => "an array",
        (None, TypeShape::Map(_) | TypeShape::Record(_)) => "an object",
        (None, TypeShape::Union(_)) => "a value of the union",
    };
    text.to_owned()
}
