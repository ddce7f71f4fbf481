//! The active controller's handling of broker requests, in two steps. When a request arrives, the controller
//! decides on a *plan*: the metadata records to append, and a provisional reply. Once the records are
//! committed, it builds the final reply.
//!
//! Other plans may be committed between those two steps. A heartbeat reply therefore reports the broker's state
//! in the committed metadata at reply time, and not the planned state, so that it never reveals an uncommitted
//! decision (CQ-11).

use std::sync::Arc;
use std::time::Duration;

use crate::cell::quorum::NotController;
use crate::ids::{BrokerEpoch, BrokerId, Offset};
use crate::metadata::peer::{
    BrokerHeartbeat, BrokerRejection, BrokerReply, BrokerReplyBody, BrokerRequest, BrokerRequestBody,
    HeartbeatReply,
};
use crate::metadata::{
    BrokerRegistrationAttempt, BrokerSessions, BrokerState, Controller, ExpiredSession, MetadataImage, Plan,
    PlanContext, SessionLimits,
};
use crate::time::{ArmedDeadline, Instant};
use crate::transport::LinkEvent;

/// The active controller's broker sessions, and the deadlines for fencing brokers and rebalancing leaders.
/// Empty on all other nodes.
#[derive(Debug, Default)]
pub struct BrokerSessionTracker {
    sessions: BrokerSessions,
    /// The time of the next preferred leader election (`leader.imbalance.check.interval.seconds`).
    rebalance_at: Option<Instant>,
    /// The earliest deadline for which the caller has set a timer, tracked to avoid redundant timers.
    armed_deadline: ArmedDeadline,
}

impl BrokerSessionTracker {
    /// Returns whether this node is the active controller and has started to track broker sessions.
    pub const fn is_active(&self) -> bool {
        self.sessions.is_active()
    }

    /// Starts fresh sessions for all unfenced brokers when this node becomes the active controller.
    ///
    /// `silent_predecessor` is the previous controller, if its timeout caused the election. Its broker session
    /// gets a shorter timeout, so that it is fenced sooner. Preferred leader elections run every
    /// `rebalance_interval`, or never if it is `None`.
    pub fn activate(
        &mut self,
        now: Instant,
        limits: SessionLimits,
        (image, silent_predecessor): (&MetadataImage, Option<BrokerId>),
        rebalance_interval: Option<Duration>,
    ) {
        self.sessions.configure(limits);
        self.sessions.activate(now, image, silent_predecessor);
        self.rebalance_at = rebalance_interval.map(|interval| now + interval);
    }

    /// Drops all sessions and deadlines when this node stops being the active controller.
    pub fn deactivate(&mut self) {
        self.sessions.deactivate();
        self.rebalance_at = None;
    }

    /// Returns mutable access to the broker sessions.
    pub const fn sessions_mut(&mut self) -> &mut BrokerSessions {
        &mut self.sessions
    }

    /// Updates a broker's session after the connection to that broker came up, was reset, or was refused.
    pub fn handle_link_event(&mut self, now: Instant, peer: BrokerId, link: LinkEvent) {
        match link {
            LinkEvent::Up => self.sessions.on_link_up(peer),
            LinkEvent::Reset => self.sessions.on_link_reset(now, peer),
            LinkEvent::Refused => self.sessions.on_link_refused(peer),
        }
    }

    /// Returns the next due task of the controller: fencing brokers whose sessions have expired, or rebalancing
    /// leaders. Call it repeatedly until it returns `None`. Returning a rebalance schedules the next one
    /// `interval` later; if `interval` is `None`, a due rebalance is dropped.
    pub fn take_due_task(&mut self, now: Instant, interval: Option<Duration>) -> Option<ControllerTask> {
        let expired = self.sessions.take_expired(now);
        if !expired.is_empty() {
            return Some(ControllerTask::Fence(expired));
        }
        self.rebalance_at.take_if(|at| *at <= now)?;
        self.rebalance_at = interval.map(|interval| now + interval);
        interval.map(|_| ControllerTask::RebalanceLeaders)
    }

    /// Records that the timer which the caller set for `at` has fired, so that `deadline_to_arm` can request a
    /// new one.
    pub fn handle_deadline(&mut self, at: Instant) {
        self.armed_deadline.on_fired(at);
    }

    /// Returns the time for which the caller must set a timer: the next session expiry or leader rebalance.
    /// Returns `None` if there is none, or if a timer is already set for that time or earlier.
    pub fn deadline_to_arm(&mut self) -> Option<Instant> {
        let next = self.sessions.next_timeout().into_iter().chain(self.rebalance_at).min();
        self.armed_deadline.arm(next)
    }
}

