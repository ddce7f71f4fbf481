//! The broker's side of registration. [`BrokerMembership`] drives the broker lifecycle machine: it feeds the
//! machine with replies, metadata and timeouts, and sends the machine's requests to the active controller.

use super::is_only_broker;
use crate::controller::ControllerCell;
use crate::partition::PartitionShell;
use crate::peers::FrameHandler;
use crate::registration::producer_ids::ProducerIdPool;
use crate::replication::{IsrChannel, Replication};
use crate::runtime::cell::CellLock;
use crate::runtime::timers::DeadlineHandler;
use crate::storage::log::DataDir;
use crate::view::{NodeView, UNREGISTERED};
use highwater_core::ids::{BrokerEpoch, BrokerId, LeaderEpoch, TopicPartition};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::metadata::peer::{
    AlterPartition, BROKER_MESSAGE_VERSION, BrokerReply, BrokerRequest, BrokerRequestBody, DiskReport,
    RegisterBroker,
};
use highwater_core::metadata::{CommittedMetadata, MetadataImage, OverriddenSetting};
use highwater_core::registration::{
    BrokerLifecycle, LifecycleConfig, LifecycleEffect, LifecycleInput, RegistrationState,
};
use highwater_core::replica::LogSummary;
use highwater_core::tier::PointerProposal;
use highwater_core::time::{ArmedDeadline, Instant};
use highwater_core::transport::{Frame, FrameKind, PeerIdentity, TrafficClass};
use parking_lot::Mutex;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;

/// The initial parameters of a process's [`BrokerMembership`].
#[derive(Clone, Debug)]
pub struct MembershipSetup {
    /// The node's id.
    pub id: BrokerId,
    /// The random id that distinguishes this process from earlier and later runs of the same node.
    pub incarnation: [u8; 16],
    /// The registration request that describes this broker to the controller.
    pub registration: RegisterBroker,
    /// The timing of heartbeats and other requests to the controller.
    pub config: LifecycleConfig,
    /// The broker epoch, if this node is the cluster's only node and has already registered itself. `None` if
    /// the broker has yet to register through the active controller.
    pub epoch: Option<BrokerEpoch>,
    /// Whether the node has the broker role. A node without that role never registers.
    pub is_broker: bool,
}

/// The mutable state of a [`BrokerMembership`], protected by its lock.
struct MembershipState {
    machine: BrokerLifecycle,
    out: Outbox<LifecycleEffect>,
    /// Whether the broker sends requests to the active controller. `false` as long as a self-registered broker
    /// is the only one in the cluster.
    uses_controller: bool,
    armed_deadline: ArmedDeadline,
}

/// This process's membership in the cluster as a broker. It registers with the active controller, sends
/// heartbeats and ISR changes, and requests producer ids.
pub struct BrokerMembership {
    id: BrokerId,
    incarnation: [u8; 16],
    is_broker: bool,
    me: Weak<Self>,
    cell: CellLock<MembershipState>,
    registration_state: watch::Sender<RegistrationState>,
    producer_ids: ProducerIdPool,
    /// The settings in this node's configuration that the cluster overrides, as of the last metadata update.
    /// They are remembered so that each one causes only one warning.
    overridden: Mutex<Vec<OverriddenSetting>>,
    shell: Arc<PartitionShell>,
    view: Arc<NodeView>,
    controller: Arc<ControllerCell>,
    replication: Arc<Replication>,
    data_dir: Arc<DataDir>,
}

impl fmt::Debug for BrokerMembership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BrokerMembership")
            .field("id", &self.id)
            .field("epoch", &self.epoch())
            .finish_non_exhaustive()
    }
}

