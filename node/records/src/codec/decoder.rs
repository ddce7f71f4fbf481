//! Turns keys and values that name a schema into JSON.

use crate::filter::Filter;
use crate::record::{RecordJson, RecordPart, framed, schema_header};
use highwater_client::ConsumedRecord;
use highwater_registry_client::{Registry, ResolvedSchema, SchemaResolver};
use highwater_schema::frame::SchemaId;
use highwater_schema::{Schema, SchemaType};
use serde::ser::{Error, SerializeMap};
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;
use std::sync::Arc;
use std::time::Duration;

/// Decodes records with the schemas of one registry. All who show records of a cluster can share one.
#[derive(Debug)]
pub struct Decoder {
    resolver: SchemaResolver,
}

/// What has become of a key or value that names a schema.
#[derive(Clone, Debug)]
pub struct Decoded {
    /// What it calls its schema.
    pub id: SchemaId,
    /// The schema's type, if the registry has given the schema.
    pub kind: Option<SchemaType>,
    /// One line of JSON, or why it stays bytes.
    pub json: Result<String, Arc<str>>,
    /// Whether the JSON may mislead: the bytes begin with an id and fit its schema, but that is not one of the topic's,
    /// or there are `candidates`.
    pub is_guess: bool,
    /// Subjects of the topic whose contexts give the id different meanings. The first was used.
    pub candidates: Arc<[String]>,
    /// The Protobuf message, unless it is the file's first.
    pub message: Option<String>,
    parsed: Option<Arc<Schema>>,
}

/// What has become of a record. A part that names no schema is `None`.
///
/// As JSON it has the fields that stand beside those of the record's bytes: `value_schema`, and `value_decoded` or `value_undecoded`.
#[derive(Clone, Debug, Default)]
pub struct DecodedRecord {
    pub key: Option<Decoded>,
    pub value: Option<Decoded>,
}

impl Decoder {
    /// No record waits longer than `patience` for an answer of the registry.
    pub fn new(registry: Registry, patience: Duration) -> Self {
        Self { resolver: SchemaResolver::new(registry, patience) }
    }

    /// For settings that name no registry that can be used. Records that name a schema get this reason.
    pub fn without_registry(reason: &str) -> Self {
        Self { resolver: SchemaResolver::without_registry(reason) }
    }

    /// Whether [`Decoder::decode`] has anything to do. This is all that a record without schemas costs.
    #[inline]
    pub fn is_needed_for(record: &ConsumedRecord) -> bool {
        framed(record, RecordPart::Value).is_some() || framed(record, RecordPart::Key).is_some()
    }

    /// Decodes key and value. `topic` is where the record was first written, which a dead letter tells.
    pub async fn decode(&self, record: &ConsumedRecord, topic: &Arc<str>) -> DecodedRecord {
        DecodedRecord {
            key: self.decode_part(record, RecordPart::Key, topic).await,
            value: self.decode_part(record, RecordPart::Value, topic).await,
        }
    }

    async fn decode_part(
        &self,
        record: &ConsumedRecord,
        part: RecordPart,
        topic: &Arc<str>,
    ) -> Option<Decoded> {
        let (id, payload) = framed(record, part)?;
        Some(match self.resolver.resolve(id, part, topic.clone()).await {
            Ok(ResolvedSchema { schema, belongs, candidates }) => {
                let misfit = |why| format!("the bytes do not fit schema {id}: {why}").into();
                let json = schema.decode(&payload).map_err(misfit);
                let may_be_chance = !belongs && schema_header(record, part).is_none();
                let is_guess = json.is_ok() && (may_be_chance || !candidates.is_empty());
                let message = schema.non_default_message(&payload).map(str::to_owned);
                Decoded {
                    id,
                    kind: Some(schema.schema_type()),
                    json,
                    is_guess,
                    candidates,
                    message,
                    parsed: Some(schema),
                }
            }
            Err(reason) => Decoded {
                id,
                kind: None,
                json: Err(reason),
                is_guess: false,
                candidates: Arc::default(),
                message: None,
                parsed: None,
            },
        })
    }

