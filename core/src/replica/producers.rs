//! A partition's state of its idempotent producers, used to detect retried batches (KIP-98, KIP-360).
//!
//! The state derives only from the batches in the log. Every replica therefore has the same state, and a
//! snapshot plus the batches after it gives the same result as reading the entire log. Only the leader
//! validates new batches against it.

use super::damage::{LostOffsets, LostRange};
use super::mirror::{FAILOVER_COORDINATOR, is_promoted};
use super::transactions::{AbortedIndex, AbortedTxn};
use crate::batch::{BatchContent, BatchHeader, TransactionMarker, TransactionNumber};
use crate::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence};
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Timestamp;
use crate::{guard, planted};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The number of recent batches per producer for which a retry is detected as a duplicate. It equals the number
/// of requests that a client may have in flight (`max.in.flight.requests.per.connection`).
pub(crate) const RETAINED_BATCHES_MAX: usize = 5;

/// The metadata of a producer's recent batch, retained to detect a retry of that batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainedBatch {
    /// The sequence number of the batch's first record.
    pub base_sequence: Sequence,
    /// The sequence number of the batch's last record.
    pub last_sequence: Sequence,
    /// The offset of the batch's first record.
    pub base_offset: Offset,
    /// The offset of the batch's last record.
    pub last_offset: Offset,
    /// The largest timestamp in the batch.
    pub timestamp: Timestamp,
}

/// The state of one idempotent or transactional producer in a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerStateEntry {
    /// The latest producer epoch that wrote to this partition.
    pub epoch: ProducerEpoch,
    /// The producer's most recent batches in its current epoch, oldest first.
    pub batches: VecDeque<RetainedBatch>,
    /// The largest timestamp of the producer's last batch or transaction marker, which determines when this
    /// entry expires.
    pub last_timestamp: Timestamp,
    /// The first offset of the producer's open transaction, if it has one.
    pub open_transaction: Option<Offset>,
}

impl ProducerStateEntry {
    /// Returns the last sequence number of the producer's latest batch, or −1 if no batch is retained.
    pub fn last_sequence(&self) -> Sequence {
        self.batches.back().map_or(Sequence(-1), |batch| batch.last_sequence)
    }

    /// Returns the last offset of the producer's latest batch, or `None` if no batch is retained.
    pub fn last_offset(&self) -> Option<Offset> {
        self.batches.back().map(|batch| batch.last_offset)
    }
}

/// The result of checking a valid batch against the producer state: new or duplicate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchCheckResult {
    /// The batch is new and must be appended.
    Append,
    /// The batch is a retry of one of the producer's last five batches, or of its last marker. The leader
    /// replies with the original offsets.
    Duplicate(RetainedBatch),
}

/// The reason why the producer state rejects a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SequenceError {
    /// The batch's producer epoch is older than the latest one: INVALID_PRODUCER_EPOCH.
    StaleEpoch {
        /// The producer epoch of the rejected batch.
        epoch: ProducerEpoch,
        /// The latest epoch of this producer in the partition.
        newest: ProducerEpoch,
    },
    /// The batch does not start at the next expected sequence number: OUT_OF_ORDER_SEQUENCE_NUMBER.
    OutOfOrder {
        /// The first sequence number of the rejected batch.
        base_sequence: Sequence,
        /// The last sequence number of the producer's previous batch, or −1 if the producer epoch is new.
        last_sequence: Sequence,
    },
    /// The batch is not transactional, but its producer has an open transaction: INVALID_TXN_STATE.
    InTransaction,
    /// The marker comes from a transaction coordinator that has been replaced: TRANSACTION_COORDINATOR_FENCED.
    StaleCoordinator,
}

/// A producer's latest transaction marker in the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LastMarker {
    /// The offset of the marker.
    pub(crate) offset: Offset,
    /// The epoch of the coordinator that wrote the marker, and the serial number of the ended transaction among
    /// those of its producer id. The leader compares a new marker with them to detect a stale or duplicate one.
    pub(crate) transaction_number: TransactionNumber,
}

