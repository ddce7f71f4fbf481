//! The client side of the heartbeat protocols of consumer groups (KIP-848) and share groups (KIP-932). As in
//! the Java clients, a field is null unless it has changed, and the first heartbeat after a failure sends all
//! fields again.

use std::sync::Arc;
use std::time::Duration;

use highwater_core::coordinator::group::assigned::{ConsumerHeartbeatReply, HeartbeatContext};
use highwater_core::coordinator::group::share::ShareContext;
use highwater_core::coordinator::group::{GroupReply, GroupRequest};
use highwater_protocol::{ErrorCode, messages as wire};

use super::member::{MembershipUpdate, MembershipView};
use super::tasks::{MemberTask, MemberTasks, TaskRole, TopicSelection, WorkloadTopics, by_source};
use super::{NO_REPLY, REBALANCE_TIMEOUT_MS};
use crate::shared::rng::Rng;

/// The value last sent in one heartbeat field, or `None` if the next heartbeat must send the field.
#[derive(Debug, Default)]
pub(super) struct LastSent<T>(Option<T>);

impl<T: Clone + PartialEq> LastSent<T> {
    /// If `value` differs from the value last sent, records it as sent and returns it.
    pub(super) fn if_changed(&mut self, value: &T) -> Option<T> {
        if self.0.as_ref() == Some(value) {
            return None;
        }
        self.0 = Some(value.clone());
        Some(value.clone())
    }
}

impl LastSent<MemberTasks> {
    /// Whether the coordinator may believe that the member owns a task outside `assigned`, based on the owned
    /// tasks last sent.
    pub(super) fn has_reported_tasks_outside(&self, assigned: &MemberTasks) -> bool {
        self.0.as_ref().is_none_or(|reported| !reported.is_subset(assigned))
    }
}

/// The values last sent in the optional fields of a consumer or share group heartbeat.
#[derive(Debug, Default)]
struct SentHeartbeatFields {
    /// Tracks whether the rack, assignor and rebalance timeout were sent. Their values never change.
    settings: LastSent<()>,
    names: LastSent<TopicSelection>,
    pattern: LastSent<TopicSelection>,
    owned: LastSent<MemberTasks>,
}

/// The protocol state of a simulated member of a KIP-848 consumer group.
#[derive(Debug)]
pub(super) struct ConsumerHeartbeatClient {
    assignor: Option<&'static str>,
    /// Whether every heartbeat includes the instance id, as librdkafka's heartbeats do.
    should_repeat_instance_id: bool,
    sent: SentHeartbeatFields,
}

impl ConsumerHeartbeatClient {
    pub(super) fn new(rng: &mut Rng) -> Self {
        Self {
            assignor: *rng.pick(&[None, None, Some("uniform"), Some("range")]),
            should_repeat_instance_id: rng.happens(500),
            sent: SentHeartbeatFields::default(),
        }
    }

    pub(super) fn request(&mut self, membership: &MembershipView, topics: &WorkloadTopics) -> GroupRequest {
        let mut request = Self::base_request(membership, membership.epoch);
        if self.sent.settings.if_changed(&()).is_some() {
            request.rack_id.clone_from(&membership.rack);
            request.rebalance_timeout_ms = REBALANCE_TIMEOUT_MS;
            request.server_assignor = self.assignor.map(str::to_owned);
        } else if !self.should_repeat_instance_id {
            request.instance_id = None;
        }
        request.subscribed_topic_names =
            self.sent.names.if_changed(&membership.names).map(|it| it.unnormalised_names(topics));
        // An empty pattern clears the previous pattern. A joining member has no pattern to clear.
        let pattern = self.sent.pattern.if_changed(&membership.pattern).map(|it| it.pattern(topics));
        request.subscribed_topic_regex =
            pattern.filter(|pattern| membership.epoch > 0 || !pattern.is_empty());
        request.topic_partitions = self.sent.owned.if_changed(&membership.owned).map(|owned| {
            let by_id = |(source, partitions)| wire::TopicPartitions {
                topic_id: topics.topic_of(source).1,
                partitions,
            };
            by_source(&owned, TaskRole::Active).into_iter().map(by_id).collect()
        });
        GroupRequest::ConsumerHeartbeat(HeartbeatContext::default(), request)
    }

    pub(super) fn leave_request(membership: &MembershipView, epoch: i32) -> GroupRequest {
        GroupRequest::ConsumerHeartbeat(HeartbeatContext::default(), Self::base_request(membership, epoch))
    }

