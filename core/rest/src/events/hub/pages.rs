//! A cache of decoded record ranges (pages) that all streams of a node share. An evicted page is fetched again
//! when needed.

use crate::events::{PrecedingRecord, RecordFingerprint};
use crate::key;
use bytes::Bytes;
use highwater_core::batch::{BatchError, Record, complete_batches, crc32c};
use highwater_core::client::consumer::{Position, memory_size, read_committed_within, split_batches};
use highwater_core::ids::{LeaderEpoch, Offset, ProducerId, TopicId, TopicPartition};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Instant;
use std::ops::Range;
use std::time::Duration;

/// The maximum time that a page (a cached range of records) of newly produced records stays cached. This can be
/// short, because streams that are caught up read it immediately.
const LIVE_AGE_MAX: Duration = Duration::from_secs(2);

/// The maximum time that a page (a cached range of records) that was fetched for a lagging stream stays cached.
/// The streams of a failed node reconnect within seconds, and need the same pages.
const BACKLOG_AGE_MAX: Duration = Duration::from_secs(10);

/// Newly fetched records are appended to their partition's latest page (a cached range of records) until that
/// page reaches this age or `GROWTH_BYTES`. Otherwise each record could end up in its own page.
const GROWTH_TIME: Duration = Duration::from_millis(250);
const GROWTH_BYTES: usize = 64 << 10;

/// A decoded page ends with the record that reaches this much memory.
const PAGE_BYTES_MAX: usize = 8 << 20;

/// The memory limits of the record cache that event streams share. Newly produced (live) records and older
/// (backlog) records have separate limits, so lagging streams cannot evict the records of streams that are
/// caught up.
#[derive(Clone, Copy, Debug)]
pub struct PageCacheLimits {
    pub live_bytes: usize,
    pub backlog_bytes: usize,
}

/// All committed records of one partition in the offset range `start..end`. A page that marks its range as
/// damaged holds no records.
#[derive(Debug)]
pub struct RecordPage {
    pub(super) start: Offset,
    pub(super) end: Offset,
    pub(super) records: Vec<Record>,
    /// The [`hash`] of each record's key without its JSON quotes or schema framing, or 0 for a null key, in the
    /// same order as `records`.
    pub(super) hashes: Vec<u32>,
    /// The fingerprint of each record, in the same order as `records`.
    pub(super) fingerprints: Vec<RecordFingerprint>,
    /// The offsets and fingerprints of transaction markers and aborted batches, in offset order.
    hidden_batches: Vec<(Range<Offset>, RecordFingerprint)>,
    pub(super) is_damaged: bool,
    pub(super) buffer_bytes: usize,
    bytes: usize,
}

impl RecordPage {
    /// Creates a page for the offsets `start..end`. `buffer_bytes` is the size of the buffer that the records
    /// may be slices of, and counts towards the page's memory.
    pub fn new(
        topic: TopicId,
        start: Offset,
        end: Offset,
        mut records: Vec<Record>,
        buffer_bytes: usize,
    ) -> Self {
        records.shrink_to_fit();
        let hashes =
            records.iter().map(|record| key::record_key_name(record).map_or(0, |name| hash(&name))).collect();
        let bytes = size_of::<Self>() + buffer_bytes + records.iter().map(memory_size).sum::<usize>();
        let fingerprints = records.iter().map(|record| RecordFingerprint::of_record(topic, record)).collect();
        Self {
            start,
            end,
            records,
            hashes,
            fingerprints,
            hidden_batches: Vec::new(),
            is_damaged: false,
            buffer_bytes,
            bytes,
        }
    }

