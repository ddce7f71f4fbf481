//! Broker registration on a simulated node. Every node runs the lifecycle of its own registration. The active
//! controller also handles the registrations and heartbeats of all brokers.

use super::config::NodeConfig;
use super::log_dir::LogDir;
use super::meta::{CommitWaiter, MetadataReplica};
use super::step_context::WakeupTimer;
use crate::direct::env::SimEnv;
use crate::direct::message::{NodeTimer, SimMessage};
use crate::shared::check::lease::{self, HeartbeatHistory};
use highwater_broker::registration::{rebalance_interval, session_limits};
use highwater_broker::start::bootstrap::lifecycle_config;
use highwater_core::cell::quorum::NotController;
use highwater_core::ids::{BrokerEpoch, BrokerId, DirectoryId};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::metadata::peer::{BrokerRequest, RegisterBroker};
use highwater_core::metadata::{FORMAT_FEATURE, FORMAT_NEWEST, FeatureRange, announce_settings};
use highwater_core::registration::handler::{
    BrokerSessionTracker, ControllerTask, PlannedBrokerResult, ReceivedBrokerRequest,
};
use highwater_core::registration::{self, BrokerLifecycle, LifecycleEffect, LifecycleInput};
use highwater_core::time::Now;
use highwater_core::transport::LinkEvent;
use std::sync::Arc;

/// The registration state of one incarnation of a node: its broker lifecycle, and the broker sessions that it
/// tracks while it is the active controller.
#[derive(Debug)]
pub(crate) struct SimBroker {
    incarnation: [u8; 16],
    lifecycle: BrokerLifecycle,
    outbox: Outbox<LifecycleEffect>,
    wakeup_timer: WakeupTimer,
    session_tracker: BrokerSessionTracker,
    heartbeats: HeartbeatHistory,
    /// The controller that was last reported to `BrokerLifecycle`, the state machine that registers this
    /// broker, or `None` if no controller is known.
    controller: Option<BrokerId>,
}

impl SimBroker {
    /// Creates the registration state for a process that has just started. Moves the clean-shutdown marker from
    /// `log_dir` into the registration request. `directory` is the id of the node's disk.
    pub(crate) fn new(
        env: &mut SimEnv,
        config: &NodeConfig,
        directory: DirectoryId,
        log_dir: &mut LogDir,
    ) -> Self {
        let incarnation =
            registration::incarnation(log_dir.persisted_broker_epoch, env.next_id().to_be_bytes());
        let mut features = vec![FeatureRange { name: FORMAT_FEATURE.to_owned(), min: 1, max: FORMAT_NEWEST }];
        features.extend(announce_settings(&config.settings, true));
        let registration_request = RegisterBroker {
            directory_id: directory.0,
            endpoints: Vec::new(),
            rack: None,
            features,
            // Remove the clean-shutdown marker before any log is opened.
            clean_shutdown_epoch: log_dir.clean_shutdown_epoch.take(),
        };
        Self {
            incarnation,
            lifecycle: BrokerLifecycle::new(
                incarnation,
                registration_request,
                lifecycle_config(&config.broker),
            ),
            outbox: Outbox::new(),
            wakeup_timer: WakeupTimer::default(),
            session_tracker: BrokerSessionTracker::default(),
            heartbeats: HeartbeatHistory::default(),
            controller: None,
        }
    }

