//! The partitions of a fetch or fetch session: tracks which partitions need to be read, in what order, and
//! which belong in the response.

use crate::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use crate::sorted::{SortedMap, SortedSet};
use highwater_protocol::ErrorCode;
use std::sync::Arc;

/// The maximum number of partitions in one fetch or fetch session.
pub const PARTITIONS_MAX: usize = 100_000;

/// A topic as a fetch request identifies it: by id from Fetch version 13, and by name in earlier versions
/// (KIP-516).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TopicKey {
    /// A topic identified by its id.
    Id(TopicId),
    /// A topic identified by its name.
    Name(Arc<str>),
}

/// A partition's index in its [`FetchSet`]. The slot of a forgotten partition is reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FetchSlot(pub u32);

/// The parameters of a fetch request for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchPartition {
    /// The topic of the partition to fetch.
    pub topic: TopicKey,
    /// The index of the partition to fetch.
    pub partition: PartitionIndex,
    /// The offset from which to read.
    pub fetch_offset: Offset,
    /// The partition's current leader epoch according to the client; `None` if the client sent none.
    pub current_leader_epoch: Option<LeaderEpoch>,
    /// The leader epoch of the last record that the client fetched, for detecting divergence.
    pub last_fetched_epoch: Option<LeaderEpoch>,
    /// The log start offset of a fetching follower; -1 for a consumer.
    pub log_start_offset: Offset,
    /// The maximum number of bytes to return for this partition.
    pub partition_bytes_max: i32,
}

/// A summary of the result of reading one partition, from which a [`FetchSet`] decides whether the partition
/// belongs in the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionFetchResult {
    /// The number of record bytes that the response contains for the partition.
    pub bytes: usize,
    /// Whether the response contains no records for the partition although it may have some to return, for
    /// example because the response is full or a read from the object store is pending. The next fetch then
    /// reads the partition again.
    pub has_omitted_records: bool,
    /// Whether the client must receive this result immediately, because it contains an error, a log divergence
    /// or a preferred read replica.
    pub is_urgent: bool,
    /// The partition's high watermark, as sent in the response.
    pub high_watermark: Offset,
    /// The partition's log start offset, as sent in the response.
    pub log_start: Offset,
}

/// The read status of a partition in a [`FetchSet`]: up to date, in need of a read, or being read.
///
/// A partition starts `Dirty`. `take_dirty` makes it `Taken`, and `record_result` makes it `Clean` or `Dirty`.
/// A notification of new data or an update from the client makes it `Dirty` from any state, and a new fetch
/// makes a `Taken` partition `Dirty` again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReadState {
    /// The partition has not changed since the last fetch read it, so it needs no read.
    Clean,
    /// The partition needs to be read.
    Dirty,
    /// The partition is being read for a fetch whose response is not built yet.
    Taken,
}

#[derive(Clone, Debug)]
struct FetchSetEntry {
    partition: FetchPartition,
    read_state: ReadState,
    /// Whether a watch, a one-shot notification of new data, is registered at the partition.
    is_armed: bool,
    /// The high watermark last sent to the client. It is -1 if none was sent, or if the last result was an
    /// error, a log divergence or a preferred read replica, so that the next response reports the offsets
    /// again.
    sent_high_watermark: Offset,
    sent_log_start: Offset,
    /// The logical time at which this partition last returned records, taken from `FetchSet::served_count`; 0
    /// if it never has. Partitions with lower values are read first.
    served_at: u64,
}

/// The partitions of one fetch, or of one session across many fetches.
///
/// [`FetchSet::update`] and [`FetchSet::forget`] apply the client's changes. [`FetchSet::take_dirty`],
/// [`FetchSet::arm`] and [`FetchSet::wake`] schedule the reads. [`FetchSet::record_result`] decides what the
/// response contains.
#[derive(Clone, Debug, Default)]
pub struct FetchSet {
    entries: Vec<Option<FetchSetEntry>>,
    free: Vec<FetchSlot>,
    index: SortedMap<(TopicKey, PartitionIndex), FetchSlot>,
    /// The partitions that need to be read, in read order: first those that never returned records, then the
    /// least recently served. The number is the logical time at which the partition last returned records, or 0.
    dirty: SortedSet<(u64, FetchSlot)>,
    taken: SortedSet<FetchSlot>,
    /// The number of partition results that contained records. Serves as the logical clock for the read order.
    served_count: u64,
}

