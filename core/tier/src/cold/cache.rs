//! The cache of manifests, manifest pages, chunk footers and blocks for cold reads, with its memory accounting
//! and eviction policy.
//!
//! An entry is reserved when its request is sent, and filled when the response arrives. Manifests, pages and
//! footers are called index entries, because they locate blocks.

use super::ReaderId;
use super::block::MemoryLease;
use super::get::CachedContent;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Instant;
use std::sync::Arc;
use std::time::Duration;

/// How long a partially read block is protected from eviction, because its reader is expected to fetch the rest
/// soon.
const PARTIAL_READ_PROTECTION: Duration = Duration::from_millis(500);
/// The time after loading at which a partially read block loses its protection from eviction at the latest, so
/// that a slow reader cannot block others.
const BLOCK_PROTECTION_MAX: Duration = Duration::from_secs(5);
/// A block that has not been used for this long is evicted.
const BLOCK_IDLE_MAX: Duration = Duration::from_secs(30);
/// A manifest, manifest page or footer that has not been used for this long is evicted. These entries are
/// small, and should survive from one metrics scrape to the next.
const INDEX_IDLE_MAX: Duration = Duration::from_secs(150);
/// Reserves the memory limit divided by this number for manifests, manifest pages and footers. While they use
/// no more than that, they are evicted to make room only if the cache holds no blocks or already exceeds its
/// limit.
const INDEX_SHARE_DIVISOR: usize = 8;

/// The key of a read cache entry. A partition's stored data form a tree (manifest, manifest pages, chunk
/// footers, blocks), and the key identifies a tree node by its level and the offset range that it covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CacheKey {
    pub(super) partition: TopicPartition,
    /// The entry's level in the tree that leads from a partition's manifest down to its blocks of records. In
    /// ascending order: [`CacheKey::BLOCK`], [`CacheKey::FOOTER`], one level for each height of manifest page,
    /// and [`CacheKey::MANIFEST`].
    pub(super) level: u16,
    pub(super) end: Offset,
    pub(super) start: Offset,
}

impl CacheKey {
    pub(super) const BLOCK: u16 = 0;
    pub(super) const FOOTER: u16 = 1;
    pub(super) const MANIFEST: u16 = u16::MAX;

    /// Returns a key that sorts before all keys of this partition and level that end at or after `end`.
    pub(super) const fn lower_bound(partition: TopicPartition, level: u16, end: Offset) -> Self {
        Self { partition, level, end, start: Offset(i64::MIN) }
    }
}

/// The eviction priority of a cache entry. Entries with an earlier variant are evicted first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum EvictionRank {
    /// A block that has been read to its end.
    Consumed,
    /// A block that has not been read to its end.
    Unconsumed,
    /// A manifest, a manifest page or a chunk footer.
    Index,
}

/// A manifest, manifest page, chunk footer or block that is cached, or whose request is in flight.
#[derive(Debug)]
pub(super) struct CacheEntry {
    /// The decoded data, or `None` while the request is in flight.
    pub(super) content: Option<CachedContent>,
    pub(super) lease: MemoryLease,
    /// Whether the entry was requested by read-ahead, before any reader needed it.
    pub(super) is_read_ahead: bool,
    /// The number of completed reads that refer to this block and whose readers have not collected the result
    /// yet. A pinned block is not evicted.
    pub(super) pins: usize,
    /// The client against whose memory share this block counts: the one for which it was loaded. `None` once
    /// the block is consumed or released, for a block that the broker itself loaded, and for entries other than
    /// blocks.
    pub(super) holder: Option<ReaderId>,
    pub(super) bytes: usize,
    rank: EvictionRank,
    used_at: Instant,
    loaded_at: Instant,
    protected_until: Instant,
}

impl CacheEntry {
    fn is_evictable(&self, now: Instant) -> bool {
        self.pins == 0 && self.protected_until <= now && Arc::strong_count(&self.lease) == 1
    }
}

