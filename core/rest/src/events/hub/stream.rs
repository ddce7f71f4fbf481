//! The state of one event stream, and the logic that advances it from its own positions to the heads of its
//! partitions. The parent module describes the states *pinned* and *at the head*.

use super::feed::FeedPartition;
use super::jobs::{LeaderQuery, QueueId};
use super::pages::{PageCache, RecordPage, hash};
use super::stalls::{STALL_REPORT_DELAY, StallCause, StreamStall};
use super::{HubContext, RETRY_BACKOFF, StreamId};
use crate::events::{GapCause, OffsetGap, PartitionSelection, StreamCursor, StreamPosition};
use crate::key;
use highwater_core::batch::Record;
use highwater_core::client::consumer::memory_size;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of records that one step scans. A step holds the lock that all streams share.
const SCANNED_MAX: usize = 16_384;

/// The maximum time that a node connected to its cluster needs to learn of a leader election.
const ELECTION_PROPAGATION_MAX: Duration = Duration::from_secs(4);

/// The approximate number of bytes that each partition adds to an event id.
const ID_BYTES: usize = 6;

/// The parameters of an event stream: its key filter, its partitions, and its client.
#[derive(Debug)]
pub struct StreamSubscription {
    /// The [names](key::name) of the keys to deliver. An empty list selects all records. Every selected
    /// partition is searched, because producers hash keys to partitions in different ways.
    pub keys: Vec<Vec<u8>>,
    pub selection: PartitionSelection,
    /// Identifies the client for fair scheduling: workers serve the jobs of different clients in round-robin
    /// order.
    pub client: Arc<str>,
    /// Whether the stream is replaying old records: it started in the past or was moved back, and has not
    /// caught up yet.
    pub is_replay: bool,
    /// Whether fetched records of other keys also count against the client's quota. Cleared once the stream has
    /// caught up.
    pub is_charged_for_search: bool,
}

/// The next action for the task that serves an event stream.
#[derive(Debug)]
pub enum StreamStep {
    /// Send these records. The event id of each record is `cursor`, [advanced](StreamCursor::advance) past that
    /// record.
    Records { partition: PartitionIndex, records: Vec<Record>, cursor: StreamCursor },
    /// Send this gap event, with the event id for [`StreamHub::cursor`](super::StreamHub::cursor).
    Gap(OffsetGap),
    /// The scanned records all had other keys. Yield to other tasks, then request the next step.
    Scanned,
    /// The stream cannot progress now. Request the next step when woken or after a short delay, because only a
    /// new step retries a failed job or lets a new stall be reported.
    Blocked,
    /// The stream is lagging, and the hub will wake it when it can continue.
    Waiting,
    /// The stream has read all available records, and the hub will wake it when more arrive.
    CaughtUp,
}

/// The hub's state for one event stream.
#[derive(Debug)]
pub(super) struct HubStream {
    pub(super) id: StreamId,
    pub(super) subscription: StreamSubscription,
    /// The sorted hashes of the subscribed keys.
    hashes: Vec<u32>,
    /// The partitions in which the stream has its own position. In all other selected partitions, the stream is
    /// at the head (the reader's fetch position).
    pub(super) pinned: SortedMap<PartitionIndex, StreamPosition>,
    /// The partition that the next step examines first, so that partitions are served in round-robin order.
    next_partition: PartitionIndex,
    /// The stream's queued or in-flight jobs, at most one per leader.
    jobs: Vec<PendingJob>,
    stalls: SortedMap<PartitionIndex, PartitionStall>,
    /// The truncations that the stream's jobs have detected. The next steps report each as a gap and move the
    /// stream back.
    pub(super) pending_truncations: Vec<OffsetGap>,
    /// The bytes that jobs have fetched to search for the stream's keys, and that have not moved to
    /// `searched_bytes` yet.
    pub(super) fetched_bytes: usize,
    /// The fetched bytes that are ready to be charged to the quota. They move here from `fetched_bytes` at the
    /// end of a page; if the stream were throttled earlier, the page could be evicted before it is read.
    pub(super) searched_bytes: usize,
}

