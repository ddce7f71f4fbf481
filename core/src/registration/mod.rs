//! A broker's membership in its cluster: registration with the controller, heartbeats, and controlled shutdown.
//!
//! Each process runs one [`BrokerLifecycle`] state machine, which decides which request to send to the
//! controller next, and interprets the replies. Requests and replies can be lost or delayed, so the machine
//! retries, and accepts a reply only if it is addressed to this process (incarnation) and matches a request
//! that is still in flight. The diagram shows the main transitions of [`RegistrationState`]:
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
//! The machine also sends the requests that partitions need. ISR changes and proposals of new tiered storage
//! manifests go in batches, with one batch of each kind in flight. The machine requests blocks of producer ids,
//! and repeats reports of failed logs until the controller confirms them.
//!
//! The machine does not elect leaders: the controller does that, in [`crate::metadata`]. The machine reads no
//! metadata and does no I/O. Its caller passes in each [`LifecycleInput`] and carries out each
//! [`LifecycleEffect`].

pub mod handler;
mod incarnation;
pub mod isr;
mod lease;
mod log_ends;
mod requests;

use crate::guard;
use crate::ids::{BrokerEpoch, BrokerId, Offset, TopicPartition};
use crate::machine::{Machine, Outbox};
use crate::metadata::ProducerIdBlock;
use crate::metadata::peer::{
    AlterPartition, AlterPartitionRejection, AlteredPartition, BrokerHeartbeat, BrokerRejection, BrokerReply,
    BrokerReplyBody, BrokerRequest, BrokerRequestBody, HeartbeatReply, LogEndReport, RegisterBroker,
};
use crate::tier::PointerProposal;
use crate::time::{Instant, Now};
use lease::BrokerLease;
use log_ends::LogEndReports;
use requests::{HealthReports, ProducerIdRequestState, ProposalQueue};

pub use incarnation::incarnation;
pub(crate) use incarnation::persisted_epoch_of;
use std::time::Duration;

/// The intervals and timeouts of a broker's registration and heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LifecycleConfig {
    /// `broker.heartbeat.interval.ms`: the time between two heartbeats to the controller.
    pub heartbeat_interval: Duration,
    /// How long the broker waits for the controller's reply before it sends the request again. Does not apply
    /// to heartbeats, which follow `heartbeat_interval`.
    pub request_timeout: Duration,
    /// The delay before the broker retries a request that the controller rejected, or that reached a node that
    /// is not the active controller. A rejected registration is retried after `heartbeat_interval` instead.
    pub retry_backoff: Duration,
    /// The duration of the broker's lease: how long, from the sending of a heartbeat that the controller
    /// accepts, the broker may assume that no other broker has taken over its partitions. Must not exceed the
    /// shortest time between a heartbeat and the controller fencing that broker.
    pub lease: Duration,
    /// `highwater.election.wait.ms`: how long the replica of a leaderless partition waits for offline replicas.
    pub election_wait: Duration,
}

impl Default for LifecycleConfig {
    fn default() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(300),
            request_timeout: Duration::from_millis(1000),
            retry_backoff: Duration::from_millis(100),
            lease: Duration::from_millis(600),
            election_wait: Duration::from_secs(10),
        }
    }
}

