//! Reads a single record.

use super::{OpenQuery, PAGE_OPTIONS, RecordQuery, preview};
use crate::page::RecordPosition;
use crate::page::viewer::Viewer;
use highwater_client::ConsumedRecord;
use highwater_core::batch::{BatchHeader, Codec};
use highwater_core::security::Operation;
use highwater_operations::CliError;
use highwater_records::codec::CodecOptions;
use highwater_records::reader::ScanEvent;
use highwater_records::record::RecordJson;
use serde::Serialize;
use serde_json::{Value, json};

/// The properties that a record inherits from its batch.
#[derive(Serialize)]
struct BatchSummary {
    is_transactional: bool,
    /// `None` if the producer was not idempotent.
    producer_id: Option<i64>,
    compression: Option<&'static str>,
    records: i32,
}

impl From<BatchHeader> for BatchSummary {
    fn from(header: BatchHeader) -> Self {
        Self {
            is_transactional: header.attributes.is_transactional(),
            producer_id: Some(header.producer_id.0).filter(|id| *id >= 0),
            compression: header.attributes.codec().ok().map(Codec::name),
            records: header.record_count,
        }
    }
}

/// Returns the JSON of one record with its entire key and value, its size, its batch and its transaction state.
pub(in crate::page) async fn describe_record(
    viewer: &Viewer,
    position: &RecordPosition,
    codec: CodecOptions,
) -> Result<Value, CliError> {
    let (open, record) = open_and_read(viewer, position).await?;
    let batch = open.reader.batch_header(&record.lane, record.offset).await.map(BatchSummary::from);
    let mut json = serde_json::to_value(RecordJson::new(&record)).unwrap_or_default();
    preview::add_decoded(&mut json, &viewer.schemas()?.decoder(codec).decode(&record).await, usize::MAX);
    if batch.as_ref().is_none_or(|batch| batch.is_transactional)
        && let [Some(state)] =
            open.reader.transaction_states(&[(record.lane.clone(), record.offset)]).await[..]
    {
        json["transaction"] = json!(state);
    }
    json["size"] = preview::record_size(&record).into();
    json["topic_id"] = json!(open.topic_id);
    json["batch"] = json!(batch);
    Ok(json)
}

/// Reads the record at exactly this offset.
pub(in crate::page) async fn read_record(
    viewer: &Viewer,
    position: &RecordPosition,
) -> Result<ConsumedRecord, CliError> {
    open_and_read(viewer, position).await.map(|(_, record)| record)
}

async fn open_and_read(
    viewer: &Viewer,
    position: &RecordPosition,
) -> Result<(OpenQuery, ConsumedRecord), CliError> {
    let open =
        RecordQuery::in_partition(&position.topic, position.partition).open(viewer, PAGE_OPTIONS).await?;
    let record = read_at(&open, position.offset).await;
    // The check follows the read, because the topic can also be replaced during it.
    check_topic_id(viewer, &position.topic, position.topic_id.as_deref()).await?;
    Ok((open, record?))
}

/// Fails if the client has named a topic id, and another topic has taken the name since.
pub(in crate::page) async fn check_topic_id(
    viewer: &Viewer,
    topic: &str,
    expected: Option<&str>,
) -> Result<(), CliError> {
    if let Some(expected) = expected
        && viewer.require_topic(Operation::Read, topic).await?.id.to_string() != expected
    {
        return Err(CliError::not_found(format!(
            "topic {topic} was deleted and created again, so its former records no longer exist; reload the records"
        )));
    }
    Ok(())
}

/// `open` must select a single partition.
async fn read_at(open: &OpenQuery, offset: i64) -> Result<ConsumedRecord, CliError> {
    let mut ranges = open.reader.log_ranges(&open.partitions).await?;
    ranges.retain(|_, log| log.contains(&offset));
    ranges.values_mut().for_each(|range| *range = offset..offset + 1);
    let record = match open.reader.scan(&ranges).next().await? {
        Some(ScanEvent::Records(mut chunk)) => chunk.records.pop(),
        Some(ScanEvent::Gap(gap)) => return Err(CliError::new(gap)),
        None => None,
    };
    let name = &open.partitions[0];
    record.ok_or_else(|| {
        CliError::new(format!("{}-{} has no record at offset {offset}", name.topic, name.partition))
    })
}
