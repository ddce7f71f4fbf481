//! When two record keys are the same, for streams and for bound tokens.
//!
//! Version 2 stores a JSON key with its quotes, a Kafka client writes the same text without them, and a serializer puts a schema's id
//! before it. Each stored key has exactly one name, so no record belongs to two bound keys. The name goes by the bytes' form;
//! the stream of a bound token also asks the key's schema.

use crate::formats::{framed_string, string_payload};
use highwater_core::batch::{Header, Record};
use highwater_schema::frame::KEY_HEADER;
use highwater_schema::json::{self, Value};
use std::borrow::Cow;
use std::fmt::Write;

/// Whether a writer has sent this name as it is, or as the JSON string that the port makes of it. Other spellings have the same
/// name, but compaction and consumers take each for another key.
pub fn is_usual_spelling(sent: &[u8], name: &str) -> bool {
    let mut quoted = String::new();
    json::write_string(&mut quoted, name);
    let mut stored = String::new();
    for character in quoted.chars() {
        match character.encode_utf16(&mut [0; 2]) {
            [high, low] => write!(stored, "\\u{high:04X}\\u{low:04X}").expect("a string takes all text"),
            _ => stored.push(character),
        }
    }
    sent == name.as_bytes() || sent == stored.as_bytes()
}

/// Whether a header names the schema of the key, which then has no id in front.
pub fn has_schema_header(headers: &[Header]) -> bool {
    headers.iter().any(|header| header.key == KEY_HEADER.as_bytes())
}

/// The [`name`] of a record's key, wherever its schema's id is.
pub fn name_in(record: &Record) -> Option<Cow<'_, [u8]>> {
    let stored = record.key.as_deref()?;
    let text = if has_schema_header(&record.headers) { string_payload(stored) } else { None };
    Some(text.map_or_else(|| name(stored), Cow::Borrowed))
}

/// The text of a key that is a JSON string or a string with a schema. Any other key is its own name.
pub fn name(stored: &[u8]) -> Cow<'_, [u8]> {
    let [b'"', text @ .., b'"'] = stored else { return framed_string(stored).unwrap_or(stored).into() };
    if !text.iter().any(|byte| matches!(byte, b'"' | b'\\')) {
        return text.into();
    }
    match str::from_utf8(stored).ok().and_then(|text| json::parse(text).ok()).map(|json| json.value) {
        Some(Value::String(text)) => text.into_bytes().into(),
        _ => stored.into(),
    }
}
