//! A share group member whose requests an [`Auditor`] sends and checks one by one.

use super::auditor::{AuditResult, Auditor, OK, TRIES_MAX, required};
use crate::whole::client::{RequestTarget, TopicInfo};
use highwater_core::share::{ShareStats, stats_from_message};
use highwater_protocol::{ErrorCode, messages as wire};

pub(super) const GAP: i8 = 0;
pub(super) const ACCEPT: i8 = 1;
pub(super) const RELEASE: i8 = 2;
pub(super) const REJECT: i8 = 3;
pub(super) const RENEW: i8 = 4;

/// An acquired record's offset and delivery count.
pub(super) type Delivery = (i64, i16);

/// Builds the acknowledgement of one record.
pub(super) fn acknowledgement(offset: i64, type_code: i8) -> wire::AcknowledgementBatch {
    wire::AcknowledgementBatch {
        first_offset: offset,
        last_offset: offset,
        acknowledge_types: vec![type_code],
        ..Default::default()
    }
}

/// Builds a complete heartbeat of a share group member.
pub(super) fn heartbeat(
    group: &str,
    member_id: &str,
    member_epoch: i32,
    topics: &[&str],
) -> wire::ShareGroupHeartbeatRequest {
    wire::ShareGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: member_id.into(),
        member_epoch,
        rack_id: None,
        subscribed_topic_names: Some(topics.iter().map(|topic| (*topic).to_owned()).collect()),
    }
}

/// A member that reads the only partition of one topic.
#[derive(Clone, Debug)]
pub(super) struct AuditedShareMember {
    group: String,
    pub(super) member_id: String,
    topic: TopicInfo,
    /// The share session epoch of the member's next request.
    pub(super) session_epoch: i32,
}

impl AuditedShareMember {
    pub(super) async fn join(
        auditor: &mut Auditor,
        group: &str,
        member_id: &str,
        topic: &TopicInfo,
    ) -> AuditResult<Self> {
        let request = heartbeat(group, member_id, 0, &[&topic.name]);
        auditor.send("a join", RequestTarget::Coordinator(group), &request, OK).await?;
        Ok(Self { group: group.into(), member_id: member_id.into(), topic: topic.clone(), session_epoch: 0 })
    }

    const fn leader(&self) -> RequestTarget<'static> {
        RequestTarget::Leader(self.topic.key(0))
    }

    /// Sends one ShareFetch that waits for at most `max_wait_ms`.
    pub(super) async fn fetch(
        &mut self,
        auditor: &mut Auditor,
        max_wait_ms: i32,
    ) -> AuditResult<wire::ShareFetchResponse> {
        let partitions = vec![wire::ShareFetchRequestFetchPartition::default()];
        let request = wire::ShareFetchRequest {
            group_id: Some(self.group.clone()),
            member_id: Some(self.member_id.clone()),
            share_session_epoch: self.session_epoch,
            max_wait_ms,
            min_bytes: 1,
            max_records: 100,
            batch_size: 100,
            topics: vec![wire::ShareFetchRequestFetchTopic { topic_id: self.topic.id, partitions }],
            ..Default::default()
        };
        self.session_epoch += 1;
        auditor.send("a share fetch", self.leader(), &request, OK).await
    }

    /// Fetches until the member acquires records, and returns them.
    pub(super) async fn acquire(&mut self, auditor: &mut Auditor) -> AuditResult<Vec<Delivery>> {
        for _ in 0..TRIES_MAX {
            let acquired = deliveries(&self.fetch(auditor, 50).await?);
            if !acquired.is_empty() {
                return Ok(acquired);
            }
            auditor.client.sleep_between(10, 10).await;
        }
        required("records of a share group", None)
    }

    /// Sends one ShareAcknowledge, and fails unless its response has the error code `expected`.
    pub(super) async fn acknowledge(
        &mut self,
        auditor: &mut Auditor,
        what: &str,
        acknowledgement_batches: Vec<wire::AcknowledgementBatch>,
        expected: ErrorCode,
    ) -> AuditResult {
        let is_renew_ack =
            acknowledgement_batches.iter().any(|batch| batch.acknowledge_types.contains(&RENEW));
        let partitions = vec![wire::AcknowledgePartition { partition_index: 0, acknowledgement_batches }];
        let request = wire::ShareAcknowledgeRequest {
            group_id: Some(self.group.clone()),
            member_id: Some(self.member_id.clone()),
            share_session_epoch: self.session_epoch,
            is_renew_ack,
            topics: vec![wire::AcknowledgeTopic { topic_id: self.topic.id, partitions }],
        };
        self.session_epoch += 1;
        auditor.send(what, self.leader(), &request, expected).await.map(drop)
    }

    /// Returns the group's statistics from the partition's leader.
    pub(super) async fn stats(&self, auditor: &mut Auditor) -> AuditResult<ShareStats> {
        let partitions = vec![wire::ListOffsetsPartition { timestamp: -1, ..Default::default() }];
        let request = wire::ListOffsetsRequest {
            replica_id: -1,
            topics: vec![wire::ListOffsetsTopic { name: self.topic.name.clone(), partitions }],
            share_group: self.group.clone(),
            ..Default::default()
        };
        let response = auditor.send("share statistics", self.leader(), &request, OK).await?;
        let mut messages = response.topics.iter().flat_map(|topic| &topic.partitions).flat_map(|p| &p.share);
        required("share statistics", messages.next().map(stats_from_message))
    }

    /// Returns the group's statistics as the share coordinator has persisted them.
    pub(super) async fn persisted_stats(&self, auditor: &mut Auditor) -> AuditResult<ShareStats> {
        let group_id = self.group.clone();
        let group =
            wire::DescribeShareGroupOffsetsRequestGroup { group_id, topics: None, include_figures: true };
        let request = wire::DescribeShareGroupOffsetsRequest { groups: vec![group] };
        let coordinator = RequestTarget::Coordinator(&self.group);
        let response = auditor.send("persisted share statistics", coordinator, &request, OK).await?;
        let topics = response.groups.iter().flat_map(|group| &group.topics);
        let mut messages =
            topics.flat_map(|topic| &topic.partitions).flat_map(|partition| &partition.figures);
        required("persisted share statistics", messages.next().map(stats_from_message))
    }

    /// Waits until the group has written or skipped all its dead letters of the partition.
    pub(super) async fn await_dead_letters(&self, auditor: &mut Auditor) -> AuditResult {
        for _ in 0..TRIES_MAX {
            if self.stats(auditor).await?.dead_lettering == 0 {
                return Ok(());
            }
            auditor.client.sleep_between(20, 40).await;
        }
        required("the dead letters", None)
    }
}

/// Returns the records that `response` has acquired.
pub(super) fn deliveries(response: &wire::ShareFetchResponse) -> Vec<Delivery> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let ranges = partitions.flat_map(|partition| &partition.acquired_records);
    ranges
        .flat_map(|range| {
            (range.first_offset..=range.last_offset).map(|offset| (offset, range.delivery_count))
        })
        .collect()
}
