//! Encodes an edited key or value in the schema of the original record.

use super::decoder::schema_topic;
use super::{AvroJson, Decoder, Encoder, RecordPart};
use crate::record::framed;
use bytes::Bytes;
use highwater_client::ConsumedRecord;
use highwater_cluster_client::CliError;
use highwater_codec::Frame;
use highwater_schema::{Schema, SchemaType};

impl Decoder {
    /// Encodes `json` with the schema id and the Protobuf message of a part of `original`, even if the subject has a
    /// newer version. If a header of `original` contains the id, the result has no id prefix.
    pub async fn encode_edited(
        &self,
        original: &ConsumedRecord,
        part: RecordPart,
        json: &str,
    ) -> Result<Bytes, CliError> {
        let name = part.name();
        let Some((id, payload)) = framed(original, part) else {
            return Err(CliError::usage(format!(
                "the original {name} has no schema id; choose another format"
            )));
        };
        let resolved =
            self.resolver.resolve(id, part, schema_topic(original)).await.map_err(CliError::new)?;
        let schema = resolved.schema.clone();
        let dialect = self.options.avro_json;
        if dialect == AvroJson::Readable && is_readable_avro_lossy(&schema, &payload) {
            return Err(CliError::usage(format!(
                "readable JSON does not represent this {name} exactly, so unedited fields could change; \
                 edit it as standard Avro JSON"
            )));
        }
        let encoder = Encoder::from_resolved(id, resolved);
        encoder.check_rules()?;
        let message = schema.non_default_message(&payload);
        let encoded = encoder.encode(part, json.as_bytes(), dialect, message).map_err(CliError::usage)?;
        match Frame::header(part, &original.headers) {
            None => Ok(encoded),
            Some(header) if encoded.starts_with(header) => Ok(encoded.slice(header.len()..)),
            Some(_) => Err(CliError::usage(format!(
                "the header {} does not match the encoded {name}; produce a new record instead",
                part.header_name()
            ))),
        }
    }
}

/// Whether a round trip through readable JSON changes the datum, for example the branch of a union. Equal data can
/// have different bytes, so this compares the standard JSON.
fn is_readable_avro_lossy(schema: &Schema, payload: &[u8]) -> bool {
    if schema.schema_type() != SchemaType::Avro {
        return false;
    }
    let reencoded = schema.decode(payload).ok().and_then(|json| schema.encode(&json, None).ok());
    reencoded.is_some_and(|bytes| schema.decode_standard(&bytes).ok() != schema.decode_standard(payload).ok())
}
