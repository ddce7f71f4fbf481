//! The state of one event stream, and the logic that advances it from its own positions to the heads of its
//! partitions. The parent module describes the states *pinned* and *at the head*.

use super::feed::Partition;
use super::jobs::{Question, QueueId};
use super::pages::{Page, Pages, hash};
use super::waits::{PATIENCE, Wait, WaitCause};
use super::{RETRY_PAUSE, Shared, StreamId};
use crate::events::{Cursor, Gap, GapCause, Place, Selection};
use crate::key;
use highwater_core::batch::Record;
use highwater_core::client::consumer::memory_of;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of records that one step scans. A step holds the lock that all streams share.
const SCANNED_MAX: usize = 16_384;

/// The maximum time that a node connected to its cluster needs to learn of a leader election.
const ELECTION_NEWS_MAX: Duration = Duration::from_secs(4);

/// The approximate number of bytes that each partition adds to an event id.
const ID_BYTES: usize = 6;

/// The parameters of an event stream: its key filter, its partitions, and its client.
#[derive(Debug)]
pub struct Subscription {
    /// The [names](key::name) of the keys to deliver. An empty list selects all records. Every selected
    /// partition is searched, because producers hash keys to partitions in different ways.
    pub keys: Vec<Vec<u8>>,
    pub selection: Selection,
    /// Identifies the client for fair scheduling: workers serve the jobs of different clients in round-robin
    /// order.
    pub client: Arc<str>,
    /// Whether the stream is replaying old records: it started in the past or was moved back, and has not
    /// caught up yet.
    pub is_replay: bool,
    /// Whether fetched records of other keys also count against the client's quota. Cleared once the stream has
    /// caught up.
    pub pays_for_search: bool,
}

/// The next action for the task that serves an event stream.
#[derive(Debug)]
pub enum Step {
    /// Send these records. The event id of each record is `cursor`, [advanced](Cursor::advance) past that
    /// record.
    Records { partition: PartitionIndex, records: Vec<Record>, cursor: Cursor },
    /// Send this gap event, with the event id for [`Hub::cursor`](super::Hub::cursor).
    Gap(Gap),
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
pub(super) struct Stream {
    pub(super) id: StreamId,
    pub(super) subscription: Subscription,
    /// The sorted hashes of the subscribed keys.
    hashes: Vec<u32>,
    /// The partitions in which the stream has its own position. In all other selected partitions, the stream is
    /// at the head (the reader's fetch position).
    pub(super) pinned: SortedMap<PartitionIndex, Place>,
    /// The partition that the next step examines first, so that partitions are served in round-robin order.
    turn: PartitionIndex,
    /// The stream's queued or in-flight jobs, at most one per leader.
    jobs: Vec<OwnJob>,
    obstacles: SortedMap<PartitionIndex, Obstacle>,
    /// The truncations that the stream's jobs have detected. The next steps report each as a gap and move the
    /// stream back.
    pub(super) setbacks: Vec<Gap>,
    /// The bytes that jobs have fetched to search for the stream's keys, and that have not moved to
    /// `searched_bytes` yet.
    pub(super) fetched_bytes: usize,
    /// The fetched bytes that are ready to be charged to the quota. They move here from `fetched_bytes` at the
    /// end of a page; if the stream were throttled earlier, the page could be evicted before it is read.
    pub(super) searched_bytes: usize,
}

#[derive(Debug)]
struct OwnJob {
    leader: BrokerId,
    partition: PartitionIndex,
    since: Instant,
}

/// The reason why a stream cannot progress in one partition, with the start of the stall and the earliest retry
/// time.
#[derive(Debug)]
struct Obstacle {
    cause: WaitCause,
    since: Instant,
    retry_at: Instant,
}

/// The action or event that a pinned stream needs in order to advance in a partition.
pub(super) enum Need<'a> {
    /// The stream is already at the partition's head.
    Nothing,
    /// The stream must wait until the head is known or advances. The cause is set if the wait is specific to
    /// this stream.
    Head(Option<WaitCause>),
    Answer(Question),
    /// The position's leader epoch is newer than the local metadata. Wait for the metadata; after a timeout,
    /// send this query to the leader.
    Election(Question),
    Jump(Gap),
    Read(&'a Page, Offset),
}

/// Determines what a stream at `position` needs in order to advance in `partition`.
pub(super) fn need<'a>(place: Place, partition: &Partition, pages: &'a Pages) -> Need<'a> {
    let Some(head) = partition.head else { return Need::Head(None) };
    let (offset, epoch) = match place {
        Place::At(offset, epoch) => (offset, epoch),
        Place::Lookup(time) => return Need::Answer(Question::Offset { time, head, back: 0 }),
        Place::Before(time, back) => return Need::Answer(Question::Offset { time, head, back }),
    };
    let jump = |to, cause| Need::Jump(Gap { partition: partition.id.partition, from: offset, to, cause });
    if epoch > partition.leadership.epoch {
        return Need::Election(Question::Verify(offset, epoch));
    }
    if epoch == partition.leadership.epoch && offset > head.max(partition.verified_end) {
        return Need::Answer(Question::Verify(offset, epoch));
    }
    if epoch != LeaderEpoch::NONE && epoch < partition.leadership.epoch {
        match partition.epoch_ends.get(&epoch) {
            None => return Need::Answer(Question::EpochEnd(epoch)),
            Some(end) if *end < offset => return jump(*end, GapCause::Truncated),
            Some(_) => {}
        }
    }
    if offset < partition.log_start {
        return jump(partition.log_start, GapCause::Deleted);
    }
    if offset >= head {
        return if offset == head { Need::Nothing } else { Need::Head(Some(WaitCause::Ahead(offset))) };
    }
    match pages.find(partition.id, offset) {
        Some(page) if page.is_damaged => jump(page.end, GapCause::Damaged),
        Some(page) => Need::Read(page, offset),
        None => Need::Answer(Question::Records(offset)),
    }
}

