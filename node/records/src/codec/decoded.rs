//! The result of decoding a record, and its JSON.

use super::{AvroJson, DataFormat, RecordPart};
use highwater_schema::SchemaType;
use highwater_schema::frame::SchemaId;
use serde::ser::{Error, SerializeMap};
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::sync::Arc;

/// A record's decoded key and value. A part is `None` if it is null, or if its format displays the stored bytes.
///
/// It serializes to the fields that accompany the stored bytes in a dump, such as `value_schema` and `value_decoded`.
#[derive(Clone, Debug, Default)]
pub struct DecodedRecord {
    pub key: Option<Decoded>,
    pub value: Option<Decoded>,
}

/// The result of decoding one key or value.
#[derive(Clone, Debug)]
pub struct Decoded {
    pub format: DataFormat,
    /// The schema that the bytes name, if the format uses one.
    pub schema: Option<RecordSchema>,
    /// One line of JSON, or the reason why decoding failed.
    pub json: Result<String, Arc<str>>,
}

/// The schema that a key or value names.
#[derive(Clone, Debug)]
pub struct RecordSchema {
    pub id: SchemaId,
    /// The schema's type, if the registry has returned the schema.
    pub kind: Option<SchemaType>,
    /// The full name of the schema's top-level type.
    pub record_name: Option<Arc<str>>,
    /// Whether the JSON may mislead: the bytes fit a schema that is not one of the topic's, or there are `candidates`.
    pub is_guess: bool,
    /// The topic's subjects whose contexts give the id different meanings. The decoder has used the first.
    pub candidates: Arc<[String]>,
    /// The Protobuf message, unless it is the file's first.
    pub message: Option<String>,
    pub avro_json: AvroJson,
}

impl RecordSchema {
    pub(super) fn unresolved(id: SchemaId) -> Self {
        Self {
            id,
            kind: None,
            record_name: None,
            is_guess: false,
            candidates: Arc::default(),
            message: None,
            avro_json: AvroJson::default(),
        }
    }

    /// Returns an object with `id` or `guid`, and with each other field that differs from its default.
    pub fn to_json(&self) -> Value {
        let mut schema = match self.id {
            SchemaId::Id(id) => json!({ "id": id }),
            SchemaId::Guid(_) => json!({ "guid": self.id.to_string() }),
        };
        if let Some(kind) = self.kind {
            schema["type"] = kind.to_string().into();
        }
        if let Some(message) = &self.message {
            schema["message"] = message.as_str().into();
        } else if let Some(name) = &self.record_name {
            schema["name"] = (**name).into();
        }
        if !self.candidates.is_empty() {
            schema["candidates"] = self.candidates.to_vec().into();
        }
        if self.is_guess {
            schema["is_guess"] = true.into();
        }
        if self.avro_json != AvroJson::default() {
            schema["avro_json"] = json!(self.avro_json);
        }
        schema
    }
}

impl Decoded {
    pub fn is_guess(&self) -> bool {
        self.schema.as_ref().is_some_and(|schema| schema.is_guess)
    }

    /// Returns the text to display. Only a schema's JSON keeps the quotes of a string.
    pub fn text(&self) -> Option<&str> {
        let json = self.json.as_deref().ok()?;
        Some(if self.schema.is_some() { json } else { json.trim_matches('"') })
    }
}

impl DecodedRecord {
    pub fn parts(&self) -> impl Iterator<Item = (RecordPart, &Decoded)> {
        let parts = [(RecordPart::Key, &self.key), (RecordPart::Value, &self.value)];
        parts.into_iter().filter_map(|(part, decoded)| Some((part, decoded.as_ref()?)))
    }

    /// Returns the text that replaces a part's bytes, if the part was decoded.
    #[inline]
    pub fn text(&self, part: RecordPart) -> Option<&str> {
        match part {
            RecordPart::Key => self.key.as_ref()?.text(),
            RecordPart::Value => self.value.as_ref()?.text(),
        }
    }
}

impl Serialize for DecodedRecord {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        for (part, decoded) in self.parts() {
            let [schema_field, format_field, json_field, error_field] = match part {
                RecordPart::Key => ["key_schema", "key_format", "key_decoded", "key_undecoded"],
                RecordPart::Value => ["value_schema", "value_format", "value_decoded", "value_undecoded"],
            };
            match &decoded.schema {
                Some(schema) => map.serialize_entry(schema_field, &schema.to_json())?,
                None => map.serialize_entry(format_field, &decoded.format)?,
            }
            match &decoded.json {
                // A raw value preserves the order of fields and the digits of numbers.
                Ok(text) => map.serialize_entry(
                    json_field,
                    serde_json::from_str::<&RawValue>(text).map_err(S::Error::custom)?,
                )?,
                Err(reason) => map.serialize_entry(error_field, &**reason)?,
            }
        }
        map.end()
    }
}
