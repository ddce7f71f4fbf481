//! The oracles' model of the cluster, recorded outside the nodes: which batches were committed, which broker
//! led in each epoch, and which responses clients received.
//!
//! A partition's history holds all batches below its true high watermark, which is the highest that any leader
//! has reached. Each step appends and checks only the newly committed batches, so no check scans a complete
//! log.

use super::groups::ConsumerGroupOracle;
use super::locks::RecordLockOracle;
use super::tiers::TieringOracle;
use crate::direct::clients::group_workload::topics_of;
use crate::direct::mirror::MIRRORED_TOPIC;
use crate::direct::node::sharing::ShareStartOffsets;
use crate::direct::node::sim_log::{EMPTY_LOG_HASH, LogEntry, SimLog, StorableBatch, batch_bytes, value_of};
use crate::direct::run::EXPENDABLE_TOPIC;
use crate::shared::check::sharing::{LeaderTerm, ShareHistory};
use crate::shared::group_members::PersistedProtocol;
use crate::shared::tier::CommittedBatch;
use bytes::Bytes;
use highwater_core::batch::{BatchHeader, StampedBatch};
use highwater_core::coordinator::group::{GroupCoordinator, GroupDurable};
use highwater_core::coordinator::hosted::{decode_log_entries, replay_if_owned};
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
    #[serde(rename = "what")]
    pub description: String,
}

/// A committed batch as the oracles record it: its offset range, the hash of the log up to and including it,
/// and the id that its simulated producer wrote into the first record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommittedBatchSummary {
    pub(crate) base: Offset,
    pub(crate) next: Offset,
    pub(crate) prefix_hash: u64,
    /// The id that a simulated producer wrote into the first 8 bytes of the first record's value, to recognise
    /// the batch later. It is 0 for a batch of `__consumer_offsets` or of the metadata log.
    pub(crate) value: u64,
}

/// The oracles' model of one partition: its committed batches, its leaders and its log start offset.
#[derive(Debug)]
pub(crate) struct PartitionModel {
    pub(crate) name: String,
    summaries: Vec<CommittedBatchSummary>,
    /// The headers and content types of the partition's committed batches, in offset order. Empty for the
    /// metadata log.
    batches: Vec<CommittedBatch>,
    committed_hash: u64,
    high_watermark: Offset,
    /// For every batch that any replica has appended, the hash of that replica's log up to and including the
    /// batch, by leader epoch and base offset. All replicas must have the same hash (O6).
    appended_hashes: SortedMap<(LeaderEpoch, Offset), u64>,
    leaders: SortedMap<LeaderEpoch, BrokerId>,
    sequences: SortedMap<(ProducerId, ProducerEpoch), Sequence>,
    /// The partition's state as the controller last committed it.
    pub(crate) state: Option<PartitionState>,
    /// The group coordinator state that a replay of the committed batches gives. `None` unless the partition
    /// belongs to `__consumer_offsets`.
    durable: Option<Box<GroupDurable>>,
    /// The protocol (classic or consumer) that the workload's migrating consumer group had in this partition's
    /// committed records at the last check. `None` until those records contain the group. When the protocol
    /// changes, the oracles check that the members retain their epochs and partitions (O56).
    logged_protocol: Option<PersistedProtocol>,
    /// The offset before which replicas are allowed to have deleted records.
    pub(crate) log_start: Offset,
    /// The offset before which a deletion of records has been acknowledged.
    pub(crate) deleted_before: Offset,
    /// The hash of the log up to the end of each uploaded object (chunk) in the object store, by the chunk's
    /// end offset. Empty unless the partition is tiered.
    pub(crate) chunk_hashes: SortedMap<Offset, u64>,
    /// Whether a replica has reset its log to an offset for which the hash of the earlier batches is unknown,
    /// so that log hashes can no longer be compared. Happens only in a partition that may lose acknowledged
    /// records.
    pub(crate) has_unknown_history: bool,
    /// Whether the partition may lose acknowledged records to a power loss or an unclean election, because one
    /// copy suffices for an acknowledgement.
    pub(crate) may_lose_records: bool,
    /// The highest latest offset that `ListOffsets` has returned to a client, by the leader epoch in the
    /// response.
    pub(crate) reported_latest_offsets: SortedMap<LeaderEpoch, Offset>,
}

