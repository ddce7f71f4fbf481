//! Decodes keys and values in the formats that the user has named.

use super::{CodecOptions, DataFormat, Decoded, DecodedRecord, RecordPart, RecordSchema};
use crate::record::{framed, part_bytes};
use highwater_client::ConsumedRecord;
use highwater_codec::{Frame, JsonDialect, subject};
use highwater_registry_client::{ResolvedSchema, SchemaResolver};
use std::sync::Arc;

/// Decodes records. Clones share one schema cache.
#[derive(Clone, Debug)]
pub struct Decoder {
    pub(super) resolver: Arc<SchemaResolver>,
    pub(super) options: CodecOptions,
}

impl Decoder {
    pub const fn new(resolver: Arc<SchemaResolver>, options: CodecOptions) -> Self {
        Self { resolver, options }
    }

    /// Whether [`Decoder::decode`] may have work to do. Callers check this first, because it is cheap.
    #[inline]
    pub fn is_needed_for(&self, record: &ConsumedRecord) -> bool {
        let is_needed = |part| match self.options.format(part) {
            DataFormat::Auto => framed(record, part).is_some(),
            format => format != DataFormat::Raw,
        };
        is_needed(RecordPart::Value) || is_needed(RecordPart::Key)
    }

    pub async fn decode(&self, record: &ConsumedRecord) -> DecodedRecord {
        DecodedRecord {
            key: self.decode_part(record, RecordPart::Key).await,
            value: self.decode_part(record, RecordPart::Value).await,
        }
    }

    /// Decodes a key or value. Returns `None` if it is null, or if its format displays the stored bytes.
    pub async fn decode_part(&self, record: &ConsumedRecord, part: RecordPart) -> Option<Decoded> {
        self.decode_with(record, part, JsonDialect::Sparse).await
    }

    /// Decodes the value into the typed JSON on which a filter evaluates its conditions.
    pub(crate) async fn decode_typed_value(&self, record: &ConsumedRecord) -> Option<Decoded> {
        self.decode_with(record, RecordPart::Value, JsonDialect::Typed).await
    }

    async fn decode_with(
        &self,
        record: &ConsumedRecord,
        part: RecordPart,
        dialect: JsonDialect,
    ) -> Option<Decoded> {
        let format = self.options.format(part);
        let bytes = part_bytes(record, part)?;
        let frame = if format.uses_schema() { Frame::parse(part, bytes, &record.headers) } else { None };
        let Some(Frame { id, payload, may_be_coincidence }) = frame else {
            let json = format.decode(bytes).transpose()?;
            return Some(Decoded {
                format,
                schema: None,
                json: json.map_err(|error| error.to_string().into()),
            });
        };
        let ResolvedSchema { schema, record_name, belongs, candidates, .. } =
            match self.resolver.resolve(id, part, schema_topic(record)).await {
                Ok(resolved) => resolved,
                Err(reason) => {
                    return Some(Decoded {
                        format,
                        schema: Some(RecordSchema::unresolved(id)),
                        json: Err(reason),
                    });
                }
            };
        let dialect = dialect.with_avro_json(Some(self.options.avro_json), &schema);
        let json = dialect.decode(&schema, id, &payload).map_err(|error| format!("the {error}").into());
        let is_unconfirmed = format == DataFormat::Auto && may_be_coincidence && !belongs;
        let schema = RecordSchema {
            id,
            kind: Some(schema.schema_type()),
            record_name,
            is_guess: json.is_ok() && (is_unconfirmed || !candidates.is_empty()),
            candidates,
            message: schema.non_default_message(&payload).map(str::to_owned),
            avro_json: self.options.avro_json,
        };
        Some(Decoded { format, schema: Some(schema), json })
    }
}

/// Returns the topic whose subjects apply to `record`. For a dead letter, that is the topic of the original record.
pub(super) fn schema_topic(record: &ConsumedRecord) -> Arc<str> {
    subject::origin_topic(&record.headers).map_or_else(|| record.lane.topic.clone(), Arc::from)
}
