//! A model of one partition with three brokers, a controller, and a network that loses, duplicates and reorders
//! messages.
//!
//! A test applies one [`ReplicationOp`] at a time, and after each one the oracles check all replicas. The disks
//! are simulated: a power loss discards unflushed batches.
//!
//! Only a [`ControllerDecision`] changes the controller's state. By default, each decision is applied as soon
//! as it is requested. With [`ReplicationHarness::with_external_commit`], the caller must commit each decision
//! before it is applied.

use bytes::Bytes;
use highwater_core::batch::{self, BatchBuilder, BatchContent, BatchHeader, Codec, StampedBatch};
use highwater_core::ids::{
    BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionEpoch, ProducerEpoch, ProducerId, Sequence, Token,
    TopicPartition,
};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::random::SplitMix64;
use highwater_core::replica::{
    Acks, FetchOutcome, FetchPosition, FollowerFetch, IsrAccepted, IsrMember, IsrRejection, LeaderAssignment,
    LeaderFetchOutcome, LeaderFetchResult, Producers, Replica, ReplicaEffect, ReplicaInput, ReplicaRecovery,
    ReplicaReply, ReplicaRole, ReplicaSettings,
};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::{Instant, Now, Timestamp};
use std::time::Duration;

const BROKERS: usize = 3;
const MIN_ISR: usize = 2;
const LAG_MAX: Duration = Duration::from_millis(50);

/// One step or fault of a replication test. The `u8` usually selects a broker or an in-flight message, modulo
/// their count.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ReplicationOp {
    /// A client produces one record to the selected broker, if that broker considers itself the leader.
    Produce(u8),
    /// The selected broker sends a fetch to its leader, if it is a follower.
    Fetch(u8),
    /// The network delivers an in-flight message.
    Deliver(u8),
    /// The network delivers an in-flight message, and leaves a copy in flight.
    Duplicate(u8),
    /// The network drops the in-flight message that the `u8` selects.
    Lose(u8),
    /// The selected broker receives the controller's partition state, or retries its pending registration.
    UpdateMetadata(u8),
    /// The controller fences the selected broker, which leaves the ISR and loses any leadership.
    Fence(u8),
    /// The controller unfences the broker that the `u8` selects, and tries to elect a leader if there is none.
    Unfence(u8),
    /// The controller elects an unfenced ISR member (or else ELR member) as leader. The `u8` selects which.
    Elect(u8),
    Flush(u8),
    /// The selected broker restarts with its unflushed batches intact, provided that another is electable.
    Kill(u8),
    /// The selected broker restarts without its unflushed batches. Nothing happens if no other broker is
    /// electable, or if batches would be lost while another broker is still recovering from such a loss.
    PowerLoss(u8),
    /// The clock advances by less than 40 ms, and expired timeouts fire.
    Tick(u8),
}

/// A record batch in a simulated broker's log.
#[derive(Clone, Debug, PartialEq, Eq)]
struct StoredBatch {
    header: BatchHeader,
    bytes: Bytes,
}

/// A simulated broker's log. The first `flushed_count` batches survive a power loss.
#[derive(Clone, Debug, Default)]
struct BrokerDisk {
    batches: Vec<StoredBatch>,
    flushed_count: usize,
}

impl BrokerDisk {
    fn end(&self) -> Offset {
        self.batches.last().map_or(Offset::ZERO, |batch| batch.header.next_offset())
    }

    fn flushed_end(&self) -> Offset {
        self.flushed_count.checked_sub(1).map_or(Offset::ZERO, |last| self.batches[last].header.next_offset())
    }

    fn truncate(&mut self, to: Offset) -> Offset {
        self.batches.retain(|batch| batch.header.next_offset() <= to);
        self.flushed_count = self.flushed_count.min(self.batches.len());
        self.end()
    }

    fn recovery(&self) -> ReplicaRecovery {
        let mut recovery = ReplicaRecovery::from_log_start(Offset::ZERO);
        self.batches.iter().for_each(|batch| {
            recovery.observe(&batch.header, BatchContent::Records).expect("the log's batches are in order");
        });
        recovery
    }
}

