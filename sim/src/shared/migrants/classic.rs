//! The client side of the classic group protocol, for eager and cooperative (KIP-429) consumers and every
//! subscription version.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_core::coordinator::group::{GroupReply, GroupRequest, JoinContext};
use highwater_core::time::Instant;
use highwater_protocol::{ErrorCode, Message, Reader, Uuid, messages as wire};

use super::member::{Heard, Membership};
use super::tasks::{FLEETING, Role, Selection, Task, Tasks, Topics, by_source};
use super::{REBALANCE_MS, SESSION_MS, UNANSWERED, View};
use crate::shared::rng::Rng;

const EAGER: &str = "range";
const COOPERATIVE: &str = "cooperative-sticky";
/// The newest version of `ConsumerProtocolSubscription` that Kafka defines.
const VERSION_MAX: i16 = 3;

/// The protocol state of a simulated member that uses the classic protocol (JoinGroup, SyncGroup and
/// Heartbeat).
#[derive(Debug)]
pub(super) struct Classic {
    /// Whether the member rebalances cooperatively: it keeps working during a join and reports the partitions
    /// that it owns. An eager member revokes all partitions before it joins.
    pub(super) is_cooperative: bool,
    /// The assignors that the member offers. Every member offers the cooperative assignor, as during a rolling
    /// upgrade.
    assignors: &'static [&'static str],
    /// The version of the member's subscription. A value above [`VERSION_MAX`] simulates a future client.
    version: i16,
    must_join: bool,
    /// The SyncGroup request to send after a successful join.
    sync: Option<wire::SyncGroupRequest>,
    /// The time until which the member delays its SyncGroup request, to simulate a slow assignor or a pause.
    /// Heartbeats continue meanwhile.
    stalls_until: Option<Instant>,
    /// The topics that the member subscribed to in its last JoinGroup request.
    names: Option<Selection>,
    /// The topic metadata from which the member computed the assignment. `None` unless the member is the group
    /// leader.
    assigned_for: Option<Topics>,
    /// Whether the application must still enforce a rebalance after the faults end. Static members need this: a
    /// static member replaces its predecessor without a rebalance, even if the subscription differs or a
    /// revocation was pending.
    owes_rebalance: bool,
}

impl Classic {
    pub(super) fn new(is_static: bool, rng: &mut Rng) -> Self {
        let is_cooperative = rng.happens(500);
        // A client's configuration may list an assignor twice.
        let eager: [&[&str]; 3] =
            [&[EAGER, COOPERATIVE], &[COOPERATIVE, EAGER], &[EAGER, COOPERATIVE, COOPERATIVE]];
        Self {
            is_cooperative,
            assignors: if is_cooperative { &[COOPERATIVE] } else { eager[rng.below(3) as usize] },
            // Version 0 has no field for owned partitions, so a cooperative member needs at least version 1.
            version: rng.within(is_cooperative.into(), VERSION_MAX as u64 + 1) as i16,
            must_join: true,
            sync: None,
            stalls_until: None,
            names: None,
            assigned_for: None,
            owes_rebalance: is_static,
        }
    }

    pub(super) const fn must_sync(&self) -> bool {
        self.sync.is_some() && self.stalls_until.is_none()
    }

    /// Whether the member has a rebalance to start or to finish.
    pub(super) const fn is_busy(&self) -> bool {
        self.must_join || self.sync.is_some() || self.owes_rebalance
    }

    pub(super) fn request(
        &mut self,
        membership: &mut Membership,
        view: &View<'_>,
        rng: &mut Rng,
    ) -> GroupRequest {
        self.stalls_until.take_if(|until| *until <= view.now);
        if self.stalls_until.is_some() {
            return heartbeat(membership);
        }
        if let Some(sync) = self.sync.take() {
            return GroupRequest::SyncGroup(5, sync);
        }
        if view.ledger.is_calm && self.owes_rebalance && !self.must_join {
            self.owes_rebalance = false;
            self.must_join = true;
        }
        let has_other_topics = self.assigned_for.as_ref().is_some_and(|known| known != view.topics);
        self.must_join |= has_other_topics || self.names != Some(membership.names);
        if self.must_join && !self.is_cooperative {
            membership.assigned.clear();
        }
        if self.must_join && membership.working == membership.assigned {
            return self.join(membership, view.topics, rng);
        }
        // As in the Java client, a background thread sends heartbeats while the application revokes partitions.
        heartbeat(membership)
    }

