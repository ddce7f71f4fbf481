//! The broker's side of registration. [`BrokerMembership`] drives the broker lifecycle machine: it feeds the
//! machine with replies, metadata and timeouts, and sends the machine's requests to the active controller.

use super::is_alone;
use crate::controller::ControllerCell;
use crate::partition::Shell;
use crate::peers::FrameHandler;
use crate::registration::producer_ids::ProducerIds;
use crate::replication::{IsrChannel, Replication};
use crate::runtime::cell::CellLock;
use crate::runtime::timers::Timed;
use crate::storage::log::DataDir;
use crate::view::{UNREGISTERED, View};
use highwater_core::ids::{BrokerEpoch, BrokerId, TopicPartition};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::metadata::peer::{
    AlterPartition, BROKER_MESSAGE_VERSION, BrokerReply, BrokerRequest, BrokerRequestBody, DiskReport,
    RegisterBroker,
};
use highwater_core::metadata::{MetadataImage, Overruled};
use highwater_core::registration::{BrokerLifecycle, Effect, Input, LifecycleConfig, Standing};
use highwater_core::sync::Mutex;
use highwater_core::tier::PointerProposal;
use highwater_core::time::{Alarm, Instant};
use highwater_core::transport::{Class, Frame, FrameKind, PeerIdentity};
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;

/// The initial parameters of a process's [`BrokerMembership`].
#[derive(Clone, Debug)]
pub struct Beginning {
    /// The node's id.
    pub id: BrokerId,
    /// The random id that identifies this process among the node's incarnations.
    pub incarnation: [u8; 16],
    /// The registration request that describes this broker to the controller.
    pub announced: RegisterBroker,
    /// The timing of heartbeats and other requests to the controller.
    pub config: LifecycleConfig,
    /// The broker epoch, if this node is the cluster's only node and has already registered itself.
    pub epoch: Option<BrokerEpoch>,
    /// Whether the node has the broker role. A node without that role never registers.
    pub is_member: bool,
}

/// The mutable state of a [`BrokerMembership`], protected by its lock.
struct State {
    machine: BrokerLifecycle,
    out: Outbox<Effect>,
    /// Whether the broker sends requests to the active controller. `false` as long as a self-registered broker
    /// is the only one in the cluster.
    is_driven: bool,
    alarm: Alarm,
}

/// This process's membership in the cluster as a broker. It registers with the active controller, sends
/// heartbeats and ISR changes, and requests producer ids.
pub struct Membership {
    id: BrokerId,
    incarnation: [u8; 16],
    is_member: bool,
    me: Weak<Self>,
    cell: CellLock<State>,
    standing: watch::Sender<Standing>,
    producer_ids: ProducerIds,
    /// The settings of this node that the cluster overrides, as of the last warning to the operator.
    overruled: Mutex<Vec<Overruled>>,
    shell: Arc<Shell>,
    view: Arc<View>,
    controller: Arc<ControllerCell>,
    replication: Arc<Replication>,
    data_dir: Arc<DataDir>,
}

impl fmt::Debug for Membership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Membership")
            .field("id", &self.id)
            .field("epoch", &self.epoch())
            .finish_non_exhaustive()
    }
}

impl Membership {
    /// Creates the membership of a process that has just started. It sends nothing until it learns of an active
    /// controller.
    pub fn new(
        beginning: Beginning,
        shell: Arc<Shell>,
        view: Arc<View>,
        controller: Arc<ControllerCell>,
        replication: Arc<Replication>,
        data_dir: Arc<DataDir>,
    ) -> Arc<Self> {
        let Beginning { id, incarnation, announced, config, epoch, is_member } = beginning;
        let machine = match epoch {
            Some(epoch) => BrokerLifecycle::registered(incarnation, announced, config, epoch),
            None => BrokerLifecycle::new(incarnation, announced, config),
        };
        if let Some(epoch) = epoch {
            view.registered(epoch);
        }
        let standing = watch::Sender::new(machine.standing());
        let state =
            State { machine, out: Outbox::new(), is_driven: epoch.is_none(), alarm: Alarm::default() };
        let membership = Arc::new_cyclic(|me: &Weak<Self>| Self {
            id,
            incarnation,
            is_member,
            me: me.clone(),
            cell: CellLock::new(state),
            standing,
            producer_ids: ProducerIds::new(),
            overruled: Mutex::default(),
            shell,
            view,
            controller,
            replication,
            data_dir,
        });
        let handler: Weak<dyn FrameHandler> = membership.me.clone();
        membership.shell.peers.handle(FrameKind::BrokerReply, handler);
        membership
    }

