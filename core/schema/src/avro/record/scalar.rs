//! Decodes and encodes Avro's scalar values: primitives, enums and fixed types, including their logical types.

use super::decimal::{self, Decimal};
use super::time;
use super::wire::{Malformed, Reader, write_bytes, write_count, write_long};
use crate::avro::listed;
use crate::avro::logical::Logical;
use crate::avro::model::{Primitive, Shape, Type};
use crate::json::{Json, Value, java_double, write_string};
use crate::{format_guid, parse_guid};

/// Reads an int, long, float, double, string, bytes or fixed value, and appends it to `out` as JSON.
pub(super) fn decode(
    scalar: &Type,
    logical: Option<Logical>,
    reader: &mut Reader<'_>,
    out: &mut String,
) -> Result<(), Malformed> {
    match scalar.shape {
        Shape::Primitive(Primitive::Int) => print_integer(reader.int()?.into(), logical, out),
        Shape::Primitive(Primitive::Long) => print_integer(reader.long()?, logical, out),
        Shape::Primitive(Primitive::Float) => {
            let value = f32::from_le_bytes(reader.array()?);
            print_floating(value.into(), &format!("{value:?}"), out);
        }
        Shape::Primitive(Primitive::Double) => {
            let value = f64::from_le_bytes(reader.array()?);
            print_floating(value, &format!("{value:?}"), out);
        }
        Shape::Primitive(Primitive::String) => write_string(out, reader.string()?),
        Shape::Primitive(Primitive::Bytes) => print_bytes(reader.bytes()?, logical, out),
        Shape::Fixed(size) => print_bytes(reader.take(size)?, logical, out),
        _ => unreachable!("the record decoder handles type {} directly", scalar.keyword()),
    }
    Ok(())
}

