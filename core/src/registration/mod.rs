//! A broker's membership in its cluster: registration with the controller, heartbeats, and controlled shutdown.
//!
//! Each process runs one [`BrokerLifecycle`] machine. The machine decides which request to send to the
//! controller next, and interprets the replies. Requests and replies can be lost or delayed, so the machine
//! retries, and accepts a reply only if it matches this incarnation and a request that is still in flight. The
//! diagram shows the main transitions of [`RegistrationState`]:
//!
//! ```text
//!            Registered            heartbeat: not fenced          wants shutdown
//!  Starting ───────────▶ Fenced ◀──────────────────────▶ Active ───────────────▶ Stopping ──▶ Stopped
//!     ▲                     │   heartbeat: fenced           │
//!     └─────────────────────┴─ stale epoch: register again ─┘         not registered ──▶ Unregistered
//! ```
//!
//! A fenced broker is registered, but leads no partition and is in no ISR.
//!
//! The machine also sends the requests that partitions need. ISR changes and manifest pointer proposals go in
//! batches, with one batch of each kind in flight. The machine requests blocks of producer ids, and repeats
//! reports of failed logs until the controller confirms them.
//!
//! The machine does not elect leaders: the controller does that, in [`crate::metadata`]. It reads no metadata,
//! and the shell sends its requests.

mod asks;
pub mod desk;
mod incarnation;
pub mod isr;
mod lease;

use crate::guard;
use crate::ids::{BrokerEpoch, BrokerId, Offset, TopicPartition};
use crate::machine::{Machine, Outbox};
use crate::metadata::ProducerIdBlock;
use crate::metadata::peer::{
    AlterPartition, AlterPartitionRefusal, AlteredPartition, BrokerHeartbeat, BrokerRefusal, BrokerReply,
    BrokerReplyBody, BrokerRequest, BrokerRequestBody, HeartbeatReply, RegisterBroker,
};
use crate::tier::PointerProposal;
use crate::time::{Instant, Now};
use asks::{Alterations, HealthReports, Wanted};
use lease::Lease;

pub use incarnation::incarnation;
pub(crate) use incarnation::remembered_by;
use std::time::Duration;

/// The intervals and timeouts of a broker's registration and heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LifecycleConfig {
    /// `broker.heartbeat.interval.ms`: the time between two heartbeats to the controller.
    pub heartbeat_interval: Duration,
    /// How long the broker waits for the controller's reply before it sends the request again.
    pub request_timeout: Duration,
    /// The delay before a request is retried after the controller rejected it.
    pub retry_pause: Duration,
    /// How long after it was sent an accepted heartbeat guarantees that no other broker has taken over this
    /// broker's partitions. Must not exceed the shortest time between a heartbeat and the controller fencing
    /// that broker.
    pub lease: Duration,
}

impl Default for LifecycleConfig {
    fn default() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(300),
            request_timeout: Duration::from_millis(1000),
            retry_pause: Duration::from_millis(100),
            lease: Duration::from_millis(600),
        }
    }
}

/// An event that the [`BrokerLifecycle`] machine handles.
#[derive(Debug)]
pub enum Input {
    /// The node id of the active controller, or `None` if no controller is known.
    Controller(Option<BrokerId>),
    /// A reply from the controller arrived.
    Reply(BrokerReply),
    /// The broker has applied the metadata log up to this offset.
    Applied(Offset),
    /// The reply to [`LifecycleEffect::Registered`]: the broker epoch is on disk, where the next process will
    /// find it. The shell also sends this input if the write failed, and this process's shutdown then counts as
    /// unclean.
    Remembered(BrokerEpoch),
    /// A partition leader proposes a new ISR. The proposal replaces any unsent earlier proposal for that
    /// partition.
    Alter(AlterPartition),
    /// A partition leader proposes a new manifest pointer for tiered storage. The leader learns the outcome
    /// from the metadata.
    ProposePointer(PointerProposal),
    /// A local replica's log failed, or was recreated after a failure.
    Health {
        partition: TopicPartition,
        /// `true` if the log failed, and `false` if it was recreated.
        is_failed: bool,
    },
    /// A replica whose health was reported is no longer on this broker.
    Removed(TopicPartition),
    /// Whether the cluster's metadata format can record failed logs. Health reports are withheld while this is
    /// `false`, the initial value, because a controller of an earlier release could not decode them.
    TakesHealth(bool),
    /// The broker is running out of producer ids and needs another block.
    WantProducerIds,
    /// Start a controlled shutdown: the broker hands over its leaderships before it stops.
    Shutdown,
}