/// A transaction that a commit or abort marker has ended in this partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndedTransaction {
    pub producer_id: ProducerId,
    /// The offset of the transaction's first record in this partition.
    pub first_offset: Offset,
    /// The offset of the marker.
    pub last_offset: Offset,
    /// Whether the transaction was committed or aborted.
    pub marker: TransactionMarker,
}

/// The batches from which a replica rebuilds its producer state. Compaction retains them, at least as empty
/// headers.
#[derive(Clone, Debug, Default)]
pub struct ProducerBatches {
    /// The last offsets of the batches and markers that the producer state references.
    last_offsets: SortedSet<Offset>,
    /// The producer epoch and base sequence of the oldest batch that is tracked for duplicate detection, for
    /// each producer whose tracked batches are all above the high watermark. A truncation could remove them
    /// all, so compaction must also retain the batch before them.
    oldest_uncommitted: SortedMap<ProducerId, (ProducerEpoch, Sequence)>,
}

impl ProducerBatches {
    /// Whether compaction must retain `batch`, because a replica needs it to rebuild the producer state.
    pub fn contains(&self, batch: &BatchHeader) -> bool {
        if self.last_offsets.contains(&batch.last_offset()) {
            return true;
        }
        let next = (batch.producer_epoch, batch.last_sequence().plus(1));
        let precedes_retained_batches = self.oldest_uncommitted.get(&batch.producer_id) == Some(&next);
        precedes_retained_batches && !batch.attributes.is_control()
    }
}

/// The producer state of one partition: each producer's recent batches and last marker, and the open and
/// aborted transactions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Producers {
    producers: SortedMap<ProducerId, ProducerStateEntry>,
    /// The first offsets of all open transactions. Every fetch needs the smallest, so this set avoids a scan of
    /// all producers.
    open: SortedSet<Offset>,
    markers: SortedMap<ProducerId, LastMarker>,
    aborted: AbortedIndex,
    /// The batches of the transactions whose marker may have been lost. A snapshot does not include them.
    undecided: LostOffsets,
    /// Whether the log belongs to a former mirror topic that now accepts writes, and the state of the producers
    /// copied from the source cluster has been discarded.
    is_promoted: bool,
}

/// The format version of [`Producers::snapshot`], stored in the first byte. A [`ProducerStateSnapshot`]
/// follows, and then the producers' last transaction markers, if any.
const SNAPSHOT_VERSION: u8 = 1;
/// The format version of a producer state snapshot that also records that a mirror topic was promoted, and that
/// the source cluster's producers were discarded. The layout is that of `SNAPSHOT_VERSION`.
const SNAPSHOT_VERSION_PROMOTED: u8 = 2;

#[derive(Serialize, Deserialize)]
struct ProducerStateSnapshot {
    /// The offset after the last batch that the producer state snapshot covers.
    end: Offset,
    producers: Vec<(ProducerId, ProducerStateEntry)>,
}

/// The error for bytes that are not a valid producer-state snapshot. The caller then rebuilds the state from
/// the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a producer-state snapshot of a known version")]
pub struct SnapshotError;

impl Producers {
    /// Creates an empty producer state.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the number of tracked producers.
    pub fn len(&self) -> usize {
        self.producers.len()
    }

    /// Whether the state tracks no producers.
    pub fn is_empty(&self) -> bool {
        self.producers.is_empty()
    }

    /// Iterates over all producers in order of producer id.
    pub fn iter(&self) -> impl Iterator<Item = (ProducerId, &ProducerStateEntry)> {
        self.producers.iter().map(|(id, producer)| (*id, producer))
    }

