//! The state of one event stream, and the logic that advances it from its own positions to the heads of its
//! partitions. The parent module describes the states *pinned* and *at the head*.

use super::feed::FeedPartition;
use super::jobs::QueueId;
use super::pages::{PageCache, RecordPage, hash};
use super::requirement::{ReadRequirement, next_requirement};
use super::stalls::{STALL_REPORT_DELAY, StallCause, StreamStall};
use super::{HubContext, RETRY_BACKOFF, StreamId};
use crate::events::{
    OffsetGap, PartitionSelection, PrecedingRecord, RecordFingerprint, StreamCursor, StreamPosition,
};
use crate::key;
use highwater_core::batch::Record;
use highwater_core::client::consumer::memory_size;
use highwater_core::ids::{BrokerId, Offset, PartitionIndex};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of records that one call of `next_step` scans for an event stream. The call holds the
/// lock that all streams share.
const SCANNED_MAX: usize = 16_384;

/// The maximum time that a node connected to its cluster needs to learn of a metadata change, such as an election.
pub const METADATA_PROPAGATION_MAX: Duration = Duration::from_secs(4);

/// The approximate number of bytes that each partition adds to an event id.
const ID_BYTES: usize = 9;

/// The parameters of an event stream: its key filter, its partitions, and its client.
#[derive(Debug)]
pub struct StreamSubscription {
    /// The [names](key::name) of the record keys to deliver: the keys without JSON quotes or schema framing. An
    /// empty list selects all records. Every selected partition is searched, because producers hash keys to
    /// partitions in different ways.
    pub keys: Vec<Vec<u8>>,
    pub selection: PartitionSelection,
    /// Identifies the client for fair scheduling: the fetches for lagging streams of different clients are
    /// served in round-robin order.
    pub client: Arc<str>,
    /// Whether the stream is replaying old records, so that its requests to leaders use a separate queue. Set
    /// if a new stream starts anywhere but at the latest offset, or if a leader's check of its position moves
    /// it back. Resuming from an event id does not set it. Cleared once the stream has caught up.
    pub is_replay: bool,
    /// Whether fetched records that the stream's key filter discards also count against the client's quota.
    /// Cleared once the stream has caught up.
    pub is_charged_for_search: bool,
}

/// The next action for the task that serves an event stream.
#[derive(Debug)]
pub enum StreamStep {
    /// Send these records. `cursor` is the stream's position before them. The event id of each record is `cursor`,
    /// [advanced](StreamCursor::advance) past that record.
    Records { partition: PartitionIndex, records: Vec<(Record, RecordFingerprint)>, cursor: StreamCursor },
    /// Send an event that reports this gap. Its event id encodes the stream's current positions, from
    /// [`StreamHub::cursor`](super::StreamHub::cursor).
    Gap(OffsetGap),
    /// None of the scanned records matched the stream's key filter. Yield to other tasks, then call `next_step`
    /// again.
    Scanned,
    /// The stream cannot progress now. Call `next_step` again when woken or after a short delay: no wake-up
    /// announces that a failed request to a leader can be retried, or that a stall has lasted long enough to be
    /// reported.
    Blocked,
    /// The stream has not caught up, and must wait. Its task is woken when it can continue, so no timer is
    /// needed.
    Waiting,
    /// The stream has read all records that the node has fetched so far. Its task is woken when records arrive
    /// that may match its keys.
    CaughtUp,
}

/// The state of one open event stream: its subscription, its positions, its pending requests to leaders, and
/// its stalls.
#[derive(Debug)]
pub(super) struct HubStream {
    pub(super) id: StreamId,
    pub(super) subscription: StreamSubscription,
    /// The sorted hashes of the subscribed keys.
    hashes: Vec<u32>,
    /// The partitions in which the stream has its own position. In all other selected partitions, the stream is
    /// caught up, and shares the offset from which the node fetches new records (the head).
    pub(super) pinned: SortedMap<PartitionIndex, StreamPosition>,
    /// The partition that `next_step` examines first, so that partitions are served in round-robin order.
    next_partition: PartitionIndex,
    /// The stream's queued or in-flight requests to partition leaders, at most one per leader.
    jobs: Vec<PendingJob>,
    stalls: SortedMap<PartitionIndex, PartitionStall>,
    /// The log truncations that were detected when leaders checked the stream's positions. `next_step` reports
    /// each as a gap and moves the stream back.
    pub(super) pending_truncations: Vec<OffsetGap>,
    /// The bytes of older records that were fetched to search for the stream's keys, and that are not yet due
    /// to be charged to the quota. They move to `searched_bytes` once the stream has scanned the fetched
    /// records.
    pub(super) fetched_bytes: usize,
    /// The fetched bytes that are ready to be charged to the quota. They move here from `fetched_bytes` when
    /// the stream reaches the end of a page (a cached range of records); if the stream were throttled earlier,
    /// the page could be evicted before it is read.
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
            .filter(|(index, position)| !partitions[index.0 as usize].is_verified_head(*position))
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

