//! `produce --schema`: JSON becomes the bytes of a registered schema, with its id in front.

use bytes::Bytes;
use clap::Args;
use highwater_cli_common::connect::ConnectArgs;
use highwater_cli_common::registry::RegistryArgs;
use highwater_core::client::producer::NewRecord;
use highwater_host::text::{self, Legacy};
use highwater_registry_client::{Deleted, Registry};
use highwater_report::CliError;
use highwater_report::client::Client;
use highwater_schema::frame::{self, SchemaId};
use highwater_schema::{Kind, Schema};
use serde::de::IgnoredAny;
use std::sync::Arc;

/// The flags of `highwater produce` that name schemas.
#[derive(Debug, Args)]
pub(super) struct SchemaArgs {
    /// Take each value as JSON, and send it in the schema of this subject
    #[arg(long, value_name = "SUBJECT")]
    schema: Option<String>,
    /// Use this version of that subject [default: the latest]
    #[arg(long, value_name = "N", requires = "schema")]
    schema_version: Option<i32>,
    /// Send this message of a Protobuf schema [default: the first]
    #[arg(long, value_name = "NAME", requires = "schema")]
    message: Option<String>,
    /// As --schema, for keys
    #[arg(long, value_name = "SUBJECT")]
    key_schema: Option<String>,
    /// As --schema-version, for keys
    #[arg(long, value_name = "N", requires = "key_schema")]
    key_schema_version: Option<i32>,
    /// As --message, for keys
    #[arg(long, value_name = "NAME", requires = "key_schema")]
    key_message: Option<String>,
    #[command(flatten)]
    registry: RegistryArgs,
}

/// The schemas of keys and values. At least one of them is there.
pub(super) struct Encoders {
    key: Option<Encoder>,
    value: Option<Encoder>,
}

struct Encoder {
    /// Such as `orders-value version 3`.
    name: String,
    id: SchemaId,
    schema: Arc<Schema>,
    message: Option<String>,
}

impl SchemaArgs {
    /// Whether keys have a schema.
    pub(super) const fn has_key_schema(&self) -> bool {
        self.key_schema.is_some()
    }

    /// Fetches the schemas that the flags name.
    pub(super) async fn encoders(
        &self,
        connect: &ConnectArgs,
        cluster: &Client,
    ) -> Result<Option<Encoders>, CliError> {
        if self.schema.is_none() && self.key_schema.is_none() {
            if self.registry.is_given() {
                return Err(CliError::usage(
                    "--schema-registry needs --schema SUBJECT or --key-schema SUBJECT",
                ));
            }
            return Ok(None);
        }
        let registry = self.registry.registry(connect, cluster)?;
        let mut encoders = Encoders { key: None, value: None };
        if let Some(subject) = &self.key_schema {
            let message = self.key_message.clone();
            encoders.key = Some(Encoder::fetch(&registry, subject, self.key_schema_version, message).await?);
        }
        if let Some(subject) = &self.schema {
            let message = self.message.clone();
            encoders.value = Some(Encoder::fetch(&registry, subject, self.schema_version, message).await?);
        }
        Ok(Some(encoders))
    }
}

impl Encoders {
    /// Whether the record's value has to be JSON.
    pub(super) const fn needs_value(&self, record: &NewRecord) -> bool {
        self.value.is_some() && record.value.is_some()
    }

    /// The record with encoded key and value, or what does not fit. Null stays null.
    pub(super) fn encode(&self, mut record: NewRecord) -> Result<NewRecord, String> {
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
    async fn fetch(
        registry: &Registry,
        subject: &str,
        version: Option<i32>,
        message: Option<String>,
    ) -> Result<Self, CliError> {
        let failed =
            |error: highwater_registry_client::RegistryError| error.of_command(format!("subject {subject}"));
        let version = registry.version(subject, version, Deleted::Hidden).await.map_err(failed)?;
        let schema = registry.parse(subject, &version.definition).await.map_err(failed)?;
        if message.is_some() && schema.kind() != Kind::Protobuf {
            return Err(CliError::usage(format!(
                "only Protobuf has messages, and {subject} is {}",
                schema.kind()
            )));
        }
        let name = format!("{subject} version {}", version.version);
        Ok(Self { name, id: SchemaId::Id(version.id), schema, message })
    }

    fn encode(&self, json: &[u8]) -> Result<Bytes, String> {
        // With --raw, the bytes are a whole file as it was saved.
        let json = text::decode(json, Legacy::Refused).map_err(|why| why.to_string())?;
        match self.schema.encode(&json, self.message.as_deref()) {
            Ok(payload) => Ok(frame::join(self.id, &payload).into()),
            Err(why) if matches!(json.trim(), "{" | "[") => Err(format!(
                "{why}\n  each line must be one document: `jq -c` makes it so, and --raw takes a whole file"
            )),
            Err(why) if self.schema.kind() == Kind::Protobuf && self.message.is_none() => Err(format!(
                "{why}\n  it was taken for the file's first message; --message and --key-message name another"
            )),
            Err(why) => Err(why.to_string()),
        }
    }
}

fn quoted(text: &[u8]) -> String {
    serde_json::Value::from(String::from_utf8_lossy(text)).to_string()
}

/// How long the JSON document is with which a line begins. The separator behind a key may also stand within it.
pub(super) fn document_bytes(line: &[u8]) -> usize {
    if !matches!(line.first(), Some(b'{' | b'[' | b'"')) {
        return 0;
    }
    let mut documents = serde_json::Deserializer::from_slice(line).into_iter::<IgnoredAny>();
    if matches!(documents.next(), Some(Ok(_))) { documents.byte_offset() } else { 0 }
}
