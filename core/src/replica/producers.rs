//! What a partition remembers of its idempotent producers, to recognise batches that they send again (KIP-98,
//! KIP-360).
//!
//! It follows from the batches in the log alone. So every replica has the same, and a snapshot with the records behind
//! it gives what reading the whole log would give. Only the leader checks new batches against it.

use super::mirror::{FAILOVER_COORDINATOR, is_promoted};
use super::transactions::{Aborted, AbortedIndex};
use crate::batch::{BatchHeader, Content, Marker, TransactionNumber};
use crate::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence};
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Timestamp;
use crate::{guard, planted};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// How many batches of a producer can still be answered when they are sent again: as many as a client may have
/// in flight (`max.in.flight.requests.per.connection`).
pub(crate) const RETAINED_BATCHES_MAX: usize = 5;

/// A batch that a producer may send again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainedBatch {
    /// The sequence of its first record.
    pub base_sequence: Sequence,
    /// The sequence of its last record.
    pub last_sequence: Sequence,
    /// The offset of its first record.
    pub base_offset: Offset,
    /// The offset of its last record.
    pub last_offset: Offset,
    /// Its largest timestamp.
    pub timestamp: Timestamp,
}

/// One producer's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Producer {
    /// The newest session that wrote here.
    pub epoch: ProducerEpoch,
    /// The newest batches of that session, oldest first.
    pub batches: VecDeque<RetainedBatch>,
    /// The largest timestamp of the last batch; decides when the state expires.
    pub last_timestamp: Timestamp,
    /// The first offset of the transaction that is open, if one is.
    pub open_transaction: Option<Offset>,
}

impl Producer {
    /// The sequence of the newest batch; −1 if none is remembered.
    pub fn last_sequence(&self) -> Sequence {
        self.batches.back().map_or(Sequence(-1), |batch| batch.last_sequence)
    }

    /// The offset of the newest batch's last record; none if none is remembered.
    pub fn last_offset(&self) -> Option<Offset> {
        self.batches.back().map(|batch| batch.last_offset)
    }
}

/// What a batch is to the producer state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// New: append it.
    Append,
    /// One of the last five, sent again: answer as the first time.
    Duplicate(RetainedBatch),
}

/// Why a producer's batch is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SequenceError {
    /// A session older than the newest: INVALID_PRODUCER_EPOCH.
    StaleEpoch {
        /// The batch's session.
        epoch: ProducerEpoch,
        /// The newest session seen.
        newest: ProducerEpoch,
    },
    /// Not the sequence that comes next: OUT_OF_ORDER_SEQUENCE_NUMBER.
    OutOfOrder {
        /// The batch's first sequence.
        base_sequence: Sequence,
        /// The last sequence of the batch before; −1 if the session is new.
        last_sequence: Sequence,
    },
    /// A batch outside of a transaction, while its producer has one open: INVALID_TXN_STATE.
    InTransaction,
    /// A marker of a coordinator that was replaced: TRANSACTION_COORDINATOR_FENCED.
    StaleCoordinator,
}

/// The newest marker of a producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LastMarker {
    /// Where it lies.
    pub(crate) offset: Offset,
    /// Who wrote it, and for which transaction.
    pub(crate) transaction_number: TransactionNumber,
}

/// A transaction that a marker has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndedTransaction {
    pub producer_id: ProducerId,
    /// The offset of its first record in this partition.
    pub first_offset: Offset,
    /// The offset of the marker.
    pub last_offset: Offset,
    /// Whether it was committed or aborted.
    pub marker: Marker,
}

/// The batches from which a replica rebuilds the state of its producers. Compaction keeps them, if only as empty headers.
#[derive(Clone, Debug, Default)]
pub struct ProducerBatches {
    /// The last offsets of the batches and markers that the state remembers.
    last_offsets: SortedSet<Offset>,
    /// For each producer whose remembered batches a cut could all take: the epoch and sequence of the oldest of them.
    oldest_uncommitted: SortedMap<ProducerId, (ProducerEpoch, Sequence)>,
}

impl ProducerBatches {
    /// Whether compaction has to keep this batch.
    pub fn contains(&self, batch: &BatchHeader) -> bool {
        if self.last_offsets.contains(&batch.last_offset()) {
            return true;
        }
        let next = (batch.producer_epoch, batch.last_sequence().plus(1));
        let precedes_remembered_batches = self.oldest_uncommitted.get(&batch.producer_id) == Some(&next);
        precedes_remembered_batches && !batch.attributes.is_control()
    }
}

