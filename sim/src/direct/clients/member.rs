//! A simulated member of a classic consumer group. It joins, syncs, sends heartbeats, reads its assigned
//! partitions, commits offsets, and occasionally leaves.

use super::consumer::PartitionReader;
use super::context::{ClientContext, REQUEST_TIMEOUT};
use crate::direct::env::SimEnv;
use crate::direct::message::{SimRequest, SimResponse};
use crate::direct::network::EndpointId;
use crate::direct::node::step_context::node_of;
use crate::direct::oracles::groups::CommitId;
use crate::direct::queue::{MILLI, SimTime};
use bytes::Bytes;
use highwater_core::coordinator::group::{GroupReply, GroupRequest, JoinContext};
use highwater_core::coordinator::partition_for;
use highwater_core::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_protocol::messages as wire;
use highwater_protocol::{ErrorCode, Uuid};
use std::sync::Arc;

/// The internal topic that stores committed offsets.
pub(crate) use highwater_core::coordinator::internal_topics::OFFSETS_TOPIC;

const PROTOCOL: &str = "sim";
const TICK: SimTime = 50 * MILLI;
const HEARTBEAT_INTERVAL: SimTime = 300 * MILLI;
const SESSION_TIMEOUT_MS: i32 = 1500;
/// The timeout of a JoinGroup request. It exceeds [`REQUEST_TIMEOUT`] because a join waits for the other
/// members.
const JOIN_TIMEOUT: SimTime = 5_000 * MILLI;

/// Returns the client id of the group member at `endpoint`.
pub(crate) fn client_id(endpoint: EndpointId) -> String {
    format!("m{endpoint}")
}

/// The phase of a simulated member in the classic group protocol.
///
/// A member moves from `Unjoined` through `Joining`, `Syncing` and `FetchingOffsets` to `Stable`, and skips
/// `FetchingOffsets` if its assignment is empty. It returns to `Unjoined` when a join, sync or offset fetch
/// fails or times out, when the group rebalances, and when it leaves.
#[derive(Debug)]
enum MemberPhase {
    Unjoined,
    Joining {
        request: u64,
        sent_at: SimTime,
    },
    Syncing {
        request: u64,
        sent_at: SimTime,
    },
    /// The member is waiting for the OffsetFetch response with the group's committed offsets of its assigned
    /// partitions.
    FetchingOffsets {
        request: u64,
        sent_at: SimTime,
        retries: u32,
    },
    Stable,
}

/// An OffsetCommit request that was sent and has no response yet.
#[derive(Debug)]
struct InFlightCommit {
    request: u64,
    sent_at: SimTime,
    id: CommitId,
    offsets: Vec<(i32, i64)>,
    /// Whether some member of the group already knew a newer generation than the offset commit's when the
    /// commit was sent.
    is_stale: bool,
}

/// A simulated member of a classic consumer group that reads one topic.
#[derive(Debug)]
pub(crate) struct ClassicGroupMember {
    context: ClientContext,
    group: String,
    topic: String,
    topic_id: TopicId,
    partitions: i32,
    member_id: String,
    generation: i32,
    phase: MemberPhase,
    assigned: Vec<i32>,
    reader: PartitionReader,
    commit: Option<InFlightCommit>,
    heartbeat: Option<u64>,
    heartbeat_at: SimTime,
    commit_at: SimTime,
    uuid_counter: u64,
    is_leader: bool,
    can_leave: bool,
    /// The member's previous generation and its (partition, offset) positions at the end of it. The member may
    /// commit them late, as an application that is slow to stop would.
    stale_offsets: Option<(i32, Vec<(i32, i64)>)>,
}

impl ClassicGroupMember {
    pub(crate) fn new(context: ClientContext, group: String, topic: String) -> Self {
        Self {
            context,
            group,
            topic,
            topic_id: TopicId::ZERO,
            partitions: 0,
            member_id: String::new(),
            generation: -1,
            phase: MemberPhase::Unjoined,
            assigned: Vec::new(),
            reader: PartitionReader::default(),
            commit: None,
            heartbeat: None,
            heartbeat_at: 0,
            commit_at: 0,
            uuid_counter: 0,
            is_leader: false,
            can_leave: true,
            stale_offsets: None,
        }
    }

    pub(crate) const fn context(&mut self) -> &mut ClientContext {
        &mut self.context
    }

    /// Stops the member from leaving the group from now on.
    pub(crate) const fn wind_down(&mut self) {
        self.can_leave = false;
    }

    /// Whether the member has an assignment, possibly an empty one, and is consuming it.
    pub(crate) const fn is_stable(&self) -> bool {
        matches!(self.phase, MemberPhase::Stable)
    }

