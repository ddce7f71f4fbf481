//! The hub's state for one topic: the fetch position (head) of each partition, and the topic's streams, indexed
//! by record key.

use super::pages::{Origin, Page};
use super::stream::Stream;
use super::waits::{PATIENCE, Wait, WaitCause};
use super::{Effect, Leadership, Shared, Source};
use crate::events::Place;
use highwater_core::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Instant;
use std::sync::Arc;

/// The hub's state for one topic: its partitions and its open streams.
#[derive(Debug)]
pub(super) struct Feed {
    pub(super) id: TopicId,
    pub(super) name: Arc<str>,
    pub(super) lane: usize,
    pub(super) partitions: Vec<Partition>,
    pub(super) streams: SortedMap<u64, Box<Stream>>,
    /// An index of the streams by key, as pairs of a key hash and a stream's serial number. A hash of `None`
    /// marks a stream that receives all keys.
    followers: SortedSet<(Option<u32>, u64)>,
    /// The partitions that are currently stalled.
    pub(super) waits: Vec<Wait>,
    pub(super) used_at: Instant,
}

/// The hub's state for one partition. All offsets come from the leader of the current epoch.
#[derive(Debug)]
pub(super) struct Partition {
    pub(super) id: TopicPartition,
    pub(super) leadership: Leadership,
    /// The next offset that the reader fetches. While it is unknown, every stream of the partition is pinned,
    /// which means that it tracks its own position.
    pub(super) head: Option<Offset>,
    pub(super) log_start: Offset,
    /// An offset that the leader's log is known to have reached.
    pub(super) verified_end: Offset,
    /// The end offsets of earlier leader epochs in the current leader's log. Contains only the epochs that
    /// streams have queried.
    pub(super) epoch_ends: SortedMap<LeaderEpoch, Offset>,
    /// The serial numbers of the pinned streams to wake when the head advances.
    pub(super) waiters: SortedSet<u64>,
    pub(super) retry_at: Instant,
    answered_at: Instant,
    held_since: Option<Instant>,
}

impl Feed {
    pub(super) const fn new(id: TopicId, name: Arc<str>, lane: usize, now: Instant) -> Self {
        Self {
            id,
            name,
            lane,
            partitions: Vec::new(),
            streams: SortedMap::new(),
            followers: SortedSet::new(),
            waits: Vec::new(),
            used_at: now,
        }
    }

    pub(super) fn partition(&mut self, index: PartitionIndex) -> &mut Partition {
        &mut self.partitions[index.0 as usize]
    }

    pub(super) fn add(&mut self, stream: Stream) {
        self.followers.extend(stream.followed().map(|hash| (hash, stream.id.serial)));
        self.streams.insert(stream.id.serial, Box::new(stream));
    }

    pub(super) fn remove(&mut self, serial: u64, now: Instant) {
        let Some(stream) = self.streams.remove(&serial) else { return };
        for hash in stream.followed() {
            self.followers.remove(&(hash, serial));
        }
        for index in stream.pinned.keys() {
            self.partition(*index).waiters.remove(&serial);
        }
        self.used_at = now;
    }

    pub(super) fn update(&mut self, leaderships: &[Leadership], shared: &mut Shared) {
        let mut has_changed = false;
        for (index, leadership) in (0..).map(PartitionIndex).zip(leaderships) {
            match self.partitions.get(index.0 as usize) {
                Some(known) if known.leadership == *leadership => continue,
                Some(_) => {
                    // The new leader's log may differ, so discard everything that was fetched from the old
                    // leader.
                    self.forget(index, shared);
                    self.partition(index).leadership = *leadership;
                }
                None => {
                    let id = TopicPartition { topic_id: self.id, partition: index };
                    self.partitions.push(Partition::new(id, *leadership, shared.now));
                    for stream in self.streams.values_mut() {
                        stream.pin(index, Place::ZERO);
                    }
                }
            }
            has_changed = true;
        }
        if has_changed {
            self.wake_all(shared);
        }
    }

    pub(super) fn restart(&mut self, index: PartitionIndex, shared: &mut Shared) {
        self.forget(index, shared);
        self.wake_all(shared);
    }

