//! All streams of a node, as a polled object: the host calls it under one lock, and carries out its [`Effect`]s.
//!
//! ```text
//!  readers ── new records ──▶ ┌───────┐
//!                             │ pages │ ◀── next_step ── streams, each at its client's pace
//!  workers ── older ones ───▶ └───────┘                     │
//!     ▲───────────────────── jobs, if a page is missing ────┘
//! ```
//!
//! A stream has no queue of records, so a slow one costs nothing and delays nobody. It stands at the head of each partition and
//! moves with it, until a record with its key arrives. That *pins* it: it gets a place of its own, and reads from there to the head.
//! A stream that resumes, or whose partition gets a new leader, is pinned in the same way.

mod feed;
mod jobs;
mod pages;
mod stream;
mod waits;

pub use jobs::{Answer, Job, Question, QueueId};
pub use pages::{MemoryLimits, Page};
pub use stream::{Step, Subscription};
pub use waits::{PATIENCE, Wait, WaitCause};

use super::{Cursor, Place};
use crate::{Code, Problem};
use feed::Feed;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Instant;
use jobs::Queues;
use pages::Pages;
use std::sync::Arc;
use std::time::Duration;

/// Topics are spread over this many readers for each leader. That bounds the connections, and keeps most topics apart.
const LANES: usize = 16;

/// How long a topic is still read after its last stream, whose client may be reconnecting.
const LINGER: Duration = Duration::from_secs(3);

/// The pause before a leader that has refused is asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Names a stream within its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId {
    pub serial: u64,
    pub topic: TopicId,
}

/// Names a task that waits for new records at one leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReaderId {
    pub leader: BrokerId,
    lane: usize,
}

/// Who leads a partition, by the node's metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    pub leader: Option<BrokerId>,
    pub epoch: LeaderEpoch,
}

/// A partition as a request names it. The leader must check the epoch.
#[derive(Clone, Debug)]
pub struct Source {
    pub topic: Arc<str>,
    pub partition: TopicPartition,
    pub epoch: LeaderEpoch,
}

/// What the host has to do.
#[derive(Clone, Copy, Debug)]
pub enum Effect {
    /// Have the stream with this serial number call [`Hub::next_step`].
    Wake(u64),
    /// Call [`Hub::assignment`] and fetch, until there is none.
    StartReader(ReaderId),
    /// Call [`Hub::next_job`] and answer it, until there is none.
    StartWorker(QueueId),
}

/// See the [module](self).
#[derive(Debug)]
pub struct Hub {
    feeds: SortedMap<TopicId, Feed>,
    readers: SortedSet<ReaderId>,
    shared: Shared,
    serial: u64,
}

/// What the topics have in common.
#[derive(Debug)]
struct Shared {
    pages: Pages,
    queues: Queues,
    effects: Vec<Effect>,
    now: Instant,
    /// When the node was last out of contact with its cluster.
    cut_off_at: Instant,
}

/// Time, effects and metadata.
impl Hub {
    pub fn new(limits: MemoryLimits) -> Self {
        let pages = Pages::new(limits);
        let shared = Shared {
            pages,
            queues: Queues::default(),
            effects: Vec::new(),
            now: Instant::ZERO,
            cut_off_at: Instant::ZERO,
        };
        Self { feeds: SortedMap::new(), readers: SortedSet::new(), shared, serial: 0 }
    }

    /// Sets the time for the calls that follow.
    pub const fn set_time(&mut self, now: Instant) {
        self.shared.now = now;
    }

    /// The node's metadata may be out of date at this time.
    pub const fn note_cut_off(&mut self) {
        self.shared.cut_off_at = self.shared.now;
    }

    pub fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.shared.effects)
    }

    /// The topics that are read.
    pub fn topics(&self) -> Vec<TopicId> {
        self.feeds.keys().copied().collect()
    }

    /// Begins to read a topic, or takes newer metadata of it.
    pub fn update_topic(&mut self, id: TopicId, name: &Arc<str>, partitions: &[Leadership]) {
        if !self.feeds.contains_key(&id) {
            let load = |lane: &usize| self.feeds.values().filter(|feed| feed.lane == *lane).count();
            let lane = (0..LANES).min_by_key(load).unwrap_or(0);
            self.feeds.insert(id, Feed::new(id, name.clone(), lane, self.shared.now));
        }
        let feed = self.feeds.get_mut(&id).expect("inserted above");
        feed.update(partitions, &mut self.shared);
        for leader in partitions.iter().filter_map(|partition| partition.leader) {
            let reader = ReaderId { leader, lane: feed.lane };
            if self.readers.insert(reader) {
                self.shared.effects.push(Effect::StartReader(reader));
            }
        }
    }

    /// Stops reading a topic, and ends its streams.
    pub fn remove_topic(&mut self, id: TopicId) {
        let Some(feed) = self.feeds.remove(&id) else { return };
        feed.wake_all(&mut self.shared);
        for partition in &feed.partitions {
            self.shared.pages.forget(partition.id);
        }
    }

    /// Frees what has grown old, and notices partitions that stand still. Call it several times a second.
    pub fn tick(&mut self) {
        let now = self.shared.now;
        self.shared.pages.evict(now);
        let mut unused = Vec::new();
        for feed in self.feeds.values_mut() {
            feed.note_waits(&mut self.shared);
            if feed.streams.is_empty() && now.since(feed.used_at) >= LINGER {
                unused.push(feed.id);
            }
        }
        for id in unused {
            self.remove_topic(id);
        }
    }
}

