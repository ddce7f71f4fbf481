//! Renders a stored record as one line of JSON. Rendering never fails: a key or value that does not fit the
//! requested format is written as Base64, and marked as such.

use super::message::message_name;
use super::{PartFormat, RecordPart, RenderMode};
use highwater_codec::json::{
    numbers_survive_javascript, write_base64, write_json, write_number, write_string,
};
use highwater_codec::{DataFormat, FormatError, Frame};
use highwater_core::batch::{Header, Record};
use highwater_core::ids::PartitionIndex;
use highwater_schema::Schema;
use highwater_schema::frame::SchemaId;

/// The fixed part of the limit on the JSON size of a decoded key or value. The limit grows by
/// `DECODED_BYTES_PER_BYTE` for each stored byte. Without a limit, field names could make the JSON far larger
/// than the stored record, and so exceed the memory that a read request reserves from the stored size.
const DECODED_BYTES_BASE: usize = 256 << 10;
const DECODED_BYTES_PER_BYTE: usize = 32;
/// The most control characters in a key or value that is rendered as text. JSON needs six bytes for each.
const CONTROL_CHARACTERS_MAX: usize = 64 << 10;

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
    Json {
        id: SchemaId,
        /// The decoded data on one line.
        json: Vec<u8>,
        /// The full name of the Protobuf message, if the format reports it.
        message: Option<String>,
        /// Whether the bytes may fit the schema only by coincidence.
        is_guess: bool,
    },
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
    pub fn new(
        schema: &Schema,
        id: SchemaId,
        payload: &[u8],
        part: RecordPart,
        render_mode: RenderMode,
    ) -> Self {
        let format = render_mode.format(part);
        let dialect = format.default_dialect().with_avro_json(render_mode.avro_json, schema);
        let json = match dialect.decode(schema, id, payload) {
            Ok(json) => json.into_bytes(),
            Err(error) => return Self::Failed(format!("The {error}.")),
        };
        let bytes_max = DECODED_BYTES_BASE + DECODED_BYTES_PER_BYTE * payload.len();
        if json.len() > bytes_max {
            return Self::Failed(format!(
                "With schema {id}, the JSON would have more than {bytes_max} bytes."
            ));
        }
        let message = match format {
            PartFormat::Codec(DataFormat::Schema) => message_name(schema, payload),
            PartFormat::AUTO => schema.non_default_message(payload).map(str::to_owned),
            _ => None,
        };
        Self::Json { id, json, message, is_guess: false }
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
        self.frame(RecordPart::Value, render_mode).is_some()
            || self.frame(RecordPart::Key, render_mode).is_some()
    }

    /// Splits the key or value into its schema id and its payload. Returns `None` if the part is null or names
    /// no schema, or if its format uses none.
    pub fn frame(&self, part: RecordPart, render_mode: RenderMode) -> Option<Frame<'a>> {
        let bytes = match part {
            RecordPart::Key => self.key?,
            RecordPart::Value => self.value?,
        };
        if render_mode.format(part).uses_schema() { Frame::parse(part, bytes, self.headers) } else { None }
    }

    /// Appends the record to `out` as a JSON object, without a line break.
    pub fn write(&self, render_mode: RenderMode, decoded: &DecodedRecord, out: &mut Vec<u8>) {
        out.extend_from_slice(br#"{"topic":"#);
        write_string(out, self.topic);
        write_part(out, RecordPart::Key, self.key, render_mode.key, decoded.key.as_ref());
        write_part(out, RecordPart::Value, self.value, render_mode.value, decoded.value.as_ref());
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
    format: PartFormat,
    decoded: Option<&DecodedPart>,
) {
    let name = part.name();
    start_field(out, name, "");
    let Some(bytes) = bytes else { return out.extend_from_slice(b"null") };
    match (decoded, format) {
        (Some(DecodedPart::Json { id, json, message, is_guess }), _) => {
            out.extend_from_slice(json);
            if format == PartFormat::Codec(DataFormat::Schema) && needs_exact_text(json) {
                write_exact_text(out, name, json);
            }
            // The id also distinguishes a decoded null from a tombstone.
            if format != PartFormat::ConfluentSchema || json == b"null" {
                write_schema_id(out, name, *id);
            }
            if let Some(message) = message {
                write_text_field(out, name, "_message", message);
            }
            if *is_guess && format == PartFormat::AUTO {
                write_text_field(out, name, "_guess", "schema");
            }
        }
        (Some(DecodedPart::Failed(reason)), _) => write_undecoded(out, name, bytes, reason),
        (None, PartFormat::BINARY) => write_base64(out, bytes),
        (None, PartFormat::ConfluentSchema) => write_marked_base64(out, name, bytes),
        (None, PartFormat::ConfluentJson) => {
            if !write_json(out, bytes) {
                write_marked_base64(out, name, bytes);
            } else if is_json_null(bytes) {
                write_exact_text(out, name, bytes);
            }
        }
        (None, PartFormat::AUTO) => write_guessed(out, name, bytes),
        (None, PartFormat::Codec(format)) => {
            if let Err(error) = write_lossless(out, part, bytes, format) {
                write_undecoded(out, name, bytes, &format!("The {name} cannot be decoded: {error}."));
            }
        }
    }
}

/// Appends bytes without a schema as JSON, text or Base64. A number, boolean or null may just as well be plain
/// text, so it is marked as a guess and repeated as a string.
fn write_guessed(out: &mut Vec<u8>, name: &str, bytes: &[u8]) {
    if !write_json(out, bytes) {
        write_text_or_base64(out, name, bytes);
    } else if !matches!(out.last(), Some(b'}' | b']' | b'"')) {
        write_text_field(out, name, "_guess", "json");
        write_exact_text(out, name, bytes);
    }
}

/// Appends bytes without a schema in the format that the client has named. Appends nothing on failure.
fn write_lossless(
    out: &mut Vec<u8>,
    part: RecordPart,
    bytes: &[u8],
    format: DataFormat,
) -> Result<(), FormatError> {
    let name = part.name();
    if format == DataFormat::Json {
        if !write_json(out, bytes) {
            return Err(FormatError::Invalid(format));
        }
        // Whitespace, escapes and the order of members are part of a key's identity.
        if part == RecordPart::Key || needs_exact_text(bytes) {
            write_exact_text(out, name, bytes);
        }
        return Ok(());
    }
    match format.decode(bytes)? {
        // `JSON.stringify` drops the sign of a negative zero.
        Some(number) if format == DataFormat::Long || number == "-0.0" => write_string(out, &number),
        Some(json) => out.extend_from_slice(json.as_bytes()),
        // Writes and key filters convert a UUID to lower case, which would be another key.
        None if format == DataFormat::Uuid && bytes.iter().any(u8::is_ascii_uppercase) => {
            write_undecoded(
                out,
                name,
                bytes,
                "The UUID has upper-case letters. Read it with the format text.",
            );
        }
        None => match str::from_utf8(bytes) {
            Ok(text) if text.bytes().filter(is_control).count() <= CONTROL_CHARACTERS_MAX => {
                write_string(out, text);
            }
            _ => write_marked_base64(out, name, bytes),
        },
    }
    Ok(())
}

/// Whether a client that parses `json` and writes the result back could store other numbers, or a tombstone.
fn needs_exact_text(json: &[u8]) -> bool {
    is_json_null(json) || !numbers_survive_javascript(json)
}

fn is_json_null(json: &[u8]) -> bool {
    json.trim_ascii() == b"null"
}

/// Repeats JSON as a string, which no parser alters and which produce requests accept in place of the JSON.
fn write_exact_text(out: &mut Vec<u8>, name: &str, json: &[u8]) {
    write_text_field(out, name, "_text", &String::from_utf8_lossy(json));
}

fn write_undecoded(out: &mut Vec<u8>, name: &str, bytes: &[u8], reason: &str) {
    write_marked_base64(out, name, bytes);
    write_text_field(out, name, "_error", reason);
}

const fn is_control(byte: &u8) -> bool {
    *byte < b' ' && !byte.is_ascii_whitespace()
}

fn write_schema_id(out: &mut Vec<u8>, name: &str, id: SchemaId) {
    if let SchemaId::Id(number) = id {
        start_field(out, name, "_schema_id");
        write_number(out, number.into());
    } else {
        write_text_field(out, name, "_schema_guid", &id.to_string());
    }
}

fn write_text_or_base64(out: &mut Vec<u8>, name: &str, bytes: &[u8]) {
    // Small binary numbers are valid UTF-8, too.
    let is_binary = bytes.iter().any(is_control);
    match str::from_utf8(bytes) {
        Ok(text) if !is_binary => {
            write_string(out, text);
            write_text_field(out, name, "_encoding", "text");
        }
        _ => write_marked_base64(out, name, bytes),
    }
}

fn write_marked_base64(out: &mut Vec<u8>, name: &str, bytes: &[u8]) {
    write_base64(out, bytes);
    write_text_field(out, name, "_encoding", "base64");
}

/// Appends a record header in the JSON form that produce requests use.
fn write_header(out: &mut Vec<u8>, header: &Header) {
    out.extend_from_slice(br#"{"name":"#);
    match str::from_utf8(&header.key) {
        Ok(name) => write_string(out, name),
        Err(_) => write_marked_base64(out, "name", &header.key),
    }
    write_part(out, RecordPart::Value, header.value.as_deref(), PartFormat::BINARY, None);
    out.push(b'}');
}

fn write_text_field(out: &mut Vec<u8>, name: &str, suffix: &str, text: &str) {
    start_field(out, name, suffix);
    write_string(out, text);
}

fn start_field(out: &mut Vec<u8>, name: &str, suffix: &str) {
    for fragment in [",\"", name, suffix, "\":"] {
        out.extend_from_slice(fragment.as_bytes());
    }
}
