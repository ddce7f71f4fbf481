//! What is true of a run, kept outside the nodes: what was committed where, who led when, what clients were told.
//!
//! The ledger of a partition is everything below its true high watermark, the highest that any leader has reached.
//! Each step extends it by what was committed newly and compares that alone, so that no check walks a whole log.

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

/// The metadata log, as the oracles know it.
pub(crate) const METADATA: TopicPartition =
    TopicPartition { topic_id: TopicId([0; 16]), partition: PartitionIndex(0) };

/// What an oracle found wrong.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Violation {
    /// The oracle's number: O1 and so on for safety, L1 and so on for liveness.
    pub oracle: &'static str,
    /// What it saw.
    pub what: String,
}

/// A committed batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Committed {
    pub(crate) base: Offset,
    pub(crate) next: Offset,
    pub(crate) chain: u64,
    /// The number that its producer wrote into it; 0 for a coordinator's.
    pub(crate) value: u64,
}

/// What is true of one partition.
#[derive(Debug)]
pub(crate) struct PartitionTruth {
    pub(crate) name: String,
    ledger: Vec<Committed>,
    /// The same batches with their headers. The metadata log has none here.
    batches: Vec<CommittedBatch>,
    chain: u64,
    high_watermark: Offset,
    /// The hash behind each batch that was ever appended anywhere (O6).
    placed: SortedMap<(LeaderEpoch, Offset), u64>,
    leaders: SortedMap<LeaderEpoch, BrokerId>,
    sequences: SortedMap<(ProducerId, ProducerEpoch), Sequence>,
    /// As the controller last committed it.
    pub(crate) state: Option<PartitionState>,
    /// The replay of the ledger, for coordinators' partitions.
    durable: Option<Box<GroupDurable>>,
    /// The protocol by which that replay had the group that changes it, at the last look.
    logged_as: Option<LoggedAs>,
    /// Records before it may be gone.
    pub(crate) log_start: Offset,
    /// The deletion of the records before it was answered.
    pub(crate) deleted_before: Offset,
    /// The hash behind each piece, while the partition is tiered.
    pub(crate) stored_chains: SortedMap<Offset, u64>,
    /// A replica of an excused partition has started over behind records of which no hash is known.
    pub(crate) has_unknown_history: bool,
    /// Acknowledged records may be gone, by a power cut or an unclean election: one copy suffices here.
    pub(crate) is_excused: bool,
    /// The largest latest offset that a client was told, by the epoch of who told it.
    pub(crate) latest_told: SortedMap<LeaderEpoch, Offset>,
}

/// The truth of a run.
#[derive(Debug, Default)]
pub(crate) struct Truth {
    pub(crate) is_checking: bool,
    violation: Option<Violation>,
    pub(crate) partitions: SortedMap<TopicPartition, PartitionTruth>,
    pub(crate) groups: Groups,
    pub(crate) migrants: crate::shared::migrants::Ledger,
    /// What members of the share group had, and what became of it.
    pub(crate) shares: Ledger,
    pub(crate) transactions: crate::shared::transactions::Ledger,
    pub(crate) schemas: crate::shared::schemas::Ledger,
    pub(crate) locks: Locks,
    pub(crate) tiers: Tiers,
    /// A node that lags may still open their partitions, whose ledgers are gone.
    deleted_topics: SortedSet<TopicId>,
    /// Where that group begins.
    pub(crate) begins: Begins,
    controllers: SortedMap<LeaderEpoch, BrokerId>,
    votes: SortedMap<(ReplicaKey, LeaderEpoch), BrokerId>,
    images: SortedMap<Offset, Arc<MetadataImage>>,
    /// The newest committed metadata that any node has.
    pub(crate) image: Arc<MetadataImage>,
}

