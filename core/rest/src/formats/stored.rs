//! Renders a stored record as one line of JSON. Rendering never fails: a key or value that does not fit the
//! requested format is written as Base64, and marked as such.

use super::Part;
use super::text::{write_base64, write_json, write_number, write_string};
use crate::Format;
use highwater_core::batch::{Header, Record};
use highwater_core::ids::PartitionIndex;
use highwater_schema::frame::{self, SchemaId};
use highwater_schema::{Kind, Schema};
use std::borrow::Cow;

/// The fixed part of the limit on the JSON size of a decoded key or value; the limit grows by
/// `DECODED_BYTES_PER_BYTE` for each stored byte. A limit is needed because field names can make the JSON far
/// larger than the stored bytes, on which the readers' memory budget is based.
const DECODED_BYTES_FREE: usize = 256 << 10;
const DECODED_BYTES_PER_BYTE: usize = 32;

/// The way in which a record's key and value are rendered in JSON output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Showing {
    /// Uses the first form that applies: decoded with its schema, as in `highwater consume`; JSON; text;
    /// Base64.
    Automatic,
    /// Renders the bytes as a Base64 string.
    Binary,
    Json,
    /// Decodes the bytes with their schema, into the same JSON as Confluent's REST Proxy.
    Schema,
}

impl From<Format> for Showing {
    fn from(format: Format) -> Self {
        match format {
            Format::Binary => Self::Binary,
            Format::Json => Self::Json,
            Format::Avro | Format::JsonSchema | Format::Protobuf => Self::Schema,
        }
    }
}

/// A borrowed record to render, with its topic, partition and offset.
#[derive(Clone, Copy, Debug)]
pub struct StoredRecord<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub offset: i64,
    /// The record's timestamp in milliseconds since the Unix epoch.
    pub timestamp: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: &'a [Header],
}

/// The result of decoding a key or value that carries a schema id.
#[derive(Debug)]
pub enum Decoded {
    /// The schema id, and the decoded data as one line of JSON.
    Json(SchemaId, Vec<u8>),
    /// Decoding failed for this reason, so the raw bytes are rendered as Base64.
    Failed(String),
}

/// The results of decoding a record's key and value. A field is `None` if that part has no schema id.
#[derive(Debug, Default)]
pub struct DecodedRecord {
    pub key: Option<Decoded>,
    pub value: Option<Decoded>,
}

impl Decoded {
    /// Decodes `payload`, the bytes that follow the schema id. Decoding can be slow.
    pub fn new(schema: &Schema, id: SchemaId, payload: &[u8], showing: Showing) -> Self {
        if schema.kind() == Kind::Json {
            let mut json = Vec::with_capacity(payload.len());
            return if write_json(&mut json, payload) {
                Self::Json(id, json)
            } else {
                Self::Failed(format!("The bytes name schema {id}, but are not JSON."))
            };
        }
        // Protobuf omits fields whose value is zero, but applications expect to find them, for example a
        // latitude of 0.
        let decoded = if showing == Showing::Schema {
            schema.decode_standard(payload)
        } else {
            schema.decode_with_zeros(payload)
        };
        let bytes_max = DECODED_BYTES_FREE + DECODED_BYTES_PER_BYTE * payload.len();
        match decoded {
            Ok(json) if json.len() <= bytes_max => Self::Json(id, json.into_bytes()),
            Ok(_) => {
                Self::Failed(format!("With schema {id}, the JSON would have more than {bytes_max} bytes."))
            }
            Err(why) => Self::Failed(format!("The bytes do not fit schema {id}: {why}.")),
        }
    }
}

impl<'a> StoredRecord<'a> {
    /// Wraps a record that was fetched from the given topic and partition.
    pub fn new(topic: &'a str, partition: PartitionIndex, record: &'a Record) -> Self {
        Self {
            topic,
            partition: partition.0,
            offset: record.offset.0,
            timestamp: record.timestamp.0,
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            headers: &record.headers,
        }
    }

    /// Returns whether rendering needs a schema from the registry. If not, the output is the same for all
    /// callers.
    pub fn needs_schemas(&self, showing: Showing) -> bool {
        matches!(showing, Showing::Automatic | Showing::Schema)
            && (self.split(Part::Value).is_some() || self.split(Part::Key).is_some())
    }

