//! A test cluster of quorum state machines with a simulated clock, network and disks. The test decides which
//! messages are delivered, lost, duplicated or delayed, when timeouts fire, which nodes crash, and which
//! records survive a power loss.
//!
//! After every step, [`QuorumCluster::check_invariants`] asserts O39: election safety, one vote per epoch, log
//! matching, leader completeness, state machine safety, durability of committed records on a majority, and at
//! most one uncommitted voter change.

use bytes::Bytes;
use highwater_core::batch::{BatchBuilder, Codec, crc32c};
use highwater_core::ids::{BrokerId, DirectoryId, LeaderEpoch, Offset, Token};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::quorum::{
    ControlRecord, FetchOutcome, Lineage, LogBatch, Quorum, QuorumConfig, QuorumEffect, QuorumEvent,
    QuorumInput, QuorumMessage, QuorumRole, RecoveredQuorumState, ReplicaKey, SnapshotId, VoteRecord, Voter,
    VoterChangeError, VoterHistory, VoterSet, control_records,
};
use highwater_core::replica::LeaderEpochIndex;
use highwater_core::sorted::SortedMap;
use highwater_core::time::{Instant, Now, Timestamp};
use std::time::Duration;

/// The maximum number of in-flight messages. When the limit is exceeded, the network drops the oldest message.
const IN_FLIGHT_MAX: usize = 64;

/// A batch in a test node's log, with a hash of the log up to and including this batch.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct StoredBatch {
    pub(crate) batch: LogBatch,
    pub(crate) prefix_hash: u32,
}

/// A test node's snapshot: its end offset and epoch, the hash of the log that it replaces, and the voter set at
/// its end.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct StoredSnapshot {
    pub(crate) id: SnapshotId,
    pub(crate) prefix_hash: u32,
    pub(crate) voters: VoterSet,
    pub(crate) lineage: Lineage,
}

/// A test node's persistent state. All of it survives a process crash; a power loss discards the unflushed part
/// of the log.
#[derive(Clone, Debug, Default)]
pub(crate) struct QuorumDisk {
    pub(crate) log: Vec<StoredBatch>,
    pub(crate) flushed: Offset,
    pub(crate) vote: Option<VoteRecord>,
    pub(crate) snapshot: Option<StoredSnapshot>,
}

impl QuorumDisk {
    pub(crate) fn start(&self) -> SnapshotId {
        let blank = SnapshotId { end: Offset::ZERO, epoch: LeaderEpoch::NONE };
        self.snapshot.as_ref().map_or(blank, |snapshot| snapshot.id)
    }

    pub(crate) fn end(&self) -> Offset {
        self.log.last().map_or(self.start().end, |last| last.batch.header.next_offset())
    }

    /// Returns the hash of the log before offset `end`, or `None` if `end` is neither the log start nor the end
    /// of a stored batch.
    pub(crate) fn prefix_hash_at(&self, end: Offset) -> Option<u32> {
        if end == self.start().end {
            return Some(self.snapshot.as_ref().map_or(0, |snapshot| snapshot.prefix_hash));
        }
        self.log
            .iter()
            .find(|stored| stored.batch.header.next_offset() == end)
            .map(|stored| stored.prefix_hash)
    }

    fn append(&mut self, batch: LogBatch) {
        assert_eq!(batch.header.base_offset, self.end(), "a log has no gaps");
        let previous_hash = self.prefix_hash_at(self.end()).expect("the log end has a hash");
        let prefix_hash = crc32c(&[&previous_hash.to_be_bytes()[..], &batch.bytes[..]].concat());
        self.log.push(StoredBatch { batch, prefix_hash });
    }

    fn truncate(&mut self, to: Offset) {
        self.log.retain(|stored| stored.batch.header.base_offset < to);
        assert_eq!(self.end(), to, "a truncation ends at a batch boundary");
        self.flushed = self.flushed.min(to);
    }

    /// Discards all batches that were not flushed, as a power loss does.
    fn lose_unflushed(&mut self) {
        let flushed = self.flushed;
        self.log.retain(|stored| stored.batch.header.next_offset() <= flushed);
    }

