//! Membership in a consumer group of the classic protocol: join, sync, heartbeat, commit and leave.
//!
//! Rebalancing is eager: the member revokes all its partitions before each join. The member that the
//! coordinator selects as leader computes the assignment with [`assign_ranges`]. One task per generation sends
//! heartbeats and records when the generation ends. The consumer polls [`GroupMembership::should_join`] and
//! then rejoins.

use super::cluster::ClusterClient;
use super::{ClientError, Connection, GroupOffsets};
use highwater_core::client::consumer::{PartitionAssignment, Position, Subscriber, assign_ranges};
use highwater_core::client::producer::Lane;
use highwater_core::ids::{LeaderEpoch, Offset, PartitionIndex};
use highwater_core::sorted::SortedMap;
use highwater_core::time::millis_i32;
use highwater_protocol::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, ConsumerProtocolTopicPartition,
    HeartbeatRequest, JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse, LeaveGroupRequest,
    MemberIdentity, OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
    SyncGroupRequest, SyncGroupRequestAssignment,
};
use highwater_protocol::{ErrorCode, Message};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

const PROTOCOL_TYPE: &str = "consumer";
const PROTOCOL: &str = "range";
/// How long a closing member retries its final commit and its LeaveGroup request.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The encoding version for subscriptions and assignments; all Kafka clients can read it.
const CONSUMER_PROTOCOL_VERSION: i16 = 0;

/// The identity and timeouts with which a consumer joins its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembershipOptions {
    /// The id of the consumer group (`group.id`).
    pub group_id: String,
    /// The id of a static member, which is stable across restarts (`group.instance.id`, KIP-345).
    pub instance_id: Option<String>,
    /// The time without a heartbeat after which the coordinator removes the member (`session.timeout.ms`).
    pub session_max: Duration,
    /// How long a rebalance waits for this member to rejoin (`max.poll.interval.ms`).
    pub rebalance_max: Duration,
    /// The interval between heartbeats (`heartbeat.interval.ms`).
    pub heartbeat_interval: Duration,
}

impl MembershipOptions {
    /// Creates options for `group_id` with Kafka's default timeouts.
    pub fn of_group(group_id: impl Into<String>) -> Self {
        Self {
            group_id: group_id.into(),
            instance_id: None,
            session_max: Duration::from_secs(45),
            rebalance_max: Duration::from_secs(300),
            heartbeat_interval: Duration::from_secs(3),
        }
    }
}

#[derive(Debug)]
pub(super) struct GroupMembership {
    cluster: ClusterClient,
    options: MembershipOptions,
    topics: Vec<String>,
    /// A dedicated connection to the coordinator. A join blocks until the slowest member has joined, and would
    /// delay all later responses on a shared connection.
    coordinator: Option<Connection>,
    member_id: String,
    generation: Option<GroupGeneration>,
}

#[derive(Debug)]
struct GroupGeneration {
    id: i32,
    /// Whether this generation of the group has ended for the member. The heartbeat task sets it when a
    /// heartbeat reports a rebalance, is rejected, or cannot reach the coordinator.
    is_ended: Arc<AtomicBool>,
    /// Dropping this sender, together with the generation, stops the heartbeat task.
    _stop_heartbeats: oneshot::Sender<()>,
}

impl GroupMembership {
    pub(super) fn new(cluster: ClusterClient, options: MembershipOptions, topics: Vec<String>) -> Self {
        Self { cluster, options, topics, coordinator: None, member_id: String::new(), generation: None }
    }

    /// Whether the member must join the group before it fetches, because it has no generation or its generation
    /// has ended.
    pub(super) fn should_join(&self) -> bool {
        self.generation.as_ref().is_none_or(|generation| generation.is_ended.load(Relaxed))
    }

    /// Makes [`Self::should_join`] true. If this member leads the group, its join starts a rebalance.
    pub(super) fn request_rejoin(&self) {
        if let Some(generation) = &self.generation {
            generation.is_ended.store(true, Relaxed);
        }
    }

    /// Combines `positions` with this member's identity, for a transactional offset commit. Without a
    /// generation it uses generation 0, which the coordinator rejects.
    pub(super) fn offsets(&self, positions: BTreeMap<Lane, Position>) -> GroupOffsets {
        GroupOffsets {
            group_id: self.options.group_id.clone(),
            generation: self.generation.as_ref().map_or(0, |generation| generation.id),
            member_id: self.member_id.clone(),
            instance_id: self.options.instance_id.clone(),
            positions,
        }
    }

