//! An in-memory log for the direct driver. It holds batches as opaque handles, tracks the flushed offset, and
//! models which unflushed batches survive a power loss.
//!
//! Each batch carries a prefix hash over itself and all earlier batches, so comparing two logs up to an offset
//! takes one comparison (O6). Each append also updates the leader epoch index that a scan of the log would give
//! (O11).

use super::segments::SegmentSummaries;
use crate::shared::rng::Rng;
use bytes::{Bytes, BytesMut};
use highwater_core::batch::{BatchHeader, HEADER_BYTES, StampedBatch};
use highwater_core::coordinator::CoordinatorLogEntry;
use highwater_core::coordinator::hosted::decode_log_entries;
use highwater_core::fetch::ReadLimit;
use highwater_core::ids::Offset;
use highwater_core::quorum::LogBatch;
use highwater_core::replica::{LeaderEpochIndex, LostRange, Producers};
use std::collections::VecDeque;

/// A batch that a `SimLog` can store: a batch of a partition, or of the metadata log.
pub(crate) trait StorableBatch: Clone {
    fn header(&self) -> &BatchHeader;

    fn size_bytes(&self) -> usize;
}

impl StorableBatch for StampedBatch {
    fn header(&self) -> &BatchHeader {
        &self.header
    }

    fn size_bytes(&self) -> usize {
        self.size_bytes()
    }
}

impl StorableBatch for LogBatch {
    fn header(&self) -> &BatchHeader {
        &self.header
    }

    fn size_bytes(&self) -> usize {
        self.bytes.len()
    }
}

/// A batch in a simulated log, with the hash of the log up to that batch and a damage flag. All replicas share
/// the bytes of its records.
#[derive(Clone, Debug)]
pub(crate) struct LogEntry<B> {
    pub(crate) batch: B,
    /// The hash of this batch and all earlier batches of the log.
    pub(crate) prefix_hash: u64,
    /// Whether fault injection has damaged this batch on disk. The node detects the damage only when it reads
    /// the batch.
    pub(crate) is_damaged: bool,
}

/// An entry of a partition's simulated log.
pub(crate) type StoredBatch = LogEntry<StampedBatch>;

impl<B: StorableBatch> LogEntry<B> {
    /// Returns the batch's header, with the offset and leader epoch that the leader assigned.
    pub(crate) fn header(&self) -> &BatchHeader {
        self.batch.header()
    }

    fn next_offset(&self) -> Offset {
        self.header().next_offset()
    }
}

/// Returns the first batches of `entries` that fit within `limit`, and their total size in bytes. With
/// `limit.at_least_one_batch`, an oversized first batch is included.
pub(crate) fn take_within_limit<B: StorableBatch>(
    limit: ReadLimit,
    entries: Vec<LogEntry<B>>,
) -> (Vec<B>, usize) {
    let (count, bytes) = count_within_limit(limit, &entries);
    (entries.into_iter().take(count).map(|stored| stored.batch).collect(), bytes)
}

/// Returns how many batches at the front of `entries` fit within `limit`, and their total size in bytes. With
/// `limit.at_least_one_batch`, an oversized first batch is included.
pub(crate) fn count_within_limit<B: StorableBatch>(
    limit: ReadLimit,
    entries: &[LogEntry<B>],
) -> (usize, usize) {
    let mut sum = 0;
    for (count, LogEntry { batch, .. }) in entries.iter().enumerate() {
        let bytes = batch.size_bytes();
        if sum + bytes > limit.bytes_max && (sum > 0 || !limit.at_least_one_batch) {
            return (count, sum);
        }
        sum += bytes;
    }
    (entries.len(), sum)
}

impl SimLog<StampedBatch> {
    /// Rebuilds the producer state by scanning all batches in the log.
    pub(crate) fn scanned_producers(&self) -> Producers {
        let mut producers = Producers::new();
        for batch in &self.batches {
            producers.observe(batch.header(), batch.batch.content);
        }
        producers
    }

    /// Decodes all records in the log, which must be the log of a coordinator. Panics if a batch does not
    /// decode.
    pub(crate) fn records(&self) -> Vec<CoordinatorLogEntry> {
        let read = |stored: &StoredBatch| {
            decode_log_entries(&batch_bytes(&stored.batch), stored.header().base_offset)
        };
        let batches = self.batches().map(read);
        batches.flat_map(|read| read.expect("a coordinator's batch decodes").0).collect()
    }
}