#[derive(Debug)]
struct PendingJob {
    leader: BrokerId,
    partition: PartitionIndex,
    since: Instant,
}

/// The reason why a stream cannot progress in one partition, with the start of the stall and the earliest retry
/// time.
#[derive(Debug)]
struct PartitionStall {
    cause: StallCause,
    since: Instant,
    retry_at: Instant,
}

/// The action or event that a pinned stream needs in order to advance in a partition.
pub(super) enum ReadRequirement<'a> {
    /// The stream is already at the partition's head.
    Nothing,
    /// The stream must wait until the head is known or advances. The cause is set if the wait is specific to
    /// this stream.
    Head(Option<StallCause>),
    Query(LeaderQuery),
    /// The position's leader epoch is newer than the local metadata. Wait for the metadata; after a timeout,
    /// send this query to the leader.
    MetadataUpdate(LeaderQuery),
    Jump(OffsetGap),
    Read(&'a RecordPage, Offset),
}

/// Determines what a stream at `position` needs in order to advance in `partition`.
pub(super) fn next_requirement<'a>(
    position: StreamPosition,
    partition: &FeedPartition,
    pages: &'a PageCache,
) -> ReadRequirement<'a> {
    let Some(head) = partition.head else { return ReadRequirement::Head(None) };
    let (offset, epoch) = match position {
        StreamPosition::At(offset, epoch) => (offset, epoch),
        StreamPosition::Lookup(time) => {
            return ReadRequirement::Query(LeaderQuery::Offset { time, head, back: 0 });
        }
        StreamPosition::Before(time, back) => {
            return ReadRequirement::Query(LeaderQuery::Offset { time, head, back });
        }
    };
    let jump = |to, cause| {
        ReadRequirement::Jump(OffsetGap { partition: partition.id.partition, from: offset, to, cause })
    };
    if epoch > partition.leadership.epoch {
        return ReadRequirement::MetadataUpdate(LeaderQuery::Verify(offset, epoch));
    }
    if epoch == partition.leadership.epoch && offset > head.max(partition.verified_end) {
        return ReadRequirement::Query(LeaderQuery::Verify(offset, epoch));
    }
    if epoch != LeaderEpoch::NONE && epoch < partition.leadership.epoch {
        match partition.epoch_ends.get(&epoch) {
            None => return ReadRequirement::Query(LeaderQuery::EpochEnd(epoch)),
            Some(end) if *end < offset => return jump(*end, GapCause::Truncated),
            Some(_) => {}
        }
    }
    if offset < partition.log_start {
        return jump(partition.log_start, GapCause::Deleted);
    }
    if offset >= head {
        return if offset == head {
            ReadRequirement::Nothing
        } else {
            ReadRequirement::Head(Some(StallCause::Ahead(offset)))
        };
    }
    match pages.find(partition.id, offset) {
        Some(page) if page.is_damaged => jump(page.end, GapCause::Damaged),
        Some(page) => ReadRequirement::Read(page, offset),
        None => ReadRequirement::Query(LeaderQuery::Records(offset)),
    }
}

impl HubStream {
    pub(super) fn new(
        id: StreamId,
        subscription: StreamSubscription,
        cursor: &StreamCursor,
        partitions: &[FeedPartition],
    ) -> Self {
        let positions =
            cursor.0.iter().map(|(_, position)| *position).chain(std::iter::repeat(StreamPosition::ZERO));
        let positions = subscription.selection.partitions(partitions.len()).zip(positions);
        let pinned = positions
            .filter(|(index, position)| partitions[index.0 as usize].head_position() != Some(*position))
            .collect();
        let mut hashes = Vec::from_iter(subscription.keys.iter().map(|name| hash(name)));
        hashes.sort_unstable();
        let next_partition = PartitionIndex(0);
        Self {
            id,
            subscription,
            hashes,
            pinned,
            next_partition,
            jobs: Vec::new(),
            stalls: SortedMap::new(),
            pending_truncations: Vec::new(),
            fetched_bytes: 0,
            searched_bytes: 0,
        }
    }