    /// Discards a partition's head and cached pages, and pins every stream at its current position. The caller
    /// must wake the streams.
    fn forget(&mut self, index: PartitionIndex, shared: &mut Shared) {
        let partition = self.partition(index);
        let head = partition.head_place();
        *partition = Partition::new(partition.id, partition.leadership, partition.answered_at);
        shared.pages.forget(partition.id);
        for stream in self.streams.values_mut() {
            stream.end_job(index);
            if let Some(head) = head {
                stream.pin(index, head);
            }
        }
    }

    pub(super) fn found_head(&mut self, index: PartitionIndex, head: Offset, shared: &mut Shared) {
        let partition = self.partition(index);
        if partition.head.is_none() {
            partition.answered_at = shared.now;
            partition.move_head(head, shared);
        }
    }

    /// Caches a newly fetched page and advances the head past it. Streams whose keys may occur in the page are
    /// first pinned at the page's start.
    pub(super) fn append(&mut self, index: PartitionIndex, page: Page, shared: &mut Shared) {
        let partition = &mut self.partitions[index.0 as usize];
        if partition.head != Some(page.start) || page.end <= page.start {
            return;
        }
        let place = Place::At(page.start, partition.leadership.epoch);
        // Visit each key hash only once, so that the cost for a key is not its records times its streams.
        let mut served = SortedSet::new();
        for hash in page.hashes.iter().copied().map(Some).chain([None]) {
            let mut followers = self.followers.range((hash, 0)..=(hash, u64::MAX)).peekable();
            if followers.peek().is_none() || !served.insert(hash) {
                continue;
            }
            for (_, serial) in followers {
                if self.streams.get_mut(serial).is_some_and(|stream| stream.pin(index, place)) {
                    shared.effects.push(Effect::Wake(*serial));
                }
            }
        }
        partition.move_head(page.end, shared);
        shared.pages.insert(partition.id, page, Origin::Live, shared.now);
    }

    pub(super) fn note_waits(&mut self, shared: &mut Shared) {
        let waits = Vec::from_iter(self.partitions.iter().filter_map(|it| it.wait(shared.now)));
        if waits != self.waits {
            self.waits = waits;
            self.wake_all(shared);
        }
    }

    pub(super) fn wake_all(&self, shared: &mut Shared) {
        shared.effects.extend(self.streams.keys().copied().map(Effect::Wake));
    }
}

impl Partition {
    const fn new(id: TopicPartition, leadership: Leadership, answered_at: Instant) -> Self {
        Self {
            id,
            leadership,
            head: None,
            log_start: Offset::ZERO,
            verified_end: Offset::ZERO,
            epoch_ends: SortedMap::new(),
            waiters: SortedSet::new(),
            retry_at: Instant::ZERO,
            answered_at,
            held_since: None,
        }
    }

    pub(super) fn source(&self, topic: &Arc<str>) -> Source {
        Source { topic: topic.clone(), partition: self.id, epoch: self.leadership.epoch }
    }

    /// Returns the head as a stream position. Every stream that is not pinned is at this position.
    pub(super) fn head_place(&self) -> Option<Place> {
        self.head.map(|head| Place::At(head, self.leadership.epoch))
    }

    pub(super) fn answered(&mut self, log_start: Offset, is_held: bool, now: Instant) {
        self.log_start = self.log_start.max(log_start);
        self.answered_at = now;
        self.held_since = is_held.then(|| self.held_since.unwrap_or(now));
    }

    fn move_head(&mut self, head: Offset, shared: &mut Shared) {
        self.head = Some(head);
        shared.effects.extend(std::mem::take(&mut self.waiters).into_iter().map(Effect::Wake));
    }

    fn wait(&self, now: Instant) -> Option<Wait> {
        let cause = if now.since(self.answered_at) >= PATIENCE {
            self.leadership.leader.map_or(WaitCause::NoLeader, WaitCause::Leader)
        } else if now.since(self.held_since?) >= PATIENCE {
            WaitCause::Transaction
        } else {
            return None;
        };
        Some(Wait { partition: self.id.partition, cause })
    }
}