    /// Decodes the `batches` that a fetch from `start` has returned. `aborted` holds the first offset and the
    /// producer of each aborted transaction.
    pub fn decode(
        topic: TopicId,
        start: Offset,
        batches: Bytes,
        aborted: SortedSet<(Offset, ProducerId)>,
    ) -> Result<Self, BatchError> {
        let position = Position { offset: start, leader_epoch: LeaderEpoch::NONE };
        let fetched = read_committed_within(batches.clone(), position, aborted.clone(), PAGE_BYTES_MAX)?;
        let mut page = Self::new(topic, start, fetched.position.offset, fetched.records, batches.len());
        if !complete_batches(batches.clone()).any(|(header, _)| header.attributes.is_transactional()) {
            return Ok(page);
        }
        for batch in split_batches(batches, start, aborted).map_while(Result::ok) {
            let header = &batch.header;
            // Compaction can leave an empty batch, which no longer describes the records that it had.
            if !batch.has_visible_records() && header.record_count > 0 && header.base_offset < page.end {
                let fingerprint = RecordFingerprint::of_hidden_batch(topic, header);
                page.hidden_batches.push((header.base_offset..header.next_offset(), fingerprint));
            }
        }
        page.bytes += size_of_val(page.hidden_batches.as_slice());
        Ok(page)
    }

    /// Creates an empty page that marks the offsets `start..end` as unreadable on every replica.
    pub fn damaged(start: Offset, end: Offset) -> Self {
        Self { is_damaged: true, ..Self::new(TopicId::ZERO, start, end, Vec::new(), 0) }
    }

    /// Returns the index of the first record at or after `offset`.
    pub(super) fn index_of(&self, offset: Offset) -> usize {
        self.records.partition_point(|record| record.offset < offset)
    }

    /// Describes the record directly before `next`. The page must cover that record's offset.
    pub(super) fn record_before(&self, next: Offset) -> PrecedingRecord {
        let offset = next.plus(-1);
        if let Ok(index) = self.records.binary_search_by_key(&offset, |record| record.offset) {
            return PrecedingRecord::Verified(self.fingerprints[index]);
        }
        let index = self.hidden_batches.partition_point(|(offsets, _)| offsets.end <= offset);
        match self.hidden_batches.get(index) {
            Some((offsets, fingerprint)) if offsets.contains(&offset) => {
                PrecedingRecord::Verified(*fingerprint)
            }
            _ => PrecedingRecord::Unavailable,
        }
    }

    pub(super) fn truncate(&mut self, end: Offset) {
        let count = self.index_of(end);
        self.end = self.end.min(end);
        self.records.truncate(count);
        self.hashes.truncate(count);
        self.fingerprints.truncate(count);
    }
}

/// Hashes a key name, which is a record key without its JSON quotes or schema framing. The hash only narrows
/// the search: the names themselves are compared before a record is sent.
pub(super) fn hash(name: &[u8]) -> u32 {
    crc32c(name)
}

/// The reason why a cached range of records was fetched: `Live` at the end of the log for caught-up streams, or
/// `Backlog` at an older offset for a lagging stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PageOrigin {
    Live,
    Backlog,
}

type PageKey = (TopicPartition, Offset);

/// The cache of fetched record ranges (pages) that all event streams of a node share, ordered by partition and
/// start offset.
///
/// Invariant: no page's range contains another page's range. So if any page contains an offset, the last page
/// that starts at or before that offset does.
#[derive(Debug)]
pub(super) struct PageCache {
    pages: SortedMap<PageKey, CachedPage>,
    /// The memory accounting and eviction order, kept separately for newly produced (live) and older (backlog)
    /// records, and indexed by [`PageOrigin`].
    pools: [PagePool; 2],
    serial: u64,
}

#[derive(Debug)]
struct CachedPage {
    page: RecordPage,
    origin: PageOrigin,
    added: (Instant, u64),
}

#[derive(Debug)]
struct PagePool {
    by_age: SortedMap<(Instant, u64), PageKey>,
    bytes: usize,
    bytes_max: usize,
    age_max: Duration,
}

impl PageCache {
    pub(super) fn new(limits: PageCacheLimits) -> Self {
        let pool = |bytes_max, age_max| PagePool { by_age: SortedMap::new(), bytes: 0, bytes_max, age_max };
        let pools = [pool(limits.live_bytes, LIVE_AGE_MAX), pool(limits.backlog_bytes, BACKLOG_AGE_MAX)];
        Self { pages: SortedMap::new(), pools, serial: 0 }
    }

    pub(super) fn find(&self, partition: TopicPartition, offset: Offset) -> Option<&RecordPage> {
        let ((cached_partition, _), cached) = self.pages.range(..=(partition, offset)).next_back()?;
        (*cached_partition == partition && offset < cached.page.end).then_some(&cached.page)
    }

