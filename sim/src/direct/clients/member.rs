//! A simulated member of a classic consumer group. It joins, syncs, sends heartbeats, reads its assigned
//! partitions, commits offsets, and occasionally leaves.

use super::consumer::Reader;
use super::contact::{Contact, REQUEST_TIMEOUT};
use crate::direct::env::Env;
use crate::direct::message::{Request, Response};
use crate::direct::network::Place;
use crate::direct::node::here::node_of;
use crate::direct::oracles::groups::CommitId;
use crate::direct::queue::{MILLI, Time};
use bytes::Bytes;
use highwater_core::coordinator::group::{GroupReply, GroupRequest, JoinContext};
use highwater_core::coordinator::partition_for;
use highwater_core::error_code::ErrorCode;
use highwater_core::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_protocol::Uuid;
use highwater_protocol::messages as wire;
use std::sync::Arc;

/// The internal topic that stores committed offsets.
pub(crate) use highwater_core::coordinator::internal_topics::OFFSETS_TOPIC;

const PROTOCOL: &str = "sim";
const TICK: Time = 50 * MILLI;
const HEARTBEAT: Time = 300 * MILLI;
const SESSION_MS: i32 = 1500;
/// The timeout of a JoinGroup request. It exceeds [`REQUEST_TIMEOUT`] because a join waits for the other
/// members.
const JOIN_TIMEOUT: Time = 5_000 * MILLI;

/// Returns the client id of the group member at `endpoint`.
pub(crate) fn client_id(place: Place) -> String {
    format!("m{place}")
}

/// The phase of a simulated member in the classic group protocol.
///
/// A member moves from `Unjoined` through `Joining`, `Syncing` and `FetchingOffsets` to `Stable`, and skips
/// `FetchingOffsets` if its assignment is empty. It returns to `Unjoined` when a join, sync or offset fetch
/// fails or times out, when the group rebalances, and when it leaves.
#[derive(Debug)]
enum Phase {
    Outside,
    Joining {
        request: u64,
        since: Time,
    },
    Syncing {
        request: u64,
        since: Time,
    },
    /// The member is waiting for the group's committed offsets of its assigned partitions.
    Resuming {
        request: u64,
        since: Time,
        retries: u32,
    },
    Working,
}

/// An OffsetCommit request that was sent and has no response yet.
#[derive(Debug)]
struct Commit {
    request: u64,
    since: Time,
    id: CommitId,
    offsets: Vec<(i32, i64)>,
    /// Whether some member already knew a newer generation when the commit was sent.
    is_stale: bool,
}

/// A simulated member of a classic consumer group that reads one topic.
#[derive(Debug)]
pub(crate) struct Member {
    contact: Contact,
    group: String,
    topic: String,
    topic_id: TopicId,
    partitions: i32,
    member_id: String,
    generation: i32,
    phase: Phase,
    assigned: Vec<i32>,
    reader: Reader,
    commit: Option<Commit>,
    heartbeat: Option<u64>,
    heartbeat_at: Time,
    commit_at: Time,
    uuids: u64,
    leads: bool,
    may_leave: bool,
    /// The member's previous generation and its (partition, offset) positions at the end of it. The member may
    /// commit them late, as an application that is slow to stop would.
    leftover: Option<(i32, Vec<(i32, i64)>)>,
}

impl Member {
    pub(crate) fn new(contact: Contact, group: String, topic: String) -> Self {
        Self {
            contact,
            group,
            topic,
            topic_id: TopicId::ZERO,
            partitions: 0,
            member_id: String::new(),
            generation: -1,
            phase: Phase::Outside,
            assigned: Vec::new(),
            reader: Reader::default(),
            commit: None,
            heartbeat: None,
            heartbeat_at: 0,
            commit_at: 0,
            uuids: 0,
            leads: false,
            may_leave: true,
            leftover: None,
        }
    }

    pub(crate) const fn contact(&mut self) -> &mut Contact {
        &mut self.contact
    }

