//! What the active controller answers to a broker: planned when the broker asks, and final once that is committed.
//!
//! Between the two, other plans may have been committed. So a heartbeat is answered with what the committed metadata say
//! of the broker then, whatever was planned (CQ-11).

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

/// What the active controller knows of living brokers, and what it must do at which time. It is empty on
/// other nodes.
#[derive(Debug, Default)]
pub struct Seat {
    sessions: Sessions,
    /// When leaders are brought back next (`leader.imbalance.check.interval.seconds`).
    rebalance_at: Option<Instant>,
    /// The earliest deadline that the host knows of.
    alarm: Alarm,
}

impl Seat {
    /// Whether this node is the active controller, and has begun to listen to brokers.
    pub const fn is_taken(&self) -> bool {
        self.sessions.is_active()
    }

    /// This node has become the active controller: all sessions begin afresh. `silent` is the one whose silence made it so,
    /// and leaders are brought back every `rebalance_interval`.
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

    /// This node is not the active controller any more.
    pub fn leave(&mut self) {
        self.sessions.end();
        self.rebalance_at = None;
    }

    /// The sessions of brokers.
    pub const fn sessions(&mut self) -> &mut Sessions {
        &mut self.sessions
    }

    /// News of the way to a broker.
    pub fn link(&mut self, now: Instant, peer: BrokerId, link: LinkEvent) {
        match link {
            LinkEvent::Up => self.sessions.link_up(peer),
            LinkEvent::Reset => self.sessions.link_reset(now, peer),
            LinkEvent::Refused => self.sessions.link_refused(peer),
        }
    }

    /// What the active controller is to do now, one after the other. Leaders are brought back again an `interval` later.
    pub fn duty(&mut self, now: Instant, interval: Option<Duration>) -> Option<Duty> {
        let expired = self.sessions.expired(now);
        if !expired.is_empty() {
            return Some(Duty::Fence(expired));
        }
        self.rebalance_at.take_if(|at| *at <= now)?;
        self.rebalance_at = interval.map(|interval| now + interval);
        interval.map(|_| Duty::RebalanceLeaders)
    }

    /// The deadline `at` has passed.
    pub fn due(&mut self, at: Instant) {
        self.alarm.fired(at);
    }

    /// The next deadline, if the host does not know of it or an earlier one yet.
    pub fn deadline_to_arm(&mut self) -> Option<Instant> {
        let next = self.sessions.next_timeout().into_iter().chain(self.rebalance_at).min();
        self.alarm.arm(next)
    }
}

/// What the active controller does in time.
#[derive(Debug)]
pub enum Duty {
    /// These brokers are silent: they are to lead nothing any more.
    Fence(Vec<Expired>),
    /// Preferred leaders are to lead again.
    RebalanceLeaders,
}

/// A broker that asks.
#[derive(Clone, Debug)]
pub struct Asker {
    /// Who.
    pub from: BrokerId,
    pub request: Arc<BrokerRequest>,
}

/// What was planned for a request.
#[derive(Clone, Debug, PartialEq)]
pub enum Decided {
    /// The broker has this registration.
    Registered(BrokerEpoch),
    /// The broker lives; the metadata will say how it stands.
    Lives(HeartbeatReply),
    /// This is the answer.
    Done(BrokerReplyBody),
}

/// A plan's answer: what was decided, or why the broker is refused.
pub type RegistrationResult = Result<Decided, BrokerRefusal>;

impl Asker {
    /// Takes note of a sign of life, by the committed metadata. Whether a process of that broker is alive.
    pub fn note(&self, now: Instant, sessions: &mut Sessions, image: &MetadataImage) -> bool {
        if let BrokerRequestBody::Heartbeat(heartbeat) = &self.request.body
            && image.broker(self.from).is_some_and(|known| known.epoch == heartbeat.broker_epoch)
        {
            sessions.heard(now, self.from, heartbeat.broker_epoch, heartbeat.metadata_offset);
        }
        sessions.is_alive(now, self.from)
    }

    /// Plans what the broker asks for. `is_alive` is what [`Asker::note`] said.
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

    /// The reply, now that the plan is committed and in `image`, or will never be. `is_followed` tells whether nobody else
    /// can lead the quorum.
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

    /// What the committed metadata say of a broker; nothing if they do not know this process of it.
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