struct TestBroker {
    id: BrokerId,
    epoch: BrokerEpoch,
    disk: BrokerDisk,
    replica: Replica,
    /// The partition epoch of the last partition state that this broker received, or -1 before the first.
    known_partition_epoch: PartitionEpoch,
}

#[derive(Clone, Debug)]
enum NetworkMessage {
    Fetch(usize, FollowerFetch),
    FetchReply(usize, BrokerEpoch, LeaderFetchResult),
    ProposeIsr(IsrProposal),
    IsrReply(IsrProposal, Result<IsrAccepted, IsrRejection>),
}

/// A leader's request to change the ISR. The network may duplicate, delay and reorder both the request and its
/// replies.
#[derive(Clone, Debug)]
pub(crate) struct IsrProposal {
    from: usize,
    broker_epoch: BrokerEpoch,
    leader_epoch: LeaderEpoch,
    partition_epoch: PartitionEpoch,
    isr: Vec<IsrMember>,
}

/// A change to the model controller's state. The `usize` is a broker index; for `Elect` it selects among the
/// candidates.
#[derive(Clone, Debug)]
pub(crate) enum ControllerDecision {
    Fence(usize),
    Unfence(usize),
    Elect(usize),
    /// A broker registers with a new broker epoch after a restart. The controller assumes that the shutdown was
    /// unclean.
    Register(usize, BrokerEpoch),
    AlterIsr(IsrProposal),
}

/// The controller's state in the model: the partition's leader, ISR and ELR, and each broker's epoch and
/// fencing.
#[derive(Clone, Debug)]
struct ModelController {
    leader: Option<usize>,
    leader_epoch: LeaderEpoch,
    partition_epoch: PartitionEpoch,
    isr: Vec<usize>,
    elr: Vec<usize>,
    fenced: SortedSet<usize>,
    epochs: Vec<BrokerEpoch>,
}

/// Counters of notable events in a run. Tests use them to verify that random runs exercise each event.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct EventCounts {
    pub(crate) acked: usize,
    pub(crate) elections: usize,
    pub(crate) truncations: usize,
    pub(crate) data_losses: usize,
    pub(crate) isr_changes: usize,
    pub(crate) isr_rejections: usize,
}

impl EventCounts {
    pub(crate) fn add(&mut self, other: &Self) {
        self.acked += other.acked;
        self.elections += other.elections;
        self.truncations += other.truncations;
        self.data_losses += other.data_losses;
        self.isr_changes += other.isr_changes;
        self.isr_rejections += other.isr_rejections;
    }
}

/// A test harness that runs three replicas of one partition with a simulated controller, network and disks. It
/// checks the replication invariants after each [`ReplicationOp`].
pub(crate) struct ReplicationHarness {
    pub(crate) counts: EventCounts,
    brokers: Vec<TestBroker>,
    controller: ModelController,
    network: Vec<NetworkMessage>,
    /// Whether controller decisions are queued for the caller to commit, instead of being applied immediately.
    has_external_commit: bool,
    /// The controller decisions requested since the last call of `take_decisions`.
    pending_decisions: Vec<ControllerDecision>,
    now_ms: u64,
    last_token: u64,
    produced_count: i32,
    /// The record value of each produce request that awaits a reply, keyed by the request's token.
    pending_produces: SortedMap<Token, Bytes>,
    /// The value of each acknowledged record, keyed by its offset.
    acked: SortedMap<Offset, Bytes>,
    /// The offset after the last record that was acknowledged or was below any leader's high watermark.
    committed: Offset,
    /// The index of the broker that lost unflushed records and has not rejoined the ISR yet. The test allows
    /// only one such broker at a time, because `min.insync.replicas` is 2.
    broker_with_data_loss: Option<usize>,
    /// The latest high watermark of the leader of each epoch, used to check that it never decreases.
    high_watermarks: SortedMap<LeaderEpoch, Offset>,
}

fn broker_ids(indexes: &[usize]) -> Vec<BrokerId> {
    indexes.iter().map(|broker| broker_id(*broker)).collect()
}

fn broker_id(broker: usize) -> BrokerId {
    BrokerId(broker as i32 + 1)
}