    /// Stops the member from leaving the group from now on.
    pub(crate) const fn settle_down(&mut self) {
        self.may_leave = false;
    }

    /// Whether the member has an assignment, possibly an empty one, and is consuming it.
    pub(crate) const fn is_working(&self) -> bool {
        matches!(self.phase, Phase::Working)
    }

    /// Returns the member's group id, generation and assigned partitions.
    pub(crate) fn assignment(&self) -> (&str, i32, &[i32]) {
        (&self.group, self.generation, &self.assigned)
    }

    /// Handles a broken connection to `node`. The requests in flight on it will time out.
    pub(crate) fn reset(&mut self, node: Place) {
        self.contact.reconnect(node);
    }

    pub(crate) fn awake(&mut self, env: &mut Env) {
        self.expire(env);
        match self.phase {
            Phase::Outside => self.join(env),
            Phase::Working => self.work(env),
            _ => {}
        }
        let jitter = self.contact.rng.below(TICK / 2);
        self.contact.alarm(env, TICK + jitter);
    }

    fn expire(&mut self, env: &mut Env) {
        let late = match self.phase {
            Phase::Joining { since, .. } => env.now >= since + JOIN_TIMEOUT,
            Phase::Syncing { since, .. } | Phase::Resuming { since, .. } => {
                env.now >= since + REQUEST_TIMEOUT
            }
            Phase::Outside | Phase::Working => false,
        };
        if late {
            self.step_out(env);
        }
        if self.commit.as_ref().is_some_and(|commit| env.now >= commit.since + REQUEST_TIMEOUT) {
            self.commit = None;
            self.contact.refresh(env);
        }
        if self.heartbeat.is_some() && env.now >= self.heartbeat_at + REQUEST_TIMEOUT {
            self.heartbeat = None;
            self.contact.refresh(env);
        }
    }

    /// Drops the member's assignment, so that it joins the group again at its next timer tick.
    fn step_out(&mut self, env: &mut Env) {
        self.phase = Phase::Outside;
        let offsets = self.offsets();
        if !offsets.is_empty() {
            self.leftover = Some((self.generation, offsets));
        }
        self.reader.clear();
        self.assigned.clear();
        self.contact.refresh(env);
    }

    /// Records an action of this member as a key event in the trace.
    fn tell(&self, env: &mut Env, what: std::fmt::Arguments<'_>) {
        let who = format_args!("client {}", self.contact.place);
        env.trace.tell(env.now, who, format_args!("{} {what}", self.group));
    }

    fn coordinator(&self) -> Option<(Place, PartitionIndex)> {
        let topic = self.contact.image()?.topic(OFFSETS_TOPIC)?;
        let index = partition_for(&self.group, topic.partition_count());
        let state = topic.partitions.get(&index)?;
        Some((node_of(state.leader?) as Place, index))
    }

    fn ask(&mut self, env: &mut Env, request: GroupRequest) -> Option<u64> {
        let (to, coordinator) = self.coordinator()?;
        Some(self.contact.ask(env, to, Request::Group { coordinator, request: Box::new(request) }))
    }

    fn join(&mut self, env: &mut Env) {
        let Some(topic) = self.contact.image().and_then(|image| image.topic(&self.topic)) else {
            return self.contact.refresh(env);
        };
        self.topic_id = topic.id;
        self.partitions = topic.partition_count();
        self.uuids += 1;
        let mut uuid = [0; 16];
        uuid[..8].copy_from_slice(&u64::from(self.contact.place).to_be_bytes());
        uuid[8..].copy_from_slice(&self.uuids.to_be_bytes());
        let context = JoinContext {
            api_version: 9,
            client_id: client_id(self.contact.place),
            client_host: "/10.0.0.1".to_owned(),
            member_uuid: Uuid(uuid),
            environment: None,
        };
        let protocol =
            wire::JoinGroupRequestProtocol { name: PROTOCOL.into(), metadata: Bytes::from_static(b"m") };
        let request = wire::JoinGroupRequest {
            group_id: self.group.clone(),
            session_timeout_ms: SESSION_MS,
            rebalance_timeout_ms: 2000,
            member_id: self.member_id.clone(),
            protocol_type: "consumer".into(),
            protocols: vec![protocol],
            ..Default::default()
        };
        match self.ask(env, GroupRequest::JoinGroup(context, request)) {
            Some(request) => self.phase = Phase::Joining { request, since: env.now },
            None => self.contact.refresh(env),
        }
    }