/// The producers of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Producers {
    producers: SortedMap<ProducerId, Producer>,
    /// The first offsets of all open transactions: each fetch asks for the least, however many producers there are.
    open: SortedSet<Offset>,
    markers: SortedMap<ProducerId, LastMarker>,
    aborted: AbortedIndex,
    /// The log is of a promoted mirror topic, and the producers of the copied batches are forgotten.
    are_own: bool,
}

/// The version of [`Producers::snapshot`]'s bytes. Markers follow the [`Snapshot`], if there are any.
const SNAPSHOT_VERSION: u8 = 1;
/// The same bytes, of a state that has forgotten copied producers.
const SNAPSHOT_VERSION_OWN: u8 = 2;

#[derive(Serialize, Deserialize)]
struct Snapshot {
    /// Covers the log before this offset.
    end: Offset,
    producers: Vec<(ProducerId, Producer)>,
}

/// A snapshot's bytes are not one. The state is then rebuilt from the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a producer-state snapshot of a known version")]
pub struct SnapshotError;

impl Producers {
    /// No producers.
    pub fn new() -> Self {
        Self::default()
    }

    /// How many producers are remembered.
    pub fn len(&self) -> usize {
        self.producers.len()
    }

    /// Whether nothing is remembered.
    pub fn is_empty(&self) -> bool {
        self.producers.is_empty()
    }

    /// All producers, by id.
    pub fn iter(&self) -> impl Iterator<Item = (ProducerId, &Producer)> {
        self.producers.iter().map(|(id, producer)| (*id, producer))
    }

    /// What to do with a client's batch, as Kafka's `ProducerAppendInfo` decides.
    ///
    /// A producer that is not known may start anywhere (KIP-360): its state may have expired here. A new epoch of
    /// a known producer starts at 0.
    pub fn check(&self, batch: &BatchHeader) -> Result<Verdict, SequenceError> {
        let known = self.producers.get(&batch.producer_id).filter(|_| batch.has_producer_id());
        let Some(known) = known else {
            return Ok(Verdict::Append);
        };
        let (epoch, base_sequence) = (batch.producer_epoch, batch.base_sequence);
        // Markers and a group's offsets come from brokers, which number no records.
        let is_numbered = !batch.attributes.is_control() && base_sequence >= Sequence(0);
        if epoch == known.epoch && is_numbered {
            let again = known
                .batches
                .iter()
                .find(|b| b.base_sequence == base_sequence && b.last_sequence == batch.last_sequence());
            let is_current = |again: &&RetainedBatch| {
                let marker = self.last_marker(batch.producer_id);
                marker.is_none_or(|marker| {
                    guard!(DuplicateOfThisTransaction, marker.offset < again.base_offset)
                })
            };
            if let Some(again) = again.filter(is_current) {
                return Ok(Verdict::Duplicate(*again));
            }
        }
        if !guard!(ProducerEpochNotStale, epoch >= known.epoch) {
            return Err(SequenceError::StaleEpoch { epoch, newest: known.epoch });
        }
        if !is_numbered {
            return Ok(Verdict::Append);
        }
        if known.open_transaction.is_some() && !batch.attributes.is_transactional() {
            return Err(SequenceError::InTransaction);
        }
        // an epoch that a marker began has no batch yet: it, too, starts at 0
        let last_sequence = if epoch == known.epoch { known.last_sequence() } else { Sequence(-1) };
        let next = if last_sequence == Sequence(-1) { Sequence(0) } else { last_sequence.plus(1) };
        if !guard!(ProducerSequenceIsNext, base_sequence == next) {
            return Err(SequenceError::OutOfOrder { base_sequence, last_sequence });
        }
        Ok(Verdict::Append)
    }

    /// What to do with a marker. Its coordinator sends it until it hears an answer, so a copy may come at any time.
    pub(crate) fn check_marker(
        &self,
        batch: &BatchHeader,
        coordinator_epoch: LeaderEpoch,
    ) -> Result<Verdict, SequenceError> {
        self.check(batch)?;
        let Some(last) = self.last_marker(batch.producer_id) else { return Ok(Verdict::Append) };
        if !guard!(MarkerCoordinatorEpoch, coordinator_epoch >= last.transaction_number.coordinator_epoch) {
            return Err(SequenceError::StaleCoordinator);
        }
        let transaction_number = TransactionNumber { coordinator_epoch, number: batch.base_sequence };
        if coordinator_epoch != last.transaction_number.coordinator_epoch
            || guard!(MarkerOnce, transaction_number.follows(last.transaction_number))
        {
            return Ok(Verdict::Append);
        }
        Ok(Verdict::Duplicate(RetainedBatch {
            base_sequence: transaction_number.number,
            last_sequence: transaction_number.number,
            base_offset: last.offset,
            last_offset: last.offset,
            timestamp: Timestamp::NONE,
        }))
    }

