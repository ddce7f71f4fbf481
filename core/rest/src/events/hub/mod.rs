//! Multiplexes all event streams of a node onto shared fetches. The host calls the [`StreamHub`] under one
//! lock, and executes the resulting [`HubEffect`]s. *Readers* are host tasks that fetch new records, *workers*
//! are host tasks that fetch older records, and both put them into a shared cache of record *pages*.
//!
//! ```text
//!  readers ── new records ──▶ ┌───────┐
//!                             │ pages │ ◀── next_step ── streams, each at its client's pace
//!  workers ── older ones ───▶ └───────┘                     │
//!     ▲───────────────────── jobs, if a page is missing ────┘
//! ```
//!
//! A stream has no record queue of its own, so a slow stream uses no extra memory and delays no other stream.
//! The *head* of a partition is the next offset that its reader fetches. In each partition, a stream is in one
//! of two states:
//!
//! - *At the head*: the stream's position advances with the head. The stream becomes pinned when a record with
//!   one of its keys arrives, or when the partition gets a new leader.
//! - *Pinned*: the stream has its own position, and reads from there until it is at the head again. A stream
//!   that resumes from an earlier position starts in this state.

mod feed;
mod jobs;
mod pages;
mod requirement;
mod stalls;
mod stream;

pub use jobs::{LeaderJob, LeaderQuery, LeaderReply, QueueId};
pub use pages::{PageCacheLimits, RecordPage};
pub use stalls::{STALL_REPORT_DELAY, StallCause, StreamStall};
pub use stream::{METADATA_PROPAGATION_MAX, StreamStep, StreamSubscription};

use super::{StreamCursor, StreamPosition};
use crate::{RestApiError, RestErrorCode};
use feed::TopicFeed;
use highwater_core::guard;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Instant;
use jobs::JobQueues;
use pages::PageCache;
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of tasks that fetch new records from one leader broker. Each topic is assigned to one of
/// these reader tasks. The limit bounds the number of connections, while most topics still get a reader of
/// their own.
const READERS_PER_LEADER: usize = 16;

/// How long the node keeps fetching a topic after the topic's last event stream has closed, in case the client
/// reconnects.
const LINGER: Duration = Duration::from_secs(3);

/// The delay before a failed request to a leader is retried.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Identifies an event stream within its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId {
    pub serial: u64,
    pub topic: TopicId,
}

/// Identifies a reader: a background task that fetches new records from one leader broker for the node's event
/// streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReaderId {
    pub leader: BrokerId,
    reader_index: usize,
}

/// The leader and leader epoch of a partition, according to the local metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderAndEpoch {
    pub leader: Option<BrokerId>,
    pub epoch: LeaderEpoch,
}

/// The partition and leader epoch to put into a request to the leader. The leader must validate the epoch.
#[derive(Clone, Debug)]
pub struct PartitionSource {
    pub topic: Arc<str>,
    pub partition: TopicPartition,
    pub epoch: LeaderEpoch,
}

/// An action that the [`StreamHub`], which multiplexes a node's event streams onto shared fetches, requests
/// from the HTTP server that runs it.
#[derive(Clone, Copy, Debug)]
pub enum HubEffect {
    /// Wake the stream with this serial number, so that it calls [`StreamHub::next_step`].
    Wake(u64),
    /// Start a reader task, which fetches the partitions from [`StreamHub::assignment`] until that method
    /// returns `None`.
    StartReader(ReaderId),
    /// Start a worker task, which executes the jobs from [`StreamHub::next_job`] until that method returns
    /// `None`.
    StartWorker(QueueId),
}

/// Serves all server-sent event streams of a node from shared fetches. It holds each stream's positions, and
/// decides what the node fetches and what each stream sends next. See the [module documentation](self).
#[derive(Debug)]
pub struct StreamHub {
    feeds: SortedMap<TopicId, TopicFeed>,
    readers: SortedSet<ReaderId>,
    context: HubContext,
    serial: u64,
}

