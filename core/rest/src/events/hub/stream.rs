//! One stream's way from its places to the heads of its partitions.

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

/// One step looks at no more records than this, since it holds the lock of all streams.
const SCANNED_MAX: usize = 16_384;

/// A node that is in contact with its cluster hears of an election within this time.
const ELECTION_NEWS_MAX: Duration = Duration::from_secs(4);

/// About what a partition adds to each event's id.
const ID_BYTES: usize = 6;

/// What a stream reads, and for whom.
#[derive(Debug)]
pub struct Subscription {
    /// The [names](key::name) of the keys, or none for all records. Keys are sought in every selected partition, because
    /// clients hash them in different ways.
    pub keys: Vec<Vec<u8>>,
    pub selection: Selection,
    /// Clients take turns at the workers.
    pub client: Arc<str>,
    /// It began in the past or was sent back, and has not caught up yet.
    pub is_replay: bool,
    /// Until it has caught up, the records of other keys count towards the quota, too.
    pub pays_for_search: bool,
}

/// What a stream does next.
#[derive(Debug)]
pub enum Step {
    /// Send these. The id of each is the cursor, [advanced](Cursor::advance) past that record.
    Records { partition: PartitionIndex, records: Vec<Record>, cursor: Cursor },
    /// Send this, with the id of [`Hub::cursor`](super::Hub::cursor).
    Gap(Gap),
    /// Only other keys were found. Let others run, and ask again.
    Scanned,
    /// Wait to be woken, or ask again soon: only then is a failed job repeated, or a new wait told of.
    Blocked,
    /// It is behind, and will be woken when it can go on.
    Waiting,
    /// Wait to be woken.
    CaughtUp,
}

#[derive(Debug)]
pub(super) struct Stream {
    pub(super) id: StreamId,
    pub(super) subscription: Subscription,
    /// Of the keys, sorted.
    hashes: Vec<u32>,
    /// In all other partitions it stands at the head.
    pub(super) pinned: SortedMap<PartitionIndex, Place>,
    /// The partition to look at first.
    turn: PartitionIndex,
    /// At most one for each leader.
    jobs: Vec<OwnJob>,
    obstacles: SortedMap<PartitionIndex, Obstacle>,
    /// Where its jobs have found that it must go back.
    pub(super) setbacks: Vec<Gap>,
    /// What its jobs have fetched in search of its keys.
    pub(super) fetched_bytes: usize,
    /// They move here at the end of a page. If a quota held the stream back earlier, the page could be gone before it is read.
    pub(super) searched_bytes: usize,
}

#[derive(Debug)]
struct OwnJob {
    leader: BrokerId,
    partition: PartitionIndex,
    since: Instant,
}

#[derive(Debug)]
struct Obstacle {
    cause: WaitCause,
    since: Instant,
    retry_at: Instant,
}

/// What it takes to get on from a place.
pub(super) enum Need<'a> {
    /// The place is the head.
    Nothing,
    /// The head has to be found or to move. The cause is given if it lies with this stream.
    Head(Option<WaitCause>),
    Answer(Question),
    /// The node has to hear of the place's epoch. If it does not, this is to be asked.
    Election(Question),
    Jump(Gap),
    Read(&'a Page, Offset),
}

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

    /// The hashes of its keys, or one `None` if it follows all.
    pub(super) fn followed(&self) -> impl Iterator<Item = Option<u32>> {
        self.hashes.iter().copied().map(Some).chain(self.hashes.is_empty().then_some(None))
    }

    /// Keeps the stream at `place`, if it has moved with this partition's head so far. Returns whether it has.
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
                        // It finishes a page before it asks for others, which could displace this one.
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

    /// Its next records in a page, and the offset up to which it has looked.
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
            // An idle stream keeps no memory for its partitions.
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
