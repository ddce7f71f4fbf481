//! The client side of the classic group protocol, for eager and cooperative (KIP-429) consumers and every
//! subscription version.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_core::coordinator::group::{GroupReply, GroupRequest, JoinContext};
use highwater_core::time::Instant;
use highwater_protocol::{ErrorCode, Message, Reader, Uuid, messages as wire};

use super::member::{MembershipUpdate, MembershipView};
use super::tasks::{
    MemberTask, MemberTasks, TRANSIENT_TOPIC, TaskRole, TopicSelection, WorkloadTopics, by_source,
};
use super::{MemberContext, NO_REPLY, REBALANCE_TIMEOUT_MS, SESSION_TIMEOUT_MS};
use crate::shared::rng::Rng;

const EAGER_ASSIGNOR: &str = "range";
const COOPERATIVE_ASSIGNOR: &str = "cooperative-sticky";
/// The newest version of `ConsumerProtocolSubscription` that Kafka defines.
const VERSION_MAX: i16 = 3;

/// The protocol state of a simulated member that uses the classic protocol (JoinGroup, SyncGroup and
/// Heartbeat).
#[derive(Debug)]
pub(super) struct ClassicClient {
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
    pending_sync: Option<wire::SyncGroupRequest>,
    /// The time until which the member delays its SyncGroup request, to simulate a slow assignor or a pause.
    /// The member keeps sending heartbeats during the delay.
    stalled_until: Option<Instant>,
    /// The topics that the member subscribed to in its last JoinGroup request.
    joined_subscription: Option<TopicSelection>,
    /// The topic metadata from which the member computed the assignment. `None` unless the member is the group
    /// leader.
    assigned_for: Option<WorkloadTopics>,
    /// Whether the member must still force a rebalance once fault injection has ended, so that the group
    /// converges. Static members need this: a static member replaces its predecessor without a rebalance, even
    /// if the subscription differs or a revocation was pending.
    must_enforce_rebalance: bool,
}

impl ClassicClient {
    pub(super) fn new(is_static: bool, rng: &mut Rng) -> Self {
        let is_cooperative = rng.happens(500);
        // A client's configuration may list an assignor twice.
        let eager: [&[&str]; 3] = [
            &[EAGER_ASSIGNOR, COOPERATIVE_ASSIGNOR],
            &[COOPERATIVE_ASSIGNOR, EAGER_ASSIGNOR],
            &[EAGER_ASSIGNOR, COOPERATIVE_ASSIGNOR, COOPERATIVE_ASSIGNOR],
        ];
        Self {
            is_cooperative,
            assignors: if is_cooperative { &[COOPERATIVE_ASSIGNOR] } else { eager[rng.below(3) as usize] },
            // Version 0 has no field for owned partitions, so a cooperative member needs at least version 1.
            version: rng.within(is_cooperative.into(), VERSION_MAX as u64 + 1) as i16,
            must_join: true,
            pending_sync: None,
            stalled_until: None,
            joined_subscription: None,
            assigned_for: None,
            must_enforce_rebalance: is_static,
        }
    }

    pub(super) const fn must_sync(&self) -> bool {
        self.pending_sync.is_some() && self.stalled_until.is_none()
    }

    /// Whether the member has a rebalance to start or to finish.
    pub(super) const fn is_busy(&self) -> bool {
        self.must_join || self.pending_sync.is_some() || self.must_enforce_rebalance
    }

    pub(super) fn request(
        &mut self,
        membership: &mut MembershipView,
        context: &MemberContext<'_>,
        rng: &mut Rng,
    ) -> GroupRequest {
        self.stalled_until.take_if(|until| *until <= context.now);
        if self.stalled_until.is_some() {
            return heartbeat(membership);
        }
        if let Some(pending_sync) = self.pending_sync.take() {
            return GroupRequest::SyncGroup(5, pending_sync);
        }
        if context.history.have_faults_ended && self.must_enforce_rebalance && !self.must_join {
            self.must_enforce_rebalance = false;
            self.must_join = true;
        }
        let has_other_topics = self.assigned_for.as_ref().is_some_and(|metadata| metadata != context.topics);
        self.must_join |= has_other_topics || self.joined_subscription != Some(membership.names);
        if self.must_join && !self.is_cooperative {
            membership.assigned.clear();
        }
        if self.must_join && membership.owned == membership.assigned {
            return self.join(membership, context.topics, rng);
        }
        // As in the Java client, a background thread sends heartbeats while the application revokes partitions.
        heartbeat(membership)
    }

