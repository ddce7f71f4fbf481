//! Decides when two record keys are equal, for the key filters of event streams and for tokens that are bound
//! to a key.
//!
//! The same key can be stored in several forms: version 2 of the REST API stores a JSON key with its quotes, a
//! Kafka client writes the same text without them, and a schema serializer prefixes a schema id. Keys are
//! therefore compared by their *name*, which is the text without this framing. Each stored key has exactly one
//! name, so no record belongs to two bound keys. The name depends only on the form of the bytes; the stream of
//! a bound token additionally checks the key's schema.

use crate::formats::{framed_string, string_payload};
use highwater_codec::DataFormat;
use highwater_core::batch::{Header, Record};
use highwater_schema::frame::KEY_HEADER;
use highwater_schema::json::{self, JsonValue};
use std::borrow::Cow;
use std::fmt::Write;

/// Returns whether the key bytes `sent` are either the text `name` itself, or that text as the quoted JSON
/// string that the HTTP API would store. A client whose access token restricts it to one record key may write
/// only these two forms. Key filters also match other forms, such as other JSON escapes, but compaction and
/// consumers treat each form as a different key.
pub fn is_usual_spelling(sent: &[u8], name: &str) -> bool {
    let mut quoted = String::new();
    json::write_string(&mut quoted, name);
    let mut stored = String::new();
    for character in quoted.chars() {
        match character.encode_utf16(&mut [0; 2]) {
            [high, low] => {
                write!(stored, "\\u{high:04X}\\u{low:04X}").expect("writing to a String cannot fail");
            }
            _ => stored.push(character),
        }
    }
    sent == name.as_bytes() || sent == stored.as_bytes()
}

/// Returns whether a header identifies the key's schema. In that case the key bytes have no schema id prefix.
pub fn has_schema_header(headers: &[Header]) -> bool {
    headers.iter().any(|header| header.key == KEY_HEADER.as_bytes())
}

/// Returns the [`name`] of a record's key: the bytes by which keys are compared, without JSON quotes or schema
/// framing. The key's schema id may be a prefix or in a header. Returns `None` for a null key.
pub fn record_key_name(record: &Record) -> Option<Cow<'_, [u8]>> {
    let stored = record.key.as_deref()?;
    let text = if has_schema_header(&record.headers) { string_payload(stored) } else { None };
    Some(text.map_or_else(|| name(stored), Cow::Borrowed))
}

/// Returns the name by which a stored key is compared: the text of a JSON string, or of an Avro or JSON string
/// after a schema id prefix, and otherwise the stored bytes themselves.
pub fn name(stored: &[u8]) -> Cow<'_, [u8]> {
    let [b'"', text @ .., b'"'] = stored else { return framed_string(stored).unwrap_or(stored).into() };
    if !text.iter().any(|byte| matches!(byte, b'"' | b'\\')) {
        return text.into();
    }
    match str::from_utf8(stored).ok().and_then(|text| json::parse(text).ok()).map(|json| json.value) {
        Some(JsonValue::String(text)) => text.into_bytes().into(),
        _ => stored.into(),
    }
}

/// Narrows a key filter in a binary format to exactly its bytes. Two numbers can have the same [`name`], because
/// their bytes can look like the same string after different schema ids.
#[derive(Clone, Debug)]
pub struct ExactKeys(Vec<Vec<u8>>);

impl ExactKeys {
    pub(crate) fn new(keys: &[Vec<u8>], format: DataFormat) -> Self {
        Self(if format.is_binary() { keys.to_vec() } else { Vec::new() })
    }

    /// Returns the other names that these keys have in records whose header identifies the key's schema.
    pub(crate) fn names_with_schema_header(&self) -> impl Iterator<Item = Vec<u8>> {
        self.0.iter().filter_map(|key| string_payload(key)).map(<[u8]>::to_vec)
    }

    /// Returns whether a record that matches by name passes the filter.
    pub fn allows(&self, record: &Record) -> bool {
        self.0.is_empty() || self.0.iter().any(|key| record.key.as_deref() == Some(key.as_slice()))
    }
}