/// An action that the [`BrokerLifecycle`] machine requests from its shell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Send a request to the active controller.
    Send {
        /// The node id of the active controller.
        to: BrokerId,
        request: BrokerRequest,
    },
    /// The broker is registered with this broker epoch, which its requests carry from now on. The shell must
    /// persist the epoch, because the broker asks to be unfenced only after [`LifecycleInput::EpochPersisted`].
    Registered(BrokerEpoch),
    /// The registration state has changed. The shell reports the new state to operators.
    Standing(Standing),
    /// The controller has accepted or rejected a proposed ISR change.
    IsrAnswered {
        /// The ISR change that the partition leader proposed.
        item: AlterPartition,
        /// The partition's committed state after the change, or the reason why the controller rejected it.
        result: Result<AlteredPartition, AlterPartitionRefusal>,
    },
    /// A newly allocated block of producer ids, or `None` if the controller has none to allocate.
    ProducerIds(Option<ProducerIdBlock>),
    /// The broker no longer leads any partition, so the process may exit.
    MayStop,
}

/// The state of a broker's registration with the controller.
///
/// Transitions:
///
/// - `Starting` and `Rejected` become `Fenced` when the controller accepts the registration. `Starting` becomes
///   `Rejected` when it does not.
/// - Heartbeat replies switch between `Fenced` and `Active`. A stale broker epoch returns both to `Starting`,
///   and a removed registration leads to `Unregistered`.
/// - A shutdown leads to `Stopping`, and then to `Stopped` when the controller allows it. A broker without a
///   registration becomes `Stopped` immediately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The broker is not registered yet.
    Starting,
    /// The controller rejected the registration for the given reason. The broker keeps retrying.
    Refused(BrokerRefusal),
    /// The broker is registered but leads no partition, because it is catching up with the metadata or has
    /// missed its heartbeats.
    Fenced,
    /// The broker is unfenced: it may lead partitions and join ISRs.
    Active,
    /// The broker is in controlled shutdown and is handing over its leaderships.
    Stopping,
    /// The broker leads no partition any more, and the process may exit.
    Stopped,
    /// An operator has unregistered the broker. Only a new process can register again.
    Unregistered,
}

/// The state machine that registers a broker with the controller, sends its heartbeats, and relays its
/// partitions' requests. See the [module](self).
#[derive(Debug)]
pub struct BrokerLifecycle {
    incarnation: [u8; 16],
    announced: RegisterBroker,
    config: LifecycleConfig,
    controller: Option<BrokerId>,
    applied: Offset,
    standing: Standing,
    epoch: Option<BrokerEpoch>,
    /// The latest broker epoch that is persisted in the data directory, where the next process will find it.
    remembered: Option<BrokerEpoch>,
    wants_shutdown: bool,
    correlation: u64,
    /// The correlation id of the registration request in flight, if any.
    registering: Option<u64>,
    /// The correlation ids for which a heartbeat reply is still accepted: above the first value, up to and
    /// including the second.
    heartbeats: (u64, u64),
    /// The time at which the next registration request or heartbeat is due.
    speak_at: Option<Instant>,
    lease: Lease,
    alterations: Alterations<AlterPartition>,
    pointers: Alterations<PointerProposal>,
    health: HealthReports,
    producer_ids: Wanted,
}

impl BrokerLifecycle {
    /// Creates the machine for a newly started process that is not registered yet.
    pub fn new(incarnation: [u8; 16], announced: RegisterBroker, config: LifecycleConfig) -> Self {
        Self {
            incarnation,
            announced,
            config,
            controller: None,
            applied: Offset::ZERO,
            standing: Standing::Starting,
            epoch: None,
            remembered: None,
            wants_shutdown: false,
            correlation: 0,
            registering: None,
            heartbeats: (0, 0),
            speak_at: None,
            lease: Lease::none(config.lease),
            alterations: Alterations::default(),
            pointers: Alterations::default(),
            health: HealthReports::default(),
            producer_ids: Wanted::default(),
        }
    }