/// Copies a complete batch, including its header, into one contiguous buffer, for example for a coordinator to
/// replay.
pub(crate) fn batch_bytes(batch: &StampedBatch) -> Bytes {
    let mut bytes = BytesMut::with_capacity(batch.size_bytes());
    bytes.extend_from_slice(batch.head());
    bytes.extend_from_slice(batch.rest());
    bytes.freeze()
}

/// Returns the number that a simulated producer wrote into a batch, or 0 if the batch is too short. The number
/// is the first 8 bytes of the first record's value, which are always at the same position (see `producer`).
pub(crate) fn value_of(batch: &StampedBatch) -> u64 {
    let from = HEADER_BYTES + 7 - batch.head().len();
    let bytes = batch.rest().get(from..from + 8).and_then(|value| value.try_into().ok());
    bytes.map_or(0, u64::from_be_bytes)
}

/// The initial value of a log's prefix hash, the running hash over its batches.
pub(crate) const EMPTY_LOG_HASH: u64 = 0xcbf2_9ce4_8422_2325;

/// Extends a log's running hash by the batch with `header`. `before` is the hash of all earlier batches. The
/// oracles use the result to compare two logs up to that batch in one step.
pub(crate) fn prefix_hash(before: u64, header: &BatchHeader) -> u64 {
    let mix = |hash: u64, value: u64| {
        let mixed = (hash ^ value).wrapping_mul(0xff51_afd7_ed55_8ccd);
        mixed ^ (mixed >> 32)
    };
    let position = (header.base_offset.0 as u64) ^ ((header.leader_epoch.0 as u64) << 40);
    let body = u64::from(header.crc) ^ ((header.last_offset_delta as u64) << 32);
    mix(mix(before, position), body)
}

/// The simulated log of one partition, or of the metadata, on one node's disk.
#[derive(Clone, Debug)]
pub(crate) struct SimLog<B> {
    start: Offset,
    batches: VecDeque<LogEntry<B>>,
    /// The running hash of all batches that were deleted from the start of the log, from which the hash of the
    /// first retained batch continues.
    hash_before_first: u64,
    /// The base offset of the first retained batch, or the end offset if the log is empty.
    base: Offset,
    flushed: Offset,
    epochs: LeaderEpochIndex,
    /// Whether a batch of this log was ever damaged. Most logs never are, and can skip the search for damage.
    was_damaged: bool,
    pub(crate) segments: SegmentSummaries,
    appended_bytes: u64,
}

impl<B> Default for SimLog<B> {
    fn default() -> Self {
        Self {
            start: Offset::ZERO,
            batches: VecDeque::new(),
            hash_before_first: EMPTY_LOG_HASH,
            base: Offset::ZERO,
            flushed: Offset::ZERO,
            epochs: LeaderEpochIndex::new(),
            was_damaged: false,
            segments: SegmentSummaries::new(Offset::ZERO, u64::MAX),
            appended_bytes: 0,
        }
    }
}

impl<B: StorableBatch> SimLog<B> {
    pub(crate) const fn start(&self) -> Offset {
        self.start
    }

    pub(crate) fn end(&self) -> Offset {
        self.batches.back().map_or(self.base, |last| last.next_offset())
    }

    /// Returns the offset before which all batches are flushed and would survive a power loss.
    pub(crate) const fn flushed(&self) -> Offset {
        self.flushed
    }

    /// Returns the total size of all batches ever appended to this log, including those that were removed
    /// since.
    pub(crate) const fn appended_bytes(&self) -> u64 {
        self.appended_bytes
    }

    pub(crate) fn batches(&self) -> impl DoubleEndedIterator<Item = &LogEntry<B>> {
        self.batches.iter()
    }