    /// Rebuilds the history of voter sets from this disk's snapshot and log, starting from `bootstrap` if there
    /// is no snapshot. The flag is true if the snapshot or the log contains a voter set.
    fn voter_history(&self, bootstrap: &VoterSet) -> (VoterHistory, bool) {
        let base = self.snapshot.as_ref().map_or(bootstrap, |snapshot| &snapshot.voters);
        let mut history = VoterHistory::new(base.clone());
        let mut has_record = self.snapshot.is_some();
        for stored in self.log.iter().filter(|stored| stored.batch.header.attributes.is_control()) {
            for (offset, record) in
                control_records(&stored.batch.bytes).expect("the quorum wrote valid control records")
            {
                if let ControlRecord::Voters(voters) = record {
                    history.push(offset, voters);
                    has_record = true;
                }
            }
        }
        (history, has_record)
    }

    fn recover(&self, bootstrap: &VoterSet) -> RecoveredQuorumState {
        let mut epochs = LeaderEpochIndex::new();
        let mut lineage = self.snapshot.as_ref().map(|snapshot| snapshot.lineage.clone()).unwrap_or_default();
        for stored in &self.log {
            lineage.observe(&stored.batch.header);
            assert!(
                epochs.assign(stored.batch.header.leader_epoch, stored.batch.header.base_offset),
                "leader epochs increase along the log"
            );
        }
        let (voters, has_voters_record) = self.voter_history(bootstrap);
        let snapshot = self.snapshot.as_ref().map(|snapshot| snapshot.id);
        let (start, end) = (self.start(), self.end());
        let (vote, flushed) = (self.vote, self.flushed);
        RecoveredQuorumState {
            vote,
            start,
            snapshot,
            end,
            flushed,
            epochs,
            lineage,
            voters,
            has_voters_record,
        }
    }
}

/// One quorum replica in the test cluster: its Raft state machine, its simulated disk, its pending disk writes
/// and its recorded outputs.
#[derive(Debug)]
pub(crate) struct QuorumNode {
    pub(crate) key: ReplicaKey,
    pub(crate) disk: QuorumDisk,
    /// The node's Raft state machine, or `None` while the node is down.
    pub(crate) machine: Option<Quorum>,
    /// The log end offset at the start of the flush in progress, or `None` if no flush is in progress. The
    /// flush covers only records before this offset.
    pub(crate) pending_flush: Option<Offset>,
    /// The vote record that is being written to disk, if any.
    pub(crate) pending_vote: Option<VoteRecord>,
    pub(crate) committed: Offset,
    /// The bytes received so far of the snapshot that this node is fetching.
    partial_snapshot: Vec<u8>,
    now: Now,
    pub(crate) bootstrap: VoterSet,
    pub(crate) events: Vec<QuorumEvent>,
    pub(crate) voter_change_results: Vec<(Token, Result<(), VoterChangeError>)>,
}

/// A quorum message that has been sent but not yet delivered.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct InFlightMessage {
    pub(crate) from: ReplicaKey,
    pub(crate) to: BrokerId,
    pub(crate) message: QuorumMessage,
    pub(crate) payload: Bytes,
}

/// The oracles' model of the cluster: the leaders, votes and log contents seen so far on all nodes, across
/// restarts. The invariant checks compare each node with it.
#[derive(Debug, Default)]
struct OracleState {
    leaders: SortedMap<LeaderEpoch, ReplicaKey>,
    votes: SortedMap<(ReplicaKey, LeaderEpoch), ReplicaKey>,
    /// The hash of the log up to and including each batch, keyed by the batch's end offset and leader epoch.
    prefix_hashes: SortedMap<(Offset, LeaderEpoch), u32>,
    /// The hash of the log up to and including each committed batch, keyed by the batch's end offset.
    committed: SortedMap<Offset, u32>,
}