impl BrokerMembership {
    /// Creates the component that registers this process with the controller and sends its heartbeats, and
    /// subscribes it to the controller's replies. It sends nothing until it learns of an active controller.
    pub fn new(
        setup: MembershipSetup,
        shell: Arc<PartitionShell>,
        view: Arc<NodeView>,
        controller: Arc<ControllerCell>,
        replication: Arc<Replication>,
        data_dir: Arc<DataDir>,
    ) -> Arc<Self> {
        let MembershipSetup { id, incarnation, registration, config, epoch, is_broker } = setup;
        let machine = match epoch {
            Some(epoch) => BrokerLifecycle::registered(incarnation, registration, config, epoch),
            None => BrokerLifecycle::new(incarnation, registration, config),
        };
        if let Some(epoch) = epoch {
            view.set_broker_epoch(epoch);
        }
        let registration_state = watch::Sender::new(machine.state());
        let state = MembershipState {
            machine,
            out: Outbox::new(),
            uses_controller: epoch.is_none(),
            armed_deadline: ArmedDeadline::default(),
        };
        let membership = Arc::new_cyclic(|me: &Weak<Self>| Self {
            id,
            incarnation,
            is_broker,
            me: me.clone(),
            cell: CellLock::new(state),
            registration_state,
            producer_ids: ProducerIdPool::new(),
            overridden: Mutex::default(),
            shell,
            view,
            controller,
            replication,
            data_dir,
        });
        let handler: Weak<dyn FrameHandler> = membership.me.clone();
        membership.shell.peers.register_handler(FrameKind::BrokerReply, handler);
        membership
    }

    /// Whether this node has the broker role.
    pub(crate) const fn is_broker(&self) -> bool {
        self.is_broker
    }

    /// Whether `image` is recent enough to contain the registration of this process.
    pub(crate) fn is_registered_in(&self, image: &MetadataImage) -> bool {
        image.has_incarnation(self.id, self.incarnation)
    }

    /// Returns the broker epoch of this process, or `None` before it has registered.
    pub fn epoch(&self) -> Option<BrokerEpoch> {
        Some(self.view.broker_epoch()).filter(|epoch| *epoch != UNREGISTERED)
    }

    /// Returns the state of this process's registration with the controller.
    pub fn registration_state(&self) -> RegistrationState {
        *self.registration_state.borrow()
    }

    /// Whether this broker holds its lease, which guarantees that the controller has not moved its leaderships
    /// to other brokers because of missed heartbeats. Always `false` while the node's disk is stalled.
    pub fn has_lease(&self) -> bool {
        let now = self.shell.control_clock().mono();
        let is_disk_stalled = self.data_dir.spare_space().in_flight_ops().is_stalling_node();
        !is_disk_stalled && self.cell.lock().is_ok_and(|state| state.machine.has_lease(now))
    }

    /// Returns the epoch of the active controller, or `None` unless it has recently responded to a heartbeat.
    pub(crate) fn controller_epoch(&self) -> Option<LeaderEpoch> {
        if self.has_lease() { self.controller.inspect(|quorum, _| quorum.epoch()) } else { None }
    }

    /// Returns a receiver for changes of this process's registration state.
    pub fn subscribe(&self) -> watch::Receiver<RegistrationState> {
        self.registration_state.subscribe()
    }

    /// Passes the current active controller, which may have changed, to the registration state machine as the
    /// destination of its requests. Does nothing while this broker is self-registered and alone in the cluster.
    pub fn controller_changed(&self) {
        let controller = self.controller.active_controller();
        self.drive(|state| state.uses_controller, LifecycleInput::ControllerChanged(controller));
    }

    /// Updates the broker's registration after new metadata was applied, resulting in `image`. Passes the
    /// applied offset and the active controller to the registration state machine, replaces producer ids that
    /// have become unusable, and warns about local settings that the cluster overrides.
    pub fn metadata_applied(&self, image: &MetadataImage) {
        let is_standalone = is_only_broker(image, self.id);
        let offset = image.offset();
        // This must precede unfencing, so that the broker is not elected for a partition whose log has failed.
        self.drive(|_| true, LifecycleInput::HealthReportsEnabled(image.supports_replica_health()));
        // As soon as another broker exists, this broker also sends requests to the controller.
        self.drive(
            |state| {
                state.uses_controller |= !is_standalone;
                true
            },
            LifecycleInput::MetadataApplied(offset),
        );
        if self.producer_ids.discard_below(image.producer_id_floor()) {
            self.refill_producer_ids();
        }
        self.controller_changed();
        self.warn_about_overridden_settings(image);
    }