/// The state that the event streams of all topics share: the cache of fetched records, the queues of requests
/// to leaders, the actions that the HTTP server has yet to execute, and the current time.
#[derive(Debug)]
struct HubContext {
    pages: PageCache,
    queues: JobQueues,
    effects: Vec<HubEffect>,
    now: Instant,
    /// The last time at which the node was reported as disconnected from its cluster, or `Instant::ZERO` if it
    /// never was. A stream's timeout for newer metadata runs only from this time.
    disconnected_at: Instant,
}

/// Methods for time, effects and metadata updates.
impl StreamHub {
    pub fn new(limits: PageCacheLimits) -> Self {
        let pages = PageCache::new(limits);
        let context = HubContext {
            pages,
            queues: JobQueues::default(),
            effects: Vec::new(),
            now: Instant::ZERO,
            disconnected_at: Instant::ZERO,
        };
        Self { feeds: SortedMap::new(), readers: SortedSet::new(), context, serial: 0 }
    }

    /// Sets the current time for subsequent calls.
    pub const fn set_time(&mut self, now: Instant) {
        self.context.now = now;
    }

    /// Records that the node is currently disconnected from its cluster, so its metadata may be stale.
    pub const fn mark_disconnected(&mut self) {
        self.context.disconnected_at = self.context.now;
    }

    pub fn take_effects(&mut self) -> Vec<HubEffect> {
        std::mem::take(&mut self.context.effects)
    }

    /// Returns the topics that are being fetched for event streams.
    pub fn topics(&self) -> Vec<TopicId> {
        self.feeds.keys().copied().collect()
    }

    /// Starts fetching a topic, or applies newer leader metadata to a topic that is already being fetched.
    pub fn update_topic(&mut self, id: TopicId, name: &Arc<str>, partitions: &[LeaderAndEpoch]) {
        if !self.feeds.contains_key(&id) {
            let load = |reader_index: &usize| {
                self.feeds.values().filter(|feed| feed.reader_index == *reader_index).count()
            };
            let reader_index = (0..READERS_PER_LEADER).min_by_key(load).unwrap_or(0);
            self.feeds.insert(id, TopicFeed::new(id, name.clone(), reader_index, self.context.now));
        }
        let feed = self.feeds.get_mut(&id).expect("inserted above");
        feed.update(partitions, &mut self.context);
        for leader in partitions.iter().filter_map(|partition| partition.leader) {
            let reader = ReaderId { leader, reader_index: feed.reader_index };
            if self.readers.insert(reader) {
                self.context.effects.push(HubEffect::StartReader(reader));
            }
        }
    }

    /// Stops fetching a topic and ends its streams.
    pub fn remove_topic(&mut self, id: TopicId) {
        let Some(feed) = self.feeds.remove(&id) else { return };
        feed.wake_all(&mut self.context);
        for partition in &feed.partitions {
            self.context.pages.remove_partition(partition.id);
        }
    }

    /// Evicts expired records from the cache, stops fetching topics that have had no stream for `LINGER`, and
    /// detects stalled partitions. Must be called several times per second.
    pub fn tick(&mut self) {
        let now = self.context.now;
        self.context.pages.evict(now);
        if cfg!(debug_assertions) {
            self.context.pages.assert_invariants();
        }
        let mut unused = Vec::new();
        for feed in self.feeds.values_mut() {
            feed.update_stalls(&mut self.context);
            if feed.streams.is_empty() && now.since(feed.used_at) >= LINGER {
                unused.push(feed.id);
            }
        }
        for id in unused {
            self.remove_topic(id);
        }
    }
}