/// The oracles' model of the cluster: the simulator's own record of a run, against which they check nodes and
/// clients. Also holds the run's first violation.
#[derive(Debug, Default)]
pub(crate) struct OracleState {
    /// Whether the oracles are enabled. If not, violations are ignored.
    pub(crate) is_checking: bool,
    violation: Option<Violation>,
    pub(crate) partitions: SortedMap<TopicPartition, PartitionModel>,
    pub(crate) groups: ConsumerGroupOracle,
    pub(crate) memberships: crate::shared::group_members::MembershipHistory,
    /// The history of the records that share group members have received and acknowledged.
    pub(crate) shares: ShareHistory,
    pub(crate) transactions: crate::shared::transactions::TransactionHistory,
    pub(crate) schemas: crate::shared::schemas::SchemaHistory,
    pub(crate) locks: RecordLockOracle,
    pub(crate) tiering: TieringOracle,
    /// The ids of deleted topics. A lagging node may still open their partitions, which must not be tracked
    /// again.
    deleted_topics: SortedSet<TopicId>,
    /// The offsets at which the share group starts in each partition.
    pub(crate) share_starts: ShareStartOffsets,
    controllers: SortedMap<LeaderEpoch, BrokerId>,
    votes: SortedMap<(ReplicaKey, LeaderEpoch), BrokerId>,
    images: SortedMap<Offset, Arc<MetadataImage>>,
    /// The newest committed metadata image that any node has.
    pub(crate) image: Arc<MetadataImage>,
}