/// The nodes, network and clock of a simulated quorum, which a test drives one step at a time.
#[derive(Debug)]
pub(crate) struct QuorumCluster {
    pub(crate) nodes: SortedMap<BrokerId, QuorumNode>,
    pub(crate) network: Vec<InFlightMessage>,
    pub(crate) now: Instant,
    /// The directed links, as `(from, to)`, on which all messages are dropped.
    pub(crate) disconnected: highwater_core::sorted::SortedSet<(BrokerId, BrokerId)>,
    oracle_state: OracleState,
    restarts: u64,
    seed: u64,
    last_token: u64,
}

pub(crate) fn key(id: i32) -> ReplicaKey {
    let directory_id = DirectoryId([u8::try_from(id).expect("a small id"); 16]);
    ReplicaKey { id: BrokerId(id), directory_id }
}

pub(crate) fn voters(ids: impl IntoIterator<Item = i32>) -> VoterSet {
    VoterSet::new(
        ids.into_iter()
            .map(|id| (BrokerId(id), Voter { directory_id: key(id).directory_id, endpoints: Vec::new() })),
    )
}

/// Builds a voter set without directory ids, as `--initial-controllers` does when it lists no directories.
pub(crate) fn voters_by_id(ids: impl IntoIterator<Item = i32>) -> VoterSet {
    VoterSet::new(ids.into_iter().map(|id| (BrokerId(id), Voter::default())))
}

impl QuorumCluster {
    /// Starts a cluster of `voter_count` voters and `observers` observers. Node ids start at 1, with the voters
    /// first.
    pub(crate) fn new(voter_count: i32, observers: i32, seed: u64) -> Self {
        Self::with_voters(voters(1..=voter_count), voter_count + observers, seed)
    }

    pub(crate) fn with_voters(bootstrap: VoterSet, node_count: i32, seed: u64) -> Self {
        let mut cluster = Self {
            nodes: SortedMap::new(),
            network: Vec::new(),
            now: Instant::from_nanos(1_000_000_000),
            disconnected: highwater_core::sorted::SortedSet::new(),
            oracle_state: OracleState::default(),
            restarts: 0,
            seed,
            last_token: 0,
        };
        for id in 1..=node_count {
            cluster.add_node(key(id), bootstrap.clone());
        }
        cluster
    }

    /// Adds a node with an empty disk, and starts it immediately. The node uses `bootstrap` as the voter set
    /// until its log or snapshot contains one.
    pub(crate) fn add_node(&mut self, key: ReplicaKey, bootstrap: VoterSet) {
        let node = QuorumNode {
            key,
            disk: QuorumDisk::default(),
            machine: None,
            pending_flush: None,
            pending_vote: None,
            committed: Offset::ZERO,
            partial_snapshot: Vec::new(),
            now: self.now(),
            bootstrap,
            events: Vec::new(),
            voter_change_results: Vec::new(),
        };
        self.nodes.insert(key.id, node);
        self.restart(key.id);
    }

    pub(crate) fn now(&self) -> Now {
        Now {
            mono: self.now,
            wall: Timestamp(i64::try_from(self.now.as_nanos() / 1_000_000).expect("small")),
        }
    }

    pub(crate) fn node(&self, id: i32) -> &QuorumNode {
        &self.nodes[&BrokerId(id)]
    }

    pub(crate) fn machine(&self, id: i32) -> &Quorum {
        self.node(id).machine.as_ref().expect("the node is running")
    }

    /// Returns the id of the running leader with the highest epoch, or `None` if no running node is a leader.
    pub(crate) fn leader(&self) -> Option<i32> {
        let leaders = self.nodes.values().filter_map(|node| {
            let machine = node.machine.as_ref()?;
            matches!(machine.role(), QuorumRole::Leader(_)).then(|| (machine.epoch(), node.key.id.0))
        });
        leaders.max().map(|(_, id)| id)
    }

    pub(crate) fn input(&mut self, id: BrokerId, input: QuorumInput) {
        let now = self.now();
        self.step(id, |machine, out| machine.handle(now, input, out));
    }