    /// Checks a batch's producer epoch and sequence number and detects duplicates, like Kafka's
    /// `ProducerAppendInfo`.
    ///
    /// An unknown producer may start at any sequence number, because its state may have expired (KIP-360). A
    /// new epoch of a known producer must start at 0.
    pub fn check(&self, batch: &BatchHeader) -> Result<BatchCheckResult, SequenceError> {
        let known = self.producers.get(&batch.producer_id).filter(|_| batch.has_producer_id());
        let Some(known) = known else {
            return Ok(BatchCheckResult::Append);
        };
        let (epoch, base_sequence) = (batch.producer_epoch, batch.base_sequence);
        // Brokers write markers and group offsets without sequence numbers.
        let has_sequence = !batch.attributes.is_control() && base_sequence >= Sequence(0);
        if epoch == known.epoch && has_sequence {
            let duplicate = known
                .batches
                .iter()
                .find(|b| b.base_sequence == base_sequence && b.last_sequence == batch.last_sequence());
            let is_current = |duplicate: &&RetainedBatch| {
                let marker = self.last_marker(batch.producer_id);
                marker.is_none_or(|marker| {
                    guard!(DuplicateOfThisTransaction, marker.offset < duplicate.base_offset)
                })
            };
            if let Some(duplicate) = duplicate.filter(is_current) {
                return Ok(BatchCheckResult::Duplicate(*duplicate));
            }
        }
        if !guard!(ProducerEpochNotStale, epoch >= known.epoch) {
            return Err(SequenceError::StaleEpoch { epoch, newest: known.epoch });
        }
        if !has_sequence {
            return Ok(BatchCheckResult::Append);
        }
        if known.open_transaction.is_some() && !batch.attributes.is_transactional() {
            return Err(SequenceError::InTransaction);
        }
        // An epoch that a marker started has no batch yet, so its sequence also starts at 0.
        let last_sequence = if epoch == known.epoch { known.last_sequence() } else { Sequence(-1) };
        let next = if last_sequence == Sequence(-1) { Sequence(0) } else { last_sequence.plus(1) };
        if !guard!(ProducerSequenceIsNext, base_sequence == next) {
            return Err(SequenceError::OutOfOrder { base_sequence, last_sequence });
        }
        Ok(BatchCheckResult::Append)
    }

    /// Checks a transaction marker's epochs and detects duplicates. The coordinator resends a marker until it
    /// receives a reply, so a duplicate may arrive at any time.
    pub(crate) fn check_marker(
        &self,
        batch: &BatchHeader,
        coordinator_epoch: LeaderEpoch,
    ) -> Result<BatchCheckResult, SequenceError> {
        self.check(batch)?;
        let Some(last) = self.last_marker(batch.producer_id) else { return Ok(BatchCheckResult::Append) };
        if !guard!(MarkerCoordinatorEpoch, coordinator_epoch >= last.transaction_number.coordinator_epoch) {
            return Err(SequenceError::StaleCoordinator);
        }
        let transaction_number = TransactionNumber { coordinator_epoch, number: batch.base_sequence };
        if coordinator_epoch != last.transaction_number.coordinator_epoch
            || guard!(MarkerOnce, transaction_number.is_after(last.transaction_number))
        {
            return Ok(BatchCheckResult::Append);
        }
        Ok(BatchCheckResult::Duplicate(RetainedBatch {
            base_sequence: transaction_number.number,
            last_sequence: transaction_number.number,
            base_offset: last.offset,
            last_offset: last.offset,
            timestamp: Timestamp::NONE,
        }))
    }

    /// Returns the state of the producer with this id, if it is tracked.
    pub fn get(&self, id: ProducerId) -> Option<&ProducerStateEntry> {
        self.producers.get(&id)
    }

    /// Returns the latest transaction marker of the producer with this id.
    pub(crate) fn last_marker(&self, id: ProducerId) -> Option<LastMarker> {
        self.markers.get(&id).copied()
    }

    /// Returns the last offsets of each producer's latest batch and latest marker.
    pub(crate) fn last_offsets(&self) -> impl Iterator<Item = Offset> {
        let markers = self.markers.values().map(|marker| marker.offset);
        self.producers.values().filter_map(ProducerStateEntry::last_offset).chain(markers)
    }

