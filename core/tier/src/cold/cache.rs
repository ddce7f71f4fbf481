//! The cache of manifests, manifest pages, chunk footers and blocks for cold reads, with its memory accounting
//! and eviction policy.
//!
//! An entry is reserved when its request is sent, and filled when the response arrives. Manifests, pages and
//! footers are called index entries, because they locate blocks.

use super::ReaderId;
use super::block::Lease;
use super::get::Content;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Instant;
use std::sync::Arc;
use std::time::Duration;

/// How long a partially read block is protected from eviction, because its reader is expected to fetch the rest
/// soon.
const NEXT_READ_WITHIN: Duration = Duration::from_millis(500);
/// The time after loading at which a partially read block loses its protection from eviction, so that a slow
/// reader cannot block others.
const BLOCK_KEPT_MAX: Duration = Duration::from_secs(5);
/// A block that has not been used for this long is evicted.
const BLOCK_IDLE_MAX: Duration = Duration::from_secs(30);
/// A manifest, manifest page or footer that has not been used for this long is evicted. These entries are
/// small, and should survive from one metrics scrape to the next.
const INDEX_IDLE_MAX: Duration = Duration::from_secs(150);
/// Manifests, manifest pages and footers are not evicted in favour of blocks while they use at most the memory
/// limit divided by this number.
const INDEX_SHARE: usize = 8;

/// Identifies a node of a partition's tree (manifest, manifest page, chunk footer or block) by its level and
/// the offset range that it covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) partition: TopicPartition,
    /// The level in the tree, in ascending order: [`CacheKey::BLOCK`], [`CacheKey::FOOTER`], one level for each
    /// height of manifest page, and [`CacheKey::MANIFEST`].
    pub(super) level: u16,
    pub(super) end: Offset,
    pub(super) start: Offset,
}

impl Key {
    pub(super) const BLOCK: u16 = 0;
    pub(super) const FOOTER: u16 = 1;
    pub(super) const LIST: u16 = u16::MAX;

    /// Returns a key that sorts before all keys of this partition and level that end at or after `end`.
    pub(super) const fn first(partition: TopicPartition, level: u16, end: Offset) -> Self {
        Self { partition, level, end, start: Offset(i64::MIN) }
    }
}

/// The eviction priority of a cache entry. Entries with an earlier variant are evicted first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    /// A block that has been read to its end.
    Consumed,
    /// A block that has not been read to its end.
    Unconsumed,
    /// A manifest, a manifest page or a chunk footer.
    Index,
}

/// A manifest, manifest page, chunk footer or block that is cached, or whose request is in flight.
#[derive(Debug)]
pub(super) struct Part {
    /// The decoded data, or `None` while the request is in flight.
    pub(super) content: Option<Content>,
    pub(super) lease: Lease,
    /// Whether the entry was requested by read-ahead, before any reader needed it.
    pub(super) is_read_ahead: bool,
    /// The number of completed reads that refer to this block and whose readers have not collected the result
    /// yet. A pinned block is not evicted.
    pub(super) pins: usize,
    /// The client that this block is charged to: the one for which it was loaded, until the block is consumed
    /// or released.
    pub(super) holder: Option<ReaderId>,
    pub(super) bytes: usize,
    rank: Rank,
    used_at: Instant,
    loaded_at: Instant,
    kept_until: Instant,
}

impl Part {
    fn can_go(&self, now: Instant) -> bool {
        self.pins == 0 && self.kept_until <= now && Arc::strong_count(&self.lease) == 1
    }
}

/// The cache of manifests, manifest pages, footers and blocks, with the memory that each reader holds. See the
/// [module](self).
#[derive(Debug, Default)]
pub(super) struct Cache {
    parts: SortedMap<Key, Part>,
    /// The loaded entries, in the order in which they are evicted.
    order: SortedSet<(Rank, Instant, Key)>,
    /// The leases and sizes of removed entries that a request or a response still references.
    lent: Vec<(Lease, usize)>,
    /// The total size of `entries` and `removed_in_use`, which counts against the memory limit.
    bytes: usize,
    /// The total size of the index entries: manifests, manifest pages and footers.
    index_bytes: usize,
    /// For each reader, the keys and the total size of the blocks that are charged to it.
    held: SortedMap<ReaderId, (SortedSet<Key>, usize)>,
}