    /// Returns the member's group id, generation and assigned partitions.
    pub(crate) fn assignment(&self) -> (&str, i32, &[i32]) {
        (&self.group, self.generation, &self.assigned)
    }

    /// Reconnects to `node` after the connection broke. The requests that were in flight on it will time out.
    pub(crate) fn on_disconnect(&mut self, node: EndpointId) {
        self.context.reconnect(node);
    }

    pub(crate) fn on_timer(&mut self, env: &mut SimEnv) {
        self.check_timeouts(env);
        match self.phase {
            MemberPhase::Unjoined => self.join(env),
            MemberPhase::Stable => self.poll(env),
            _ => {}
        }
        let jitter = self.context.rng.below(TICK / 2);
        self.context.set_timer(env, TICK + jitter);
    }

    fn check_timeouts(&mut self, env: &mut SimEnv) {
        let is_timed_out = match self.phase {
            MemberPhase::Joining { sent_at, .. } => env.now >= sent_at + JOIN_TIMEOUT,
            MemberPhase::Syncing { sent_at, .. } | MemberPhase::FetchingOffsets { sent_at, .. } => {
                env.now >= sent_at + REQUEST_TIMEOUT
            }
            MemberPhase::Unjoined | MemberPhase::Stable => false,
        };
        if is_timed_out {
            self.rejoin(env);
        }
        if self.commit.as_ref().is_some_and(|commit| env.now >= commit.sent_at + REQUEST_TIMEOUT) {
            self.commit = None;
            self.context.refresh_metadata(env);
        }
        if self.heartbeat.is_some() && env.now >= self.heartbeat_at + REQUEST_TIMEOUT {
            self.heartbeat = None;
            self.context.refresh_metadata(env);
        }
    }

    /// Drops the member's assignment, so that it joins the group again at its next timer tick.
    fn rejoin(&mut self, env: &mut SimEnv) {
        self.phase = MemberPhase::Unjoined;
        let offsets = self.offsets();
        if !offsets.is_empty() {
            self.stale_offsets = Some((self.generation, offsets));
        }
        self.reader.clear();
        self.assigned.clear();
        self.context.refresh_metadata(env);
    }

    /// Records an action of this group member as a line of text in the run's trace.
    fn record_key_event(&self, env: &mut SimEnv, event: std::fmt::Arguments<'_>) {
        let actor = format_args!("client {}", self.context.endpoint);
        env.trace.record_key_event(env.now, actor, format_args!("{} {event}", self.group));
    }

    fn coordinator(&self) -> Option<(EndpointId, PartitionIndex)> {
        let topic = self.context.image()?.topic(OFFSETS_TOPIC)?;
        let index = partition_for(&self.group, topic.partition_count());
        let state = topic.partitions.get(&index)?;
        Some((node_of(state.leader?) as EndpointId, index))
    }

    fn send_to_coordinator(&mut self, env: &mut SimEnv, request: GroupRequest) -> Option<u64> {
        let (to, coordinator) = self.coordinator()?;
        Some(self.context.send_request(
            env,
            to,
            SimRequest::Group { coordinator, request: Box::new(request) },
        ))
    }

    fn join(&mut self, env: &mut SimEnv) {
        let Some(topic) = self.context.image().and_then(|image| image.topic(&self.topic)) else {
            return self.context.refresh_metadata(env);
        };
        self.topic_id = topic.id;
        self.partitions = topic.partition_count();
        self.uuid_counter += 1;
        let mut uuid = [0; 16];
        uuid[..8].copy_from_slice(&u64::from(self.context.endpoint).to_be_bytes());
        uuid[8..].copy_from_slice(&self.uuid_counter.to_be_bytes());
        let join_context = JoinContext {
            api_version: 9,
            client_id: client_id(self.context.endpoint),
            client_host: "/10.0.0.1".to_owned(),
            member_uuid: Uuid(uuid),
            environment: None,
        };
        let protocol =
            wire::JoinGroupRequestProtocol { name: PROTOCOL.into(), metadata: Bytes::from_static(b"m") };
        let request = wire::JoinGroupRequest {
            group_id: self.group.clone(),
            session_timeout_ms: SESSION_TIMEOUT_MS,
            rebalance_timeout_ms: 2000,
            member_id: self.member_id.clone(),
            protocol_type: "consumer".into(),
            protocols: vec![protocol],
            ..Default::default()
        };
        match self.send_to_coordinator(env, GroupRequest::JoinGroup(join_context, request)) {
            Some(request) => self.phase = MemberPhase::Joining { request, sent_at: env.now },
            None => self.context.refresh_metadata(env),
        }
    }

