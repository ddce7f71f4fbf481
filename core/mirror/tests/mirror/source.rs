//! A model of a source cluster with one broker and one topic, which responds as Kafka does.

use bytes::Bytes;
use highwater_core::batch::{
    BatchBuilder, BatchHeader, Codec, TransactionMarker, TransactionNumber, ValidBatch, stamp,
};
use highwater_core::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TopicId};
use highwater_core::time::Timestamp;
use highwater_mirror::catalog::{SourceCatalog, SourceTopic};
use highwater_mirror::error::SourceError;
use highwater_mirror::promotion::{SourceEnd, SourceEnds};
use highwater_protocol::messages::*;
use highwater_protocol::{ErrorCode, Uuid};
use std::collections::BTreeMap;

pub(crate) const TOPIC: &str = "riders";
pub(crate) const CLUSTER: &str = "source";

pub(crate) fn build_batch(mut builder: BatchBuilder, value: &str, records: usize) -> ValidBatch {
    (0..records).for_each(|_| builder.push(Timestamp(1), Some(b"key"), Some(value.as_bytes()), &[]));
    builder.build()
}

pub(crate) fn plain_batch(value: &str, records: usize) -> ValidBatch {
    build_batch(BatchBuilder::new(Codec::None), value, records)
}

pub(crate) fn idempotent_builder(producer: i64, sequence: i32) -> BatchBuilder {
    BatchBuilder::new(Codec::None).idempotent(ProducerId(producer), ProducerEpoch(0), Sequence(sequence))
}

pub(crate) fn marker(marker: TransactionMarker, producer: i64, coordinator_epoch: i32) -> ValidBatch {
    let number =
        TransactionNumber { coordinator_epoch: LeaderEpoch(coordinator_epoch), number: Sequence(-1) };
    marker.batch((ProducerId(producer), ProducerEpoch(0)), number, Timestamp(1))
}

#[derive(Clone, Default)]
pub(crate) struct ModelLog {
    /// The offset at which a fetch fails with `CORRUPT_MESSAGE`.
    pub(crate) lost_offset: Option<i64>,
    pub(crate) start: i64,
    pub(crate) end: i64,
    pub(crate) epoch: i32,
    pub(crate) batches: Vec<(BatchHeader, Vec<u8>)>,
}

impl ModelLog {
    pub(crate) fn append(&mut self, batch: &ValidBatch) {
        let stamped = stamp(batch, Offset(self.end), LeaderEpoch(self.epoch), None);
        self.end = stamped.header.next_offset().0;
        self.batches.push((stamped.header, [stamped.head(), stamped.rest()].concat()));
    }

    /// Simulates an unclean leader election in this partition of the source cluster: drops the batches that
    /// start at or after `offset`, sets the log end to `offset`, and increments the leader epoch.
    pub(crate) fn lose_records_from(&mut self, offset: i64) {
        self.batches.retain(|(header, _)| header.base_offset.0 < offset);
        (self.end, self.epoch) = (offset, self.epoch + 1);
    }

    fn check_epoch(&self, epoch: i32) -> ErrorCode {
        if epoch == self.epoch { ErrorCode::None } else { ErrorCode::FencedLeaderEpoch }
    }

    fn read(&self, requested: &FetchPartition) -> PartitionData {
        let mut data = PartitionData { partition_index: requested.partition, ..PartitionData::default() };
        data.error_code = self.check_epoch(requested.current_leader_epoch);
        if !data.error_code.is_error() && !(self.start..=self.end).contains(&requested.fetch_offset) {
            data.error_code = ErrorCode::OffsetOutOfRange;
        }
        if self.lost_offset == Some(requested.fetch_offset) {
            data.error_code = ErrorCode::CorruptMessage;
        }
        if data.error_code.is_error() {
            return data;
        }
        (data.high_watermark, data.log_start_offset) = (self.end, self.start);
        let later =
            self.batches.iter().find(|(header, _)| header.leader_epoch.0 > requested.last_fetched_epoch);
        if let Some((header, _)) = later.filter(|_| requested.last_fetched_epoch >= 0)
            && header.base_offset.0 < requested.fetch_offset
            && header.base_offset.0 > self.start
        {
            data.diverging_epoch.end_offset = header.base_offset.0;
            return data;
        }
        let mut bytes = Vec::new();
        for (_, batch) in
            self.batches.iter().filter(|(header, _)| header.next_offset().0 > requested.fetch_offset)
        {
            if !bytes.is_empty() && bytes.len() + batch.len() > requested.partition_max_bytes as usize {
                break;
            }
            bytes.extend(batch);
        }
        data.records = Some(Bytes::from(bytes));
        data
    }
}

/// A partition in the fetch session of the model source cluster: its fetch parameters, and the log start offset
/// and high watermark last sent to the mirror, if any.
type SessionPartition = (FetchPartition, Option<(i64, i64)>);