/// A task that the active controller must perform when a deadline passes.
#[derive(Debug)]
pub enum ControllerTask {
    /// Fence these brokers, whose sessions have expired, so that they lead no partitions.
    Fence(Vec<ExpiredSession>),
    /// Move partition leaderships back to the preferred leaders.
    RebalanceLeaders,
}

/// A request to the controller, together with the broker that sent it.
#[derive(Clone, Debug)]
pub struct ReceivedBrokerRequest {
    /// The id of the broker that sent the request.
    pub from: BrokerId,
    pub request: Arc<BrokerRequest>,
}

/// The provisional reply to a broker's request. The controller builds the final reply from it once the
/// request's metadata records are committed.
#[derive(Clone, Debug, PartialEq)]
pub enum PlannedBrokerReply {
    /// The broker is registered with this broker epoch.
    Registered(BrokerEpoch),
    /// The heartbeat was accepted. The committed metadata will determine whether the reply reports the broker
    /// as fenced or allowed to stop.
    Heartbeat(HeartbeatReply),
    /// The final reply body, which needs no adjustment after the commit.
    Final(BrokerReplyBody),
}

/// The controller's decision on a broker's request before the resulting metadata records are committed: the
/// reply that it plans to send, or the reason for rejecting the request.
pub type PlannedBrokerResult = Result<PlannedBrokerReply, BrokerRejection>;

/// Adds the reply to the plan for a report that the controller never rejects.
fn acknowledge(plan: Plan<()>) -> Plan<PlannedBrokerResult> {
    Plan { records: plan.records, response: Ok(PlannedBrokerReply::Final(BrokerReplyBody::HealthRecorded)) }
}

impl ReceivedBrokerRequest {
    /// Renews the broker's session if the request is a heartbeat whose epoch matches the committed
    /// registration. Returns whether the broker has a live session.
    pub fn record_heartbeat(
        &self,
        now: Instant,
        sessions: &mut BrokerSessions,
        image: &MetadataImage,
    ) -> bool {
        if let BrokerRequestBody::Heartbeat(heartbeat) = &self.request.body
            && image.broker(self.from).is_some_and(|committed| committed.epoch == heartbeat.broker_epoch)
        {
            sessions.record_heartbeat(now, self.from, heartbeat.broker_epoch, heartbeat.metadata_offset);
        }
        sessions.is_alive(now, self.from)
    }

    /// Records a registration request in `sessions`, and returns whether it must wait. The host then plans nothing
    /// and replies `NotController`, after which the brokers of all releases retry soon.
    pub fn should_defer(&self, sessions: &mut BrokerSessions) -> bool {
        let BrokerRequestBody::Register(details) = &self.request.body else { return false };
        // A broker that may have lost writes does not stay eligible, so it gains nothing from the wait.
        sessions.should_defer_registration(self.from) && details.clean_shutdown_epoch.is_some()
    }

