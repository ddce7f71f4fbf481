//! The flags and parameters with which a user selects the formats of keys and values.

use super::{AvroJson, DataFormat, RecordPart};
use clap::Args;
use highwater_cluster_client::CliError;
use serde::Deserialize;

// The flags of `produce` and `consume`, and the parameters of the web UI. clap would print a doc comment as help.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Args, Deserialize)]
#[serde(default)]
pub struct CodecOptions {
    /// The data format of record keys
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t)]
    pub key_format: DataFormat,
    /// The data format of record values
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t)]
    pub value_format: DataFormat,
    /// How Avro data is represented as JSON. `standard` follows the Avro specification's JSON encoding, as Confluent's
    /// tools do
    #[arg(long, value_name = "DIALECT", value_enum, default_value_t)]
    pub avro_json: AvroJson,
}

impl CodecOptions {
    /// Returns the subject in which to write `part`: the `named` one, or the topic's if the format is `schema`.
    pub fn subject(
        self,
        part: RecordPart,
        topic: &str,
        named: Option<&str>,
    ) -> Result<Option<String>, CliError> {
        match (self.format(part), named) {
            (DataFormat::Auto | DataFormat::Schema, Some(subject)) => Ok(Some(subject.to_owned())),
            (DataFormat::Schema, None) => Ok(Some(part.subject(topic))),
            (_, None) => Ok(None),
            (format, Some(subject)) => Err(CliError::usage(format!(
                "the {} cannot have both the format {format} and the subject {subject}; remove one",
                part.name()
            ))),
        }
    }

    pub const fn format(self, part: RecordPart) -> DataFormat {
        match part {
            RecordPart::Key => self.key_format,
            RecordPart::Value => self.value_format,
        }
    }
}
