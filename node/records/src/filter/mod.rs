//! Record filters: the flags of `consume`, and the fields of the web UI's search.

mod field;
mod operand;
mod selector;
mod text;

pub use field::field_text;
pub use selector::{Selector, TimeRange};
pub use text::SearchText;

use crate::codec::{DataFormat, FormatError};
use bytes::Bytes;
use clap::Args;
use field::Conditions;
use highwater_client::ConsumedRecord;
use serde::{Deserialize, Deserializer};
use std::sync::Arc;

// A record must pass all parts. Without any, every record passes. (clap would print a doc comment as a command's help.)
#[derive(Clone, Debug, Default, Args, Deserialize)]
#[serde(default)]
pub struct Filter {
    /// Print only records with this text in the key, value or headers, ignoring case
    #[arg(long = "contains", id = "contains", value_name = "TEXT", allow_hyphen_values = true)]
    text: Option<SearchText>,
    /// Print only records with this text in the key
    #[arg(long = "key-contains", id = "key_contains", value_name = "TEXT", allow_hyphen_values = true)]
    key: Option<SearchText>,
    /// Print only records whose key consists of exactly these bytes, given in hexadecimal
    #[arg(long, value_name = "HEX", value_parser = parse_hex)]
    #[serde(deserialize_with = "deserialize_hex")]
    key_hex: Option<Bytes>,
    /// Print only records with this text in the name or value of a header
    #[arg(long = "header-contains", id = "header_contains", value_name = "TEXT", allow_hyphen_values = true)]
    header: Option<SearchText>,
    /// Print only records in which a field of the value meets this condition, such as customer.city=Paris. The value
    /// must be JSON or decodable to JSON. The operators are `=`, `!=`, `<`, `<=`, `>`, `>=` and `~` (contains). May be
    /// repeated
    #[arg(long = "where", id = "where", value_name = "CONDITION")]
    #[serde(rename = "where", deserialize_with = "deserialize_conditions")]
    fields: Vec<Conditions>,
}

impl Filter {
    /// Whether every record passes.
    pub fn is_empty(&self) -> bool {
        !self.needs_decoding() && non_empty(&self.header).is_none() && self.key_hex.is_none()
    }

    /// Whether the filter examines keys or values, so that their decoding matters.
    pub fn needs_decoding(&self) -> bool {
        self.searches_key() || self.has_conditions()
    }

    fn searches_key(&self) -> bool {
        non_empty(&self.key).is_some() || self.searches_value()
    }

    fn searches_value(&self) -> bool {
        non_empty(&self.text).is_some()
    }

    const fn has_conditions(&self) -> bool {
        !self.fields.is_empty()
    }

    /// Fails if the conditions may have rejected the stored `value` only because it is not valid JSON, as with `NaN`.
    /// Text that lacks the conditions' fields passes, so that a topic may also contain other data.
    fn check_syntax(&self, value: Option<&[u8]>) -> Result<(), Arc<str>> {
        let may_match = |value| self.has_conditions() && self.fields.iter().all(|it| it.may_match(value));
        match value {
            Some(value) if may_match(value) && !field::is_json(value) => {
                Err("a value is not valid JSON".into())
            }
            _ => Ok(()),
        }
    }

    fn matches(&self, record: &ConsumedRecord, decoded: DecodedText<'_>) -> bool {
        let in_key = |pattern| contains(pattern, record.key.as_ref(), decoded.key);
        let in_value = |pattern| contains(pattern, record.value.as_ref(), decoded.value);
        let in_headers = |pattern: &SearchText| {
            let mut headers = record.headers.iter();
            headers.any(|header| pattern.is_in(&header.key) || contains(pattern, header.value.as_ref(), None))
        };
        let document = decoded.document(record);
        (self.key_hex.is_none() || self.key_hex == record.key)
            && non_empty(&self.key).is_none_or(in_key)
            && non_empty(&self.header).is_none_or(in_headers)
            && non_empty(&self.text).is_none_or(|text| in_value(text) || in_key(text) || in_headers(text))
            && self.fields.iter().all(|conditions| conditions.matches(document))
    }
}

/// The text that a filter examines instead of a record's stored bytes.
#[derive(Clone, Copy, Default)]
struct DecodedText<'a> {
    key: Option<&'a str>,
    value: Option<&'a str>,
    /// The value for conditions, with the markers of [`highwater_schema::typed_json`].
    typed_value: Option<&'a str>,
}

impl<'a> DecodedText<'a> {
    /// Returns the JSON that conditions test.
    fn document(self, record: &'a ConsumedRecord) -> &'a [u8] {
        self.typed_value.map(str::as_bytes).or(record.value.as_deref()).unwrap_or_default()
    }
}

/// Treats an empty text as absent, because a form also submits its empty fields.
fn non_empty(pattern: &Option<SearchText>) -> Option<&SearchText> {
    pattern.as_ref().filter(|pattern| !pattern.is_empty())
}

fn contains(pattern: &SearchText, bytes: Option<&Bytes>, decoded: Option<&str>) -> bool {
    decoded.map(str::as_bytes).or(bytes.map(|bytes| &**bytes)).is_some_and(|bytes| pattern.is_in(bytes))
}

fn parse_hex(text: &str) -> Result<Bytes, FormatError> {
    DataFormat::Hex.encode(text.to_owned().into())
}

/// An empty parameter is absent, and `0x` is the empty key.
fn deserialize_hex<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Bytes>, D::Error> {
    let text = String::deserialize(deserializer)?;
    let bytes = (!text.is_empty()).then(|| parse_hex(&text)).transpose();
    bytes.map_err(|_| serde::de::Error::custom("key_hex must consist of pairs of hexadecimal digits"))
}

fn deserialize_conditions<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Conditions>, D::Error> {
    let text = String::deserialize(deserializer)?;
    if text.trim().is_empty() {
        return Ok(Vec::new());
    }
    Ok(vec![text.parse().map_err(serde::de::Error::custom)?])
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_client::{Header, Lane, Offset, PartitionIndex, Timestamp};

    #[test]
    fn a_filter_searches_only_the_selected_record_parts() {
        let record = ConsumedRecord {
            lane: Lane { topic: "t".into(), partition: PartitionIndex(0) },
            offset: Offset(0),
            timestamp: Timestamp(0),
            key: Some("rider-7".into()),
            value: Some(r#"{"street":"Main"}"#.into()),
            headers: vec![Header { key: "trace".into(), value: Some("abc".into()) }],
        };
        let passes = |key: &str, header: &str, text: &str| {
            let typed = serde_json::json!({ "key": key, "header": header, "text": text });
            serde_json::from_value::<Filter>(typed).unwrap().matches(&record, DecodedText::default())
        };
        assert!(passes("", "", "") && passes("RIDER", "", "") && passes("", "TRACE", "main"));
        assert!(passes("", "", "abc") && passes("", "", "rider"), "text is looked for everywhere");
        assert!(!passes("main", "", "") && !passes("", "main", "") && !passes("rider", "", "side street"));
    }
}