    /// Records the current controller. Returns `true` if it has changed, in which case the caller must report
    /// it to the broker lifecycle.
    pub(crate) fn update_controller(&mut self, controller: Option<BrokerId>) -> bool {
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

    /// Whether the broker's lease, which successful heartbeats to the controller extend, is still valid. While
    /// it is, no controller can have fenced the broker for missed heartbeats and elected other leaders.
    pub(crate) fn holds_lease(&self, now: Now) -> bool {
        self.lifecycle.has_lease(now.mono)
    }

    /// Checks O48: the broker's lease ends before a controller may fence the broker, and a fenced broker holds
    /// no lease.
    pub(crate) fn check_lease(&self, env: &mut SimEnv, id: BrokerId) {
        env.oracle_state
            .check("O48", self.heartbeats.check_lease_bound(id, |at| self.lifecycle.has_lease(at)));
        if let Some(epoch) = self.epoch().filter(|_| self.holds_lease(env.clock())) {
            env.oracle_state.check("O48", lease::check_holder_not_fenced(&env.oracle_state.image, id, epoch));
        }
    }

    /// Passes an input to `BrokerLifecycle`, the state machine for this broker's registration and heartbeats,
    /// and sends its requests to the controller. Returns its other effects, which the caller must carry out.
    pub(crate) fn input(&mut self, env: &mut SimEnv, input: LifecycleInput) -> Vec<LifecycleEffect> {
        if let LifecycleInput::Reply(reply) = &input {
            self.heartbeats.record_reply(reply);
        }
        self.lifecycle.handle(env.clock(), input, &mut self.outbox);
        self.drain_effects(env)
    }

    /// Runs the due work of the broker's registration, such as heartbeats, and the due tasks of the active
    /// controller, such as fencing. Returns the effects that the caller must carry out. The timer may fire when
    /// nothing is due.
    pub(crate) fn handle_timeout(
        &mut self,
        env: &mut SimEnv,
        meta: &mut MetadataReplica,
    ) -> Vec<LifecycleEffect> {
        self.wakeup_timer = WakeupTimer::default();
        self.lifecycle.handle_timeout(env.clock(), &mut self.outbox);
        self.run_controller_tasks(env, meta);
        self.drain_effects(env)
    }

    /// Sends the requests that `BrokerLifecycle` has queued for the controller, and re-arms the timers. Returns
    /// its other effects, which the caller must carry out.
    fn drain_effects(&mut self, env: &mut SimEnv) -> Vec<LifecycleEffect> {
        let mut effects = Vec::new();
        for effect in self.outbox.drain() {
            match effect {
                LifecycleEffect::Send { to, request } => {
                    self.heartbeats.record_request(env.clock().mono, &request);
                    env.send_to(to, SimMessage::BrokerRequest(request));
                }
                effect => effects.push(effect),
            }
        }
        env.current_node.holds_lease = self.holds_lease(env.clock());
        if env.oracle_state.is_checking {
            self.lifecycle.assert_invariants();
            self.check_lease(env, env.current_node.broker());
        }
        self.wakeup_timer.set(env, self.lifecycle.next_timeout(), NodeTimer::Broker);
        if let Some(next) = self.session_tracker.deadline_to_arm() {
            env.schedule_wakeup(next, NodeTimer::Broker);
        }
        effects
    }

    /// Starts or stops tracking broker sessions if this node has become, or has ceased to be, the active
    /// controller. If the cluster has no id yet, a new controller also submits the records for the id and the
    /// feature levels.
    pub(crate) fn sync_session_tracking(&mut self, env: &mut SimEnv, meta: &mut MetadataReplica) {
        let is_active = meta.quorum().is_active();
        if is_active == self.session_tracker.is_active() {
            return;
        }
        if !is_active {
            return self.session_tracker.deactivate();
        }
        let metadata_view = (&**meta.image(), meta.quorum().silent_predecessor());
        let config = &meta.disk.config.broker;
        self.session_tracker.activate(
            env.clock().mono,
            session_limits(config),
            metadata_view,
            rebalance_interval(config),
        );
        let features = [(FORMAT_FEATURE, FORMAT_NEWEST)];
        let plan = meta.plan(|controller, _| controller.plan_cluster("simulated-cluster-0000", &features));
        if let Some(plan) = plan.filter(|plan| !plan.records.is_empty()) {
            meta.submit(env, plan.records, CommitWaiter::NoReply);
        }
    }

    /// Notifies the broker session tracker that the connection to `peer` is established (`is_up`), or that the
    /// peer's process has ended.
    pub(crate) fn handle_link_change(
        &mut self,
        now: Now,
        meta: &MetadataReplica,
        peer: BrokerId,
        is_up: bool,
    ) {
        self.session_tracker.sessions_mut().sync_registrations(meta.image());
        let events = if is_up { &[LinkEvent::Up][..] } else { &[LinkEvent::Reset, LinkEvent::Refused] };
        events.iter().for_each(|event| self.session_tracker.handle_link_event(now.mono, peer, *event));
    }

    /// Runs the active controller's timed tasks: fencing brokers whose sessions have expired, and restoring
    /// preferred leaders.
    fn run_controller_tasks(&mut self, env: &mut SimEnv, meta: &mut MetadataReplica) {
        let now = env.clock().mono;
        self.session_tracker.handle_deadline(now);
        let interval = rebalance_interval(&meta.disk.config.broker);
        while let Some(task) = self.session_tracker.take_due_task(now, interval) {
            let plan = meta.plan(|controller, context| match task {
                ControllerTask::Fence(expired) => {
                    let expired_ids: Vec<_> = expired.iter().map(|expired| expired.id).collect();
                    env.record_key_event(format_args!("fences {expired_ids:?}"));
                    controller.plan_fence_brokers(context, &expired_ids).records
                }
                ControllerTask::RebalanceLeaders => controller.plan_rebalance_leaders(context).records,
            });
            if let Some(records) = plan.filter(|records| !records.is_empty()) {
                meta.submit(env, records, CommitWaiter::NoReply);
            }
        }
    }

    /// Handles a broker's request to the controller: records it if it is a heartbeat, plans the metadata
    /// records, and replies once they are committed. Replies with `NotController` unless this node is the
    /// active controller. The requester may be this node's own broker.
    pub(crate) fn handle_request(
        &mut self,
        env: &mut SimEnv,
        meta: &mut MetadataReplica,
        from: BrokerId,
        request: BrokerRequest,
    ) {
        let requester = ReceivedBrokerRequest { from, request: Arc::new(request) };
        if requester.should_defer(self.session_tracker.sessions_mut()) {
            return self.reply_to_broker(env, meta, &requester, Err(NotController));
        }
        let is_alive =
            requester.record_heartbeat(env.clock().mono, self.session_tracker.sessions_mut(), meta.image());
        match meta.plan(|controller, context| requester.plan(controller, context, is_alive)) {
            Some(plan) => meta.submit(env, plan.records, CommitWaiter::Broker(requester, plan.response)),
            None => self.reply_to_broker(env, meta, &requester, Err(NotController)),
        }
    }

    /// Replies to a broker's request once the planned records are committed, or once this node turns out not to
    /// be the active controller.
    pub(crate) fn reply_to_broker(
        &mut self,
        env: &mut SimEnv,
        meta: &MetadataReplica,
        requester: &ReceivedBrokerRequest,
        outcome: Result<PlannedBrokerResult, NotController>,
    ) {
        let now = env.clock().mono;
        let committed = (&**meta.image(), meta.quorum().has_leader_lease(now));
        let reply = requester.reply(now, self.session_tracker.sessions_mut(), committed, outcome);
        env.send_to(requester.from, SimMessage::BrokerReply(reply));
    }
}
