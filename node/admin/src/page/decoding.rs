//! The registry that the page asks, and what it adds to the records that it shows.

use super::viewer::ANSWER_MAX;
use highwater_client::ConsumedRecord;
use highwater_core::share::parse_origin;
use highwater_records::codec::{DecodedRecord, Decoder, RecordPart};
use highwater_records::search::{Asking, SchemaSource};
use highwater_registry_client::Registry;
use highwater_schema::frame::SchemaId;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

/// How long a view of subjects waits for one answer.
const CALL_MAX: Duration = Duration::from_secs(5);

/// One registry, and the schemas that one person has got from it.
#[derive(Debug)]
pub(super) struct Schemas {
    pub(super) registry: Registry,
    decoder: Decoder,
}

impl Schemas {
    pub(super) fn new(registry: Registry) -> Self {
        Self {
            decoder: Decoder::new(registry.clone(), ANSWER_MAX),
            registry: registry.with_patience(CALL_MAX),
        }
    }

    /// Decodes a record, and a dead letter as a record of the topic that it comes from.
    pub(super) async fn decode(&self, record: &ConsumedRecord) -> DecodedRecord {
        if !Decoder::is_needed_for(record) {
            return DecodedRecord::default();
        }
        // Decoding takes a while, and the broker wants the processor, too.
        tokio::task::yield_now().await;
        let origin = parse_origin(&record.headers).map(|(from, _)| from.topic.as_str().into());
        self.decoder.decode(record, origin.as_ref().unwrap_or(&record.lane.topic)).await
    }
}

impl SchemaSource for Schemas {
    fn schema(&self, id: SchemaId, part: RecordPart, topic: Arc<str>) -> Asking<'_> {
        Box::pin(self.decoder.schema_of(id, part, topic))
    }
}

/// Adds `value_schema` to a record's JSON, with `value_json` or `value_undecoded`, and the same for the key.
///
/// `value_json` is text, as the page reads documents by their text. `value_json_is_cut` says that it has only `bytes_max` of it.
pub(super) fn add_to(record: &mut Value, decoded: &DecodedRecord, bytes_max: usize) {
    for (part, decoded) in decoded.parts() {
        let part = part.name();
        record[format!("{part}_schema")] = decoded.schema();
        match &decoded.json {
            Ok(json) => {
                record[format!("{part}_json")] = json[..json.floor_char_boundary(bytes_max)].into();
                record[format!("{part}_json_is_cut")] = (json.len() > bytes_max).into();
            }
            Err(reason) => record[format!("{part}_undecoded")] = (**reason).into(),
        }
    }
}
