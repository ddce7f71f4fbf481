//! The requests with which a procedure acts as a consumer group in either cluster.

use super::super::history::{ClusterSide, MirrorPartition};
use super::requests::first_error;
use super::session::OperatorSession;
use super::{Checked, check_equal};
use crate::whole::client::RequestTarget;
use crate::whole::workload::group::commit_request;
use bytes::{BufMut, Bytes};
use highwater_protocol::{ApiKey, ErrorCode, messages as wire};

/// The offset that OffsetFetch returns if the group has none.
pub(super) const NO_OFFSET: i64 = super::super::group_oracle::NO_OFFSET;

/// The id of the only member of a consumer or share group.
pub(super) const MEMBER: &str = "member";
/// The member epochs with which a member joins and leaves.
pub(super) const JOIN: i32 = 0;
pub(super) const LEAVE: i32 = -1;

/// The session timeout of a member. No member sends periodic heartbeats.
const SESSION_TIMEOUT_MS: i32 = 45_000;

/// The metadata string that a procedure commits with each offset.
pub(super) const METADATA: &str = "checkpoint";

impl OperatorSession {
    /// Commits an offset for a group without members.
    pub(super) async fn commit(
        &mut self,
        side: ClusterSide,
        group: &str,
        (name, index): MirrorPartition,
        offset: i64,
    ) -> Checked {
        self.record_step(&format!("{side:?}: {group} commits {offset} in {name} {index}"));
        let mut request = commit_request(group, &self.topic(side, name).await?, &[(index, offset)], -1, "");
        request.topics[0].partitions[0].committed_metadata = Some(METADATA.to_owned());
        let coordinator = RequestTarget::Coordinator(group);
        self.execute(side, coordinator, &request, |it| it.topics[0].partitions[0].error_code).await.map(drop)
    }

    /// Returns the group's offsets in all partitions of a topic in the target. Checks that each offset has its
    /// metadata and no leader epoch.
    pub(super) async fn fetch_offsets(&mut self, group: &str, name: &str) -> Checked<Vec<i64>> {
        let topic = self.topic(ClusterSide::Target, name).await?;
        let partition_indexes = Vec::from_iter(0..topic.partitions);
        let topics =
            vec![wire::OffsetFetchRequestTopics { name: topic.name, topic_id: topic.id, partition_indexes }];
        let queried = wire::OffsetFetchRequestGroup {
            group_id: group.to_owned(),
            topics: Some(topics),
            ..Default::default()
        };
        let request = wire::OffsetFetchRequest { groups: vec![queried], ..Default::default() };
        self.client(ClusterSide::Target).set_version_range(ApiKey::OffsetFetch, 8, i16::MAX);
        let error_of = |it: &wire::OffsetFetchResponse| {
            let partitions = it.groups[0].topics.iter().flat_map(|topic| &topic.partitions);
            first_error([it.groups[0].error_code].into_iter().chain(partitions.map(|it| it.error_code)))
        };
        let response =
            self.execute(ClusterSide::Target, RequestTarget::Coordinator(group), &request, error_of).await?;
        let partitions = &response.groups[0].topics[0].partitions;
        for partition in partitions.iter().filter(|it| it.committed_offset != NO_OFFSET) {
            check_equal("the offset's metadata", partition.metadata.as_deref(), Some(METADATA))?;
            check_equal("the offset's leader epoch", partition.committed_leader_epoch, -1)?;
        }
        Ok(partitions.iter().map(|partition| partition.committed_offset).collect())
    }

    pub(super) async fn check_offsets(&mut self, group: &str, topic: &str, expected: &[i64]) -> Checked {
        check_equal(&format!("the offsets of {group}"), self.fetch_offsets(group, topic).await?, expected)
    }

    pub(super) async fn delete_offset(
        &mut self,
        side: ClusterSide,
        group: &str,
        (name, partition_index): MirrorPartition,
    ) -> Checked {
        self.record_step(&format!("{side:?}: delete the offset of {group} in {name} {partition_index}"));
        let partitions = vec![wire::OffsetDeleteRequestPartition { partition_index }];
        let topics = vec![wire::OffsetDeleteRequestTopic { name: name.to_owned(), partitions }];
        let request = wire::OffsetDeleteRequest { group_id: group.to_owned(), topics };
        let coordinator = RequestTarget::Coordinator(group);
        self.execute(side, coordinator, &request, |it| it.error_code).await.map(drop)
    }

    pub(super) async fn delete_group(&mut self, side: ClusterSide, group: &str) -> Checked {
        self.record_step(&format!("{side:?}: delete {group}"));
        let request = wire::DeleteGroupsRequest { groups_names: vec![group.to_owned()] };
        self.execute(side, RequestTarget::Coordinator(group), &request, |it| it.results[0].error_code)
            .await
            .map(drop)
    }

