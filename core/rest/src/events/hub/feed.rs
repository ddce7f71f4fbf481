//! The state that the `StreamHub` keeps for one topic: the offset from which each partition's new records are
//! fetched (its head), and the topic's event streams, indexed by record key. When records arrive, the index
//! finds the streams to wake.

use super::pages::{PageOrigin, RecordPage};
use super::stalls::{STALL_REPORT_DELAY, StallCause, StreamStall};
use super::stream::HubStream;
use super::{HubContext, HubEffect, LeaderAndEpoch, PartitionSource};
use crate::events::{PrecedingRecord, StreamPosition};
use highwater_core::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Instant;
use std::sync::Arc;

/// A topic that is being fetched for event streams: the fetch state of its partitions, and its open streams.
#[derive(Debug)]
pub(super) struct TopicFeed {
    pub(super) id: TopicId,
    pub(super) name: Arc<str>,
    pub(super) reader_index: usize,
    pub(super) partitions: Vec<FeedPartition>,
    pub(super) streams: SortedMap<u64, Box<HubStream>>,
    /// An index of the streams by key, as pairs of a key hash and a stream's serial number. A hash of `None`
    /// marks a stream that receives all keys.
    subscribers: SortedSet<(Option<u32>, u64)>,
    /// The partitions in which the node's fetching of new records was stalled at the last tick, which affects
    /// all their streams. The stalls of individual lagging streams are not included.
    pub(super) stalls: Vec<StreamStall>,
    pub(super) used_at: Instant,
}

/// The state of fetching one partition for all event streams of a node. All offsets come from the leader of the
/// current epoch.
#[derive(Debug)]
pub(super) struct FeedPartition {
    pub(super) id: TopicPartition,
    pub(super) leadership: LeaderAndEpoch,
    /// The offset from which the partition's next new records are fetched. Streams that are caught up share
    /// this position. While it is unknown (`None`), every stream of the partition is pinned, which means that
    /// it tracks its own position.
    pub(super) head: Option<Offset>,
    /// The record before `head`. It comes from the last fetch of new records, or else from the first stream that
    /// reaches the head with a verified fingerprint.
    pub(super) before_head: PrecedingRecord,
    /// The offset of the last failed fetch for a lagging stream. Streams do not repeat that fetch merely to obtain
    /// a fingerprint.
    pub(super) failed_fetch_offset: Option<Offset>,
    pub(super) log_start: Offset,
    /// An offset that the leader's log is known to have reached. If a stream's position has the current leader
    /// epoch and is at most this offset, the stream need not verify it with the leader.
    pub(super) verified_end: Offset,
    /// The end offsets of earlier leader epochs in the current leader's log. Contains only the epochs that
    /// streams have queried. An epoch that the leader does not know has the offset `i64::MAX`, so that it
    /// implies no truncation.
    pub(super) epoch_ends: SortedMap<LeaderEpoch, Offset>,
    /// The serial numbers of the streams to wake when the partition's fetch offset, `head`, becomes known or
    /// advances.
    pub(super) waiters: SortedSet<u64>,
    pub(super) retry_at: Instant,
    last_response_at: Instant,
    transaction_blocked_since: Option<Instant>,
}

impl TopicFeed {
    pub(super) const fn new(id: TopicId, name: Arc<str>, reader_index: usize, now: Instant) -> Self {
        Self {
            id,
            name,
            reader_index,
            partitions: Vec::new(),
            streams: SortedMap::new(),
            subscribers: SortedSet::new(),
            stalls: Vec::new(),
            used_at: now,
        }
    }

    pub(super) fn partition(&mut self, index: PartitionIndex) -> &mut FeedPartition {
        &mut self.partitions[index.0 as usize]
    }

    pub(super) fn add(&mut self, stream: HubStream) {
        self.subscribers.extend(stream.subscribed_hashes().map(|hash| (hash, stream.id.serial)));
        let replaced = self.streams.insert(stream.id.serial, Box::new(stream));
        assert!(replaced.is_none(), "stream serial numbers are never reused");
    }

    pub(super) fn remove(&mut self, serial: u64, now: Instant) {
        let Some(stream) = self.streams.remove(&serial) else { return };
        for hash in stream.subscribed_hashes() {
            self.subscribers.remove(&(hash, serial));
        }
        for index in stream.pinned.keys() {
            self.partition(*index).waiters.remove(&serial);
        }
        assert_eq!(
            self.subscribers.is_empty(),
            self.streams.is_empty(),
            "the key index lists the open streams"
        );
        self.used_at = now;
    }

    pub(super) fn update(&mut self, leaderships: &[LeaderAndEpoch], context: &mut HubContext) {
        let mut has_changed = false;
        for (index, leadership) in (0..).map(PartitionIndex).zip(leaderships) {
            match self.partitions.get(index.0 as usize) {
                Some(known) if known.leadership == *leadership => continue,
                Some(_) => {
                    // The new leader's log may differ, so discard everything that was fetched from the old
                    // leader.
                    self.reset_partition(index, context);
                    self.partition(index).leadership = *leadership;
                }
                None => {
                    let id = TopicPartition { topic_id: self.id, partition: index };
                    self.partitions.push(FeedPartition::new(id, *leadership, context.now));
                    for stream in self.streams.values_mut() {
                        stream.pin(index, StreamPosition::ZERO);
                    }
                }
            }
            has_changed = true;
        }
        if has_changed {
            self.wake_all(context);
        }
    }

    pub(super) fn restart(&mut self, index: PartitionIndex, context: &mut HubContext) {
        self.reset_partition(index, context);
        self.wake_all(context);
    }

