//! The broker's side: this process as a member of the cluster.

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

/// How a process begins.
#[derive(Clone, Debug)]
pub struct Beginning {
    /// The node's id.
    pub id: BrokerId,
    /// Drawn for this process.
    pub incarnation: [u8; 16],
    /// What it says of itself.
    pub announced: RegisterBroker,
    /// How often it speaks.
    pub config: LifecycleConfig,
    /// Its epoch, if it is the cluster's only node and has registered itself.
    pub epoch: Option<BrokerEpoch>,
    /// Whether it is a broker at all: if not, it never registers.
    pub is_member: bool,
}

struct State {
    machine: BrokerLifecycle,
    out: Outbox<Effect>,
    /// Whether it speaks to a controller: not while it is alone.
    is_driven: bool,
    alarm: Alarm,
}

/// This process as a member of the cluster.
pub struct Membership {
    id: BrokerId,
    incarnation: [u8; 16],
    is_member: bool,
    me: Weak<Self>,
    cell: CellLock<State>,
    standing: watch::Sender<Standing>,
    producer_ids: ProducerIds,
    /// The settings of this node that the cluster does not follow, as the operator was last told.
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
    /// A process that has just begun. It is silent until it is told of a controller.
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

    /// Whether this node is a broker at all.
    pub(crate) const fn is_member(&self) -> bool {
        self.is_member
    }

    /// Whether an image is as new as this process.
    pub(crate) fn is_known(&self, image: &MetadataImage) -> bool {
        image.knows_process(self.id, self.incarnation)
    }

    /// The epoch of this process's registration; `None` before there is one.
    pub fn epoch(&self) -> Option<BrokerEpoch> {
        Some(self.view.broker_epoch()).filter(|epoch| *epoch != UNREGISTERED)
    }

    /// Where this process stands with the controller.
    pub fn standing(&self) -> Standing {
        *self.standing.borrow()
    }

    /// Whether nobody can have been elected in this broker's place because it was silent, or its disk stalls.
    pub fn holds_lease(&self) -> bool {
        let now = self.shell.control_clock().mono();
        let may_be_replaced = self.data_dir.spare_room().waits().holds_up_node();
        !may_be_replaced && self.cell.lock().is_ok_and(|state| state.machine.holds_lease(now))
    }

    /// Follows where this process stands.
    pub fn subscribe(&self) -> watch::Receiver<Standing> {
        self.standing.subscribe()
    }

    /// Who the active controller is may have changed.
    pub fn controller_changed(&self) {
        let controller = self.controller.active_controller();
        self.drive(|state| state.is_driven, Input::Controller(controller));
    }

    /// The metadata are applied as far as this image goes.
    pub fn applied(&self, image: &MetadataImage) {
        let is_alone = is_alone(image, self.id);
        let offset = image.offset();
        // Before it may be let in: it is not to be elected where its log failed.
        self.drive(|_| true, Input::TakesHealth(image.takes_replica_health()));
        // From the first other broker on this one speaks, too.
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
            // The metadata still have the settings of the process before this one.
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

    /// From now on leaders' ISR changes go to the controller through here.
    pub(crate) fn carry_isr_changes(&self) {
        self.replication.set_isr_channel(self.me.clone());
    }

    /// Producer ids of this node.
    pub const fn producer_ids(&self) -> &ProducerIds {
        &self.producer_ids
    }

    /// Asks the controller for the next block of producer ids, if it is time.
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

    /// The log of a replica here has failed: somebody else is to lead it, and to count it out.
    pub(crate) fn log_failed(&self, partition: TopicPartition) {
        self.drive(|_| true, Input::Health { partition, is_failed: true });
    }

    /// A replica whose log failed was made anew: once it has caught up it may be in the ISR.
    pub(crate) fn log_mended(&self, partition: TopicPartition) {
        self.drive(|_| true, Input::Health { partition, is_failed: false });
    }

    /// Tells the controller how the disk is. It may get lost: the metadata show whether it has arrived.
    pub(crate) fn report_disk(&self, report: DiskReport) {
        let Some(to) = self.controller.active_controller() else { return };
        // The machine numbers its requests from 1, so it takes the reply for none of its own.
        let body = BrokerRequestBody::DiskHealth(report);
        let request = BrokerRequest { incarnation: self.incarnation, correlation: 0, body };
        self.carry_out(Effect::Send { to, request });
    }

    /// A replica is here no more.
    pub(crate) fn replica_removed(&self, partition: TopicPartition) {
        self.drive(|_| true, Input::Removed(partition));
    }

    /// Whether this is a broker that has others to leave its partitions to.
    pub(crate) fn hands_over(&self) -> bool {
        self.is_member && self.cell.lock().is_ok_and(|state| state.is_driven)
    }

    /// Leaves the cluster in good order: others lead what this broker led, or the time is up.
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
                "leadership was not handed over in time; the node stops nevertheless, and is fenced once it is silent"
            );
        }
    }

    /// Hands an input to the machine if `wants` says so, and carries out what follows.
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

    /// Carries effects out, without the lock.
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
                // What is lost is asked for again.
                if let Err(error) = self.shell.peers.send(to, Class::Control, frame) {
                    tracing::debug!(controller = to.0, %error, "the controller cannot be asked now");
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
                tracing::warn!("the controller knows another registration of this broker: registering again");
            }
            Standing::Refused(why) => {
                tracing::error!(%why, "the controller refuses to register this broker; it is tried again");
            }
            Standing::Fenced => tracing::info!(
                "this broker is fenced: it leads nothing until it has caught up with the metadata"
            ),
            Standing::Active => {
                tracing::info!("this broker is let in: it may lead and be in sync");
                self.replication.registered();
            }
            Standing::Stopping => tracing::info!("handing over what this broker leads"),
            Standing::Stopped => {}
            Standing::Unregistered => tracing::error!(
                "an operator has taken this broker out of the cluster: it leads nothing more, and joins again only if it is started again"
            ),
        }
        self.standing.send_replace(standing);
    }
}

/// Lets the next process on this disk know of a registration. Returns once that is on the device, or cannot be.
pub(crate) fn remember(data_dir: &DataDir, epoch: BrokerEpoch) {
    if let Err(error) = data_dir.recovery_points().remember_broker_epoch(epoch) {
        tracing::warn!(%error, "a stop of this process will count as unclean");
    }
}

impl Membership {
    /// Asks the controller for another pointer into the object store. The proposal may get lost.
    pub(crate) fn propose_pointer(&self, proposal: PointerProposal) {
        // A broker that is alone sends the controller no requests, because it is the controller.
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
            Err(error) => tracing::warn!(from = from.id.0, %error, "a reply of the controller is dropped"),
        }
    }
}
