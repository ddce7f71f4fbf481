//! Builds fetch responses. Only the headers are encoded; the records are referenced in segment files or cached
//! blocks, without a copy.

use super::unchecked::UncheckedRead;
use crate::api::Responder;
use crate::api::authorization::BrokerAccess;
use crate::api::authorization::Operation::Read;
use crate::forward::LENGTH_BYTES;
use crate::partition::{Partition, PlannedFetch};
use crate::runtime::traffic::TopicTraffic;
use crate::storage::log::FileRegion;
use crate::storage::region::RegionPart;
use bytes::Bytes;
use highwater_core::cell::{ClientFetchReply, PartitionRead, RecordSource};
use highwater_core::fetch::{FetchPartition, FilePositions, TopicKey};
use highwater_core::ids::Offset;
use highwater_core::replica::{AbortedTxn, Isolation};
use highwater_net_tcp::ReplyPart;
use highwater_protocol::fetch::{FetchResponseWriter, ResponsePart};
use highwater_protocol::messages::{AbortedTransaction, FetchResponseEpochEndOffset, PartitionData};
use highwater_protocol::topics::TopicRef;
use highwater_protocol::{EncodeError, ErrorCode, Uuid};
use highwater_tier::cold::ColdBatches;
use std::sync::Arc;
use std::time::Duration;

/// The location of the batches fetched from one partition, and the aborted transactions among them.
#[derive(Debug, Default)]
pub(crate) struct FetchedBatches {
    pub(super) regions: Vec<FileRegion>,
    /// The size in bytes of the first batch in `regions`.
    first_batch_bytes: usize,
    /// The batches that were read from the object store. Such a read fills this field instead of `regions`, the
    /// ranges of local segment files.
    pub(super) cold: Bytes,
    pub(super) aborted: Vec<AbortedTxn>,
    /// The parameters for repeating the read if the fetched batches turn out to be damaged. `None` once the
    /// batches have passed their integrity check, or if they need none.
    pub(super) unchecked: Option<Box<UncheckedRead>>,
    /// The topic's traffic counters, which count the batches when they are sent. `None` if there are no
    /// batches.
    traffic: Option<Arc<TopicTraffic>>,
}

impl FetchedBatches {
    /// Returns where the batches lie in the segment files, or `None` if none come from the local log.
    pub(super) fn file_positions(&self) -> Option<FilePositions> {
        let start = self.regions.first()?.from;
        let end = self.regions.last().map(|last| last.from + last.len as u64)?;
        Some(FilePositions { start, first_batch_end: start + self.first_batch_bytes as u64, end })
    }
}

/// Converts the result of a read from the local log into a [`PartitionRead`], the form that the fetch state
/// machine collects for the response.
pub(super) fn partition_read(
    partition: &Partition,
    fetched: PlannedFetch,
    unchecked: Option<Box<UncheckedRead>>,
) -> PartitionRead<FetchedBatches> {
    let PlannedFetch { bounds, plan, aborted, preferred_replica, .. } = fetched;
    let traffic = (plan.bytes > 0).then(|| partition.traffic().clone());
    let records = FetchedBatches {
        regions: plan.regions,
        first_batch_bytes: plan.first_batch_bytes,
        cold: Bytes::new(),
        aborted,
        unchecked,
        traffic,
    };
    PartitionRead {
        bounds,
        records,
        bytes: plan.bytes,
        bytes_available: plan.bytes_available,
        preferred_replica,
        source: RecordSource::Disk,
    }
}

/// Converts the result of a read from the object store into the same form as a read from the local log, which
/// the fetch state machine collects for the response.
pub(super) fn cold_read(
    partition: &Partition,
    read: PartitionRead<ColdBatches>,
) -> PartitionRead<FetchedBatches> {
    let PartitionRead { bounds, records: batches, bytes, bytes_available, preferred_replica, source } = read;
    let traffic = (bytes > 0).then(|| partition.traffic().clone());
    let records = FetchedBatches {
        cold: batches.bytes,
        aborted: batches.aborted,
        traffic,
        ..FetchedBatches::default()
    };
    PartitionRead { bounds, records, bytes, bytes_available, preferred_replica, source }
}

/// A requested partition, and the result of reading it.
type PartitionReadOutcome = (FetchPartition, Result<PartitionRead<FetchedBatches>, ErrorCode>);

/// A part of a fetch response frame: bytes in memory, or a range of a file.
pub(in crate::api) enum FetchResponsePart {
    /// Encoded response fields, or records from the object store.
    Bytes(Bytes),
    /// Records that are sent directly from a segment file.
    Region(FileRegion),
}

impl From<Bytes> for FetchResponsePart {
    fn from(bytes: Bytes) -> Self {
        Self::Bytes(bytes)
    }
}

impl ResponsePart for FetchResponsePart {
    fn size(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::Region(region) => region.len,
        }
    }
}

/// Sends a response with a top-level error, which concerns the fetch session or the request as a whole.
pub(super) fn send_error(responder: Responder, code: ErrorCode) {
    let writer = FetchResponseWriter::<FetchResponsePart>::new(responder.header(), 0, code, 0, 0);
    finish(responder, writer, Duration::ZERO);
}

