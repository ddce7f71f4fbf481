//! One member, without IO: it names its next request, and hears the answer if there is one.

use highwater_core::sorted::SortedSet;
use std::sync::Arc;

use highwater_core::coordinator::group::assigned::{ConsumerAnswer, Environment, HeartbeatContext};
use highwater_core::coordinator::group::{GroupReply, GroupRequest, JoinContext};
use highwater_protocol::{ErrorCode, Message, Uuid, messages as wire};

use super::{GROUP, Ledger};
use crate::rng::Rng;

const PROTOCOL: &str = "range";
const REBALANCE_MS: i32 = 2000;

/// What it knows from the start of its process on.
#[derive(Debug, Default)]
struct Life {
    is_classic: bool,
    has_pattern: bool,
    member_id: String,
    /// 0 while it must join.
    epoch: i32,
    owned: SortedSet<i32>,
    /// A classic member has joined with these members, whom only the leader is told.
    must_sync: Option<Vec<String>>,
    /// Each partition and epoch that it was told. A slow thread may commit any of them.
    past: Vec<(i32, i32)>,
}

#[derive(Debug)]
pub(crate) struct Migrant {
    number: usize,
    rng: Rng,
    instance_id: Option<String>,
    life: Life,
    /// The process before. That of a static member may only have been paused (GC-01).
    former: Life,
    /// The commit under way, if its partition had another owner when it left.
    stale_commit: Option<(i32, i32)>,
    /// Its name, id and number of partitions.
    pub(crate) topic: (String, Uuid, i32),
    /// For a tier without brokers that would add it.
    pub(crate) environment: Arc<Environment>,
    /// From now on it stays.
    pub(crate) is_calm: bool,
}

impl Migrant {
    pub(crate) fn new(number: usize, mut rng: Rng) -> Self {
        let instance_id = rng.happens(300).then(|| format!("instance-{number}"));
        let (life, former, topic, environment) = Default::default();
        let mut member = Self {
            number,
            rng,
            instance_id,
            life,
            former,
            topic,
            environment,
            stale_commit: None,
            is_calm: false,
        };
        member.restart();
        member
    }

    fn restart(&mut self) {
        let is_classic = self.rng.happens(600);
        let member_id = if is_classic { String::new() } else { self.uuid().to_string() };
        let life = Life { is_classic, has_pattern: self.rng.happens(300), member_id, ..Life::default() };
        self.former = std::mem::replace(&mut self.life, life);
    }

    fn uuid(&mut self) -> Uuid {
        Uuid(*self.rng.bytes32().first_chunk().expect("32 bytes have 16"))
    }

    pub(crate) fn next(&mut self, ledger: &mut Ledger) -> GroupRequest {
        if !self.is_calm && self.life.epoch > 0 && self.rng.happens(60) {
            let farewell = self.farewell();
            self.restart();
            ledger.claims.remove(&self.number);
            if self.rng.happens(800) {
                return farewell;
            }
        }
        if let Some(members) = self.life.must_sync.take() {
            return self.sync(members);
        }
        if !self.life.past.is_empty() && !self.is_calm && self.rng.happens(300) {
            if let Some(held) = self.former.past.pop().filter(|_| self.instance_id.is_some()) {
                self.former.past.clear();
                self.stale_commit = Some(held);
                return self.commit(&self.former, held);
            }
            let held = *self.rng.pick(&self.life.past);
            self.stale_commit = ledger.has_moved(self.number, held).then_some(held);
            return self.commit(&self.life, held);
        }
        match (self.life.is_classic, self.life.epoch) {
            (false, epoch) => self.beat(epoch),
            (true, 0) => self.join(),
            (true, generation_id) => GroupRequest::Heartbeat(wire::HeartbeatRequest {
                group_id: GROUP.into(),
                generation_id,
                member_id: self.life.member_id.clone(),
                group_instance_id: self.instance_id.clone(),
            }),
        }
    }

