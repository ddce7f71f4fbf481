//! Turns JSON into the bytes of a registered schema, with its id in front.

use bytes::Bytes;
use highwater_cluster_client::CliError;
use highwater_core::client::producer::NewRecord;
use highwater_input::text::{self, EncodingFallback};
use highwater_registry_client::{Deleted, Registry, RegistryError};
use highwater_schema::frame::{self, SchemaId};
use highwater_schema::{Schema, SchemaType};
use std::sync::Arc;

/// The schemas of keys and values.
#[derive(Debug)]
pub struct Encoders {
    pub key: Option<Encoder>,
    pub value: Option<Encoder>,
}

/// One version of a subject, ready to write in.
#[derive(Debug)]
pub struct Encoder {
    /// Such as `orders-value version 3`.
    pub name: String,
    id: SchemaId,
    schema: Arc<Schema>,
    message: Option<String>,
    /// What the next record was before, which counts unless the user has named a message.
    former_message: Option<String>,
}

impl Encoders {
    /// Whether the record's value has to be JSON.
    pub const fn needs_value(&self, record: &NewRecord) -> bool {
        self.value.is_some() && record.value.is_some()
    }

    /// The record with encoded key and value, or what does not fit. Null stays null.
    pub fn encode(&self, mut record: NewRecord) -> Result<NewRecord, String> {
        if let (Some(encoder), Some(key)) = (&self.key, &record.key) {
            // People type a key that is text without quotation marks.
            let as_text = |why| encoder.encode(quoted(key).as_bytes()).map_err(|_| why);
            let encoded = encoder.encode(key).or_else(as_text);
            record.key =
                Some(encoded.map_err(|why| format!("the key does not fit {}: {why}", encoder.name))?);
        }
        if let (Some(encoder), Some(value)) = (&self.value, &record.value) {
            let encoded = encoder.encode(value);
            record.value =
                Some(encoded.map_err(|why| format!("the value does not fit {}: {why}", encoder.name))?);
        }
        Ok(record)
    }
}

impl Encoder {
    /// Without `version` it is the latest, and without `message` the first of a Protobuf schema.
    pub async fn fetch(
        registry: &Registry,
        subject: &str,
        version: Option<i32>,
        message: Option<String>,
    ) -> Result<Self, CliError> {
        let failed = |error: RegistryError| error.of_command(format!("subject {subject}"));
        let version = registry.version(subject, version, Deleted::Hidden).await.map_err(failed)?;
        let schema = registry.parse(subject, &version.definition).await.map_err(failed)?;
        if message.is_some() && schema.schema_type() != SchemaType::Protobuf {
            return Err(CliError::usage(format!(
                "only Protobuf has messages, and {subject} is {}",
                schema.schema_type()
            )));
        }
        let name = format!("{subject} version {}", version.version);
        Ok(Self { name, id: SchemaId::Id(version.id), schema, message, former_message: None })
    }

    /// Has the next records stay the Protobuf message that they were; `None` is the file's first.
    pub fn keep_message(&mut self, message: Option<String>) {
        if self.schema.schema_type() == SchemaType::Protobuf {
            self.former_message = message;
        }
    }

    /// What the user has to know before writing in this schema.
    pub fn warning(&self) -> Option<String> {
        let fields = self.schema.possible_groups();
        (!fields.is_empty()).then(|| {
            format!(
                "{} does not tell whether these are proto2 groups: {}\n  \
                 they are written as messages, unless their JSON has \"@group\": true",
                self.name,
                fields.join(", ")
            )
        })
    }

    fn encode(&self, json: &[u8]) -> Result<Bytes, String> {
        // With --raw, the bytes are a whole file as it was saved.
        let json = text::decode(json, EncodingFallback::Reject).map_err(|why| why.to_string())?;
        let message = self.message.as_deref().or(self.former_message.as_deref());
        match self.schema.encode(&json, message) {
            Ok(payload) => Ok(frame::join(self.id, &payload).into()),
            Err(why) if matches!(json.trim(), "{" | "[") => Err(format!(
                "{why}\n  each line must be one document: `jq -c` makes it so, and --raw takes a whole file"
            )),
            Err(why) if self.schema.schema_type() == SchemaType::Protobuf && message.is_none() => {
                Err(format!(
                    "{why}\n  it was taken for the file's first message; --message and --key-message name another"
                ))
            }
            Err(why) => Err(why.to_string()),
        }
    }
}

fn quoted(text: &[u8]) -> String {
    serde_json::Value::from(String::from_utf8_lossy(text)).to_string()
}