    pub(super) fn insert(
        &mut self,
        partition: TopicPartition,
        mut page: RecordPage,
        origin: PageOrigin,
        now: Instant,
    ) {
        let is_cached = self.find(partition, page.start).is_some_and(|existing| existing.end >= page.end);
        if is_cached || page.start >= page.end {
            return;
        }
        self.remove_within(partition, page.start, page.end);
        self.pools[origin as usize].bytes += page.bytes;
        if origin == PageOrigin::Live
            && let Some(last) = self.extendable_page(partition, page.start, now)
        {
            last.end = page.end;
            last.bytes += page.bytes;
            last.records.append(&mut page.records);
            last.hashes.append(&mut page.hashes);
            last.fingerprints.append(&mut page.fingerprints);
            last.hidden_batches.append(&mut page.hidden_batches);
        } else {
            self.serial += 1;
            let added = (now, self.serial);
            self.pools[origin as usize].by_age.insert(added, (partition, page.start));
            let replaced = self.pages.insert((partition, page.start), CachedPage { page, origin, added });
            assert!(replaced.is_none(), "a shorter page with the same start is removed first");
        }
        self.evict(now);
    }

    /// Returns the cached range of newly produced records that ends at `end`, if it is still new and small
    /// enough for further records to be appended.
    fn extendable_page(
        &mut self,
        partition: TopicPartition,
        end: Offset,
        now: Instant,
    ) -> Option<&mut RecordPage> {
        let start = self.find(partition, end.plus(-1))?.start;
        let CachedPage { page, origin, added } = self.pages.get_mut(&(partition, start))?;
        let has_capacity = now.since(added.0) < GROWTH_TIME && page.bytes < GROWTH_BYTES;
        (*origin == PageOrigin::Live && page.end == end && has_capacity).then_some(page)
    }

    pub(super) fn evict(&mut self, now: Instant) {
        while let Some(key) = self.pools.iter().find_map(|pool| pool.next_to_evict(now)) {
            self.remove(key);
        }
    }

    pub(super) fn remove_partition(&mut self, partition: TopicPartition) {
        self.remove_within(partition, Offset::ZERO, Offset(i64::MAX));
    }

    fn remove_within(&mut self, partition: TopicPartition, start: Offset, end: Offset) {
        let starting = self.pages.range((partition, start)..(partition, end));
        let within = starting.filter(|(_, cached)| cached.page.end <= end);
        for key in Vec::from_iter(within.map(|(key, _)| *key)) {
            self.remove(key);
        }
    }

    fn remove(&mut self, key: PageKey) {
        let cached = self.pages.remove(&key).expect("the pools refer only to cached pages");
        let pool = &mut self.pools[cached.origin as usize];
        pool.by_age.remove(&cached.added);
        pool.bytes -= cached.page.bytes;
        assert_eq!(pool.bytes == 0, pool.by_age.is_empty(), "a pool is charged only for its pages");
    }

    /// Panics if the pages and the pools are inconsistent. The cost is linear in the number of pages.
    pub(super) fn assert_invariants(&self) {
        let mut bytes = [0_usize; 2];
        let mut previous_end = None;
        for (key, CachedPage { page, origin, added }) in &self.pages {
            let end = Some((key.0, page.end));
            assert!(previous_end < end, "no page contains another page");
            assert_eq!(page.hashes.len(), page.records.len(), "each record has a key hash");
            assert_eq!(page.fingerprints.len(), page.records.len(), "each record has a fingerprint");
            assert_eq!(self.pools[*origin as usize].by_age.get(added), Some(key), "each page can be evicted");
            bytes[*origin as usize] += page.bytes;
            previous_end = end;
        }
        assert_eq!(self.pools.each_ref().map(|pool| pool.bytes), bytes, "each page is charged to its pool");
    }
}

impl PagePool {
    fn next_to_evict(&self, now: Instant) -> Option<PageKey> {
        let ((added_at, _), oldest) = self.by_age.first_key_value()?;
        // Never evict the only page for its size, so that a record larger than the limit can still be
        // delivered.
        let is_full = self.bytes > self.bytes_max && self.by_age.len() > 1;
        (is_full || now.since(*added_at) > self.age_max).then_some(*oldest)
    }
}