impl Cache {
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.parts.is_empty() && self.lent.is_empty()
    }

    pub(super) fn get(&self, key: &Key) -> Option<&Part> {
        self.parts.get(key)
    }

    pub(super) fn get_mut(&mut self, key: &Key) -> Option<&mut Part> {
        self.parts.get_mut(key)
    }

    /// Returns the key of the loaded entry at the lowest level that covers `offset`. A walk starts there, so it
    /// needs no entry of a higher level.
    pub(super) fn lowest(&self, partition: TopicPartition, offset: Offset) -> Option<Key> {
        let mut level = Key::BLOCK;
        loop {
            let (key, part) = self.parts.range(Key::first(partition, level, offset.plus(1))..).next()?;
            if key.partition != partition {
                return None;
            }
            if key.level > level {
                level = key.level;
            } else if key.start <= offset && part.content.is_some() {
                return Some(*key);
            } else {
                level = level.checked_add(1)?;
            }
        }
    }

    /// Returns the keys of the partition's entries at `level` and above.
    pub(super) fn keys_from(&self, partition: TopicPartition, level: u16) -> Vec<Key> {
        let keys = self.parts.range(Key::first(partition, level, Offset(i64::MIN))..).map(|(key, _)| *key);
        keys.take_while(|key| key.partition == partition).collect()
    }

    /// Reserves memory for an entry that is about to be requested, and returns its lease. Call
    /// [`ColdReadCache::evict_to_fit`] first.
    pub(super) fn reserve(
        &mut self,
        now: Instant,
        key: Key,
        bytes: usize,
        reader: ReaderId,
        is_read_ahead: bool,
    ) -> Lease {
        let lease = Lease::default();
        let holder = Some(reader).filter(|reader| key.level == Key::BLOCK && *reader != ReaderId::Broker);
        if let Some(holder) = holder {
            let (keys, held) = self.held.entry(holder).or_default();
            keys.insert(key);
            *held += bytes;
        }
        let part = Part {
            content: None,
            lease: lease.clone(),
            is_read_ahead,
            pins: 0,
            holder,
            bytes,
            rank: if key.level == Key::BLOCK { Rank::Unconsumed } else { Rank::Index },
            used_at: now,
            loaded_at: now,
            kept_until: now,
        };
        self.bytes += bytes;
        if part.rank == Rank::Index {
            self.index_bytes += bytes;
        }
        let before = self.parts.insert(key, part);
        assert!(before.is_none(), "a cache entry is reserved only once");
        lease
    }

    /// Returns the total size of the blocks that are charged to `reader`.
    pub(super) fn held_by(&self, reader: ReaderId) -> usize {
        self.held.get(&reader).map_or(0, |(_, bytes)| *bytes)
    }

    /// Stops charging `reader` for each loaded block that `should_release` selects by its key and time of last
    /// use. The blocks stay cached.
    pub(super) fn release(&mut self, reader: ReaderId, is_unwanted: impl Fn(&Key, Instant) -> bool) {
        let Some((keys, _)) = self.held.get(&reader) else { return };
        let is_released =
            |key: &&Key| self.parts[*key].content.is_some() && is_unwanted(key, self.parts[*key].used_at);
        for key in Vec::from_iter(keys.iter().filter(is_released).copied()) {
            self.take_from_holder(key);
        }
    }

    fn take_from_holder(&mut self, key: Key) {
        let Some(part) = self.parts.get_mut(&key) else { return };
        let Some(holder) = part.holder.take() else { return };
        let (keys, held) = self.held.get_mut(&holder).expect("the holder of a block is tracked");
        keys.remove(&key);
        *held -= part.bytes;
        if keys.is_empty() {
            self.held.remove(&holder);
        }
    }

    /// Stores the content of a reserved entry. If the content is larger than the reservation, the caller must
    /// evict other entries.
    pub(super) fn fill(&mut self, now: Instant, key: Key, content: Content) {
        let part = self.parts.get_mut(&key).expect("the entry was reserved");
        if let Some(bytes) = content.bytes() {
            self.bytes = self.bytes - part.bytes + bytes;
            self.index_bytes = self.index_bytes - part.bytes + bytes;
            part.bytes = bytes;
        }
        part.content = Some(content);
        part.loaded_at = now;
        part.used_at = now;
        self.order.insert((part.rank, now, key));
    }

    /// Records a use of a loaded entry, which postpones its eviction.
    pub(super) fn touch(&mut self, now: Instant, key: Key) {
        if let Some(rank) = self.parts.get(&key).map(|part| part.rank) {
            self.place(now, key, rank);
        }
    }

    /// Records that a reader received batches from a block. A consumed block becomes evictable; a partially
    /// read block is briefly protected.
    pub(super) fn note_read(&mut self, now: Instant, key: Key, is_consumed: bool) {
        if is_consumed {
            self.take_from_holder(key);
        }
        let part = self.place(now, key, if is_consumed { Rank::Consumed } else { Rank::Unconsumed });
        part.kept_until =
            if is_consumed { now } else { (now + NEXT_READ_WITHIN).min(part.loaded_at + BLOCK_KEPT_MAX) };
    }

    /// Moves a loaded entry to the end of the eviction order within `rank`.
    fn place(&mut self, now: Instant, key: Key, rank: Rank) -> &mut Part {
        let part = self.parts.get_mut(&key).expect("a used entry is in the cache");
        let was_listed = self.order.remove(&(part.rank, part.used_at, key));
        assert!(was_listed, "a used entry is loaded");
        part.rank = rank;
        part.used_at = now;
        self.order.insert((rank, now, key));
        part
    }

    /// Removes an entry. Its memory counts against the limit until all clones of its lease are dropped.
    pub(super) fn remove(&mut self, key: Key) {
        self.take_from_holder(key);
        let Some(part) = self.parts.remove(&key) else { return };
        self.order.remove(&(part.rank, part.used_at, key));
        if part.rank == Rank::Index {
            self.index_bytes -= part.bytes;
        }
        if Arc::strong_count(&part.lease) > 1 {
            self.lent.push((part.lease, part.bytes));
        } else {
            self.bytes -= part.bytes;
        }
    }

    fn take_back_lent(&mut self) {
        self.lent.retain(|(lease, bytes)| {
            let is_lent = Arc::strong_count(lease) > 1;
            if !is_lent {
                self.bytes -= bytes;
            }
            is_lent
        });
    }

    /// Evicts entries up to `rank_max` until `bytes` more bytes fit within `limit`, and returns whether they
    /// fit.
    ///
    /// If `reader` holds blocks, it does not evict a block of a reader that holds no more than `reader` would
    /// hold afterwards.
    pub(super) fn make_room(
        &mut self,
        now: Instant,
        reader: ReaderId,
        bytes: usize,
        limit: usize,
        rank_max: Rank,
    ) -> bool {
        self.take_back_lent();
        let own = self.held_by(reader);
        let is_fair =
            |part: &Part| own == 0 || part.holder.is_none_or(|holder| self.held_by(holder) > own + bytes);
        let bytes_max = limit.saturating_sub(bytes);
        let mut left = self.bytes;
        let mut index_left = self.index_bytes;
        let mut leaving = Vec::new();
        for &(rank, _, key) in self.order.iter() {
            if left <= bytes_max || rank > rank_max {
                break;
            }
            let part = &self.parts[&key];
            if rank == Rank::Index {
                // A block that is in use will free its memory soon. Without the index entries, each block would
                // cost three requests.
                let is_worth_waiting =
                    left > index_left && index_left <= limit / INDEX_SHARE && left <= limit;
                if is_worth_waiting {
                    break;
                }
                index_left -= part.bytes;
            } else if !part.can_go(now) || !is_fair(part) {
                continue;
            }
            left -= part.bytes;
            leaving.push(key);
        }
        for key in leaving {
            self.remove(key);
        }
        self.bytes <= bytes_max
    }

    /// Evicts the entries that have been idle for too long.
    pub(super) fn remove_idle(&mut self, now: Instant) {
        self.take_back_lent();
        let is_idle = |&&(rank, used_at, key): &&(Rank, Instant, Key)| {
            let idle_max = if rank == Rank::Index { INDEX_IDLE_MAX } else { BLOCK_IDLE_MAX };
            now.since(used_at) >= idle_max && self.parts[&key].can_go(now)
        };
        let idle: Vec<Key> = self.order.iter().filter(is_idle).map(|(_, _, key)| *key).collect();
        for key in idle {
            self.remove(key);
        }
    }

    /// Returns the number of entries that occupy memory, including removed entries that are still referenced.
    pub(super) fn count(&self) -> usize {
        self.parts.values().filter(|part| part.bytes > 0).count() + self.lent.len()
    }

    /// Panics if the byte totals or the eviction order are inconsistent with the entries. `pins` holds the
    /// expected pin count of each entry.
    pub(super) fn assert_invariants(&self, pins: &SortedMap<Key, usize>) {
        let lent: usize = self.lent.iter().map(|(_, bytes)| bytes).sum();
        assert_eq!(
            self.bytes,
            lent + self.parts.values().map(|part| part.bytes).sum::<usize>(),
            "all memory is counted"
        );
        let index = self.parts.values().filter(|part| part.rank == Rank::Index);
        assert_eq!(self.index_bytes, index.map(|part| part.bytes).sum::<usize>(), "the index is counted");
        for (key, part) in self.parts.iter() {
            let is_listed = self.order.contains(&(part.rank, part.used_at, *key));
            assert_eq!(is_listed, part.content.is_some(), "{key:?} is in the eviction order exactly if it is loaded");
            assert_eq!(part.pins, pins.get(key).copied().unwrap_or(0), "{key:?} is pinned by its reads");
        }
        for (reader, (keys, bytes)) in self.held.iter() {
            assert!(
                keys.iter().all(|key| self.parts[key].holder == Some(*reader)),
                "{reader:?} holds its blocks"
            );
            assert_eq!(
                *bytes,
                keys.iter().map(|key| self.parts[key].bytes).sum::<usize>(),
                "a reader's total matches its blocks"
            );
        }
        assert!(pins.keys().all(|key| self.parts.contains_key(key)), "a pinned block stays cached");
    }
}