    /// Sends the SyncGroup request. The group leader assigns the partitions round-robin, in an encoding of one
    /// byte per partition that only these simulated members understand.
    fn sync(&mut self, env: &mut SimEnv, joined: &wire::JoinGroupResponse) {
        let members = &joined.members;
        let assignment_for = |member_index: usize| {
            let is_assigned = |partition: &u8| usize::from(*partition) % members.len() == member_index;
            (0..self.partitions as u8).filter(is_assigned).collect::<Vec<u8>>()
        };
        let assignments =
            members.iter().enumerate().map(|(member_index, member)| wire::SyncGroupRequestAssignment {
                member_id: member.member_id.clone(),
                assignment: assignment_for(member_index).into(),
            });
        let request = wire::SyncGroupRequest {
            group_id: self.group.clone(),
            generation_id: joined.generation_id,
            member_id: self.member_id.clone(),
            protocol_type: Some("consumer".into()),
            protocol_name: Some(PROTOCOL.into()),
            assignments: assignments.collect(),
            ..Default::default()
        };
        match self.send_to_coordinator(env, GroupRequest::SyncGroup(5, request)) {
            Some(request) => self.phase = MemberPhase::Syncing { request, sent_at: env.now },
            None => self.rejoin(env),
        }
    }

    /// Requests the group's committed offsets for the assigned partitions. Returns the request id, or `None` if
    /// the coordinator is unknown.
    fn request_committed_offsets(&mut self, env: &mut SimEnv) -> Option<u64> {
        let topics = wire::OffsetFetchRequestTopics {
            name: self.topic.clone(),
            topic_id: Uuid(self.topic_id.0),
            partition_indexes: self.assigned.clone(),
        };
        let request = wire::OffsetFetchRequestGroup {
            group_id: self.group.clone(),
            member_id: None,
            member_epoch: -1,
            topics: Some(vec![topics]),
        };
        let request = self.send_to_coordinator(env, GroupRequest::OffsetFetch(request))?;
        env.oracle_state.groups.record_fetch_sent(request, &self.group, &self.assigned);
        Some(request)
    }

    fn fetch_start_offsets(&mut self, env: &mut SimEnv, retries: u32) {
        match self.request_committed_offsets(env) {
            Some(request) => {
                self.phase = MemberPhase::FetchingOffsets { request, sent_at: env.now, retries };
            }
            None => self.rejoin(env),
        }
    }

    fn poll(&mut self, env: &mut SimEnv) {
        self.reader.poll(env, &mut self.context);
        // Commit before the heartbeat, so that a member that resumes from a pause first tries to commit in its
        // outdated generation.
        if env.now >= self.commit_at && self.commit.is_none() {
            self.commit_at = env.now + 100 * MILLI + self.context.rng.below(400 * MILLI);
            self.commit(env);
        }
        if env.now >= self.heartbeat_at + HEARTBEAT_INTERVAL && self.heartbeat.is_none() {
            let request = wire::HeartbeatRequest {
                group_id: self.group.clone(),
                generation_id: self.generation,
                member_id: self.member_id.clone(),
                ..Default::default()
            };
            self.heartbeat_at = env.now;
            self.heartbeat = self.send_to_coordinator(env, GroupRequest::Heartbeat(Arc::default(), request));
        }
        // Occasionally query the group's committed offsets, as an application does with `committed()`.
        if !self.assigned.is_empty() && self.context.rng.happens(100) {
            self.request_committed_offsets(env);
        }
        if self.can_leave && self.context.rng.happens(5) {
            self.leave(env);
        }
        if !self.can_leave && self.is_leader {
            self.watch_partitions(env);
        }
    }

    /// Rejoins the group if the topic's partition count has changed. The group leader does this after the
    /// faults end, when nothing else triggers a rebalance.
    fn watch_partitions(&mut self, env: &mut SimEnv) {
        self.context.refresh_metadata(env);
        let topic = self.context.image().and_then(|image| image.topic(&self.topic));
        if topic.is_some_and(|topic| topic.partition_count() != self.partitions) {
            self.rejoin(env);
        }
    }

    fn leave(&mut self, env: &mut SimEnv) {
        let member = wire::MemberIdentity { member_id: self.member_id.clone(), ..Default::default() };
        let request = wire::LeaveGroupRequest {
            group_id: self.group.clone(),
            members: vec![member],
            ..Default::default()
        };
        self.send_to_coordinator(env, GroupRequest::LeaveGroup(5, request));
        self.member_id.clear();
        self.rejoin(env);
    }