    /// The schema that this part of the topic's records means by `id`, or why there is none.
    pub async fn schema_of(
        &self,
        id: SchemaId,
        part: RecordPart,
        topic: Arc<str>,
    ) -> Result<Arc<Schema>, Arc<str>> {
        self.resolver.resolve(id, part, topic).await.map(|known| known.schema)
    }
}

impl Decoded {
    /// Its schema as JSON: `id` or `guid`, and where they apply `type`, `message`, `candidates` and `is_guess`.
    pub fn schema(&self) -> serde_json::Value {
        let mut schema = match self.id {
            SchemaId::Id(id) => serde_json::json!({ "id": id }),
            SchemaId::Guid(_) => serde_json::json!({ "guid": self.id.to_string() }),
        };
        if let Some(kind) = self.kind {
            schema["type"] = kind.to_string().into();
        }
        if let Some(message) = &self.message {
            schema["message"] = message.as_str().into();
        }
        if !self.candidates.is_empty() {
            schema["candidates"] = self.candidates.to_vec().into();
        }
        if self.is_guess {
            schema["is_guess"] = true.into();
        }
        schema
    }
}

impl DecodedRecord {
    /// The record as JSON. `key` and `value` are its bytes, and what a schema makes of them stands beside them.
    pub fn beside<'a>(&'a self, record: &'a ConsumedRecord) -> impl Serialize + 'a {
        #[derive(Serialize)]
        struct WithSchemas<'a> {
            #[serde(flatten)]
            record: RecordJson<'a>,
            #[serde(flatten)]
            decoded: &'a DecodedRecord,
        }
        WithSchemas { record: RecordJson::new(record), decoded: self }
    }

    /// Whether the record, of which this was made, passes a filter.
    #[inline]
    pub fn passes(&self, filter: &Filter, record: &ConsumedRecord) -> bool {
        let with_zeros = if filter.reads_fields() { self.protobuf_with_zeros(record) } else { None };
        filter.matches(
            record,
            self.json(RecordPart::Key),
            with_zeros.as_deref().or(self.json(RecordPart::Value)),
        )
    }

    fn protobuf_with_zeros(&self, record: &ConsumedRecord) -> Option<String> {
        let schema = self
            .value
            .as_ref()?
            .parsed
            .as_ref()
            .filter(|schema| schema.schema_type() == SchemaType::Protobuf)?;
        schema.decode_with_zeros(&framed(record, RecordPart::Value)?.1).ok()
    }

    /// The parts that name a schema.
    pub fn parts(&self) -> impl Iterator<Item = (RecordPart, &Decoded)> {
        let parts = [(RecordPart::Key, &self.key), (RecordPart::Value, &self.value)];
        parts.into_iter().filter_map(|(part, decoded)| Some((part, decoded.as_ref()?)))
    }

    /// The JSON of a part that has decoded.
    #[inline]
    pub fn json(&self, part: RecordPart) -> Option<&str> {
        let decoded = match part {
            RecordPart::Key => &self.key,
            RecordPart::Value => &self.value,
        };
        decoded.as_ref()?.json.as_deref().ok()
    }
}

impl Serialize for DecodedRecord {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        for (part, decoded) in self.parts() {
            let [schema, json, reason] = match part {
                RecordPart::Key => ["key_schema", "key_decoded", "key_undecoded"],
                RecordPart::Value => ["value_schema", "value_decoded", "value_undecoded"],
            };
            map.serialize_entry(schema, &decoded.schema())?;
            match &decoded.json {
                // As text, so that fields keep their order and numbers their digits.
                Ok(text) => map.serialize_entry(
                    json,
                    serde_json::from_str::<&RawValue>(text).map_err(S::Error::custom)?,
                )?,
                Err(why) => map.serialize_entry(reason, &**why)?,
            }
        }
        map.end()
    }
}