fn broker_index(broker: BrokerId) -> usize {
    broker.0 as usize - 1
}

fn settings() -> ReplicaSettings {
    ReplicaSettings { min_isr: Some(MIN_ISR), lag_max: LAG_MAX, ..ReplicaSettings::default() }
}

impl ReplicationHarness {
    pub(crate) fn new() -> Self {
        let controller = ModelController {
            leader: Some(0),
            leader_epoch: LeaderEpoch(0),
            partition_epoch: PartitionEpoch(0),
            isr: (0..BROKERS).collect(),
            elr: Vec::new(),
            fenced: SortedSet::new(),
            epochs: vec![BrokerEpoch(1); BROKERS],
        };
        let brokers =
            (0..BROKERS).map(|n| TestBroker::start(n, BrokerEpoch(1), BrokerDisk::default())).collect();
        Self {
            counts: EventCounts::default(),
            brokers,
            controller,
            network: Vec::new(),
            has_external_commit: false,
            pending_decisions: Vec::new(),
            now_ms: 1000,
            last_token: 0,
            produced_count: 0,
            pending_produces: SortedMap::new(),
            acked: SortedMap::new(),
            committed: Offset::ZERO,
            broker_with_data_loss: None,
            high_watermarks: SortedMap::new(),
        }
    }

    /// Creates a harness that queues controller decisions. The caller collects them with
    /// [`ReplicationHarness::take_decisions`], commits them, and passes them to
    /// [`ReplicationHarness::apply_decision`].
    pub(crate) fn with_external_commit() -> Self {
        Self { has_external_commit: true, ..Self::new() }
    }

    /// Removes and returns the controller decisions that are waiting to be committed.
    pub(crate) fn take_decisions(&mut self) -> Vec<ControllerDecision> {
        std::mem::take(&mut self.pending_decisions)
    }

    /// Applies a committed decision to the controller. Decisions must be applied in commit order.
    pub(crate) fn apply_decision(&mut self, decision: ControllerDecision) {
        match decision {
            ControllerDecision::Fence(n) => self.controller.fence(n),
            ControllerDecision::Unfence(n) => self.controller.unfence(n),
            ControllerDecision::Elect(choice) => self.controller.elect(choice),
            ControllerDecision::Register(n, epoch) => {
                if self.controller.epochs[n] < epoch {
                    self.controller.register(n, epoch);
                }
            }
            ControllerDecision::AlterIsr(proposal) => {
                let result = self.controller.alter_isr(&proposal);
                match result {
                    Ok(_) => self.counts.isr_changes += 1,
                    Err(_) => self.counts.isr_rejections += 1,
                }
                self.network.push(NetworkMessage::IsrReply(proposal, result));
            }
        }
    }

    fn request_decision(&mut self, decision: ControllerDecision) {
        if self.has_external_commit {
            self.pending_decisions.push(decision);
        } else {
            self.apply_decision(decision);
        }
    }

    /// Returns whether the controller has registered the current incarnation of broker `n`.
    fn is_registered(&self, n: usize) -> bool {
        self.controller.epochs[n] == self.brokers[n].epoch
    }

    fn now(&self) -> Now {
        let mono = Instant::ZERO + Duration::from_millis(self.now_ms);
        Now { mono, wall: Timestamp(self.now_ms as i64) }
    }