    /// Sends the SyncGroup request. The group leader assigns the partitions round-robin, in an encoding of one
    /// byte per partition that only these simulated members understand.
    fn sync(&mut self, env: &mut Env, joined: &wire::JoinGroupResponse) {
        let members = &joined.members;
        let share = |place: usize| {
            let of_member = |partition: &u8| usize::from(*partition) % members.len() == place;
            (0..self.partitions as u8).filter(of_member).collect::<Vec<u8>>()
        };
        let assignments =
            members.iter().enumerate().map(|(place, member)| wire::SyncGroupRequestAssignment {
                member_id: member.member_id.clone(),
                assignment: share(place).into(),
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
        match self.ask(env, GroupRequest::SyncGroup(5, request)) {
            Some(request) => self.phase = Phase::Syncing { request, since: env.now },
            None => self.step_out(env),
        }
    }

    /// Requests the group's committed offsets for the assigned partitions. Returns the request id, or `None` if
    /// the coordinator is unknown.
    fn ask_committed(&mut self, env: &mut Env) -> Option<u64> {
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
        let request = self.ask(env, GroupRequest::OffsetFetch(request))?;
        env.truth.groups.asked(request, &self.group, &self.assigned);
        Some(request)
    }

    fn resume(&mut self, env: &mut Env, retries: u32) {
        match self.ask_committed(env) {
            Some(request) => {
                self.phase = Phase::Resuming { request, since: env.now, retries };
            }
            None => self.step_out(env),
        }
    }

    fn work(&mut self, env: &mut Env) {
        self.reader.poll(env, &mut self.contact);
        // Commit before the heartbeat, so that a member that resumes from a pause first tries to commit in its
        // outdated generation.
        if env.now >= self.commit_at && self.commit.is_none() {
            self.commit_at = env.now + 100 * MILLI + self.contact.rng.below(400 * MILLI);
            self.commit(env);
        }
        if env.now >= self.heartbeat_at + HEARTBEAT && self.heartbeat.is_none() {
            let request = wire::HeartbeatRequest {
                group_id: self.group.clone(),
                generation_id: self.generation,
                member_id: self.member_id.clone(),
                ..Default::default()
            };
            self.heartbeat_at = env.now;
            self.heartbeat = self.ask(env, GroupRequest::Heartbeat(Arc::default(), request));
        }
        // Occasionally query the group's committed offsets, as an application does with `committed()`.
        if !self.assigned.is_empty() && self.contact.rng.happens(100) {
            self.ask_committed(env);
        }
        if self.may_leave && self.contact.rng.happens(5) {
            self.leave(env);
        }
        if !self.may_leave && self.leads {
            self.watch_partitions(env);
        }
    }

    /// Rejoins the group if the topic's partition count has changed. The group leader does this after the
    /// faults end, when nothing else triggers a rebalance.
    fn watch_partitions(&mut self, env: &mut Env) {
        self.contact.refresh(env);
        let topic = self.contact.image().and_then(|image| image.topic(&self.topic));
        if topic.is_some_and(|topic| topic.partition_count() != self.partitions) {
            self.step_out(env);
        }
    }

    fn leave(&mut self, env: &mut Env) {
        let member = wire::MemberIdentity { member_id: self.member_id.clone(), ..Default::default() };
        let request = wire::LeaveGroupRequest {
            group_id: self.group.clone(),
            members: vec![member],
            ..Default::default()
        };
        self.ask(env, GroupRequest::LeaveGroup(5, request));
        self.member_id.clear();
        self.step_out(env);
    }

    /// Returns the leader epoch of the record before `offset` in partition `index` (KIP-320). Returns `None`
    /// unless the member's position is `offset`.
    fn epoch_before(&self, index: i32, offset: i64) -> Option<LeaderEpoch> {
        let partition = TopicPartition { topic_id: self.topic_id, partition: PartitionIndex(index) };
        let position =
            self.reader.positions.get(&partition).filter(|position| position.offset.0 == offset)?;
        position.last_epoch.max(position.least_epoch)
    }

    /// Returns the member's current position in each assigned partition, as (partition index, offset).
    fn offsets(&self) -> Vec<(i32, i64)> {
        let positions = self.reader.positions.iter();
        positions.map(|(partition, position)| (partition.partition.0, position.offset.0)).collect()
    }

    fn commit(&mut self, env: &mut Env) {
        let offsets = self.offsets();
        if !offsets.is_empty() {
            let id = env.truth.groups.next_commit(self.generation);
            env.truth.groups.sent(&self.group, id, &offsets);
            self.commit_of(env, id, offsets);
        }
    }

    /// Sometimes commits the offsets of the member's previous generation, which the coordinator must reject
    /// (OF-01).
    fn commit_leftover(&mut self, env: &mut Env) {
        if let Some((generation, offsets)) = self.leftover.take()
            && generation < self.generation
            && self.commit.is_none()
            && self.contact.rng.happens(400)
        {
            let id = env.truth.groups.next_commit(generation);
            self.commit_of(env, id, offsets);
        }
    }

    fn commit_of(&mut self, env: &mut Env, id: CommitId, offsets: Vec<(i32, i64)>) {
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
        let Some(request) = self.ask(env, GroupRequest::OffsetCommit(9, request)) else {
            return self.contact.refresh(env);
        };
        self.tell(env, format_args!("commits {offsets:?} in generation {generation}, request {request}"));
        let is_stale = env.truth.groups.newest_generation(&self.group) > generation;
        let since = env.now;
        self.commit = Some(Commit { request, since, id, offsets, is_stale });
    }

    pub(crate) fn answered(&mut self, env: &mut Env, id: u64, response: Response) {
        match response {
            Response::Metadata(image) => self.contact.learn(image),
            Response::Fetch(result) => self.reader.answered(env, &mut self.contact, id, result),
            Response::Group(reply) => self.group_answered(env, id, *reply),
            _ => {}
        }
    }

    fn group_answered(&mut self, env: &mut Env, id: u64, reply: GroupReply) {
        match reply {
            GroupReply::JoinGroup(joined) => {
                if matches!(self.phase, Phase::Joining { request, .. } if request == id) {
                    self.joined(env, joined);
                }
            }
            GroupReply::SyncGroup(synced) => {
                if matches!(self.phase, Phase::Syncing { request, .. } if request == id) {
                    self.synced(env, &synced);
                }
            }
            GroupReply::OffsetFetch(fetched) => {
                if fetched.error_code == ErrorCode::None {
                    self.judge_committed(env, id, &fetched);
                }
                if let Phase::Resuming { request, retries, .. } = self.phase
                    && request == id
                {
                    self.resumed(env, &fetched, retries);
                }
            }
            GroupReply::Heartbeat(answer) => {
                let is_awaited = self.heartbeat.take_if(|asked| *asked == id).is_some();
                self.heard(env, if is_awaited { answer.error_code } else { ErrorCode::None });
            }
            GroupReply::OffsetCommit(answer) => {
                let Some(commit) = self.commit.take_if(|commit| commit.request == id) else { return };
                let first = answer.topics.first().and_then(|topic| topic.partitions.first());
                let code = first.map_or(ErrorCode::None, |partition| partition.error_code);
                let is_current = commit.id.generation == self.generation;
                self.tell(env, format_args!("receives {code:?} for the commit of request {id}"));
                if code == ErrorCode::None {
                    env.totals.commits += 1;
                    let Commit { id, offsets, is_stale, .. } = commit;
                    let verdict = env.truth.groups.acked(&self.group, id, &offsets, is_stale);
                    env.truth.judge_pair(verdict);
                }
                self.heard(env, if is_current { code } else { ErrorCode::None });
            }
            _ => {}
        }
    }

    fn joined(&mut self, env: &mut Env, joined: wire::JoinGroupResponse) {
        match joined.error_code {
            ErrorCode::None => {
                self.member_id.clone_from(&joined.member_id);
                self.generation = joined.generation_id;
                self.leads = joined.leader == joined.member_id;
                self.sync(env, &joined);
            }
            ErrorCode::MemberIdRequired => {
                self.member_id = joined.member_id;
                self.phase = Phase::Outside;
            }
            ErrorCode::UnknownMemberId => {
                self.member_id.clear();
                self.phase = Phase::Outside;
            }
            _ => self.step_out(env),
        }
    }

    fn synced(&mut self, env: &mut Env, synced: &wire::SyncGroupResponse) {
        if synced.error_code != ErrorCode::None {
            return self.step_out(env);
        }
        self.assigned = synced.assignment.iter().map(|partition| i32::from(*partition)).collect();
        env.totals.generations += 1;
        self.tell(env, format_args!("generation {}: owns {:?}", self.generation, self.assigned));
        let verdict = env.truth.groups.owns(&self.group, self.generation, &self.member_id, &self.assigned);
        env.truth.judge("O22", verdict);
        self.commit_leftover(env);
        if self.assigned.is_empty() {
            self.phase = Phase::Working;
        } else {
            self.resume(env, 0);
        }
    }

    fn judge_committed(&self, env: &mut Env, id: u64, fetched: &wire::OffsetFetchResponseGroup) {
        let partitions = fetched.topics.iter().flat_map(|topic| &topic.partitions);
        let read: Vec<_> = partitions.map(|p| (p.partition_index, p.committed_offset)).collect();
        self.tell(env, format_args!("receives committed offsets {read:?}"));
        let verdict = env.truth.groups.read(id, &self.group, &read);
        env.truth.judge("O20", verdict);
    }

    fn resumed(&mut self, env: &mut Env, fetched: &wire::OffsetFetchResponseGroup, retries: u32) {
        if fetched.error_code != ErrorCode::None {
            if retries > 20 {
                return self.step_out(env);
            }
            // The coordinator is loading or has moved. Retry at once, because that exposes coordinators that
            // respond with half-loaded state.
            self.contact.refresh(env);
            return self.resume(env, retries + 1);
        }
        for found in fetched.topics.iter().flat_map(|topic| &topic.partitions) {
            let index = PartitionIndex(found.partition_index);
            let partition = TopicPartition { topic_id: self.topic_id, partition: index };
            let epoch = Some(LeaderEpoch(found.committed_leader_epoch)).filter(|epoch| epoch.0 >= 0);
            self.reader.resume(partition, Offset(found.committed_offset.max(0)), epoch);
        }
        self.phase = Phase::Working;
        self.heartbeat_at = env.now;
    }

    /// Reacts to the error code of a heartbeat or commit response, by rejoining the group or refreshing the
    /// metadata.
    fn heard(&mut self, env: &mut Env, code: ErrorCode) {
        if !matches!(self.phase, Phase::Working) {
            return;
        }
        match code {
            ErrorCode::None => {}
            ErrorCode::UnknownMemberId | ErrorCode::FencedInstanceId => {
                self.member_id.clear();
                self.step_out(env);
            }
            ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration => self.step_out(env),
            _ => self.contact.refresh(env),
        }
    }
}