fn print_integer(value: i64, logical: Option<Logical>, out: &mut String) {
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

fn print_bytes(bytes: &[u8], logical: Option<Logical>, out: &mut String) {
    const HEX: &[u8; 16] = b"0123456789ABCDEF";
    if let Some(text) = logical.and_then(|logical| readable(bytes, logical)) {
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

fn readable(bytes: &[u8], logical: Logical) -> Option<String> {
    match logical {
        Logical::Decimal { scale, .. } => Some(Decimal::from_bytes(bytes, scale.into())?.to_string()),
        Logical::BigDecimal => {
            let mut reader = Reader(bytes);
            let digits = reader.bytes().ok()?;
            let decimal = Decimal::from_bytes(digits, reader.int().ok()?.into())?;
            reader.0.is_empty().then(|| decimal.to_string())
        }
        Logical::Uuid => Some(format_guid(bytes.try_into().ok()?)),
        Logical::Duration => Some(time::format_duration(bytes.try_into().ok()?)),
        Logical::Date | Logical::Time(_) | Logical::Timestamp(_) | Logical::LocalTimestamp(_) => None,
    }
}

/// Appends the binary encoding of a primitive, enum or fixed value to `out`. Returns `None` if the JSON is not
/// a valid value of the type.
pub(super) fn encode(scalar: &Type, logical: Option<Logical>, json: &Json, out: &mut Vec<u8>) -> Option<()> {
    match &scalar.shape {
        Shape::Primitive(Primitive::Null) if json.is_null() => {}
        Shape::Primitive(Primitive::Boolean) => out.push(json.as_bool()?.into()),
        Shape::Primitive(Primitive::Int) => {
            write_long(out, i32::try_from(integer(json, logical)?).ok()?.into());
        }
        Shape::Primitive(Primitive::Long) => write_long(out, integer(json, logical)?),
        Shape::Primitive(Primitive::Float) => {
            let value: f32 = floating_text(json)?.parse().ok()?;
            if value.is_infinite() && json.as_number().is_some() {
                return None;
            }
            out.extend(value.to_le_bytes());
        }
        Shape::Primitive(Primitive::Double) => {
            let value: f64 = floating_text(json)?.parse().ok()?;
            if value.is_infinite() && json.as_number().is_some() {
                return None;
            }
            out.extend(value.to_le_bytes());
        }
        Shape::Primitive(Primitive::String) => {
            let text = json.as_str()?;
            // Reject a malformed UUID, because consumers that convert the logical type would fail on the
            // record.
            if logical == Some(Logical::Uuid) && !format_guid(&parse_guid(text)?).eq_ignore_ascii_case(text) {
                return None;
            }
            write_bytes(out, text.as_bytes());
        }
        Shape::Primitive(Primitive::Bytes) => write_bytes(out, &bytes_of(json, logical, 0)?),
        Shape::Fixed(size) => {
            out.extend(bytes_of(json, logical, *size).filter(|bytes| bytes.len() == *size)?);
        }
        Shape::Enum(enumeration) => write_count(out, *enumeration.places.get(json.as_str()?)?),
        _ => return None,
    }
    Some(())
}

/// Like [`encode`], but a logical type also accepts its underlying value. For a decimal, a JSON string always
/// means the underlying bytes.
pub(super) fn encode_standard(scalar: &Type, logical: Logical, json: &Json, out: &mut Vec<u8>) -> Option<()> {
    match (logical, json.as_str()) {
        (Logical::Decimal { .. } | Logical::BigDecimal, Some(text)) => {
            if may_mean_a_number(text, logical) || !is_stored_decimal(&bytes_of(json, None, 0)?, logical) {
                return None;
            }
            encode(scalar, None, json, out)
        }
        _ => encode(scalar, Some(logical), json, out).or_else(|| encode(scalar, None, json, out)),
    }
}

/// Whether a string given as a decimal's raw bytes looks like a number instead. Read as bytes, "12.50" would be
/// stored as over two billion, which the sender is unlikely to intend.
fn may_mean_a_number(text: &str, logical: Logical) -> bool {
    // The bytes of common amounts can look like one or two digits: 0.49 is "1". With a scale of zero, the
    // readable form looks the same, so the exception does not apply.
    let is_likely_bytes = text.len() <= 2 && matches!(logical, Logical::Decimal { scale: 1.., .. });
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    !is_likely_bytes && text.strip_prefix('-').unwrap_or(text).split(['.', ',']).all(is_digits)
}

/// Whether `bytes` is a valid encoding of the decimal type, which consumers will be able to convert.
fn is_stored_decimal(bytes: &[u8], logical: Logical) -> bool {
    let Logical::Decimal { precision, scale } = logical else { return readable(bytes, logical).is_some() };
    !bytes.is_empty()
        && Decimal::from_bytes(bytes, scale.into()).and_then(|it| it.rescaled(precision, scale)).is_some()
}

fn integer(json: &Json, logical: Option<Logical>) -> Option<i64> {
    if let Some(text) = json.as_str() {
        return time::parse(logical?, text);
    }
    let number = json.as_number()?;
    // Some programs print integers as `5.0` or `1e3`.
    number.as_i64().or_else(|| Decimal::parse(number.as_str())?.rescaled(19, 0)?.to_string().parse().ok())
}

fn floating_text(json: &Json) -> Option<&str> {
    match &json.value {
        Value::Number(number) => Some(number.as_str()),
        Value::String(word) if matches!(word.as_str(), "NaN" | "Infinity" | "-Infinity") => Some(word),
        _ => None,
    }
}

/// Converts JSON to the contents of a bytes or fixed value. `size` is the size of a fixed type, or zero for
/// bytes.
fn bytes_of(json: &Json, logical: Option<Logical>, size: usize) -> Option<Vec<u8>> {
    // Avro's standard JSON also uses raw bytes for a decimal. This function rejects them, because a typo such
    // as "12,50" would be accepted as raw bytes.
    let text = match &json.value {
        Value::String(text) if logical.is_none() => {
            return text.chars().map(|c| u8::try_from(c).ok()).collect();
        }
        Value::String(text) => text,
        Value::Number(number) => number.as_str(),
        _ => return None,
    };
    match logical? {
        Logical::Decimal { precision, scale } if size <= decimal::BYTES_MAX => {
            Some(Decimal::parse(text)?.rescaled(precision, scale)?.to_bytes(size))
        }
        Logical::BigDecimal => {
            let decimal = Decimal::parse(text)?;
            let mut bytes = Vec::new();
            write_bytes(&mut bytes, &decimal.to_bytes(0));
            write_long(&mut bytes, i32::try_from(decimal.scale).ok()?.into());
            Some(bytes)
        }
        Logical::Uuid => parse_guid(json.as_str()?).map(Vec::from),
        Logical::Duration => time::parse_duration(text),
        _ => None,
    }
}

/// Describes the JSON that [`encode`] accepts for a type, for use in an error message.
pub(super) fn expectation(scalar: &Type, logical: Option<Logical>) -> String {
    let text = match (logical, &scalar.shape) {
        (Some(Logical::Decimal { precision, scale }), _) => {
            return format!(
                "a decimal with at most {} digits before the point and {scale} after it",
                precision - scale
            );
        }
        (Some(Logical::BigDecimal), _) => "a decimal",
        (Some(Logical::Uuid), _) => "a UUID such as \"123e4567-e89b-12d3-a456-426614174000\"",
        (Some(Logical::Date), _) => "a date such as \"2024-05-31\"",
        (Some(Logical::Duration), _) => "a duration such as \"P1M2DT3.5S\"",
        (Some(time @ Logical::Time(_)), _) => {
            return format!("a {time} such as \"13:45:00\"{}", time::digits_limit(time));
        }
        (Some(time @ Logical::Timestamp(_)), _) => {
            return format!(
                "a {time} with its offset, such as \"2024-05-31T13:45:00Z\"{}",
                time::digits_limit(time)
            );
        }
        (Some(time @ Logical::LocalTimestamp(_)), _) => {
            return format!(
                "a {time} without an offset, such as \"2024-05-31T13:45:00\"{}",
                time::digits_limit(time)
            );
        }
        (None, Shape::Primitive(Primitive::Null)) => "null",
        (None, Shape::Primitive(Primitive::Boolean)) => "true or false",
        (None, Shape::Primitive(Primitive::Int)) => "a whole number of 32 bits",
        (None, Shape::Primitive(Primitive::Long)) => "a whole number of 64 bits",
        (None, Shape::Primitive(Primitive::Float)) => "a number that fits a float",
        (None, Shape::Primitive(Primitive::Double)) => "a number",
        (None, Shape::Primitive(Primitive::String)) => "a string",
        (None, Shape::Primitive(Primitive::Bytes)) => {
            "bytes, as a string of the characters \\u0000 to \\u00FF"
        }
        (None, Shape::Fixed(size)) => {
            return format!("{size} bytes, as a string of the characters \\u0000 to \\u00FF");
        }
        (None, Shape::Enum(enumeration)) => {
            return format!("one of {}", listed(enumeration.symbols.iter().map(String::as_str)));
        }
        (None, Shape::Array(_)) => "an array",
        (None, Shape::Map(_) | Shape::Record(_)) => "an object",
        (None, Shape::Union(_)) => "a value of the union",
    };
    text.to_owned()
}
