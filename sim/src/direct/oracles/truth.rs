//! The ground truth of a run, recorded outside the nodes: which batches were committed, which broker led in
//! each epoch, and which responses clients received.
//!
//! A partition's history holds all batches below its true high watermark, which is the highest that any leader
//! has reached. Each step appends and checks only the newly committed batches, so no check scans a complete
//! log.

use super::groups::Groups;
use super::locks::Locks;
use super::tiers::Tiers;
use crate::direct::clients::migrant::topics_of;
use crate::direct::mirror::COPIED;
use crate::direct::node::sharing::Begins;
use crate::direct::node::store::{Batch, CHAIN_EMPTY, SimLog, Stored, value_of, whole};
use crate::direct::run::EXPENDABLE;
use crate::shared::check::sharing::{Ledger, Reign};
use crate::shared::migrants::LoggedAs;
use crate::shared::tier::CommittedBatch;
use bytes::Bytes;
use highwater_core::batch::{BatchHeader, StampedBatch};
use highwater_core::coordinator::group::{GroupCoordinator, GroupDurable};
use highwater_core::coordinator::hosted::{records_of, replay_own};
use highwater_core::ids::{
    BrokerId, LeaderEpoch, Offset, PartitionIndex, ProducerEpoch, ProducerId, Sequence, TopicId,
    TopicPartition,
};
use highwater_core::metadata::{MetadataImage, PartitionState};
use highwater_core::quorum::{LogBatch, ReplicaKey};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Instant;
use std::fmt::Display;
use std::sync::Arc;

/// The pseudo partition id under which the oracles track the metadata log.
pub(crate) const METADATA: TopicPartition =
    TopicPartition { topic_id: TopicId([0; 16]), partition: PartitionIndex(0) };

/// A violation of an invariant, as reported by an oracle.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Violation {
    /// The oracle's code: O1 and so on for safety, L1 and so on for liveness.
    pub oracle: &'static str,
    /// A description of the violation, for the failure report.
    pub what: String,
}

/// The offset range, prefix hash and identifying value of a committed batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Committed {
    pub(crate) base: Offset,
    pub(crate) next: Offset,
    pub(crate) chain: u64,
    /// The number that the simulated producer wrote into the batch, or 0 for a batch of a coordinator or of the
    /// metadata log.
    pub(crate) value: u64,
}

/// The ground truth about one partition: its committed batches, its leaders and its log start offset.
#[derive(Debug)]
pub(crate) struct PartitionTruth {
    pub(crate) name: String,
    ledger: Vec<Committed>,
    /// The headers and content types of the committed batches, parallel to `summaries`. Empty for the metadata
    /// log.
    batches: Vec<CommittedBatch>,
    chain: u64,
    high_watermark: Offset,
    /// The prefix hash of every batch that any replica has appended, by leader epoch and base offset (O6).
    placed: SortedMap<(LeaderEpoch, Offset), u64>,
    leaders: SortedMap<LeaderEpoch, BrokerId>,
    sequences: SortedMap<(ProducerId, ProducerEpoch), Sequence>,
    /// The partition's state as the controller last committed it.
    pub(crate) state: Option<PartitionState>,
    /// The group coordinator state that a replay of the committed batches gives. `None` unless the partition
    /// belongs to `__consumer_offsets`.
    durable: Option<Box<GroupDurable>>,
    /// The protocol that the group which migrates between protocols had in `durable` at the last check (O56).
    logged_as: Option<LoggedAs>,
    /// The offset before which replicas are allowed to have deleted records.
    pub(crate) log_start: Offset,
    /// The offset before which a deletion of records has been acknowledged.
    pub(crate) deleted_before: Offset,
    /// The prefix hash at the end offset of each chunk in the object store. Empty unless the partition is
    /// tiered.
    pub(crate) stored_chains: SortedMap<Offset, u64>,
    /// Whether a replica has reset its log to an offset whose prefix hash is unknown, so that hashes can no
    /// longer be compared. Happens only with `may_lose_records`.
    pub(crate) has_unknown_history: bool,
    /// Whether the partition may lose acknowledged records to a power loss or an unclean election, because one
    /// copy suffices for an acknowledgement.
    pub(crate) is_excused: bool,
    /// The highest latest offset that `ListOffsets` has returned to a client, by the leader epoch in the
    /// response.
    pub(crate) latest_told: SortedMap<LeaderEpoch, Offset>,
}

