//! Broker registration on a simulated node. Every node runs the lifecycle of its own registration. The active
//! controller also handles the registrations and heartbeats of all brokers.

use super::config::NodeConfig;
use super::here::Alarm;
use super::log_dir::LogDir;
use super::meta::{Meta, Then};
use crate::direct::env::Env;
use crate::direct::message::{Due, Message};
use crate::shared::check::lease::{self, Heartbeats};
use highwater_broker::registration::{rebalance_interval, session_limits};
use highwater_broker::start::founding::lifecycle_config;
use highwater_core::cell::quorum::NotController;
use highwater_core::ids::{BrokerEpoch, BrokerId, DirectoryId};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::metadata::peer::{BrokerRequest, RegisterBroker};
use highwater_core::metadata::{FORMAT_FEATURE, FORMAT_NEWEST, FeatureRange, announce_settings};
use highwater_core::registration::desk::{Asker, Duty, RegistrationResult, Seat};
use highwater_core::registration::{self, BrokerLifecycle, Effect, Input};
use highwater_core::time::Now;
use highwater_core::transport::LinkEvent;
use std::sync::Arc;

/// The registration state of one incarnation of a node: its broker lifecycle, and the broker sessions that it
/// tracks while it is the active controller.
#[derive(Debug)]
pub(crate) struct Broker {
    incarnation: [u8; 16],
    lifecycle: BrokerLifecycle,
    outbox: Outbox<Effect>,
    alarm: Alarm,
    seat: Seat,
    heartbeats: Heartbeats,
    /// The controller that was last reported to the broker lifecycle.
    controller: Option<BrokerId>,
}

impl Broker {
    /// Creates the registration state for a process that has just started.
    pub(crate) fn new(
        env: &mut Env,
        config: &NodeConfig,
        directory: DirectoryId,
        log_dir: &mut LogDir,
    ) -> Self {
        let incarnation = registration::incarnation(log_dir.remembered, env.fresh().to_be_bytes());
        let mut features = vec![FeatureRange { name: FORMAT_FEATURE.to_owned(), min: 1, max: FORMAT_NEWEST }];
        features.extend(announce_settings(&config.settings, true));
        let announced = RegisterBroker {
            directory_id: directory.0,
            endpoints: Vec::new(),
            rack: None,
            features,
            // Remove the clean-shutdown marker before any log is opened.
            clean_stop_of: log_dir.clean_stop_of.take(),
        };
        Self {
            incarnation,
            lifecycle: BrokerLifecycle::new(incarnation, announced, lifecycle_config(&config.broker)),
            outbox: Outbox::new(),
            alarm: Alarm::default(),
            seat: Seat::default(),
            heartbeats: Heartbeats::default(),
            controller: None,
        }
    }

    /// Records the current controller. Returns `true` if it has changed, in which case the caller must report
    /// it to the broker lifecycle.
    pub(crate) fn knows_another_controller(&mut self, controller: Option<BrokerId>) -> bool {
        std::mem::replace(&mut self.controller, controller) != controller
    }

    /// Returns the incarnation id that identifies this process in the metadata.
    pub(crate) const fn incarnation(&self) -> [u8; 16] {
        self.incarnation
    }

    /// Returns the broker epoch of the current registration, or `None` if the broker is not registered.
    pub(crate) const fn epoch(&self) -> Option<BrokerEpoch> {
        self.lifecycle.epoch()
    }

    /// Whether the broker's lease is valid, so that no controller can have fenced the broker for missed
    /// heartbeats and elected other leaders.
    pub(crate) fn holds_lease(&self, now: Now) -> bool {
        self.lifecycle.holds_lease(now.mono)
    }

    /// Checks O48: the broker's lease ends before a controller may fence the broker, and a fenced broker holds
    /// no lease.
    pub(crate) fn judge_lease(&self, env: &mut Env, id: BrokerId) {
        env.truth.judge("O48", self.heartbeats.bound_the_lease(id, |at| self.lifecycle.holds_lease(at)));
        if let Some(epoch) = self.epoch().filter(|_| self.holds_lease(env.clock())) {
            env.truth.judge("O48", lease::holder_is_not_fenced(&env.truth.image, id, epoch));
        }
    }

    /// Passes an input to the broker lifecycle. Returns the effects that the rest of the node must carry out.
    pub(crate) fn input(&mut self, env: &mut Env, input: Input) -> Vec<Effect> {
        if let Input::Reply(reply) = &input {
            self.heartbeats.answered(reply);
        }
        self.lifecycle.handle(env.clock(), input, &mut self.outbox);
        self.run(env)
    }