    /// Advances the cluster's clock to the next deadline of node `id`, unless it has already passed, and fires
    /// that timeout. Does nothing if the node is down or has no deadline.
    pub(crate) fn time_out(&mut self, id: BrokerId) {
        let deadline = self.nodes[&id].machine.as_ref().and_then(Machine::next_timeout);
        let Some(deadline) = deadline else { return };
        self.now = self.now.max(deadline);
        let now = self.now();
        self.step(id, |machine, out| machine.handle_timeout(now, out));
    }

    fn step(&mut self, id: BrokerId, action: impl FnOnce(&mut Quorum, &mut Outbox<QuorumEffect>)) {
        let now = self.now();
        let node = self.nodes.get_mut(&id).expect("the node exists");
        node.now = now;
        let Some(machine) = &mut node.machine else { return };
        let mut out = Outbox::new();
        action(machine, &mut out);
        let mut sent = Vec::new();
        let effects: Vec<QuorumEffect> = out.drain().collect();
        for effect in effects {
            node.apply_effect(effect, &mut sent);
        }
        let key = node.key;
        for (to, message, payload) in sent {
            self.record_if_vote(key, to, &message);
            if self.disconnected.contains(&(id, to)) {
                continue;
            }
            self.network.push(InFlightMessage { from: key, to, message, payload });
            if self.network.len() > IN_FLIGHT_MAX {
                self.network.remove(0);
            }
        }
        self.check_invariants(id);
    }

    /// Removes the in-flight message at `index` from the network, and delivers it. The message is lost if its
    /// link is disconnected or its recipient is down.
    pub(crate) fn deliver(&mut self, index: usize) {
        let in_flight = self.network.remove(index);
        self.receive(in_flight);
    }

    /// Delivers a copy of the in-flight message at `index`. The original remains in flight.
    pub(crate) fn duplicate(&mut self, index: usize) {
        let in_flight = self.network[index].clone();
        self.receive(in_flight);
    }

    fn receive(&mut self, in_flight: InFlightMessage) {
        if self.nodes.contains_key(&in_flight.to)
            && !self.disconnected.contains(&(in_flight.from.id, in_flight.to))
        {
            let InFlightMessage { from, to, message, payload } = in_flight;
            self.input(to, QuorumInput::Received { from, message, payload });
        }
    }

    /// Completes the pending log flush of node `id`, if any, and notifies its state machine.
    pub(crate) fn finish_flush(&mut self, id: BrokerId) {
        let node = self.nodes.get_mut(&id).expect("the node exists");
        let Some(through) = node.pending_flush.take() else { return };
        node.disk.flushed = node.disk.flushed.max(through.min(node.disk.end()));
        let through = node.disk.flushed;
        self.input(id, QuorumInput::Flushed { through });
    }

    /// Completes the pending vote write of node `id`, if any, and notifies its state machine.
    pub(crate) fn finish_vote(&mut self, id: BrokerId) {
        let node = self.nodes.get_mut(&id).expect("the node exists");
        let Some(vote) = node.pending_vote.take() else { return };
        node.disk.vote = Some(vote);
        self.input(id, QuorumInput::VoteStored(vote));
    }

    /// Crashes node `id`. If `is_power_loss` is true, the node also loses its unflushed records.
    pub(crate) fn crash(&mut self, id: BrokerId, is_power_loss: bool) {
        let node = self.nodes.get_mut(&id).expect("the node exists");
        node.machine = None;
        node.pending_flush = None;
        node.pending_vote = None;
        if is_power_loss {
            node.disk.lose_unflushed();
        }
        node.committed = node.disk.start().end;
    }

    /// Replaces the disk of node `id` with an empty one, and restarts the node with the same node id.
    /// `directory` fills the bytes of its new directory id, and `bootstrap` is its initial voter set.
    pub(crate) fn wipe(&mut self, id: BrokerId, directory: u8, bootstrap: VoterSet) {
        self.crash(id, true);
        self.nodes.remove(&id);
        self.network.retain(|in_flight| in_flight.from.id != id);
        self.add_node(ReplicaKey { id, directory_id: DirectoryId([directory; 16]) }, bootstrap);
    }