    /// Creates the machine in the `Active` state for the only node of a cluster, which has registered itself
    /// and persisted `epoch` before startup.
    pub fn registered(
        incarnation: [u8; 16],
        announced: RegisterBroker,
        config: LifecycleConfig,
        epoch: BrokerEpoch,
    ) -> Self {
        Self {
            epoch: Some(epoch),
            remembered: Some(epoch),
            standing: Standing::Active,
            lease: Lease::of_the_only_broker(config.lease),
            ..Self::new(incarnation, announced, config)
        }
    }

    /// Returns the current registration state.
    pub const fn standing(&self) -> Standing {
        self.standing
    }

    /// Returns the broker epoch of the current registration, or `None` if the broker is not registered.
    pub const fn epoch(&self) -> Option<BrokerEpoch> {
        self.epoch
    }

    /// Returns whether the broker's lease is valid, so that missed heartbeats cannot have caused the election
    /// of other leaders for its partitions.
    ///
    /// A leader may serve a result without consulting its followers only under the lease, because the process
    /// may have been paused while other leaders took over (O20, O3). A stopping broker has no lease: the
    /// controller is moving its leaderships, and the new leaders may start before this broker learns of them.
    pub fn holds_lease(&self, now: Instant) -> bool {
        !self.is_stopping() && self.lease.holds(now)
    }

    fn send(&mut self, body: BrokerRequestBody, out: &mut Outbox<Effect>) -> Option<u64> {
        let to = self.controller?;
        self.correlation += 1;
        let request = BrokerRequest { incarnation: self.incarnation, correlation: self.correlation, body };
        out.push(Effect::Send { to, request });
        Some(self.correlation)
    }

    /// Sends a registration request if the broker has no epoch, and otherwise a heartbeat. Also schedules the
    /// next one.
    fn speak(&mut self, now: Instant, out: &mut Outbox<Effect>) {
        if matches!(self.standing, Standing::Unregistered | Standing::Stopped) || self.controller.is_none() {
            self.speak_at = None;
            return;
        }
        match self.epoch {
            None => {
                let body = BrokerRequestBody::Register(self.announced.clone());
                self.registering = self.send(body, out);
                self.speak_at = Some(now + self.config.request_timeout);
            }
            Some(broker_epoch) => {
                // Report failed logs before the heartbeat that may unfence the broker, so that it is not
                // elected for those partitions.
                self.tell_health(now, broker_epoch, out);
                let heartbeat = BrokerHeartbeat {
                    broker_epoch,
                    metadata_offset: self.applied,
                    wants_fence: !self.is_remembered(broker_epoch),
                    wants_shutdown: self.wants_shutdown,
                };
                if let Some(sent) = self.send(BrokerRequestBody::Heartbeat(heartbeat), out) {
                    self.heartbeats.1 = sent;
                    self.lease.asked(now, sent);
                }
                self.speak_at = Some(now + self.config.heartbeat_interval);
            }
        }
    }

    /// Returns whether `epoch` is persisted, so that the next process on this disk will know this registration.
    ///
    /// The broker must stay fenced until then. If an unfenced process exited earlier, its shutdown would count
    /// as unclean although it lost nothing. It would leave the ISR and ELR, and the last remaining replica
    /// might be one that did lose records (PR-06).
    fn is_remembered(&self, epoch: BrokerEpoch) -> bool {
        guard!(LetInOnceRemembered, self.remembered == Some(epoch))
    }

    fn set_standing(&mut self, standing: Standing, out: &mut Outbox<Effect>) {
        if standing != self.standing {
            self.standing = standing;
            out.push(Effect::Standing(standing));
        }
    }

    fn is_stopping(&self) -> bool {
        self.wants_shutdown || self.standing == Standing::Stopped
    }