    /// Returns the hashes of the subscribed keys, or a single `None` if the stream receives all keys.
    pub(super) fn subscribed_hashes(&self) -> impl Iterator<Item = Option<u32>> {
        self.hashes.iter().copied().map(Some).chain(self.hashes.is_empty().then_some(None))
    }

    /// Gives the stream its own `position` in a selected partition where it has been advancing with the head.
    /// Returns `false`, and changes nothing, if the stream is already pinned there or has not selected the
    /// partition.
    pub(super) fn pin(&mut self, partition: PartitionIndex, position: StreamPosition) -> bool {
        let is_at_head =
            self.subscription.selection.contains(partition) && !self.pinned.contains_key(&partition);
        if is_at_head {
            self.pinned.insert(partition, position);
        }
        is_at_head
    }

    pub(super) fn cursor(&self, partitions: &[FeedPartition]) -> StreamCursor {
        let positions = self.subscription.selection.partitions(partitions.len()).map(|index| {
            let position =
                self.pinned.get(&index).copied().or_else(|| partitions[index.0 as usize].head_position());
            (index, position.expect("a stream is pinned where the head is unknown"))
        });
        StreamCursor(positions.collect())
    }

    pub(super) fn next_step(
        &mut self,
        partitions: &mut [FeedPartition],
        context: &mut HubContext,
        bytes_max: usize,
    ) -> StreamStep {
        if let Some(gap) = self.pending_truncations.pop() {
            self.move_to(&partitions[gap.partition.0 as usize], gap.to);
            return StreamStep::Gap(gap);
        }
        for _ in 0..self.pinned.len() {
            let next =
                self.pinned.range(self.next_partition..).next().or_else(|| self.pinned.first_key_value());
            let Some((&index, &position)) = next else { break };
            self.next_partition = PartitionIndex(index.0 + 1);
            let partition = &partitions[index.0 as usize];
            match next_requirement(position, partition, &context.pages) {
                ReadRequirement::Nothing => self.unpin(index),
                ReadRequirement::Head(cause) => {
                    partitions[index.0 as usize].waiters.insert(self.id.serial);
                    if let Some(cause) = cause {
                        self.record_stall(index, cause, context.now);
                    }
                }
                ReadRequirement::Query(_) => self.enqueue_job(partition, context),
                ReadRequirement::MetadataUpdate(_) => self.await_metadata(partition, context),
                ReadRequirement::Jump(gap) => {
                    self.move_to(partition, gap.to);
                    return StreamStep::Gap(gap);
                }
                ReadRequirement::Read(page, offset) => {
                    let id_bytes =
                        ID_BYTES * self.subscription.selection.partitions(partitions.len()).count();
                    let (records, end) = self.read(page, offset, bytes_max, id_bytes);
                    if end < page.end {
                        // Finish this page before fetching for other partitions, whose pages could evict it.
                        self.next_partition = index;
                    } else {
                        self.searched_bytes += std::mem::take(&mut self.fetched_bytes);
                    }
                    self.move_to(partition, end);
                    if records.is_empty() {
                        return StreamStep::Scanned;
                    }
                    return StreamStep::Records {
                        partition: index,
                        records,
                        cursor: self.cursor(partitions),
                    };
                }
            }
        }
        self.idle_step(context.now)
    }

    fn idle_step(&self, now: Instant) -> StreamStep {
        if self.pinned.is_empty() {
            return StreamStep::CaughtUp;
        }
        let needs_retry = self
            .stalls
            .values()
            .any(|it| matches!(it.cause, StallCause::Unreadable(_) | StallCause::NewerEpoch));
        let mut stall_starts =
            self.stalls.values().map(|it| it.since).chain(self.jobs.iter().map(|it| it.since));
        if needs_retry || stall_starts.any(|since| now.since(since) < STALL_REPORT_DELAY) {
            StreamStep::Blocked
        } else {
            StreamStep::Waiting
        }
    }