    /// Whether this node has the broker role.
    pub(crate) const fn is_member(&self) -> bool {
        self.is_member
    }

    /// Whether `image` is recent enough to contain the registration of this process.
    pub(crate) fn is_known(&self, image: &MetadataImage) -> bool {
        image.knows_process(self.id, self.incarnation)
    }

    /// Returns the broker epoch of this process, or `None` before it has registered.
    pub fn epoch(&self) -> Option<BrokerEpoch> {
        Some(self.view.broker_epoch()).filter(|epoch| *epoch != UNREGISTERED)
    }

    /// Returns the state of this process's registration with the controller.
    pub fn standing(&self) -> Standing {
        *self.standing.borrow()
    }

    /// Whether this broker holds its lease: the controller cannot have moved its leaderships to other brokers
    /// because of missed heartbeats or a stalled disk.
    pub fn holds_lease(&self) -> bool {
        let now = self.shell.control_clock().mono();
        let may_be_replaced = self.data_dir.spare_room().waits().holds_up_node();
        !may_be_replaced && self.cell.lock().is_ok_and(|state| state.machine.holds_lease(now))
    }

    /// Returns a receiver for changes of this process's registration state.
    pub fn subscribe(&self) -> watch::Receiver<Standing> {
        self.standing.subscribe()
    }

    /// Handles a possible change of the active controller.
    pub fn controller_changed(&self) {
        let controller = self.controller.active_controller();
        self.drive(|state| state.is_driven, Input::Controller(controller));
    }

    /// Handles newly applied metadata. `image` is the result of applying them.
    pub fn applied(&self, image: &MetadataImage) {
        let is_alone = is_alone(image, self.id);
        let offset = image.offset();
        // This must precede unfencing, so that the broker is not elected for a partition whose log has failed.
        self.drive(|_| true, Input::TakesHealth(image.takes_replica_health()));
        // As soon as another broker exists, this broker also sends requests to the controller.
        self.drive(
            |state| {
                state.is_driven |= !is_alone;
                true
            },
            Input::Applied(offset),
        );
        if self.producer_ids.discard_below(image.producer_id_floor()) {
            self.refill_producer_ids();
        }
        self.controller_changed();
        self.warn_of_overruled_settings(image);
    }

    fn warn_of_overruled_settings(&self, image: &MetadataImage) {
        if self.is_member && !self.is_known(image) {
            // The metadata still contain the settings of this node's previous process.
            return;
        }
        let overruled = image.overruled(self.view.fixed());
        let told = std::mem::replace(&mut *self.overruled.lock(), overruled.clone());
        for setting in overruled.iter().filter(|setting| !told.contains(setting)) {
            // A dedicated controller need not repeat the settings of brokers.
            if self.is_member || !setting.is_default {
                tracing::warn!("{setting}");
            }
        }
    }

    /// Makes this membership the channel through which local leaders send ISR changes to the controller.
    pub(crate) fn carry_isr_changes(&self) {
        self.replication.set_isr_channel(self.me.clone());
    }

    /// Returns this node's pool of producer ids.
    pub const fn producer_ids(&self) -> &ProducerIds {
        &self.producer_ids
    }

    /// Requests the next block of producer ids from the controller if the pool is running low.
    pub(crate) fn refill_producer_ids(&self) {
        if !self.producer_ids.wants_block() {
            return;
        }
        let controller = &self.controller;
        let Some(epoch) = self.epoch().filter(|_| controller.is_active()) else {
            return self.drive(|_| true, Input::WantProducerIds);
        };
        let (me, id) = (self.me.clone(), self.id);
        controller.submit(
            move |controller| controller.plan_allocate_producer_ids(id, epoch),
            move |block| {
                let Some(me) = me.upgrade() else { return };
                match block {
                    Ok(block) => me.producer_ids.fill(block.ok()),
                    Err(_) => me.drive(|_| true, Input::WantProducerIds),
                }
            },
        );
    }

