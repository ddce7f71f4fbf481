//! Keys and values with schemas, and stored records as JSON.
//!
//! ```text
//!  writing   SchemaChoice ─▶ Question to the registry ─▶ Version ─▶ Schema ─▶ Encoding ─▶ bytes with the schema's id
//!  reading   StoredRecord ─▶ Question to the registry ─▶ Version ─▶ Schema ─▶ Decoded  ─▶ one line of JSON
//! ```

mod cache;
mod choice;
mod encoding;
mod registry;
mod stored;
mod text;

pub use cache::Cache;
pub use choice::{SchemaChoice, UsedSchema};
pub use encoding::{Encoding, Place};
pub use highwater_schema::Kind;
pub use highwater_schema::frame::Part;
pub use registry::{Question, Refusal, Sources, Version};
pub use stored::{Decoded, DecodedRecord, Showing, StoredRecord};

use crate::{Code, Problem};
use highwater_schema::frame::{self, SchemaId};

/// The refusal of a request in version 2 that has this part, but names no schema for it.
pub fn schema_missing(part: Part) -> Problem {
    let code = if part == Part::Key { Code::KeySchemaMissing } else { Code::ValueSchemaMissing };
    let part = part.name();
    Problem::new(
        code,
        format!("The records have {part}s, so the request needs {part}_schema or {part}_schema_id."),
    )
}

/// The refusal of a schema that the registry lacks or does not take.
fn unusable_schema(part: Part, why: &str) -> Problem {
    const SERIALIZATION_FAILED: i32 = 42207;
    Problem::with_code(
        422,
        SERIALIZATION_FAILED,
        format!("The {}'s schema cannot be used. {why}", part.name()),
    )
}

/// The text of a key that a serializer has written as a string of Avro or JSON Schema. This goes by its form, and asks no registry.
pub fn framed_string(stored: &[u8]) -> Option<&[u8]> {
    let (SchemaId::Id(1..) | SchemaId::Guid(_), payload) = frame::split(stored)? else { return None };
    string_payload(payload)
}

/// The same without the schema's id.
pub(crate) fn string_payload(payload: &[u8]) -> Option<&[u8]> {
    let text = match payload {
        [b'"', text @ .., b'"'] if !text.iter().any(|byte| matches!(byte, b'"' | b'\\')) => text,
        // Avro writes twice the length, seven bits to a byte.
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