    /// Reports to the controller where the local logs of leaderless partitions end. The replicas must already
    /// have applied `committed`, so that they no longer append.
    pub(crate) fn report_log_ends(&self, committed: &CommittedMetadata) {
        if !self.is_registered_in(&committed.image) {
            return;
        }
        let summarize = |id| match self.view.partition_table().get(id) {
            Some(partition) => partition.inspect(|replica, _| replica.log_summary()).ok()?,
            None => self.data_dir.is_log_missing(id).then_some(LogSummary::MISSING),
        };
        let reports = committed.image.log_end_reports(&committed.records, self.id, summarize);
        if !reports.is_empty() {
            self.drive(|_| true, LifecycleInput::ReportLogEnds(reports));
        }
    }

    fn warn_about_overridden_settings(&self, image: &MetadataImage) {
        if self.is_broker && !self.is_registered_in(image) {
            // The metadata still contain the settings of this node's previous process.
            return;
        }
        let overridden = image.overridden_settings(self.view.static_config());
        let reported = std::mem::replace(&mut *self.overridden.lock(), overridden.clone());
        for setting in overridden.iter().filter(|setting| !reported.contains(setting)) {
            // A dedicated controller need not repeat the settings of brokers.
            if self.is_broker || !setting.is_default {
                tracing::warn!("{setting}");
            }
        }
    }

    /// Installs `self` as the [`IsrChannel`] through which this broker's partition leaders send ISR changes to
    /// the controller.
    pub(crate) fn register_as_isr_channel(&self) {
        self.replication.set_isr_channel(self.me.clone());
    }

    /// Returns this node's pool of producer ids.
    pub const fn producer_ids(&self) -> &ProducerIdPool {
        &self.producer_ids
    }

    /// Requests the next block of producer ids from the controller, if this node's unassigned ids are running
    /// low and no request is pending.
    pub(crate) fn refill_producer_ids(&self) {
        if !self.producer_ids.take_refill_request() {
            return;
        }
        let controller = &self.controller;
        let Some(epoch) = self.epoch().filter(|_| controller.is_active()) else {
            return self.drive(|_| true, LifecycleInput::RequestProducerIds);
        };
        let (me, id) = (self.me.clone(), self.id);
        controller.submit(
            move |controller| controller.plan_allocate_producer_ids(id, epoch),
            move |block| {
                let Some(me) = me.upgrade() else { return };
                match block {
                    Ok(block) => me.producer_ids.complete_refill(block.ok()),
                    Err(_) => me.drive(|_| true, LifecycleInput::RequestProducerIds),
                }
            },
        );
    }

    /// Reports to the controller that the log of a local replica has failed, so that the replica loses its
    /// leadership and leaves the ISR.
    pub(crate) fn log_failed(&self, partition: TopicPartition) {
        self.drive(|_| true, LifecycleInput::Health { partition, is_failed: true });
    }

    /// Reports to the controller that a replica whose log had failed was recreated or reopened. The replica may
    /// rejoin the ISR once it has caught up.
    pub(crate) fn log_repaired(&self, partition: TopicPartition) {
        self.drive(|_| true, LifecycleInput::Health { partition, is_failed: false });
    }

    /// Reports the disk's health to the controller. The report may be lost; the metadata show whether it
    /// arrived.
    pub(crate) fn report_disk(&self, report: DiskReport) {
        self.send_report(BrokerRequestBody::DiskHealth(report));
    }

    /// Sends the controller a request whose reply does not matter.
    pub(crate) fn send_report(&self, body: BrokerRequestBody) {
        let Some(to) = self.controller.active_controller() else { return };
        // The lifecycle machine numbers its requests from 1, so it does not mistake the reply to request 0 for
        // one of its own.
        let request = BrokerRequest { incarnation: self.incarnation, correlation: 0, body };
        self.apply_effect(LifecycleEffect::Send { to, request });
    }

