//! Encodes an edited key or value in the schema of the original record.

use super::decoder::schema_topic;
use super::{Decoder, EncodeError, Encoder, RecordPart};
use crate::record::framed;
use bytes::Bytes;
use highwater_client::ConsumedRecord;
use highwater_cluster_client::CliError;
use highwater_codec::Frame;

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
        let encoder = Encoder::from_resolved(id, resolved);
        encoder.check_rules()?;
        let message = schema.non_default_message(&payload);
        let encoded =
            encoder.encode(part, json.as_bytes(), dialect, message).map_err(EncodeError::into_usage_error)?;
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