    fn join(&mut self, membership: &MembershipView, topics: &WorkloadTopics, rng: &mut Rng) -> GroupRequest {
        self.joined_subscription = Some(membership.names);
        let subscription = wire::ConsumerProtocolSubscription {
            topics: membership.names.names(topics),
            // Changed user data makes the coordinator rebalance.
            user_data: self.must_enforce_rebalance.then(|| Bytes::from_static(b"new")),
            owned_partitions: to_topic_partitions(&membership.owned, topics),
            generation_id: membership.epoch,
            rack_id: membership.rack.clone(),
        };
        let encoded =
            subscription.to_versioned_bytes(self.version.min(VERSION_MAX)).expect("names are short");
        let future: &[u8] = if self.version > VERSION_MAX { b"more" } else { b"" };
        let metadata = Bytes::from([&self.version.to_be_bytes(), &encoded[2..], future].concat());
        let to_protocol =
            |name: &&str| wire::JoinGroupRequestProtocol { name: (*name).into(), metadata: metadata.clone() };
        let request = wire::JoinGroupRequest {
            group_id: membership.group_id.clone(),
            session_timeout_ms: SESSION_TIMEOUT_MS,
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            member_id: membership.member_id.clone(),
            group_instance_id: membership.instance_id.clone(),
            protocol_type: "consumer".into(),
            protocols: self.assignors.iter().map(to_protocol).collect(),
            reason: rng.happens(300).then(|| "need to re-join".to_owned()),
        };
        let context = JoinContext {
            api_version: *rng.pick(&[5, 9]),
            member_uuid: Uuid(*rng.bytes32().first_chunk().expect("32 bytes have 16")),
            ..Default::default()
        };
        GroupRequest::JoinGroup(context, request)
    }