    /// Returns the leader epoch of the record before `offset` in partition `index`, to be stored with an offset
    /// commit (KIP-320). Returns `None` if the member's position is not `offset`, or the epoch is unknown.
    fn epoch_before(&self, index: i32, offset: i64) -> Option<LeaderEpoch> {
        let partition = TopicPartition { topic_id: self.topic_id, partition: PartitionIndex(index) };
        let position =
            self.reader.positions.get(&partition).filter(|position| position.offset.0 == offset)?;
        position.last_epoch.max(position.min_leader_epoch)
    }

    /// Returns the member's current position in each assigned partition, as (partition index, offset).
    fn offsets(&self) -> Vec<(i32, i64)> {
        let positions = self.reader.positions.iter();
        positions.map(|(partition, position)| (partition.partition.0, position.offset.0)).collect()
    }

    fn commit(&mut self, env: &mut SimEnv) {
        let offsets = self.offsets();
        if !offsets.is_empty() {
            let id = env.oracle_state.groups.next_commit(self.generation);
            env.oracle_state.groups.record_commit_sent(&self.group, id, &offsets);
            self.send_commit(env, id, offsets);
        }
    }

    /// Sometimes commits the offsets of the member's previous generation, to test that the coordinator rejects
    /// a commit from an old generation (known bug OF-01).
    fn commit_stale_offsets(&mut self, env: &mut SimEnv) {
        if let Some((generation, offsets)) = self.stale_offsets.take()
            && generation < self.generation
            && self.commit.is_none()
            && self.context.rng.happens(400)
        {
            let id = env.oracle_state.groups.next_commit(generation);
            self.send_commit(env, id, offsets);
        }
    }

    fn send_commit(&mut self, env: &mut SimEnv, id: CommitId, offsets: Vec<(i32, i64)>) {
        let generation = id.generation;
        let partitions = offsets.iter().map(|(index, offset)| wire::OffsetCommitRequestPartition {
            partition_index: *index,
            committed_offset: *offset,
            committed_leader_epoch: self.epoch_before(*index, *offset).map_or(-1, |epoch| epoch.0),
            ..Default::default()
        });
        let topic = wire::OffsetCommitRequestTopic {
            name: self.topic.clone(),
            topic_id: Uuid(self.topic_id.0),
            partitions: partitions.collect(),
        };
        let request = wire::OffsetCommitRequest {
            group_id: self.group.clone(),
            generation_id_or_member_epoch: generation,
            member_id: self.member_id.clone(),
            topics: vec![topic],
            ..Default::default()
        };
        let Some(request) = self.send_to_coordinator(env, GroupRequest::OffsetCommit(9, request)) else {
            return self.context.refresh_metadata(env);
        };
        self.record_key_event(
            env,
            format_args!("commits {offsets:?} in generation {generation}, request {request}"),
        );
        let is_stale = env.oracle_state.groups.newest_generation(&self.group) > generation;
        let sent_at = env.now;
        self.commit = Some(InFlightCommit { request, sent_at, id, offsets, is_stale });
    }

    pub(crate) fn on_response(&mut self, env: &mut SimEnv, id: u64, response: SimResponse) {
        match response {
            SimResponse::Metadata(image) => self.context.update_metadata(image),
            SimResponse::Fetch(result) => self.reader.on_response(env, &mut self.context, id, result),
            SimResponse::Group(reply) => self.on_group_reply(env, id, *reply),
            _ => {}
        }
    }

    fn on_group_reply(&mut self, env: &mut SimEnv, id: u64, reply: GroupReply) {
        match reply {
            GroupReply::JoinGroup(joined) => {
                if matches!(self.phase, MemberPhase::Joining { request, .. } if request == id) {
                    self.on_join_response(env, joined);
                }
            }
            GroupReply::SyncGroup(synced) => {
                if matches!(self.phase, MemberPhase::Syncing { request, .. } if request == id) {
                    self.on_sync_response(env, &synced);
                }
            }
            GroupReply::OffsetFetch(fetched) => {
                if fetched.error_code == ErrorCode::None {
                    self.check_committed_offsets(env, id, &fetched);
                }
                if let MemberPhase::FetchingOffsets { request, retries, .. } = self.phase
                    && request == id
                {
                    self.on_start_offsets(env, &fetched, retries);
                }
            }
            GroupReply::Heartbeat(response) => {
                let is_awaited = self.heartbeat.take_if(|request_id| *request_id == id).is_some();
                self.handle_membership_error(
                    env,
                    if is_awaited { response.error_code } else { ErrorCode::None },
                );
            }
            GroupReply::OffsetCommit(response) => {
                let Some(commit) = self.commit.take_if(|commit| commit.request == id) else { return };
                let first = response.topics.first().and_then(|topic| topic.partitions.first());
                let code = first.map_or(ErrorCode::None, |partition| partition.error_code);
                let is_current = commit.id.generation == self.generation;
                self.record_key_event(env, format_args!("receives {code:?} for the commit of request {id}"));
                if code == ErrorCode::None {
                    env.totals.commits += 1;
                    let InFlightCommit { id, offsets, is_stale, .. } = commit;
                    let result =
                        env.oracle_state.groups.record_commit_acked(&self.group, id, &offsets, is_stale);
                    env.oracle_state.check_result(result);
                }
                self.handle_membership_error(env, if is_current { code } else { ErrorCode::None });
            }
            _ => {}
        }
    }

