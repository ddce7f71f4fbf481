//! Renders a stored record as one line of JSON. Rendering never fails: a key or value that does not fit the
//! requested format is written as Base64, and marked as such.

use super::RecordPart;
use super::text::{write_base64, write_json, write_number, write_string};
use crate::EmbeddedFormat;
use highwater_core::batch::{Header, Record};
use highwater_core::ids::PartitionIndex;
use highwater_schema::frame::{self, SchemaId};
use highwater_schema::{Schema, SchemaType};
use std::borrow::Cow;

/// The fixed part of the limit on the JSON size of a decoded key or value. The limit grows by
/// `DECODED_BYTES_PER_BYTE` for each stored byte. Without a limit, field names could make the JSON far larger
/// than the stored record, and so exceed the memory that a read request reserves from the stored size.
const DECODED_BYTES_BASE: usize = 256 << 10;
const DECODED_BYTES_PER_BYTE: usize = 32;

/// The way in which a record's key and value are rendered in JSON output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RenderMode {
    /// Renders a key or value in the first form that applies: decoded with its schema, as in
    /// `highwater consume`; JSON; text; Base64.
    Automatic,
    /// Renders the bytes as a Base64 string.
    Binary,
    Json,
    /// Decodes the bytes with their schema, into the same JSON as Confluent's REST Proxy.
    Schema,
}

