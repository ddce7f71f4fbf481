//! The formats that a user can name for keys and values, and the conversions of those that need no schema.

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use highwater_core::client::position::parse_integer;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use std::fmt::{self, Debug, Write};
use std::str::FromStr;

/// The format of a key or value. Numbers and UUIDs have the bytes of Kafka's serializers of the same names.
///
/// `Auto` reads bytes that start with a schema id as `Schema`, and otherwise equals `Raw`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
#[serde(rename_all = "lowercase")]
pub enum DataFormat {
    #[default]
    Auto,
    Raw,
    #[cfg_attr(feature = "clap", value(alias = "string"))]
    #[serde(alias = "string")]
    Text,
    Json,
    Hex,
    Base64,
    Short,
    #[cfg_attr(feature = "clap", value(alias = "integer"))]
    #[serde(alias = "integer")]
    Int,
    Long,
    Float,
    Double,
    Uuid,
    Schema,
}

/// Bytes or text that are invalid in a [`DataFormat`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    #[error("it has {actual} bytes, and the format {format} needs {expected}")]
    Length { format: DataFormat, expected: usize, actual: usize },
    #[error("it is not valid in the format {0}")]
    Invalid(DataFormat),
}

impl DataFormat {
    /// Parses a format's lower-case name.
    pub fn from_name(name: &str) -> Option<Self> {
        serde_json::from_value(name.into()).ok()
    }

    /// Whether the text of a value differs from its stored bytes, although the format uses no schema.
    pub const fn is_binary(self) -> bool {
        !matches!(self, Self::Auto | Self::Raw | Self::Text | Self::Json | Self::Uuid | Self::Schema)
    }

    /// Whether this format decodes bytes that name a schema.
    pub const fn uses_schema(self) -> bool {
        matches!(self, Self::Auto | Self::Schema)
    }

    /// Whether an empty text is a value of this format.
    pub const fn accepts_empty_text(self) -> bool {
        matches!(self, Self::Auto | Self::Raw | Self::Text | Self::Hex | Self::Base64)
    }

    /// Returns the JSON for stored bytes, or `None` if this format displays the bytes as they are.
    pub fn decode(self, bytes: &[u8]) -> Result<Option<String>, FormatError> {
        Ok(Some(match self {
            Self::Hex => format!("\"{}\"", to_hex(bytes)),
            Self::Base64 => format!("\"{}\"", BASE64_STANDARD.encode(bytes)),
            Self::Short => i16::from_be_bytes(self.fixed(bytes)?).to_string(),
            Self::Int => i32::from_be_bytes(self.fixed(bytes)?).to_string(),
            Self::Long => i64::from_be_bytes(self.fixed(bytes)?).to_string(),
            Self::Float => float_json(f32::from_be_bytes(self.fixed(bytes)?)),
            Self::Double => float_json(f64::from_be_bytes(self.fixed(bytes)?)),
            _ => return self.validate(bytes).map(|()| None),
        }))
    }

    /// Returns the bytes to store for `input`, which is the JSON of [`Self::decode`] with or without its quotes.
    pub fn encode(self, input: Bytes) -> Result<Bytes, FormatError> {
        let text = || str::from_utf8(&input).ok().map(|text| text.trim().trim_matches('"'));
        let integer = || text().and_then(parse_integer);
        let encoded = match self {
            Self::Hex => text().and_then(from_hex),
            Self::Base64 => text().and_then(|text| BASE64_STANDARD.decode(text).ok()),
            Self::Short => integer().and_then(|n| i16::try_from(n).ok()).map(|n| n.to_be_bytes().into()),
            Self::Int => integer().and_then(|n| i32::try_from(n).ok()).map(|n| n.to_be_bytes().into()),
            Self::Long => integer().map(|n| n.to_be_bytes().into()),
            Self::Float => text().and_then(parse_float::<f32>).map(|n| n.to_be_bytes().into()),
            Self::Double => text().and_then(parse_float::<f64>).map(|n| n.to_be_bytes().into()),
            // Java prints UUIDs in lower case, and equal keys need equal bytes to reach the same partition.
            Self::Uuid => text().filter(|text| is_uuid(text)).map(|text| text.to_ascii_lowercase().into()),
            _ => return self.validate(&input).map(|()| input),
        };
        encoded.map(Bytes::from).ok_or(FormatError::Invalid(self))
    }