    /// Reports to the controller that the log of a local replica has failed, so that the replica loses its
    /// leadership and leaves the ISR.
    pub(crate) fn log_failed(&self, partition: TopicPartition) {
        self.drive(|_| true, Input::Health { partition, is_failed: true });
    }

    /// Reports to the controller that a replica whose log had failed was recreated. The replica may rejoin the
    /// ISR once it has caught up.
    pub(crate) fn log_mended(&self, partition: TopicPartition) {
        self.drive(|_| true, Input::Health { partition, is_failed: false });
    }

    /// Reports the disk's health to the controller. The report may be lost; the metadata show whether it
    /// arrived.
    pub(crate) fn report_disk(&self, report: DiskReport) {
        let Some(to) = self.controller.active_controller() else { return };
        // The machine numbers its requests from 1, so it does not mistake the reply to request 0 for one of its
        // own.
        let body = BrokerRequestBody::DiskHealth(report);
        let request = BrokerRequest { incarnation: self.incarnation, correlation: 0, body };
        self.carry_out(Effect::Send { to, request });
    }

    /// Tells the lifecycle machine that this node no longer hosts a replica of `partition`.
    pub(crate) fn replica_removed(&self, partition: TopicPartition) {
        self.drive(|_| true, Input::Removed(partition));
    }

    /// Whether this node is a broker in a cluster with other brokers, to which it can hand over its
    /// leaderships.
    pub(crate) fn hands_over(&self) -> bool {
        self.is_member && self.cell.lock().is_ok_and(|state| state.is_driven)
    }

    /// Performs a controlled shutdown. Returns when other brokers have taken over this broker's leaderships, or
    /// after `timeout`.
    pub async fn leave(&self, limit: Duration) {
        if !self.hands_over() {
            return;
        }
        let mut standing = self.subscribe();
        self.drive(|_| true, Input::Shutdown);
        let is_over = |standing: &Standing| matches!(standing, Standing::Stopped | Standing::Unregistered);
        let clock = self.shell.control_clock();
        let left = clock.before(Some(clock.mono() + limit), standing.wait_for(is_over)).await.is_some();
        if !left {
            tracing::warn!(
                limit_ms = limit.as_millis(),
                "leadership was not handed over in time; the node stops anyway, and will be fenced when its session expires"
            );
        }
    }

    /// Passes an input to the lifecycle machine if `should_handle` returns `true`, and applies the resulting
    /// effects.
    fn drive(&self, wants: impl FnOnce(&mut State) -> bool, input: Input) {
        if !self.is_member {
            return;
        }
        let now = self.shell.control_clock().now();
        let Ok(mut held) = self.cell.lock() else { return };
        let state = &mut *held;
        if !wants(state) {
            return;
        }
        state.machine.handle(now, input, &mut state.out);
        let effects: Vec<Effect> = state.out.drain().collect();
        self.arm(state);
        drop(held);
        self.finish(effects);
    }

    fn arm(&self, state: &mut State) {
        let next = state.machine.next_timeout();
        if let Some(next) = state.alarm.arm(next) {
            let me: Weak<dyn Timed> = self.me.clone();
            self.shell.control_timers.arm(next, me);
        }
    }

    /// Applies the lifecycle machine's effects. Must be called without the lock.
    fn finish(&self, effects: Vec<Effect>) {
        for effect in effects {
            self.carry_out(effect);
        }
    }