/// The simulator's own record of a run, against which the oracles check nodes and clients. Also holds the run's
/// first violation.
#[derive(Debug, Default)]
pub(crate) struct Truth {
    /// Whether the oracles are enabled. If not, violations are ignored.
    pub(crate) is_checking: bool,
    violation: Option<Violation>,
    pub(crate) partitions: SortedMap<TopicPartition, PartitionTruth>,
    pub(crate) groups: Groups,
    pub(crate) migrants: crate::shared::migrants::Ledger,
    /// The history of the records that share group members have received and acknowledged.
    pub(crate) shares: Ledger,
    pub(crate) transactions: crate::shared::transactions::Ledger,
    pub(crate) schemas: crate::shared::schemas::Ledger,
    pub(crate) locks: Locks,
    pub(crate) tiers: Tiers,
    /// The ids of deleted topics. A lagging node may still open their partitions, which must not be tracked
    /// again.
    deleted_topics: SortedSet<TopicId>,
    /// The offsets at which the share group starts in each partition.
    pub(crate) begins: Begins,
    controllers: SortedMap<LeaderEpoch, BrokerId>,
    votes: SortedMap<(ReplicaKey, LeaderEpoch), BrokerId>,
    images: SortedMap<Offset, Arc<MetadataImage>>,
    /// The newest committed metadata image that any node has.
    pub(crate) image: Arc<MetadataImage>,
}