    /// Gives the stream its own `position` in a selected partition where it has been sharing the node's fetch
    /// offset. Returns `false`, and changes nothing, if the stream already has its own position there or has
    /// not selected the partition.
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
            self.move_to(&partitions[gap.partition.0 as usize], gap.to, PrecedingRecord::Unknown);
            return StreamStep::Gap(gap);
        }
        for _ in 0..self.pinned.len() {
            let next =
                self.pinned.range(self.next_partition..).next().or_else(|| self.pinned.first_key_value());
            let Some((&index, &position)) = next else { break };
            self.next_partition = PartitionIndex(index.0 + 1);
            let partition = &partitions[index.0 as usize];
            match self.requirement(position, partition, &context.pages) {
                ReadRequirement::Confirm(_) => unreachable!("`requirement` applies confirmations"),
                ReadRequirement::Nothing(preceding) => {
                    self.join_head(&mut partitions[index.0 as usize], preceding);
                }
                ReadRequirement::Head(cause) => {
                    partitions[index.0 as usize].waiters.insert(self.id.serial);
                    if let Some(cause) = cause {
                        self.record_stall(index, cause, context.now);
                    }
                }
                ReadRequirement::Query(_) => self.enqueue_job(partition, context),
                ReadRequirement::MetadataUpdate(_) => self.await_metadata(partition, context),
                ReadRequirement::Jump(gap) => {
                    self.move_to(partition, gap.to, PrecedingRecord::Unknown);
                    return StreamStep::Gap(gap);
                }
                ReadRequirement::Read(page, offset, preceding) => {
                    let id_bytes =
                        ID_BYTES * self.subscription.selection.partitions(partitions.len()).count();
                    let (records, end) = self.read(page, offset, bytes_max, id_bytes);
                    if end < page.end {
                        // Finish this page before fetching for other partitions, whose pages could evict it.
                        self.next_partition = index;
                    } else {
                        self.searched_bytes += std::mem::take(&mut self.fetched_bytes);
                    }
                    let step = if records.is_empty() {
                        StreamStep::Scanned
                    } else {
                        // The event ids must have the epoch of the leader that has served these records.
                        self.move_to(partition, offset, preceding);
                        StreamStep::Records { partition: index, records, cursor: self.cursor(partitions) }
                    };
                    self.move_to(partition, end, page.record_before(end));
                    return step;
                }
            }
        }
        self.idle_step(context.now)
    }

    /// Requests the records before the stream's positions, without moving the stream. Returns whether all lookups
    /// are complete.
    pub(super) fn load_fingerprints(
        &mut self,
        partitions: &mut [FeedPartition],
        context: &mut HubContext,
    ) -> bool {
        let is_unknown = |position: &StreamPosition| {
            matches!(position, StreamPosition::At(Offset(1..), _, PrecedingRecord::Unknown))
        };
        let positions = self.pinned.iter().map(|(index, position)| (*index, *position));
        let mut is_complete = true;
        for (index, position) in Vec::from_iter(positions.filter(|(_, position)| is_unknown(position))) {
            let partition = &mut partitions[index.0 as usize];
            match next_requirement(position, partition, &context.pages) {
                ReadRequirement::Confirm(confirmed) => {
                    self.pinned.insert(index, confirmed);
                }
                ReadRequirement::Head(_) => {
                    partition.waiters.insert(self.id.serial);
                    is_complete = false;
                }
                ReadRequirement::Query(_) => {
                    self.enqueue_job(partition, context);
                    is_complete = false;
                }
                _ => {}
            }
        }
        is_complete
    }

    /// Like [`next_requirement`], but applies a [`ReadRequirement::Confirm`] and returns the step after it.
    fn requirement<'a>(
        &mut self,
        position: StreamPosition,
        partition: &FeedPartition,
        pages: &'a PageCache,
    ) -> ReadRequirement<'a> {
        let requirement = next_requirement(position, partition, pages);
        let ReadRequirement::Confirm(confirmed) = requirement else { return requirement };
        self.pinned.insert(partition.id.partition, confirmed);
        next_requirement(confirmed, partition, pages)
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

    /// Scans at most `SCANNED_MAX` records of `page`, starting at `from`. Returns the records that match the
    /// stream's keys, and the offset at which to continue. The records, plus `id_bytes` for the event id of
    /// each, take at most `bytes_max`, except that the first match is always returned.
    fn read(
        &self,
        page: &RecordPage,
        from: Offset,
        bytes_max: usize,
        id_bytes: usize,
    ) -> (Vec<(Record, RecordFingerprint)>, Offset) {
        let first = page.index_of(from);
        let last = page.records.len().min(first + SCANNED_MAX);
        let mut records = Vec::new();
        let mut bytes = 0;
        for (index, hash) in (first..).zip(&page.hashes[first..last]) {
            let record = &page.records[index];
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
                records.push((record.clone(), page.fingerprints[index]));
            }
        }
        (records, page.records.get(last).map_or(page.end, |record| record.offset))
    }

    fn is_subscribed_to(&self, record: &Record) -> bool {
        let keys = &self.subscription.keys;
        keys.is_empty()
            || key::record_key_name(record).is_some_and(|name| keys.iter().any(|it| **it == *name))
    }

    pub(super) fn move_to(&mut self, partition: &FeedPartition, offset: Offset, preceding: PrecedingRecord) {
        let index = partition.id.partition;
        if partition.head == Some(offset) && partition.before_head == preceding {
            self.unpin(index);
        } else {
            self.pinned.insert(index, StreamPosition::At(offset, partition.leadership.epoch, preceding));
            self.stalls.remove(&index);
        }
    }

    /// Unpins a stream that has reached the head, and shares its fingerprint with the other streams there.
    fn join_head(&mut self, partition: &mut FeedPartition, preceding: PrecedingRecord) {
        assert!(partition.head.is_some(), "a stream stays pinned while the head is unknown");
        if partition.before_head == PrecedingRecord::Unavailable {
            partition.before_head = preceding;
        }
        self.unpin(partition.id.partition);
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
            Some(since) if context.now.since(since) >= METADATA_PROPAGATION_MAX => {
                self.enqueue_job(partition, context);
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
