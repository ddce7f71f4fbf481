//! Committed offsets of consumer groups: validates and plans OffsetCommit, TxnOffsetCommit and OffsetFetch.
//!
//! A request identifies a topic by name or by id. The node resolves the missing identifier and rejects unknown
//! topics before the request reaches the coordinator. An offset belongs to the topic for which it was
//! committed, not to a later topic with the same name.

pub(super) mod copied;
pub(super) mod pending;
mod removal;
pub(super) mod rewind;

use highwater_protocol::messages::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponse,
    OffsetCommitResponsePartition, OffsetCommitResponseTopic, OffsetCommitValue, OffsetFetchRequestGroup,
    OffsetFetchRequestTopics, OffsetFetchResponseGroup, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopics,
};
use highwater_protocol::{ErrorCode, Uuid};

use super::assigned::AssignedGroup;
use super::classic::{ClassicGroup, ClassicGroupState};
use super::records::STRING_BYTES_MAX;
use super::{GroupPlanner, GroupReply, GroupTable, records};
use crate::coordinator::{CoordinatorRecord, ProducerIdAndEpoch, batch_bytes};
use crate::guard;
use crate::ids::{PartitionIndex, Token};
use crate::time::Timestamp;

/// The first OffsetCommit version that reports a missing group as `GroupIdNotFound`. Older versions get
/// `IllegalGeneration`.
const GROUP_ID_NOT_FOUND_VERSION: i16 = 9;
/// The first TxnOffsetCommit version that can report `GroupIdNotFound` and `StaleMemberEpoch`. Older versions
/// get `IllegalGeneration` in both cases.
const TXN_GROUP_ID_NOT_FOUND_VERSION: i16 = 6;
/// The offset in an OffsetFetch response for a partition without a committed offset.
const NO_OFFSET: i64 = -1;