    /// Returns the batches that compaction must retain so that the producer state can be rebuilt, even after a
    /// truncation to `committed`.
    pub fn batches_to_keep(&self, committed: Offset) -> ProducerBatches {
        // A replica that rebuilds its state from the log must recognise every batch that may be retried, not
        // only the latest (ST-10).
        let older = planted!(RetainedBatchesStay, 0, RETAINED_BATCHES_MAX - 1);
        let batches =
            self.producers.values().flat_map(|entry| entry.batches.iter().rev().skip(1).take(older));
        let last_offsets = batches.map(|batch| batch.last_offset).chain(self.last_offsets()).collect();

        // A truncation can remove all retained batches of a producer. It cannot remove an older batch, which
        // was acknowledged before the latest was sent. The batch just before the retained ones then determines
        // the next sequence number.
        let mut oldest_uncommitted = SortedMap::new();
        for (id, producer) in &self.producers {
            if let Some(oldest) = producer.batches.front()
                && oldest.last_offset >= committed
            {
                oldest_uncommitted.insert(*id, (producer.epoch, oldest.base_sequence));
            }
        }
        ProducerBatches { last_offsets, oldest_uncommitted }
    }

    /// Returns the index of the log's aborted transactions, which a [snapshot](Producers::snapshot) does not
    /// include.
    pub const fn aborted(&self) -> &AbortedIndex {
        &self.aborted
    }

    /// Whether the producer state knows of any transaction marker in the log. Commit markers are no longer
    /// tracked once their producers expire.
    pub fn has_ended_transactions(&self) -> bool {
        !self.markers.is_empty() || self.aborted != AbortedIndex::default()
    }

    /// Returns the index of aborted transactions mutably, for example to restore it after loading a snapshot.
    pub const fn aborted_mut(&mut self) -> &mut AbortedIndex {
        &mut self.aborted
    }

    /// Returns the offsets of the batches whose transaction has an unknown outcome, because its marker may be among
    /// lost records.
    pub const fn undecided(&self) -> &LostOffsets {
        &self.undecided
    }

    /// Whether `batch` belongs to a transaction that has no marker yet.
    pub(crate) fn is_in_open_transaction(&self, batch: &BatchHeader) -> bool {
        let open_since = self.get(batch.producer_id).and_then(|producer| producer.open_transaction);
        batch.attributes.is_transactional() && open_since.is_some_and(|first| first <= batch.base_offset)
    }

    /// Records `batch` as undecided if it belongs to an open transaction.
    pub(super) fn mark_undecided_if_open(&mut self, batch: &BatchHeader) {
        if self.is_in_open_transaction(batch) {
            self.undecided.add(LostRange { first: batch.base_offset, next: batch.next_offset() });
        }
    }

    /// Closes all open transactions without an outcome, so that they no longer hold back the last stable offset,
    /// and no later marker applies to their batches.
    pub(super) fn abandon_open_transactions(&mut self) {
        self.open.clear();
        self.producers.values_mut().for_each(|producer| producer.open_transaction = None);
    }

    /// Updates the producer state with a batch of the log. Callers must pass each batch once, in log order.
    ///
    /// If the batch is the marker of a transaction that wrote to this partition, returns that transaction.
    pub fn observe(&mut self, batch: &BatchHeader, content: BatchContent) -> Option<EndedTransaction> {
        if is_promoted(batch.leader_epoch) != self.is_promoted {
            self.observe_promotion(content);
        }
        if !batch.has_producer_id() {
            return None;
        }
        let producer = self.producers.entry(batch.producer_id).or_insert_with(|| ProducerStateEntry {
            epoch: batch.producer_epoch,
            batches: VecDeque::new(),
            last_timestamp: Timestamp::NONE,
            open_transaction: None,
        });
        if producer.epoch != batch.producer_epoch {
            producer.epoch = batch.producer_epoch;
            producer.batches.clear();
        }
        producer.last_timestamp = batch.max_timestamp;
        if content != BatchContent::Records {
            let first_offset = producer.open_transaction.take();
            return self.observe_control_batch(batch, content, first_offset);
        }
        if batch.attributes.is_transactional() && producer.open_transaction.is_none() {
            producer.open_transaction = Some(batch.base_offset);
            self.open.insert(batch.base_offset);
        }
        if producer.batches.len() == RETAINED_BATCHES_MAX {
            producer.batches.pop_front();
        }
        producer.batches.push_back(RetainedBatch {
            base_sequence: batch.base_sequence,
            last_sequence: batch.last_sequence(),
            base_offset: batch.base_offset,
            last_offset: batch.last_offset(),
            timestamp: batch.max_timestamp,
        });
        None
    }