    pub(crate) fn step(&mut self, op: ReplicationOp) {
        self.now_ms += 1;
        match op {
            ReplicationOp::Produce(n) => self.produce(usize::from(n) % BROKERS),
            ReplicationOp::Fetch(n) => self.fetch(usize::from(n) % BROKERS),
            ReplicationOp::Deliver(n) => {
                if let Some(message) = self.take_message(n) {
                    self.deliver(message);
                }
            }
            ReplicationOp::Duplicate(n) => {
                if let Some(message) = self.take_message(n) {
                    self.network.push(message.clone());
                    self.deliver(message);
                }
            }
            ReplicationOp::Lose(n) => drop(self.take_message(n)),
            ReplicationOp::UpdateMetadata(n) => self.update_metadata(usize::from(n) % BROKERS),
            ReplicationOp::Fence(n) => {
                self.request_decision(ControllerDecision::Fence(usize::from(n) % BROKERS));
            }
            ReplicationOp::Unfence(n) => {
                self.request_decision(ControllerDecision::Unfence(usize::from(n) % BROKERS));
            }
            ReplicationOp::Elect(n) => self.request_decision(ControllerDecision::Elect(usize::from(n))),
            ReplicationOp::Flush(n) => self.flush(usize::from(n) % BROKERS),
            ReplicationOp::Kill(n) => self.restart(usize::from(n) % BROKERS, false),
            ReplicationOp::PowerLoss(n) => self.restart(usize::from(n) % BROKERS, true),
            ReplicationOp::Tick(n) => {
                self.now_ms += u64::from(n) % 40;
                for n in 0..BROKERS {
                    self.timeout(n);
                }
            }
        }
        if self.network.len() > 64 {
            self.network.remove(0);
        }
        self.check_invariants();
    }

    fn take_message(&mut self, n: u8) -> Option<NetworkMessage> {
        // Usually pick one of the three oldest messages, so that extreme reordering is rare.
        let window = if n < 224 { self.network.len().min(3) } else { self.network.len() };
        (window > 0).then(|| self.network.remove(usize::from(n) % window))
    }

    fn input(&mut self, n: usize, input: ReplicaInput) {
        let now = self.now();
        let mut out = Outbox::new();
        self.brokers[n].replica.handle(now, input, &mut out);
        self.apply_effects(n, out);
    }

    fn timeout(&mut self, n: usize) {
        let now = self.now();
        if self.brokers[n].replica.next_timeout().is_some_and(|deadline| deadline <= now.mono) {
            let mut out = Outbox::new();
            self.brokers[n].replica.handle_timeout(now, &mut out);
            self.apply_effects(n, out);
        }
    }

    fn apply_effects(&mut self, n: usize, mut out: Outbox<ReplicaEffect>) {
        for effect in out.drain() {
            match effect {
                ReplicaEffect::Append(batch) => {
                    let bytes = Bytes::from([batch.head(), batch.rest()].concat());
                    self.brokers[n].disk.batches.push(StoredBatch { header: batch.header, bytes });
                    let through = batch.header.next_offset();
                    self.input(n, ReplicaInput::Appended { through });
                }
                ReplicaEffect::Truncate { to, rebuild_producers, .. } => {
                    self.counts.truncations += 1;
                    let disk = &mut self.brokers[n].disk;
                    let end = disk.truncate(to);
                    let recovered = disk.recovery().finish(Offset::ZERO, Offset::ZERO);
                    let producers = rebuild_producers.then_some(recovered.producers);
                    self.input(n, ReplicaInput::Truncated { end, producers });
                }
                ReplicaEffect::ResetLog { at, .. } => {
                    assert_eq!(at, Offset::ZERO, "every log in this model starts at offset zero");
                    self.brokers[n].disk = BrokerDisk::default();
                    self.input(n, ReplicaInput::Truncated { end: at, producers: Some(Producers::new()) });
                }
                ReplicaEffect::Reply { token, reply: ReplicaReply::Produced(result) } => {
                    let pending = self.pending_produces.remove(&token);
                    if let (Ok(produced), Some(bytes)) = (result, pending) {
                        let previous = self.acked.insert(produced.base_offset, bytes.clone());
                        assert!(
                            previous.is_none_or(|previous| previous == bytes),
                            "O1: two records at one offset"
                        );
                        self.committed = self.committed.max(produced.base_offset.plus(1));
                        self.counts.acked += 1;
                    }
                }
                ReplicaEffect::ProposeIsr { leader_epoch, partition_epoch, isr } => {
                    let broker_epoch = self.brokers[n].epoch;
                    let proposal = IsrProposal { from: n, broker_epoch, leader_epoch, partition_epoch, isr };
                    self.network.push(NetworkMessage::ProposeIsr(proposal));
                }
                ReplicaEffect::AdvanceLogStart { to } => {
                    self.input(n, ReplicaInput::LogStartPersisted { through: to });
                }
                ReplicaEffect::Flush { .. } | ReplicaEffect::Wake { .. } => {}
                ReplicaEffect::Reply { .. } => {}
            }
        }
    }