    fn carry_out(&self, effect: Effect) {
        match effect {
            Effect::Send { to, request } => {
                let frame = Frame {
                    kind: FrameKind::BrokerRequest,
                    version: BROKER_MESSAGE_VERSION,
                    header: request.encode().into(),
                    payload: Vec::new(),
                };
                // The machine resends lost requests.
                if let Err(error) = self.shell.peers.send(to, Class::Control, frame) {
                    tracing::debug!(controller = to.0, %error, "cannot send a request to the controller");
                }
            }
            Effect::Registered(epoch) => self.registered(epoch),
            Effect::Standing(standing) => self.stands(standing),
            Effect::IsrAnswered { item, result } => self.replication.isr_answered(item, result),
            Effect::ProducerIds(block) => self.producer_ids.fill(block),
            Effect::MayStop => tracing::info!("this broker leads nothing any more"),
        }
    }

    fn registered(&self, epoch: BrokerEpoch) {
        self.view.registered(epoch);
        tracing::info!(broker_epoch = epoch.0, "registered with the controller");
        self.replication.registered();
        let me = self.me.clone();
        self.shell.jobs.submit(move || {
            let Some(me) = me.upgrade() else { return };
            remember(&me.data_dir, epoch);
            me.drive(|_| true, Input::Remembered(epoch));
            me.refill_producer_ids();
        });
    }

    fn stands(&self, standing: Standing) {
        match standing {
            Standing::Starting => {
                tracing::warn!("the controller has a different registration for this broker: registering again");
            }
            Standing::Refused(why) => {
                tracing::error!(%why, "the controller rejected this broker's registration; retrying");
            }
            Standing::Fenced => tracing::info!(
                "this broker is fenced: it leads nothing until it has caught up with the metadata"
            ),
            Standing::Active => {
                tracing::info!("this broker is unfenced: it may lead partitions and join ISRs");
                self.replication.registered();
            }
            Standing::Stopping => tracing::info!("handing over this broker's leaderships"),
            Standing::Stopped => {}
            Standing::Unregistered => tracing::error!(
                "an operator has unregistered this broker: it leads nothing more, and joins again only if it is started again"
            ),
        }
        self.standing.send_replace(standing);
    }
}

/// Persists the broker epoch for the next process that uses this data directory. Blocks until the epoch is on
/// disk, and only logs a warning if the write fails.
pub(crate) fn remember(data_dir: &DataDir, epoch: BrokerEpoch) {
    if let Err(error) = data_dir.recovery_points().remember_broker_epoch(epoch) {
        tracing::warn!(%error, "failed to persist the broker epoch; the shutdown of this process will count as unclean");
    }
}

impl Membership {
    /// Proposes a new manifest pointer for a partition to the controller. The proposal may be lost.
    pub(crate) fn propose_pointer(&self, proposal: PointerProposal) {
        // The only broker of a cluster is itself the controller, so it submits the change directly.
        let is_alone = self.cell.lock().is_ok_and(|state| !state.is_driven);
        let Some(epoch) = self.epoch().filter(|_| is_alone) else {
            return self.drive(|_| true, Input::ProposePointer(proposal));
        };
        let context = self.view.plan_context();
        self.controller
            .submit(|controller| controller.plan_pointers(context, self.id, epoch, &[proposal]), |_| {});
    }
}

impl IsrChannel for Membership {
    fn alter_partitions(&self, items: Vec<AlterPartition>) {
        for item in items {
            self.drive(|_| true, Input::Alter(item));
        }
    }

    fn log_failed(&self, partition: TopicPartition) {
        Self::log_failed(self, partition);
    }
}

impl Timed for Membership {
    fn due(&self, at: Instant) {
        let now = self.shell.control_clock().now();
        let Ok(mut held) = self.cell.lock() else { return };
        let state = &mut *held;
        state.alarm.fired(at);
        if state.machine.next_timeout().is_some_and(|next| next <= now.mono) {
            state.machine.handle_timeout(now, &mut state.out);
        }
        let effects: Vec<Effect> = state.out.drain().collect();
        self.arm(state);
        drop(held);
        self.finish(effects);
    }
}

impl FrameHandler for Membership {
    fn received(&self, from: &PeerIdentity, frame: Frame) {
        match BrokerReply::decode(frame.version, &frame.header) {
            Ok(reply) => self.drive(|_| true, Input::Reply(reply)),
            Err(error) => tracing::warn!(from = from.id.0, %error, "dropping a reply from the controller that cannot be decoded"),
        }
    }
}
