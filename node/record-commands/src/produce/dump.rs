//! A line of `consume --json`, read back.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use highwater_core::batch::Header;
use highwater_core::client::producer::NewRecord;
use highwater_core::time::Timestamp;
use highwater_operations::CliError;
use highwater_records::codec::{AvroJson, DataFormat};
use highwater_records::reader::TransactionState;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

const SHAPE: &str =
    r#"--from-json takes one record per line, such as {"key":"7","value":"text"}; `jq -c` writes such lines"#;

/// A record of a dump.
pub(super) struct Dumped<'a> {
    pub(super) record: NewRecord,
    pub(super) partition: Option<i32>,
    pub(super) transaction: Option<TransactionState>,
    pub(super) key: DumpedPart<'a>,
    pub(super) value: DumpedPart<'a>,
}

/// How a dump has decoded a key or value.
pub(super) struct DumpedPart<'a> {
    pub(super) json: Option<&'a str>,
    pub(super) format: DataFormat,
    pub(super) schema: DumpedSchema,
}

/// Unknown fields are refused, because a misspelt `key` or `headers` would be lost.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a record")]
struct Line<'a> {
    partition: Option<i32>,
    timestamp: Option<i64>,
    transaction: Option<TransactionState>,
    key_format: DataFormat,
    value_format: DataFormat,
    #[serde(borrow)]
    key: Option<&'a RawValue>,
    key_base64: Option<String>,
    #[serde(borrow, deserialize_with = "present")]
    value: Option<Option<&'a RawValue>>,
    value_base64: Option<String>,
    headers: Option<Vec<LineHeader>>,
    #[serde(borrow, deserialize_with = "present")]
    key_decoded: Option<&'a RawValue>,
    #[serde(borrow, deserialize_with = "present")]
    value_decoded: Option<&'a RawValue>,
    #[serde(rename = "topic")]
    _topic: IgnoredAny,
    #[serde(rename = "offset")]
    _offset: IgnoredAny,
    key_schema: Option<DumpedSchema>,
    value_schema: Option<DumpedSchema>,
    #[serde(rename = "key_undecoded")]
    _key_undecoded: IgnoredAny,
    #[serde(rename = "value_undecoded")]
    _value_undecoded: IgnoredAny,
}

/// The fields of `key_schema` or `value_schema` that cannot be derived from the bytes.
#[derive(Default, Deserialize)]
pub(super) struct DumpedSchema {
    /// The name of the top-level type.
    pub(super) name: Option<String>,
    /// The Protobuf message, unless it is the first of its file.
    pub(super) message: Option<String>,
    pub(super) avro_json: Option<AvroJson>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a header with key and value")]
struct LineHeader {
    key: Option<String>,
    key_base64: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
}

/// Distinguishes a `null` field from a missing one.
fn present<'de, T: Deserialize<'de>, D: Deserializer<'de>>(field: D) -> Result<Option<T>, D::Error> {
    T::deserialize(field).map(Some)
}

impl<'a> Dumped<'a> {
    /// Parses a line. Only the value is required, and the timestamp defaults to the current time.
    pub(super) fn parse(line: &'a [u8]) -> Result<Self, CliError> {
        // serde would take the items of an array for the fields.
        if !line.trim_ascii_start().starts_with(b"{") {
            return Err(CliError::new(format!("it is not a JSON object\n  {SHAPE}")));
        }
        let line: Line<'a> = serde_json::from_slice(line).map_err(|error| {
            CliError::new(format!("{}\n  {SHAPE}", error.to_string().replace(" at line 1 ", " at ")))
        })?;
        if line.value.is_none() && line.value_base64.is_none() {
            return Err(CliError::new(r#"it has no value; a tombstone has "value":null"#));
        }
        let timestamp = line.timestamp.map_or_else(highwater_os::wall_time, Timestamp);
        if timestamp < Timestamp::NONE {
            return Err(CliError::new("its timestamp is negative; it counts milliseconds since 1970"));
        }
        let record = NewRecord {
            timestamp,
            key: bytes("key", line.key.map(text).transpose()?, line.key_base64)?,
            value: bytes("value", line.value.flatten().map(text).transpose()?, line.value_base64)?,
            headers: line.headers.into_iter().flatten().map(header).collect::<Result<_, _>>()?,
        };
        Ok(Self {
            record,
            partition: line.partition,
            transaction: line.transaction,
            key: DumpedPart {
                json: line.key_decoded.map(RawValue::get),
                format: line.key_format,
                schema: line.key_schema.unwrap_or_default(),
            },
            value: DumpedPart {
                json: line.value_decoded.map(RawValue::get),
                format: line.value_format,
                schema: line.value_schema.unwrap_or_default(),
            },
        })
    }
}

/// Returns the content of a JSON string, or any other JSON as it is written.
fn text(json: &RawValue) -> Result<String, CliError> {
    let json = json.get();
    if json.starts_with('"') {
        serde_json::from_str(json).map_err(CliError::new)
    } else {
        Ok(json.to_owned())
    }
}

fn header(header: LineHeader) -> Result<Header, CliError> {
    Ok(Header {
        key: bytes("a header's key", header.key, header.key_base64)?
            .ok_or_else(|| CliError::new("a header has no key"))?,
        value: bytes("a header's value", header.value, header.value_base64)?,
    })
}

fn bytes(name: &str, text: Option<String>, base64: Option<String>) -> Result<Option<Bytes>, CliError> {
    match (text, base64) {
        (Some(_), Some(_)) => Err(CliError::new(format!("it has both {name} and {name}_base64; remove one"))),
        (text, None) => Ok(text.map(Bytes::from)),
        (None, Some(base64)) => match STANDARD.decode(base64) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(error) => Err(CliError::new(format!("{name}_base64 is not Base64: {error}"))),
        },
    }
}