    fn base_request(membership: &MembershipView, member_epoch: i32) -> wire::ConsumerGroupHeartbeatRequest {
        wire::ConsumerGroupHeartbeatRequest {
            group_id: membership.group_id.clone(),
            member_id: membership.member_id.clone(),
            member_epoch,
            instance_id: membership.instance_id.clone(),
            ..Default::default()
        }
    }

    pub(super) fn handle_reply(
        &mut self,
        membership: &mut MembershipView,
        topics: &WorkloadTopics,
        reply: Option<GroupReply>,
    ) -> MembershipUpdate {
        let response = match reply {
            Some(GroupReply::ConsumerHeartbeat(ConsumerHeartbeatReply::Response(response))) => response,
            _ => wire::ConsumerGroupHeartbeatResponse { error_code: NO_REPLY, ..Default::default() },
        };
        if response.error_code.is_error() {
            self.sent = SentHeartbeatFields::default();
            return MembershipUpdate { code: response.error_code, ..MembershipUpdate::default() };
        }
        membership.epoch = response.member_epoch;
        let assigned = response.assignment.map(|assignment| tasks_of(assignment, topics));
        let may_owe_revocation =
            self.sent.owned.has_reported_tasks_outside(assigned.as_ref().unwrap_or(&membership.assigned));
        MembershipUpdate { code: ErrorCode::None, assigned, is_heartbeat: true, may_owe_revocation }
    }
}

/// The protocol state of a simulated member of a share group.
#[derive(Debug, Default)]
pub(super) struct ShareHeartbeatClient {
    sent: SentHeartbeatFields,
}

impl ShareHeartbeatClient {
    pub(super) fn request(&mut self, membership: &MembershipView, topics: &WorkloadTopics) -> GroupRequest {
        let mut request = Self::base_request(membership, membership.epoch);
        if self.sent.settings.if_changed(&()).is_some() {
            request.rack_id.clone_from(&membership.rack);
        }
        request.subscribed_topic_names =
            self.sent.names.if_changed(&membership.names).map(|it| it.unnormalised_names(topics));
        Self::with_context(request)
    }

    pub(super) fn leave_request(membership: &MembershipView) -> GroupRequest {
        Self::with_context(Self::base_request(membership, -1))
    }

    fn base_request(membership: &MembershipView, member_epoch: i32) -> wire::ShareGroupHeartbeatRequest {
        wire::ShareGroupHeartbeatRequest {
            group_id: membership.group_id.clone(),
            member_id: membership.member_id.clone(),
            member_epoch,
            ..Default::default()
        }
    }

    /// Wraps a share group heartbeat in a `GroupRequest` with a placeholder context, which the receiving node
    /// fills in.
    pub(super) fn with_context(request: wire::ShareGroupHeartbeatRequest) -> GroupRequest {
        let context = ShareContext {
            client_id: String::new(),
            client_host: String::new(),
            heartbeat_interval_ms: 0,
            session_timeout: Duration::ZERO,
            members_max: 0,
            image: Arc::default(),
        };
        GroupRequest::ShareHeartbeat(context, request)
    }

    pub(super) fn handle_reply(
        &mut self,
        membership: &mut MembershipView,
        topics: &WorkloadTopics,
        reply: Option<GroupReply>,
    ) -> MembershipUpdate {
        let response = match reply {
            Some(GroupReply::ShareHeartbeat(response)) => response,
            _ => wire::ShareGroupHeartbeatResponse { error_code: NO_REPLY, ..Default::default() },
        };
        if response.error_code.is_error() {
            self.sent = SentHeartbeatFields::default();
            return MembershipUpdate { code: response.error_code, ..MembershipUpdate::default() };
        }
        membership.epoch = response.member_epoch;
        let assigned = response.assignment.map(|assignment| tasks_of(assignment, topics));
        MembershipUpdate { assigned, is_heartbeat: true, ..MembershipUpdate::default() }
    }
}

fn tasks_of(assignment: wire::Assignment, topics: &WorkloadTopics) -> MemberTasks {
    let mut tasks = MemberTasks::new();
    for topic in assignment.topic_partitions {
        let source = topics.source_by_id(topic.topic_id);
        tasks.extend(topic.partitions.into_iter().map(|partition| MemberTask::active(source, partition)));
    }
    tasks
}