    /// Decides which metadata records to append for the broker's request, and the provisional reply. `is_alive`
    /// is whether the broker has a live session, as returned by [`ReceivedBrokerRequest::record_heartbeat`].
    pub fn plan(
        &self,
        controller: &Controller,
        context: PlanContext<'_>,
        is_alive: bool,
    ) -> Plan<PlannedBrokerResult> {
        let id = self.from;
        match &self.request.body {
            BrokerRequestBody::Register(details) => {
                let incarnation = self.request.incarnation;
                let registration = BrokerRegistrationAttempt { id, incarnation, request: details.clone() };
                let plan = controller.plan_register_broker(context, &registration, is_alive);
                map_plan(plan, PlannedBrokerReply::Registered)
            }
            BrokerRequestBody::Heartbeat(heartbeat) => {
                map_plan(controller.plan_heartbeat(context, id, heartbeat), PlannedBrokerReply::Heartbeat)
            }
            BrokerRequestBody::AlterPartitions { broker_epoch, items } => {
                let plan = controller.plan_alter_partitions(context, id, *broker_epoch, items);
                map_plan(plan, |items| PlannedBrokerReply::Final(BrokerReplyBody::PartitionsAltered(items)))
            }
            BrokerRequestBody::ReplicaHealth { broker_epoch, items } => {
                let plan = controller.plan_replica_health(context, id, *broker_epoch, items);
                map_plan(plan, |()| PlannedBrokerReply::Final(BrokerReplyBody::HealthRecorded))
            }
            BrokerRequestBody::DiskHealth(report) => {
                let plan = controller.plan_disk_health(context, id, report);
                map_plan(plan, |()| PlannedBrokerReply::Final(BrokerReplyBody::HealthRecorded))
            }
            // The host passes the report to its `Healer`; the metadata do not change.
            BrokerRequestBody::Storage(_) => acknowledge(Plan { records: Vec::new(), response: () }),
            BrokerRequestBody::LogEnds { broker_epoch, items } => {
                let plan = controller.plan_log_ends(context, id, *broker_epoch, items);
                map_plan(plan, |()| PlannedBrokerReply::Final(BrokerReplyBody::HealthRecorded))
            }
            BrokerRequestBody::RetentionFloors(floors) => {
                acknowledge(controller.plan_retention_floors(floors))
            }
            BrokerRequestBody::DirectoryGeneration(generation) => {
                acknowledge(controller.plan_directory_generation(id, self.request.incarnation, *generation))
            }
            BrokerRequestBody::ProposePointers { broker_epoch, items } => {
                let plan = controller.plan_pointers(context, id, *broker_epoch, items);
                map_plan(plan, |()| PlannedBrokerReply::Final(BrokerReplyBody::PointersDecided))
            }
            BrokerRequestBody::AllocateProducerIds { broker_epoch } => {
                map_plan(controller.plan_allocate_producer_ids(id, *broker_epoch), |block| {
                    PlannedBrokerReply::Final(BrokerReplyBody::ProducerIds {
                        first: block.first,
                        len: block.len,
                    })
                })
            }
        }
    }

    /// Builds the final reply to the broker once the request's metadata records are committed and applied to
    /// `image`, or have failed to commit. A successful registration also starts the broker's session.
    ///
    /// `has_leader_lease` means that no other node can be leading the quorum. A heartbeat receives
    /// `NotController` without that lease, or if the committed registration has another broker epoch.
    pub fn reply(
        &self,
        now: Instant,
        sessions: &mut BrokerSessions,
        (image, has_leader_lease): (&MetadataImage, bool),
        outcome: Result<PlannedBrokerResult, NotController>,
    ) -> BrokerReply {
        let body = match outcome {
            Err(NotController) => BrokerReplyBody::NotController,
            Ok(Err(reason)) => BrokerReplyBody::Rejected(reason),
            Ok(Ok(PlannedBrokerReply::Registered(broker_epoch))) => {
                sessions.record_heartbeat(now, self.from, broker_epoch, Offset::default());
                BrokerReplyBody::Registered { broker_epoch }
            }
            Ok(Ok(PlannedBrokerReply::Heartbeat(planned))) => match &self.request.body {
                BrokerRequestBody::Heartbeat(heartbeat) if has_leader_lease => {
                    let reply = self.committed_heartbeat_reply(sessions, image, heartbeat, planned);
                    reply.map_or(BrokerReplyBody::NotController, BrokerReplyBody::Heartbeat)
                }
                _ => BrokerReplyBody::NotController,
            },
            Ok(Ok(PlannedBrokerReply::Final(body))) => body,
        };
        self.request.reply(body)
    }

    /// Builds a heartbeat reply from the broker's state in the committed metadata, and records in `sessions`
    /// that a stopping broker's shutdown has started. Returns `None` if the committed registration does not
    /// have the heartbeat's broker epoch.
    fn committed_heartbeat_reply(
        &self,
        sessions: &mut BrokerSessions,
        image: &MetadataImage,
        heartbeat: &BrokerHeartbeat,
        planned: HeartbeatReply,
    ) -> Option<HeartbeatReply> {
        let id = self.from;
        let registration = image.broker(id).filter(|committed| committed.epoch == heartbeat.broker_epoch)?;
        let can_stop = heartbeat.wants_shutdown
            && match registration.state {
                BrokerState::Active => false,
                BrokerState::Fenced => true,
                BrokerState::Stopping => {
                    sessions.start_shutdown(id, image.offset());
                    sessions.can_stop(id, image)
                }
            };
        let is_fenced = registration.state == BrokerState::Fenced;
        Some(HeartbeatReply { is_caught_up: planned.is_caught_up, is_fenced, can_stop })
    }
}

fn map_plan<T>(
    plan: Plan<Result<T, BrokerRejection>>,
    to_reply: impl FnOnce(T) -> PlannedBrokerReply,
) -> Plan<PlannedBrokerResult> {
    Plan { records: plan.records, response: plan.response.map(to_reply) }
}