    fn on_join_response(&mut self, env: &mut SimEnv, joined: wire::JoinGroupResponse) {
        match joined.error_code {
            ErrorCode::None => {
                self.member_id.clone_from(&joined.member_id);
                self.generation = joined.generation_id;
                self.is_leader = joined.leader == joined.member_id;
                self.sync(env, &joined);
            }
            ErrorCode::MemberIdRequired => {
                self.member_id = joined.member_id;
                self.phase = MemberPhase::Unjoined;
            }
            ErrorCode::UnknownMemberId => {
                self.member_id.clear();
                self.phase = MemberPhase::Unjoined;
            }
            _ => self.rejoin(env),
        }
    }

    fn on_sync_response(&mut self, env: &mut SimEnv, synced: &wire::SyncGroupResponse) {
        if synced.error_code != ErrorCode::None {
            return self.rejoin(env);
        }
        self.assigned = synced.assignment.iter().map(|partition| i32::from(*partition)).collect();
        env.totals.generations += 1;
        self.record_key_event(env, format_args!("generation {}: owns {:?}", self.generation, self.assigned));
        let result = env.oracle_state.groups.record_assignment(
            &self.group,
            self.generation,
            &self.member_id,
            &self.assigned,
        );
        env.oracle_state.check("O22", result);
        self.commit_stale_offsets(env);
        if self.assigned.is_empty() {
            self.phase = MemberPhase::Stable;
        } else {
            self.fetch_start_offsets(env, 0);
        }
    }

    fn check_committed_offsets(&self, env: &mut SimEnv, id: u64, fetched: &wire::OffsetFetchResponseGroup) {
        let partitions = fetched.topics.iter().flat_map(|topic| &topic.partitions);
        let read: Vec<_> = partitions.map(|p| (p.partition_index, p.committed_offset)).collect();
        self.record_key_event(env, format_args!("receives committed offsets {read:?}"));
        let result = env.oracle_state.groups.check_fetched_offsets(id, &self.group, &read);
        env.oracle_state.check("O20", result);
    }

    fn on_start_offsets(&mut self, env: &mut SimEnv, fetched: &wire::OffsetFetchResponseGroup, retries: u32) {
        if fetched.error_code != ErrorCode::None {
            if retries > 20 {
                return self.rejoin(env);
            }
            // The coordinator is loading or has moved. Retry at once, because that exposes coordinators that
            // respond with half-loaded state.
            self.context.refresh_metadata(env);
            return self.fetch_start_offsets(env, retries + 1);
        }
        for committed in fetched.topics.iter().flat_map(|topic| &topic.partitions) {
            let index = PartitionIndex(committed.partition_index);
            let partition = TopicPartition { topic_id: self.topic_id, partition: index };
            let epoch = Some(LeaderEpoch(committed.committed_leader_epoch)).filter(|epoch| epoch.0 >= 0);
            self.reader.resume(partition, Offset(committed.committed_offset.max(0)), epoch);
        }
        self.phase = MemberPhase::Stable;
        self.heartbeat_at = env.now;
    }

    /// Reacts to the error code of a heartbeat or commit response, by rejoining the group or refreshing the
    /// metadata. Does nothing unless the member is in the `Stable` phase.
    fn handle_membership_error(&mut self, env: &mut SimEnv, code: ErrorCode) {
        if !matches!(self.phase, MemberPhase::Stable) {
            return;
        }
        match code {
            ErrorCode::None => {}
            ErrorCode::UnknownMemberId | ErrorCode::FencedInstanceId => {
                self.member_id.clear();
                self.rejoin(env);
            }
            ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration => self.rejoin(env),
            _ => self.context.refresh_metadata(env),
        }
    }
}