impl Stream {
    pub(super) fn new(
        id: StreamId,
        subscription: Subscription,
        cursor: &Cursor,
        partitions: &[Partition],
    ) -> Self {
        let places = cursor.0.iter().map(|(_, place)| *place).chain(std::iter::repeat(Place::ZERO));
        let places = subscription.selection.partitions(partitions.len()).zip(places);
        let pinned = places
            .filter(|(index, place)| partitions[index.0 as usize].head_place() != Some(*place))
            .collect();
        let mut hashes = Vec::from_iter(subscription.keys.iter().map(|name| hash(name)));
        hashes.sort_unstable();
        let turn = PartitionIndex(0);
        Self {
            id,
            subscription,
            hashes,
            pinned,
            turn,
            jobs: Vec::new(),
            obstacles: SortedMap::new(),
            setbacks: Vec::new(),
            fetched_bytes: 0,
            searched_bytes: 0,
        }
    }

    /// Returns the hashes of the subscribed keys, or a single `None` if the stream receives all keys.
    pub(super) fn followed(&self) -> impl Iterator<Item = Option<u32>> {
        self.hashes.iter().copied().map(Some).chain(self.hashes.is_empty().then_some(None))
    }

    /// Gives the stream its own `position` in a selected partition where it has been advancing with the head.
    /// Returns `false`, and changes nothing, if the stream is already pinned there or has not selected the
    /// partition.
    pub(super) fn pin(&mut self, partition: PartitionIndex, place: Place) -> bool {
        let is_at_head =
            self.subscription.selection.contains(partition) && !self.pinned.contains_key(&partition);
        if is_at_head {
            self.pinned.insert(partition, place);
        }
        is_at_head
    }

    pub(super) fn cursor(&self, partitions: &[Partition]) -> Cursor {
        let places = self.subscription.selection.partitions(partitions.len()).map(|index| {
            let place =
                self.pinned.get(&index).copied().or_else(|| partitions[index.0 as usize].head_place());
            (index, place.expect("a stream is pinned where the head is unknown"))
        });
        Cursor(places.collect())
    }

    pub(super) fn next_step(
        &mut self,
        partitions: &mut [Partition],
        shared: &mut Shared,
        bytes_max: usize,
    ) -> Step {
        if let Some(gap) = self.setbacks.pop() {
            self.move_to(&partitions[gap.partition.0 as usize], gap.to);
            return Step::Gap(gap);
        }
        for _ in 0..self.pinned.len() {
            let next = self.pinned.range(self.turn..).next().or_else(|| self.pinned.first_key_value());
            let Some((&index, &place)) = next else { break };
            self.turn = PartitionIndex(index.0 + 1);
            let partition = &partitions[index.0 as usize];
            match need(place, partition, &shared.pages) {
                Need::Nothing => self.unpin(index),
                Need::Head(cause) => {
                    partitions[index.0 as usize].waiters.insert(self.id.serial);
                    if let Some(cause) = cause {
                        self.note_obstacle(index, cause, shared.now);
                    }
                }
                Need::Answer(_) => self.ask(partition, shared),
                Need::Election(_) => self.await_election(partition, shared),
                Need::Jump(gap) => {
                    self.move_to(partition, gap.to);
                    return Step::Gap(gap);
                }
                Need::Read(page, offset) => {
                    let id_bytes =
                        ID_BYTES * self.subscription.selection.partitions(partitions.len()).count();
                    let (records, end) = self.read(page, offset, bytes_max, id_bytes);
                    if end < page.end {
                        // Finish this page before fetching for other partitions, whose pages could evict it.
                        self.turn = index;
                    } else {
                        self.searched_bytes += std::mem::take(&mut self.fetched_bytes);
                    }
                    self.move_to(partition, end);
                    if records.is_empty() {
                        return Step::Scanned;
                    }
                    return Step::Records { partition: index, records, cursor: self.cursor(partitions) };
                }
            }
        }
        self.idle_step(shared.now)
    }

