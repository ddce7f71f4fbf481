//! Consumer group clients: members that rebalance and commit, and a client that treats a committed offset as a
//! register.

use crate::shared::check::coordinator;
use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use highwater_protocol::messages::{
    ConsumerProtocolSubscription, HeartbeatRequest, JoinGroupRequest, JoinGroupRequestProtocol,
    JoinGroupResponse, LeaveGroupRequest, MemberIdentity, OffsetCommitRequest, OffsetCommitRequestPartition,
    OffsetCommitRequestTopic, OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic,
    OffsetFetchRequestTopics, SyncGroupRequest, SyncGroupRequestAssignment,
};
use highwater_protocol::{ApiKey, ErrorCode, Message};

const PROTOCOL: &str = "sim";

/// A simulated member of a consumer group that uses the classic protocol (JoinGroup and SyncGroup).
#[derive(Debug)]
pub struct ClassicGroupMember {
    pub(super) client: SimClient,
    pub(super) group: String,
    pub(super) topic: TopicInfo,
    pub(super) member_id: String,
    /// The `group.instance.id` of a static member (KIP-345), or `None` for a dynamic member.
    instance_id: Option<String>,
    pub(super) session_timeout_ms: i32,
    last_committed_offset: i64,
}

impl ClassicGroupMember {
    /// Creates a member that has not joined its group yet. Some members are static, chosen at random.
    pub fn new(mut client: SimClient, group: String, topic: TopicInfo) -> Self {
        let instance_id = client.rng.happens(300).then(|| client.name.clone());
        if instance_id.is_some() {
            client.set_version_range(ApiKey::JoinGroup, 5, i16::MAX);
        }
        Self {
            client,
            group,
            topic,
            instance_id,
            member_id: String::new(),
            session_timeout_ms: 1000,
            last_committed_offset: 0,
        }
    }

    /// Joins the group, heartbeats and commits for a while, and rejoins, until the run stops.
    pub async fn run(mut self) {
        while !self.client.world.is_stopping() {
            let losses = self.client.world.history().losses;
            if let Some(joined) = self.join().await
                && let Some(assigned) = self.sync(&joined).await
            {
                self.record_assignment(losses, joined.generation_id, &assigned);
                self.run_generation(joined.generation_id, &assigned).await;
            }
            self.client.back_off().await;
        }
    }

    pub(super) async fn join(&mut self) -> Option<JoinGroupResponse> {
        if self.instance_id.is_some() && self.client.rng.happens(100) {
            // Simulate a restart of the static member, which then replaces its previous incarnation.
            self.member_id.clear();
        }
        let subscription =
            ConsumerProtocolSubscription { topics: vec![self.topic.name.clone()], ..Default::default() };
        let metadata = subscription.to_versioned_bytes(0).expect("a topic's name is short");
        // No other member offers the second protocol.
        let protocols = [PROTOCOL, &self.client.name]
            .map(|name| JoinGroupRequestProtocol { name: name.into(), metadata: metadata.clone() });
        let request = JoinGroupRequest {
            group_id: self.group.clone(),
            session_timeout_ms: self.session_timeout_ms,
            rebalance_timeout_ms: 2 * self.session_timeout_ms,
            member_id: self.member_id.clone(),
            protocol_type: "consumer".into(),
            protocols: protocols.into(),
            group_instance_id: self.instance_id.clone(),
            reason: Some("its turn is over".into()),
        };
        let response = self.client.send(RequestTarget::Coordinator(&self.group), &request).await?;
        match response.error_code {
            ErrorCode::None => {
                self.member_id = response.member_id.clone();
                Some(response)
            }
            ErrorCode::MemberIdRequired => {
                self.member_id = response.member_id;
                None
            }
            code => {
                if matches!(code, ErrorCode::UnknownMemberId | ErrorCode::FencedInstanceId) {
                    self.member_id.clear();
                }
                self.client.record(format_args!("join {}: {code}", self.group));
                self.client.invalidate_routes_on_error(code);
                None
            }
        }
    }

    /// Sends SyncGroup and returns the partitions assigned to this member, or `None` after an error. If this
    /// member is the group leader, it assigns the partitions round-robin, in a byte format that only the
    /// simulator reads.
    pub(super) async fn sync(&mut self, joined: &JoinGroupResponse) -> Option<Vec<i32>> {
        let members = &joined.members;
        let assignment_for = |member_index: usize| {
            let is_assigned = |partition: &u8| usize::from(*partition) % members.len() == member_index;
            (0..self.topic.partitions as u8).filter(is_assigned).collect::<Vec<u8>>()
        };
        let assignments =
            members.iter().enumerate().map(|(member_index, member)| SyncGroupRequestAssignment {
                member_id: member.member_id.clone(),
                assignment: assignment_for(member_index).into(),
            });
        let request = SyncGroupRequest {
            group_id: self.group.clone(),
            generation_id: joined.generation_id,
            member_id: self.member_id.clone(),
            protocol_type: Some("consumer".into()),
            protocol_name: Some(PROTOCOL.into()),
            assignments: assignments.collect(),
            group_instance_id: self.instance_id.clone(),
        };
        let response = self.client.send(RequestTarget::Coordinator(&self.group), &request).await?;
        if response.error_code.is_error() {
            self.client.record(format_args!("sync {}: {}", self.group, response.error_code));
            self.client.invalidate_routes_on_error(response.error_code);
            return None;
        }
        Some(response.assignment.iter().map(|partition| i32::from(*partition)).collect())
    }