impl GroupPlanner<'_> {
    /// Plans an OffsetCommit: checks the caller's group membership, appends a record for each valid offset, and
    /// replies once the records are committed. If the whole request is rejected, the error is sent immediately.
    pub(super) fn commit_offsets(
        &mut self,
        groups: &mut GroupTable,
        token: Token,
        api_version: i16,
        request: &OffsetCommitRequest,
    ) {
        match self
            .check_commit(groups, api_version, request)
            .and_then(|()| self.append_offsets(groups, request))
        {
            Ok(response) => self.plan.reply_after_commit(token, GroupReply::OffsetCommit(response)),
            Err(error) => {
                self.plan.reply_now(token, GroupReply::OffsetCommit(commit_error_response(request, error)));
            }
        }
    }

    /// Plans a TxnOffsetCommit. The offsets stay pending until the producer's commit marker is written.
    pub(super) fn commit_transactional_offsets(
        &mut self,
        groups: &mut GroupTable,
        token: Token,
        producer: ProducerIdAndEpoch,
        api_version: i16,
        request: &OffsetCommitRequest,
    ) {
        self.plan.set_transactional_producer(producer);
        match check_transactional_commit(groups, api_version, request)
            .and_then(|()| self.append_offsets(groups, request))
        {
            Ok(response) => self.plan.reply_after_commit(token, GroupReply::TxnOffsetCommit(response)),
            Err(error) => {
                self.plan
                    .reply_now(token, GroupReply::TxnOffsetCommit(commit_error_response(request, error)));
            }
        }
    }

    fn append_offsets(
        &mut self,
        groups: &mut GroupTable,
        request: &OffsetCommitRequest,
    ) -> Result<OffsetCommitResponse, ErrorCode> {
        let (records, response) = self.offset_records(request);
        if batch_bytes(&records) > self.config.append_bytes_max {
            return Err(ErrorCode::InvalidCommitOffsetSize);
        }
        if !records.is_empty() {
            let group_id = &request.group_id;
            groups.get_or_create(group_id, || ClassicGroup::new(group_id));
        }
        records.into_iter().for_each(|record| self.plan.append(record));
        Ok(response)
    }

    fn check_commit(
        &mut self,
        groups: &GroupTable,
        api_version: i16,
        request: &OffsetCommitRequest,
    ) -> Result<(), ErrorCode> {
        if request.group_id.len() > STRING_BYTES_MAX {
            return Err(ErrorCode::InvalidGroupId);
        }
        if let Some(group) = groups.get::<AssignedGroup>(&request.group_id) {
            return group.check_commit(request);
        }
        let generation = request.generation_id_or_member_epoch;
        let Some(group) = groups.get::<ClassicGroup>(&request.group_id) else {
            return match generation {
                // The caller is not a group member. The commit creates a group that only stores offsets.
                ..0 => Ok(()),
                _ if api_version >= GROUP_ID_NOT_FOUND_VERSION => Err(ErrorCode::GroupIdNotFound),
                _ => Err(ErrorCode::IllegalGeneration),
            };
        };
        if generation < 0 && group.is_empty() {
            return Ok(());
        }
        let instance_id = request.group_instance_id.as_deref();
        if generation < 0 && request.member_id.is_empty() && instance_id.is_none() {
            // The caller is not a member, and non-members may only commit to an empty group.
            return Err(ErrorCode::UnknownMemberId);
        }
        group.check_member(&request.member_id, instance_id)?;
        group.check_generation(generation)?;
        match group.state {
            // The new assignment is not known yet. The member learns it with its next request.
            ClassicGroupState::CompletingRebalance => Err(ErrorCode::RebalanceInProgress),
            _ => {
                self.arm_session(group, &request.member_id);
                Ok(())
            }
        }
    }

    fn offset_records(
        &self,
        request: &OffsetCommitRequest,
    ) -> (Vec<CoordinatorRecord>, OffsetCommitResponse) {
        let mut records = Vec::new();
        let mut topics = Vec::with_capacity(request.topics.len());
        for topic in &request.topics {
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for partition in &topic.partitions {
                let outcome = self.offset_record(request, topic, partition);
                partitions.push(OffsetCommitResponsePartition {
                    partition_index: partition.partition_index,
                    error_code: outcome.as_ref().err().copied().unwrap_or_default(),
                });
                records.extend(outcome.ok());
            }
            topics.push(OffsetCommitResponseTopic {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                partitions,
            });
        }
        (records, OffsetCommitResponse { topics, ..OffsetCommitResponse::default() })
    }

    fn offset_record(
        &self,
        request: &OffsetCommitRequest,
        topic: &OffsetCommitRequestTopic,
        partition: &OffsetCommitRequestPartition,
    ) -> Result<CoordinatorRecord, ErrorCode> {
        let metadata = partition.committed_metadata.clone().unwrap_or_default();
        if metadata.encode_utf16().count() > self.config.offset_metadata_max
            || metadata.len() > STRING_BYTES_MAX
        {
            return Err(ErrorCode::OffsetMetadataTooLarge);
        }
        if topic.name.len() > STRING_BYTES_MAX {
            return Err(ErrorCode::UnknownTopicOrPartition);
        }
        let expire_timestamp = match request.retention_time_ms {
            -1 => Timestamp::NONE.0,
            retention_ms => self.now.wall.0.saturating_add(retention_ms),
        };
        let offset = OffsetCommitValue {
            offset: partition.committed_offset,
            leader_epoch: match partition.committed_leader_epoch {
                copied::COPIED_EPOCH => -1,
                epoch => epoch,
            },
            metadata,
            commit_timestamp: self.now.wall.0,
            expire_timestamp,
            topic_id: topic.topic_id,
        };
        let index = PartitionIndex(partition.partition_index);
        Ok(records::offset_record(&request.group_id, &topic.name, index, &offset))
    }

    /// Plans the reply to an OffsetFetch with one group's committed offsets. The reply waits until all earlier
    /// records are committed, so that it exposes no offset that a failover could lose.
    pub(super) fn fetch_offsets(
        &mut self,
        groups: &GroupTable,
        token: Token,
        request: OffsetFetchRequestGroup,
    ) {
        let response = self.committed_offsets(groups, request);
        self.plan.reply_after_commit(token, GroupReply::OffsetFetch(response));
    }

    /// Plans an OffsetFetch that requires stable offsets. A partition whose offset an open transaction may
    /// still replace gets `UnstableOffsetCommit`.
    pub(super) fn fetch_stable_offsets(
        &mut self,
        groups: &GroupTable,
        token: Token,
        request: OffsetFetchRequestGroup,
    ) {
        let mut response = self.committed_offsets(groups, request);
        for topic in &mut response.topics {
            for partition in &mut topic.partitions {
                let index = PartitionIndex(partition.partition_index);
                if !guard!(
                    OffsetStable,
                    !self.durable.pending.contains(&response.group_id, &topic.name, index)
                ) {
                    *partition = OffsetFetchResponsePartitions {
                        error_code: ErrorCode::UnstableOffsetCommit,
                        ..fetch_partition_response(index, None)
                    };
                }
            }
        }
        self.plan.reply_after_commit(token, GroupReply::StableOffsetFetch(response));
    }

    fn committed_offsets(
        &self,
        groups: &GroupTable,
        request: OffsetFetchRequestGroup,
    ) -> OffsetFetchResponseGroup {
        if let Some(Err(error_code)) =
            groups.get::<AssignedGroup>(&request.group_id).map(|group| group.check_fetch(&request))
        {
            return OffsetFetchResponseGroup { group_id: request.group_id, topics: Vec::new(), error_code };
        }
        let topics = match request.topics {
            Some(topics) => {
                topics.into_iter().map(|topic| self.fetch_topic(&request.group_id, topic)).collect()
            }
            None => self.fetch_all(&request.group_id),
        };
        OffsetFetchResponseGroup { group_id: request.group_id, topics, error_code: ErrorCode::None }
    }

    fn fetch_topic(&self, group_id: &str, topic: OffsetFetchRequestTopics) -> OffsetFetchResponseTopics {
        let fetch = |partition_index| {
            let offset = self.durable.offset(group_id, &topic.name, PartitionIndex(partition_index));
            let offset = offset.filter(|offset| matches_topic_id(offset, topic.topic_id));
            fetch_partition_response(PartitionIndex(partition_index), offset)
        };
        let partitions = topic.partition_indexes.iter().copied().map(fetch).collect();
        OffsetFetchResponseTopics { name: topic.name, topic_id: topic.topic_id, partitions }
    }

    /// Returns all committed offsets of a group, with one entry per topic id. If a topic was recreated, one
    /// name can have offsets under two ids.
    fn fetch_all(&self, group_id: &str) -> Vec<OffsetFetchResponseTopics> {
        let mut topics: Vec<OffsetFetchResponseTopics> = Vec::new();
        for (name, partitions) in self.durable.offsets.get(group_id).into_iter().flatten() {
            let first_entry = topics.len();
            for (partition, offset) in partitions {
                let partition_response = fetch_partition_response(*partition, Some(offset));
                match topics[first_entry..].iter_mut().find(|t| t.topic_id == offset.topic_id) {
                    Some(topic) => topic.partitions.push(partition_response),
                    None => topics.push(OffsetFetchResponseTopics {
                        name: name.clone(),
                        topic_id: offset.topic_id,
                        partitions: vec![partition_response],
                    }),
                }
            }
        }
        topics
    }
}