    /// Appends a batch at the end of the log, and returns the hash of the log up to and including it. Panics if
    /// the batch does not start at the log end, or if its leader epoch is older than the latest.
    pub(crate) fn append(&mut self, batch: B) -> u64 {
        let header = *batch.header();
        assert_eq!(header.base_offset, self.end(), "appended batches must be contiguous");
        let before = self.batches.back().map_or(self.hash_before_first, |last| last.prefix_hash);
        let prefix_hash = prefix_hash(before, &header);
        if header.leader_epoch != self.epochs.latest() {
            let is_newer = self.epochs.assign(header.leader_epoch, header.base_offset);
            assert!(is_newer, "a log's epochs must increase: {:?} after {:?}", header, self.epochs.latest());
        }
        self.segments.append(&header);
        self.appended_bytes += batch.size_bytes() as u64;
        self.batches.push_back(LogEntry { batch, prefix_hash, is_damaged: false });
        prefix_hash
    }

    /// Marks one flushed batch before `end` as damaged; `selector` chooses which. Returns `false` if there is
    /// no such batch.
    pub(crate) fn damage(&mut self, selector: usize, end: Offset) -> bool {
        let end = end.min(self.flushed);
        let count = self.batches.partition_point(|batch| batch.next_offset() <= end);
        let Some(batch) = selector.checked_rem(count).and_then(|index| self.batches.get_mut(index)) else {
            return false;
        };
        batch.is_damaged = true;
        self.was_damaged = true;
        true
    }

    /// Returns the offset range of the first damaged batch that contains or follows `offset`.
    pub(crate) fn first_damage_from(&self, offset: Offset) -> Option<LostRange> {
        if !self.was_damaged {
            return None;
        }
        let damaged = self.batches.iter().find(|batch| batch.is_damaged && batch.next_offset() > offset)?;
        Some(LostRange { first: damaged.header().base_offset, next: damaged.next_offset() })
    }

    /// Removes every batch that contains an offset at or after `to`.
    pub(crate) fn truncate(&mut self, to: Offset) {
        while self.batches.back().is_some_and(|last| last.next_offset() > to) {
            self.batches.pop_back();
        }
        if self.end() > to {
            self.base = to;
        }
        self.flushed = self.flushed.min(self.end());
        self.start = self.start.min(self.end());
        self.epochs.truncate_end(self.end());
        self.segments.truncate(self.end(), self.batches.iter().map(LogEntry::header));
    }

    /// Empties the log and restarts it at offset `at`. `hash_before_first` is the running hash of the committed
    /// batches before `at`, or `None` if that is unknown.
    pub(crate) fn reset(&mut self, at: Offset, hash_before_first: Option<u64>) {
        let hash_before_first = hash_before_first.unwrap_or_default();
        let segments = SegmentSummaries::new(at, self.segments.bytes_max);
        let appended_bytes = self.appended_bytes;
        *self = Self {
            start: at,
            base: at,
            flushed: at,
            hash_before_first,
            segments,
            appended_bytes,
            ..Self::default()
        };
    }

    /// Overwrites the running hash at the end of the log, from which the hashes of later appends continue.
    pub(crate) fn set_end_hash(&mut self, prefix_hash: u64) {
        *self.batches.back_mut().map_or(&mut self.hash_before_first, |last| &mut last.prefix_hash) =
            prefix_hash;
    }

    /// Advances the log start offset to `to`, if that is higher, and drops the batches that end at or before
    /// it.
    pub(crate) fn advance_start(&mut self, to: Offset) {
        self.start = self.start.max(to);
        while self.batches.front().is_some_and(|first| first.next_offset() <= self.start) {
            let first = self.batches.pop_front().expect("the loop condition saw a first batch");
            self.hash_before_first = first.prefix_hash;
            self.base = first.next_offset();
        }
        self.epochs.truncate_start(self.start);
        self.segments.advance_start(self.start);
        // The new start offset is durable at once, so the batch that contains it must survive a power loss.
        let straddling = self.batches.front().filter(|first| first.header().base_offset < self.start);
        self.flushed = self.flushed.max(straddling.map_or(self.base, LogEntry::next_offset));
    }

    /// Records the completion of a flush that covered all offsets before `through`.
    pub(crate) fn mark_flushed(&mut self, through: Offset) {
        self.flushed = self.flushed.max(through.min(self.end()));
    }

    /// Simulates a power loss: only a random prefix of the unflushed batches survives.
    pub(crate) fn lose_power(&mut self, rng: &mut Rng) {
        let first = self.batches.partition_point(|batch| batch.next_offset() <= self.flushed);
        let unflushed = self.batches.len() - first;
        let surviving = match rng.below(3) {
            0 => 0,
            1 => unflushed,
            _ => rng.below(unflushed as u64 + 1) as usize,
        };
        if first + surviving < self.batches.len() {
            let to = self.batches[first + surviving].header().base_offset;
            self.truncate(to);
        }
        self.flushed = self.end();
    }