/// An event that the [`BrokerLifecycle`] state machine handles.
#[derive(Debug)]
pub enum LifecycleInput {
    /// The active controller has changed. Holds its node id, or `None` if no controller is known.
    ControllerChanged(Option<BrokerId>),
    /// A reply from the controller arrived.
    Reply(BrokerReply),
    /// The broker has applied all records of the metadata log below this offset.
    MetadataApplied(Offset),
    /// The reply to [`LifecycleEffect::Registered`]: the broker epoch is on disk, where the broker will find it
    /// after a restart. The caller also sends this input if the write failed, and this process's shutdown then
    /// counts as unclean.
    EpochPersisted(BrokerEpoch),
    /// A partition leader proposes a new ISR. The proposal replaces any unsent earlier proposal for that
    /// partition.
    ProposeIsr(AlterPartition),
    /// A partition leader proposes that the metadata point to a new tiered storage manifest, the object that
    /// lists the partition's uploaded data. The leader learns the outcome from the metadata.
    ProposePointer(PointerProposal),
    /// Partitions have no leader, and the controller needs to know where their local logs end.
    ReportLogEnds(Vec<LogEndReport>),
    /// A local replica's log failed, or was recreated after a failure. The broker reports this to the
    /// controller.
    Health {
        partition: TopicPartition,
        /// `true` if the log failed, and `false` if it was recreated.
        is_failed: bool,
    },
    /// A replica is no longer on this broker, so the broker stops reporting that replica's log failure or
    /// recovery to the controller.
    ReplicaRemoved(TopicPartition),
    /// Sets whether the broker may report failed logs to the controller, which requires a cluster metadata
    /// format that can record them. The initial value is `false`, because a controller of an earlier release
    /// could not decode the reports.
    HealthReportsEnabled(bool),
    /// The broker is running out of producer ids and needs another block.
    RequestProducerIds,
    /// Start a controlled shutdown: the broker hands over its leaderships before it stops.
    Shutdown,
}