    /// One producer.
    pub fn get(&self, id: ProducerId) -> Option<&Producer> {
        self.producers.get(&id)
    }

    /// The newest marker of a producer.
    pub(crate) fn last_marker(&self, id: ProducerId) -> Option<LastMarker> {
        self.markers.get(&id).copied()
    }

    /// The last offsets of each producer's newest batch and newest marker.
    pub(crate) fn last_offsets(&self) -> impl Iterator<Item = Offset> {
        let markers = self.markers.values().map(|marker| marker.offset);
        self.producers.values().filter_map(Producer::last_offset).chain(markers)
    }

    /// The batches that compaction has to keep while the log may be cut at `committed`.
    pub fn batches_to_keep(&self, committed: Offset) -> ProducerBatches {
        // A replica that reads its state from the log has to recognise each batch that may be sent again, not only the
        // newest (ST-10).
        let older = planted!(RetainedBatchesStay, 0, RETAINED_BATCHES_MAX - 1);
        let batches = self.producers.values().flat_map(|it| it.batches.iter().rev().skip(1).take(older));
        let last_offsets = batches.map(|batch| batch.last_offset).chain(self.last_offsets()).collect();

        // A cut can take all the remembered batches of a producer. It takes no older one, which was acknowledged before the
        // newest was sent. The batch right before them then tells which sequence comes next.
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

    /// The aborted transactions of the log. A [snapshot](Producers::snapshot) leaves them out.
    pub const fn aborted(&self) -> &AbortedIndex {
        &self.aborted
    }

    /// Whether the log is known to have markers. Those of committed transactions are forgotten with their producers.
    pub fn has_ended_transactions(&self) -> bool {
        !self.markers.is_empty() || self.aborted != AbortedIndex::default()
    }

    /// The same, to put them back beside a snapshot.
    pub const fn aborted_mut(&mut self) -> &mut AbortedIndex {
        &mut self.aborted
    }

    /// Takes note of a batch of the log. The batches must come in the order of the log, each once.
    ///
    /// Returns the transaction that the batch ends, if it is the marker of one that wrote here.
    pub fn observe(&mut self, batch: &BatchHeader, content: Content) -> Option<EndedTransaction> {
        if is_promoted(batch.leader_epoch) != self.are_own {
            self.observe_promotion(content);
        }
        if !batch.has_producer_id() {
            return None;
        }
        let producer = self.producers.entry(batch.producer_id).or_insert_with(|| Producer {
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
        if content != Content::Records {
            let first_offset = producer.open_transaction.take();
            return self.observe_end(batch, content, first_offset);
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

    /// Whether the producers of a mirror's source are forgotten. False in a topic that never was a mirror.
    pub const fn are_own(&self) -> bool {
        self.are_own
    }

    /// Forgets the producers of a mirror's source, because ours have the same ids. What they aborted stays aborted.
    pub(super) fn forget_copied(&mut self) {
        if planted!(CopiedProducersForgotten, false, true) {
            *self = Self { aborted: std::mem::take(&mut self.aborted), ..Self::default() };
        }
        self.are_own = true;
    }

    fn observe_promotion(&mut self, content: Content) {
        if self.are_own {
            // This replica was promoted and wrote nothing. Its new leader had copied more.
            self.are_own = false;
            return;
        }
        // The aborts of a failover still belong to the copied producers. Compaction may have emptied one.
        let is_failover = matches!(content, Content::Marker(_, FAILOVER_COORDINATOR) | Content::OtherControl);
        if !is_failover {
            self.forget_copied();
        }
    }

    fn observe_end(
        &mut self,
        batch: &BatchHeader,
        content: Content,
        first_offset: Option<Offset>,
    ) -> Option<EndedTransaction> {
        if let Some(first_offset) = first_offset {
            self.open.remove(&first_offset);
        }
        let Content::Marker(marker, coordinator_epoch) = content else { return None };
        let (producer_id, last_offset) = (batch.producer_id, batch.last_offset());
        let transaction_number = TransactionNumber { coordinator_epoch, number: batch.base_sequence };
        self.markers.insert(producer_id, LastMarker { offset: last_offset, transaction_number });
        let first_offset = first_offset?;
        if marker == Marker::Abort {
            let stable_offset = self.first_unstable_offset().unwrap_or(batch.next_offset());
            self.aborted.push(Aborted { producer_id, first_offset, last_offset, stable_offset });
        }
        Some(EndedTransaction { producer_id, first_offset, last_offset, marker })
    }

    /// Adds what `older` remembers of batches that this state has not seen, because they have left the disk.
    ///
    /// A transaction that is open in `older` counts as closed. Its pieces in the store already say how it has ended, and after
    /// an unclean election its marker might never come.
    pub(super) fn add_older(&mut self, older: &Self) {
        if self.are_own && !older.are_own {
            return;
        }
        self.are_own |= older.are_own;
        for (id, old) in &older.producers {
            let unseen = || Producer { batches: VecDeque::new(), open_transaction: None, ..old.clone() };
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

    /// Whether what lies at or behind `offset` has left a mark here. Else a log cut there has the same producers.
    pub(crate) fn wrote_at_or_behind(&self, offset: Offset) -> bool {
        // The producer of an aborted transaction may have expired.
        self.last_offsets().any(|last| last >= offset)
            || !self.aborted.marked_within(offset, Offset(i64::MAX)).is_empty()
    }

    /// The first offset of the oldest open transaction.
    pub fn first_unstable_offset(&self) -> Option<Offset> {
        self.open.first().copied()
    }

    /// Forgets producers that were silent for `expiration_ms` and have no transaction open
    /// (`producer.id.expiration.ms`).
    pub fn expire(&mut self, now: Timestamp, expiration_ms: i64) {
        self.expire_unless(now, expiration_ms, |_| false);
    }

    /// As [`Producers::expire`], but those that `stays` picks stay in any case.
    pub fn expire_unless(&mut self, now: Timestamp, expiration_ms: i64, stays: impl Fn(ProducerId) -> bool) {
        self.producers.retain(|id, producer| {
            let is_recent = now.ms_since(producer.last_timestamp) < expiration_ms;
            producer.open_transaction.is_some() || is_recent || stays(*id)
        });
        self.markers.retain(|id, _| self.producers.contains_key(id));
    }

    /// The state as bytes; `end` is the offset behind the last batch observed.
    pub fn snapshot(&self, end: Offset) -> Vec<u8> {
        let producers = self.producers.iter().map(|(id, producer)| (*id, producer.clone())).collect();
        let version = if self.are_own { SNAPSHOT_VERSION_OWN } else { SNAPSHOT_VERSION };
        let mut bytes = postcard::to_extend(&Snapshot { end, producers }, vec![version]);
        if !self.markers.is_empty() {
            bytes = bytes.and_then(|bytes| postcard::to_extend(&self.markers, bytes));
        }
        bytes.expect("numbers and lists in memory always serialize")
    }

    /// The state that [`Producers::snapshot`] wrote, and the offset from which batches are still to be observed.
    pub fn from_snapshot(bytes: &[u8]) -> Result<(Self, Offset), SnapshotError> {
        let [version @ (SNAPSHOT_VERSION | SNAPSHOT_VERSION_OWN), body @ ..] = bytes else {
            return Err(SnapshotError);
        };
        let are_own = *version == SNAPSHOT_VERSION_OWN;
        let (snapshot, rest) = postcard::take_from_bytes::<Snapshot>(body).map_err(|_| SnapshotError)?;
        let (markers, rest) = match postcard::take_from_bytes::<SortedMap<_, _>>(rest) {
            Ok((markers, rest)) if !markers.is_empty() => (markers, rest),
            _ => (SortedMap::new(), rest),
        };
        let lists_fit = snapshot.producers.iter().all(|(_, p)| p.batches.len() <= RETAINED_BATCHES_MAX);
        if !rest.is_empty() || !lists_fit {
            return Err(SnapshotError);
        }
        let producers: SortedMap<_, _> = snapshot.producers.into_iter().collect();
        let open = producers.values().filter_map(|producer| producer.open_transaction).collect();
        Ok((Self { producers, open, markers, aborted: AbortedIndex::default(), are_own }, snapshot.end))
    }

    /// Panics if a producer's batches contradict each other.
    pub fn assert_invariants(&self) {
        let open: SortedSet<_> =
            self.producers.values().filter_map(|producer| producer.open_transaction).collect();
        assert_eq!(open, self.open, "the open transactions are those of the producers");
        for (id, producer) in &self.producers {
            assert!(producer.batches.len() <= RETAINED_BATCHES_MAX, "producer {id} remembers five batches");
            for (a, b) in producer.batches.iter().zip(producer.batches.iter().skip(1)) {
                assert!(
                    a.last_offset < b.base_offset,
                    "producer {id}: batches rise in offset: {a:?}, then {b:?}"
                );
            }
        }
    }
}
