//! ListOffsets (2) and OffsetForLeaderEpoch (23): where times and epochs are in a log.

use super::{Call, Responder};
use crate::api::doors::Access;
use crate::api::doors::Operation::{ClusterAction, Describe};
use crate::requests::left::{BATCHES_ASKED_MAX, left};
use crate::runtime::turns::{Steps, Unfinished};
use crate::share::told_figures;
use highwater_core::ids::{LeaderEpoch, Offset, TopicPartition};
use highwater_core::replica::Isolation;
use highwater_core::security::Resource;
use highwater_core::share::Undone;
use highwater_core::sorted::SortedSet;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    EpochEndOffset, ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest,
    ListOffsetsResponse, ListOffsetsTopicResponse, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    OffsetForLeaderTopicResult, SharePartitionFigures,
};
use highwater_protocol::topics::TopicRef;

/// The special timestamp that asks for the record with the largest one (KIP-734).
const MAX_TIMESTAMP: i64 = -3;

/// Answers ListOffsets. A request that needs more than the ends of logs is answered by a worker, which may wait for a disk.
pub(super) fn list(call: Call<'_>, request: ListOffsetsRequest) {
    let reads = |asked: &ListOffsetsPartition| {
        asked.timestamp >= 0 || asked.timestamp == MAX_TIMESTAMP || asked.age_at >= 0
    };
    let needs_disk = request.topics.iter().flat_map(|topic| &topic.partitions).any(reads);
    let mut listing = Listing::new(call.broker.clone(), request, call.responder);
    if needs_disk {
        return call.broker.reads().submit(listing);
    }
    while listing.step() {}
    listing.finish(Ok(()));
}

/// A ListOffsets request that is answered one partition at a time.
struct Listing {
    broker: Access,
    responder: Responder,
    request: ListOffsetsRequest,
    /// The answers so far. The last topic may lack partitions.
    topics: Vec<ListOffsetsTopicResponse>,
    /// The partitions that the last topic names more than once.
    doubled: SortedSet<i32>,
    /// What is left of [`BATCHES_ASKED_MAX`].
    batches: usize,
}

impl Listing {
    fn new(broker: Access, request: ListOffsetsRequest, responder: Responder) -> Self {
        let topics = Vec::with_capacity(request.topics.len());
        Self { broker, responder, request, topics, doubled: SortedSet::new(), batches: BATCHES_ASKED_MAX }
    }

    /// Begins the answer for the next topic. Returns whether there is one.
    fn next_topic(&mut self) -> bool {
        let Some(topic) = self.request.topics.get(self.topics.len()) else { return false };
        let mut seen = SortedSet::new();
        self.doubled =
            topic.partitions.iter().map(|p| p.partition_index).filter(|p| !seen.insert(*p)).collect();
        let partitions = Vec::with_capacity(topic.partitions.len());
        self.topics.push(ListOffsetsTopicResponse { name: topic.name.clone(), partitions });
        true
    }
}

impl Steps for Listing {
    fn step(&mut self) -> bool {
        let Some(place) = self.topics.len().checked_sub(1) else { return self.next_topic() };
        let (topic, answers) = (&self.request.topics[place], &mut self.topics[place].partitions);
        let Some(asked) = topic.partitions.get(answers.len()) else { return self.next_topic() };
        let listed = if self.doubled.contains(&asked.partition_index) {
            Err(ErrorCode::InvalidRequest)
        } else if !is_served(asked.timestamp, self.responder.version()) {
            Err(ErrorCode::UnsupportedVersion)
        } else {
            list_one(&self.broker, &self.request, &topic.name, asked, &mut self.batches)
        };
        answers.push(listed.unwrap_or_else(|error_code| ListOffsetsPartitionResponse {
            partition_index: asked.partition_index,
            error_code,
            timestamp: -1,
            offset: -1,
            leader_epoch: -1,
            ..Default::default()
        }));
        true
    }

    fn is_awaited(&self) -> bool {
        !self.responder.is_closed()
    }

    fn finish(self, outcome: Result<(), Unfinished>) {
        assert_eq!(outcome, Ok(()), "reads have no bounds");
        self.responder.send(&ListOffsetsResponse { topics: self.topics, ..Default::default() });
    }
}

fn list_one(
    broker: &Access,
    request: &ListOffsetsRequest,
    topic: &str,
    asked: &ListOffsetsPartition,
    batches: &mut usize,
) -> Result<ListOffsetsPartitionResponse, ErrorCode> {
    let isolation = match request.isolation_level {
        1 => Isolation::ReadCommitted,
        _ => Isolation::ReadUncommitted,
    };
    let partition = broker.partition(Describe, TopicRef::Name(topic), asked.partition_index)?;
    let current = (asked.current_leader_epoch >= 0).then_some(LeaderEpoch(asked.current_leader_epoch));
    let listed = partition.list_offset(asked.timestamp, isolation, current)?;
    let from = Some(asked.age_at).filter(|at| *at >= 0);
    let left = from.map(|at| left(&partition, &Undone::from(Offset(at)), batches)).transpose()?;
    let written = left.and_then(|left| left.written);
    Ok(ListOffsetsPartitionResponse {
        partition_index: asked.partition_index,
        timestamp: listed.timestamp.0,
        offset: listed.offset.0,
        leader_epoch: listed.leader_epoch.0,
        age_ms: written.map_or(-1, |written| (broker.clock().timestamp().0 - written.0).max(0)),
        left: left.map_or(-1, |left| left.records),
        share: share_figures(broker, &request.share_group, partition.id()).into_iter().collect(),
        ..Default::default()
    })
}

/// What a share group does with a partition; `None` if nobody wants to know, or none of its members reads here.
fn share_figures(broker: &Access, group: &str, partition: TopicPartition) -> Option<SharePartitionFigures> {
    let cell = (!group.is_empty() && broker.allows(Describe, Resource::group(group)))
        .then(|| broker.shares().known_cell(group, partition))??;
    cell.figures().map(|figures| told_figures(&figures))
}

/// Special timestamps came one by one: −3 with version 7 (KIP-734), −4 with 8 (KIP-405), −5 with 9 (KIP-1005), −6 with
/// 11 (KIP-1023).
const fn is_served(timestamp: i64, version: i16) -> bool {
    match timestamp {
        MAX_TIMESTAMP => version >= 7,
        -4 => version >= 8,
        -5 => version >= 9,
        -6 => version >= 11,
        _ => true,
    }
}

/// Answers OffsetForLeaderEpoch.
pub(super) fn for_leader_epoch(call: Call<'_>, request: OffsetForLeaderEpochRequest) {
    let broker = call.broker.widened(ClusterAction);
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for asked in topic.partitions {
            let current =
                (asked.current_leader_epoch >= 0).then_some(LeaderEpoch(asked.current_leader_epoch));
            let end = broker
                .partition(Describe, TopicRef::Name(&topic.topic), asked.partition)
                .and_then(|partition| partition.epoch_end(LeaderEpoch(asked.leader_epoch), current));
            partitions.push(match end {
                Ok(end) => EpochEndOffset {
                    partition: asked.partition,
                    leader_epoch: end.epoch.0,
                    end_offset: end.end.0,
                    ..Default::default()
                },
                Err(error_code) => EpochEndOffset {
                    error_code,
                    partition: asked.partition,
                    leader_epoch: -1,
                    end_offset: -1,
                },
            });
        }
        topics.push(OffsetForLeaderTopicResult { topic: topic.topic, partitions });
    }
    call.responder.send(&OffsetForLeaderEpochResponse { topics, ..Default::default() });
}