    /// Joins the group and returns the partitions assigned to this member. Rejoins after errors that a
    /// rebalance or a missing or stale member id causes, and returns any other error.
    pub(super) async fn join(&mut self) -> Result<Vec<Lane>, ClientError> {
        self.generation = None;
        loop {
            let coordinator = self.coordinator().await?;
            match self.try_join(&coordinator).await {
                Ok((generation_id, assignment)) => {
                    self.start_generation(coordinator, generation_id);
                    return Ok(assigned_partitions(&assignment));
                }
                // The coordinator issued a member id to rejoin with (KIP-394), or another rebalance has already
                // started.
                Err(ClientError::Kafka(ErrorCode::MemberIdRequired | ErrorCode::RebalanceInProgress, _)) => {}
                Err(ClientError::Kafka(ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration, _)) => {
                    self.member_id.clear();
                }
                Err(error) => {
                    self.coordinator = None;
                    return Err(error);
                }
            }
        }
    }

    async fn try_join(
        &mut self,
        coordinator: &Connection,
    ) -> Result<(i32, PartitionAssignment), ClientError> {
        let subscription = ConsumerProtocolSubscription { topics: self.topics.clone(), ..Default::default() };
        let metadata = subscription.to_versioned_bytes(CONSUMER_PROTOCOL_VERSION)?;
        let joined = coordinator
            .send(&JoinGroupRequest {
                group_id: self.options.group_id.clone(),
                session_timeout_ms: millis_i32(self.options.session_max),
                rebalance_timeout_ms: millis_i32(self.options.rebalance_max),
                member_id: self.member_id.clone(),
                group_instance_id: self.options.instance_id.clone(),
                protocol_type: PROTOCOL_TYPE.into(),
                protocols: vec![JoinGroupRequestProtocol { name: PROTOCOL.into(), metadata }],
                ..Default::default()
            })
            .await?;
        if joined.error_code == ErrorCode::MemberIdRequired {
            self.member_id.clone_from(&joined.member_id);
        }
        check_error_code(joined.error_code)?;
        self.member_id.clone_from(&joined.member_id);
        let is_leader = joined.leader == joined.member_id;
        let assignments = if is_leader { self.assign(&joined).await? } else { Vec::new() };
        let synced = coordinator
            .send(&SyncGroupRequest {
                group_id: self.options.group_id.clone(),
                generation_id: joined.generation_id,
                member_id: self.member_id.clone(),
                group_instance_id: self.options.instance_id.clone(),
                protocol_type: Some(PROTOCOL_TYPE.into()),
                protocol_name: Some(PROTOCOL.into()),
                assignments,
            })
            .await?;
        check_error_code(synced.error_code)?;
        let mut assignment = PartitionAssignment::new();
        if !synced.assignment.is_empty() {
            let (assigned, _) = ConsumerProtocolAssignment::from_versioned_bytes(&synced.assignment)?;
            for topic in assigned.assigned_partitions {
                assignment.insert(topic.topic, topic.partitions.into_iter().map(PartitionIndex).collect());
            }
        }
        Ok((joined.generation_id, assignment))
    }

    /// Computes the partition assignment of every member. Only the group leader calls this.
    async fn assign(
        &self,
        joined: &JoinGroupResponse,
    ) -> Result<Vec<SyncGroupRequestAssignment>, ClientError> {
        let mut subscribers = Vec::new();
        for member in &joined.members {
            let (subscription, _) = ConsumerProtocolSubscription::from_versioned_bytes(&member.metadata)?;
            subscribers.push(Subscriber {
                member_id: member.member_id.clone(),
                instance_id: member.group_instance_id.clone(),
                topics: subscription.topics,
            });
        }
        let mut partitions = SortedMap::new();
        for topic in subscribers.iter().flat_map(|subscriber| &subscriber.topics) {
            if !partitions.contains_key(topic) {
                let count = self.cluster.topic(topic).await?.partitions.len();
                partitions.insert(topic.clone(), i32::try_from(count).unwrap_or(i32::MAX));
            }
        }
        let assigned = assign_ranges(&subscribers, &partitions).into_iter();
        assigned
            .map(|(member_id, assignment)| {
                let topic_partition = |(topic, partitions): (String, Vec<PartitionIndex>)| {
                    let partitions = partitions.into_iter().map(|partition| partition.0).collect();
                    ConsumerProtocolTopicPartition { topic, partitions }
                };
                let assigned_partitions = assignment.into_iter().map(topic_partition).collect();
                let assignment = ConsumerProtocolAssignment { assigned_partitions, ..Default::default() };
                let assignment = assignment.to_versioned_bytes(CONSUMER_PROTOCOL_VERSION)?;
                Ok(SyncGroupRequestAssignment { member_id, assignment })
            })
            .collect()
    }