    fn controller_is(&mut self, now: Instant, controller: Option<BrokerId>, out: &mut Outbox<Effect>) {
        if controller == self.controller {
            return;
        }
        self.controller = controller;
        // The new controller has not received the requests that were sent to the previous one.
        self.registering = None;
        self.heartbeats.0 = self.correlation;
        self.alterations.take_back();
        self.pointers.take_back();
        self.health.take_back();
        self.producer_ids.take_back();
        self.speak(now, out);
        self.ask(now, out);
    }

    /// Sends the pending ISR proposals, pointer proposals, health reports and producer id request, skipping
    /// each kind that has a request in flight or is backing off.
    fn ask(&mut self, now: Instant, out: &mut Outbox<Effect>) {
        let Some(broker_epoch) = self.epoch.filter(|_| self.controller.is_some()) else { return };
        let until = now + self.config.request_timeout;
        if let Some(items) = self.alterations.next_batch(now) {
            let body = BrokerRequestBody::AlterPartitions { broker_epoch, items: items.clone() };
            if let Some(sent) = self.send(body, out) {
                self.alterations.sent(sent, items, until);
            }
        }
        if let Some(items) = self.pointers.next_batch(now) {
            let body = BrokerRequestBody::ProposePointers { broker_epoch, items: items.clone() };
            if let Some(sent) = self.send(body, out) {
                self.pointers.sent(sent, items, until);
            }
        }
        self.tell_health(now, broker_epoch, out);
        if self.producer_ids.is_due(now)
            && let Some(sent) = self.send(BrokerRequestBody::AllocateProducerIds { broker_epoch }, out)
        {
            self.producer_ids.sent(sent, until);
        }
    }

    fn tell_health(&mut self, now: Instant, broker_epoch: BrokerEpoch, out: &mut Outbox<Effect>) {
        if let Some(items) = self.health.next_batch(now) {
            let body = BrokerRequestBody::ReplicaHealth { broker_epoch, items: items.clone() };
            if let Some(sent) = self.send(body, out) {
                self.health.sent(sent, items, now + self.config.request_timeout);
            }
        }
    }

    fn replied(&mut self, now: Instant, reply: BrokerReply, out: &mut Outbox<Effect>) {
        if !guard!(ControllerReplyOfThisLife, reply.incarnation == self.incarnation) {
            return;
        }
        let to = reply.correlation;
        let is_heartbeat = self.heartbeats.0 < to && to <= self.heartbeats.1;
        if self.registering == Some(to) {
            self.registration_answered(now, reply.body, out);
        } else if self.alterations.is_out(to) {
            self.alterations_answered(now, reply.body, out);
        } else if self.pointers.is_out(to) {
            self.pointers_answered(now, reply.body, out);
        } else if self.health.is_out(to) {
            self.health_answered(now, reply.body, out);
        } else if self.producer_ids.is_out(to) {
            self.producer_ids_answered(now, reply.body, out);
        } else if guard!(ControllerReplyExpected, is_heartbeat) {
            self.heartbeat_answered(now, to, reply.body, out);
        }
        self.ask(now, out);
    }

    fn registration_answered(&mut self, now: Instant, body: BrokerReplyBody, out: &mut Outbox<Effect>) {
        self.registering = None;
        self.speak_at = Some(now + self.config.retry_pause);
        match body {
            BrokerReplyBody::Registered { broker_epoch } => {
                self.epoch = Some(broker_epoch);
                out.push(Effect::Registered(broker_epoch));
                self.heartbeats.0 = self.correlation;
                self.health.begin();
                self.set_standing(Standing::Fenced, out);
                self.speak(now, out);
            }
            BrokerReplyBody::Refused(why) => {
                // Another process may hold this broker id until its session expires.
                self.speak_at = Some(now + self.config.heartbeat_interval);
                self.set_standing(Standing::Refused(why), out);
            }
            _ => {}
        }
    }

    fn heartbeat_answered(&mut self, now: Instant, to: u64, body: BrokerReplyBody, out: &mut Outbox<Effect>) {
        match body {
            BrokerReplyBody::Heartbeat(reply) => {
                self.heartbeats.0 = self.heartbeats.0.max(to);
                self.lease.answered(to, reply.is_fenced);
                self.stands(now, reply, out);
            }
            BrokerReplyBody::NotController => self.speak_soon(now),
            BrokerReplyBody::Refused(why) => self.epoch_refused(now, why, out),
            _ => {}
        }
    }

