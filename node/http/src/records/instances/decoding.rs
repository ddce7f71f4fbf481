//! Converts fetched batches to JSON. A few compressed kilobytes can hold a record of 100 MB, so a node processes
//! only one huge record at a time.

use super::unavailable;
use crate::records::caller::Caller;
use crate::records::{Gateway, formats};
use highwater_client::Position;
use highwater_client::messages::PartitionData;
use highwater_core::batch::{BatchError, Codec, Record, complete_batches};
use highwater_core::client::consumer::{FetchedRecords, memory_size, read_committed_within};
use highwater_core::ids::{Offset, ProducerId};
use highwater_rest::formats::{DecodedRecord, RenderMode, StoredRecord};
use highwater_rest::instances::NamedPartition;
use highwater_rest::{RestApiError, RestErrorCode};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A record above this size counts as huge, and needs the node's permit.
const USUAL_BYTES_MAX: usize = 8 << 20;
/// A record above this size is rendered on a worker.
const INLINE_BYTES_MAX: usize = 256 << 10;
/// A record's JSON and the rest of its response must fit into one frame between nodes.
const JSON_BYTES_MAX: usize = 123 << 20;

/// The records of one partition.
pub(super) struct DecodedRecords {
    /// Each record with the position that follows it.
    pub(super) records: Vec<(Record, Position)>,
    /// The position after the records, and after any markers and aborted records that follow them.
    pub(super) end: Position,
    /// The node's permit for a huge record, if `records` contains one.
    pub(super) permit: Option<OwnedSemaphorePermit>,
}

pub(super) enum DecodeError {
    /// The batches contain a huge record, and another poll holds the permit.
    NoPermit,
    Malformed(BatchError),
    Failed(RestApiError),
}

/// Decodes the committed records from `from`. If the caller expects a huge record, it passes the permit, so that
/// the batches are not decompressed in vain.
pub(super) async fn decode(
    gateway: &Gateway,
    caller: &Caller,
    data: PartitionData,
    from: Position,
    bytes_max: usize,
    mut permit: Option<OwnedSemaphorePermit>,
) -> Result<DecodedRecords, DecodeError> {
    let instances = &gateway.instances;
    let batches = data.records.unwrap_or_default();
    let headers = Vec::from_iter(complete_batches(batches.clone()).map(|(header, _)| header));
    let aborted = data.aborted_transactions.unwrap_or_default();
    let aborted = aborted.iter().map(|it| (Offset(it.first_offset), ProducerId(it.producer_id))).collect();

    let is_compressed = headers.iter().any(|header| header.attributes.codec() != Ok(Codec::None));
    let _decompression = if is_compressed { instances.decompressions.acquire().await.ok() } else { None };
    let fetched =
        gateway.offload_for(caller, move || read_committed_within(batches, from, aborted, bytes_max)).await;
    let FetchedRecords { records, position: end } =
        fetched.map_err(DecodeError::Failed)?.map_err(DecodeError::Malformed)?;
    if permit.is_none() && records.iter().any(|record| memory_size(record) > USUAL_BYTES_MAX) {
        permit = Some(try_permit(&instances.huge_reading).ok_or(DecodeError::NoPermit)?);
    }
    let with_position = |record: Record| {
        let batch = headers.get(headers.partition_point(|header| header.last_offset() < record.offset));
        let leader_epoch = batch.map_or(end.leader_epoch, |header| header.leader_epoch);
        let next = Position { offset: record.offset.plus(1), leader_epoch };
        (record, next)
    };
    Ok(DecodedRecords { records: records.into_iter().map(with_position).collect(), end, permit })
}

/// Appends a record as JSON.
pub(super) async fn append_json(
    gateway: &Gateway,
    caller: &Caller,
    render_mode: RenderMode,
    named: &NamedPartition,
    record: &Record,
    out: &mut Vec<u8>,
) -> Result<(), RestApiError> {
    let too_large = || {
        unreadable(
            named,
            record.offset,
            &format!(
                "the first has more than {} MiB as JSON, and needs a Kafka client",
                JSON_BYTES_MAX >> 20
            ),
        )
    };
    let before = out.len();
    let size = memory_size(record);
    if size > JSON_BYTES_MAX {
        return Err(too_large());
    }
    let borrowed = StoredRecord::new(&named.topic, named.index, record);
    if size <= INLINE_BYTES_MAX || borrowed.needs_schemas(render_mode) {
        formats::render_record(gateway, caller, render_mode, borrowed, out).await?;
    } else {
        let named = named.clone();
        let record = record.clone();
        let mut json = out.clone();
        let write = move || {
            StoredRecord::new(&named.topic, named.index, &record).write(
                render_mode,
                &DecodedRecord::default(),
                &mut json,
            );
            json
        };
        *out = gateway.offload_for(caller, write).await?;
    }
    if out.len() - before > JSON_BYTES_MAX { Err(too_large()) } else { Ok(()) }
}

pub(super) fn unreadable(named: &NamedPartition, offset: Offset, reason: &str) -> RestApiError {
    let message = format!(
        "The records of {named} from offset {offset} on cannot be read: {reason}. \
         To skip them, POST to the instance's /positions."
    );
    RestApiError::new(RestErrorCode::Kafka, message)
}

pub(super) fn try_permit(permits: &Arc<Semaphore>) -> Option<OwnedSemaphorePermit> {
    permits.clone().try_acquire_owned().ok()
}

pub(super) fn no_permit_error() -> RestApiError {
    unavailable(format!(
        "A record has more than {} MiB, and the node is busy with another such record",
        USUAL_BYTES_MAX >> 20
    ))
}