    pub(crate) fn restart(&mut self, id: BrokerId) {
        self.restarts += 1;
        let (seed, now) = (self.seed.wrapping_add(self.restarts), self.now());
        let node = self.nodes.get_mut(&id).expect("the node exists");
        if node.machine.is_none() {
            let recovered = node.disk.recover(&node.bootstrap);
            node.committed = recovered.start.end;
            node.machine = Some(Quorum::new(node.key, QuorumConfig::default(), seed, recovered, now));
        }
    }

    /// Proposes a record that contains `value` at node `id`. Returns false, and does nothing, if the node is
    /// not the active leader.
    pub(crate) fn propose(&mut self, id: BrokerId, value: u64) -> bool {
        let is_active = self.nodes[&id].machine.as_ref().is_some_and(Quorum::is_active);
        if is_active {
            let mut builder = BatchBuilder::new(Codec::None);
            builder.push(self.now().wall, None, Some(&value.to_be_bytes()), &[]);
            self.input(id, QuorumInput::Propose(builder.build()));
        }
        is_active
    }

    pub(crate) fn next_token(&mut self) -> Token {
        self.last_token += 1;
        Token(self.last_token)
    }

    /// Sends node `target` a request to add `key` as a voter. The request fails unless `key` has already caught
    /// up with the leader's log. Returns the token under which the result appears in `voter_change_results`.
    pub(crate) fn add_voter(&mut self, target: BrokerId, key: ReplicaKey) -> Token {
        self.add_voter_within(target, key, Duration::ZERO)
    }

    /// Sends node `target` a request to add `key` as a voter, and allows `key` up to `catch_up_timeout` to
    /// catch up with the leader's log. Returns the token under which the result appears in
    /// `voter_change_results`.
    pub(crate) fn add_voter_within(
        &mut self,
        target: BrokerId,
        key: ReplicaKey,
        catch_up_timeout: Duration,
    ) -> Token {
        let token = self.next_token();
        let voter = Voter { directory_id: key.directory_id, endpoints: Vec::new() };
        self.input(target, QuorumInput::AddVoter { token, id: key.id, voter, catch_up_timeout });
        token
    }

    pub(crate) fn remove_voter(&mut self, target: BrokerId, voter: ReplicaKey) -> Token {
        let token = self.next_token();
        self.input(target, QuorumInput::RemoveVoter { token, voter });
        token
    }

    /// Replaces the committed part of the log of node `id` with a snapshot, and notifies the node's state
    /// machine. Does nothing if the node is down or has committed nothing since its last snapshot.
    pub(crate) fn take_snapshot(&mut self, id: BrokerId) {
        let node = &self.nodes[&id];
        let Some(machine) = &node.machine else { return };
        let end = machine.high_watermark();
        if end <= node.disk.start().end {
            return;
        }
        let snapshot_id = SnapshotId { end, epoch: machine.epoch_before(end) };
        let prefix_hash = node.disk.prefix_hash_at(end).expect("commits end at batch boundaries");
        let snapshot = StoredSnapshot {
            id: snapshot_id,
            prefix_hash,
            voters: machine.voters_at(end).clone(),
            lineage: machine.lineage_at(end),
        };
        let node = self.nodes.get_mut(&id).expect("the node exists");
        node.disk.log.retain(|stored| stored.batch.header.base_offset >= end);
        node.disk.snapshot = Some(snapshot);
        self.input(id, QuorumInput::SnapshotTaken(snapshot_id));
    }

    /// Runs the cluster for `duration` of simulated time. Messages and disk writes complete without delay, and
    /// timeouts fire at their deadlines. Crashed nodes stay down, and disconnected links stay disconnected.
    /// Panics if the nodes are in a busy loop.
    pub(crate) fn run(&mut self, duration: Duration) {
        let until = self.now + duration;
        for _ in 0..200_000 {
            self.settle();
            let next = self.nodes.values().filter_map(|node| {
                let deadline = node.machine.as_ref()?.next_timeout()?;
                Some((deadline, node.key.id))
            });
            match next.min() {
                Some((deadline, id)) if deadline <= until => self.time_out(id),
                _ => {
                    self.now = until;
                    return;
                }
            }
        }
        panic!(
            "the state machines are in a busy loop: {:?}",
            self.nodes.values().map(|n| &n.machine).collect::<Vec<_>>()
        );
    }