    fn join(&mut self, membership: &Membership, topics: &Topics, rng: &mut Rng) -> GroupRequest {
        self.names = Some(membership.names);
        let subscription = wire::ConsumerProtocolSubscription {
            topics: membership.names.names(topics),
            // Changed user data makes the coordinator rebalance.
            user_data: self.owes_rebalance.then(|| Bytes::from_static(b"new")),
            owned_partitions: by_name(&membership.working, topics),
            generation_id: membership.epoch,
            rack_id: membership.rack.clone(),
        };
        let known = subscription.to_versioned_bytes(self.version.min(VERSION_MAX)).expect("names are short");
        let future: &[u8] = if self.version > VERSION_MAX { b"more" } else { b"" };
        let metadata = Bytes::from([&self.version.to_be_bytes(), &known[2..], future].concat());
        let offer =
            |name: &&str| wire::JoinGroupRequestProtocol { name: (*name).into(), metadata: metadata.clone() };
        let request = wire::JoinGroupRequest {
            group_id: membership.group_id.clone(),
            session_timeout_ms: SESSION_MS,
            rebalance_timeout_ms: REBALANCE_MS,
            member_id: membership.member_id.clone(),
            group_instance_id: membership.instance_id.clone(),
            protocol_type: "consumer".into(),
            protocols: self.assignors.iter().map(offer).collect(),
            reason: rng.happens(300).then(|| "need to re-join".to_owned()),
        };
        let context = JoinContext {
            api_version: *rng.pick(&[5, 9]),
            member_uuid: Uuid(*rng.bytes32().first_chunk().expect("32 bytes have 16")),
            ..Default::default()
        };
        GroupRequest::JoinGroup(context, request)
    }

    pub(super) fn farewell(membership: &Membership, rng: &mut Rng) -> GroupRequest {
        // An operator removes a static member by its instance id alone.
        let is_removed = membership.instance_id.is_some() && rng.happens(500);
        let member = wire::MemberIdentity {
            member_id: if is_removed { String::new() } else { membership.member_id.clone() },
            group_instance_id: membership.instance_id.clone(),
            reason: rng
                .pick(&[None, Some("closed"), Some("consumer poll timeout has expired.")])
                .map(str::to_owned),
        };
        let request = wire::LeaveGroupRequest {
            group_id: membership.group_id.clone(),
            member_id: membership.member_id.clone(),
            members: vec![member],
        };
        GroupRequest::LeaveGroup(5, request)
    }

    pub(super) fn read(
        &mut self,
        membership: &mut Membership,
        view: &View<'_>,
        rng: &mut Rng,
        reply: Option<GroupReply>,
    ) -> Heard {
        let topics = view.topics;
        let heard = match reply {
            Some(GroupReply::JoinGroup(answer)) => {
                if !answer.error_code.is_error() && !view.ledger.is_calm && rng.happens(30) {
                    self.stalls_until = Some(view.now + Duration::from_millis(rng.within(100, 3000)));
                }
                self.joined(membership, topics, answer)
            }
            Some(GroupReply::SyncGroup(answer)) if !answer.error_code.is_error() => {
                let assignment = embedded::<wire::ConsumerProtocolAssignment>(&answer.assignment);
                let assigned = tasks_of(&assignment.unwrap_or_default().assigned_partitions, topics);
                // Partitions that a cooperative member revokes are assigned in a second rebalance.
                self.must_join = !membership.working.is_subset(&assigned);
                Heard { assigned: Some(assigned), ..Heard::default() }
            }
            Some(GroupReply::SyncGroup(answer)) => Heard { code: answer.error_code, ..Heard::default() },
            Some(GroupReply::Heartbeat(answer)) => {
                let may_be_awaited = self.sync.is_some();
                Heard { code: answer.error_code, assigned: None, is_heartbeat: true, may_be_awaited }
            }
            _ => Heard { code: UNANSWERED, ..Heard::default() },
        };
        match heard.code {
            ErrorCode::UnknownMemberId | ErrorCode::FencedInstanceId => {
                membership.member_id.clear();
                self.must_join = true;
            }
            ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration => self.must_join = true,
            _ => return heard,
        }
        self.sync = None;
        self.stalls_until = None;
        heard
    }