    fn stands(&mut self, now: Instant, reply: HeartbeatReply, out: &mut Outbox<Effect>) {
        let standing = match (self.wants_shutdown, reply.is_fenced) {
            (true, _) if reply.may_stop => Standing::Stopped,
            (true, _) => Standing::Stopping,
            (false, true) => Standing::Fenced,
            (false, false) => Standing::Active,
        };
        let is_done = standing == Standing::Stopped && self.standing != Standing::Stopped;
        self.set_standing(standing, out);
        if is_done {
            self.speak_at = None;
            out.push(Effect::MayStop);
        } else if standing == Standing::Stopping {
            self.speak_soon(now);
        }
    }

    /// Handles the controller's rejection of a request that carried the broker epoch. A stale epoch restarts
    /// the registration, and a removed registration is final.
    fn epoch_refused(&mut self, now: Instant, why: BrokerRefusal, out: &mut Outbox<Effect>) {
        if self.is_stopping() {
            // A rejected process leads no partition, so the shutdown can complete.
            if self.standing != Standing::Stopped {
                self.set_standing(Standing::Stopped, out);
                out.push(Effect::MayStop);
            }
            return;
        }
        match why {
            BrokerRefusal::StaleBrokerEpoch => {
                self.epoch = None;
                self.lease.end();
                // Ignore replies to the requests that were sent with the stale epoch.
                self.heartbeats.0 = self.correlation;
                self.alterations.take_back();
                self.pointers.take_back();
                self.health.take_back();
                self.producer_ids.take_back();
                self.set_standing(Standing::Starting, out);
                self.speak_soon(now);
            }
            BrokerRefusal::NotRegistered => {
                self.speak_at = None;
                self.lease.end();
                self.set_standing(Standing::Unregistered, out);
            }
            _ => self.speak_soon(now),
        }
    }

    fn alterations_answered(&mut self, now: Instant, body: BrokerReplyBody, out: &mut Outbox<Effect>) {
        match body {
            BrokerReplyBody::PartitionsAltered(results) => {
                let items = self.alterations.answered();
                if results.len() == items.len() {
                    for (item, result) in items.into_iter().zip(results) {
                        out.push(Effect::IsrAnswered { item, result });
                    }
                }
            }
            body => {
                self.alterations.pause(now + self.config.retry_pause);
                if let BrokerReplyBody::Refused(why) = body {
                    self.epoch_refused(now, why, out);
                }
            }
        }
    }

    fn pointers_answered(&mut self, now: Instant, body: BrokerReplyBody, out: &mut Outbox<Effect>) {
        if body == BrokerReplyBody::PointersDecided {
            self.pointers.answered();
            return;
        }
        self.pointers.pause(now + self.config.retry_pause);
        if let BrokerReplyBody::Refused(why) = body {
            self.epoch_refused(now, why, out);
        }
    }

    fn health_answered(&mut self, now: Instant, body: BrokerReplyBody, out: &mut Outbox<Effect>) {
        match body {
            BrokerReplyBody::ReplicaHealthNoted => self.health.confirmed(),
            body => {
                self.health.pause(now + self.config.retry_pause);
                if let BrokerReplyBody::Refused(why) = body {
                    self.epoch_refused(now, why, out);
                }
            }
        }
    }

    fn producer_ids_answered(&mut self, now: Instant, body: BrokerReplyBody, out: &mut Outbox<Effect>) {
        match body {
            BrokerReplyBody::ProducerIds { first, len } if len > 0 => {
                self.producer_ids = Wanted::default();
                out.push(Effect::ProducerIds(Some(ProducerIdBlock { first, len })));
            }
            BrokerReplyBody::Refused(BrokerRefusal::NoProducerIds) => {
                self.producer_ids = Wanted::default();
                out.push(Effect::ProducerIds(None));
            }
            body => {
                self.producer_ids.pause(now + self.config.retry_pause);
                if let BrokerReplyBody::Refused(why) = body {
                    self.epoch_refused(now, why, out);
                }
            }
        }
    }

    fn speak_soon(&mut self, now: Instant) {
        let soon = now + self.config.retry_pause;
        self.speak_at = Some(self.speak_at.map_or(soon, |at| at.min(soon)));
    }