    fn produce(&mut self, n: usize) {
        if self.brokers[n].replica.leader_epoch().is_none() {
            return;
        }
        self.produced_count += 1;
        self.last_token += 1;
        let value = self.produced_count.to_string();
        // Each record uses a new producer id, so no sequence number is ever out of order.
        let producer = ProducerId(i64::from(self.produced_count));
        let mut builder = BatchBuilder::new(Codec::None).idempotent(producer, ProducerEpoch(0), Sequence(0));
        builder.push(Timestamp(1), None, Some(value.as_bytes()), &[]);
        let token = Token(self.last_token);
        self.pending_produces.insert(token, Bytes::from(value));
        let batch = builder.build();
        self.input(n, ReplicaInput::Produce { token, batch, acks: Acks::All, leader_epoch: None });
    }

    fn fetch(&mut self, n: usize) {
        let Some((leader, position)) = self.brokers[n].replica.fetch_position() else { return };
        let fetch = FollowerFetch { broker: broker_id(n), broker_epoch: self.brokers[n].epoch, position };
        self.network.push(NetworkMessage::Fetch(broker_index(leader), fetch));
    }

    fn deliver(&mut self, message: NetworkMessage) {
        match message {
            NetworkMessage::Fetch(n, fetch) => self.serve_fetch(n, fetch),
            NetworkMessage::FetchReply(n, epoch, replicated) => {
                // Drop a reply to a previous incarnation: its connection closed when the process ended.
                if self.brokers[n].epoch == epoch {
                    self.input(n, ReplicaInput::Replicate(replicated));
                    self.fetch(n);
                }
            }
            NetworkMessage::ProposeIsr(proposal) => {
                self.request_decision(ControllerDecision::AlterIsr(proposal));
            }
            NetworkMessage::IsrReply(proposal, result) => {
                let IsrProposal { from, broker_epoch, leader_epoch, partition_epoch, isr } = proposal;
                // Drop a reply to a previous incarnation: its connection closed when the process ended.
                if self.brokers[from].epoch == broker_epoch {
                    let (proposed_at, proposed) = (partition_epoch, isr);
                    self.input(
                        from,
                        ReplicaInput::IsrReply {
                            leader_epoch,
                            partition_epoch: proposed_at,
                            proposed,
                            result,
                        },
                    );
                }
            }
        }
    }

    fn serve_fetch(&mut self, n: usize, fetch: FollowerFetch) {
        self.input(n, ReplicaInput::FollowerFetched(fetch));
        let broker = &self.brokers[n];
        let outcome = match broker.replica.follower_bounds(&fetch) {
            Ok(bounds) => LeaderFetchOutcome::Data {
                high_watermark: bounds.high_watermark,
                log_start: bounds.log_start,
                batches: broker.read(fetch.position),
            },
            Err(FetchOutcome::Diverging(end)) => LeaderFetchOutcome::Diverging(end),
            Err(FetchOutcome::OutOfRange { log_start, log_end }) => {
                LeaderFetchOutcome::OutOfRange { log_start, log_end }
            }
            Err(_) => return,
        };
        let FetchPosition { leader_epoch, offset, last_epoch, .. } = fetch.position;
        let replicated =
            LeaderFetchResult { leader: broker_id(n), leader_epoch, offset, last_epoch, outcome };
        self.network.push(NetworkMessage::FetchReply(
            broker_index(fetch.broker),
            fetch.broker_epoch,
            replicated,
        ));
    }