    /// Records this member's assignment, and checks that no other member owns the same partitions in this
    /// generation (O22). Skips the check if a crash may have lost data since the join, when `losses` was read
    /// from `RunHistory::losses`.
    pub(super) fn record_assignment(&self, losses: u64, generation: i32, assigned: &[i32]) {
        self.client.record(format_args!("{} generation {generation}: {assigned:?}", self.group));
        let mut history = self.client.world.history();
        history.totals.generations += 1;
        if history.losses != losses {
            return;
        }
        let member = self.instance_id.as_ref().unwrap_or(&self.member_id);
        let verdict = coordinator::check_one_owner_per_partition(
            &mut history,
            &self.group,
            generation,
            member,
            assigned,
        );
        history.record_verdict("O22", verdict);
    }

    async fn run_generation(&mut self, generation: i32, assigned: &[i32]) {
        let rounds = self.client.rng.within(3, 30);
        for _ in 0..rounds {
            if self.client.world.is_stopping() || self.heartbeat(generation).await != Some(ErrorCode::None) {
                return;
            }
            self.last_committed_offset += 1;
            let offsets: Vec<_> = assigned.iter().map(|p| (*p, self.last_committed_offset)).collect();
            let request = commit_request(&self.group, &self.topic, &offsets, generation, &self.member_id);
            let request = OffsetCommitRequest { group_instance_id: self.instance_id.clone(), ..request };
            let response = self.client.send(RequestTarget::Coordinator(&self.group), &request).await;
            let code = response.as_ref().and_then(|a| a.topics.first()?.partitions.first());
            if code.is_some_and(|p| p.error_code == ErrorCode::None) {
                self.client.world.history().totals.commits += 1;
            }
            self.client.sleep_between(10, 120).await;
        }
        if self.client.rng.happens(500) {
            self.leave().await;
        }
    }

    pub(super) async fn heartbeat(&mut self, generation_id: i32) -> Option<ErrorCode> {
        let request = HeartbeatRequest {
            group_id: self.group.clone(),
            generation_id,
            member_id: self.member_id.clone(),
            group_instance_id: self.instance_id.clone(),
        };
        let code = self.client.send(RequestTarget::Coordinator(&self.group), &request).await?.error_code;
        self.client.invalidate_routes_on_error(code);
        if matches!(code, ErrorCode::UnknownMemberId | ErrorCode::FencedInstanceId) {
            self.member_id.clear();
        }
        Some(code)
    }

    pub(super) async fn leave(&mut self) {
        let member = MemberIdentity {
            member_id: self.member_id.clone(),
            group_instance_id: self.instance_id.clone(),
            reason: Some("it closes".into()),
        };
        let request = LeaveGroupRequest {
            group_id: self.group.clone(),
            members: vec![member],
            member_id: self.member_id.clone(),
        };
        if self.client.send(RequestTarget::Coordinator(&self.group), &request).await.is_some() {
            self.client.record(format_args!("left {}", self.group));
            self.member_id.clear();
        }
    }
}

/// Builds an OffsetCommit request for `offsets`, which are pairs of partition index and offset.
pub(crate) fn commit_request(
    group: &str,
    topic: &TopicInfo,
    offsets: &[(i32, i64)],
    generation: i32,
    member_id: &str,
) -> OffsetCommitRequest {
    let partitions = offsets.iter().map(|(partition, offset)| OffsetCommitRequestPartition {
        partition_index: *partition,
        committed_offset: *offset,
        ..Default::default()
    });
    let topic = OffsetCommitRequestTopic {
        name: topic.name.clone(),
        topic_id: topic.id,
        partitions: partitions.collect(),
    };
    OffsetCommitRequest {
        group_id: group.to_owned(),
        generation_id_or_member_epoch: generation,
        member_id: member_id.to_owned(),
        topics: vec![topic],
        ..Default::default()
    }
}