/// Validates the group id and the group membership in a TxnOffsetCommit. A producer that sends a generation
/// must name a member of the current generation (KIP-447). Older producers send neither a generation nor a
/// member, and are accepted.
fn check_transactional_commit(
    groups: &GroupTable,
    api_version: i16,
    request: &OffsetCommitRequest,
) -> Result<(), ErrorCode> {
    if request.group_id.is_empty() || request.group_id.len() > STRING_BYTES_MAX {
        return Err(ErrorCode::InvalidGroupId);
    }
    let (generation, instance_id) =
        (request.generation_id_or_member_epoch, request.group_instance_id.as_deref());
    let is_anonymous = request.member_id.is_empty() && instance_id.is_none();
    if let Some(group) =
        groups.get::<AssignedGroup>(&request.group_id).filter(|_| generation >= 0 || !is_anonymous)
    {
        return group.check_commit(request).map_err(|code| match code {
            ErrorCode::StaleMemberEpoch if api_version < TXN_GROUP_ID_NOT_FOUND_VERSION => {
                ErrorCode::IllegalGeneration
            }
            code => code,
        });
    }
    match groups.get::<ClassicGroup>(&request.group_id) {
        group if generation < 0 && (is_anonymous || group.is_none_or(ClassicGroup::is_empty)) => Ok(()),
        None if api_version >= TXN_GROUP_ID_NOT_FOUND_VERSION => Err(ErrorCode::GroupIdNotFound),
        None => Err(ErrorCode::IllegalGeneration),
        Some(group) => {
            group.check_member(&request.member_id, instance_id)?;
            group.check_generation(generation)
        }
    }
}

/// Whether `offset` was committed for the topic with id `topic_id`. Also `true` if either topic id is unknown
/// (zero).
fn matches_topic_id(offset: &OffsetCommitValue, topic_id: Uuid) -> bool {
    let unknown = offset.topic_id == Uuid::ZERO || topic_id == Uuid::ZERO;
    guard!(OffsetTopicId, unknown || offset.topic_id == topic_id)
}

fn fetch_partition_response(
    partition: PartitionIndex,
    offset: Option<&OffsetCommitValue>,
) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index: partition.0,
        committed_offset: offset.map_or(NO_OFFSET, |offset| offset.offset),
        committed_leader_epoch: match offset.map(|offset| offset.leader_epoch) {
            None | Some(copied::COPIED_EPOCH) => -1,
            Some(epoch) => epoch,
        },
        metadata: Some(offset.map(|offset| offset.metadata.clone()).unwrap_or_default()),
        error_code: ErrorCode::None,
    }
}

/// Builds an OffsetCommit response that reports `error_code` for every partition of the request.
pub(super) fn commit_error_response(
    request: &OffsetCommitRequest,
    error_code: ErrorCode,
) -> OffsetCommitResponse {
    let partition = |partition: &OffsetCommitRequestPartition| OffsetCommitResponsePartition {
        partition_index: partition.partition_index,
        error_code,
    };
    let topic = |topic: &OffsetCommitRequestTopic| OffsetCommitResponseTopic {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: topic.partitions.iter().map(partition).collect(),
    };
    OffsetCommitResponse {
        topics: request.topics.iter().map(topic).collect(),
        ..OffsetCommitResponse::default()
    }
}