    fn idle_step(&self, now: Instant) -> Step {
        if self.pinned.is_empty() {
            return Step::CaughtUp;
        }
        let must_ask_later = self
            .obstacles
            .values()
            .any(|it| matches!(it.cause, WaitCause::Unreadable(_) | WaitCause::NewerEpoch));
        let mut waits = self.obstacles.values().map(|it| it.since).chain(self.jobs.iter().map(|it| it.since));
        if must_ask_later || waits.any(|since| now.since(since) < PATIENCE) {
            Step::Blocked
        } else {
            Step::Waiting
        }
    }

    /// Scans `page` starting at `from`. Returns the records that match the stream's keys, and the offset at
    /// which to continue.
    fn read(&self, page: &Page, from: Offset, bytes_max: usize, id_bytes: usize) -> (Vec<Record>, Offset) {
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
            if may_match && self.follows(record) {
                bytes += memory_of(record) + id_bytes;
                if bytes > bytes_max && !records.is_empty() {
                    return (records, record.offset);
                }
                records.push(record.clone());
            }
        }
        (records, page.records.get(last).map_or(page.end, |record| record.offset))
    }

    fn follows(&self, record: &Record) -> bool {
        let keys = &self.subscription.keys;
        keys.is_empty() || key::name_in(record).is_some_and(|name| keys.iter().any(|it| **it == *name))
    }

    pub(super) fn move_to(&mut self, partition: &Partition, offset: Offset) {
        let index = partition.id.partition;
        if partition.head == Some(offset) {
            self.unpin(index);
        } else {
            self.pinned.insert(index, Place::At(offset, partition.leadership.epoch));
            self.obstacles.remove(&index);
        }
    }

    fn unpin(&mut self, partition: PartitionIndex) {
        self.pinned.remove(&partition);
        self.obstacles.remove(&partition);
        if self.pinned.is_empty() {
            // Replace the maps to free their memory while the stream is idle.
            self.pinned = SortedMap::new();
            self.obstacles = SortedMap::new();
            self.subscription.is_replay = false;
            self.subscription.pays_for_search = false;
        }
    }

    fn await_election(&mut self, partition: &Partition, shared: &mut Shared) {
        let index = partition.id.partition;
        match self.obstacles.get(&index).map(|it| it.since.max(shared.cut_off_at)) {
            None => self.note_obstacle(index, WaitCause::NewerEpoch, shared.now),
            Some(since) if shared.now.since(since) >= ELECTION_NEWS_MAX => self.ask(partition, shared),
            Some(_) => {}
        }
    }

    fn ask(&mut self, partition: &Partition, shared: &mut Shared) {
        let index = partition.id.partition;
        let Some(leader) = partition.leadership.leader else { return };
        let has_just_failed = self.obstacles.get(&index).is_some_and(|it| shared.now < it.retry_at);
        if has_just_failed || self.jobs.iter().any(|job| job.leader == leader) {
            return;
        }
        self.jobs.push(OwnJob { leader, partition: index, since: shared.now });
        let queue = QueueId { leader, is_for_replays: self.subscription.is_replay };
        shared.effects.extend(shared.queues.push(queue, &self.subscription.client, self.id, index));
    }

    pub(super) fn end_job(&mut self, partition: PartitionIndex) {
        self.jobs.retain(|job| job.partition != partition);
    }

    pub(super) fn note_obstacle(&mut self, partition: PartitionIndex, cause: WaitCause, now: Instant) {
        let since = self.obstacles.get(&partition).map_or(now, |obstacle| obstacle.since);
        let retry_at = if matches!(cause, WaitCause::Unreadable(_)) { now + RETRY_PAUSE } else { now };
        self.obstacles.insert(partition, Obstacle { cause, since, retry_at });
    }

    pub(super) fn wait(&self, now: Instant) -> Option<Wait> {
        let obstacles = self.obstacles.iter().map(|(partition, it)| (*partition, it.cause, it.since));
        let jobs = self.jobs.iter().map(|job| (job.partition, WaitCause::Backlog, job.since));
        let mut waits = obstacles.chain(jobs).filter(|(partition, ..)| self.pinned.contains_key(partition));
        let (partition, cause, _) = waits.find(|(.., since)| now.since(*since) >= PATIENCE)?;
        Some(Wait { partition, cause })
    }
}