    /// Makes a member that subscribes to `topic` `JOIN` or `LEAVE` a group, with the protocol of KIP-848.
    pub(super) async fn heartbeat(
        &mut self,
        side: ClusterSide,
        group: &str,
        topic: &str,
        member_epoch: i32,
    ) -> Checked {
        self.record_step(&format!("{side:?}: a member of {group} sends the epoch {member_epoch}"));
        let mut request = wire::ConsumerGroupHeartbeatRequest {
            group_id: group.to_owned(),
            member_id: MEMBER.to_owned(),
            member_epoch,
            ..Default::default()
        };
        if member_epoch == JOIN {
            request.rebalance_timeout_ms = SESSION_TIMEOUT_MS;
            request.subscribed_topic_names = Some(vec![topic.to_owned()]);
            request.topic_partitions = Some(Vec::new());
        }
        self.client(side).set_version_range(ApiKey::ConsumerGroupHeartbeat, 1, i16::MAX);
        self.execute(side, RequestTarget::Coordinator(group), &request, |it| it.error_code).await.map(drop)
    }

    /// Makes a member that subscribes to `topic` join a classic group in the target. Returns the request with
    /// which it leaves.
    pub(super) async fn join_classic_group(
        &mut self,
        group: &str,
        topic: &str,
    ) -> Checked<wire::LeaveGroupRequest> {
        self.record_step(&format!("Target: a classic member joins {group}"));
        // Version 0 of the consumer protocol's subscription, with one topic and no user data.
        let mut subscription = Vec::new();
        subscription.put_i16(0);
        subscription.put_i32(1);
        subscription.put_i16(topic.len() as i16);
        subscription.put_slice(topic.as_bytes());
        subscription.put_i32(-1);
        self.join_with_protocol(group, "consumer", subscription.into()).await
    }

    /// Makes a member join a classic group in the target with any protocol type. Returns the request with which it
    /// leaves.
    pub(super) async fn join_with_protocol(
        &mut self,
        group: &str,
        protocol_type: &str,
        metadata: Bytes,
    ) -> Checked<wire::LeaveGroupRequest> {
        let request = wire::JoinGroupRequest {
            group_id: group.to_owned(),
            session_timeout_ms: SESSION_TIMEOUT_MS,
            rebalance_timeout_ms: SESSION_TIMEOUT_MS,
            protocol_type: protocol_type.to_owned(),
            protocols: vec![wire::JoinGroupRequestProtocol { name: "range".to_owned(), metadata }],
            ..Default::default()
        };
        // These versions admit a member in one request, and identify one leaving member.
        self.client(ClusterSide::Target).set_version_range(ApiKey::JoinGroup, 1, 3);
        self.client(ClusterSide::Target).set_version_range(ApiKey::LeaveGroup, 0, 2);
        let coordinator = RequestTarget::Coordinator(group);
        let member_id =
            self.execute(ClusterSide::Target, coordinator, &request, |it| it.error_code).await?.member_id;
        Ok(wire::LeaveGroupRequest { group_id: group.to_owned(), member_id, members: Vec::new() })
    }

    /// Commits an offset at the source in a transaction that stays open. Returns the request that commits the
    /// transaction.
    pub(super) async fn commit_in_transaction(
        &mut self,
        group: &str,
        (name, partition_index): MirrorPartition,
        committed_offset: i64,
    ) -> Checked<wire::EndTxnRequest> {
        const TRANSACTIONAL_ID: &str = "offset-committer";

        self.record_step(&format!("Source: {group} commits {committed_offset} in a transaction"));
        let side = ClusterSide::Source;
        let request = wire::InitProducerIdRequest {
            transactional_id: Some(TRANSACTIONAL_ID.to_owned()),
            transaction_timeout_ms: 60_000,
            producer_id: -1,
            producer_epoch: -1,
        };
        let coordinator = RequestTarget::Transaction(TRANSACTIONAL_ID);
        let producer = self.execute(side, coordinator, &request, |it| it.error_code).await?;
        // From version 5 on, the commit adds the group to the transaction (KIP-890).
        self.client(side).set_version_range(ApiKey::TxnOffsetCommit, 5, i16::MAX);
        self.client(side).set_version_range(ApiKey::EndTxn, 5, i16::MAX);
        let partitions = vec![wire::TxnOffsetCommitRequestPartition {
            partition_index,
            committed_offset,
            committed_metadata: Some(METADATA.to_owned()),
            ..Default::default()
        }];
        let topic_id = self.topic(side, name).await?.id;
        let request = wire::TxnOffsetCommitRequest {
            transactional_id: TRANSACTIONAL_ID.to_owned(),
            group_id: group.to_owned(),
            producer_id: producer.producer_id,
            producer_epoch: producer.producer_epoch,
            topics: vec![wire::TxnOffsetCommitRequestTopic { name: name.to_owned(), topic_id, partitions }],
            ..Default::default()
        };
        let error_of: fn(&wire::TxnOffsetCommitResponse) -> ErrorCode =
            |it| it.topics[0].partitions[0].error_code;
        self.execute(side, RequestTarget::Coordinator(group), &request, error_of).await?;
        Ok(wire::EndTxnRequest {
            transactional_id: request.transactional_id,
            producer_id: request.producer_id,
            producer_epoch: request.producer_epoch,
            committed: true,
        })
    }
}