    /// Delivers messages and completes log flushes and vote writes until nothing is pending. The clock does not
    /// advance.
    pub(crate) fn settle(&mut self) {
        let ids: Vec<BrokerId> = self.nodes.keys().copied().collect();
        for _ in 0..100_000 {
            let mut is_idle = self.network.is_empty();
            if !is_idle {
                self.deliver(0);
            }
            for id in &ids {
                is_idle &= self.nodes[id].pending_vote.is_none() && self.nodes[id].pending_flush.is_none();
                self.finish_vote(*id);
                self.finish_flush(*id);
            }
            if is_idle {
                return;
            }
        }
        panic!("the nodes never stop sending messages");
    }

    /// Delivers messages and completes vote writes until none is pending. Unlike [`QuorumCluster::settle`],
    /// leaves log flushes pending.
    pub(crate) fn settle_without_flushing(&mut self) {
        let ids: Vec<BrokerId> = self.nodes.keys().copied().collect();
        for _ in 0..100_000 {
            let is_idle =
                self.network.is_empty() && self.nodes.values().all(|node| node.pending_vote.is_none());
            if is_idle {
                return;
            }
            if !self.network.is_empty() {
                self.deliver(0);
            }
            for id in &ids {
                self.finish_vote(*id);
            }
        }
        panic!("the nodes never stop sending messages");
    }

    /// If `message` grants a vote, records it in the oracles' model of the cluster, and asserts that `from` has
    /// voted for no other candidate in that epoch. Ignores pre-votes.
    fn record_if_vote(&mut self, from: ReplicaKey, to: BrokerId, message: &QuorumMessage) {
        if let QuorumMessage::VoteReply(reply) = message
            && reply.is_granted
            && !reply.is_pre_vote
        {
            let to = self.nodes.get(&to).map_or(ReplicaKey { id: to, ..Default::default() }, |node| node.key);
            self.record_vote(from, reply.epoch, to);
        }
    }

    fn record_vote(&mut self, from: ReplicaKey, epoch: LeaderEpoch, to: ReplicaKey) {
        let first_vote = *self.oracle_state.votes.entry((from, epoch)).or_insert(to);
        assert_eq!(first_vote, to, "{from} votes once in epoch {epoch}");
    }

    /// Asserts the Raft safety invariants (O39) that the last step of node `id` could have violated: log
    /// matching, one leader per epoch, leader completeness, at most one uncommitted voter change, and that
    /// committed records are flushed on a majority and never change. Does nothing if the node is down.
    fn check_invariants(&mut self, id: BrokerId) {
        let node = &self.nodes[&id];
        let Some(machine) = &node.machine else { return };
        machine.assert_invariants();
        assert_eq!(machine.log_end(), node.disk.end(), "the state machine's log end matches the disk");
        // A sole voter exposes only flushed records, because after a power loss it may write different records
        // at the unflushed offsets.
        let visible_end =
            if machine.voters().is_sole(node.key) { node.disk.flushed } else { node.disk.end() };
        let is_visible = |stored: &&StoredBatch| stored.batch.header.next_offset() <= visible_end;
        for stored in node.disk.log.iter().filter(is_visible) {
            let position = (stored.batch.header.next_offset(), stored.batch.header.leader_epoch);
            let known = *self.oracle_state.prefix_hashes.entry(position).or_insert(stored.prefix_hash);
            assert_eq!(known, stored.prefix_hash, "log matching at {position:?} on {id}");
        }
        if matches!(machine.role(), QuorumRole::Leader(_)) {
            let leader = *self.oracle_state.leaders.entry(machine.epoch()).or_insert(node.key);
            assert_eq!(leader, node.key, "one leader in epoch {}", machine.epoch());
            self.check_leader(id);
        }
        self.check_committed(id);
    }