/// The code of an oracle whose check has failed, and a description of the failure.
pub(crate) type Complaint = (&'static str, String);

impl Truth {
    pub(crate) fn new(is_checking: bool) -> Self {
        // No delivery limit: responses can be lost, and then no member sees the records in them.
        Self { is_checking, shares: Ledger::new(i16::MAX), ..Self::default() }
    }

    /// Reports a violation of `oracle`, unless the oracles are disabled. Only the run's first violation is
    /// retained, because later ones may be its consequences.
    pub(crate) fn complain(&mut self, oracle: &'static str, what: impl Display) {
        if !self.is_checking {
            return;
        }
        self.violation.get_or_insert_with(|| Violation { oracle, what: what.to_string() });
    }

    pub(crate) const fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    /// Reports a violation of `oracle` if the result of its check, `verdict`, is an error.
    pub(crate) fn judge(&mut self, oracle: &'static str, verdict: Result<(), String>) {
        if let Err(what) = verdict {
            self.complain(oracle, what);
        }
    }

    /// Reports a violation if `verdict` is an error. The error holds the code of the violated oracle and the
    /// description.
    pub(crate) fn judge_pair(&mut self, verdict: Result<(), Complaint>) {
        if let Err((oracle, what)) = verdict {
            self.complain(oracle, what);
        }
    }

    /// Returns a partition's name for messages, as `topic-index`, or its debug form if the partition is not
    /// tracked.
    pub(crate) fn name_of(&self, partition: TopicPartition) -> String {
        self.partition(partition).map_or_else(|| format!("{partition:?}"), |known| known.name.clone())
    }

    /// Returns the tracked partitions of the topic with this name, each with its ground truth.
    pub(crate) fn partitions_of(
        &self,
        topic: &str,
    ) -> impl Iterator<Item = (&TopicPartition, &PartitionTruth)> {
        let id = self.image.topic(topic).map(|topic| topic.id);
        self.partitions.iter().filter(move |(partition, _)| Some(partition.topic_id) == id)
    }

    /// Returns the leader and leader epoch of each partition that has a leader in the newest committed
    /// metadata.
    pub(crate) fn reigns(&self) -> SortedMap<TopicPartition, Reign> {
        let reign = |(id, known): (&TopicPartition, &PartitionTruth)| {
            let state = known.state.as_ref()?;
            let reign = Reign { leader: state.leader?.0, epoch: state.leader_epoch.0, incarnation: [0; 8] };
            Some((*id, reign))
        };
        self.partitions.iter().filter_map(reign).collect()
    }

    /// Starts tracking a partition, unless it is already tracked or its topic is deleted or mirrored.
    pub(crate) fn watch(&mut self, partition: TopicPartition, name: &str, is_coordinator: bool) {
        // A mirrored topic has its own oracles.
        if self.deleted_topics.contains(&partition.topic_id) || name == COPIED {
            return;
        }
        let known = || PartitionTruth {
            is_excused: name == EXPENDABLE,
            ..PartitionTruth::new(format!("{name}-{}", partition.partition), is_coordinator)
        };
        self.partitions.entry(partition).or_insert_with(known);
    }

    /// Records a replica's append, and checks O6: all replicas have the same prefix hash for a batch with the
    /// same epoch and offset.
    pub(crate) fn placed(&mut self, partition: TopicPartition, header: &BatchHeader, chain: u64) {
        if !self.is_checking {
            return;
        }
        let Some(known) = self.partitions.get_mut(&partition) else { return };
        let before = *known.placed.entry((header.leader_epoch, header.base_offset)).or_insert(chain);
        let has_history = header.base_offset >= known.log_start && !known.has_unknown_history;
        if before != chain && has_history {
            let what = format!(
                "{}: two replicas hold different logs up to offset {} of epoch {}",
                known.name, header.base_offset, header.leader_epoch
            );
            self.complain("O6", what);
        }
    }

    /// Records that `broker` was elected leader of the metadata quorum, and checks O39: each epoch has at most
    /// one leader.
    pub(crate) fn elected(&mut self, epoch: LeaderEpoch, broker: BrokerId) {
        let first = *self.controllers.entry(epoch).or_insert(broker);
        if first != broker {
            self.complain(
                "O39",
                format!("{first} and {broker} are both elected controller in epoch {epoch}"),
            );
        }
    }

    /// Records a vote in the metadata quorum, and checks O39: a voter votes for at most one candidate in each
    /// epoch.
    pub(crate) fn voted(&mut self, voter: ReplicaKey, epoch: LeaderEpoch, candidate: BrokerId) {
        let first = *self.votes.entry((voter, epoch)).or_insert(candidate);
        if first != candidate {
            self.complain("O39", format!("{voter} votes for {first} and {candidate} in epoch {epoch}"));
        }
    }

    /// Records the metadata image that a node has applied, and checks O37: all nodes have the same image at the
    /// same offset.
    pub(crate) fn applied(&mut self, broker: BrokerId, image: &Arc<MetadataImage>) {
        let first = self.images.entry(image.offset()).or_insert_with(|| image.clone());
        if !Arc::ptr_eq(first, image) && first != image {
            let what =
                format!("at offset {} the metadata of {broker} differs from another node's", image.offset());
            self.complain("O37", what);
        }
        while self.images.len() > 512 {
            self.images.pop_first();
        }
    }

    /// Adopts `image` as the newest committed metadata. Records the initial state of new partitions, and stops
    /// tracking the partitions of deleted topics.
    pub(crate) fn learn(&mut self, image: &Arc<MetadataImage>) {
        let deleted = self.image.topics().filter(|topic| image.topic_by_id(topic.id).is_none());
        self.deleted_topics.extend(deleted.map(|topic| topic.id));
        self.image = image.clone();
        for topic in image.topics() {
            for (index, state) in topic.partitions.iter() {
                let partition = TopicPartition { topic_id: topic.id, partition: *index };
                if let Some(known) = self.partitions.get_mut(&partition).filter(|known| known.state.is_none())
                {
                    known.state = Some(state.clone());
                }
            }
        }
        self.partitions
            .retain(|partition, _| *partition == METADATA || image.topic_by_id(partition.topic_id).is_some());
    }

    /// Records that `broker` has become a partition's leader. Checks that the epoch has only one leader (O8),
    /// and that the newest leader has all committed records (O7).
    pub(crate) fn led(
        &mut self,
        partition: TopicPartition,
        epoch: LeaderEpoch,
        broker: BrokerId,
        log: &SimLog<StampedBatch>,
    ) {
        let Some(known) = self.partitions.get_mut(&partition) else { return };
        let first = *known.leaders.entry(epoch).or_insert(broker);
        // A node that was offline for long passes through past epochs, in which it needed only the records that
        // were committed then.
        let is_newest = known.leaders.keys().next_back() == Some(&epoch)
            && known.state.as_ref().is_none_or(|state| state.leader_epoch <= epoch);
        let verdict = known.holds_all(log, known.high_watermark);
        let name = known.name.clone();
        let is_excused = known.is_excused;
        if first != broker {
            self.complain("O8", format!("{name}: brokers {first} and {broker} both lead in epoch {epoch}"));
        }
        if !is_excused && is_newest {
            self.judge(
                "O7",
                verdict.map_err(|why| format!("broker {broker} leads {name} in epoch {epoch}: {why}")),
            );
        }
    }

    /// Returns the broker that has led the partition in the highest epoch so far.
    pub(crate) fn newest_leader(&self, partition: TopicPartition) -> Option<BrokerId> {
        self.partition(partition)?.leaders.values().next_back().copied()
    }

    /// Records that a leader's high watermark has reached `to`: checks the newly committed batches, and adds
    /// them to the partition's history.
    pub(crate) fn committed(
        &mut self,
        partition: TopicPartition,
        broker: BrokerId,
        log: &SimLog<StampedBatch>,
        to: Offset,
    ) {
        let Some(known) = self.partitions.get_mut(&partition) else { return };
        if let Err((oracle, why)) = known.extend(log, to, PartitionTruth::note) {
            let what = format!("{}: broker {broker}: {why}", known.name);
            if !known.is_excused {
                self.complain(oracle, what);
            }
        }
    }

    /// Checks O56 if the committed records of `partition` show that a group has changed its protocol since the
    /// last call.
    pub(crate) fn look_at_protocol(&mut self, partition: TopicPartition, now: Instant) {
        let Some(known) = self.partitions.get_mut(&partition) else { return };
        let Some(durable) = known.durable.as_deref() else { return };
        let Some(logged_as) = LoggedAs::of(durable) else { return };
        let has_changed = known.logged_as.replace(logged_as).is_some_and(|before| before != logged_as);
        if has_changed && let Some(topics) = topics_of(&self.image) {
            let verdict = self.migrants.judge_takeover(durable, &topics, now);
            self.judge("O56", verdict);
        }
    }

    /// Checks that the metadata on which the controller's reply is based, up to the offset `based_on`, is
    /// committed (CQ-11, O37). Uncommitted metadata can be lost if the controller is deposed.
    pub(crate) fn controller_answers(&mut self, broker: BrokerId, rests_on: Offset) {
        let committed = self.metadata_high_watermark();
        if rests_on > committed {
            let what = format!(
                "node {broker} replies based on metadata up to {rests_on}, but the metadata is committed only up to {committed}"
            );
            self.complain("O37", what);
        }
    }

    /// Returns the true high watermark of the metadata log.
    pub(crate) fn metadata_high_watermark(&self) -> Offset {
        self.partition(METADATA).map_or(Offset::ZERO, PartitionTruth::high_watermark)
    }

    /// Records that a replica of the metadata log considers all offsets before `to` committed, and checks its
    /// log against the committed history (O39).
    pub(crate) fn metadata_committed(&mut self, broker: BrokerId, log: &SimLog<LogBatch>, to: Offset) {
        self.watch(METADATA, "metadata", false);
        let Some(known) = self.partitions.get_mut(&METADATA) else { return };
        let verdict = if to > known.high_watermark {
            known.extend(log, to, |_, _| Ok(0)).map_err(|(_, why)| why)
        } else {
            known.holds_all(log, to)
        };
        self.judge(
            "O39",
            verdict.map_err(|why| format!("metadata: node {broker} considers offset {to} committed: {why}")),
        );
    }

    pub(crate) fn partition(&self, partition: TopicPartition) -> Option<&PartitionTruth> {
        self.partitions.get(&partition)
    }
}

impl PartitionTruth {
    fn new(name: String, is_coordinator: bool) -> Self {
        Self {
            name,
            ledger: Vec::new(),
            batches: Vec::new(),
            chain: CHAIN_EMPTY,
            high_watermark: Offset::ZERO,
            placed: SortedMap::new(),
            leaders: SortedMap::new(),
            sequences: SortedMap::new(),
            state: None,
            durable: is_coordinator.then(Box::default),
            logged_as: None,
            log_start: Offset::ZERO,
            deleted_before: Offset::ZERO,
            stored_chains: SortedMap::new(),
            has_unknown_history: false,
            is_excused: false,
            latest_told: SortedMap::new(),
        }
    }

    /// Returns the true high watermark: the highest that any leader of the partition has reached.
    pub(crate) const fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Returns the prefix hash of all committed batches.
    pub(crate) const fn chain(&self) -> u64 {
        self.chain
    }

    /// Returns the group coordinator state that a replay of the committed batches gives, or `None` if the
    /// partition has no group coordinator.
    pub(crate) fn durable(&self) -> Option<&GroupDurable> {
        self.durable.as_deref()
    }

    /// Returns the history of the partition's committed batches.
    pub(crate) fn ledger(&self) -> crate::shared::tier::Ledger<'_> {
        crate::shared::tier::Ledger { batches: &self.batches, is_compacted: false }
    }

    /// Returns the prefix hash after the batch with `header`, or `None` if no replica has appended that batch.
    pub(crate) fn placed_chain(&self, header: &BatchHeader) -> Option<u64> {
        self.placed.get(&(header.leader_epoch, header.base_offset)).copied()
    }

    /// Returns the prefix hash for a log that is reset to start at offset `at`. If the partition may lose
    /// records, the hash comes from the object store's chunks, and a missing hash sets `has_unknown_history`.
    pub(crate) fn chain_to_start_at(&mut self, at: Offset) -> Option<u64> {
        if !self.is_excused || at == Offset::ZERO {
            return self.chain_at(at);
        }
        let stored = self.stored_chains.get(&at).copied();
        self.has_unknown_history |= stored.is_none();
        stored
    }

    /// Whether a batch that `producer` may still retry has been deleted. A replica may then reject the retry,
    /// as in Kafka.
    pub(crate) fn may_forget(&self, producer: ProducerId) -> bool {
        // Five batches may be in flight, in addition to the retried batch.
        let newest = self.batches.iter().rev().filter(|batch| batch.header.producer_id == producer).take(6);
        newest.last().is_some_and(|oldest| oldest.header.base_offset < self.log_start)
    }

    /// Whether all batches of a producer's epoch were deleted. Only then may a replica treat the producer as
    /// new, and accept any sequence number (KIP-360). While one batch remains, a replica accepts only the
    /// successor of the newest batch.
    fn has_lost_all(&self, producer: ProducerId, epoch: ProducerEpoch) -> bool {
        let headers = self.batches.iter().rev().map(|batch| &batch.header);
        let mut records = headers.filter(|header| !header.attributes.is_control());
        let newest = records.find(|header| header.producer_id == producer && header.producer_epoch == epoch);
        newest.is_some_and(|newest| newest.base_offset < self.log_start)
    }

    /// Returns the committed batch whose base offset is `base`.
    pub(crate) fn committed_at(&self, base: Offset) -> Option<&Committed> {
        let at = self.ledger.partition_point(|entry| entry.base < base);
        self.ledger.get(at).filter(|entry| entry.base == base)
    }

    /// Returns the prefix hash of the committed batches before `end`, or `None` if `end` is not a boundary of a
    /// committed batch.
    pub(crate) fn chain_at(&self, end: Offset) -> Option<u64> {
        if end == self.high_watermark {
            return Some(self.chain);
        }
        if end == Offset::ZERO {
            return Some(CHAIN_EMPTY);
        }
        let at = self.ledger.partition_point(|entry| entry.next < end);
        self.ledger.get(at).filter(|entry| entry.next == end).map(|entry| entry.chain)
    }

    /// Checks that `log` holds all committed records before `to`, which must be the end offset of a committed
    /// batch.
    pub(crate) fn holds_all<B: Batch>(&self, log: &SimLog<B>, to: Offset) -> Result<(), String> {
        if log.end() < to {
            return Err(format!("its log ends at {}, but records up to {to} are committed", log.end()));
        }
        let chain = self.chain_at(to);
        // A log that starts after `to` cannot be compared here, and neither can an offset at which no committed
        // batch ends.
        match (log.chain_at(to), chain) {
            (Some(found), Some(chain)) if found != chain => {
                Err(format!("before offset {to} its log differs from the committed records"))
            }
            (None, Some(_)) if log.start() <= to => Err(format!("no batch of its log ends at {to}")),
            _ => Ok(()),
        }
    }

    /// Extends the committed history with the batches of a leader's log up to `to`. `on_batch` checks each new
    /// batch first, and returns its identifying value.
    fn extend<B: Batch>(
        &mut self,
        log: &SimLog<B>,
        to: Offset,
        mut note: impl FnMut(&mut Self, &Stored<B>) -> Result<u64, Complaint>,
    ) -> Result<(), Complaint> {
        if to <= self.high_watermark {
            return Ok(());
        }
        let from = self.high_watermark;
        self.holds_all(log, from).map_err(|why| ("O1", why))?;
        let first = log.position(from);
        for batch in log.batches().skip(first) {
            let header = *batch.header();
            if header.next_offset() > to {
                break;
            }
            let value = note(self, batch)?;
            let (base, next, chain) = (header.base_offset, header.next_offset(), batch.chain);
            self.ledger.push(Committed { base, next, chain, value });
            self.chain = chain;
            self.high_watermark = next;
        }
        if self.high_watermark == to {
            return Ok(());
        }
        Err(("O5", format!("its high watermark {to} lies beyond its log or inside a batch")))
    }

    /// Checks and records a newly committed batch of a partition, and replays it if the partition has a group
    /// coordinator. Returns the number that the producer wrote into the batch, or 0 for a coordinator's batch.
    fn note(&mut self, batch: &Stored<StampedBatch>) -> Result<u64, Complaint> {
        self.follows_in_sequence(batch.header()).map_err(|why| ("O3", why))?;
        self.batches.push(CommittedBatch { header: *batch.header(), content: batch.batch.content });
        let Some(durable) = self.durable.as_deref_mut() else { return Ok(value_of(&batch.batch)) };
        replay(durable, &whole(&batch.batch)).map_err(|why| ("O24", why))?;
        Ok(0)
    }

    /// Checks O3 and O4: the sequence numbers of a producer's epoch are committed in order, without gaps or
    /// duplicates.
    fn follows_in_sequence(&mut self, header: &BatchHeader) -> Result<(), String> {
        if header.base_sequence.0 < 0 || header.attributes.is_control() {
            return Ok(());
        }
        let (id, epoch) = (header.producer_id, header.producer_epoch);
        let next = header.last_sequence().plus(1);
        match self.sequences.insert((id, epoch), next) {
            Some(expected) if expected != header.base_sequence && !self.has_lost_all(id, epoch) => {
                Err(format!(
                    "at offset {} producer {id} wrote sequence {}, but {expected} was expected",
                    header.base_offset, header.base_sequence
                ))
            }
            _ => Ok(()),
        }
    }
}

/// Replays a batch of `__consumer_offsets` into the group coordinator state `durable`.
fn replay(durable: &mut GroupDurable, batch: &Bytes) -> Result<(), String> {
    let (records, _) = records_of(batch, Offset::ZERO).map_err(|error| error.to_string())?;
    let mut replayed = records.iter().map(|record| replay_own::<GroupCoordinator>(durable, record));
    replayed.try_for_each(|replayed| replayed.map_err(|error| format!("{error:?}")))
}