    fn beat(&self, member_epoch: i32) -> GroupRequest {
        let (name, topic_id, _) = self.topic.clone();
        let owned =
            self.life.owned.iter().map(|index| wire::TopicPartitions { topic_id, partitions: vec![*index] });
        let request = wire::ConsumerGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: self.life.member_id.clone(),
            member_epoch,
            instance_id: self.instance_id.clone(),
            rack_id: Some(format!("rack-{}", self.number)),
            rebalance_timeout_ms: REBALANCE_MS,
            subscribed_topic_regex: self.life.has_pattern.then(|| format!("({name})+")),
            subscribed_topic_names: Some(vec![name, "absent".into()]),
            server_assignor: (self.number == 0).then(|| PROTOCOL.into()),
            topic_partitions: Some(owned.collect()),
        };
        GroupRequest::ConsumerHeartbeat(
            HeartbeatContext { environment: self.environment.clone(), ..Default::default() },
            request,
        )
    }

    fn farewell(&self) -> GroupRequest {
        if !self.life.is_classic {
            return self.beat(if self.instance_id.is_some() { -2 } else { -1 });
        }
        let member_id = self.life.member_id.clone();
        let members = vec![wire::MemberIdentity { member_id: member_id.clone(), ..Default::default() }];
        GroupRequest::LeaveGroup(5, wire::LeaveGroupRequest { group_id: GROUP.into(), member_id, members })
    }

    fn join(&mut self) -> GroupRequest {
        let subscription =
            wire::ConsumerProtocolSubscription { topics: vec![self.topic.0.clone()], ..Default::default() };
        let metadata = subscription.to_versioned_bytes(0).expect("a topic's name is short");
        let request = wire::JoinGroupRequest {
            group_id: GROUP.into(),
            session_timeout_ms: 1500,
            rebalance_timeout_ms: REBALANCE_MS,
            member_id: self.life.member_id.clone(),
            group_instance_id: self.instance_id.clone(),
            protocol_type: "consumer".into(),
            protocols: vec![wire::JoinGroupRequestProtocol { name: PROTOCOL.into(), metadata }],
            reason: None,
        };
        let context = JoinContext {
            api_version: 9,
            member_uuid: self.uuid(),
            environment: Some(self.environment.clone()),
            ..Default::default()
        };
        GroupRequest::JoinGroup(context, request)
    }

    fn sync(&self, members: Vec<String>) -> GroupRequest {
        let count = members.len();
        let assignments = members.into_iter().zip(0..).map(|(member_id, first)| {
            let topic = wire::ConsumerProtocolTopicPartition {
                topic: self.topic.0.clone(),
                partitions: (first..self.topic.2).step_by(count).collect(),
            };
            let assignment =
                wire::ConsumerProtocolAssignment { assigned_partitions: vec![topic], user_data: None };
            wire::SyncGroupRequestAssignment {
                member_id,
                assignment: assignment.to_versioned_bytes(0).expect("a topic's name is short"),
            }
        });
        let request = wire::SyncGroupRequest {
            group_id: GROUP.into(),
            generation_id: self.life.epoch,
            member_id: self.life.member_id.clone(),
            group_instance_id: self.instance_id.clone(),
            protocol_type: Some("consumer".into()),
            protocol_name: Some(PROTOCOL.into()),
            assignments: assignments.collect(),
        };
        GroupRequest::SyncGroup(5, request)
    }

    fn commit(&self, life: &Life, (partition_index, epoch): (i32, i32)) -> GroupRequest {
        let (name, topic_id, _) = self.topic.clone();
        let partitions = vec![wire::OffsetCommitRequestPartition { partition_index, ..Default::default() }];
        let request = wire::OffsetCommitRequest {
            group_id: GROUP.into(),
            generation_id_or_member_epoch: epoch,
            member_id: life.member_id.clone(),
            group_instance_id: self.instance_id.clone(),
            topics: vec![wire::OffsetCommitRequestTopic { name, topic_id, partitions }],
            ..Default::default()
        };
        GroupRequest::OffsetCommit(9, request)
    }

    /// Returns the answer's code, or the complaint of O22.
    pub(crate) fn told(
        &mut self,
        ledger: &mut Ledger,
        reply: Option<GroupReply>,
    ) -> Result<ErrorCode, String> {
        let (code, assigned) = match reply {
            Some(GroupReply::OffsetCommit(answer)) => return self.committed(&answer),
            Some(reply) => self.read(reply),
            None => (ErrorCode::NotCoordinator, None),
        };
        let life = &mut self.life;
        let is_out = matches!(
            code,
            ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch | ErrorCode::FencedInstanceId
        );
        if is_out || (life.is_classic && code.is_error()) {
            (life.epoch, life.owned) = Default::default();
            ledger.claims.remove(&self.number);
        }
        if is_out && life.is_classic {
            life.member_id.clear();
        }
        if let Some(assigned) = assigned {
            ledger.assigned(self.number, life.epoch, &assigned)?;
            life.past.extend(assigned.iter().map(|partition| (*partition, life.epoch)));
            life.owned = assigned;
        }
        Ok(code)
    }

    fn read(&mut self, reply: GroupReply) -> (ErrorCode, Option<SortedSet<i32>>) {
        match reply {
            GroupReply::ConsumerHeartbeat(ConsumerAnswer::Response(answer)) => {
                self.life.epoch = self.life.epoch.max(answer.member_epoch);
                (
                    answer.error_code,
                    answer
                        .assignment
                        .map(|it| it.topic_partitions.into_iter().flat_map(|it| it.partitions).collect()),
                )
            }
            GroupReply::JoinGroup(answer) => {
                if matches!(answer.error_code, ErrorCode::None | ErrorCode::MemberIdRequired) {
                    (self.life.member_id, self.life.epoch) = (answer.member_id, answer.generation_id);
                }
                self.life.must_sync = (!answer.error_code.is_error())
                    .then(|| answer.members.into_iter().map(|it| it.member_id).collect());
                (answer.error_code, None)
            }
            GroupReply::SyncGroup(answer) => {
                let read = wire::ConsumerProtocolAssignment::from_versioned_bytes(&answer.assignment).ok();
                (
                    answer.error_code,
                    read.map(|(it, _)| {
                        it.assigned_partitions.into_iter().flat_map(|it| it.partitions).collect()
                    }),
                )
            }
            GroupReply::Heartbeat(answer) => (answer.error_code, None),
            _ => (ErrorCode::None, None),
        }
    }

    fn committed(&self, answer: &wire::OffsetCommitResponse) -> Result<ErrorCode, String> {
        let code = answer.topics[0].partitions[0].error_code;
        match self.stale_commit.filter(|_| !code.is_error()) {
            Some((partition, epoch)) => Err(format!(
                "{GROUP}: member {} commits {partition} in epoch {epoch}, after another has got it",
                self.number
            )),
            None => Ok(code),
        }
    }
}