    /// Sends the controller's current partition state to broker `n`, which may thereby skip intermediate
    /// states. If the broker is not registered yet, requests its registration instead.
    fn update_metadata(&mut self, n: usize) {
        if !self.is_registered(n) {
            // An unregistered broker assumes no role, and retries its registration.
            return self.request_decision(ControllerDecision::Register(n, self.brokers[n].epoch));
        }
        let controller = self.controller.clone();
        self.brokers[n].known_partition_epoch = controller.partition_epoch;
        let (leader_epoch, partition_epoch) = (controller.leader_epoch, controller.partition_epoch);
        if controller.leader == Some(n) {
            self.counts.elections +=
                usize::from(self.brokers[n].replica.leader_epoch() != Some(leader_epoch));
            let replicas: Vec<_> = (0..BROKERS).map(broker_id).collect();
            let isr = broker_ids(&controller.isr);
            self.input(
                n,
                ReplicaInput::Lead(LeaderAssignment {
                    leader_epoch,
                    partition_epoch,
                    replication_factor: replicas.len(),
                    replicas,
                    isr,
                    elr: Vec::new(),
                }),
            );
        } else {
            let leader = controller.leader.map(broker_id);
            self.input(n, ReplicaInput::Follow { leader, leader_epoch, partition_epoch });
        }
    }

    fn flush(&mut self, n: usize) {
        let disk = &mut self.brokers[n].disk;
        disk.flushed_count = disk.batches.len();
        let through = disk.flushed_end();
        self.input(n, ReplicaInput::Flushed { through });
    }

    fn restart(&mut self, n: usize, is_power_loss: bool) {
        let is_other = |other: &&usize| **other != n && self.is_registered(**other);
        if !self.controller.isr.iter().chain(&self.controller.elr).any(|other| is_other(&other)) {
            return; // No other broker is electable, so losing data here would be expected.
        }
        let mut disk = self.brokers[n].disk.clone();
        if is_power_loss && disk.flushed_count < disk.batches.len() {
            if self.broker_with_data_loss.is_some_and(|other| other != n) {
                return; // The durability guarantee does not cover data loss on a second broker.
            }
            self.broker_with_data_loss = Some(n);
            self.counts.data_losses += 1;
            disk.batches.truncate(disk.flushed_count);
        }
        let epoch = BrokerEpoch(self.brokers[n].epoch.0 + 1);
        self.brokers[n] = TestBroker::start(n, epoch, disk);
        self.request_decision(ControllerDecision::Register(n, epoch));
    }

    fn check_invariants(&mut self) {
        for broker in &self.brokers {
            broker.check_invariants();
        }
        self.check_high_watermarks();
        if let Some(lossy) = self.broker_with_data_loss
            && self.controller.isr.contains(&lossy)
            && self.is_registered(lossy)
        {
            self.broker_with_data_loss = None;
        }
        self.check_log_matching();
        self.check_maximal_isr();
        self.check_completeness();
    }

    /// Asserts O10: a leader in the current epoch counts every member of the controller's ISR in its maximal
    /// ISR.
    fn check_maximal_isr(&self) {
        let ModelController { leader, leader_epoch, isr, .. } = &self.controller;
        let Some(ReplicaRole::Leader(state)) = leader.map(|n| self.brokers[n].replica.role()) else { return };
        let is_in_maximal_isr = |n: &usize| state.maximal_isr().contains(&broker_id(*n));
        assert!(
            state.leader_epoch != *leader_epoch || isr.iter().all(is_in_maximal_isr),
            "O10: the leader's maximal ISR is {:?}, but the controller's ISR is {:?}",
            state.maximal_isr(),
            broker_ids(isr)
        );
    }

    /// Asserts O5: a leader's high watermark never decreases within its epoch.
    fn check_high_watermarks(&mut self) {
        for broker in &self.brokers {
            let high_watermark = broker.replica.high_watermark();
            if let Some(epoch) = broker.replica.leader_epoch() {
                let known = self.high_watermarks.entry(epoch).or_default();
                assert!(*known <= high_watermark, "O5: {high_watermark} after {known} in epoch {epoch}");
                *known = high_watermark;
                self.committed = self.committed.max(high_watermark);
            }
        }
    }

