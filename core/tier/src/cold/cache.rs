//! The lists, pages, footers and blocks in memory, and what has to go when another one needs room.

use super::ReaderId;
use super::block::Lease;
use super::get::Content;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Instant;
use std::sync::Arc;
use std::time::Duration;

/// A block that was read in part stays for this long, because its reader is about to come for the rest.
const NEXT_READ_WITHIN: Duration = Duration::from_millis(500);
/// But after this time in memory, a slow reader no longer keeps others waiting.
const BLOCK_KEPT_MAX: Duration = Duration::from_secs(5);
/// A block that nobody has used for so long is given back.
const BLOCK_IDLE_MAX: Duration = Duration::from_secs(30);
/// The same for what leads to blocks. It is small, and is to last from one scrape of the metrics to the next.
const INDEX_IDLE_MAX: Duration = Duration::from_secs(150);
/// Blocks do not drive out what leads to them while that takes up less than one in so many bytes.
const INDEX_SHARE: usize = 8;

/// A part of a partition's tree, by the offsets that it stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) partition: TopicPartition,
    /// [`Key::BLOCK`], [`Key::FOOTER`], pages above them, and [`Key::LIST`].
    pub(super) level: u16,
    pub(super) end: Offset,
    pub(super) start: Offset,
}

impl Key {
    pub(super) const BLOCK: u16 = 0;
    pub(super) const FOOTER: u16 = 1;
    pub(super) const LIST: u16 = u16::MAX;

    /// It sorts before all keys of this level that end at or behind `end`.
    pub(super) const fn first(partition: TopicPartition, level: u16, end: Offset) -> Self {
        Self { partition, level, end, start: Offset(i64::MIN) }
    }
}

/// The order in which parts leave the cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    /// A block that was read to its end.
    Consumed,
    /// Any other block.
    Unconsumed,
    /// A list, a page or a footer.
    Index,
}

/// A part that is in memory, or on its way there.
#[derive(Debug)]
pub(super) struct Part {
    /// `None` while it is on its way.
    pub(super) content: Option<Content>,
    pub(super) lease: Lease,
    /// It was asked for before a reader needed it.
    pub(super) is_read_ahead: bool,
    /// The reads that it has answered, and whose readers have not come back yet.
    pub(super) pins: usize,
    /// The client for which a block was loaded, until that has read it.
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

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Cache {
    parts: SortedMap<Key, Part>,
    /// The parts that are loaded, in the order in which they leave.
    order: SortedSet<(Rank, Instant, Key)>,
    /// Parts that were removed while a request or an answer still had them, with their sizes.
    lent: Vec<(Lease, usize)>,
    /// The size of all that.
    bytes: usize,
    /// The size of the parts that are no blocks.
    index_bytes: usize,
    /// The blocks that each reader holds, and their size.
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

    /// The lowest loaded part that stands for an offset. A walk begins there, so it needs none of the parts above.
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

    /// The parts of a partition from a level on.
    pub(super) fn keys_from(&self, partition: TopicPartition, level: u16) -> Vec<Key> {
        let keys = self.parts.range(Key::first(partition, level, Offset(i64::MIN))..).map(|(key, _)| *key);
        keys.take_while(|key| key.partition == partition).collect()
    }

    /// Sets memory aside for a part that is about to be asked for. [`Cache::make_room`] comes first.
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
        assert!(before.is_none(), "a part is asked for once");
        lease
    }

    /// The size of the blocks that a reader holds.
    pub(super) fn held_by(&self, reader: ReaderId) -> usize {
        self.held.get(&reader).map_or(0, |(_, bytes)| *bytes)
    }

    /// The loaded blocks of a reader that `is_unwanted` picks, by their keys and last uses, belong to nobody from now on.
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
        let (keys, held) = self.held.get_mut(&holder).expect("a holder has its blocks");
        keys.remove(&key);
        *held -= part.bytes;
        if keys.is_empty() {
            self.held.remove(&holder);
        }
    }

    /// A reserved part has arrived. If it is larger than was guessed, the caller has to make room.
    pub(super) fn fill(&mut self, now: Instant, key: Key, content: Content) {
        let part = self.parts.get_mut(&key).expect("the part was reserved");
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

    /// A loaded part was used.
    pub(super) fn touch(&mut self, now: Instant, key: Key) {
        if let Some(rank) = self.parts.get(&key).map(|part| part.rank) {
            self.place(now, key, rank);
        }
    }

    /// A reader has got batches of a block.
    pub(super) fn note_read(&mut self, now: Instant, key: Key, is_consumed: bool) {
        if is_consumed {
            self.take_from_holder(key);
        }
        let part = self.place(now, key, if is_consumed { Rank::Consumed } else { Rank::Unconsumed });
        part.kept_until =
            if is_consumed { now } else { (now + NEXT_READ_WITHIN).min(part.loaded_at + BLOCK_KEPT_MAX) };
    }

    fn place(&mut self, now: Instant, key: Key, rank: Rank) -> &mut Part {
        let part = self.parts.get_mut(&key).expect("only a part that is there is used");
        let was_listed = self.order.remove(&(part.rank, part.used_at, key));
        assert!(was_listed, "only a loaded part is used");
        part.rank = rank;
        part.used_at = now;
        self.order.insert((rank, now, key));
        part
    }

    /// Takes a part out. Its memory counts for as long as somebody has it.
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

    /// Removes parts up to a rank until so many more bytes fit into `limit`. Whether they do.
    ///
    /// A `reader` that holds blocks takes none from another that would then have less.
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
                // A block that is in use will make room soon. Without the index, each block would cost three requests.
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

    /// Gives back what nobody has used for long.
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

    /// How many parts take up memory.
    pub(super) fn count(&self) -> usize {
        self.parts.values().filter(|part| part.bytes > 0).count() + self.lent.len()
    }

    /// Panics if the sums or the order contradict the parts. `pins` says how many reads each part has answered.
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
            assert_eq!(is_listed, part.content.is_some(), "{key:?} can leave once it is loaded");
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
                "they are counted"
            );
        }
        assert!(pins.keys().all(|key| self.parts.contains_key(key)), "a block stays for its readers");
    }
}
