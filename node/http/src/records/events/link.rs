//! The requests that event streams send to a leader. Each request carries the leader epoch, so that every response
//! comes from the log that the hub expects.

use crate::records::Gateway;
use bytes::Bytes;
use highwater_client::{ClientError, Connection, offsets};
use highwater_core::batch::{self, Codec};
use highwater_core::ids::{
    BrokerId, LeaderEpoch, Offset, PartitionIndex, ProducerId, TopicId, TopicPartition,
};
use highwater_core::replica::Isolation;
use highwater_core::time::Timestamp;
use highwater_protocol::messages::{
    FetchPartition, FetchRequest, FetchTopic, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
    OffsetForLeaderPartition, PartitionData,
};
use highwater_protocol::{ErrorCode, Uuid};
use highwater_rest::events::{PartitionSource, RecordPage};
use std::sync::atomic::Ordering;
use tokio::sync::Mutex;

/// The maximum wait of a fetch, and thus the delay before a reader includes a newly assigned partition.
const FETCH_WAIT_MS: i32 = 250;

const FETCH_BYTES_MAX: i32 = 4 << 20;
const PARTITION_BYTES_MAX: i32 = 256 << 10;

/// Up to this size, decoding takes less time than handing it to another thread.
const INLINE_BYTES_MAX: usize = 64 << 10;

/// Compressed data can grow many thousandfold.
const INLINE_COMPRESSED_BYTES_MAX: usize = 1 << 10;

/// A connection to a leader, which is opened on first use and reopened after a failure.
#[derive(Debug)]
pub(super) struct LeaderLink {
    pub(super) leader: BrokerId,
    /// Locked while connecting, so that concurrent streams open only one connection.
    connection: Mutex<Option<Connection>>,
}

impl LeaderLink {
    pub(super) fn to(leader: BrokerId) -> Self {
        Self { leader, connection: Mutex::new(None) }
    }

    async fn connection(&self, gateway: &Gateway) -> Result<Connection, ClientError> {
        let mut cached = self.connection.lock().await;
        if let Some(connection) = cached.as_ref().filter(|connection| !connection.is_closed()) {
            return Ok(connection.clone());
        }
        let client = &gateway.streams.client;
        // The broker may have come back at another address.
        client.refresh(Some(&[])).await?;
        let connection = client.dedicated(self.leader, client.options().client.clone()).await?;
        Ok(cached.insert(connection).clone())
    }

    /// Returns the offset of `time` in each partition, in the order of `sources`.
    pub(super) async fn offsets(
        &self,
        gateway: &Gateway,
        sources: &[PartitionSource],
        time: Timestamp,
    ) -> Result<Vec<Result<Offset, ErrorCode>>, ClientError> {
        let partition = |source: &PartitionSource| ListOffsetsPartition {
            partition_index: source.partition.partition.0,
            current_leader_epoch: source.epoch.0,
            timestamp: time.0,
            ..Default::default()
        };
        let topics = sources.chunk_by(|a, b| a.partition.topic_id == b.partition.topic_id).map(|run| {
            ListOffsetsTopic {
                name: run[0].topic.to_string(),
                partitions: run.iter().map(partition).collect(),
            }
        });
        let request = ListOffsetsRequest {
            replica_id: -1,
            isolation_level: Isolation::ReadCommitted.level(),
            topics: topics.collect(),
            ..Default::default()
        };
        let response = self.connection(gateway).await?.send(&request).await?;
        let found = |source: &PartitionSource| {
            let topics = response.topics.iter().filter(|topic| *topic.name == *source.topic);
            let mut partitions = topics.flat_map(|topic| &topic.partitions);
            let found = partitions.find(|it| it.partition_index == source.partition.partition.0);
            found.map_or(Err(ErrorCode::UnknownTopicOrPartition), |it| offset_or(it.error_code, it.offset))
        };
        Ok(sources.iter().map(found).collect())
    }

    pub(super) async fn epoch_end(
        &self,
        gateway: &Gateway,
        source: &PartitionSource,
        epoch: LeaderEpoch,
    ) -> Result<Offset, ClientError> {
        let partition = OffsetForLeaderPartition {
            partition: source.partition.partition.0,
            current_leader_epoch: source.epoch.0,
            leader_epoch: epoch.0,
        };
        offsets::epoch_end(&self.connection(gateway).await?, &source.topic, partition).await
    }

    /// Fetches committed records from each offset. The request uses topic ids, so it cannot read a recreated topic.
    pub(super) async fn fetch(
        &self,
        gateway: &Gateway,
        positions: &[(PartitionSource, Offset)],
    ) -> Result<Vec<(TopicPartition, PartitionData)>, ClientError> {
        let partition = |(source, offset): &(PartitionSource, Offset)| FetchPartition {
            partition: source.partition.partition.0,
            current_leader_epoch: source.epoch.0,
            fetch_offset: offset.0,
            partition_max_bytes: PARTITION_BYTES_MAX,
            ..Default::default()
        };
        let topics = positions.chunk_by(|a, b| a.0.partition.topic_id == b.0.partition.topic_id).map(|run| {
            FetchTopic {
                topic: String::new(),
                topic_id: Uuid(run[0].0.partition.topic_id.0),
                partitions: run.iter().map(partition).collect(),
            }
        });
        let request = FetchRequest {
            isolation_level: Isolation::ReadCommitted.level(),
            max_wait_ms: FETCH_WAIT_MS,
            min_bytes: 1,
            max_bytes: FETCH_BYTES_MAX,
            topics: topics.collect(),
            ..Default::default()
        };
        let connection = self.connection(gateway).await?;
        gateway.counters.stream_fetches.fetch_add(1, Ordering::Relaxed);
        let response = connection.send(&request).await?;
        if response.error_code.is_error() {
            return Err(ClientError::kafka(response.error_code));
        }
        let mut fetched = Vec::with_capacity(positions.len());
        for topic in response.responses {
            let topic_id = TopicId(topic.topic_id.0);
            for data in topic.partitions {
                fetched.push((
                    TopicPartition { topic_id, partition: PartitionIndex(data.partition_index) },
                    data,
                ));
            }
        }
        Ok(fetched)
    }
}

fn offset_or(code: ErrorCode, offset: i64) -> Result<Offset, ErrorCode> {
    if code.is_error() { Err(code) } else { Ok(Offset(offset)) }
}

/// Decodes the response to a fetch from `offset`, on a worker if the response is large.
pub(super) async fn decode(
    gateway: &Gateway,
    topic: TopicId,
    data: PartitionData,
    offset: Offset,
) -> Result<RecordPage, ErrorCode> {
    if data.error_code.is_error() {
        return Err(data.error_code);
    }
    // Copy the bytes, because a slice would keep the response for all partitions in memory.
    let batches = Bytes::copy_from_slice(data.records.as_deref().unwrap_or_default());
    let is_plain = batch::complete_batches(batches.clone())
        .all(|(header, _)| header.attributes.codec() == Ok(Codec::None));
    let size = batches.len();
    let is_quick = size <= if is_plain { INLINE_BYTES_MAX } else { INLINE_COMPRESSED_BYTES_MAX };
    let aborted = data.aborted_transactions.unwrap_or_default();
    let decode = move || {
        let aborted =
            aborted.iter().map(|it| (Offset(it.first_offset), ProducerId(it.producer_id))).collect();
        RecordPage::decode(topic, offset, batches, aborted).map_err(|_| ErrorCode::CorruptMessage)
    };
    if is_quick { decode() } else { gateway.offload(decode).await.unwrap_or(Err(ErrorCode::RequestTimedOut)) }
}
