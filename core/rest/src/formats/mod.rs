//! Applies [`highwater_codec`] to the HTTP API: how requests select formats and schemas, and the JSON of a record.
//!
//! ```text
//!  writing   SchemaChoice ─▶ VersionRequest ─▶ SchemaVersion ─▶ Schema ─▶ PartEncoder ─▶ bytes with the schema's id
//!  reading   StoredRecord ─▶ VersionRequest ─▶ SchemaVersion ─▶ Schema ─▶ DecodedPart ─▶ one line of JSON
//! ```

mod choice;
mod encoding;
mod message;
mod mode;
mod registry;
mod stored;

pub use choice::{SchemaChoice, UsedSchema};
pub use encoding::{PartEncoder, PathFormatter};
pub use highwater_schema::SchemaType;
pub use highwater_schema::frame::RecordPart;
pub use mode::{PartFormat, RenderMode, requested_avro_json};
pub use registry::{RegistryFailure, SchemaVersion, VersionRequest};
pub use stored::{DecodedPart, DecodedRecord, StoredRecord};

use crate::{RestApiError, RestErrorCode};
use highwater_schema::frame::{self, SchemaId};

/// Returns the error for a version 2 request whose records have keys or values (`part`), but which specifies no
/// schema for them.
pub fn schema_missing(part: RecordPart) -> RestApiError {
    let code = if part == RecordPart::Key {
        RestErrorCode::KeySchemaMissing
    } else {
        RestErrorCode::ValueSchemaMissing
    };
    let part = part.name();
    RestApiError::new(
        code,
        format!("The records have {part}s, so the request needs {part}_schema or {part}_schema_id."),
    )
}

/// Returns the error for a schema that the registry lacks or rejects, or that the request cannot use.
fn unusable_schema(part: RecordPart, reason: &str) -> RestApiError {
    const SERIALIZATION_FAILED: i32 = 42207;
    RestApiError::with_code(
        422,
        SERIALIZATION_FAILED,
        format!("The {}'s schema cannot be used. {reason}", part.name()),
    )
}

/// Extracts the text of a key that a serializer wrote as an Avro or JSON Schema string, prefixed by a schema
/// id. Checks only the form of the bytes, and does not query the registry. Returns `None` for any other key,
/// and for the strings that `string_payload` rejects, such as an empty one.
pub fn framed_string(stored: &[u8]) -> Option<&[u8]> {
    let (SchemaId::Id(1..) | SchemaId::Guid(_), payload) = frame::split(stored)? else { return None };
    string_payload(payload)
}

/// Extracts the text of a non-empty UTF-8 string without a schema id prefix: an Avro string of less than 8 KiB,
/// or a JSON string without escapes. Returns `None` for any other payload.
pub(crate) fn string_payload(payload: &[u8]) -> Option<&[u8]> {
    let text = match payload {
        [b'"', text @ .., b'"'] if !text.iter().any(|byte| matches!(byte, b'"' | b'\\')) => text,
        // Avro prefixes a string with its length as a zigzag varint: twice the length, seven bits per byte.
        [length @ ..0x80, text @ ..] if usize::from(*length) == 2 * text.len() => text,
        [low @ 0x80..=0xff, high @ 1..0x80, text @ ..]
            if (usize::from(*high) << 7) + usize::from(low & 0x7f) == 2 * text.len() =>
        {
            text
        }
        _ => return None,
    };
    (!text.is_empty() && str::from_utf8(text).is_ok()).then_some(text)
}