    /// Handles the timer of the broker lifecycle and of the controller's broker sessions; the deadline may have
    /// moved since the timer was set. Returns the effects that the rest of the node must carry out.
    pub(crate) fn due(&mut self, env: &mut Env, meta: &mut Meta) -> Vec<Effect> {
        self.alarm = Alarm::default();
        self.lifecycle.handle_timeout(env.clock(), &mut self.outbox);
        self.control(env, meta);
        self.run(env)
    }

    /// Sends the lifecycle's requests and re-arms the timers. Returns all other effects of the lifecycle.
    fn run(&mut self, env: &mut Env) -> Vec<Effect> {
        let mut asked = Vec::new();
        for effect in self.outbox.drain() {
            match effect {
                Effect::Send { to, request } => {
                    self.heartbeats.sent(env.clock().mono, &request);
                    env.send_to(to, Message::BrokerRequest(request));
                }
                effect => asked.push(effect),
            }
        }
        env.here.holds_lease = self.holds_lease(env.clock());
        if env.truth.is_checking {
            self.lifecycle.assert_invariants();
            self.judge_lease(env, env.here.broker());
        }
        self.alarm.set(env, self.lifecycle.next_timeout(), Due::Broker);
        if let Some(next) = self.seat.deadline_to_arm() {
            env.wake(next, Due::Broker);
        }
        asked
    }

    /// Starts or stops tracking broker sessions if this node has become, or has ceased to be, the active
    /// controller.
    pub(crate) fn controller_changed(&mut self, env: &mut Env, meta: &mut Meta) {
        let is_active = meta.quorum().is_active();
        if is_active == self.seat.is_taken() {
            return;
        }
        if !is_active {
            return self.seat.leave();
        }
        let known = (&**meta.image(), meta.quorum().silent_predecessor());
        let config = &meta.disk.config.broker;
        self.seat.take(env.clock().mono, session_limits(config), known, rebalance_interval(config));
        let features = [(FORMAT_FEATURE, FORMAT_NEWEST)];
        let plan = meta.plan(|controller, _| controller.plan_cluster("simulated-cluster-0000", &features));
        if let Some(plan) = plan.filter(|plan| !plan.records.is_empty()) {
            meta.submit(env, plan.records, Then::Nobody);
        }
    }

    /// Notifies the broker session tracker that the connection to `peer` is established (`is_up`), or that the
    /// peer's process has ended.
    pub(crate) fn link(&mut self, now: Now, meta: &Meta, peer: BrokerId, is_up: bool) {
        self.seat.sessions().note_registrations(meta.image());
        let links = if is_up { &[LinkEvent::Up][..] } else { &[LinkEvent::Reset, LinkEvent::Refused] };
        links.iter().for_each(|link| self.seat.link(now.mono, peer, *link));
    }

    /// Runs the active controller's timed tasks: fencing brokers whose sessions have expired, and restoring
    /// preferred leaders.
    fn control(&mut self, env: &mut Env, meta: &mut Meta) {
        let now = env.clock().mono;
        self.seat.due(now);
        let interval = rebalance_interval(&meta.disk.config.broker);
        while let Some(duty) = self.seat.duty(now, interval) {
            let plan = meta.plan(|controller, context| match duty {
                Duty::Fence(expired) => {
                    let silent: Vec<_> = expired.iter().map(|expired| expired.id).collect();
                    env.tell(format_args!("fences {silent:?}"));
                    controller.plan_fence_brokers(context, &silent).records
                }
                Duty::RebalanceLeaders => controller.plan_rebalance_leaders(context).records,
            });
            if let Some(records) = plan.filter(|records| !records.is_empty()) {
                meta.submit(env, records, Then::Nobody);
            }
        }
    }

    /// Handles a broker's request to the controller. The requester may be this node's own broker.
    pub(crate) fn request(&mut self, env: &mut Env, meta: &mut Meta, from: BrokerId, request: BrokerRequest) {
        let asker = Asker { from, request: Arc::new(request) };
        let is_alive = asker.note(env.clock().mono, self.seat.sessions(), meta.image());
        match meta.plan(|controller, context| asker.plan(controller, context, is_alive)) {
            Some(plan) => meta.submit(env, plan.records, Then::Broker(asker, plan.response)),
            None => self.answer(env, meta, &asker, Err(NotController)),
        }
    }

    /// Replies to a broker's request once the planned records are committed, or once this node turns out not to
    /// be the active controller.
    pub(crate) fn answer(
        &mut self,
        env: &mut Env,
        meta: &Meta,
        asker: &Asker,
        outcome: Result<RegistrationResult, NotController>,
    ) {
        let now = env.clock().mono;
        let committed = (&**meta.image(), meta.quorum().is_followed(now));
        let reply = asker.reply(now, self.seat.sessions(), committed, outcome);
        env.send_to(asker.from, Message::BrokerReply(reply));
    }
}
