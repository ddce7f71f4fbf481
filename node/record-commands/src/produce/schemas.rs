//! `produce --schema`: JSON becomes the bytes of a registered schema, with its id in front.

use clap::Args;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::note;
use highwater_command_support::registry::RegistryArgs;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_records::codec::Encoder;
pub(super) use highwater_records::codec::Encoders;
use serde::de::IgnoredAny;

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
    pub(super) registry: RegistryArgs,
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
        encoders.key.iter().chain(&encoders.value).filter_map(Encoder::warning).for_each(note);
        Ok(Some(encoders))
    }
}

/// How long the JSON document is with which a line begins. The separator behind a key may also stand within it.
pub(super) fn document_bytes(line: &[u8]) -> usize {
    if !matches!(line.first(), Some(b'{' | b'[' | b'"')) {
        return 0;
    }
    let mut documents = serde_json::Deserializer::from_slice(line).into_iter::<IgnoredAny>();
    if matches!(documents.next(), Some(Ok(_))) { documents.byte_offset() } else { 0 }
}