/// Methods that the streams' tasks call.
impl StreamHub {
    /// Opens an event stream at the positions in `cursor`. Selected partitions that `cursor` lacks are treated
    /// as new, and are read from offset 0. Fails if `topic` has not been added with
    /// [`StreamHub::update_topic`], or if the subscription selects a nonexistent partition or too many
    /// partitions.
    pub fn open(
        &mut self,
        topic: TopicId,
        subscription: StreamSubscription,
        cursor: &StreamCursor,
    ) -> Result<StreamId, RestApiError> {
        let feed = self.feeds.get_mut(&topic).ok_or_else(topic_deleted_error)?;
        subscription.selection.check(&feed.name, feed.partitions.len())?;
        self.serial += 1;
        let id = StreamId { serial: self.serial, topic };
        feed.add(stream::HubStream::new(id, subscription, cursor, &feed.partitions));
        Ok(id)
    }

    /// Looks up the fingerprints for a new stream's first event id. Returns whether the lookups are complete; if
    /// not, the stream is woken when it should call this method again.
    pub fn load_fingerprints(&mut self, id: StreamId) -> bool {
        let Some(feed) = self.feeds.get_mut(&id.topic) else { return true };
        let Some(stream) = feed.streams.get_mut(&id.serial) else { return true };
        stream.load_fingerprints(&mut feed.partitions, &mut self.context)
    }

    pub fn close(&mut self, id: StreamId) {
        if let Some(feed) = self.feeds.get_mut(&id.topic) {
            feed.remove(id.serial, self.context.now);
        }
    }

    /// Returns the stream's next action, such as records to send, and advances the stream past those records.
    /// The records take at most `bytes_max`, except that the first is returned regardless of its size. Fails,
    /// which ends the stream, if the topic was deleted or the stream now has too many partitions.
    pub fn next_step(&mut self, id: StreamId, bytes_max: usize) -> Result<StreamStep, RestApiError> {
        let feed = self.feeds.get_mut(&id.topic).ok_or_else(topic_deleted_error)?;
        let stream = feed.streams.get_mut(&id.serial).ok_or_else(topic_deleted_error)?;
        stream.subscription.selection.check(&feed.name, feed.partitions.len())?;
        Ok(stream.next_step(&mut feed.partitions, &mut self.context, bytes_max))
    }

    /// Moves a stream back to `position`, so that it rereads records that it could not send.
    pub fn rewind(&mut self, id: StreamId, partition: PartitionIndex, position: StreamPosition) {
        if let Some(stream) = self.feeds.get_mut(&id.topic).and_then(|feed| feed.streams.get_mut(&id.serial))
        {
            stream.pinned.insert(partition, position);
        }
    }

    /// Returns and resets the number of bytes that were fetched to search old records for a stream's keys.
    /// These bytes count against the user's quota.
    pub fn take_searched_bytes(&mut self, id: StreamId) -> usize {
        let stream = self.feeds.get_mut(&id.topic).and_then(|feed| feed.streams.get_mut(&id.serial));
        stream.map_or(0, |stream| std::mem::take(&mut stream.searched_bytes))
    }

    /// Returns the partition's head: the position from which the node fetches the next new records for its
    /// event streams. Returns `None` if the head is not known yet, or if the partition is not being fetched.
    pub fn head(&self, topic: TopicId, partition: PartitionIndex) -> Option<StreamPosition> {
        self.feeds.get(&topic)?.partitions.get(partition.0 as usize)?.head_position()
    }

    /// Returns a stream's current position in all its partitions, or `None` if the stream does not exist.
    pub fn cursor(&self, id: StreamId) -> Option<StreamCursor> {
        let feed = self.feeds.get(&id.topic)?;
        Some(feed.streams.get(&id.serial)?.cursor(&feed.partitions))
    }

    /// Returns a partition in which the stream has been unable to progress for at least `STALL_REPORT_DELAY`,
    /// with the cause, so that the client can be notified. Returns `None` if there is no such partition.
    pub fn stall(&self, id: StreamId) -> Option<StreamStall> {
        let feed = self.feeds.get(&id.topic)?;
        let stream = feed.streams.get(&id.serial)?;
        let topic_stall =
            feed.stalls.iter().find(|stall| stream.subscription.selection.contains(stall.partition));
        topic_stall.copied().or_else(|| stream.reportable_stall(self.context.now))
    }
}

