//! Which records somebody wants: the flags of `consume`, and the fields of the web UI's search.

mod field;
mod text;

pub use text::Sought;

use bytes::Bytes;
use clap::Args;
use field::Conditions;
use highwater_client::ConsumedRecord;
use serde::{Deserialize, Deserializer};

// A record must pass all parts. Without any, every record passes. (clap would print a doc comment as a command's help.)
#[derive(Clone, Debug, Default, Args, Deserialize)]
#[serde(default)]
pub struct Filter {
    /// Print only records with this text in key, value or headers, in small or capital letters
    #[arg(long = "contains", id = "contains", value_name = "TEXT", allow_hyphen_values = true)]
    text: Option<Sought>,
    /// Print only records with this text in the key
    #[arg(long = "key-contains", id = "key_contains", value_name = "TEXT", allow_hyphen_values = true)]
    key: Option<Sought>,
    /// Print only records with this text in the name or value of a header
    #[arg(long = "header-contains", id = "header_contains", value_name = "TEXT", allow_hyphen_values = true)]
    header: Option<Sought>,
    /// Print only records whose JSON or decoded value has such a field, as in customer.city=Paris; also with != < <= > >= and ~
    /// (contains); may be repeated
    #[arg(long = "where", id = "where", value_name = "CONDITION")]
    #[serde(rename = "where", deserialize_with = "typed_conditions")]
    fields: Vec<Conditions>,
}

impl Filter {
    /// Whether every record passes.
    pub fn is_empty(&self) -> bool {
        !self.needs_decoding() && given(&self.header).is_none()
    }

    /// Whether it looks at keys or values, so that it matters what their schemas make of them.
    pub fn needs_decoding(&self) -> bool {
        given(&self.text).is_some() || given(&self.key).is_some() || self.reads_fields()
    }

    /// Whether it has conditions. `paid=false` needs a value's JSON with the zeros that Protobuf leaves out.
    pub const fn reads_fields(&self) -> bool {
        !self.fields.is_empty()
    }

    /// Whether a record passes. The JSON is that of the parts that a schema has decoded.
    pub fn matches(&self, record: &ConsumedRecord, key_json: Option<&str>, value_json: Option<&str>) -> bool {
        let in_key = |sought| has(sought, record.key.as_ref(), key_json);
        let in_value = |sought| has(sought, record.value.as_ref(), value_json);
        let in_headers = |sought: &Sought| {
            let mut headers = record.headers.iter();
            headers.any(|header| sought.is_in(&header.key) || has(sought, header.value.as_ref(), None))
        };
        let document = value_json.map(str::as_bytes).or(record.value.as_deref()).unwrap_or_default();
        given(&self.key).is_none_or(in_key)
            && given(&self.header).is_none_or(in_headers)
            && given(&self.text).is_none_or(|text| in_value(text) || in_key(text) || in_headers(text))
            && self.fields.iter().all(|conditions| conditions.hold_for(document))
    }
}

/// A form sends its empty fields, too.
fn given(sought: &Option<Sought>) -> Option<&Sought> {
    sought.as_ref().filter(|sought| !sought.is_empty())
}

fn has(sought: &Sought, bytes: Option<&Bytes>, json: Option<&str>) -> bool {
    json.is_some_and(|json| sought.is_in(json.as_bytes())) || bytes.is_some_and(|bytes| sought.is_in(bytes))
}

fn typed_conditions<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Conditions>, D::Error> {
    let text = String::deserialize(deserializer)?;
    if text.trim().is_empty() {
        return Ok(Vec::new());
    }
    Ok(vec![text.parse().map_err(serde::de::Error::custom)?])
}