/// Encodes and sends the fetch response. A throttled response is still sent immediately; the caller has usually
/// removed its records, and the client fetches again after `throttle`.
pub(super) fn send(
    broker: &BrokerAccess,
    responder: Responder,
    ClientFetchReply { session_id, results }: ClientFetchReply<FetchedBatches>,
    isolation: Isolation,
    throttle: Duration,
) {
    let is_committed_only = isolation == Isolation::ReadCommitted;
    // Finds the next readable offset if the requested records are lost.
    let readable_from = |requested: &FetchPartition| {
        broker
            .partition(Read, topic_ref(&requested.topic), requested.partition.0)
            .ok()?
            .readable_from(requested.fetch_offset)
    };
    let throttle_ms = i32::try_from(throttle.as_millis()).unwrap_or(i32::MAX);
    let topics = group_by_topic(&results);
    let header = responder.header();
    let mut writer = FetchResponseWriter::new(header, throttle_ms, ErrorCode::None, session_id, topics.len());
    let mut rest = results.into_iter();
    for (topic, count) in topics {
        writer.topic(topic_ref(&topic), count);
        for result in rest.by_ref().take(count) {
            let (data, FetchedBatches { regions, cold, .. }) =
                partition_response(result, readable_from, is_committed_only);
            writer.partition(
                &data,
                regions.into_iter().map(FetchResponsePart::Region).chain([FetchResponsePart::Bytes(cold)]),
            );
        }
    }
    finish(responder, writer, throttle);
}

/// Returns the topic and length of each run of consecutive partitions of the same topic, in response order.
fn group_by_topic(results: &[PartitionReadOutcome]) -> Vec<(TopicKey, usize)> {
    let mut topics: Vec<(TopicKey, usize)> = Vec::new();
    for (requested, _) in results {
        match topics.last_mut() {
            Some((topic, count)) if *topic == requested.topic => *count += 1,
            _ => topics.push((requested.topic.clone(), 1)),
        }
    }
    topics
}

pub(super) fn topic_ref(topic: &TopicKey) -> TopicRef<'_> {
    match topic {
        TopicKey::Id(id) => TopicRef::Id(Uuid(id.0)),
        TopicKey::Name(name) => TopicRef::Name(name),
    }
}

fn partition_response(
    (requested, outcome): PartitionReadOutcome,
    readable_from: impl Fn(&FetchPartition) -> Option<Offset>,
    is_committed_only: bool,
) -> (PartitionData, FetchedBatches) {
    let mut data = PartitionData {
        partition_index: requested.partition.0,
        high_watermark: -1,
        last_stable_offset: -1,
        log_start_offset: -1,
        aborted_transactions: is_committed_only.then(Vec::new),
        preferred_read_replica: -1,
        ..Default::default()
    };
    match outcome {
        Err(code) => {
            data.error_code = code;
            let next = if code == ErrorCode::CorruptMessage { readable_from(&requested) } else { None };
            data.readable_from = next.map_or(-1, |offset| offset.0);
            (data, FetchedBatches::default())
        }
        Ok(fetched) => {
            assert!(fetched.records.unchecked.is_none(), "no batch is served unchecked");
            if let Some(traffic) = &fetched.records.traffic {
                traffic.count_fetched(fetched.bytes);
            }
            data.high_watermark = fetched.bounds.high_watermark.0;
            data.last_stable_offset = fetched.bounds.last_stable_offset.0;
            data.log_start_offset = fetched.bounds.log_start.0;
            if let Some(preferred) = fetched.preferred_replica {
                data.preferred_read_replica = preferred.0;
            }
            if let Some(end) = fetched.bounds.diverging {
                data.diverging_epoch =
                    FetchResponseEpochEndOffset { epoch: end.epoch.0, end_offset: end.end.0 };
            }
            if let Some(listed) = &mut data.aborted_transactions {
                listed.extend(fetched.records.aborted.iter().map(|aborted| AbortedTransaction {
                    producer_id: aborted.producer_id.0,
                    first_offset: aborted.first_offset.0,
                }));
            }
            (data, fetched.records)
        }
    }
}

fn finish(responder: Responder, writer: FetchResponseWriter<FetchResponsePart>, throttle: Duration) {
    send_parts(responder, writer.finish(&Vec::new()), throttle);
}

/// Sends a response frame that consists of several parts, or closes the connection if `frame_parts` is an
/// encoding error. Panics unless the first part is in memory; it must contain the frame's length prefix and
/// header.
pub(in crate::api) fn send_parts(
    responder: Responder,
    frame_parts: Result<Vec<FetchResponsePart>, EncodeError>,
    throttle: Duration,
) {
    let frame_parts = match frame_parts {
        Ok(frame_parts) => frame_parts,
        Err(error) => return responder.reject(error.to_string()),
    };
    let mut frame_parts = frame_parts.into_iter();
    let Some(FetchResponsePart::Bytes(head)) = frame_parts.next() else {
        unreachable!("a response starts with its header");
    };
    let parts = frame_parts
        .map(|part| match part {
            FetchResponsePart::Bytes(bytes) => ReplyPart::Bytes(bytes),
            FetchResponsePart::Region(region) => ReplyPart::File(Arc::new(RegionPart(region))),
        })
        .collect();
    responder.send_parts(head.slice(LENGTH_BYTES..), parts, throttle);
}