impl FetchSet {
    /// Creates a fetch set in which all `partitions` need to be read. If a partition appears twice, the last
    /// entry wins. Fails with `InvalidRequest` beyond [`PARTITIONS_MAX`] partitions.
    pub fn new(partitions: impl IntoIterator<Item = FetchPartition>) -> Result<Self, ErrorCode> {
        let mut set = Self::default();
        for partition in partitions {
            set.update(partition)?;
        }
        Ok(set)
    }

    /// Returns the number of partitions in the set.
    pub fn len(&self) -> usize {
        self.index.len()
    }

    /// Whether the set contains no partitions.
    pub fn is_empty(&self) -> bool {
        self.index.is_empty()
    }

    /// Adds a partition or replaces its fetch parameters, marks it as needing a read, and returns its position
    /// in the set. Fails with `InvalidRequest` if a new partition would exceed [`PARTITIONS_MAX`].
    pub(crate) fn update(&mut self, partition: FetchPartition) -> Result<FetchSlot, ErrorCode> {
        let key = (partition.topic.clone(), partition.partition);
        if let Some(slot) = self.index.get(&key).copied() {
            self.entry_mut(slot).partition = partition;
            self.mark_dirty(slot);
            return Ok(slot);
        }
        if self.index.len() >= PARTITIONS_MAX {
            return Err(ErrorCode::InvalidRequest);
        }
        let slot = self.free.pop().unwrap_or_else(|| {
            self.entries.push(None);
            FetchSlot(u32::try_from(self.entries.len() - 1).expect("a set has at most PARTITIONS_MAX slots"))
        });
        self.entries[slot.0 as usize] = Some(FetchSetEntry {
            partition,
            read_state: ReadState::Dirty,
            is_armed: false,
            sent_high_watermark: Offset(-1),
            sent_log_start: Offset(-1),
            served_at: 0,
        });
        self.index.insert(key, slot);
        self.dirty.insert((0, slot));
        Ok(slot)
    }

    /// Removes a partition from the fetch set. Returns its slot if it has a watch (a one-shot notification of
    /// new data), which the caller must then unregister. Returns `None` if it has no watch or is not in the
    /// set.
    pub fn forget(&mut self, topic: &TopicKey, partition: PartitionIndex) -> Option<FetchSlot> {
        let slot = self.index.remove(&(topic.clone(), partition))?;
        let entry = self.entries[slot.0 as usize].take().expect("an indexed slot has an entry");
        self.taken.remove(&slot);
        self.dirty.remove(&(entry.served_at, slot));
        self.free.push(slot);
        entry.is_armed.then_some(slot)
    }

    /// Prepares the set for a new fetch: partitions that an earlier fetch started to read, but recorded no
    /// result for, are marked as needing a read again.
    pub(super) fn start_fetch(&mut self) {
        for slot in std::mem::take(&mut self.taken) {
            let entry = self.entry_mut(slot);
            entry.read_state = ReadState::Dirty;
            let served_at = entry.served_at;
            self.dirty.insert((served_at, slot));
        }
    }

    /// Whether the partition in `slot` has a watch, a one-shot notification of new data. `false` for an unused
    /// slot.
    pub(crate) fn is_armed(&self, slot: FetchSlot) -> bool {
        self.entries.get(slot.0 as usize).and_then(Option::as_ref).is_some_and(|entry| entry.is_armed)
    }

    /// Marks the partitions that `take_dirty` returned, but that have no recorded result yet, as needing a read
    /// again.
    pub fn restart(&mut self) {
        self.start_fetch();
    }

    /// Returns the high watermark and log start offset last sent to the client for the partition in `slot`,
    /// each -1 if none was sent. The high watermark is also -1 after an error, a log divergence or a preferred
    /// read replica. Returns `None` for an unused slot.
    pub fn last_sent_offsets(&self, slot: FetchSlot) -> Option<(Offset, Offset)> {
        let entry = self.entries.get(slot.0 as usize)?.as_ref()?;
        Some((entry.sent_high_watermark, entry.sent_log_start))
    }

    /// Takes the partitions that need to be read, least recently served first. Each needs a call to
    /// [`FetchSet::record_result`], or a later fetch takes it again.
    pub fn take_dirty(&mut self) -> Vec<(FetchSlot, FetchPartition)> {
        let mut work = Vec::with_capacity(self.dirty.len());
        for (_, slot) in std::mem::take(&mut self.dirty) {
            let entry = self.entry_mut(slot);
            entry.read_state = ReadState::Taken;
            work.push((slot, entry.partition.clone()));
            self.taken.insert(slot);
        }
        work
    }

