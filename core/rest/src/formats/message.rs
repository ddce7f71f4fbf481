//! Selects the Protobuf message type of a record, which its JSON does not show.

use super::{RecordPart, SchemaChoice, unusable_schema};
use crate::RestApiError;
use highwater_codec::AvroJson;
use highwater_schema::{Schema, SchemaType};

impl SchemaChoice {
    /// Fails if the request names a message for a schema that has none, or leaves the message ambiguous. Only
    /// requests in the form of Confluent's REST Proxy default to the first of several messages.
    pub fn check_message(
        &self,
        part: RecordPart,
        schema: &Schema,
        avro_json: Option<AvroJson>,
    ) -> Result<(), RestApiError> {
        let is_confluent_form = avro_json.is_none() && !self.has_exact_text;
        let reason = match self.message {
            Some(_) if schema.schema_type() != SchemaType::Protobuf => {
                "Only Protobuf schemas have messages: leave out the message name.".to_owned()
            }
            None if !is_confluent_form && has_several_messages(schema) => format!(
                "It has several messages. Send the full name of one, such as {}, as {}_message in version 2, \
                 or as message in version 3.",
                schema.record_name().unwrap_or_default(),
                part.name()
            ),
            _ => return Ok(()),
        };
        Err(unusable_schema(part, &reason))
    }
}

/// Returns the full name of a valid payload's message, or `None` if the schema is not Protobuf.
pub(super) fn message_name(schema: &Schema, payload: &[u8]) -> Option<String> {
    if schema.schema_type() != SchemaType::Protobuf {
        return None;
    }
    schema.non_default_message(payload).map(str::to_owned).or_else(|| schema.record_name())
}

/// Looks for a second top-level message, or for one nested in the first. A payload selects its message with a
/// count and that many indexes, all zigzag-encoded, which doubles them.
fn has_several_messages(schema: &Schema) -> bool {
    const SECOND_MESSAGE: [u8; 2] = [2, 2];
    const ONE_BYTE_INDEXES: u8 = 64;
    let mut nested = (0..ONE_BYTE_INDEXES).map_while(|index| schema.non_default_message(&[4, 0, 2 * index]));
    // Each map field implies a nested message with this suffix, which cannot be a record.
    schema.non_default_message(&SECOND_MESSAGE).is_some() || nested.any(|name| !name.ends_with("Entry"))
}