    /// Whether the log has passed the promotion of a mirror topic, at which the topic became writable and the
    /// source cluster's producers were discarded. Always `false` for a topic that was never a mirror.
    pub const fn is_promoted(&self) -> bool {
        self.is_promoted
    }

    /// Discards the producers copied from a mirror's source, because local producers use the same ids. The
    /// aborted and undecided transactions are retained.
    pub(super) fn discard_copied(&mut self) {
        if planted!(CopiedProducersForgotten, false, true) {
            let Self { aborted, undecided, .. } = std::mem::take(self);
            *self = Self { aborted, undecided, ..Self::default() };
        }
        self.is_promoted = true;
    }

    fn observe_promotion(&mut self, content: BatchContent) {
        if self.is_promoted {
            // This replica was promoted but wrote nothing, and its new leader had copied more batches from the
            // source.
            self.is_promoted = false;
            return;
        }
        // The abort markers of a failover still belong to the copied producers. Compaction may have emptied
        // such a marker.
        let is_failover =
            matches!(content, BatchContent::Marker(_, FAILOVER_COORDINATOR) | BatchContent::OtherControl);
        if !is_failover {
            self.discard_copied();
        }
    }

    fn observe_control_batch(
        &mut self,
        batch: &BatchHeader,
        content: BatchContent,
        first_offset: Option<Offset>,
    ) -> Option<EndedTransaction> {
        if let Some(first_offset) = first_offset {
            self.open.remove(&first_offset);
        }
        let BatchContent::Marker(marker, coordinator_epoch) = content else { return None };
        let (producer_id, last_offset) = (batch.producer_id, batch.last_offset());
        let transaction_number = TransactionNumber { coordinator_epoch, number: batch.base_sequence };
        self.markers.insert(producer_id, LastMarker { offset: last_offset, transaction_number });
        let first_offset = first_offset?;
        if marker == TransactionMarker::Abort {
            let stable_offset = self.first_unstable_offset().unwrap_or(batch.next_offset());
            self.aborted.push(AbortedTxn { producer_id, first_offset, last_offset, stable_offset });
        }
        Some(EndedTransaction { producer_id, first_offset, last_offset, marker })
    }

    /// Merges in the state from `older`, which covers batches that are no longer on the local disk.
    ///
    /// A transaction that is open in `older` counts as closed. The uploaded objects that hold its records
    /// already record its outcome, and after an unclean election its marker might never arrive.
    ///
    /// Merges nothing if this state follows a mirror topic's promotion and `older` precedes it, because `older`
    /// then holds the source cluster's producers.
    pub(super) fn merge_older(&mut self, older: &Self) {
        if self.is_promoted && !older.is_promoted {
            return;
        }
        self.is_promoted |= older.is_promoted;
        for (id, old) in &older.producers {
            let unseen =
                || ProducerStateEntry { batches: VecDeque::new(), open_transaction: None, ..old.clone() };
            let known = self.producers.entry(*id).or_insert_with(unseen);
            if known.epoch != old.epoch {
                continue;
            }
            for batch in old.batches.iter().rev() {
                let is_older =
                    known.batches.front().is_none_or(|first| batch.last_offset < first.base_offset);
                if is_older && known.batches.len() < RETAINED_BATCHES_MAX {
                    known.batches.push_front(*batch);
                }
            }
        }
        for (id, marker) in &older.markers {
            if older.producers.contains_key(id) {
                self.markers.entry(*id).or_insert(*marker);
            }
        }
    }

    /// Whether the state reflects any batch or marker at or after `offset`. If not, truncating the log at
    /// `offset` leaves the producer state unchanged.
    pub(crate) fn has_writes_at_or_after(&self, offset: Offset) -> bool {
        // The producer of an aborted transaction may have expired.
        self.last_offsets().any(|last| last >= offset)
            || !self.aborted.with_marker_in(offset, Offset(i64::MAX)).is_empty()
            || self.undecided.first_range_from(offset).is_some()
    }

