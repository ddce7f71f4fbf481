//! Simple reads from a partition's leader: one ListOffsets query, or one fetch from an offset.

use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use highwater_core::batch::{self, BatchHeader, Record};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    FetchPartition, FetchRequest, FetchTopic, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};

/// The ListOffsets timestamp that requests the log start offset.
pub const EARLIEST: i64 = -2;
/// The ListOffsets timestamp that requests the offset after the last readable record.
pub const LATEST: i64 = -1;
/// The ListOffsets timestamp that requests the first record with the largest timestamp (KIP-734).
pub const MAX_TIMESTAMP: i64 = -3;
/// The ListOffsets timestamp that requests the first offset on the leader's disk (KIP-405).
pub const EARLIEST_LOCAL: i64 = -4;
/// The ListOffsets timestamp that requests the last offset in the object store (KIP-1005).
pub const LATEST_TIERED: i64 = -5;
/// The ListOffsets timestamp that requests the first offset not yet uploaded to the object store (KIP-1023).
pub const EARLIEST_PENDING: i64 = -6;

/// The result of one fetch from one partition.
#[derive(Clone, Debug)]
pub struct FetchedRecords {
    /// The error code of the partition in the fetch response.
    pub code: ErrorCode,
    /// The high watermark that the leader reported.
    pub high_watermark: i64,
    /// The records at and after the fetch offset.
    pub records: Vec<Record>,
}

/// An offset that a partition's leader reported, with the leader epoch in which it did so.
#[derive(Clone, Copy, Debug)]
pub struct ListedOffset {
    /// The offset that the leader reported.
    pub offset: i64,
    /// The leader epoch that the request carried and that the leader accepted as current.
    pub leader_epoch: i32,
}

/// Queries a partition's leader for the offset at `timestamp`, which may be a special value such as
/// [`EARLIEST`] or [`LATEST`]. Returns `None` if no response arrives or the response has an error.
pub async fn list_offset(
    client: &mut SimClient,
    topic: &TopicInfo,
    partition: i32,
    timestamp: i64,
) -> Option<ListedOffset> {
    let (leader, leader_epoch) = client.leader(topic.key(partition)).await?;
    let partition_request = ListOffsetsPartition {
        partition_index: partition,
        current_leader_epoch: leader_epoch,
        timestamp,
        ..Default::default()
    };
    let topics = vec![ListOffsetsTopic { name: topic.name.clone(), partitions: vec![partition_request] }];
    let request = ListOffsetsRequest { replica_id: -1, topics, timeout_ms: 1000, ..Default::default() };
    let response = client.send(RequestTarget::Broker(leader), &request).await?;
    let partition_response = response.topics.first()?.partitions.first()?;
    client.invalidate_routes_on_error(partition_response.error_code);
    (!partition_response.error_code.is_error())
        .then_some(ListedOffset { offset: partition_response.offset, leader_epoch })
}

/// Sends one fetch to a partition's leader, and returns the records from `fetch_offset` on. Returns `None` if
/// no response arrives or a batch cannot be decoded.
pub async fn read_from(
    client: &mut SimClient,
    topic: &TopicInfo,
    partition: i32,
    fetch_offset: i64,
) -> Option<FetchedRecords> {
    let (leader, current_leader_epoch) = client.leader(topic.key(partition)).await?;
    let partition_request = FetchPartition {
        partition,
        current_leader_epoch,
        fetch_offset,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    };
    let topics = vec![FetchTopic {
        topic: topic.name.clone(),
        topic_id: topic.id,
        partitions: vec![partition_request],
    }];
    let request =
        FetchRequest { max_wait_ms: 100, min_bytes: 1, session_epoch: -1, topics, ..Default::default() };
    let response = client.send(RequestTarget::Broker(leader), &request).await?;
    let data = response.responses.first()?.partitions.first()?;
    client.invalidate_routes_on_error(data.error_code);
    let mut bytes = data.records.clone().unwrap_or_default();
    let mut records = Vec::new();
    while let Ok(header) = BatchHeader::parse(&bytes) {
        if header.size_bytes() > bytes.len() {
            break;
        }
        let batch = bytes.split_to(header.size_bytes());
        for record in batch::records(&batch).ok()? {
            let record = record.ok()?;
            if record.offset.0 >= fetch_offset {
                records.push(record);
            }
        }
    }
    Some(FetchedRecords { code: data.error_code, high_watermark: data.high_watermark, records })
}