/// The code of an oracle whose check has failed, and a description of the failure.
pub(crate) type OracleFailure = (&'static str, String);

impl OracleState {
    pub(crate) fn new(is_checking: bool) -> Self {
        // No delivery limit: responses can be lost, and then no member sees the records in them.
        Self { is_checking, shares: ShareHistory::new(i16::MAX), ..Self::default() }
    }

    /// Reports a violation of `oracle`, unless the oracles are disabled. Only the run's first violation is
    /// retained, because later ones may be its consequences.
    pub(crate) fn report_violation(&mut self, oracle: &'static str, description: impl Display) {
        if !self.is_checking {
            return;
        }
        self.violation.get_or_insert_with(|| Violation { oracle, description: description.to_string() });
    }

    pub(crate) const fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    /// Reports a violation of `oracle` if the result of its check, `verdict`, is an error.
    pub(crate) fn check(&mut self, oracle: &'static str, verdict: Result<(), String>) {
        if let Err(description) = verdict {
            self.report_violation(oracle, description);
        }
    }

    /// Reports a violation if `verdict` is an error. The error holds the code of the violated oracle and the
    /// description.
    pub(crate) fn check_result(&mut self, verdict: Result<(), OracleFailure>) {
        if let Err((oracle, description)) = verdict {
            self.report_violation(oracle, description);
        }
    }

    /// Returns a partition's name for messages, as `topic-index`, or its debug form if the partition is not
    /// tracked.
    pub(crate) fn name_of(&self, partition: TopicPartition) -> String {
        self.partition(partition)
            .map_or_else(|| format!("{partition:?}"), |partition_model| partition_model.name.clone())
    }

    /// Returns the tracked partitions of the topic with this name, each with the oracles' model of it.
    pub(crate) fn partitions_of(
        &self,
        topic: &str,
    ) -> impl Iterator<Item = (&TopicPartition, &PartitionModel)> {
        let id = self.image.topic(topic).map(|topic| topic.id);
        self.partitions.iter().filter(move |(partition, _)| Some(partition.topic_id) == id)
    }

    /// Returns the leader and leader epoch of each partition that has a leader in the newest committed
    /// metadata.
    pub(crate) fn leader_terms(&self) -> SortedMap<TopicPartition, LeaderTerm> {
        let term_of = |(id, partition_model): (&TopicPartition, &PartitionModel)| {
            let state = partition_model.state.as_ref()?;
            let term_of =
                LeaderTerm { leader: state.leader?.0, epoch: state.leader_epoch.0, incarnation: [0; 8] };
            Some((*id, term_of))
        };
        self.partitions.iter().filter_map(term_of).collect()
    }

    /// Creates the oracles' model of a partition of the topic `name`. Does nothing if the model exists, or if
    /// the topic is deleted or mirrored. `is_coordinator` is true for a partition of `__consumer_offsets`,
    /// whose model also replays the group coordinator's state.
    pub(crate) fn track_partition(&mut self, partition: TopicPartition, name: &str, is_coordinator: bool) {
        // A mirrored topic has its own oracles.
        if self.deleted_topics.contains(&partition.topic_id) || name == MIRRORED_TOPIC {
            return;
        }
        let partition_model = || PartitionModel {
            may_lose_records: name == EXPENDABLE_TOPIC,
            ..PartitionModel::new(format!("{name}-{}", partition.partition), is_coordinator)
        };
        self.partitions.entry(partition).or_insert_with(partition_model);
    }

    /// Records a replica's append, and checks O6: all replicas have the same prefix hash for a batch with the
    /// same epoch and offset. Skips the check if the batch may already be deleted, or if the partition's hashes
    /// can no longer be compared (`has_unknown_history`).
    pub(crate) fn record_append(
        &mut self,
        partition: TopicPartition,
        header: &BatchHeader,
        prefix_hash: u64,
    ) {
        if !self.is_checking {
            return;
        }
        let Some(partition_model) = self.partitions.get_mut(&partition) else { return };
        let before = *partition_model
            .appended_hashes
            .entry((header.leader_epoch, header.base_offset))
            .or_insert(prefix_hash);
        let has_history =
            header.base_offset >= partition_model.log_start && !partition_model.has_unknown_history;
        if before != prefix_hash && has_history {
            let description = format!(
                "{}: two replicas hold different logs up to offset {} of epoch {}",
                partition_model.name, header.base_offset, header.leader_epoch
            );
            self.report_violation("O6", description);
        }
    }

    /// Records that `broker` was elected leader of the metadata quorum, and checks O39: each epoch has at most
    /// one leader.
    pub(crate) fn record_controller_election(&mut self, epoch: LeaderEpoch, broker: BrokerId) {
        let first = *self.controllers.entry(epoch).or_insert(broker);
        if first != broker {
            self.report_violation(
                "O39",
                format!("{first} and {broker} are both elected controller in epoch {epoch}"),
            );
        }
    }

    /// Records a vote in the metadata quorum, and checks O39: a voter votes for at most one candidate in each
    /// epoch.
    pub(crate) fn record_vote(&mut self, voter: ReplicaKey, epoch: LeaderEpoch, candidate: BrokerId) {
        let first = *self.votes.entry((voter, epoch)).or_insert(candidate);
        if first != candidate {
            self.report_violation(
                "O39",
                format!("{voter} votes for {first} and {candidate} in epoch {epoch}"),
            );
        }
    }

    /// Records the metadata image that a node has applied, and checks O37: all nodes have the same image at the
    /// same offset.
    pub(crate) fn record_applied_image(&mut self, broker: BrokerId, image: &Arc<MetadataImage>) {
        let first = self.images.entry(image.offset()).or_insert_with(|| image.clone());
        if !Arc::ptr_eq(first, image) && first != image {
            let description =
                format!("at offset {} the metadata of {broker} differs from another node's", image.offset());
            self.report_violation("O37", description);
        }
        while self.images.len() > 512 {
            self.images.pop_first();
        }
    }

    /// Adopts `image` as the newest committed metadata. Records the initial state of new partitions, and stops
    /// tracking the partitions of deleted topics.
    pub(crate) fn update_image(&mut self, image: &Arc<MetadataImage>) {
        let deleted = self.image.topics().filter(|topic| image.topic_by_id(topic.id).is_none());
        self.deleted_topics.extend(deleted.map(|topic| topic.id));
        self.image = image.clone();
        for topic in image.topics() {
            for (index, state) in topic.partitions.iter() {
                let partition = TopicPartition { topic_id: topic.id, partition: *index };
                if let Some(partition_model) = self
                    .partitions
                    .get_mut(&partition)
                    .filter(|partition_model| partition_model.state.is_none())
                {
                    partition_model.state = Some(state.clone());
                }
            }
        }
        self.partitions
            .retain(|partition, _| *partition == METADATA || image.topic_by_id(partition.topic_id).is_some());
    }

    /// Records that `broker` has become a partition's leader. Checks that the epoch has only one leader (O8),
    /// and that the newest leader has all committed records (O7) unless the partition may lose records.
    pub(crate) fn record_leader(
        &mut self,
        partition: TopicPartition,
        epoch: LeaderEpoch,
        broker: BrokerId,
        log: &SimLog<StampedBatch>,
    ) {
        let Some(partition_model) = self.partitions.get_mut(&partition) else { return };
        let first = *partition_model.leaders.entry(epoch).or_insert(broker);
        // A node that was offline for long passes through past epochs, in which it needed only the records that
        // were committed then.
        let is_newest = partition_model.leaders.keys().next_back() == Some(&epoch)
            && partition_model.state.as_ref().is_none_or(|state| state.leader_epoch <= epoch);
        let verdict = partition_model.check_log_prefix(log, partition_model.high_watermark);
        let name = partition_model.name.clone();
        let may_lose_records = partition_model.may_lose_records;
        if first != broker {
            self.report_violation(
                "O8",
                format!("{name}: brokers {first} and {broker} both lead in epoch {epoch}"),
            );
        }
        if !may_lose_records && is_newest {
            self.check(
                "O7",
                verdict.map_err(|reason| format!("broker {broker} leads {name} in epoch {epoch}: {reason}")),
            );
        }
    }

    /// Returns the broker that has led the partition in the highest epoch so far.
    pub(crate) fn newest_leader(&self, partition: TopicPartition) -> Option<BrokerId> {
        self.partition(partition)?.leaders.values().next_back().copied()
    }

    /// Records that a leader's high watermark has reached `to`: checks the newly committed batches, and adds
    /// them to the partition's history. Reports no violation for a partition that may lose records.
    pub(crate) fn record_commit(
        &mut self,
        partition: TopicPartition,
        broker: BrokerId,
        log: &SimLog<StampedBatch>,
        to: Offset,
    ) {
        let Some(partition_model) = self.partitions.get_mut(&partition) else { return };
        if let Err((oracle, reason)) = partition_model.extend(log, to, PartitionModel::record_batch) {
            let description = format!("{}: broker {broker}: {reason}", partition_model.name);
            if !partition_model.may_lose_records {
                self.report_violation(oracle, description);
            }
        }
    }

    /// If the committed records of `partition` show that a group has changed its protocol since the last call,
    /// checks that the coordinator has preserved each member's epoch and partitions (O56).
    pub(crate) fn check_protocol_change(&mut self, partition: TopicPartition, now: Instant) {
        let Some(partition_model) = self.partitions.get_mut(&partition) else { return };
        let Some(durable) = partition_model.durable.as_deref() else { return };
        let Some(logged_protocol) = PersistedProtocol::from_durable(durable) else { return };
        let has_changed = partition_model
            .logged_protocol
            .replace(logged_protocol)
            .is_some_and(|before| before != logged_protocol);
        if has_changed && let Some(topics) = topics_of(&self.image) {
            let verdict = self.memberships.check_migration(durable, &topics, now);
            self.check("O56", verdict);
        }
    }

    /// Checks that the metadata on which the controller's reply is based, up to the offset `based_on`, is
    /// committed (CQ-11, O37). Uncommitted metadata can be lost if the controller is deposed.
    pub(crate) fn check_controller_reply(&mut self, broker: BrokerId, based_on: Offset) {
        let committed = self.metadata_high_watermark();
        if based_on > committed {
            let description = format!(
                "node {broker} replies based on metadata up to {based_on}, but the metadata is committed only up to {committed}"
            );
            self.report_violation("O37", description);
        }
    }

    /// Returns the highest offset up to which any node has committed the metadata log, or 0 before the first
    /// commit.
    pub(crate) fn metadata_high_watermark(&self) -> Offset {
        self.partition(METADATA).map_or(Offset::ZERO, PartitionModel::high_watermark)
    }

    /// Records that a replica of the metadata log considers all offsets before `to` committed, and checks its
    /// log against the committed history (O39).
    pub(crate) fn record_metadata_commit(&mut self, broker: BrokerId, log: &SimLog<LogBatch>, to: Offset) {
        self.track_partition(METADATA, "metadata", false);
        let Some(partition_model) = self.partitions.get_mut(&METADATA) else { return };
        let verdict = if to > partition_model.high_watermark {
            partition_model.extend(log, to, |_, _| Ok(0)).map_err(|(_, reason)| reason)
        } else {
            partition_model.check_log_prefix(log, to)
        };
        self.check(
            "O39",
            verdict.map_err(|reason| {
                format!("metadata: node {broker} considers offset {to} committed: {reason}")
            }),
        );
    }

    pub(crate) fn partition(&self, partition: TopicPartition) -> Option<&PartitionModel> {
        self.partitions.get(&partition)
    }
}

impl PartitionModel {
    fn new(name: String, is_coordinator: bool) -> Self {
        Self {
            name,
            summaries: Vec::new(),
            batches: Vec::new(),
            committed_hash: EMPTY_LOG_HASH,
            high_watermark: Offset::ZERO,
            appended_hashes: SortedMap::new(),
            leaders: SortedMap::new(),
            sequences: SortedMap::new(),
            state: None,
            durable: is_coordinator.then(Box::default),
            logged_protocol: None,
            log_start: Offset::ZERO,
            deleted_before: Offset::ZERO,
            chunk_hashes: SortedMap::new(),
            has_unknown_history: false,
            may_lose_records: false,
            reported_latest_offsets: SortedMap::new(),
        }
    }

    /// Returns the true high watermark: the highest that any leader of the partition has reached.
    pub(crate) const fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Returns the running hash over all committed batches of the partition.
    pub(crate) const fn committed_hash(&self) -> u64 {
        self.committed_hash
    }

    /// Returns the group coordinator state that a replay of the committed batches gives, or `None` if the
    /// partition has no group coordinator.
    pub(crate) fn durable(&self) -> Option<&GroupDurable> {
        self.durable.as_deref()
    }

    /// Returns the history of the partition's committed batches.
    pub(crate) fn history(&self) -> crate::shared::tier::ChunkHistory<'_> {
        crate::shared::tier::ChunkHistory { batches: &self.batches, is_compacted: false }
    }

    /// Returns the hash of the log up to and including the batch with `header`, or `None` if no replica has
    /// appended that batch.
    pub(crate) fn appended_hash(&self, header: &BatchHeader) -> Option<u64> {
        self.appended_hashes.get(&(header.leader_epoch, header.base_offset)).copied()
    }

    /// Returns the hash of the batches before `at`, for a log that is reset to start there, or `None` if it is
    /// unknown. If the partition may lose records and `at` is not 0, the hash comes from the uploaded chunks,
    /// and a missing hash sets `has_unknown_history`.
    pub(crate) fn prefix_hash_for_reset(&mut self, at: Offset) -> Option<u64> {
        if !self.may_lose_records || at == Offset::ZERO {
            return self.prefix_hash_at(at);
        }
        let stored = self.chunk_hashes.get(&at).copied();
        self.has_unknown_history |= stored.is_none();
        stored
    }

    /// Whether replicas are allowed to have deleted a batch that `producer` may still retry. A replica may then
    /// reject the retry, as in Kafka.
    pub(crate) fn may_forget_producer(&self, producer: ProducerId) -> bool {
        // Five batches may be in flight, in addition to the retried batch.
        let newest = self.batches.iter().rev().filter(|batch| batch.header.producer_id == producer).take(6);
        newest.last().is_some_and(|oldest| oldest.header.base_offset < self.log_start)
    }

    /// Whether the producer has committed batches in `epoch`, and even the newest starts before the offset up
    /// to which records may be deleted. Only then may a replica treat the producer as new, and accept any
    /// sequence number (KIP-360). While one batch remains, a replica accepts only the successor of the newest
    /// batch.
    fn are_all_batches_deleted(&self, producer: ProducerId, epoch: ProducerEpoch) -> bool {
        let headers = self.batches.iter().rev().map(|batch| &batch.header);
        let mut records = headers.filter(|header| !header.attributes.is_control());
        let newest = records.find(|header| header.producer_id == producer && header.producer_epoch == epoch);
        newest.is_some_and(|newest| newest.base_offset < self.log_start)
    }

    /// Returns the committed batch whose base offset is `base`.
    pub(crate) fn committed_at(&self, base: Offset) -> Option<&CommittedBatchSummary> {
        let index = self.summaries.partition_point(|entry| entry.base < base);
        self.summaries.get(index).filter(|entry| entry.base == base)
    }

    /// Returns the running hash of the committed batches before `end`, or `None` if `end` is not a boundary of
    /// a committed batch.
    pub(crate) fn prefix_hash_at(&self, end: Offset) -> Option<u64> {
        if end == self.high_watermark {
            return Some(self.committed_hash);
        }
        if end == Offset::ZERO {
            return Some(EMPTY_LOG_HASH);
        }
        let index = self.summaries.partition_point(|entry| entry.next < end);
        self.summaries.get(index).filter(|entry| entry.next == end).map(|entry| entry.prefix_hash)
    }

    /// Checks that `log` holds all committed records before `to`. If no committed batch ends at `to`, or the
    /// log starts after it, checks only that the log reaches `to`.
    pub(crate) fn check_log_prefix<B: StorableBatch>(
        &self,
        log: &SimLog<B>,
        to: Offset,
    ) -> Result<(), String> {
        if log.end() < to {
            return Err(format!("its log ends at {}, but records up to {to} are committed", log.end()));
        }
        let prefix_hash = self.prefix_hash_at(to);
        // A log that starts after `to` cannot be compared here, and neither can an offset at which no committed
        // batch ends.
        match (log.prefix_hash_at(to), prefix_hash) {
            (Some(actual), Some(prefix_hash)) if actual != prefix_hash => {
                Err(format!("before offset {to} its log differs from the committed records"))
            }
            (None, Some(_)) if log.start() <= to => Err(format!("no batch of its log ends at {to}")),
            _ => Ok(()),
        }
    }

    /// Extends the committed history with the batches of a leader's log up to `to`. `on_batch` checks each new
    /// batch first, and returns the batch id to store in `CommittedBatchSummary::value`. Fails if the log
    /// differs from the earlier history (O1), or if no batch ends at `to` (O5).
    fn extend<B: StorableBatch>(
        &mut self,
        log: &SimLog<B>,
        to: Offset,
        mut on_batch: impl FnMut(&mut Self, &LogEntry<B>) -> Result<u64, OracleFailure>,
    ) -> Result<(), OracleFailure> {
        if to <= self.high_watermark {
            return Ok(());
        }
        let from = self.high_watermark;
        self.check_log_prefix(log, from).map_err(|reason| ("O1", reason))?;
        let first = log.position(from);
        for batch in log.batches().skip(first) {
            let header = *batch.header();
            if header.next_offset() > to {
                break;
            }
            let value = on_batch(self, batch)?;
            let (base, next, prefix_hash) = (header.base_offset, header.next_offset(), batch.prefix_hash);
            self.summaries.push(CommittedBatchSummary { base, next, prefix_hash, value });
            self.committed_hash = prefix_hash;
            self.high_watermark = next;
        }
        if self.high_watermark == to {
            return Ok(());
        }
        Err(("O5", format!("its high watermark {to} is beyond its log or inside a batch")))
    }

    /// Checks and records a newly committed batch of a partition. Returns the id that the simulated producer
    /// wrote into the batch's first record. For a partition of `__consumer_offsets`, replays the batch into the
    /// group coordinator's state and returns 0.
    fn record_batch(&mut self, batch: &LogEntry<StampedBatch>) -> Result<u64, OracleFailure> {
        self.check_sequence(batch.header()).map_err(|reason| ("O3", reason))?;
        self.batches.push(CommittedBatch { header: *batch.header(), content: batch.batch.content });
        let Some(durable) = self.durable.as_deref_mut() else { return Ok(value_of(&batch.batch)) };
        replay(durable, &batch_bytes(&batch.batch)).map_err(|reason| ("O24", reason))?;
        Ok(0)
    }

    /// Checks that the sequence numbers of a producer's epoch are committed in order, without gaps or
    /// duplicates (O3, O4). Any sequence is valid for the epoch's first batch, and after all its batches were
    /// deleted. Ignores control batches and batches without a sequence.
    fn check_sequence(&mut self, header: &BatchHeader) -> Result<(), String> {
        if header.base_sequence.0 < 0 || header.attributes.is_control() {
            return Ok(());
        }
        let (id, epoch) = (header.producer_id, header.producer_epoch);
        let next = header.last_sequence().plus(1);
        match self.sequences.insert((id, epoch), next) {
            Some(expected)
                if expected != header.base_sequence && !self.are_all_batches_deleted(id, epoch) =>
            {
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
    let (records, _) = decode_log_entries(batch, Offset::ZERO).map_err(|error| error.to_string())?;
    let mut replayed = records.iter().map(|record| replay_if_owned::<GroupCoordinator>(durable, record));
    replayed.try_for_each(|replayed| replayed.map_err(|error| format!("{error:?}")))
}