#[derive(Default)]
pub(crate) struct ModelSource {
    pub(crate) cluster_id: String,
    pub(crate) topic: SourceTopic,
    pub(crate) logs: Vec<ModelLog>,
    pub(crate) is_offline: bool,
    pub(crate) has_fetch_sessions: bool,
    /// The only fetch session of the simulated cluster from which the mirror copies: the epoch that the next
    /// incremental fetch must have, and the session's partitions by index.
    pub(crate) session: (i32, BTreeMap<i32, SessionPartition>),
}

impl ModelSource {
    pub(crate) fn new(partitions: usize) -> Self {
        let topic = SourceTopic { name: TOPIC.to_owned(), id: TopicId([5; 16]), ..SourceTopic::default() };
        let logs = vec![ModelLog { epoch: 7, ..ModelLog::default() }; partitions];
        Self { cluster_id: CLUSTER.to_owned(), topic, logs, has_fetch_sessions: true, ..Self::default() }
    }

    pub(crate) fn catalog(&self) -> SourceCatalog {
        let topic = SourceTopic { partitions: self.logs.len() as i32, ..self.topic.clone() };
        SourceCatalog { cluster_id: self.cluster_id.clone(), topics: vec![topic], ..SourceCatalog::default() }
    }

    pub(crate) fn ends(&self) -> SourceEnds {
        let end = |log: &ModelLog| SourceEnd {
            leader_epoch: LeaderEpoch(log.epoch),
            high_watermark: Offset(log.end),
            last_stable_offset: Offset(log.end),
        };
        SourceEnds { id: self.topic.id, partitions: self.logs.iter().map(end).collect() }
    }

    pub(crate) fn check_online(&self) -> Result<(), SourceError> {
        if self.is_offline { Err(SourceError::Unavailable("the source is away".to_owned())) } else { Ok(()) }
    }

    pub(crate) fn metadata(&self) -> MetadataResponse {
        let partition = |(index, log): (i32, &ModelLog)| MetadataResponsePartition {
            partition_index: index,
            leader_id: 9,
            leader_epoch: log.epoch,
            ..Default::default()
        };
        let topic = MetadataResponseTopic {
            error_code: if self.logs.is_empty() {
                ErrorCode::UnknownTopicOrPartition
            } else {
                ErrorCode::None
            },
            name: Some(TOPIC.to_owned()),
            topic_id: Uuid(self.topic.id.0),
            partitions: (0..).zip(&self.logs).map(partition).collect(),
            ..Default::default()
        };
        MetadataResponse {
            cluster_id: Some(self.cluster_id.clone()),
            topics: vec![topic],
            ..Default::default()
        }
    }

    pub(crate) fn list_offsets(&self, request: &ListOffsetsRequest) -> ListOffsetsResponse {
        let list = |requested: &ListOffsetsPartition| {
            let log = &self.logs[requested.partition_index as usize];
            ListOffsetsPartitionResponse {
                partition_index: requested.partition_index,
                error_code: log.check_epoch(requested.current_leader_epoch),
                offset: if requested.timestamp == -2 { log.start } else { log.end },
                ..Default::default()
            }
        };
        let partitions = request.topics[0].partitions.iter().map(list).collect();
        let topics = vec![ListOffsetsTopicResponse { name: TOPIC.to_owned(), partitions }];
        ListOffsetsResponse { topics, ..Default::default() }
    }

    pub(crate) fn fetch(&mut self, request: &FetchRequest) -> FetchResponse {
        let (epoch, session) = &mut self.session;
        if request.session_epoch == 0 {
            session.clear();
        } else if request.session_epoch != *epoch {
            return FetchResponse { error_code: ErrorCode::FetchSessionIdNotFound, ..Default::default() };
        }
        *epoch = request.session_epoch + 1;
        for index in request.forgotten_topics_data.iter().flat_map(|topic| &topic.partitions) {
            session.remove(index);
        }
        for requested in request.topics.iter().flat_map(|topic| &topic.partitions) {
            session.entry(requested.partition).or_default().0 = requested.clone();
        }
        let mut partitions = Vec::new();
        for (index, (requested, last_sent)) in session {
            let unknown_partition = PartitionData {
                partition_index: *index,
                error_code: ErrorCode::UnknownTopicId,
                ..Default::default()
            };
            let data = self.logs.get(*index as usize).map_or(unknown_partition, |log| log.read(requested));
            let ends = Some((data.log_start_offset, data.high_watermark));
            let has_records = data.records.as_ref().is_none_or(|records| !records.is_empty());
            if std::mem::replace(last_sent, ends) != ends || has_records {
                partitions.push(data);
            }
        }
        let topic =
            FetchableTopicResponse { topic_id: Uuid(self.topic.id.0), partitions, ..Default::default() };
        FetchResponse {
            session_id: i32::from(self.has_fetch_sessions),
            responses: vec![topic],
            ..Default::default()
        }
    }
}