    /// Returns the index of the first batch that contains or follows `offset`, or the number of batches if
    /// there is none. Checks the tail first, because most lookups are near the log end.
    pub(crate) fn position(&self, offset: Offset) -> usize {
        for back in 0..3 {
            let Some(before) = self.batches.len().checked_sub(back + 1) else { break };
            if self.batches[before].next_offset() <= offset {
                return before + 1;
            }
        }
        self.batches.partition_point(|batch| batch.next_offset() <= offset)
    }

    /// Returns up to `batches_max` batches, starting with the batch that contains `from` and excluding any
    /// batch that extends beyond `end`.
    pub(crate) fn read(&self, from: Offset, end: Offset, batches_max: usize) -> Vec<LogEntry<B>> {
        let index = self.position(from);
        let readable = self.batches.iter().skip(index).take(batches_max);
        readable.take_while(|batch| batch.next_offset() <= end).cloned().collect()
    }

    /// Returns the hash of all batches before `offset`, or `None` if `offset` is not a batch boundary in the
    /// retained log.
    pub(crate) fn prefix_hash_at(&self, offset: Offset) -> Option<u64> {
        if offset < self.base && self.batches.front().is_none_or(|first| offset < first.header().base_offset)
        {
            return None;
        }
        let index = self.position(offset);
        match index.checked_sub(1) {
            Some(before) => {
                let before = &self.batches[before];
                (before.next_offset() == offset).then_some(before.prefix_hash)
            }
            None => {
                let base_offset = self.batches.front().map_or(self.base, |first| first.header().base_offset);
                (base_offset == offset).then_some(self.hash_before_first)
            }
        }
    }

    /// Returns the leader epoch index that a scan of the log would give.
    pub(crate) const fn scanned_epochs(&self) -> &LeaderEpochIndex {
        &self.epochs
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use highwater_core::batch::{BatchBuilder, Codec, stamp};
    use highwater_core::ids::LeaderEpoch;
    use highwater_core::time::Timestamp;

    /// Builds a log with one batch for each pair of a leader epoch and a record value.
    pub(crate) fn log(values: &[(i32, u8)]) -> SimLog<StampedBatch> {
        let mut log = SimLog::default();
        for (epoch, value) in values {
            let mut builder = BatchBuilder::new(Codec::None);
            builder.push(Timestamp(1), None, Some(&[*value]), &[]);
            log.append(stamp(&builder.build(), log.end(), LeaderEpoch(*epoch), None));
        }
        log
    }

    #[test]
    fn equal_prefixes_have_equal_hashes() {
        let (a, b) = (log(&[(0, 1), (0, 2), (1, 3)]), log(&[(0, 1), (0, 2), (2, 3)]));
        assert_eq!(a.prefix_hash_at(Offset(2)), b.prefix_hash_at(Offset(2)));
        assert_ne!(
            a.prefix_hash_at(Offset(3)),
            b.prefix_hash_at(Offset(3)),
            "batches of different epochs have different hashes"
        );
        assert_eq!(a.prefix_hash_at(Offset(4)), None);
        let mut c = a.clone();
        c.advance_start(Offset(2));
        assert_eq!(c.prefix_hash_at(Offset(2)), a.prefix_hash_at(Offset(2)));
        assert_eq!(c.prefix_hash_at(Offset(1)), None, "deleted offsets have no hash");
        c.truncate(Offset(2));
        assert_eq!((c.end(), c.prefix_hash_at(Offset(2))), (Offset(2), a.prefix_hash_at(Offset(2))));
    }

    #[test]
    fn power_loss_drops_only_unflushed_batches() {
        for seed in 0..50 {
            let mut log = log(&[(0, 1), (0, 2), (0, 3), (1, 4)]);
            log.mark_flushed(Offset(2));
            log.lose_power(&mut Rng::new(seed));
            assert!(log.end() >= Offset(2) && log.end() <= Offset(4));
            assert_eq!(log.flushed(), log.end(), "the batches that survive a power loss count as flushed");
        }
    }
}
