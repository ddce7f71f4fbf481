//! The active controller's handling of broker requests. A reply is planned when the request arrives, and
//! finalised once the plan is committed.
//!
//! Other plans may be committed between those two steps. A heartbeat reply therefore reports the broker's state
//! in the committed metadata at reply time, regardless of what was planned (CQ-11).

use std::sync::Arc;
use std::time::Duration;

use crate::cell::quorum::NotController;
use crate::ids::{BrokerEpoch, BrokerId, Offset};
use crate::metadata::peer::{
    BrokerHeartbeat, BrokerRefusal, BrokerReply, BrokerReplyBody, BrokerRequest, BrokerRequestBody,
    HeartbeatReply,
};
use crate::metadata::{
    BrokerState, Controller, Expired, MetadataImage, Plan, PlanContext, Registration, SessionLimits, Sessions,
};
use crate::time::{Alarm, Instant};
use crate::transport::LinkEvent;

/// The active controller's broker sessions, and the deadlines for fencing brokers and rebalancing leaders.
/// Empty on all other nodes.
#[derive(Debug, Default)]
pub struct Seat {
    sessions: Sessions,
    /// The time of the next preferred leader election (`leader.imbalance.check.interval.seconds`).
    rebalance_at: Option<Instant>,
    /// The earliest deadline that the host has armed.
    alarm: Alarm,
}

impl Seat {
    /// Returns whether this node is the active controller and has started to track broker sessions.
    pub const fn is_taken(&self) -> bool {
        self.sessions.is_active()
    }

    /// Starts fresh sessions for all brokers when this node becomes the active controller. `silent_predecessor`
    /// is the previous controller, if its silence caused the election. Preferred leader elections run every
    /// `rebalance_interval`.
    pub fn take(
        &mut self,
        now: Instant,
        limits: SessionLimits,
        (image, silent): (&MetadataImage, Option<BrokerId>),
        rebalance_interval: Option<Duration>,
    ) {
        self.sessions.configure(limits);
        self.sessions.begin(now, image, silent);
        self.rebalance_at = rebalance_interval.map(|interval| now + interval);
    }

    /// Drops all sessions and deadlines when this node stops being the active controller.
    pub fn leave(&mut self) {
        self.sessions.end();
        self.rebalance_at = None;
    }

    /// Returns mutable access to the broker sessions.
    pub const fn sessions(&mut self) -> &mut Sessions {
        &mut self.sessions
    }

    /// Updates a broker's session after the connection to that broker came up, was reset, or was refused.
    pub fn link(&mut self, now: Instant, peer: BrokerId, link: LinkEvent) {
        match link {
            LinkEvent::Up => self.sessions.link_up(peer),
            LinkEvent::Reset => self.sessions.link_reset(now, peer),
            LinkEvent::Refused => self.sessions.link_refused(peer),
        }
    }

    /// Returns the next task that is due, if any. Call it repeatedly until it returns `None`. Returning a
    /// leader rebalance schedules the next one `interval` later.
    pub fn duty(&mut self, now: Instant, interval: Option<Duration>) -> Option<Duty> {
        let expired = self.sessions.expired(now);
        if !expired.is_empty() {
            return Some(Duty::Fence(expired));
        }
        self.rebalance_at.take_if(|at| *at <= now)?;
        self.rebalance_at = interval.map(|interval| now + interval);
        interval.map(|_| Duty::RebalanceLeaders)
    }

    /// Records that the host has fired the deadline `at`.
    pub fn due(&mut self, at: Instant) {
        self.alarm.fired(at);
    }

    /// Returns the next deadline for the host to arm, or `None` if the host has already armed that deadline or
    /// an earlier one.
    pub fn deadline_to_arm(&mut self) -> Option<Instant> {
        let next = self.sessions.next_timeout().into_iter().chain(self.rebalance_at).min();
        self.alarm.arm(next)
    }
}

/// A task that the active controller must perform when a deadline passes.
#[derive(Debug)]
pub enum Duty {
    /// Fence these brokers, whose sessions have expired, so that they lead no partitions.
    Fence(Vec<Expired>),
    /// Move partition leaderships back to the preferred leaders.
    RebalanceLeaders,
}

/// A request to the controller, together with the broker that sent it.
#[derive(Clone, Debug)]
pub struct Asker {
    /// The id of the broker that sent the request.
    pub from: BrokerId,
    pub request: Arc<BrokerRequest>,
}

/// The result of planning a broker's request, from which the reply is built once the plan is committed.
#[derive(Clone, Debug, PartialEq)]
pub enum Decided {
    /// The broker is registered with this broker epoch.
    Registered(BrokerEpoch),
    /// The heartbeat was accepted. The committed metadata will determine whether the reply reports the broker
    /// as fenced or allowed to stop.
    Lives(HeartbeatReply),
    /// The final reply body, which needs no adjustment after the commit.
    Done(BrokerReplyBody),
}

/// The response of a plan for a broker's request: the planned reply, or the reason for rejecting the request.
pub type RegistrationResult = Result<Decided, BrokerRefusal>;