    fn check_leader(&self, id: BrokerId) {
        let node = &self.nodes[&id];
        let machine = node.machine.as_ref().expect("the caller checked that the node is running");
        let newest = self.oracle_state.leaders.last_key_value().map(|(epoch, _)| *epoch);
        if newest == Some(machine.epoch()) {
            for (end, prefix_hash) in self.oracle_state.committed.range(node.disk.start().end..) {
                assert_eq!(
                    node.disk.prefix_hash_at(*end),
                    Some(*prefix_hash),
                    "leader {id} has the committed log up to {end}"
                );
            }
        }
        // After a restart, a leader's high watermark can lag behind the true commit offset.
        let committed_end =
            self.oracle_state.committed.last_key_value().map_or(Offset::ZERO, |(end, _)| *end);
        let high_watermark = machine.high_watermark().max(committed_end);
        let (mut history, _) = node.disk.voter_history(&node.bootstrap);
        let mut changes = 0;
        while history.last_change_offset().is_some_and(|at| at >= high_watermark) {
            history.truncate(history.last_change_offset().expect("the loop condition checked it"));
            changes += 1;
        }
        assert!(changes <= 1, "at most one voter change is uncommitted on leader {id}");
    }

    fn check_committed(&mut self, id: BrokerId) {
        let node = &self.nodes[&id];
        let machine = node.machine.as_ref().expect("the caller checked that the node is running");
        let through = machine.high_watermark();
        assert_eq!(node.committed, through, "every commit is reported as an effect");
        let prefix_hash = node.disk.prefix_hash_at(through);
        assert!(prefix_hash.is_some(), "commits end at batch boundaries");
        for (end, known) in self.oracle_state.committed.range(node.disk.start().end..=through) {
            assert_eq!(
                node.disk.prefix_hash_at(*end),
                Some(*known),
                "node {id} has the committed log up to {end}"
            );
        }
        let newest = self.oracle_state.committed.last_key_value().map_or(Offset::ZERO, |(end, _)| *end);
        if through <= newest {
            return;
        }
        assert!(
            matches!(machine.role(), QuorumRole::Leader(_) | QuorumRole::Resigned { .. }),
            "a leader commits first"
        );
        // The latest voter set determines the majority, even if it is uncommitted and even for records that
        // precede it.
        let current_voters = machine.voters();
        let has_flushed = |key: &ReplicaKey| {
            let other = self.nodes.get(&key.id).filter(|other| other.key == *key);
            other.is_some_and(|other| {
                other.disk.flushed >= through && other.disk.prefix_hash_at(through) == prefix_hash
            })
        };
        let flushed_count = current_voters.keys().filter(has_flushed).count();
        if flushed_count < current_voters.majority() {
            let state = |n: &QuorumNode| {
                let log = (n.disk.end(), n.disk.flushed, n.disk.prefix_hash_at(through));
                format!("{} {log:?} {:?}", n.key.id, n.machine)
            };
            let nodes: Vec<String> = self.nodes.values().map(state).collect();
            panic!("{flushed_count} of {current_voters} have flushed up to {through}:\n{}", nodes.join("\n"));
        }
        for stored in &node.disk.log {
            let end = stored.batch.header.next_offset();
            if end <= through {
                self.oracle_state.committed.entry(end).or_insert(stored.prefix_hash);
            }
        }
    }
}

