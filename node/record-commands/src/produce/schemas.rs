//! `produce --schema`: JSON becomes the bytes of a registered schema, with its id in front.

use clap::Args;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::note;
use highwater_command_support::registry::RegistryArgs;
use highwater_operations::CliError;
use highwater_operations::client::Client;
pub(super) use highwater_records::codec::Encoders;
use highwater_records::codec::{CodecOptions, DataFormat, Encoder, RecordPart};
use serde::de::IgnoredAny;

/// The flags of `highwater produce` that name schemas.
#[derive(Debug, Args)]
pub(super) struct SchemaArgs {
    /// Parse each value as JSON, and encode it with the schema stored under this subject in the schema registry
    #[arg(long, value_name = "SUBJECT")]
    schema: Option<String>,
    /// Use this version of the subject given in --schema [default: the latest]
    #[arg(long, value_name = "N", requires = "schema")]
    schema_version: Option<i32>,
    /// If the value schema is Protobuf, encode values as this message type [default: the first in the schema]
    #[arg(long, value_name = "NAME", requires = "schema")]
    message: Option<String>,
    /// Parse each key as JSON, and encode it with the schema stored under this subject in the schema registry
    #[arg(long, value_name = "SUBJECT")]
    key_schema: Option<String>,
    /// Use this version of the subject given in --key-schema [default: the latest]
    #[arg(long, value_name = "N", requires = "key_schema")]
    key_schema_version: Option<i32>,
    /// If the key schema is Protobuf, encode keys as this message type [default: the first in the schema]
    #[arg(long, value_name = "NAME", requires = "key_schema")]
    key_message: Option<String>,
    /// With --from-json, encode the input's `key_decoded` and `value_decoded` fields with the schemas that the record
    /// was originally written with. Use this flag if you have edited those fields in the output of `consume --json`
    #[arg(long, requires = "from_json")]
    pub(super) keep_schemas: bool,
    /// Send records even if their schema defines rules, such as validation or encryption rules. Highwater does not
    /// apply those rules to the records
    #[arg(long)]
    pub(super) skip_rules: bool,
    #[command(flatten)]
    codec: CodecOptions,
    #[command(flatten)]
    pub(super) registry: RegistryArgs,
}

impl SchemaArgs {
    /// Whether keys have a schema.
    pub(super) const fn has_key_schema(&self) -> bool {
        self.key_schema.is_some() || matches!(self.codec.key_format, DataFormat::Schema)
    }

    /// Whether keys are JSON documents, which may contain the key separator.
    pub(super) const fn has_json_keys(&self) -> bool {
        self.has_key_schema() || matches!(self.codec.key_format, DataFormat::Json)
    }

    /// Fetches the schemas that the flags name for records of `topic`.
    pub(super) async fn encoders(
        &self,
        topic: &str,
        connect: &ConnectArgs,
        cluster: &Client,
    ) -> Result<Encoders, CliError> {
        let mut encoders = Encoders { key: None, value: None, options: self.codec };
        for (part, slot, subject, version, message) in [
            (
                RecordPart::Key,
                &mut encoders.key,
                &self.key_schema,
                self.key_schema_version,
                &self.key_message,
            ),
            (RecordPart::Value, &mut encoders.value, &self.schema, self.schema_version, &self.message),
        ] {
            let Some(subject) = self.codec.subject(part, topic, subject.as_deref())? else { continue };
            let encoder = Encoder::fetch(
                &self.registry.registry(connect, cluster)?,
                &subject,
                version,
                message.clone(),
            )
            .await?;
            if !self.skip_rules {
                encoder.check_rules()?;
            }
            encoder.warning().into_iter().for_each(note);
            *slot = Some(encoder);
        }
        let uses_registry = encoders.key.is_some() || encoders.value.is_some() || self.keep_schemas;
        if self.registry.is_given() && !uses_registry {
            return Err(CliError::usage("--schema-registry needs --schema SUBJECT or --key-schema SUBJECT"));
        }
        Ok(encoders)
    }
}

/// Returns the flag that names the subject of `part`.
pub(super) fn subject_flag(part: RecordPart) -> &'static str {
    if part == RecordPart::Key { "--key-schema" } else { "--schema" }
}

/// Returns the length of the JSON document at the start of `line`. A JSON key may contain the key separator.
pub(super) fn document_bytes(line: &[u8]) -> usize {
    if !matches!(line.first(), Some(b'{' | b'[' | b'"')) {
        return 0;
    }
    let mut documents = serde_json::Deserializer::from_slice(line).into_iter::<IgnoredAny>();
    if matches!(documents.next(), Some(Ok(_))) { documents.byte_offset() } else { 0 }
}