    fn start_generation(&mut self, coordinator: Connection, id: i32) {
        let request = HeartbeatRequest {
            group_id: self.options.group_id.clone(),
            generation_id: id,
            member_id: self.member_id.clone(),
            group_instance_id: self.options.instance_id.clone(),
        };
        let is_ended = Arc::new(AtomicBool::new(false));
        let (stop_sender, stop_receiver) = oneshot::channel();
        let (ended_flag, interval) = (is_ended.clone(), self.options.heartbeat_interval);
        tokio::spawn(async move {
            tokio::select! {
                biased;
                _ = stop_receiver => {}
                () = send_heartbeats(&coordinator, &request, interval, &ended_flag) => ended_flag.store(true, Relaxed),
            }
        });
        self.generation = Some(GroupGeneration { id, is_ended, _stop_heartbeats: stop_sender });
    }

    /// Fetches the group's committed offsets for `partitions`. Partitions without a committed offset are
    /// omitted.
    pub(super) async fn committed(
        &mut self,
        partitions: &[Lane],
    ) -> Result<Vec<(Lane, Position)>, ClientError> {
        let mut by_topic: SortedMap<&str, Vec<i32>> = SortedMap::new();
        for topic_partition in partitions {
            by_topic.entry(&topic_partition.topic).or_default().push(topic_partition.partition.0);
        }
        let (mut legacy_topics, mut group_topics) = (Vec::new(), Vec::new());
        for (name, partition_indexes) in by_topic {
            let topic_id = self.cluster.topic(name).await?.id;
            let name = name.to_string();
            legacy_topics.push(OffsetFetchRequestTopic {
                name: name.clone(),
                partition_indexes: partition_indexes.clone(),
            });
            group_topics.push(OffsetFetchRequestTopics { name, topic_id, partition_indexes });
        }
        let group_id = self.options.group_id.clone();
        let group = OffsetFetchRequestGroup {
            group_id: group_id.clone(),
            member_id: None,
            topics: Some(group_topics),
            ..Default::default()
        };
        let request = OffsetFetchRequest {
            group_id,
            topics: Some(legacy_topics),
            groups: vec![group],
            require_stable: true,
        };
        let response = self.coordinator().await?.send(&request).await?;
        // Before version 8 the response has one top-level error code; later versions have one per group.
        let codes = response.groups.iter().map(|group| group.error_code);
        codes.chain([response.error_code]).try_for_each(|code| self.handle_error_code(code))?;
        let mut positions = Vec::new();
        let mut add_position = |topic: &str, partition, code, offset, epoch| {
            check_error_code(code)?;
            if offset >= 0 {
                let topic_partition = Lane { topic: topic.into(), partition: PartitionIndex(partition) };
                positions.push((
                    topic_partition,
                    Position { offset: Offset(offset), leader_epoch: LeaderEpoch(epoch) },
                ));
            }
            Ok::<(), ClientError>(())
        };
        for topic in &response.topics {
            for p in &topic.partitions {
                add_position(
                    &topic.name,
                    p.partition_index,
                    p.error_code,
                    p.committed_offset,
                    p.committed_leader_epoch,
                )?;
            }
        }
        for group in &response.groups {
            for topic in &group.topics {
                // From version 10 on, responses identify topics by id instead of name.
                let name = match topic.name.is_empty() {
                    true => self.cluster.topic_name(topic.topic_id).unwrap_or_default(),
                    false => topic.name.clone(),
                };
                for p in &topic.partitions {
                    add_position(
                        &name,
                        p.partition_index,
                        p.error_code,
                        p.committed_offset,
                        p.committed_leader_epoch,
                    )?;
                }
            }
        }
        Ok(positions)
    }

    /// Commits `positions` in the group's current generation. Does nothing if `positions` is empty or the
    /// member has no generation.
    pub(super) async fn commit(&mut self, positions: &BTreeMap<Lane, Position>) -> Result<(), ClientError> {
        let Some(generation) = &self.generation else { return Ok(()) };
        if positions.is_empty() {
            return Ok(());
        }
        let generation_id = generation.id;
        let mut topics: Vec<OffsetCommitRequestTopic> = Vec::new();
        for (topic_partition, position) in positions {
            if topics.last().is_none_or(|topic| *topic.name != *topic_partition.topic) {
                let topic_id = self.cluster.topic(&topic_partition.topic).await?.id;
                let name = topic_partition.topic.to_string();
                topics.push(OffsetCommitRequestTopic { name, topic_id, partitions: Vec::new() });
            }
            let partitions = &mut topics.last_mut().expect("the topic entry exists").partitions;
            partitions.push(OffsetCommitRequestPartition {
                partition_index: topic_partition.partition.0,
                committed_offset: position.offset.0,
                committed_leader_epoch: position.leader_epoch.0,
                committed_metadata: None,
            });
        }
        let request = OffsetCommitRequest {
            group_id: self.options.group_id.clone(),
            generation_id_or_member_epoch: generation_id,
            member_id: self.member_id.clone(),
            group_instance_id: self.options.instance_id.clone(),
            topics,
            ..Default::default()
        };
        let response = self.coordinator().await?.send(&request).await?;
        let mut codes = response.topics.iter().flat_map(|topic| &topic.partitions).map(|p| p.error_code);
        codes.try_for_each(|code| self.handle_error_code(code))
    }

