//! An instance's requests to its group coordinator. Each method makes one attempt, and is safe to cancel.

use super::messages::InstanceId;
use super::{REQUEST_TIMEOUT, unavailable};
use crate::records::Gateway;
use highwater_broker::security::{UiIdentity, UiUser};
use highwater_client::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, OffsetCommitRequest,
    OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetFetchRequest, OffsetFetchRequestGroup,
    OffsetFetchRequestTopics, TopicPartitions,
};
use highwater_client::{ClientError, Connection, ErrorCode, LeaderEpoch, Position, Request, Uuid};
use highwater_core::ids::{Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::random::mix;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::millis_i32;
use highwater_rest::{RestApiError, RestErrorCode};
use std::net::IpAddr;
use std::sync::Arc;
use tokio::time::{Instant, timeout};

/// The epoch with which a member joins (KIP-848).
const JOINING: i32 = 0;
/// The epoch with which a member leaves, and with which a consumer commits without being a member.
const NON_MEMBER: i32 = -1;

/// Offsets of a group, each with the client's metadata.
pub(super) type Offsets = SortedMap<TopicPartition, (Position, String)>;

pub(super) struct Coordinator {
    gateway: Arc<Gateway>,
    group: String,
    /// The principal and host that created the instance, for the coordinator's audit log.
    owner: UiUser,
    connection: Option<Connection>,
    /// After a slow failure, requests fail immediately until this time, so that polls continue without the
    /// coordinator.
    backoff_until: Instant,
    member_id: String,
    /// The prefix of the member ids of earlier instances of this name. `None` once those members are removed.
    predecessors: Option<String>,
    epoch: i32,
}

impl Coordinator {
    pub(super) fn new(
        gateway: Arc<Gateway>,
        InstanceId { principal, group, name }: &InstanceId,
        host: IpAddr,
    ) -> Self {
        let identity = principal.bytes().chain([0]).chain(name.bytes());
        let hash = identity.fold(0, |hash, byte| mix(hash ^ u64::from(byte)));
        let prefix = format!("{name:.48}-{hash:016x}-");
        Self {
            group: group.clone(),
            owner: UiUser { identity: UiIdentity::OverHttp(principal.clone()), host },
            connection: None,
            backoff_until: Instant::now(),
            member_id: format!("{prefix}{}", Uuid(gateway.node.uuid())),
            predecessors: Some(prefix),
            gateway,
            epoch: NON_MEMBER,
        }
    }

    pub(super) const fn has_joined(&self) -> bool {
        self.epoch > JOINING
    }

    /// Joins the group if necessary, and returns the assignment, or `None` if the group has removed the member.
    ///
    /// Each heartbeat carries the full state, so a lost response needs no special handling.
    pub(super) async fn heartbeat(
        &mut self,
        topics: Vec<String>,
        owned: &[TopicPartition],
    ) -> Result<Option<SortedSet<TopicPartition>>, RestApiError> {
        Box::pin(self.remove_predecessors()).await?;
        self.epoch = self.epoch.max(JOINING);
        let of_topic = |(topic_id, partitions)| TopicPartitions { topic_id, partitions };
        let request = ConsumerGroupHeartbeatRequest {
            rebalance_timeout_ms: millis_i32(self.gateway.settings.instance_idle_max),
            subscribed_topic_names: Some(topics),
            topic_partitions: Some(by_topic(owned).into_iter().map(of_topic).collect()),
            ..self.heartbeat_of(self.epoch)
        };
        let response = self.send(&request).await?;
        if matches!(response.error_code, ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch)
            || (response.error_code == ErrorCode::GroupIdNotFound && self.has_joined())
        {
            self.epoch = JOINING;
            return Ok(None);
        }
        self.check_error(response.error_code, response.error_message)?;
        self.epoch = response.member_epoch;
        let Some(assignment) = response.assignment else { return Ok(Some(owned.iter().copied().collect())) };
        let mut assigned = SortedSet::new();
        for topic in assignment.topic_partitions {
            assigned.extend(topic.partitions.iter().map(|index| partition_of(topic.topic_id, *index)));
        }
        Ok(Some(assigned))
    }

    /// Removes the members of earlier instances of this name. The group then rejects their commits, and reassigns
    /// their partitions without waiting for a session timeout.
    async fn remove_predecessors(&mut self) -> Result<(), RestApiError> {
        let Some(prefix) = self.predecessors.clone() else { return Ok(()) };
        let request = ConsumerGroupDescribeRequest {
            group_ids: vec![self.group.clone()],
            include_authorized_operations: false,
        };
        for group in self.send(&request).await?.groups {
            if group.error_code != ErrorCode::GroupIdNotFound {
                self.check_error(group.error_code, group.error_message)?;
            }
            for member in group.members {
                if member.member_id.starts_with(&prefix) {
                    self.remove(member.member_id).await?;
                }
            }
        }
        self.predecessors = None;
        Ok(())
    }

    pub(super) async fn leave(&mut self) -> Result<(), RestApiError> {
        if self.epoch == NON_MEMBER {
            return Ok(());
        }
        self.remove(self.member_id.clone()).await?;
        self.epoch = NON_MEMBER;
        Ok(())
    }

    async fn remove(&mut self, member_id: String) -> Result<(), RestApiError> {
        let response =
            self.send(&ConsumerGroupHeartbeatRequest { member_id, ..self.heartbeat_of(NON_MEMBER) }).await?;
        // Any other refusal shows that the group does not have this member.
        if response.error_code.is_retriable() {
            self.check_error(response.error_code, response.error_message)?;
        }
        Ok(())
    }

    fn heartbeat_of(&self, member_epoch: i32) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.member_id.clone(),
            member_epoch,
            ..Default::default()
        }
    }

    pub(super) async fn commit(&mut self, offsets: &Offsets) -> Result<(), RestApiError> {
        let mut topics: Vec<OffsetCommitRequestTopic> = Vec::new();
        for (at, (position, metadata)) in offsets {
            let partition = OffsetCommitRequestPartition {
                partition_index: at.partition.0,
                committed_offset: position.offset.0,
                committed_leader_epoch: position.leader_epoch.0,
                committed_metadata: Some(metadata.clone()),
            };
            let topic_id = Uuid(at.topic_id.0);
            match topics.last_mut() {
                Some(topic) if topic.topic_id == topic_id => topic.partitions.push(partition),
                _ => topics.push(OffsetCommitRequestTopic {
                    topic_id,
                    partitions: vec![partition],
                    ..Default::default()
                }),
            }
        }
        let request = OffsetCommitRequest {
            group_id: self.group.clone(),
            generation_id_or_member_epoch: self.epoch,
            member_id: if self.epoch == NON_MEMBER { String::new() } else { self.member_id.clone() },
            topics,
            ..Default::default()
        };
        let response = self.send(&request).await?;
        response
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .try_for_each(|it| self.check_error(it.error_code, None))
    }

    /// Fetches the committed offsets, and omits the partitions that have none.
    pub(super) async fn committed(&mut self, partitions: &[TopicPartition]) -> Result<Offsets, RestApiError> {
        let mut offsets = Offsets::new();
        if partitions.is_empty() {
            return Ok(offsets);
        }
        let of_topic = |(topic_id, partition_indexes)| OffsetFetchRequestTopics {
            topic_id,
            partition_indexes,
            ..Default::default()
        };
        let group = OffsetFetchRequestGroup {
            group_id: self.group.clone(),
            member_id: None,
            member_epoch: NON_MEMBER,
            topics: Some(by_topic(partitions).into_iter().map(of_topic).collect()),
        };
        let request = OffsetFetchRequest { groups: vec![group], require_stable: true, ..Default::default() };
        for group in self.send(&request).await?.groups {
            self.check_error(group.error_code, None)?;
            for topic in group.topics {
                for found in topic.partitions {
                    self.check_error(found.error_code, None)?;
                    if found.committed_offset >= 0 {
                        let position = Position {
                            offset: Offset(found.committed_offset),
                            leader_epoch: LeaderEpoch(found.committed_leader_epoch),
                        };
                        let committed = (position, found.metadata.unwrap_or_default());
                        offsets.insert(partition_of(topic.topic_id, found.partition_index), committed);
                    }
                }
            }
        }
        Ok(offsets)
    }

    /// Sends a request, and retains the connection only if a response arrives.
    async fn send<R: Request + Sync>(&mut self, request: &R) -> Result<R::Response, RestApiError> {
        let started_at = Instant::now();
        if started_at < self.backoff_until {
            return Err(unavailable("The group's coordinator does not respond"));
        }
        let exchange = async {
            let connection = self.take_connection().await?;
            let response = connection.send(request).await?;
            self.connection = Some(connection);
            Ok(response)
        };
        let outcome = timeout(REQUEST_TIMEOUT, exchange).await.unwrap_or(Err(ClientError::TimedOut));
        if outcome.is_err() {
            self.backoff_until = Instant::now() + started_at.elapsed() / 2;
        }
        outcome.map_err(|error| unavailable(format!("The group's coordinator cannot be reached: {error}")))
    }

    async fn take_connection(&mut self) -> Result<Connection, ClientError> {
        let instances = &self.gateway.instances;
        match self.connection.take() {
            Some(connection) if !connection.is_closed() => Ok(connection),
            _ => {
                let connection =
                    Box::pin(instances.connect(instances.client.coordinator(&self.group).await?)).await?;
                // An earlier release responds with an error code, and names the node in its audit log.
                connection.send(&self.owner.request()).await?;
                Ok(connection)
            }
        }
    }

    fn check_error(&mut self, code: ErrorCode, message: Option<String>) -> Result<(), RestApiError> {
        if matches!(code, ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable) {
            self.connection = None;
        }
        let error = ClientError::Kafka(code, message.map(|text| text.trim_end_matches('.').to_owned()));
        Err(match code {
            ErrorCode::None => return Ok(()),
            ErrorCode::UnknownMemberId if self.epoch == NON_MEMBER => RestApiError::new(
                RestErrorCode::IllegalState,
                "Nothing was committed, since the group has members and this instance is none. \
                 Subscribe, or use another group.",
            ),
            ErrorCode::UnknownMemberId | ErrorCode::StaleMemberEpoch => partitions_lost(),
            ErrorCode::OffsetMetadataTooLarge => RestApiError::new(
                RestErrorCode::Invalid,
                "The metadata of an offset is longer than offset.metadata.max.bytes. Shorten it.",
            ),
            _ if code.is_retriable() => unavailable(format!("The group's coordinator is not ready: {error}")),
            _ => RestApiError::new(
                RestErrorCode::IllegalState,
                format!("The group refuses this instance: {error}. Change that, or use another group."),
            ),
        })
    }
}

pub(super) fn partitions_lost() -> RestApiError {
    let message = "Nothing was committed, since the group has taken this instance's partitions away. \
                   Poll again: the records since \
                   the last commit are delivered again.";
    RestApiError::new(RestErrorCode::IllegalState, message)
}

pub(super) const fn partition_of(topic: Uuid, index: i32) -> TopicPartition {
    TopicPartition { topic_id: TopicId(topic.0), partition: PartitionIndex(index) }
}

fn by_topic(partitions: &[TopicPartition]) -> SortedMap<Uuid, Vec<i32>> {
    let mut topics = SortedMap::<Uuid, Vec<i32>>::new();
    for at in partitions {
        topics.entry(Uuid(at.topic_id.0)).or_default().push(at.partition.0);
    }
    topics
}