    fn joined(
        &mut self,
        membership: &mut Membership,
        topics: &Topics,
        answer: wire::JoinGroupResponse,
    ) -> Heard {
        if matches!(answer.error_code, ErrorCode::None | ErrorCode::MemberIdRequired) {
            membership.member_id.clone_from(&answer.member_id);
        }
        if answer.error_code.is_error() {
            return Heard { code: answer.error_code, ..Heard::default() };
        }
        membership.epoch = answer.generation_id;
        let leads = answer.leader == answer.member_id;
        self.assigned_for = leads.then(|| topics.clone());
        let assigns = leads && !answer.skip_assignment;
        self.sync = Some(wire::SyncGroupRequest {
            group_id: membership.group_id.clone(),
            generation_id: answer.generation_id,
            member_id: answer.member_id.clone(),
            group_instance_id: membership.instance_id.clone(),
            protocol_type: Some("consumer".into()),
            // Responses before version 7 omit the protocol type, but always name the assignor.
            protocol_name: answer.protocol_name.clone(),
            assignments: if assigns { assign(&answer, topics) } else { Vec::new() },
        });
        Heard::default()
    }
}

fn heartbeat(membership: &Membership) -> GroupRequest {
    GroupRequest::Heartbeat(
        Arc::default(),
        wire::HeartbeatRequest {
            group_id: membership.group_id.clone(),
            generation_id: membership.epoch,
            member_id: membership.member_id.clone(),
            group_instance_id: membership.instance_id.clone(),
        },
    )
}

/// Computes the group leader's assignment: distributes each topic's partitions round-robin over its
/// subscribers, and withholds partitions that another member still owns.
fn assign(answer: &wire::JoinGroupResponse, topics: &Topics) -> Vec<wire::SyncGroupRequestAssignment> {
    let subscriptions: Vec<wire::ConsumerProtocolSubscription> =
        answer.members.iter().map(|member| embedded(&member.metadata).unwrap_or_default()).collect();
    let owned: Vec<Tasks> = subscriptions.iter().map(|it| tasks_of(&it.owned_partitions, topics)).collect();
    let mut shares = vec![Tasks::new(); subscriptions.len()];
    for name in [&*topics.main, FLEETING] {
        let readers =
            (0..shares.len()).filter(|member| subscriptions[*member].topics.iter().any(|it| it == name));
        for (partition, reader) in (0..topics.partitions(name)).zip(readers.cycle()) {
            let task = Task::active(topics.source_by_name(name), partition);
            let is_taken =
                owned.iter().enumerate().any(|(member, owned)| member != reader && owned.contains(&task));
            if !is_taken {
                shares[reader].insert(task);
            }
        }
    }
    let each = answer.members.iter().zip(shares).map(|(member, share)| {
        let assignment = wire::ConsumerProtocolAssignment {
            assigned_partitions: by_name(&share, topics),
            user_data: None,
        };
        let version = (answer.generation_id % 4) as i16;
        wire::SyncGroupRequestAssignment {
            member_id: member.member_id.clone(),
            assignment: assignment.to_versioned_bytes(version).expect("names are short"),
        }
    });
    each.collect()
}

/// Decodes a version-prefixed consumer protocol subscription or assignment. Returns `None` if `bytes` is empty.
pub(super) fn embedded<M: Message>(bytes: &Bytes) -> Option<M> {
    let version = i16::from_be_bytes(*bytes.first_chunk()?).min(VERSION_MAX);
    Some(
        M::decode(&mut Reader::new(&bytes.slice(2..)), version)
            .expect("a member or the broker encoded these bytes"),
    )
}

fn by_name(tasks: &Tasks, topics: &Topics) -> Vec<wire::ConsumerProtocolTopicPartition> {
    let named = |(source, partitions)| wire::ConsumerProtocolTopicPartition {
        topic: topics.topic_of(source).0.to_owned(),
        partitions,
    };
    by_source(tasks, Role::Active).into_iter().map(named).collect()
}

fn tasks_of(named: &[wire::ConsumerProtocolTopicPartition], topics: &Topics) -> Tasks {
    let mut tasks = Tasks::new();
    for topic in named {
        let source = topics.source_by_name(&topic.topic);
        tasks.extend(topic.partitions.iter().map(|partition| Task::active(source, *partition)));
    }
    tasks
}
