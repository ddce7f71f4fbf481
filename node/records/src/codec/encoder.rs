//! Encodes the text of keys and values, in a registered schema or in another [`DataFormat`](super::DataFormat).

use super::{AvroJson, CodecOptions, FormatError, RecordPart};
use bytes::Bytes;
use highwater_cluster_client::CliError;
use highwater_codec::{JsonDialect, UnsupportedRules};
use highwater_core::client::producer::NewRecord;
use highwater_input::text;
use highwater_registry_client::{Deleted, Registry, RegistryError, ResolvedSchema};
use highwater_schema::frame::{self, SchemaId};
use highwater_schema::{Schema, SchemaType};
use std::sync::Arc;

/// The encoding of both parts of a record. A part without a schema has its format in `options`.
#[derive(Debug)]
pub struct Encoders {
    pub key: Option<Encoder>,
    pub value: Option<Encoder>,
    pub options: CodecOptions,
}

/// Encodes JSON in one schema, and puts the schema's id in front.
#[derive(Debug)]
pub struct Encoder {
    /// The schema's name in messages, such as `orders-value version 3`.
    pub name: String,
    id: SchemaId,
    schema: Arc<Schema>,
    record_name: Option<Arc<str>>,
    unsupported_rules: Option<Arc<UnsupportedRules>>,
    /// The Protobuf message that the user has named.
    message: Option<String>,
}

/// A key or value that cannot be encoded.
#[derive(Debug, thiserror::Error)]
pub enum EncodeError {
    #[error("the {} does not fit {schema}: {reason}{}", part.name(), hint.map_or("", EncodeHint::command_advice))]
    Schema { part: RecordPart, schema: String, reason: String, hint: Option<EncodeHint> },
    #[error("the {} cannot be sent: {source}", part.name())]
    Format { part: RecordPart, source: FormatError },
}

impl EncodeError {
    /// Converts this error to a usage error that has it as its source.
    pub fn into_usage_error(self) -> CliError {
        CliError::usage(&self).with_source(self)
    }
}

/// The likely cause of an [`EncodeError::Schema`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EncodeHint {
    /// The text is only the first line of a JSON document.
    IncompleteDocument,
    /// The user named no Protobuf message, so the encoder used the file's first.
    DefaultMessage,
    /// The text is valid in Avro's own JSON encoding.
    StandardAvroJson,
}

impl EncodeHint {
    /// Returns the line that ends the error's message, with the remedy on the command line.
    pub const fn command_advice(self) -> &'static str {
        match self {
            Self::IncompleteDocument => {
                "\n  each line must be one document: `jq -c` makes it so, and --raw takes a whole file"
            }
            Self::DefaultMessage => {
                "\n  it was taken for the file's first message; --message and --key-message name another"
            }
            Self::StandardAvroJson => {
                "\n  if it is in Avro's own JSON encoding, as Confluent's tools print it, add --avro-json standard"
            }
        }
    }
}

impl Encoders {
    /// Whether the record has a value, and an empty text would be invalid for it.
    pub const fn needs_value(&self, record: &NewRecord) -> bool {
        record.value.is_some() && (self.value.is_some() || !self.options.value_format.accepts_empty_text())
    }

    pub const fn schema(&self, part: RecordPart) -> Option<&Encoder> {
        match part {
            RecordPart::Key => self.key.as_ref(),
            RecordPart::Value => self.value.as_ref(),
        }
    }

    /// Replaces the text of the key and the value with their encoded bytes. Null stays null.
    pub fn encode(&self, mut record: NewRecord) -> Result<NewRecord, EncodeError> {
        record.key = record.key.map(|text| self.encode_part(RecordPart::Key, text)).transpose()?;
        record.value = record.value.map(|text| self.encode_part(RecordPart::Value, text)).transpose()?;
        Ok(record)
    }

    pub fn encode_part(&self, part: RecordPart, text: Bytes) -> Result<Bytes, EncodeError> {
        let Some(encoder) = self.schema(part) else {
            return self
                .options
                .format(part)
                .encode(text)
                .map_err(|source| EncodeError::Format { part, source });
        };
        let encode = |json: &[u8]| encoder.encode(part, json, self.options.avro_json, None);
        match encode(&text) {
            // Users type a key that is a string without quotes.
            Err(error) if part == RecordPart::Key => encode(quoted(&text).as_bytes()).map_err(|_| error),
            result => result,
        }
    }
}

impl Encoder {
    /// Fetches a version of `subject`, by default the latest. The default `message` is a Protobuf file's first.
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
        Ok(Self {
            name: format!("{subject} version {}", version.version),
            id: SchemaId::Id(version.id),
            record_name: schema.record_name().map(Arc::from),
            schema,
            unsupported_rules: version.definition.check_rules().err().map(Arc::new),
            message,
        })
    }

    /// Creates an encoder for the schema that an existing record names.
    pub fn from_resolved(id: SchemaId, resolved: ResolvedSchema) -> Self {
        let ResolvedSchema { schema, record_name, unsupported_rules, .. } = resolved;
        Self { name: format!("schema {id}"), id, schema, record_name, unsupported_rules, message: None }
    }

    /// Fails if the schema has a rule that writers must run, because this encoder runs none.
    pub fn check_rules(&self) -> Result<(), CliError> {
        let Some(rules) = &self.unsupported_rules else { return Ok(()) };
        Err(CliError::new(format!(
            "{} has {rules}\n  \
             write with a Kafka client that runs them; `highwater produce --skip-rules` stores the data unchecked and \
             unencrypted",
            self.name
        )))
    }

    /// Whether this encoder would turn a record of the type `name` into another type that the user has not named.
    /// Namespaces do not count, because they differ between the schema languages.
    pub fn changes_type(&self, name: &str) -> bool {
        let is_other = |own: &str| own.rsplit('.').next() != name.rsplit('.').next();
        self.message.is_none() && self.record_name.as_deref().is_some_and(is_other)
    }

    /// Returns a warning if the schema does not determine the encoding of some fields.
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

    /// Encodes one JSON document. `original_message` is the Protobuf message of the record that the JSON comes
    /// from, and applies unless the user has named a message.
    pub fn encode(
        &self,
        part: RecordPart,
        json: &[u8],
        dialect: AvroJson,
        original_message: Option<&str>,
    ) -> Result<Bytes, EncodeError> {
        let mismatch = |reason, hint| EncodeError::Schema { part, schema: self.name.clone(), reason, hint };
        // With --raw, the bytes are a whole file in the encoding in which it was saved.
        let json = text::decode(json).map_err(|error| mismatch(error.to_string(), None))?;
        let message = self.message.as_deref().or(original_message);
        let dialect = JsonDialect::Sparse.with_avro_json(Some(dialect), &self.schema);
        let payload = dialect.encode(&self.schema, &json, message);
        let payload = payload.map_err(|error| mismatch(error.to_string(), self.hint(&json, message)))?;
        Ok(frame::join(self.id, &payload).into())
    }

    /// Returns the likely cause for JSON that failed to encode.
    fn hint(&self, json: &str, message: Option<&str>) -> Option<EncodeHint> {
        match self.schema.schema_type() {
            _ if matches!(json.trim(), "{" | "[") => Some(EncodeHint::IncompleteDocument),
            SchemaType::Protobuf if message.is_none() => Some(EncodeHint::DefaultMessage),
            SchemaType::Avro if self.schema.encode_standard(json).is_ok() => {
                Some(EncodeHint::StandardAvroJson)
            }
            _ => None,
        }
    }
}

fn quoted(text: &[u8]) -> String {
    serde_json::Value::from(String::from_utf8_lossy(text)).to_string()
}