/// An action that the [`BrokerLifecycle`] state machine requests from its caller, which performs the I/O.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LifecycleEffect {
    /// Send a request to the active controller.
    Send {
        /// The node id of the active controller.
        to: BrokerId,
        request: BrokerRequest,
    },
    /// The broker is registered with this broker epoch, which its requests carry from now on. The caller must
    /// persist the epoch, because the broker requests unfencing only after [`LifecycleInput::EpochPersisted`].
    Registered(BrokerEpoch),
    /// The broker's registration state has changed. The caller reports the new state to operators.
    StateChanged(RegistrationState),
    /// The controller has accepted or rejected a proposed ISR change.
    IsrReply {
        /// The ISR change that the partition leader proposed.
        proposal: AlterPartition,
        /// The partition's committed state after the change, or the reason why the controller rejected it.
        result: Result<AlteredPartition, AlterPartitionRejection>,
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
pub enum RegistrationState {
    /// The broker is not registered yet.
    Starting,
    /// The controller rejected the registration for the given reason. The broker keeps retrying.
    Rejected(BrokerRejection),
    /// The broker is registered but leads no partition. It is catching up with the metadata, has not persisted
    /// its broker epoch yet, or has missed its heartbeats.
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
    registration: RegisterBroker,
    config: LifecycleConfig,
    controller: Option<BrokerId>,
    applied_offset: Offset,
    state: RegistrationState,
    epoch: Option<BrokerEpoch>,
    /// The latest broker epoch that the caller has reported as written to the data directory, where the next
    /// process will find it. The caller also reports an epoch whose write failed. `None` before the first
    /// report.
    persisted_epoch: Option<BrokerEpoch>,
    is_shutdown_requested: bool,
    last_correlation: u64,
    /// The correlation id of the registration request in flight, if any.
    registration_in_flight: Option<u64>,
    /// The range of correlation ids for which a heartbeat reply is still accepted, as (exclusive lower bound,
    /// inclusive upper bound).
    heartbeats_in_flight: (u64, u64),
    /// The time at which the next registration request or heartbeat is due.
    next_contact_at: Option<Instant>,
    lease: BrokerLease,
    isr_proposals: ProposalQueue<AlterPartition>,
    pointer_proposals: ProposalQueue<PointerProposal>,
    health: HealthReports,
    log_ends: LogEndReports,
    producer_ids: ProducerIdRequestState,
}

impl BrokerLifecycle {
    /// Creates the registration state machine for a newly started broker process that is not registered yet.
    /// `incarnation` is the unique id of that process.
    pub fn new(incarnation: [u8; 16], registration: RegisterBroker, config: LifecycleConfig) -> Self {
        Self {
            incarnation,
            registration,
            config,
            controller: None,
            applied_offset: Offset::ZERO,
            state: RegistrationState::Starting,
            epoch: None,
            persisted_epoch: None,
            is_shutdown_requested: false,
            last_correlation: 0,
            registration_in_flight: None,
            heartbeats_in_flight: (0, 0),
            next_contact_at: None,
            lease: BrokerLease::expired(config.lease),
            isr_proposals: ProposalQueue::default(),
            pointer_proposals: ProposalQueue::default(),
            health: HealthReports::default(),
            log_ends: LogEndReports::default(),
            producer_ids: ProducerIdRequestState::default(),
        }
    }

    /// Creates the registration state machine in the `Active` state for the only node of a cluster, which has
    /// registered itself and persisted `epoch` before startup.
    pub fn registered(
        incarnation: [u8; 16],
        registration: RegisterBroker,
        config: LifecycleConfig,
        epoch: BrokerEpoch,
    ) -> Self {
        Self {
            epoch: Some(epoch),
            persisted_epoch: Some(epoch),
            state: RegistrationState::Active,
            lease: BrokerLease::for_sole_broker(config.lease),
            ..Self::new(incarnation, registration, config)
        }
    }

    /// Returns the current registration state.
    pub const fn state(&self) -> RegistrationState {
        self.state
    }

    /// Returns the broker epoch of the latest registration. Returns `None` before the broker has registered,
    /// and while it registers again after the controller rejected its epoch as stale.
    pub const fn epoch(&self) -> Option<BrokerEpoch> {
        self.epoch
    }

    /// Returns whether the broker's lease is valid: the controller accepted a heartbeat so recently that missed
    /// heartbeats cannot have caused the election of other leaders for this broker's partitions.
    ///
    /// A leader may serve a result without consulting its followers only under the lease, because the process
    /// may have been paused while other leaders took over. A stale leader could return an outdated committed
    /// offset (O20: all clients see one value), or misjudge a producer's sequence number (O3: each batch
    /// appears in the log only once). A stopping broker has no lease: the controller is moving its leaderships,
    /// and the new leaders may start before this broker learns of them.
    pub fn has_lease(&self, now: Instant) -> bool {
        !self.is_stopping() && self.lease.is_valid(now)
    }

    fn send(&mut self, body: BrokerRequestBody, out: &mut Outbox<LifecycleEffect>) -> Option<u64> {
        let to = self.controller?;
        self.last_correlation += 1;
        let request =
            BrokerRequest { incarnation: self.incarnation, correlation: self.last_correlation, body };
        out.push(LifecycleEffect::Send { to, request });
        Some(self.last_correlation)
    }

    /// Sends a registration request if the broker has no epoch, and otherwise any due reports of failed logs
    /// and a heartbeat. Also schedules the next registration request or heartbeat. Sends and schedules nothing
    /// if no controller is known, or the broker is `Stopped` or `Unregistered`.
    fn register_or_heartbeat(&mut self, now: Instant, out: &mut Outbox<LifecycleEffect>) {
        if matches!(self.state, RegistrationState::Unregistered | RegistrationState::Stopped)
            || self.controller.is_none()
        {
            self.next_contact_at = None;
            return;
        }
        match self.epoch {
            None => {
                let body = BrokerRequestBody::Register(self.registration.clone());
                self.registration_in_flight = self.send(body, out);
                self.next_contact_at = Some(now + self.config.request_timeout);
            }
            Some(broker_epoch) => {
                // Report failed logs before the heartbeat that may unfence the broker, so that it is not
                // elected for those partitions.
                self.send_health_reports(now, broker_epoch, out);
                self.send_log_ends(now, broker_epoch, out);
                let heartbeat = BrokerHeartbeat {
                    broker_epoch,
                    metadata_offset: self.applied_offset,
                    wants_fence: !self.is_epoch_persisted(broker_epoch),
                    wants_shutdown: self.is_shutdown_requested,
                };
                if let Some(correlation) = self.send(BrokerRequestBody::Heartbeat(heartbeat), out) {
                    self.heartbeats_in_flight.1 = correlation;
                    self.lease.record_heartbeat_sent(now, correlation);
                }
                self.next_contact_at = Some(now + self.config.heartbeat_interval);
            }
        }
    }

    /// Returns whether the caller has reported the broker epoch `epoch` as persisted, so that the broker will
    /// know this registration after a restart. The broker must stay fenced until then.
    ///
    /// Without the epoch on disk, a shutdown counts as unclean even if the broker lost nothing. An unfenced
    /// broker would then leave the ISR and ELR, and a replica that did lose records might become the leader
    /// (PR-06).
    fn is_epoch_persisted(&self, epoch: BrokerEpoch) -> bool {
        guard!(LetInOnceRemembered, self.persisted_epoch == Some(epoch))
    }

    fn set_state(&mut self, state: RegistrationState, out: &mut Outbox<LifecycleEffect>) {
        if state != self.state {
            self.state = state;
            out.push(LifecycleEffect::StateChanged(state));
        }
    }

    fn is_stopping(&self) -> bool {
        self.is_shutdown_requested || self.state == RegistrationState::Stopped
    }

    fn handle_controller_change(
        &mut self,
        now: Instant,
        controller: Option<BrokerId>,
        out: &mut Outbox<LifecycleEffect>,
    ) {
        if controller == self.controller {
            return;
        }
        self.controller = controller;
        // The new controller has not received the requests that were sent to the previous one.
        self.registration_in_flight = None;
        self.heartbeats_in_flight.0 = self.last_correlation;
        self.isr_proposals.requeue();
        self.pointer_proposals.requeue();
        self.health.requeue();
        self.log_ends.queue.requeue();
        self.producer_ids.requeue();
        self.register_or_heartbeat(now, out);
        self.send_pending_requests(now, out);
    }

    /// Sends the controller the pending ISR changes, tiered storage manifest proposals, reports of failed logs,
    /// and request for producer ids. Skips each kind that has a request in flight or is backing off. Sends
    /// nothing without a broker epoch or a known controller.
    fn send_pending_requests(&mut self, now: Instant, out: &mut Outbox<LifecycleEffect>) {
        let Some(broker_epoch) = self.epoch.filter(|_| self.controller.is_some()) else { return };
        let deadline = now + self.config.request_timeout;
        if let Some(items) = self.isr_proposals.next_batch(now) {
            let body = BrokerRequestBody::AlterPartitions { broker_epoch, items: items.clone() };
            if let Some(correlation) = self.send(body, out) {
                self.isr_proposals.mark_sent(correlation, items, deadline);
            }
        }
        if let Some(items) = self.pointer_proposals.next_batch(now) {
            let body = BrokerRequestBody::ProposePointers { broker_epoch, items: items.clone() };
            if let Some(correlation) = self.send(body, out) {
                self.pointer_proposals.mark_sent(correlation, items, deadline);
            }
        }
        self.send_health_reports(now, broker_epoch, out);
        self.send_log_ends(now, broker_epoch, out);
        if self.producer_ids.is_due(now)
            && let Some(correlation) = self.send(BrokerRequestBody::AllocateProducerIds { broker_epoch }, out)
        {
            self.producer_ids.mark_sent(correlation, deadline);
        }
    }

    fn send_health_reports(
        &mut self,
        now: Instant,
        broker_epoch: BrokerEpoch,
        out: &mut Outbox<LifecycleEffect>,
    ) {
        if let Some(items) = self.health.next_batch(now) {
            let body = BrokerRequestBody::ReplicaHealth { broker_epoch, items: items.clone() };
            if let Some(correlation) = self.send(body, out) {
                self.health.mark_sent(correlation, items, now + self.config.request_timeout);
            }
        }
    }

    fn handle_reply(&mut self, now: Instant, reply: BrokerReply, out: &mut Outbox<LifecycleEffect>) {
        if !guard!(ControllerReplyOfThisLife, reply.incarnation == self.incarnation) {
            return;
        }
        let correlation = reply.correlation;
        let is_heartbeat =
            self.heartbeats_in_flight.0 < correlation && correlation <= self.heartbeats_in_flight.1;
        if self.registration_in_flight == Some(correlation) {
            self.handle_registration_reply(now, reply.body, out);
        } else if self.isr_proposals.is_in_flight(correlation) {
            self.handle_isr_reply(now, reply.body, out);
        } else if self.pointer_proposals.is_in_flight(correlation) {
            self.handle_pointer_reply(now, reply.body, out);
        } else if self.health.is_in_flight(correlation) {
            self.handle_health_reply(now, reply.body, out);
        } else if self.log_ends.queue.is_in_flight(correlation) {
            self.handle_log_ends_reply(now, &reply.body, out);
        } else if self.producer_ids.is_in_flight(correlation) {
            self.handle_producer_ids_reply(now, reply.body, out);
        } else if guard!(ControllerReplyExpected, is_heartbeat) {
            self.handle_heartbeat_reply(now, correlation, reply.body, out);
        }
        self.send_pending_requests(now, out);
    }

    fn handle_registration_reply(
        &mut self,
        now: Instant,
        body: BrokerReplyBody,
        out: &mut Outbox<LifecycleEffect>,
    ) {
        self.registration_in_flight = None;
        self.next_contact_at = Some(now + self.config.retry_backoff);
        match body {
            BrokerReplyBody::Registered { broker_epoch } => {
                self.epoch = Some(broker_epoch);
                out.push(LifecycleEffect::Registered(broker_epoch));
                self.heartbeats_in_flight.0 = self.last_correlation;
                self.health.reset_for_registration();
                self.set_state(RegistrationState::Fenced, out);
                self.register_or_heartbeat(now, out);
            }
            BrokerReplyBody::Rejected(reason) => {
                // Another process may hold this broker id until its session expires.
                self.next_contact_at = Some(now + self.config.heartbeat_interval);
                self.set_state(RegistrationState::Rejected(reason), out);
            }
            _ => {}
        }
    }

    fn handle_heartbeat_reply(
        &mut self,
        now: Instant,
        correlation: u64,
        body: BrokerReplyBody,
        out: &mut Outbox<LifecycleEffect>,
    ) {
        match body {
            BrokerReplyBody::Heartbeat(reply) => {
                self.heartbeats_in_flight.0 = self.heartbeats_in_flight.0.max(correlation);
                self.lease.record_heartbeat_reply(correlation, reply.is_fenced);
                self.apply_heartbeat_reply(now, reply, out);
            }
            BrokerReplyBody::NotController => self.schedule_contact_soon(now),
            BrokerReplyBody::Rejected(reason) => self.handle_rejection(now, reason, out),
            _ => {}
        }
    }

    fn apply_heartbeat_reply(
        &mut self,
        now: Instant,
        reply: HeartbeatReply,
        out: &mut Outbox<LifecycleEffect>,
    ) {
        let state = match (self.is_shutdown_requested, reply.is_fenced) {
            (true, _) if reply.can_stop => RegistrationState::Stopped,
            (true, _) => RegistrationState::Stopping,
            (false, true) => RegistrationState::Fenced,
            (false, false) => RegistrationState::Active,
        };
        let has_just_stopped =
            state == RegistrationState::Stopped && self.state != RegistrationState::Stopped;
        self.set_state(state, out);
        if has_just_stopped {
            self.next_contact_at = None;
            out.push(LifecycleEffect::MayStop);
        } else if state == RegistrationState::Stopping {
            self.schedule_contact_soon(now);
        }
    }

    /// Updates the registration state after the controller rejected a request that carried the broker epoch.
    ///
    /// A stopping broker completes its shutdown. Any other broker registers again after `StaleBrokerEpoch`, and
    /// becomes permanently `Unregistered` after `NotRegistered`. For other reasons, it sends its next heartbeat
    /// within the retry backoff.
    fn handle_rejection(&mut self, now: Instant, reason: BrokerRejection, out: &mut Outbox<LifecycleEffect>) {
        if self.is_stopping() {
            // A rejected process leads no partition, so the shutdown can complete.
            if self.state != RegistrationState::Stopped {
                self.set_state(RegistrationState::Stopped, out);
                out.push(LifecycleEffect::MayStop);
            }
            return;
        }
        match reason {
            BrokerRejection::StaleBrokerEpoch => {
                self.epoch = None;
                self.lease.revoke();
                // Ignore replies to the requests that were sent with the stale epoch.
                self.heartbeats_in_flight.0 = self.last_correlation;
                self.isr_proposals.requeue();
                self.pointer_proposals.requeue();
                self.health.requeue();
                self.log_ends.queue.requeue();
                self.producer_ids.requeue();
                self.set_state(RegistrationState::Starting, out);
                self.schedule_contact_soon(now);
            }
            BrokerRejection::NotRegistered => {
                self.next_contact_at = None;
                self.lease.revoke();
                self.set_state(RegistrationState::Unregistered, out);
            }
            _ => self.schedule_contact_soon(now),
        }
    }

    fn handle_isr_reply(&mut self, now: Instant, body: BrokerReplyBody, out: &mut Outbox<LifecycleEffect>) {
        match body {
            BrokerReplyBody::PartitionsAltered(results) => {
                let items = self.isr_proposals.take_in_flight();
                if results.len() == items.len() {
                    for (proposal, result) in items.into_iter().zip(results) {
                        out.push(LifecycleEffect::IsrReply { proposal, result });
                    }
                }
            }
            body => {
                self.isr_proposals.back_off(now + self.config.retry_backoff);
                if let BrokerReplyBody::Rejected(reason) = body {
                    self.handle_rejection(now, reason, out);
                }
            }
        }
    }

    fn handle_pointer_reply(
        &mut self,
        now: Instant,
        body: BrokerReplyBody,
        out: &mut Outbox<LifecycleEffect>,
    ) {
        if body == BrokerReplyBody::PointersDecided {
            self.pointer_proposals.take_in_flight();
            return;
        }
        self.pointer_proposals.back_off(now + self.config.retry_backoff);
        if let BrokerReplyBody::Rejected(reason) = body {
            self.handle_rejection(now, reason, out);
        }
    }

    fn handle_health_reply(
        &mut self,
        now: Instant,
        body: BrokerReplyBody,
        out: &mut Outbox<LifecycleEffect>,
    ) {
        match body {
            BrokerReplyBody::HealthRecorded => self.health.confirm_in_flight(),
            body => {
                self.health.back_off(now + self.config.retry_backoff);
                if let BrokerReplyBody::Rejected(reason) = body {
                    self.handle_rejection(now, reason, out);
                }
            }
        }
    }

    fn handle_producer_ids_reply(
        &mut self,
        now: Instant,
        body: BrokerReplyBody,
        out: &mut Outbox<LifecycleEffect>,
    ) {
        match body {
            BrokerReplyBody::ProducerIds { first, len } if len > 0 => {
                self.producer_ids = ProducerIdRequestState::default();
                out.push(LifecycleEffect::ProducerIds(Some(ProducerIdBlock { first, len })));
            }
            BrokerReplyBody::Rejected(BrokerRejection::NoProducerIds) => {
                self.producer_ids = ProducerIdRequestState::default();
                out.push(LifecycleEffect::ProducerIds(None));
            }
            body => {
                self.producer_ids.back_off(now + self.config.retry_backoff);
                if let BrokerReplyBody::Rejected(reason) = body {
                    self.handle_rejection(now, reason, out);
                }
            }
        }
    }

    fn schedule_contact_soon(&mut self, now: Instant) {
        let soon = now + self.config.retry_backoff;
        self.next_contact_at = Some(self.next_contact_at.map_or(soon, |at| at.min(soon)));
    }

    fn handle_applied(&mut self, now: Instant, offset: Offset, out: &mut Outbox<LifecycleEffect>) {
        let before = self.applied_offset;
        self.applied_offset = before.max(offset);
        let Some(epoch) = self.epoch else { return };
        // Report immediately, not at the next heartbeat interval, the progress that lets the controller unfence
        // the broker.
        let has_caught_up = before.0 < epoch.0 && self.applied_offset.0 >= epoch.0;
        if (self.state == RegistrationState::Fenced && has_caught_up)
            || self.state == RegistrationState::Stopping
        {
            self.register_or_heartbeat(now, out);
        }
    }

    fn handle_epoch_persisted(
        &mut self,
        now: Instant,
        epoch: BrokerEpoch,
        out: &mut Outbox<LifecycleEffect>,
    ) {
        let before = self.persisted_epoch;
        self.persisted_epoch = before.max(Some(epoch));
        let is_newly_persisted = before != Some(epoch) && self.epoch == Some(epoch);
        if is_newly_persisted && self.state == RegistrationState::Fenced && self.applied_offset.0 >= epoch.0 {
            self.register_or_heartbeat(now, out);
        }
    }

    fn shut_down(&mut self, now: Instant, out: &mut Outbox<LifecycleEffect>) {
        if self.is_stopping() {
            return;
        }
        self.is_shutdown_requested = true;
        if self.epoch.is_none() || self.state == RegistrationState::Unregistered {
            self.next_contact_at = None;
            self.set_state(RegistrationState::Stopped, out);
            out.push(LifecycleEffect::MayStop);
        } else {
            self.set_state(RegistrationState::Stopping, out);
            self.register_or_heartbeat(now, out);
        }
    }
}

impl Machine for BrokerLifecycle {
    type Input = LifecycleInput;
    type Effect = LifecycleEffect;

    fn handle(&mut self, now: Now, input: LifecycleInput, out: &mut Outbox<LifecycleEffect>) {
        let now = now.mono;
        match input {
            LifecycleInput::ControllerChanged(controller) => {
                self.handle_controller_change(now, controller, out);
            }
            LifecycleInput::Reply(reply) => self.handle_reply(now, reply, out),
            LifecycleInput::MetadataApplied(offset) => self.handle_applied(now, offset, out),
            LifecycleInput::EpochPersisted(epoch) => self.handle_epoch_persisted(now, epoch, out),
            LifecycleInput::ProposeIsr(item) => {
                self.isr_proposals.enqueue(item);
                self.send_pending_requests(now, out);
            }
            LifecycleInput::ProposePointer(proposal) => {
                self.pointer_proposals.enqueue(proposal);
                self.send_pending_requests(now, out);
            }
            LifecycleInput::ReportLogEnds(reports) => {
                self.log_ends.add(reports, now + self.config.election_wait);
                self.send_pending_requests(now, out);
            }
            LifecycleInput::Health { partition, is_failed } => {
                self.health.record(partition, is_failed);
                self.send_pending_requests(now, out);
            }
            LifecycleInput::ReplicaRemoved(partition) => self.health.remove(partition),
            LifecycleInput::HealthReportsEnabled(is_enabled) => {
                self.health.set_enabled(is_enabled);
                self.send_pending_requests(now, out);
            }
            LifecycleInput::RequestProducerIds => {
                self.producer_ids.request();
                self.send_pending_requests(now, out);
            }
            LifecycleInput::Shutdown => self.shut_down(now, out),
        }
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Outbox<LifecycleEffect>) {
        let now = now.mono;
        if self.next_contact_at.is_some_and(|at| at <= now) {
            self.register_or_heartbeat(now, out);
        }
        self.isr_proposals.expire_in_flight(now);
        self.pointer_proposals.expire_in_flight(now);
        self.health.expire_in_flight(now);
        self.log_ends.handle_timeout(now);
        self.producer_ids.expire_in_flight(now);
        self.send_pending_requests(now, out);
    }

    fn next_timeout(&self) -> Option<Instant> {
        // Nothing can be sent without a controller, and a new controller arrives as an input.
        self.controller?;
        let requests_due_at = self.epoch.and_then(|_| {
            let health = self.health.next_timeout();
            let deadlines = [
                self.isr_proposals.next_timeout(),
                self.pointer_proposals.next_timeout(),
                health,
                self.log_ends.next_timeout(),
                self.producer_ids.next_timeout(),
            ];
            deadlines.into_iter().flatten().min()
        });
        self.next_contact_at.into_iter().chain(requests_due_at).min()
    }

    fn assert_invariants(&self) {
        assert!(
            self.heartbeats_in_flight.0 <= self.last_correlation
                && self.heartbeats_in_flight.1 <= self.last_correlation
        );
        let is_member = matches!(
            self.state,
            RegistrationState::Fenced | RegistrationState::Active | RegistrationState::Stopping
        );
        assert!(!is_member || self.epoch.is_some(), "a fenced, active or stopping broker has an epoch");
        assert!(
            self.controller.is_none()
                || self.next_contact_at.is_some()
                || matches!(self.state, RegistrationState::Stopped | RegistrationState::Unregistered),
            "a running broker has a registration or heartbeat scheduled"
        );
        self.isr_proposals.assert_invariants();
        self.pointer_proposals.assert_invariants();
        self.health.assert_invariants();
    }
}