/// Fetches a group's committed offsets for `partitions` of each topic. Returns pairs of partition index and
/// offset, topic by topic, or `None` after any error.
pub(crate) async fn fetch_committed_offsets(
    client: &mut SimClient,
    group: &str,
    topics: &[TopicInfo],
    partitions: &[i32],
) -> Option<Vec<(i32, i64)>> {
    let new_format = |topic: &TopicInfo| OffsetFetchRequestTopics {
        name: topic.name.clone(),
        topic_id: topic.id,
        partition_indexes: partitions.to_vec(),
    };
    let old_format = |topic: &TopicInfo| OffsetFetchRequestTopic {
        name: topic.name.clone(),
        partition_indexes: partitions.to_vec(),
    };
    let group_request = OffsetFetchRequestGroup {
        group_id: group.to_owned(),
        topics: Some(topics.iter().map(new_format).collect()),
        ..Default::default()
    };
    let request = OffsetFetchRequest {
        group_id: group.to_owned(),
        topics: Some(topics.iter().map(old_format).collect()),
        groups: vec![group_request],
        require_stable: client.rng.happens(500),
    };
    let response = client.send(RequestTarget::Coordinator(group), &request).await?;
    let old_format = response.topics.iter().flat_map(|topic| &topic.partitions);
    let new_format =
        response.groups.iter().flat_map(|group| &group.topics).flat_map(|topic| &topic.partitions);
    let old_format = old_format.map(|p| (p.error_code, (p.partition_index, p.committed_offset)));
    let (mut codes, offsets): (Vec<_>, Vec<_>) =
        old_format.chain(new_format.map(|p| (p.error_code, (p.partition_index, p.committed_offset)))).unzip();
    codes.push(response.groups.first().map_or(response.error_code, |group| group.error_code));
    codes.iter().for_each(|code| client.invalidate_routes_on_error(*code));
    codes.iter().all(|code| !code.is_error()).then_some(offsets)
}

/// A client that commits increasing offsets for a group without members, one at a time. It checks that the
/// committed offset behaves like a register (O20): OffsetFetch returns the last acknowledged commit, or one
/// whose outcome is unknown.
#[derive(Debug)]
pub struct RegisterClient {
    client: SimClient,
    group: String,
    topic: TopicInfo,
    next_offset: i64,
}

impl RegisterClient {
    /// Creates a client for `group`, which no other client may use.
    pub const fn new(client: SimClient, group: String, topic: TopicInfo) -> Self {
        Self { client, group, topic, next_offset: 1 }
    }

    /// Commits and fetches offsets at random until the run stops.
    pub async fn run(mut self) {
        while !self.client.world.is_stopping() {
            if self.client.rng.happens(500) {
                self.commit().await;
            } else {
                self.read().await;
            }
            self.client.sleep_between(0, 40).await;
        }
    }

    async fn commit(&mut self) {
        let offset = self.next_offset;
        self.next_offset += 1;
        let key = (self.group.clone(), 0);
        let losses = {
            let mut history = self.client.world.history();
            let register = history.offset_registers.entry(key.clone()).or_default();
            register.unknown.insert(offset);
            register.sent.insert(offset);
            history.losses
        };
        let request = commit_request(&self.group, &self.topic, &[(0, offset)], -1, "");
        let response = self.client.send(RequestTarget::Coordinator(&self.group), &request).await;
        let code = response.and_then(|a| Some(a.topics.first()?.partitions.first()?.error_code));
        self.client.record(format_args!("commit {} {offset}: {code:?}", self.group));
        self.client.invalidate_routes_on_error(code.unwrap_or_default());
        let mut history = self.client.world.history();
        if history.losses != losses {
            return;
        }
        if code == Some(ErrorCode::None) {
            history.totals.commits += 1;
            let register = history.offset_registers.entry(key).or_default();
            register.unknown.remove(&offset);
            register.acked = Some(offset);
        }
    }

    async fn read(&mut self) {
        let key = (self.group.clone(), 0);
        let (losses, acked, unknown) = {
            let mut history = self.client.world.history();
            let losses = history.losses;
            let register = history.offset_registers.entry(key.clone()).or_default();
            (losses, register.acked, register.unknown.clone())
        };
        let Some(offsets) =
            fetch_committed_offsets(&mut self.client, &self.group, std::slice::from_ref(&self.topic), &[0])
                .await
        else {
            return;
        };
        let fetched = offsets.first().map_or(-1, |(_, offset)| *offset);
        self.client.record(format_args!("committed {}: {fetched}", self.group));
        let mut history = self.client.world.history();
        if history.losses != losses {
            return;
        }
        let register_before = crate::whole::history::OffsetRegister { acked, unknown, ..Default::default() };
        let register_after = history.offset_registers.entry(key).or_default();
        let verdict =
            coordinator::check_committed_offset(&self.group, &register_before, register_after, fetched);
        history.record_verdict("O20", verdict);
    }
}