/// Methods for the reader tasks, which fetch new records from leaders. Results from an earlier leader epoch are
/// ignored.
impl StreamHub {
    /// Returns the partitions that the fetch task `reader` should fetch now, each with its head, the offset to
    /// fetch from. Partitions in retry backoff are omitted. If a head is unknown, the task must look it up and
    /// call [`StreamHub::init_head`]. `None` means that the task has no partitions left and must exit.
    pub fn assignment(&mut self, reader: ReaderId) -> Option<Vec<(PartitionSource, Option<Offset>)>> {
        let mut assignment = None;
        for feed in self.feeds.values().filter(|feed| feed.reader_index == reader.reader_index) {
            for partition in feed.partitions.iter().filter(|it| it.leadership.leader == Some(reader.leader)) {
                let due = assignment.get_or_insert_with(Vec::new);
                if partition.retry_at <= self.context.now {
                    due.push((partition.source(&feed.name), partition.head));
                }
            }
        }
        if assignment.is_none() {
            self.readers.remove(&reader);
        }
        assignment
    }

    /// Sets the offset from which a partition's new records are fetched (its head), unless that offset is
    /// already known. The fetch task passes the last stable offset.
    pub fn init_head(&mut self, source: &PartitionSource, head: Offset) {
        if let Some(feed) = current_feed(&mut self.feeds, source) {
            feed.init_head(source.partition.partition, head, &mut self.context);
        }
    }

    /// Caches the newly fetched records in `page`, advances the partition's fetch offset past them, and wakes
    /// the streams that may need them. `page` may be empty. `is_blocked_by_transaction` is `true` if an open
    /// transaction hides later records.
    pub fn on_fetched(
        &mut self,
        source: &PartitionSource,
        page: RecordPage,
        log_start: Offset,
        is_blocked_by_transaction: bool,
    ) {
        if let Some(feed) = current_feed(&mut self.feeds, source) {
            let index = source.partition.partition;
            let is_stalled = is_blocked_by_transaction && page.start == page.end;
            feed.partition(index).record_response(log_start, is_stalled, self.context.now);
            feed.append(index, page, &mut self.context);
        }
    }

    /// Delays the next fetch of a partition whose leader returned an error or is unreachable.
    pub fn on_fetch_failed(&mut self, source: &PartitionSource) {
        if let Some(feed) = current_feed(&mut self.feeds, source) {
            feed.partition(source.partition.partition).retry_at = self.context.now + RETRY_BACKOFF;
        }
    }

    /// Discards a partition's fetch offset (its head) and cached records, because the records at that offset
    /// are deleted or corrupt. After a backoff, fetching restarts at the end of the log. Each stream keeps its
    /// position, and reports its own gap when it reaches the missing records.
    pub fn on_head_lost(&mut self, source: &PartitionSource) {
        if let Some(feed) = current_feed(&mut self.feeds, source) {
            feed.restart(source.partition.partition, &mut self.context);
        }
        self.on_fetch_failed(source);
    }
}

/// Returns the state of the topic that a request to a leader, described by `source`, was sent for. Returns
/// `None` if the response is stale, because the topic was removed or the partition's leader epoch has changed.
fn current_feed<'a>(
    feeds: &'a mut SortedMap<TopicId, TopicFeed>,
    source: &PartitionSource,
) -> Option<&'a mut TopicFeed> {
    let feed = feeds.get_mut(&source.partition.topic_id)?;
    let partition = feed.partitions.get(source.partition.partition.0 as usize)?;
    guard!(StreamResponseEpoch, partition.leadership.epoch == source.epoch).then_some(feed)
}

fn topic_deleted_error() -> RestApiError {
    RestApiError::new(RestErrorCode::TopicNotFound, "The topic was deleted.")
}