    /// Records that the partition in `slot` has a watch, a one-shot notification of new data. Returns `true` if
    /// the caller must now register the watch, and `false` if the partition already has one or the slot is
    /// unused.
    pub fn arm(&mut self, slot: FetchSlot) -> bool {
        let Some(entry) = self.entries.get_mut(slot.0 as usize).and_then(Option::as_mut) else {
            return false;
        };
        !std::mem::replace(&mut entry.is_armed, true)
    }

    /// Marks the partition in `slot` as needing a read and as no longer watched, after its watch (a one-shot
    /// notification of new data) has fired. Does nothing if the slot is unused.
    pub fn wake(&mut self, slot: FetchSlot) {
        if let Some(entry) = self.entries.get_mut(slot.0 as usize).and_then(Option::as_mut) {
            entry.is_armed = false;
            self.mark_dirty(slot);
        }
    }

    /// Returns the partitions that have a watch (a one-shot notification of new data), so that the caller can
    /// unregister the watches when the fetch or session ends.
    pub fn armed(&self) -> impl Iterator<Item = (FetchSlot, &FetchPartition)> {
        let slots = self.entries.iter().enumerate();
        slots.filter_map(|(index, entry)| {
            let entry = entry.as_ref().filter(|entry| entry.is_armed)?;
            Some((FetchSlot(index as u32), &entry.partition))
        })
    }

    /// Records the result of reading a partition, and returns whether the partition belongs in the response. It
    /// does if it has records, offsets that the client has not received, or an urgent result: an error, a log
    /// divergence or a preferred read replica. Returns `false` for an unused slot.
    ///
    /// The next fetch reads the partition again if it had records (sent or omitted) or an urgent result, so the
    /// result repeats until the client advances its position. It also rereads a partition without a watch (a
    /// notification of new data), because nothing would report its changes.
    pub fn record_result(&mut self, slot: FetchSlot, result: PartitionFetchResult) -> bool {
        let Some(entry) = self.entries.get_mut(slot.0 as usize).and_then(Option::as_mut) else {
            return false;
        };
        let has_update = result.bytes > 0
            || result.is_urgent
            || entry.sent_high_watermark != result.high_watermark
            || entry.sent_log_start != result.log_start;
        // After an error, the next response must report the offsets again.
        entry.sent_high_watermark = if result.is_urgent { Offset(-1) } else { result.high_watermark };
        entry.sent_log_start = result.log_start;
        let stays_dirty =
            result.bytes > 0 || result.is_urgent || result.has_omitted_records || !entry.is_armed;
        if result.bytes > 0 {
            self.served_count += 1;
            let previous_served_at = std::mem::replace(&mut entry.served_at, self.served_count);
            if self.dirty.remove(&(previous_served_at, slot)) {
                self.dirty.insert((entry.served_at, slot));
            }
        }
        if entry.read_state == ReadState::Taken {
            entry.read_state = if stays_dirty { ReadState::Dirty } else { ReadState::Clean };
            if stays_dirty {
                self.dirty.insert((entry.served_at, slot));
            }
            self.taken.remove(&slot);
        }
        has_update
    }

    fn mark_dirty(&mut self, slot: FetchSlot) {
        let entry = self.entry_mut(slot);
        entry.read_state = ReadState::Dirty;
        let served_at = entry.served_at;
        self.taken.remove(&slot);
        self.dirty.insert((served_at, slot));
    }

    fn entry_mut(&mut self, slot: FetchSlot) -> &mut FetchSetEntry {
        self.entries[slot.0 as usize].as_mut().expect("only occupied slots are looked up")
    }

    /// Panics if the partitions' read states are inconsistent with the dirty, taken and free lists.
    pub fn assert_invariants(&self) {
        assert_eq!(self.index.len() + self.free.len(), self.entries.len(), "each slot is occupied or free");
        assert!(
            self.dirty.len() + self.taken.len() <= self.index.len(),
            "only occupied slots are dirty or taken"
        );
        for (index, entry) in self.entries.iter().enumerate() {
            let slot = FetchSlot(index as u32);
            let read_state = entry.as_ref().map(|entry| entry.read_state);
            let is_queued = entry.as_ref().is_some_and(|entry| self.dirty.contains(&(entry.served_at, slot)));
            assert_eq!(
                is_queued,
                read_state == Some(ReadState::Dirty),
                "{slot:?} must be in the dirty list exactly if it is dirty"
            );
            assert_eq!(
                self.taken.contains(&slot),
                read_state == Some(ReadState::Taken),
                "{slot:?} must be in the taken list exactly if it is taken"
            );
        }
    }
}