/// An oracle's number and what it saw.
pub(crate) type Complaint = (&'static str, String);

impl Truth {
    pub(crate) fn new(is_checking: bool) -> Self {
        // Answers may be lost with records that no member sees: those have no limit of deliveries.
        Self { is_checking, shares: Ledger::new(i16::MAX), ..Self::default() }
    }

    /// Notes that something is wrong, if oracles look at all. The first time counts: what follows may follow from it.
    pub(crate) fn complain(&mut self, oracle: &'static str, what: impl Display) {
        if !self.is_checking {
            return;
        }
        self.violation.get_or_insert_with(|| Violation { oracle, what: what.to_string() });
    }

    pub(crate) const fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    /// What an oracle says.
    pub(crate) fn judge(&mut self, oracle: &'static str, verdict: Result<(), String>) {
        if let Err(what) = verdict {
            self.complain(oracle, what);
        }
    }

    /// What one of several oracles says.
    pub(crate) fn judge_pair(&mut self, verdict: Result<(), Complaint>) {
        if let Err((oracle, what)) = verdict {
            self.complain(oracle, what);
        }
    }

    /// What people call a partition.
    pub(crate) fn name_of(&self, partition: TopicPartition) -> String {
        self.partition(partition).map_or_else(|| format!("{partition:?}"), |known| known.name.clone())
    }

    /// The partitions of a topic that clients write to.
    pub(crate) fn partitions_of(
        &self,
        topic: &str,
    ) -> impl Iterator<Item = (&TopicPartition, &PartitionTruth)> {
        let id = self.image.topic(topic).map(|topic| topic.id);
        self.partitions.iter().filter(move |(partition, _)| Some(partition.topic_id) == id)
    }

    /// Who leads each partition, as the newest committed metadata say.
    pub(crate) fn reigns(&self) -> SortedMap<TopicPartition, Reign> {
        let reign = |(id, known): (&TopicPartition, &PartitionTruth)| {
            let state = known.state.as_ref()?;
            let reign = Reign { leader: state.leader?.0, epoch: state.leader_epoch.0, incarnation: [0; 8] };
            Some((*id, reign))
        };
        self.partitions.iter().filter_map(reign).collect()
    }

    /// Notes a partition that is to be watched.
    pub(crate) fn watch(&mut self, partition: TopicPartition, name: &str, is_coordinator: bool) {
        // A mirror's topic has its own oracles.
        if self.deleted_topics.contains(&partition.topic_id) || name == COPIED {
            return;
        }
        let known = || PartitionTruth {
            is_excused: name == EXPENDABLE,
            ..PartitionTruth::new(format!("{name}-{}", partition.partition), is_coordinator)
        };
        self.partitions.entry(partition).or_insert_with(known);
    }

    /// Takes note of an append anywhere (O6).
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

    /// A replica of the metadata log says that it was elected (O39): once in an epoch.
    pub(crate) fn elected(&mut self, epoch: LeaderEpoch, broker: BrokerId) {
        let first = *self.controllers.entry(epoch).or_insert(broker);
        if first != broker {
            self.complain(
                "O39",
                format!("{first} and {broker} are both elected controller in epoch {epoch}"),
            );
        }
    }

    /// A replica of the metadata log gives its vote (O39): once in an epoch.
    pub(crate) fn voted(&mut self, voter: ReplicaKey, epoch: LeaderEpoch, candidate: BrokerId) {
        let first = *self.votes.entry((voter, epoch)).or_insert(candidate);
        if first != candidate {
            self.complain("O39", format!("{voter} votes for {first} and {candidate} in epoch {epoch}"));
        }
    }

    /// A node's image at an offset is every node's image there (O37).
    pub(crate) fn applied(&mut self, broker: BrokerId, image: &Arc<MetadataImage>) {
        let first = self.images.entry(image.offset()).or_insert_with(|| image.clone());
        if !Arc::ptr_eq(first, image) && first != image {
            let what =
                format!("at offset {} the metadata of {broker} differ from another node's", image.offset());
            self.complain("O37", what);
        }
        while self.images.len() > 512 {
            self.images.pop_first();
        }
    }

    /// The newest committed metadata that anyone has.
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

    /// A replica became leader (O8), and holds what is committed (O7).
    pub(crate) fn led(
        &mut self,
        partition: TopicPartition,
        epoch: LeaderEpoch,
        broker: BrokerId,
        log: &SimLog<StampedBatch>,
    ) {
        let Some(known) = self.partitions.get_mut(&partition) else { return };
        let first = *known.leaders.entry(epoch).or_insert(broker);
        // whoever was away for long passes through epochs that are over by now: it had to hold what was committed then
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

    /// Who began to lead last.
    pub(crate) fn newest_leader(&self, partition: TopicPartition) -> Option<BrokerId> {
        self.partition(partition)?.leaders.values().next_back().copied()
    }

    /// A leader's high watermark stands at `to`: what lies below is committed.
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

    /// O56: looks whether a group has changed its protocol in what is committed of a partition.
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

    /// The active controller answers with what it planned on the metadata before `rests_on` (CQ-11, O37): if it loses its
    /// office, they may never have been.
    pub(crate) fn controller_answers(&mut self, broker: BrokerId, rests_on: Offset) {
        let committed = self.metadata_high_watermark();
        if rests_on > committed {
            let what = format!(
                "node {broker} answers from metadata before {rests_on}, committed are those before {committed}"
            );
            self.complain("O37", what);
        }
    }

    /// The end of the metadata that are committed.
    pub(crate) fn metadata_high_watermark(&self) -> Offset {
        self.partition(METADATA).map_or(Offset::ZERO, PartitionTruth::high_watermark)
    }

    /// A replica of the metadata log says that everything before `to` is committed (O39).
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
            verdict.map_err(|why| format!("metadata: node {broker} takes {to} as committed: {why}")),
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

    /// The true high watermark.
    pub(crate) const fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// The hash of everything that is committed.
    pub(crate) const fn chain(&self) -> u64 {
        self.chain
    }

    /// The replay of what is committed of a coordinator's partition.
    pub(crate) fn durable(&self) -> Option<&GroupDurable> {
        self.durable.as_deref()
    }

    /// The committed batches.
    pub(crate) fn ledger(&self) -> crate::shared::tier::Ledger<'_> {
        crate::shared::tier::Ledger { batches: &self.batches, is_compacted: false }
    }

    /// The hash behind a batch that some replica has appended.
    pub(crate) fn placed_chain(&self, header: &BatchHeader) -> Option<u64> {
        self.placed.get(&(header.leader_epoch, header.base_offset)).copied()
    }

    /// The hash before the first batch of a log that starts over at `at`.
    pub(crate) fn chain_to_start_at(&mut self, at: Offset) -> Option<u64> {
        if !self.is_excused || at == Offset::ZERO {
            return self.chain_at(at);
        }
        let stored = self.stored_chains.get(&at).copied();
        self.has_unknown_history |= stored.is_none();
        stored
    }

    /// Whether a batch that a producer may still send again was deleted. A replica may then refuse the retry, as in Kafka.
    pub(crate) fn may_forget(&self, producer: ProducerId) -> bool {
        // Five batches may be under way, and the one that is in question comes on top.
        let newest = self.batches.iter().rev().filter(|batch| batch.header.producer_id == producer).take(6);
        newest.last().is_some_and(|oldest| oldest.header.base_offset < self.log_start)
    }

    /// Whether all batches of a producer's epoch were deleted. Only then can a replica take it for a new producer, which may
    /// begin anywhere (KIP-360). While one batch is left, a replica takes nothing but the one behind the newest.
    fn has_lost_all(&self, producer: ProducerId, epoch: ProducerEpoch) -> bool {
        let headers = self.batches.iter().rev().map(|batch| &batch.header);
        let mut records = headers.filter(|header| !header.attributes.is_control());
        let newest = records.find(|header| header.producer_id == producer && header.producer_epoch == epoch);
        newest.is_some_and(|newest| newest.base_offset < self.log_start)
    }

    /// The committed batch that begins at `base`.
    pub(crate) fn committed_at(&self, base: Offset) -> Option<&Committed> {
        let at = self.ledger.partition_point(|entry| entry.base < base);
        self.ledger.get(at).filter(|entry| entry.base == base)
    }

    /// The hash of what is committed before `end`, an end of a committed batch.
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

    /// Whether a log holds everything that was committed before `to`, an end of the ledger.
    pub(crate) fn holds_all<B: Batch>(&self, log: &SimLog<B>, to: Offset) -> Result<(), String> {
        if log.end() < to {
            return Err(format!("its log ends at {}, and {to} is committed", log.end()));
        }
        let chain = self.chain_at(to);
        // a log that begins behind it, or batches cut otherwise, cannot be compared here
        match (log.chain_at(to), chain) {
            (Some(found), Some(chain)) if found != chain => {
                Err(format!("before offset {to} it holds other records than were committed"))
            }
            (None, Some(_)) if log.start() <= to => Err(format!("no batch of its log ends at {to}")),
            _ => Ok(()),
        }
    }

    /// Takes over what a leader's log holds up to `to`. `note` looks at each batch first.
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
        Err(("O5", format!("its high watermark {to} lies beyond its log or inside of a batch")))
    }

    /// What is to be known of a batch of records that became committed.
    fn note(&mut self, batch: &Stored<StampedBatch>) -> Result<u64, Complaint> {
        self.follows_in_sequence(batch.header()).map_err(|why| ("O3", why))?;
        self.batches.push(CommittedBatch { header: *batch.header(), content: batch.batch.content });
        let Some(durable) = self.durable.as_deref_mut() else { return Ok(value_of(&batch.batch)) };
        replay(durable, &whole(&batch.batch)).map_err(|why| ("O24", why))?;
        Ok(0)
    }

    /// O3, O4: sequences of one producer's epoch follow each other without a gap, each once.
    fn follows_in_sequence(&mut self, header: &BatchHeader) -> Result<(), String> {
        if header.base_sequence.0 < 0 || header.attributes.is_control() {
            return Ok(());
        }
        let (id, epoch) = (header.producer_id, header.producer_epoch);
        let next = header.last_sequence().plus(1);
        match self.sequences.insert((id, epoch), next) {
            Some(expected) if expected != header.base_sequence && !self.has_lost_all(id, epoch) => {
                Err(format!(
                    "at offset {} producer {id} wrote sequence {}, {expected} was to come",
                    header.base_offset, header.base_sequence
                ))
            }
            _ => Ok(()),
        }
    }
}

/// Replays a batch of `__consumer_offsets`.
fn replay(durable: &mut GroupDurable, batch: &Bytes) -> Result<(), String> {
    let (records, _) = records_of(batch, Offset::ZERO).map_err(|error| error.to_string())?;
    let mut replayed = records.iter().map(|record| replay_own::<GroupCoordinator>(durable, record));
    replayed.try_for_each(|replayed| replayed.map_err(|error| format!("{error:?}")))
}