    pub(super) fn leave_request(membership: &MembershipView, rng: &mut Rng) -> GroupRequest {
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

    pub(super) fn handle_reply(
        &mut self,
        membership: &mut MembershipView,
        context: &MemberContext<'_>,
        rng: &mut Rng,
        reply: Option<GroupReply>,
    ) -> MembershipUpdate {
        let topics = context.topics;
        let outcome = match reply {
            Some(GroupReply::JoinGroup(response)) => {
                if !response.error_code.is_error() && !context.history.have_faults_ended && rng.happens(30) {
                    self.stalled_until = Some(context.now + Duration::from_millis(rng.within(100, 3000)));
                }
                self.handle_join_response(membership, topics, response)
            }
            Some(GroupReply::SyncGroup(response)) if !response.error_code.is_error() => {
                let assignment = decode_embedded::<wire::ConsumerProtocolAssignment>(&response.assignment);
                let assigned = tasks_of(&assignment.unwrap_or_default().assigned_partitions, topics);
                // Partitions that a cooperative member revokes are assigned in a second rebalance.
                self.must_join = !membership.owned.is_subset(&assigned);
                MembershipUpdate { assigned: Some(assigned), ..MembershipUpdate::default() }
            }
            Some(GroupReply::SyncGroup(response)) => {
                MembershipUpdate { code: response.error_code, ..MembershipUpdate::default() }
            }
            Some(GroupReply::Heartbeat(response)) => {
                let may_owe_revocation = self.pending_sync.is_some();
                MembershipUpdate {
                    code: response.error_code,
                    assigned: None,
                    is_heartbeat: true,
                    may_owe_revocation,
                }
            }
            _ => MembershipUpdate { code: NO_REPLY, ..MembershipUpdate::default() },
        };
        match outcome.code {
            ErrorCode::UnknownMemberId | ErrorCode::FencedInstanceId => {
                membership.member_id.clear();
                self.must_join = true;
            }
            ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration => self.must_join = true,
            _ => return outcome,
        }
        self.pending_sync = None;
        self.stalled_until = None;
        outcome
    }

    fn handle_join_response(
        &mut self,
        membership: &mut MembershipView,
        topics: &WorkloadTopics,
        response: wire::JoinGroupResponse,
    ) -> MembershipUpdate {
        if matches!(response.error_code, ErrorCode::None | ErrorCode::MemberIdRequired) {
            membership.member_id.clone_from(&response.member_id);
        }
        if response.error_code.is_error() {
            return MembershipUpdate { code: response.error_code, ..MembershipUpdate::default() };
        }
        membership.epoch = response.generation_id;
        let is_leader = response.leader == response.member_id;
        self.assigned_for = is_leader.then(|| topics.clone());
        let should_assign = is_leader && !response.skip_assignment;
        self.pending_sync = Some(wire::SyncGroupRequest {
            group_id: membership.group_id.clone(),
            generation_id: response.generation_id,
            member_id: response.member_id.clone(),
            group_instance_id: membership.instance_id.clone(),
            protocol_type: Some("consumer".into()),
            // Responses before version 7 omit the protocol type, but always name the assignor.
            protocol_name: response.protocol_name.clone(),
            assignments: if should_assign { assign(&response, topics) } else { Vec::new() },
        });
        MembershipUpdate::default()
    }
}

fn heartbeat(membership: &MembershipView) -> GroupRequest {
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
fn assign(
    response: &wire::JoinGroupResponse,
    topics: &WorkloadTopics,
) -> Vec<wire::SyncGroupRequestAssignment> {
    let subscriptions: Vec<wire::ConsumerProtocolSubscription> =
        response.members.iter().map(|member| decode_embedded(&member.metadata).unwrap_or_default()).collect();
    let owned: Vec<MemberTasks> =
        subscriptions.iter().map(|it| tasks_of(&it.owned_partitions, topics)).collect();
    let mut assignments = vec![MemberTasks::new(); subscriptions.len()];
    for name in [&*topics.main, TRANSIENT_TOPIC] {
        let subscribers =
            (0..assignments.len()).filter(|member| subscriptions[*member].topics.iter().any(|it| it == name));
        for (partition, subscriber) in (0..topics.partitions(name)).zip(subscribers.cycle()) {
            let task = MemberTask::active(topics.source_by_name(name), partition);
            let is_owned_by_other =
                owned.iter().enumerate().any(|(member, owned)| member != subscriber && owned.contains(&task));
            if !is_owned_by_other {
                assignments[subscriber].insert(task);
            }
        }
    }
    let per_member = response.members.iter().zip(assignments).map(|(member, tasks)| {
        let assignment = wire::ConsumerProtocolAssignment {
            assigned_partitions: to_topic_partitions(&tasks, topics),
            user_data: None,
        };
        let version = (response.generation_id % 4) as i16;
        wire::SyncGroupRequestAssignment {
            member_id: member.member_id.clone(),
            assignment: assignment.to_versioned_bytes(version).expect("names are short"),
        }
    });
    per_member.collect()
}

/// Decodes a version-prefixed consumer protocol subscription or assignment. Returns `None` if `bytes` is too
/// short to hold a version.
///
/// # Panics
/// Panics if the bytes after the version do not decode.
pub(super) fn decode_embedded<M: Message>(bytes: &Bytes) -> Option<M> {
    let version = i16::from_be_bytes(*bytes.first_chunk()?).min(VERSION_MAX);
    Some(
        M::decode(&mut Reader::new(&bytes.slice(2..)), version)
            .expect("a member or the broker encoded these bytes"),
    )
}

fn to_topic_partitions(
    tasks: &MemberTasks,
    topics: &WorkloadTopics,
) -> Vec<wire::ConsumerProtocolTopicPartition> {
    let to_topic_partition = |(source, partitions)| wire::ConsumerProtocolTopicPartition {
        topic: topics.topic_of(source).0.to_owned(),
        partitions,
    };
    by_source(tasks, TaskRole::Active).into_iter().map(to_topic_partition).collect()
}

fn tasks_of(
    topic_partitions: &[wire::ConsumerProtocolTopicPartition],
    topics: &WorkloadTopics,
) -> MemberTasks {
    let mut tasks = MemberTasks::new();
    for topic in topic_partitions {
        let source = topics.source_by_name(&topic.topic);
        tasks.extend(topic.partitions.iter().map(|partition| MemberTask::active(source, *partition)));
    }
    tasks
}