/// The cache of the data that were read from the object store (manifests, manifest pages, chunk footers and
/// blocks of records), with the memory that each reader holds. See the [module](self).
#[derive(Debug, Default)]
pub(super) struct ColdReadCache {
    entries: SortedMap<CacheKey, CacheEntry>,
    /// The loaded entries, in the order in which they are evicted.
    eviction_order: SortedSet<(EvictionRank, Instant, CacheKey)>,
    /// The entries that were removed from the cache while a request or a response still references their
    /// memory. Each has the token whose reference count shows whether the memory is still in use, and its size
    /// in bytes.
    removed_in_use: Vec<(MemoryLease, usize)>,
    /// The total size of `entries` and `removed_in_use`, which counts against the memory limit.
    bytes: usize,
    /// The total size of the index entries: manifests, manifest pages and footers.
    index_bytes: usize,
    /// For each reader, the keys and the total size of the blocks that count against its share of the memory.
    blocks_by_reader: SortedMap<ReaderId, (SortedSet<CacheKey>, usize)>,
}

impl ColdReadCache {
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.removed_in_use.is_empty()
    }

    pub(super) fn get(&self, key: &CacheKey) -> Option<&CacheEntry> {
        self.entries.get(key)
    }

    pub(super) fn get_mut(&mut self, key: &CacheKey) -> Option<&mut CacheEntry> {
        self.entries.get_mut(key)
    }

    /// Returns the key of the loaded entry that covers `offset` and is closest to the records: a block if
    /// possible, otherwise a chunk footer, manifest page or manifest. A lookup can start there, and needs no
    /// entry of a higher level.
    pub(super) fn lowest_covering(&self, partition: TopicPartition, offset: Offset) -> Option<CacheKey> {
        let mut level = CacheKey::BLOCK;
        loop {
            let (key, entry) =
                self.entries.range(CacheKey::lower_bound(partition, level, offset.plus(1))..).next()?;
            if key.partition != partition {
                return None;
            }
            if key.level > level {
                level = key.level;
            } else if key.start <= offset && entry.content.is_some() {
                return Some(*key);
            } else {
                level = level.checked_add(1)?;
            }
        }
    }

    /// Returns the keys of the partition's cache entries whose tree level (blocks are lowest, manifests
    /// highest) is at least `level`.
    pub(super) fn keys_from(&self, partition: TopicPartition, level: u16) -> Vec<CacheKey> {
        let keys = self
            .entries
            .range(CacheKey::lower_bound(partition, level, Offset(i64::MIN))..)
            .map(|(key, _)| *key);
        keys.take_while(|key| key.partition == partition).collect()
    }

    /// Reserves memory for an entry that is about to be requested from the store, and returns the token that
    /// keeps this memory accounted for. Call [`ColdReadCache::evict_to_fit`] first. Panics if the entry already
    /// exists.
    pub(super) fn reserve(
        &mut self,
        now: Instant,
        key: CacheKey,
        bytes: usize,
        reader: ReaderId,
        is_read_ahead: bool,
    ) -> MemoryLease {
        let lease = MemoryLease::default();
        let holder =
            Some(reader).filter(|reader| key.level == CacheKey::BLOCK && *reader != ReaderId::Broker);
        if let Some(holder) = holder {
            let (keys, reader_bytes) = self.blocks_by_reader.entry(holder).or_default();
            keys.insert(key);
            *reader_bytes += bytes;
        }
        let entry = CacheEntry {
            content: None,
            lease: lease.clone(),
            is_read_ahead,
            pins: 0,
            holder,
            bytes,
            rank: if key.level == CacheKey::BLOCK { EvictionRank::Unconsumed } else { EvictionRank::Index },
            used_at: now,
            loaded_at: now,
            protected_until: now,
        };
        self.bytes += bytes;
        if entry.rank == EvictionRank::Index {
            self.index_bytes += bytes;
        }
        let previous = self.entries.insert(key, entry);
        assert!(previous.is_none(), "a cache entry is reserved only once");
        lease
    }

    /// Returns the total size of the cached or requested blocks that count against the memory share of
    /// `reader`.
    pub(super) fn bytes_charged_to(&self, reader: ReaderId) -> usize {
        self.blocks_by_reader.get(&reader).map_or(0, |(_, bytes)| *bytes)
    }

    /// Stops counting loaded blocks against the memory share of `reader`. `should_release` selects the blocks
    /// by their key and time of last use. The blocks stay cached.
    pub(super) fn release(&mut self, reader: ReaderId, should_release: impl Fn(&CacheKey, Instant) -> bool) {
        let Some((keys, _)) = self.blocks_by_reader.get(&reader) else { return };
        let is_released = |key: &&CacheKey| {
            self.entries[*key].content.is_some() && should_release(key, self.entries[*key].used_at)
        };
        for key in Vec::from_iter(keys.iter().filter(is_released).copied()) {
            self.clear_holder(key);
        }
    }

    fn clear_holder(&mut self, key: CacheKey) {
        let Some(entry) = self.entries.get_mut(&key) else { return };
        let Some(holder) = entry.holder.take() else { return };
        let (keys, reader_bytes) =
            self.blocks_by_reader.get_mut(&holder).expect("the holder of a block is tracked");
        keys.remove(&key);
        *reader_bytes -= entry.bytes;
        if keys.is_empty() {
            self.blocks_by_reader.remove(&holder);
        }
    }

    /// Stores the content of a reserved entry. If the content is larger than the reservation, the caller must
    /// evict other entries.
    pub(super) fn fill(&mut self, now: Instant, key: CacheKey, content: CachedContent) {
        let entry = self.entries.get_mut(&key).expect("the entry was reserved");
        if let Some(bytes) = content.bytes() {
            self.bytes = self.bytes - entry.bytes + bytes;
            self.index_bytes = self.index_bytes - entry.bytes + bytes;
            entry.bytes = bytes;
        }
        entry.content = Some(content);
        entry.loaded_at = now;
        entry.used_at = now;
        self.eviction_order.insert((entry.rank, now, key));
    }

    /// Records a use of a loaded entry, which postpones its eviction.
    pub(super) fn touch(&mut self, now: Instant, key: CacheKey) {
        if let Some(rank) = self.entries.get(&key).map(|entry| entry.rank) {
            self.requeue(now, key, rank);
        }
    }

    /// Records that a reader received batches from a block. A consumed block becomes evictable; a partially
    /// read block is briefly protected.
    pub(super) fn record_read(&mut self, now: Instant, key: CacheKey, is_consumed: bool) {
        if is_consumed {
            self.clear_holder(key);
        }
        let entry = self.requeue(
            now,
            key,
            if is_consumed { EvictionRank::Consumed } else { EvictionRank::Unconsumed },
        );
        entry.protected_until = if is_consumed {
            now
        } else {
            (now + PARTIAL_READ_PROTECTION).min(entry.loaded_at + BLOCK_PROTECTION_MAX)
        };
    }

    /// Moves a loaded entry to the end of the eviction order within `rank`.
    fn requeue(&mut self, now: Instant, key: CacheKey, rank: EvictionRank) -> &mut CacheEntry {
        let entry = self.entries.get_mut(&key).expect("a used entry is in the cache");
        let was_listed = self.eviction_order.remove(&(entry.rank, entry.used_at, key));
        assert!(was_listed, "a used entry is loaded");
        entry.rank = rank;
        entry.used_at = now;
        self.eviction_order.insert((rank, now, key));
        entry
    }

    /// Removes an entry from the cache. Its memory counts against the limit until no request or response
    /// references it any longer.
    pub(super) fn remove(&mut self, key: CacheKey) {
        self.clear_holder(key);
        let Some(entry) = self.entries.remove(&key) else { return };
        self.eviction_order.remove(&(entry.rank, entry.used_at, key));
        if entry.rank == EvictionRank::Index {
            self.index_bytes -= entry.bytes;
        }
        if Arc::strong_count(&entry.lease) > 1 {
            self.removed_in_use.push((entry.lease, entry.bytes));
        } else {
            self.bytes -= entry.bytes;
        }
    }

    fn reclaim_unreferenced(&mut self) {
        self.removed_in_use.retain(|(lease, bytes)| {
            let is_referenced = Arc::strong_count(lease) > 1;
            if !is_referenced {
                self.bytes -= bytes;
            }
            is_referenced
        });
    }

    /// Evicts entries whose eviction rank is at most `rank_max` until `bytes` more bytes for `reader` fit
    /// within the memory `limit`, and returns whether they fit.
    ///
    /// A block is not evicted while a completed read waits to be collected from it, while a response references
    /// it, or briefly after a partial read. For fairness, a reader that already has blocks in its memory share
    /// evicts another reader's block only if the other share is larger than its own would become.
    pub(super) fn evict_to_fit(
        &mut self,
        now: Instant,
        reader: ReaderId,
        bytes: usize,
        limit: usize,
        rank_max: EvictionRank,
    ) -> bool {
        self.reclaim_unreferenced();
        let own_bytes = self.bytes_charged_to(reader);
        let is_fair = |entry: &CacheEntry| {
            own_bytes == 0
                || entry.holder.is_none_or(|holder| self.bytes_charged_to(holder) > own_bytes + bytes)
        };
        let bytes_max = limit.saturating_sub(bytes);
        let mut remaining_bytes = self.bytes;
        let mut remaining_index_bytes = self.index_bytes;
        let mut evicted = Vec::new();
        for &(rank, _, key) in self.eviction_order.iter() {
            if remaining_bytes <= bytes_max || rank > rank_max {
                break;
            }
            let entry = &self.entries[&key];
            if rank == EvictionRank::Index {
                // A block that is in use will free its memory soon. Without the index entries, each block would
                // cost three requests.
                let is_worth_waiting = remaining_bytes > remaining_index_bytes
                    && remaining_index_bytes <= limit / INDEX_SHARE_DIVISOR
                    && remaining_bytes <= limit;
                if is_worth_waiting {
                    break;
                }
                remaining_index_bytes -= entry.bytes;
            } else if !entry.is_evictable(now) || !is_fair(entry) {
                continue;
            }
            remaining_bytes -= entry.bytes;
            evicted.push(key);
        }
        for key in evicted {
            self.remove(key);
        }
        self.bytes <= bytes_max
    }

    /// Evicts the entries that have been unused for `BLOCK_IDLE_MAX` (blocks) or `INDEX_IDLE_MAX` (other
    /// entries). Keeps those that a request, a response or an uncollected read result still references.
    pub(super) fn remove_idle(&mut self, now: Instant) {
        self.reclaim_unreferenced();
        let is_idle = |&&(rank, used_at, key): &&(EvictionRank, Instant, CacheKey)| {
            let idle_max = if rank == EvictionRank::Index { INDEX_IDLE_MAX } else { BLOCK_IDLE_MAX };
            now.since(used_at) >= idle_max && self.entries[&key].is_evictable(now)
        };
        let idle: Vec<CacheKey> =
            self.eviction_order.iter().filter(is_idle).map(|(_, _, key)| *key).collect();
        for key in idle {
            self.remove(key);
        }
    }

    /// Returns the number of entries that occupy memory, including removed entries that are still referenced.
    pub(super) fn count(&self) -> usize {
        self.entries.values().filter(|entry| entry.bytes > 0).count() + self.removed_in_use.len()
    }

    /// Panics if the byte totals or the eviction order are inconsistent with the entries. `pins` holds, for
    /// each block, the number of uncollected read results that refer to it, which must equal the count in the
    /// block's entry.
    pub(super) fn assert_invariants(&self, pins: &SortedMap<CacheKey, usize>) {
        let removed_in_use: usize = self.removed_in_use.iter().map(|(_, bytes)| bytes).sum();
        assert_eq!(
            self.bytes,
            removed_in_use + self.entries.values().map(|entry| entry.bytes).sum::<usize>(),
            "all memory is counted"
        );
        let index = self.entries.values().filter(|entry| entry.rank == EvictionRank::Index);
        assert_eq!(self.index_bytes, index.map(|entry| entry.bytes).sum::<usize>(), "the index is counted");
        for (key, entry) in self.entries.iter() {
            let is_listed = self.eviction_order.contains(&(entry.rank, entry.used_at, *key));
            assert_eq!(
                is_listed,
                entry.content.is_some(),
                "{key:?} is in the eviction order exactly if it is loaded"
            );
            assert_eq!(entry.pins, pins.get(key).copied().unwrap_or(0), "{key:?} is pinned by its reads");
        }
        for (reader, (keys, bytes)) in self.blocks_by_reader.iter() {
            assert!(
                keys.iter().all(|key| self.entries[key].holder == Some(*reader)),
                "{reader:?} holds its blocks"
            );
            assert_eq!(
                *bytes,
                keys.iter().map(|key| self.entries[key].bytes).sum::<usize>(),
                "a reader's total matches its blocks"
            );
        }
        assert!(pins.keys().all(|key| self.entries.contains_key(key)), "a pinned block stays cached");
    }
}