    /// Asserts O6: if two logs have a batch with the same offset and epoch, they are identical up to and
    /// including that batch.
    fn check_log_matching(&self) {
        for (n, a) in self.brokers.iter().enumerate() {
            for b in &self.brokers[n + 1..] {
                let (a, b) = (&a.disk.batches, &b.disk.batches);
                let last_common = a.iter().zip(b).rposition(|(a, b)| {
                    (a.header.base_offset, a.header.leader_epoch)
                        == (b.header.base_offset, b.header.leader_epoch)
                });
                if let Some(last) = last_common {
                    assert_eq!(
                        a[..=last],
                        b[..=last],
                        "O6: two logs differ up to a batch with the same offset and epoch"
                    );
                }
            }
        }
    }

    /// Asserts O7 and O1: every possible next leader has all committed records. These are the members of the
    /// ISR and ELR, except for restarted brokers that have not registered again.
    fn check_completeness(&self) {
        let electable = self.controller.isr.iter().chain(&self.controller.elr);
        for n in electable.filter(|n| self.is_registered(**n)) {
            let disk = &self.brokers[*n].disk;
            assert!(
                disk.end() >= self.committed,
                "O7: broker {} is electable but its log ends at {}, before {}",
                broker_id(*n),
                disk.end(),
                self.committed
            );
            for (offset, value) in &self.acked {
                let stored = disk.batches.iter().find(|batch| batch.header.base_offset == *offset);
                let stored = stored.and_then(|batch| first_record_value(&batch.bytes));
                assert_eq!(
                    stored.as_ref(),
                    Some(value),
                    "O1: the record at {offset} on broker {}",
                    broker_id(*n)
                );
            }
        }
    }
}

fn first_record_value(batch: &Bytes) -> Option<Bytes> {
    batch::records(batch).ok()?.next()?.ok()?.value
}

impl TestBroker {
    fn start(n: usize, epoch: BrokerEpoch, disk: BrokerDisk) -> Self {
        let recovered = disk.recovery().finish(disk.flushed_end(), Offset::ZERO);
        let replica = Replica::new(TopicPartition::default(), broker_id(n), settings(), recovered);
        Self { id: broker_id(n), epoch, disk, replica, known_partition_epoch: PartitionEpoch(-1) }
    }

    fn read(&self, from: FetchPosition) -> Vec<StampedBatch> {
        let requested = self.disk.batches.iter().filter(|batch| batch.header.next_offset() > from.offset);
        let bytes: Vec<u8> = requested.flat_map(|batch| batch.bytes.to_vec()).collect();
        batch::parse_replicated_batches(&Bytes::from(bytes)).expect("a leader's log is intact")
    }

    fn check_invariants(&self) {
        let replica = &self.replica;
        replica.assert_invariants();
        assert_eq!(replica.log_end(), self.disk.end(), "the state machine's log end matches the disk");
        let scanned = self.disk.recovery().finish(Offset::ZERO, Offset::ZERO);
        assert_eq!(*replica.producers(), scanned.producers, "O15: producers of broker {}", self.id);
        let mut entries = replica.epochs().entries().to_vec();
        if let ReplicaRole::Leader(_) = replica.role() {
            // Ignore the entry of a leader epoch that has no records yet.
            entries.retain(|entry| entry.start < replica.log_end());
        }
        assert_eq!(entries, scanned.epochs.entries(), "O11: epochs of broker {}", self.id);
    }
}

impl ModelController {
    /// Returns the brokers that can be elected: the unfenced ISR members or, if there are none, the unfenced
    /// ELR members.
    fn candidates(&self) -> Vec<usize> {
        let unfenced = |indexes: &[usize]| -> Vec<usize> {
            indexes.iter().copied().filter(|n| !self.fenced.contains(n)).collect()
        };
        let candidates = unfenced(&self.isr);
        if candidates.is_empty() { unfenced(&self.elr) } else { candidates }
    }

    fn elect(&mut self, choice: usize) {
        let candidates = self.candidates();
        let leader = (!candidates.is_empty()).then(|| candidates[choice % candidates.len()]);
        if leader == self.leader {
            return;
        }
        if let Some(leader) = leader {
            self.elr.retain(|n| *n != leader);
            if !self.isr.contains(&leader) {
                // A leader elected from the ELR becomes the only ISR member.
                self.isr = vec![leader];
            }
        }
        self.leader = leader;
        self.leader_epoch = self.leader_epoch.next();
        self.partition_epoch.0 += 1;
    }