    /// Scans `page` starting at `from`. Returns the records that match the stream's keys, and the offset at
    /// which to continue.
    fn read(
        &self,
        page: &RecordPage,
        from: Offset,
        bytes_max: usize,
        id_bytes: usize,
    ) -> (Vec<Record>, Offset) {
        let first = page.index_of(from);
        let last = page.records.len().min(first + SCANNED_MAX);
        let mut records = Vec::new();
        let mut bytes = 0;
        for (hash, record) in page.hashes[first..last].iter().zip(&page.records[first..last]) {
            let may_match = match self.hashes.as_slice() {
                [] => true,
                [only] => only == hash,
                several => several.binary_search(hash).is_ok(),
            };
            if may_match && self.is_subscribed_to(record) {
                bytes += memory_size(record) + id_bytes;
                if bytes > bytes_max && !records.is_empty() {
                    return (records, record.offset);
                }
                records.push(record.clone());
            }
        }
        (records, page.records.get(last).map_or(page.end, |record| record.offset))
    }

    fn is_subscribed_to(&self, record: &Record) -> bool {
        let keys = &self.subscription.keys;
        keys.is_empty()
            || key::record_key_name(record).is_some_and(|name| keys.iter().any(|it| **it == *name))
    }

    pub(super) fn move_to(&mut self, partition: &FeedPartition, offset: Offset) {
        let index = partition.id.partition;
        if partition.head == Some(offset) {
            self.unpin(index);
        } else {
            self.pinned.insert(index, StreamPosition::At(offset, partition.leadership.epoch));
            self.stalls.remove(&index);
        }
    }

    fn unpin(&mut self, partition: PartitionIndex) {
        self.pinned.remove(&partition);
        self.stalls.remove(&partition);
        if self.pinned.is_empty() {
            // Replace the maps to free their memory while the stream is idle.
            self.pinned = SortedMap::new();
            self.stalls = SortedMap::new();
            self.subscription.is_replay = false;
            self.subscription.is_charged_for_search = false;
        }
    }

    fn await_metadata(&mut self, partition: &FeedPartition, context: &mut HubContext) {
        let index = partition.id.partition;
        match self.stalls.get(&index).map(|it| it.since.max(context.disconnected_at)) {
            None => self.record_stall(index, StallCause::NewerEpoch, context.now),
            Some(since) if context.now.since(since) >= ELECTION_PROPAGATION_MAX => {
                self.enqueue_job(partition, context)
            }
            Some(_) => {}
        }
    }

    fn enqueue_job(&mut self, partition: &FeedPartition, context: &mut HubContext) {
        let index = partition.id.partition;
        let Some(leader) = partition.leadership.leader else { return };
        let has_just_failed = self.stalls.get(&index).is_some_and(|it| context.now < it.retry_at);
        if has_just_failed || self.jobs.iter().any(|job| job.leader == leader) {
            return;
        }
        self.jobs.push(PendingJob { leader, partition: index, since: context.now });
        let queue = QueueId { leader, is_for_replays: self.subscription.is_replay };
        context.effects.extend(context.queues.push(queue, &self.subscription.client, self.id, index));
    }

    pub(super) fn end_job(&mut self, partition: PartitionIndex) {
        self.jobs.retain(|job| job.partition != partition);
    }

    pub(super) fn record_stall(&mut self, partition: PartitionIndex, cause: StallCause, now: Instant) {
        let since = self.stalls.get(&partition).map_or(now, |stall| stall.since);
        let retry_at = if matches!(cause, StallCause::Unreadable(_)) { now + RETRY_BACKOFF } else { now };
        self.stalls.insert(partition, PartitionStall { cause, since, retry_at });
    }

    pub(super) fn reportable_stall(&self, now: Instant) -> Option<StreamStall> {
        let stalls = self.stalls.iter().map(|(partition, it)| (*partition, it.cause, it.since));
        let jobs = self.jobs.iter().map(|job| (job.partition, StallCause::Backlog, job.since));
        let mut candidates = stalls.chain(jobs).filter(|(partition, ..)| self.pinned.contains_key(partition));
        let (partition, cause, _) = candidates.find(|(.., since)| now.since(*since) >= STALL_REPORT_DELAY)?;
        Some(StreamStall { partition, cause })
    }
}