    /// Discards a partition's fetch offset, cached records and pending jobs, after a leader change or a loss of
    /// records. Streams that shared the fetch offset keep it as their own position. The caller must wake the
    /// streams.
    fn reset_partition(&mut self, index: PartitionIndex, context: &mut HubContext) {
        let partition = self.partition(index);
        let head = partition.head_position();
        *partition = FeedPartition::new(partition.id, partition.leadership, partition.last_response_at);
        context.pages.remove_partition(partition.id);
        for stream in self.streams.values_mut() {
            stream.end_job(index);
            if let Some(head) = head {
                stream.pin(index, head);
            }
        }
    }

    pub(super) fn init_head(&mut self, index: PartitionIndex, head: Offset, context: &mut HubContext) {
        let partition = self.partition(index);
        if partition.head.is_none() {
            partition.last_response_at = context.now;
            partition.move_head(head, context);
        }
    }

    /// Caches the newly fetched records in `page`, and advances the partition's fetch offset (its head) past
    /// them. Ignores a page that covers no offsets or does not start at the head.
    ///
    /// A caught-up stream stores no position and follows the head. If it has no filter on record keys, or its
    /// filter may match a record in the page, this method sets its position to the page's start and wakes it.
    /// The other caught-up streams move with the head, and so skip the page.
    pub(super) fn append(&mut self, index: PartitionIndex, page: RecordPage, context: &mut HubContext) {
        let partition = &mut self.partitions[index.0 as usize];
        if partition.head != Some(page.start) || page.end <= page.start {
            return;
        }
        let position = StreamPosition::At(page.start, partition.leadership.epoch, partition.before_head);
        // Visit each key hash only once, so that the cost for a key is not its records times its streams.
        let mut visited = SortedSet::new();
        for hash in page.hashes.iter().copied().map(Some).chain([None]) {
            let mut subscribers = self.subscribers.range((hash, 0)..=(hash, u64::MAX)).peekable();
            if subscribers.peek().is_none() || !visited.insert(hash) {
                continue;
            }
            for (_, serial) in subscribers {
                if self.streams.get_mut(serial).is_some_and(|stream| stream.pin(index, position)) {
                    context.effects.push(HubEffect::Wake(*serial));
                }
            }
        }
        partition.before_head = page.record_before(page.end);
        partition.move_head(page.end, context);
        context.pages.insert(partition.id, page, PageOrigin::Live, context.now);
    }

    pub(super) fn update_stalls(&mut self, context: &mut HubContext) {
        let stalls = Vec::from_iter(self.partitions.iter().filter_map(|it| it.stall(context.now)));
        if stalls != self.stalls {
            self.stalls = stalls;
            self.wake_all(context);
        }
    }

    pub(super) fn wake_all(&self, context: &mut HubContext) {
        context.effects.extend(self.streams.keys().copied().map(HubEffect::Wake));
    }
}

impl FeedPartition {
    const fn new(id: TopicPartition, leadership: LeaderAndEpoch, last_response_at: Instant) -> Self {
        Self {
            id,
            leadership,
            head: None,
            before_head: PrecedingRecord::Unavailable,
            failed_fetch_offset: None,
            log_start: Offset::ZERO,
            verified_end: Offset::ZERO,
            epoch_ends: SortedMap::new(),
            waiters: SortedSet::new(),
            retry_at: Instant::ZERO,
            last_response_at,
            transaction_blocked_since: None,
        }
    }

    pub(super) fn source(&self, topic: &Arc<str>) -> PartitionSource {
        PartitionSource { topic: topic.clone(), partition: self.id, epoch: self.leadership.epoch }
    }

    /// Returns the position that all caught-up event streams share in this partition: the offset from which the
    /// node fetches new records, with the current leader epoch. Returns `None` if that offset is unknown.
    pub(super) fn head_position(&self) -> Option<StreamPosition> {
        self.head.map(|head| StreamPosition::At(head, self.leadership.epoch, self.before_head))
    }

    /// Returns whether a stream that opens at `position` can share the head without any lookup.
    pub(super) fn is_verified_head(&self, position: StreamPosition) -> bool {
        let is_preceding_known =
            self.before_head.fingerprint().is_some() || self.head == Some(self.log_start);
        is_preceding_known
            && self.head.is_some_and(|head| position == StreamPosition::at(head, self.leadership.epoch))
    }

    pub(super) fn record_response(
        &mut self,
        log_start: Offset,
        is_blocked_by_transaction: bool,
        now: Instant,
    ) {
        self.log_start = self.log_start.max(log_start);
        self.last_response_at = now;
        self.transaction_blocked_since =
            is_blocked_by_transaction.then(|| self.transaction_blocked_since.unwrap_or(now));
    }

    fn move_head(&mut self, head: Offset, context: &mut HubContext) {
        assert!(self.head < Some(head), "the head only advances until the partition is reset");
        self.head = Some(head);
        context.effects.extend(std::mem::take(&mut self.waiters).into_iter().map(HubEffect::Wake));
    }

    fn stall(&self, now: Instant) -> Option<StreamStall> {
        let cause = if now.since(self.last_response_at) >= STALL_REPORT_DELAY {
            self.leadership.leader.map_or(StallCause::NoLeader, StallCause::LeaderUnavailable)
        } else if now.since(self.transaction_blocked_since?) >= STALL_REPORT_DELAY {
            StallCause::OpenTransaction
        } else {
            return None;
        };
        Some(StreamStall { partition: self.id.partition, cause })
    }
}