/// What streams call.
impl Hub {
    /// Adds a stream to a topic that is read. Partitions that the cursor lacks are new, and read from offset 0.
    pub fn open(
        &mut self,
        topic: TopicId,
        subscription: Subscription,
        cursor: &Cursor,
    ) -> Result<StreamId, Problem> {
        let feed = self.feeds.get_mut(&topic).ok_or_else(deleted)?;
        subscription.selection.check(&feed.name, feed.partitions.len())?;
        self.serial += 1;
        let id = StreamId { serial: self.serial, topic };
        feed.add(stream::Stream::new(id, subscription, cursor, &feed.partitions));
        Ok(id)
    }

    pub fn close(&mut self, id: StreamId) {
        if let Some(feed) = self.feeds.get_mut(&id.topic) {
            feed.remove(id.serial, self.shared.now);
        }
    }

    /// What a stream sends next, with records of about `bytes_max`. The stream moves past them. An error ends it.
    pub fn next_step(&mut self, id: StreamId, bytes_max: usize) -> Result<Step, Problem> {
        let feed = self.feeds.get_mut(&id.topic).ok_or_else(deleted)?;
        let stream = feed.streams.get_mut(&id.serial).ok_or_else(deleted)?;
        stream.subscription.selection.check(&feed.name, feed.partitions.len())?;
        Ok(stream.next_step(&mut feed.partitions, &mut self.shared, bytes_max))
    }

    /// Goes back to records that the stream has taken, but could not send.
    pub fn rewind(&mut self, id: StreamId, partition: PartitionIndex, place: Place) {
        if let Some(stream) = self.feeds.get_mut(&id.topic).and_then(|feed| feed.streams.get_mut(&id.serial))
        {
            stream.pinned.insert(partition, place);
        }
    }

    /// What was fetched to search it for a stream's keys, since the last call. That counts towards the user's quota.
    pub fn take_searched_bytes(&mut self, id: StreamId) -> usize {
        let stream = self.feeds.get_mut(&id.topic).and_then(|feed| feed.streams.get_mut(&id.serial));
        stream.map_or(0, |stream| std::mem::take(&mut stream.searched_bytes))
    }

    /// How far a partition has been read.
    pub fn head(&self, topic: TopicId, partition: PartitionIndex) -> Option<Place> {
        self.feeds.get(&topic)?.partitions.get(partition.0 as usize)?.head_place()
    }

    /// Where a stream stands.
    pub fn cursor(&self, id: StreamId) -> Option<Cursor> {
        let feed = self.feeds.get(&id.topic)?;
        Some(feed.streams.get(&id.serial)?.cursor(&feed.partitions))
    }

    /// What a stream has been waiting for long enough to tell its client.
    pub fn wait(&self, id: StreamId) -> Option<Wait> {
        let feed = self.feeds.get(&id.topic)?;
        let stream = feed.streams.get(&id.serial)?;
        let of_topic = feed.waits.iter().find(|wait| stream.subscription.selection.contains(wait.partition));
        of_topic.copied().or_else(|| stream.wait(self.shared.now))
    }
}

/// What readers call. An answer from an earlier leader epoch is ignored.
impl Hub {
    /// The partitions to fetch now, each from its head. One without a head needs [`Hub::found_head`]. `None` ends the reader.
    pub fn assignment(&mut self, reader: ReaderId) -> Option<Vec<(Source, Option<Offset>)>> {
        let mut assignment = None;
        for feed in self.feeds.values().filter(|feed| feed.lane == reader.lane) {
            for partition in feed.partitions.iter().filter(|it| it.leadership.leader == Some(reader.leader)) {
                let due = assignment.get_or_insert_with(Vec::new);
                if partition.retry_at <= self.shared.now {
                    due.push((partition.source(&feed.name), partition.head));
                }
            }
        }
        if assignment.is_none() {
            self.readers.remove(&reader);
        }
        assignment
    }

    /// Reading begins at the last stable offset.
    pub fn found_head(&mut self, source: &Source, head: Offset) {
        if let Some(feed) = current_feed(&mut self.feeds, source) {
            feed.found_head(source.partition.partition, head, &mut self.shared);
        }
    }

    /// A fetch from the head has brought this page, which may be empty. `is_held` if an open transaction hides later records.
    pub fn fetched(&mut self, source: &Source, page: Page, log_start: Offset, is_held: bool) {
        if let Some(feed) = current_feed(&mut self.feeds, source) {
            let index = source.partition.partition;
            let stands_still = is_held && page.start == page.end;
            feed.partition(index).answered(log_start, stands_still, self.shared.now);
            feed.append(index, page, &mut self.shared);
        }
    }

    /// The leader has refused, or cannot be reached.
    pub fn refused(&mut self, source: &Source) {
        if let Some(feed) = current_feed(&mut self.feeds, source) {
            feed.partition(source.partition.partition).retry_at = self.shared.now + RETRY_PAUSE;
        }
    }

    /// The records at the head are deleted or damaged. The reader starts again at the end, and each stream finds its own gap.
    pub fn lost_head(&mut self, source: &Source) {
        if let Some(feed) = current_feed(&mut self.feeds, source) {
            feed.restart(source.partition.partition, &mut self.shared);
        }
        self.refused(source);
    }
}

fn current_feed<'a>(feeds: &'a mut SortedMap<TopicId, Feed>, source: &Source) -> Option<&'a mut Feed> {
    let feed = feeds.get_mut(&source.partition.topic_id)?;
    let partition = feed.partitions.get(source.partition.partition.0 as usize)?;
    (partition.leadership.epoch == source.epoch).then_some(feed)
}

fn deleted() -> Problem {
    Problem::new(Code::TopicNotFound, "The topic was deleted.")
}