    /// Notifies the registration state machine, which reports failed logs to the controller, that this node no
    /// longer hosts a replica of `partition`.
    pub(crate) fn replica_removed(&self, partition: TopicPartition) {
        self.drive(|_| true, LifecycleInput::ReplicaRemoved(partition));
    }

    /// Whether this broker can hand over its leaderships in a controlled shutdown. `false` without the broker
    /// role, and for a self-registered broker that has been alone in its cluster since it started.
    pub(crate) fn can_hand_over(&self) -> bool {
        self.is_broker && self.cell.lock().is_ok_and(|state| state.uses_controller)
    }

    /// Performs a controlled shutdown. Returns when other brokers have taken over this broker's leaderships,
    /// when the broker is unregistered, or after `timeout`. Returns at once if `can_hand_over` is `false`.
    pub async fn leave(&self, timeout: Duration) {
        if !self.can_hand_over() {
            return;
        }
        let mut receiver = self.subscribe();
        self.drive(|_| true, LifecycleInput::Shutdown);
        let is_finished = |receiver: &RegistrationState| {
            matches!(receiver, RegistrationState::Stopped | RegistrationState::Unregistered)
        };
        let clock = self.shell.control_clock();
        let has_left =
            clock.before(Some(clock.mono() + timeout), receiver.wait_for(is_finished)).await.is_some();
        if !has_left {
            tracing::warn!(
                limit_ms = timeout.as_millis(),
                "leadership was not handed over in time; the node stops anyway, and will be fenced when its session expires"
            );
        }
    }

    /// Passes `input` to the registration state machine ([`BrokerLifecycle`]) if `should_handle` returns
    /// `true`, and carries out the resulting effects after unlocking. Does nothing on a node without the broker
    /// role.
    fn drive(&self, should_handle: impl FnOnce(&mut MembershipState) -> bool, input: LifecycleInput) {
        if !self.is_broker {
            return;
        }
        let now = self.shell.control_clock().now();
        let Ok(mut guard) = self.cell.lock() else { return };
        let state = &mut *guard;
        if !should_handle(state) {
            return;
        }
        state.machine.handle(now, input, &mut state.out);
        let effects: Vec<LifecycleEffect> = state.out.drain().collect();
        self.arm_timer(state);
        drop(guard);
        self.apply_effects(effects);
    }

    fn arm_timer(&self, state: &mut MembershipState) {
        let next = state.machine.next_timeout();
        if let Some(next) = state.armed_deadline.arm(next) {
            let me: Weak<dyn DeadlineHandler> = self.me.clone();
            self.shell.control_timers.arm(next, me);
        }
    }

    /// Carries out the actions that the registration state machine has requested, such as sending a request.
    /// The caller must not hold the lock `cell`.
    fn apply_effects(&self, effects: Vec<LifecycleEffect>) {
        for effect in effects {
            self.apply_effect(effect);
        }
    }

    fn apply_effect(&self, effect: LifecycleEffect) {
        match effect {
            LifecycleEffect::Send { to, request } => {
                let frame = Frame {
                    kind: FrameKind::BrokerRequest,
                    version: BROKER_MESSAGE_VERSION,
                    header: request.encode().into(),
                    payload: Vec::new(),
                };
                // The machine resends lost requests.
                if let Err(error) = self.shell.peers.send(to, TrafficClass::Control, frame) {
                    tracing::debug!(controller = to.0, %error, "cannot send a request to the controller");
                }
            }
            LifecycleEffect::Registered(epoch) => self.handle_registered(epoch),
            LifecycleEffect::StateChanged(registration_state) => self.handle_state_change(registration_state),
            LifecycleEffect::IsrReply { proposal, result } => {
                self.replication.handle_isr_reply(proposal, result);
            }
            LifecycleEffect::ProducerIds(block) => self.producer_ids.complete_refill(block),
            LifecycleEffect::MayStop => tracing::info!("this broker leads nothing any more"),
        }
    }

