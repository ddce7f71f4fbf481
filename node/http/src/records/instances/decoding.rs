//! From fetched batches to JSON. A few kilobytes can hold a record of 100 MB, so such records go one at a time.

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

/// A larger record is huge.
const USUAL_BYTES_MAX: usize = 8 << 20;
/// A larger record is written on a worker.
const INLINE_BYTES_MAX: usize = 256 << 10;
/// With the rest of its answer, a record's JSON must fit into a frame between nodes.
const JSON_BYTES_MAX: usize = 123 << 20;

/// The records of one partition.
pub(super) struct Decoded {
    /// Each with the position that follows it.
    pub(super) records: Vec<(Record, Position)>,
    /// Past all of them, and past the markers and aborted records behind them.
    pub(super) end: Position,
    /// The node's turn for a huge record, if there is one.
    pub(super) turn: Option<OwnedSemaphorePermit>,
}

pub(super) enum Undecoded {
    /// There is a huge record, and another poll has the turn.
    NoTurn,
    Malformed(BatchError),
    Failed(RestApiError),
}

/// `is_huge` if an earlier attempt from this position got no turn. Then nothing is decompressed in vain again.
pub(super) async fn decode(
    gateway: &Gateway,
    caller: &Caller,
    data: PartitionData,
    from: Position,
    bytes_max: usize,
    is_huge: bool,
) -> Result<Decoded, Undecoded> {
    let instances = &gateway.instances;
    let take_turn = || try_turn(&instances.huge_reading).ok_or(Undecoded::NoTurn);
    let mut turn = is_huge.then(take_turn).transpose()?;
    let batches = data.records.unwrap_or_default();
    let headers = Vec::from_iter(complete_batches(batches.clone()).map(|(header, _)| header));
    let aborted = data.aborted_transactions.unwrap_or_default();
    let aborted = aborted.iter().map(|it| (Offset(it.first_offset), ProducerId(it.producer_id))).collect();

    let is_compressed = headers.iter().any(|header| header.attributes.codec() != Ok(Codec::None));
    let _decompression = if is_compressed { instances.decompressions.acquire().await.ok() } else { None };
    let fetched =
        gateway.apart_for(caller, move || read_committed_within(batches, from, aborted, bytes_max)).await;
    let FetchedRecords { records, position: end } =
        fetched.map_err(Undecoded::Failed)?.map_err(Undecoded::Malformed)?;
    if turn.is_none() && records.iter().any(|record| memory_size(record) > USUAL_BYTES_MAX) {
        turn = Some(take_turn()?);
    }
    let with_position = |record: Record| {
        let batch = headers.get(headers.partition_point(|header| header.last_offset() < record.offset));
        let leader_epoch = batch.map_or(end.leader_epoch, |header| header.leader_epoch);
        let next = Position { offset: record.offset.plus(1), leader_epoch };
        (record, next)
    };
    Ok(Decoded { records: records.into_iter().map(with_position).collect(), end, turn })
}

/// Appends a record as JSON.
pub(super) async fn show(
    gateway: &Gateway,
    caller: &Caller,
    showing: RenderMode,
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
    if size <= INLINE_BYTES_MAX || borrowed.needs_schemas(showing) {
        formats::render_record(gateway, caller, showing, borrowed, out).await?;
    } else {
        let named = named.clone();
        let record = record.clone();
        let mut json = out.clone();
        let write = move || {
            StoredRecord::new(&named.topic, named.index, &record).write(
                showing,
                &DecodedRecord::default(),
                &mut json,
            );
            json
        };
        *out = gateway.apart_for(caller, write).await?;
    }
    if out.len() - before > JSON_BYTES_MAX { Err(too_large()) } else { Ok(()) }
}

pub(super) fn unreadable(named: &NamedPartition, offset: Offset, why: &str) -> RestApiError {
    let message = format!(
        "The records of {named} from offset {offset} on cannot be read: {why}. To skip them, POST to the instance's /positions."
    );
    RestApiError::new(RestErrorCode::Kafka, message)
}

pub(super) fn try_turn(turns: &Arc<Semaphore>) -> Option<OwnedSemaphorePermit> {
    turns.clone().try_acquire_owned().ok()
}

pub(super) fn no_turn() -> RestApiError {
    unavailable(format!(
        "A record has more than {} MiB, and the node is busy with another such record",
        USUAL_BYTES_MAX >> 20
    ))
}