impl Asker {
    /// Renews the broker's session if the request is a heartbeat whose epoch matches the committed
    /// registration. Returns whether the broker has a live session.
    pub fn note(&self, now: Instant, sessions: &mut Sessions, image: &MetadataImage) -> bool {
        if let BrokerRequestBody::Heartbeat(heartbeat) = &self.request.body
            && image.broker(self.from).is_some_and(|known| known.epoch == heartbeat.broker_epoch)
        {
            sessions.heard(now, self.from, heartbeat.broker_epoch, heartbeat.metadata_offset);
        }
        sessions.is_alive(now, self.from)
    }

    /// Plans the metadata records and the reply for the broker's request. `is_alive` is the result of
    /// [`RequestingBroker::record_heartbeat`].
    pub fn plan(
        &self,
        controller: &Controller,
        context: PlanContext<'_>,
        is_alive: bool,
    ) -> Plan<RegistrationResult> {
        let id = self.from;
        match &self.request.body {
            BrokerRequestBody::Register(announced) => {
                let incarnation = self.request.incarnation;
                let registration = Registration { id, incarnation, announced: announced.clone() };
                let plan = controller.plan_register_broker(context, &registration, is_alive);
                decided(plan, Decided::Registered)
            }
            BrokerRequestBody::Heartbeat(heartbeat) => {
                decided(controller.plan_heartbeat(context, id, heartbeat), Decided::Lives)
            }
            BrokerRequestBody::AlterPartitions { broker_epoch, items } => {
                let plan = controller.plan_alter_partitions(context, id, *broker_epoch, items);
                decided(plan, |items| Decided::Done(BrokerReplyBody::PartitionsAltered(items)))
            }
            BrokerRequestBody::ReplicaHealth { broker_epoch, items } => {
                let plan = controller.plan_replica_health(context, id, *broker_epoch, items);
                decided(plan, |()| Decided::Done(BrokerReplyBody::ReplicaHealthNoted))
            }
            BrokerRequestBody::DiskHealth(report) => {
                let plan = controller.plan_disk_health(context, id, report);
                decided(plan, |()| Decided::Done(BrokerReplyBody::ReplicaHealthNoted))
            }
            BrokerRequestBody::ProposePointers { broker_epoch, items } => {
                let plan = controller.plan_pointers(context, id, *broker_epoch, items);
                decided(plan, |()| Decided::Done(BrokerReplyBody::PointersDecided))
            }
            BrokerRequestBody::AllocateProducerIds { broker_epoch } => {
                decided(controller.plan_allocate_producer_ids(id, *broker_epoch), |block| {
                    Decided::Done(BrokerReplyBody::ProducerIds { first: block.first, len: block.len })
                })
            }
        }
    }

    /// Builds the reply once the plan is committed and applied to `image`, or has failed. `has_leader_lease`
    /// means that no other node can be leading the quorum; without it, a heartbeat receives `NotController`.
    pub fn reply(
        &self,
        now: Instant,
        sessions: &mut Sessions,
        (image, is_followed): (&MetadataImage, bool),
        outcome: Result<RegistrationResult, NotController>,
    ) -> BrokerReply {
        let body = match outcome {
            Err(NotController) => BrokerReplyBody::NotController,
            Ok(Err(why)) => BrokerReplyBody::Refused(why),
            Ok(Ok(Decided::Registered(broker_epoch))) => {
                sessions.heard(now, self.from, broker_epoch, Offset::default());
                BrokerReplyBody::Registered { broker_epoch }
            }
            Ok(Ok(Decided::Lives(planned))) => match &self.request.body {
                BrokerRequestBody::Heartbeat(heartbeat) if is_followed => {
                    let stands = self.stands(sessions, image, heartbeat, planned);
                    stands.map_or(BrokerReplyBody::NotController, BrokerReplyBody::Heartbeat)
                }
                _ => BrokerReplyBody::NotController,
            },
            Ok(Ok(Decided::Done(body))) => body,
        };
        self.request.reply(body)
    }

    /// Builds a heartbeat reply from the broker's state in the committed metadata. Returns `None` if the
    /// committed registration does not have the heartbeat's broker epoch.
    fn stands(
        &self,
        sessions: &mut Sessions,
        image: &MetadataImage,
        heartbeat: &BrokerHeartbeat,
        planned: HeartbeatReply,
    ) -> Option<HeartbeatReply> {
        let id = self.from;
        let registration = image.broker(id).filter(|known| known.epoch == heartbeat.broker_epoch)?;
        let may_stop = heartbeat.wants_shutdown
            && match registration.state {
                BrokerState::Active => false,
                BrokerState::Fenced => true,
                BrokerState::Stopping => {
                    sessions.stops_behind(id, image.offset());
                    sessions.may_stop(id, image)
                }
            };
        let is_fenced = registration.state == BrokerState::Fenced;
        Some(HeartbeatReply { is_caught_up: planned.is_caught_up, is_fenced, may_stop })
    }
}

fn decided<T>(
    plan: Plan<Result<T, BrokerRefusal>>,
    then: impl FnOnce(T) -> Decided,
) -> Plan<RegistrationResult> {
    Plan { records: plan.records, response: plan.response.map(then) }
}