    fn handle_registered(&self, epoch: BrokerEpoch) {
        self.view.set_broker_epoch(epoch);
        tracing::info!(broker_epoch = epoch.0, "registered with the controller");
        self.replication.handle_registration();
        let me = self.me.clone();
        self.shell.jobs.submit(move || {
            let Some(me) = me.upgrade() else { return };
            persist_broker_epoch(&me.data_dir, epoch);
            me.drive(|_| true, LifecycleInput::EpochPersisted(epoch));
            me.refill_producer_ids();
        });
    }

    fn handle_state_change(&self, registration_state: RegistrationState) {
        match registration_state {
            RegistrationState::Starting => {
                tracing::warn!(
                    "the controller has a different registration for this broker: registering again"
                );
            }
            RegistrationState::Rejected(reason) => {
                tracing::error!(why = %reason, "the controller rejected this broker's registration; retrying");
            }
            RegistrationState::Fenced => tracing::info!(
                "this broker is fenced: it leads nothing until it has caught up with the metadata"
            ),
            RegistrationState::Active => {
                tracing::info!("this broker is unfenced: it may lead partitions and join ISRs");
                self.replication.handle_registration();
            }
            RegistrationState::Stopping => tracing::info!("handing over this broker's leaderships"),
            RegistrationState::Stopped => {}
            RegistrationState::Unregistered => tracing::error!(
                "an operator has unregistered this broker: it leads nothing more, and joins again only if it is started again"
            ),
        }
        self.registration_state.send_replace(registration_state);
    }
}

/// Persists the broker epoch for the next process that uses this data directory. Blocks until the epoch is on
/// disk, and only logs a warning if the write fails.
pub(crate) fn persist_broker_epoch(data_dir: &DataDir, epoch: BrokerEpoch) {
    if let Err(error) = data_dir.recovery_points().persist_broker_epoch(epoch) {
        tracing::warn!(%error, "failed to persist the broker epoch; the shutdown of this process will count as unclean");
    }
}

impl BrokerMembership {
    /// Proposes to the controller that a partition's metadata point to a new manifest, the object that lists
    /// the partition's data in tiered storage. The proposal may be lost.
    pub(crate) fn propose_pointer(&self, proposal: PointerProposal) {
        // The only broker of a cluster is itself the controller, so it submits the change directly.
        let is_standalone = self.cell.lock().is_ok_and(|state| !state.uses_controller);
        let Some(epoch) = self.epoch().filter(|_| is_standalone) else {
            return self.drive(|_| true, LifecycleInput::ProposePointer(proposal));
        };
        let context = self.view.plan_context();
        self.controller
            .submit(|controller| controller.plan_pointers(context, self.id, epoch, &[proposal]), |_| {});
    }
}

impl IsrChannel for BrokerMembership {
    fn alter_partitions(&self, items: Vec<AlterPartition>) {
        for item in items {
            self.drive(|_| true, LifecycleInput::ProposeIsr(item));
        }
    }

    fn log_failed(&self, partition: TopicPartition) {
        Self::log_failed(self, partition);
    }
}

impl DeadlineHandler for BrokerMembership {
    fn on_deadline(&self, at: Instant) {
        let now = self.shell.control_clock().now();
        let Ok(mut guard) = self.cell.lock() else { return };
        let state = &mut *guard;
        state.armed_deadline.on_fired(at);
        if state.machine.next_timeout().is_some_and(|next| next <= now.mono) {
            state.machine.handle_timeout(now, &mut state.out);
        }
        let effects: Vec<LifecycleEffect> = state.out.drain().collect();
        self.arm_timer(state);
        drop(guard);
        self.apply_effects(effects);
    }
}

impl FrameHandler for BrokerMembership {
    fn received(&self, from: &PeerIdentity, frame: Frame) {
        match BrokerReply::decode(frame.version, &frame.header) {
            Ok(reply) => self.drive(|_| true, LifecycleInput::Reply(reply)),
            Err(error) => {
                tracing::warn!(from = from.id.0, %error, "dropping a reply from the controller that cannot be decoded");
            }
        }
    }
}