impl QuorumNode {
    fn apply_effect(&mut self, effect: QuorumEffect, sent: &mut Vec<(BrokerId, QuorumMessage, Bytes)>) {
        match effect {
            QuorumEffect::Send { to, message } => sent.push((to, message, Bytes::new())),
            QuorumEffect::SendFetch { to, request, payload } => {
                sent.push((to, QuorumMessage::Fetch(request), payload));
            }
            QuorumEffect::SendRecords { to, reply, from, until } => {
                assert!(
                    matches!(reply.outcome, FetchOutcome::Records { .. }),
                    "records are sent only in a successful fetch reply"
                );
                let batches = self.disk.log.iter().map(|stored| &stored.batch);
                let batches =
                    batches.filter(|b| b.header.base_offset >= from && b.header.base_offset < until);
                // Send at most two batches per reply, so that a follower needs several fetches.
                let records: Vec<u8> = batches.take(2).flat_map(|batch| batch.bytes.to_vec()).collect();
                sent.push((to, QuorumMessage::FetchReply(reply), records.into()));
            }
            QuorumEffect::SendChunk { to, mut chunk } => {
                let snapshot = self.disk.snapshot.as_ref().filter(|snapshot| snapshot.id == chunk.id);
                let bytes = snapshot.map(encode_snapshot);
                chunk.size = bytes.as_ref().map(|bytes| bytes.len() as u64);
                let from = usize::try_from(chunk.position).expect("small");
                let payload =
                    bytes.map_or(Vec::new(), |b| b[from.min(b.len())..b.len().min(from + 40)].to_vec());
                sent.push((to, QuorumMessage::SnapshotChunk(chunk), payload.into()));
            }
            QuorumEffect::Append(batch) => self.disk.append(batch),
            QuorumEffect::Truncate { to } => {
                self.disk.truncate(to);
                self.pending_flush = self.pending_flush.map(|through| through.min(to));
            }
            QuorumEffect::Reset(_) | QuorumEffect::AdvanceLogStart(_) => {}
            QuorumEffect::WriteSnapshot { position, bytes, .. } => {
                self.partial_snapshot.truncate(usize::try_from(position).expect("small"));
                self.partial_snapshot.extend_from_slice(&bytes);
            }
            QuorumEffect::InstallSnapshot(id) => self.install_snapshot(id, sent),
            QuorumEffect::Flush => self.pending_flush = Some(self.disk.end()),
            QuorumEffect::StoreVote(vote) => self.pending_vote = Some(vote),
            QuorumEffect::Committed { through } => {
                assert!(through > self.committed, "the commit offset increases");
                self.committed = through;
            }
            QuorumEffect::VoterChange { token, result } => self.voter_change_results.push((token, result)),
            QuorumEffect::Log(event) => self.events.push(event),
            QuorumEffect::Halt(reason) => panic!("node {} halts: {reason}", self.key),
        }
    }

    /// Passes the completely fetched snapshot `id` to the node's state machine, and replaces the log on disk
    /// with it if the state machine accepts it. Applies the resulting effects immediately, and adds outgoing
    /// messages to `sent`.
    fn install_snapshot(&mut self, id: SnapshotId, sent: &mut Vec<(BrokerId, QuorumMessage, Bytes)>) {
        let snapshot = decode_snapshot(&self.partial_snapshot);
        assert_eq!(snapshot.id, id, "the fetched snapshot is the requested one");
        let now = self.now;
        let mut out = Outbox::new();
        let input = QuorumInput::SnapshotInstalled {
            id,
            voters: Some(snapshot.voters.clone()),
            lineage: snapshot.lineage.clone(),
        };
        self.machine.as_mut().expect("the node is running").handle(now, input, &mut out);
        let effects: Vec<QuorumEffect> = out.drain().collect();
        if effects.contains(&QuorumEffect::Reset(id)) {
            self.disk.log.clear();
            self.disk.flushed = id.end;
            self.disk.snapshot = Some(snapshot);
        }
        for effect in effects {
            self.apply_effect(effect, sent);
        }
    }
}

fn encode_snapshot(snapshot: &StoredSnapshot) -> Vec<u8> {
    postcard::to_vec(&(snapshot.id, snapshot.prefix_hash, &snapshot.voters, &snapshot.lineage))
        .expect("plain data")
}

fn decode_snapshot(bytes: &[u8]) -> StoredSnapshot {
    let (id, prefix_hash, voters, lineage) = postcard::from_bytes(bytes).expect("the snapshot is complete");
    StoredSnapshot { id, prefix_hash, voters, lineage }
}