    /// Replaces the ISR, and bumps the partition epoch. If the new ISR is smaller than `MIN_ISR`, the removed
    /// members join the ELR and stay electable (KIP-966); otherwise the ELR is cleared.
    fn set_isr(&mut self, isr: Vec<usize>) {
        let removed: Vec<_> = self.isr.iter().copied().filter(|n| !isr.contains(n)).collect();
        if isr.len() >= MIN_ISR {
            self.elr.clear();
        } else {
            self.elr.extend(removed);
            self.elr.retain(|n| !isr.contains(n));
        }
        self.isr = isr;
        self.partition_epoch.0 += 1;
    }

    fn fence(&mut self, n: usize) {
        self.fenced.insert(n);
        if self.isr.contains(&n) {
            self.set_isr(self.isr.iter().copied().filter(|member| *member != n).collect());
        }
        if self.leader == Some(n) {
            self.leader = None;
            self.elect(0);
            if self.leader.is_none() {
                self.leader_epoch = self.leader_epoch.next();
                self.partition_epoch.0 += 1;
            }
        }
    }

    fn unfence(&mut self, n: usize) {
        if self.fenced.remove(&n) && self.leader.is_none() {
            self.elect(0);
        }
    }

    /// Registers broker `n` after an unclean restart. The broker is fenced, and leaves the ISR and ELR until it
    /// has caught up.
    fn register(&mut self, n: usize, epoch: BrokerEpoch) {
        self.fence(n);
        self.elr.retain(|member| *member != n);
        self.epochs[n] = epoch;
    }

    fn alter_isr(&mut self, proposal: &IsrProposal) -> Result<IsrAccepted, IsrRejection> {
        let IsrProposal { from, broker_epoch, leader_epoch, partition_epoch, ref isr } = *proposal;
        let is_current = self.leader == Some(from)
            && self.epochs[from] == broker_epoch
            && leader_epoch == self.leader_epoch
            && partition_epoch == self.partition_epoch;
        if !is_current {
            return Err(IsrRejection::Stale);
        }
        let is_eligible = |member: &IsrMember| {
            let n = broker_index(member.broker);
            !self.fenced.contains(&n) && member.broker_epoch.is_none_or(|epoch| epoch == self.epochs[n])
        };
        if !isr.iter().all(is_eligible) {
            return Err(IsrRejection::Ineligible);
        }
        self.set_isr(isr.iter().map(|member| broker_index(member.broker)).collect());
        let partition_epoch = self.partition_epoch;
        Ok(IsrAccepted { leader_epoch, partition_epoch, isr: broker_ids(&self.isr) })
    }
}

/// Maps two random bytes to an operation. `kind` selects the variant, weighted to resemble a cluster with
/// frequent faults.
pub(crate) fn op_from_bytes(kind: u8, choice: u8) -> ReplicationOp {
    match kind {
        0..=39 => ReplicationOp::Produce(choice),
        40..=69 => ReplicationOp::Fetch(choice),
        70..=189 => ReplicationOp::Deliver(choice),
        190..=193 => ReplicationOp::Duplicate(choice),
        194..=197 => ReplicationOp::Lose(choice),
        198..=229 => ReplicationOp::UpdateMetadata(choice),
        230 => ReplicationOp::Fence(choice),
        231..=239 => ReplicationOp::Unfence(choice),
        240..=241 => ReplicationOp::Elect(choice),
        242..=249 => ReplicationOp::Flush(choice),
        250 => ReplicationOp::Kill(choice),
        251 => ReplicationOp::PowerLoss(choice),
        _ => ReplicationOp::Tick(choice),
    }
}

/// Applies `steps` random operations, determined by `seed`, to a new harness, and returns the event counts.
pub(crate) fn run(seed: u64, steps: usize) -> EventCounts {
    let mut random = SplitMix64::new(seed);
    let mut harness = ReplicationHarness::new();
    for _ in 0..steps {
        let [kind, choice, ..] = random.next_u64().to_le_bytes();
        harness.step(op_from_bytes(kind, choice));
    }
    harness.counts
}