    /// Returns the first offset of the oldest open transaction, or `None` if no transaction is open.
    pub fn first_unstable_offset(&self) -> Option<Offset> {
        self.open.first().copied()
    }

    /// Removes the producers that have no open transaction and whose last batch has a timestamp at least
    /// `expiration_ms` (`producer.id.expiration.ms`) before `now`.
    pub fn expire(&mut self, now: Timestamp, expiration_ms: i64) {
        self.expire_unless(now, expiration_ms, |_| false);
    }

    /// Removes the producers that have no open transaction and whose last batch has a timestamp at least
    /// `expiration_ms` before `now`. Unlike [`Producers::expire`], retains those for which `should_retain`
    /// returns `true`.
    pub fn expire_unless(
        &mut self,
        now: Timestamp,
        expiration_ms: i64,
        should_retain: impl Fn(ProducerId) -> bool,
    ) {
        self.producers.retain(|id, producer| {
            let is_recent = now.ms_since(producer.last_timestamp) < expiration_ms;
            producer.open_transaction.is_some() || is_recent || should_retain(*id)
        });
        self.markers.retain(|id, _| self.producers.contains_key(id));
    }

    /// Serializes the producer state. `end` is the offset after the last observed batch.
    pub fn snapshot(&self, end: Offset) -> Vec<u8> {
        let producers = self.producers.iter().map(|(id, producer)| (*id, producer.clone())).collect();
        let version = if self.is_promoted { SNAPSHOT_VERSION_PROMOTED } else { SNAPSHOT_VERSION };
        let mut bytes =
            postcard::serialize_with_flavor(&ProducerStateSnapshot { end, producers }, vec![version]);
        if !self.markers.is_empty() {
            bytes = bytes.and_then(|bytes| postcard::serialize_with_flavor(&self.markers, bytes));
        }
        bytes.expect("numbers and lists in memory always serialize")
    }

    /// Restores the state that [`Producers::snapshot`] serialized. Also returns the offset from which the
    /// caller must replay batches.
    pub fn from_snapshot(bytes: &[u8]) -> Result<(Self, Offset), SnapshotError> {
        let [version @ (SNAPSHOT_VERSION | SNAPSHOT_VERSION_PROMOTED), body @ ..] = bytes else {
            return Err(SnapshotError);
        };
        let is_promoted = *version == SNAPSHOT_VERSION_PROMOTED;
        let (snapshot, rest) =
            postcard::take_from_bytes::<ProducerStateSnapshot>(body).map_err(|_| SnapshotError)?;
        let (markers, rest) = match postcard::take_from_bytes::<SortedMap<_, _>>(rest) {
            Ok((markers, rest)) if !markers.is_empty() => (markers, rest),
            _ => (SortedMap::new(), rest),
        };
        let is_within_limit = snapshot.producers.iter().all(|(_, p)| p.batches.len() <= RETAINED_BATCHES_MAX);
        if !rest.is_empty() || !is_within_limit {
            return Err(SnapshotError);
        }
        let producers: SortedMap<_, _> = snapshot.producers.into_iter().collect();
        let open = producers.values().filter_map(|producer| producer.open_transaction).collect();
        Ok((Self { producers, open, markers, is_promoted, ..Self::default() }, snapshot.end))
    }

    /// Panics if a producer's retained batches or the set of open transactions are inconsistent.
    pub fn assert_invariants(&self) {
        let open: SortedSet<_> =
            self.producers.values().filter_map(|producer| producer.open_transaction).collect();
        assert_eq!(open, self.open, "the set of open transactions matches the producers");
        for (id, producer) in &self.producers {
            assert!(
                producer.batches.len() <= RETAINED_BATCHES_MAX,
                "producer {id} retains at most five batches"
            );
            for (a, b) in producer.batches.iter().zip(producer.batches.iter().skip(1)) {
                assert!(
                    a.last_offset < b.base_offset,
                    "producer {id}: batch offsets increase: {a:?}, then {b:?}"
                );
            }
        }
    }
}