    /// Checks bytes in a format that stores its text unchanged.
    fn validate(self, bytes: &[u8]) -> Result<(), FormatError> {
        let text = || str::from_utf8(bytes);
        let is_valid = match self {
            Self::Auto | Self::Raw => true,
            Self::Text => text().is_ok(),
            Self::Json => text().is_ok_and(|text| serde_json::from_str::<IgnoredAny>(text).is_ok()),
            Self::Uuid => text().is_ok_and(is_uuid),
            _ => false,
        };
        if is_valid { Ok(()) } else { Err(FormatError::Invalid(self)) }
    }

    fn fixed<const N: usize>(self, bytes: &[u8]) -> Result<[u8; N], FormatError> {
        bytes.try_into().map_err(|_| FormatError::Length { format: self, expected: N, actual: bytes.len() })
    }
}

impl fmt::Display for DataFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

fn is_uuid(text: &str) -> bool {
    text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && text.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit())
}

fn to_hex(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(2 * bytes.len());
    for byte in bytes {
        write!(text, "{byte:02x}").expect("writing to a string cannot fail");
    }
    text
}

/// Parses pairs of hexadecimal digits. Allows a `0x` prefix, and the spaces that dump tools print.
fn from_hex(text: &str) -> Option<Vec<u8>> {
    let characters = text.strip_prefix("0x").unwrap_or(text).chars().filter(|char| !char.is_whitespace());
    let digits = characters.map(|char| char.to_digit(16)).collect::<Option<Vec<_>>>()?;
    let (pairs, []) = digits.as_chunks::<2>() else { return None };
    Some(pairs.iter().map(|[high, low]| (high << 4 | low) as u8).collect())
}

/// JSON has no infinite numbers and no NaN, so those become strings, with Java's spelling.
fn float_json<F: Copy + Debug + Into<f64>>(value: F) -> String {
    let text = format!("{value:?}");
    if value.into().is_finite() { text } else { format!("\"{}\"", text.replace("inf", "Infinity")) }
}

/// Parses a float, and rejects a number that would overflow to infinity.
fn parse_float<F: Copy + FromStr + Into<f64>>(text: &str) -> Option<F> {
    let has_digits = text.contains(|char: char| char.is_ascii_digit());
    text.parse().ok().filter(|value: &F| (*value).into().is_finite() || !has_digits)
}

#[cfg(test)]
mod tests {
    use super::DataFormat::*;
    use super::*;

    #[test]
    fn values_round_trip_through_the_bytes_of_kafkas_serializers() {
        for (format, json, bytes) in [
            (Short, "-2", &b"\xff\xfe"[..]),
            (Int, "258", b"\0\0\x01\x02"),
            (Long, "9007199254740993", b"\0\x20\0\0\0\0\0\x01"),
            (Float, "0.1", b"\x3d\xcc\xcc\xcd"),
            (Double, "\"-Infinity\"", b"\xff\xf0\0\0\0\0\0\0"),
            (Hex, "\"00ff\"", b"\0\xff"),
            (Base64, "\"AP8=\"", b"\0\xff"),
        ] {
            assert_eq!(format.encode(json.into()).unwrap(), bytes, "{format}");
            assert_eq!(format.decode(bytes).unwrap().as_deref(), Some(json), "{format}");
        }
    }

    #[test]
    fn invalid_values_are_rejected() {
        for (format, text) in
            [(Short, "32768"), (Int, "1.5"), (Float, "1e39"), (Hex, "abc"), (Json, "{"), (Uuid, "1-2-3-4-5")]
        {
            assert_eq!(format.encode(text.into()), Err(FormatError::Invalid(format)));
        }
        assert_eq!(Long.decode(b"1234"), Err(FormatError::Length { format: Long, expected: 8, actual: 4 }));
    }
}