    /// Commits `positions` and leaves the group. Both steps are retried after retriable errors, such as a
    /// coordinator change, for at most `CLOSE_TIMEOUT` in total.
    pub(super) async fn close(mut self, positions: &BTreeMap<Lane, Position>) -> Result<(), ClientError> {
        let commit_and_leave = async {
            let committed = loop {
                match self.commit(positions).await {
                    Err(error) if error.is_retriable() => self.reset_coordinator().await,
                    result => break result,
                }
            };
            loop {
                match self.leave().await {
                    Err(error) if error.is_retriable() => self.reset_coordinator().await,
                    result => break committed.and(result),
                }
            }
        };
        timeout(CLOSE_TIMEOUT, commit_and_leave).await.unwrap_or(Err(ClientError::TimedOut))
    }

    async fn reset_coordinator(&mut self) {
        self.coordinator = None;
        sleep(self.cluster.options().retry_backoff).await;
    }

    /// Leaves the group. Sends no LeaveGroup request if the member has no member id yet, or if it is a static
    /// member, which is expected to return.
    async fn leave(&mut self) -> Result<(), ClientError> {
        self.generation = None;
        if self.member_id.is_empty() || self.options.instance_id.is_some() {
            return Ok(());
        }
        let request = LeaveGroupRequest {
            group_id: self.options.group_id.clone(),
            member_id: self.member_id.clone(),
            members: vec![MemberIdentity {
                member_id: self.member_id.clone(),
                group_instance_id: None,
                reason: Some("it closes".into()),
            }],
        };
        let response = self.coordinator().await?.send(&request).await?;
        check_error_code(response.error_code)?;
        match response.members.first().map(|member| member.error_code) {
            // The coordinator has already removed the member.
            Some(ErrorCode::UnknownMemberId) | None => Ok(()),
            Some(code) => check_error_code(code),
        }
    }

    /// Converts an error code into a result, and discards the coordinator connection or the generation if the
    /// code shows that it is no longer valid.
    fn handle_error_code(&mut self, code: ErrorCode) -> Result<(), ClientError> {
        match code {
            ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable => self.coordinator = None,
            ErrorCode::UnknownMemberId
            | ErrorCode::IllegalGeneration
            | ErrorCode::RebalanceInProgress
            | ErrorCode::FencedInstanceId => self.generation = None,
            _ => {}
        }
        check_error_code(code)
    }

    async fn coordinator(&mut self) -> Result<Connection, ClientError> {
        if let Some(coordinator) = self.coordinator.as_ref().filter(|connection| !connection.is_closed()) {
            return Ok(coordinator.clone());
        }
        let broker = self.cluster.coordinator(&self.options.group_id).await?;
        let mut options = self.cluster.options().client.clone();
        // The response to a join arrives only after the slowest member has joined.
        options.request_max = options.request_max.max(self.options.rebalance_max + Duration::from_secs(5));
        let coordinator = self.cluster.dedicated(broker, options).await?;
        self.coordinator = Some(coordinator.clone());
        Ok(coordinator)
    }
}

/// Sends heartbeats until one fails or is rejected with an error other than `REBALANCE_IN_PROGRESS`.
///
/// Heartbeats continue during a rebalance, which only sets `is_ended`. They keep the member in the group until
/// the consumer rejoins, which may take up to [`MembershipOptions::rebalance_max`].
async fn send_heartbeats(
    coordinator: &Connection,
    request: &HeartbeatRequest,
    interval: Duration,
    is_ended: &AtomicBool,
) {
    loop {
        sleep(interval).await;
        match coordinator.send(request).await.map(|response| response.error_code) {
            Ok(ErrorCode::None) => {}
            Ok(ErrorCode::RebalanceInProgress) => is_ended.store(true, Relaxed),
            Ok(code) => {
                tracing::debug!(group = request.group_id, %code, "the generation has ended");
                return;
            }
            Err(error) => {
                tracing::debug!(group = request.group_id, %error, "heartbeat failed");
                return;
            }
        }
    }
}

fn assigned_partitions(assignment: &PartitionAssignment) -> Vec<Lane> {
    let topic_partitions = |(topic, partitions): (&String, &Vec<PartitionIndex>)| {
        let topic: Arc<str> = topic.as_str().into();
        partitions.iter().map(move |&partition| Lane { topic: topic.clone(), partition }).collect::<Vec<_>>()
    };
    assignment.iter().flat_map(topic_partitions).collect()
}

pub(super) fn check_error_code(code: ErrorCode) -> Result<(), ClientError> {
    if code.is_error() { Err(ClientError::kafka(code)) } else { Ok(()) }
}