    fn applied(&mut self, now: Instant, offset: Offset, out: &mut Outbox<Effect>) {
        let before = self.applied;
        self.applied = before.max(offset);
        let Some(epoch) = self.epoch else { return };
        // Report immediately, not at the next heartbeat interval, the progress that lets the controller unfence
        // the broker.
        let has_caught_up = before.0 < epoch.0 && self.applied.0 >= epoch.0;
        if (self.standing == Standing::Fenced && has_caught_up) || self.standing == Standing::Stopping {
            self.speak(now, out);
        }
    }

    fn remembered(&mut self, now: Instant, epoch: BrokerEpoch, out: &mut Outbox<Effect>) {
        let before = self.remembered;
        self.remembered = before.max(Some(epoch));
        let is_news = before != Some(epoch) && self.epoch == Some(epoch);
        if is_news && self.standing == Standing::Fenced && self.applied.0 >= epoch.0 {
            self.speak(now, out);
        }
    }

    fn shut_down(&mut self, now: Instant, out: &mut Outbox<Effect>) {
        if self.is_stopping() {
            return;
        }
        self.wants_shutdown = true;
        if self.epoch.is_none() || self.standing == Standing::Unregistered {
            self.speak_at = None;
            self.set_standing(Standing::Stopped, out);
            out.push(Effect::MayStop);
        } else {
            self.set_standing(Standing::Stopping, out);
            self.speak(now, out);
        }
    }
}

impl Machine for BrokerLifecycle {
    type Input = Input;
    type Effect = Effect;

    fn handle(&mut self, now: Now, input: Input, out: &mut Outbox<Effect>) {
        let now = now.mono;
        match input {
            Input::Controller(controller) => self.controller_is(now, controller, out),
            Input::Reply(reply) => self.replied(now, reply, out),
            Input::Applied(offset) => self.applied(now, offset, out),
            Input::Remembered(epoch) => self.remembered(now, epoch, out),
            Input::Alter(item) => {
                self.alterations.want(item);
                self.ask(now, out);
            }
            Input::ProposePointer(proposal) => {
                self.pointers.want(proposal);
                self.ask(now, out);
            }
            Input::Health { partition, is_failed } => {
                self.health.note(partition, is_failed);
                self.ask(now, out);
            }
            Input::Removed(partition) => self.health.forget(partition),
            Input::TakesHealth(is_taken) => {
                self.health.set_taken(is_taken);
                self.ask(now, out);
            }
            Input::WantProducerIds => {
                self.producer_ids.want();
                self.ask(now, out);
            }
            Input::Shutdown => self.shut_down(now, out),
        }
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Outbox<Effect>) {
        let now = now.mono;
        if self.speak_at.is_some_and(|at| at <= now) {
            self.speak(now, out);
        }
        self.alterations.give_up(now);
        self.pointers.give_up(now);
        self.health.give_up(now);
        self.producer_ids.give_up(now);
        self.ask(now, out);
    }

    fn next_timeout(&self) -> Option<Instant> {
        // Nothing can be sent without a controller, and a new controller arrives as an input.
        self.controller?;
        let asks = self.epoch.and_then(|_| {
            let health = self.health.next_timeout();
            let kinds = [
                self.alterations.next_timeout(),
                self.pointers.next_timeout(),
                health,
                self.producer_ids.next_timeout(),
            ];
            kinds.into_iter().flatten().min()
        });
        self.speak_at.into_iter().chain(asks).min()
    }

    fn assert_invariants(&self) {
        assert!(self.heartbeats.0 <= self.correlation && self.heartbeats.1 <= self.correlation);
        let is_in = matches!(self.standing, Standing::Fenced | Standing::Active | Standing::Stopping);
        assert!(!is_in || self.epoch.is_some(), "a fenced, active or stopping broker has an epoch");
        assert!(
            self.controller.is_none()
                || self.speak_at.is_some()
                || matches!(self.standing, Standing::Stopped | Standing::Unregistered),
            "a running broker has a registration or heartbeat scheduled"
        );
        self.alterations.assert_invariants();
        self.pointers.assert_invariants();
        self.health.assert_invariants();
    }
}