    /// Splits the key or value into its schema id, from its prefix or from a header, and its payload. Returns
    /// `None` if the part is null or has no schema id.
    pub fn split(&self, part: Part) -> Option<(SchemaId, Cow<'a, [u8]>)> {
        let bytes = match part {
            Part::Key => self.key?,
            Part::Value => self.value?,
        };
        let header = self.headers.iter().rfind(|header| header.key == part.header_name().as_bytes());
        let named = frame::split_record(header.and_then(|header| header.value.as_deref()), bytes);
        // Registries assign ids from 1, and every small 64-bit integer would look like the id 0.
        named.filter(|(id, _)| *id != SchemaId::Id(0))
    }

    /// Appends the record to `out` as a JSON object, without a line break.
    pub fn write(&self, showing: Showing, decoded: &DecodedRecord, out: &mut Vec<u8>) {
        out.extend_from_slice(br#"{"topic":"#);
        write_string(out, self.topic);
        write_part(out, Part::Key, self.key, showing, decoded.key.as_ref());
        write_part(out, Part::Value, self.value, showing, decoded.value.as_ref());
        for (name, number) in
            [("partition", self.partition.into()), ("offset", self.offset), ("timestamp", self.timestamp)]
        {
            begin_field(out, name, "");
            write_number(out, number);
        }
        out.extend_from_slice(br#","headers":["#);
        for (index, header) in self.headers.iter().enumerate() {
            if index > 0 {
                out.push(b',');
            }
            write_header(out, header);
        }
        out.extend_from_slice(b"]}");
    }
}

fn write_part(
    out: &mut Vec<u8>,
    part: Part,
    bytes: Option<&[u8]>,
    showing: Showing,
    decoded: Option<&Decoded>,
) {
    let name = part.name();
    begin_field(out, name, "");
    let Some(bytes) = bytes else { return out.extend_from_slice(b"null") };
    match (decoded, showing) {
        (Some(Decoded::Json(id, json)), _) => {
            out.extend_from_slice(json);
            if showing == Showing::Automatic {
                write_schema_id(out, name, *id);
            }
        }
        (Some(Decoded::Failed(why)), _) => {
            write_marked_base64(out, name, bytes);
            begin_field(out, name, "_error");
            write_string(out, why);
        }
        (None, Showing::Binary) => write_base64(out, bytes),
        (None, Showing::Schema) => write_marked_base64(out, name, bytes),
        (None, Showing::Json) => {
            if !write_json(out, bytes) {
                write_marked_base64(out, name, bytes);
            }
        }
        (None, Showing::Automatic) => {
            if !write_json(out, bytes) {
                write_text_or_base64(out, name, bytes);
            }
        }
    }
}

fn write_schema_id(out: &mut Vec<u8>, name: &str, id: SchemaId) {
    if let SchemaId::Id(number) = id {
        begin_field(out, name, "_schema_id");
        write_number(out, number.into());
    } else {
        begin_field(out, name, "_schema_guid");
        write_string(out, &id.to_string());
    }
}

fn write_text_or_base64(out: &mut Vec<u8>, name: &str, bytes: &[u8]) {
    // Small binary numbers are valid UTF-8, too.
    let is_binary = bytes.iter().any(|byte| *byte < b' ' && !byte.is_ascii_whitespace());
    match str::from_utf8(bytes) {
        Ok(text) if !is_binary => {
            write_string(out, text);
            begin_field(out, name, "_encoding");
            write_string(out, "text");
        }
        _ => write_marked_base64(out, name, bytes),
    }
}

fn write_marked_base64(out: &mut Vec<u8>, name: &str, bytes: &[u8]) {
    write_base64(out, bytes);
    begin_field(out, name, "_encoding");
    write_string(out, "base64");
}

/// Appends a record header in the JSON form that produce requests use.
fn write_header(out: &mut Vec<u8>, header: &Header) {
    out.extend_from_slice(br#"{"name":"#);
    match str::from_utf8(&header.key) {
        Ok(name) => write_string(out, name),
        Err(_) => write_marked_base64(out, "name", &header.key),
    }
    write_part(out, Part::Value, header.value.as_deref(), Showing::Binary, None);
    out.push(b'}');
}

fn begin_field(out: &mut Vec<u8>, name: &str, suffix: &str) {
    for piece in [",\"", name, suffix, "\":"] {
        out.extend_from_slice(piece.as_bytes());
    }
}