impl From<EmbeddedFormat> for RenderMode {
    fn from(format: EmbeddedFormat) -> Self {
        match format {
            EmbeddedFormat::Binary => Self::Binary,
            EmbeddedFormat::Json => Self::Json,
            EmbeddedFormat::Avro | EmbeddedFormat::JsonSchema | EmbeddedFormat::Protobuf => Self::Schema,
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
pub enum DecodedPart {
    /// The schema id, and the decoded data as one line of JSON.
    Json(SchemaId, Vec<u8>),
    /// Decoding failed for this reason, so the raw bytes are rendered as Base64.
    Failed(String),
}

/// The results of decoding a record's key and value with their schemas. A field is `None` if that part has no
/// schema id, or if the render mode does not use schemas.
#[derive(Debug, Default)]
pub struct DecodedRecord {
    pub key: Option<DecodedPart>,
    pub value: Option<DecodedPart>,
}

impl DecodedPart {
    /// Decodes `payload`, the bytes that follow the schema id, to JSON. The result is `Failed` if the bytes do
    /// not match the schema or the JSON is too large. Decoding can be slow.
    pub fn new(schema: &Schema, id: SchemaId, payload: &[u8], render_mode: RenderMode) -> Self {
        if schema.schema_type() == SchemaType::Json {
            let mut json = Vec::with_capacity(payload.len());
            return if write_json(&mut json, payload) {
                Self::Json(id, json)
            } else {
                Self::Failed(format!("The bytes name schema {id}, but are not JSON."))
            };
        }
        // Protobuf omits fields whose value is zero, but applications expect to find them, for example a
        // latitude of 0.
        let decoded = if render_mode == RenderMode::Schema {
            schema.decode_standard(payload)
        } else {
            schema.decode_with_zeros(payload)
        };
        let bytes_max = DECODED_BYTES_BASE + DECODED_BYTES_PER_BYTE * payload.len();
        match decoded {
            Ok(json) if json.len() <= bytes_max => Self::Json(id, json.into_bytes()),
            Ok(_) => {
                Self::Failed(format!("With schema {id}, the JSON would have more than {bytes_max} bytes."))
            }
            Err(reason) => Self::Failed(format!("The bytes do not fit schema {id}: {reason}.")),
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

    /// Returns whether rendering the record needs a schema from the registry, because `render_mode` decodes
    /// with schemas and the key or value has a schema id. If not, the output does not depend on the caller's
    /// registry permissions.
    pub fn needs_schemas(&self, render_mode: RenderMode) -> bool {
        matches!(render_mode, RenderMode::Automatic | RenderMode::Schema)
            && (self.split(RecordPart::Value).is_some() || self.split(RecordPart::Key).is_some())
    }

    /// Splits the key or value into its schema id, from its prefix or from a header, and its payload. Returns
    /// `None` if the part is null, has no schema id, or has the id 0, which registries do not assign.
    pub fn split(&self, part: RecordPart) -> Option<(SchemaId, Cow<'a, [u8]>)> {
        let bytes = match part {
            RecordPart::Key => self.key?,
            RecordPart::Value => self.value?,
        };
        let header = self.headers.iter().rfind(|header| header.key == part.header_name().as_bytes());
        let framed = frame::split_record(header.and_then(|header| header.value.as_deref()), bytes);
        // Registries assign ids from 1, and every small 64-bit integer would look like the id 0.
        framed.filter(|(id, _)| *id != SchemaId::Id(0))
    }

    /// Appends the record to `out` as a JSON object, without a line break.
    pub fn write(&self, render_mode: RenderMode, decoded: &DecodedRecord, out: &mut Vec<u8>) {
        out.extend_from_slice(br#"{"topic":"#);
        write_string(out, self.topic);
        write_part(out, RecordPart::Key, self.key, render_mode, decoded.key.as_ref());
        write_part(out, RecordPart::Value, self.value, render_mode, decoded.value.as_ref());
        for (name, number) in
            [("partition", self.partition.into()), ("offset", self.offset), ("timestamp", self.timestamp)]
        {
            start_field(out, name, "");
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
    part: RecordPart,
    bytes: Option<&[u8]>,
    render_mode: RenderMode,
    decoded: Option<&DecodedPart>,
) {
    let name = part.name();
    start_field(out, name, "");
    let Some(bytes) = bytes else { return out.extend_from_slice(b"null") };
    match (decoded, render_mode) {
        (Some(DecodedPart::Json(id, json)), _) => {
            out.extend_from_slice(json);
            if render_mode == RenderMode::Automatic {
                write_schema_id(out, name, *id);
            }
        }
        (Some(DecodedPart::Failed(reason)), _) => {
            write_marked_base64(out, name, bytes);
            start_field(out, name, "_error");
            write_string(out, reason);
        }
        (None, RenderMode::Binary) => write_base64(out, bytes),
        (None, RenderMode::Schema) => write_marked_base64(out, name, bytes),
        (None, RenderMode::Json) => {
            if !write_json(out, bytes) {
                write_marked_base64(out, name, bytes);
            }
        }
        (None, RenderMode::Automatic) => {
            if !write_json(out, bytes) {
                write_text_or_base64(out, name, bytes);
            }
        }
    }
}

fn write_schema_id(out: &mut Vec<u8>, name: &str, id: SchemaId) {
    if let SchemaId::Id(number) = id {
        start_field(out, name, "_schema_id");
        write_number(out, number.into());
    } else {
        start_field(out, name, "_schema_guid");
        write_string(out, &id.to_string());
    }
}

fn write_text_or_base64(out: &mut Vec<u8>, name: &str, bytes: &[u8]) {
    // Small binary numbers are valid UTF-8, too.
    let is_binary = bytes.iter().any(|byte| *byte < b' ' && !byte.is_ascii_whitespace());
    match str::from_utf8(bytes) {
        Ok(text) if !is_binary => {
            write_string(out, text);
            start_field(out, name, "_encoding");
            write_string(out, "text");
        }
        _ => write_marked_base64(out, name, bytes),
    }
}

fn write_marked_base64(out: &mut Vec<u8>, name: &str, bytes: &[u8]) {
    write_base64(out, bytes);
    start_field(out, name, "_encoding");
    write_string(out, "base64");
}

/// Appends a record header in the JSON form that produce requests use.
fn write_header(out: &mut Vec<u8>, header: &Header) {
    out.extend_from_slice(br#"{"name":"#);
    match str::from_utf8(&header.key) {
        Ok(name) => write_string(out, name),
        Err(_) => write_marked_base64(out, "name", &header.key),
    }
    write_part(out, RecordPart::Value, header.value.as_deref(), RenderMode::Binary, None);
    out.push(b'}');
}

fn start_field(out: &mut Vec<u8>, name: &str, suffix: &str) {
    for fragment in [",\"", name, suffix, "\":"] {
        out.extend_from_slice(fragment.as_bytes());
    }
}
