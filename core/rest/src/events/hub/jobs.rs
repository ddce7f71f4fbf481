//! Schedules the requests that lagging streams need to send to partition leaders. A few worker tasks per leader
//! serve all streams.
//!
//! A stream enqueues only its id and partition. The request is determined when a worker dequeues that entry,
//! and by then the response for another stream has often made it unnecessary. Thousands of streams that resume
//! together therefore cause only a few fetches.

use super::feed::FeedPartition;
use super::pages::{PageOrigin, RecordPage};
use super::requirement::{ReadRequirement, next_requirement};
use super::stream::HubStream;
use super::{HubEffect, PartitionSource, StallCause, StreamHub, StreamId, current_feed};
use crate::events::{GapCause, OffsetGap, PrecedingRecord, StreamPosition};
use highwater_core::guard;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_protocol::ErrorCode;
use std::collections::VecDeque;
use std::sync::Arc;

const WORKERS_MAX: usize = 4;

/// Identifies a queue of requests that lagging event streams need to send to one leader broker. Each queue has
/// its own worker tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueueId {
    pub leader: BrokerId,
    /// Whether the queue serves streams that replay old records. Replays may wait for an object store, and must
    /// not delay streams that are resuming or following a leader change.
    pub is_for_replays: bool,
}

/// A request that a worker sends to a partition leader on behalf of a lagging stream.
#[derive(Debug)]
pub struct LeaderJob {
    pub source: PartitionSource,
    pub query: LeaderQuery,
    stream: StreamId,
}

impl LeaderJob {
    /// Returns the reply to a [`LeaderQuery::Verify`] of `offset` and `epoch` if the leader's log, which ends at
    /// `log_end`, contains that position. With `None`, the worker must reply with the start of the current epoch.
    pub fn verified_end(&self, offset: Offset, epoch: LeaderEpoch, log_end: Offset) -> Option<Offset> {
        // A negative end means that the log does not know the epoch, which is no evidence of truncation.
        let is_reached = log_end >= offset || log_end < Offset::ZERO;
        guard!(StreamPositionEpoch, epoch == self.source.epoch && is_reached).then(|| log_end.max(offset))
    }
}

/// The information that a [`LeaderJob`] requests from a partition leader.
#[derive(Clone, Copy, Debug)]
pub enum LeaderQuery {
    /// Fetches the records starting at this offset.
    Records(Offset),
    /// Looks up the offset for `time`, or uses `head`, the offset from which the node fetches new records, if
    /// all records are older. The result is then moved `back` offsets earlier, but not before the log start
    /// offset.
    Offset { time: Timestamp, head: Offset, back: i32 },
    /// Looks up the end offset of this leader epoch in the leader's log.
    EpochEnd(LeaderEpoch),
    /// Checks whether the leader's log has reached a stream's position, given as offset and leader epoch.
    ///
    /// If the epoch is the leader's current one and the log has reached the offset, the reply is the log end
    /// offset. If the leader's log does not know that epoch, the reply is the given offset. Otherwise the
    /// position is presumed to come from another history, as after a restore of the cluster from a copy, and
    /// the reply is the start offset of the current epoch.
    Verify(Offset, LeaderEpoch),
}

/// A partition leader's reply to a [`LeaderQuery`].
#[derive(Debug)]
pub enum LeaderReply {
    Page(RecordPage),
    /// The offset that an `Offset`, `EpochEnd` or `Verify` query returned; −1 if the leader does not know the
    /// epoch of an `EpochEnd` query. For a `Records` query, this means that the fetch was out of range, and
    /// holds the log start offset.
    Offset(Offset),
    Failed(ErrorCode),
}

#[derive(Debug, Default)]
pub(super) struct JobQueues(SortedMap<QueueId, JobQueue>);

type QueuedJob = (StreamId, PartitionIndex);

#[derive(Debug, Default)]
struct JobQueue {
    /// The clients that have queued jobs, in the order in which workers will serve them.
    round_robin: VecDeque<Arc<str>>,
    queued_jobs: SortedMap<Arc<str>, VecDeque<QueuedJob>>,
    workers: usize,
}

impl JobQueues {
    pub(super) fn push(
        &mut self,
        id: QueueId,
        client: &Arc<str>,
        stream: StreamId,
        partition: PartitionIndex,
    ) -> Option<HubEffect> {
        let queue = self.0.entry(id).or_default();
        let queued_jobs = queue.queued_jobs.entry(client.clone()).or_default();
        if queued_jobs.is_empty() {
            queue.round_robin.push_back(client.clone());
        }
        queued_jobs.push_back((stream, partition));
        assert_eq!(queue.round_robin.len(), queue.queued_jobs.len(), "each client is in the rotation once");
        if queue.workers == WORKERS_MAX {
            return None;
        }
        queue.workers += 1;
        Some(HubEffect::StartWorker(id))
    }

    /// Dequeues the stream and partition that a worker of queue `id` serves next, rotating between clients.
    /// Returns `None` if the queue is empty, and then counts the calling worker as exited.
    fn pop(&mut self, id: QueueId) -> Option<QueuedJob> {
        let queue = self.0.get_mut(&id)?;
        debug_assert!(queue.workers > 0, "only a running worker dequeues jobs");
        let Some(client) = queue.round_robin.pop_front() else {
            assert!(queue.queued_jobs.is_empty(), "a worker exits only when no job is queued");
            queue.workers -= 1;
            return None;
        };
        let queued_jobs =
            queue.queued_jobs.get_mut(&client).expect("every client in the rotation has queued jobs");
        let queued_job = queued_jobs.pop_front();
        if queued_jobs.is_empty() {
            queue.queued_jobs.remove(&client);
        } else {
            queue.round_robin.push_back(client);
        }
        queued_job
    }
}

/// Methods for the worker tasks, which send requests to partition leaders on behalf of lagging event streams.
impl StreamHub {
    /// Returns the next request that a worker task of `queue` sends to the leader for a lagging stream. Skips
    /// queued entries that no longer need a request. `None` means that the queue is empty and the worker must
    /// exit.
    pub fn next_job(&mut self, queue: QueueId) -> Option<LeaderJob> {
        loop {
            let (id, index) = self.context.queues.pop(queue)?;
            let Some(feed) = self.feeds.get_mut(&id.topic) else { continue };
            let Some(stream) = feed.streams.get_mut(&id.serial) else { continue };
            let partition = &feed.partitions[index.0 as usize];
            if partition.leadership.leader != Some(queue.leader) {
                continue;
            }
            let requirement = stream
                .pinned
                .get(&index)
                .map(|position| next_requirement(*position, partition, &self.context.pages));
            if let Some(ReadRequirement::Query(query) | ReadRequirement::MetadataUpdate(query)) = requirement
            {
                return Some(LeaderJob { source: partition.source(&feed.name), query, stream: id });
            }
            stream.end_job(index);
            self.context.effects.push(HubEffect::Wake(id.serial));
        }
    }

    pub fn finish_job(&mut self, job: &LeaderJob, reply: LeaderReply) {
        let Some(feed) = current_feed(&mut self.feeds, &job.source) else { return };
        let index = job.source.partition.partition;
        let partition = &mut feed.partitions[index.0 as usize];
        let mut stream = feed.streams.get_mut(&job.stream.serial);
        let mut failure = None;
        match (job.query, reply) {
            (_, LeaderReply::Failed(code)) => failure = Some(code),
            (_, LeaderReply::Page(page)) if page.start == page.end => {
                failure = Some(ErrorCode::RequestTimedOut);
            }
            (_, LeaderReply::Page(mut page)) => {
                if let Some(stream) = stream.as_mut().filter(|it| it.subscription.is_charged_for_search) {
                    stream.fetched_bytes += page.buffer_bytes;
                }
                // Drop the records beyond the head, because only the reader may advance the head.
                page.truncate(partition.head.unwrap_or(page.start));
                self.context.pages.insert(partition.id, page, PageOrigin::Backlog, self.context.now);
            }
            (LeaderQuery::Records(offset), LeaderReply::Offset(log_start)) if offset < log_start => {
                partition.log_start = partition.log_start.max(log_start);
            }
            (LeaderQuery::Records(_), LeaderReply::Offset(_)) => failure = Some(ErrorCode::OffsetOutOfRange),
            (LeaderQuery::EpochEnd(epoch), LeaderReply::Offset(end)) => {
                // If the leader does not know the epoch, there is no evidence of truncation.
                partition.epoch_ends.insert(epoch, if end < Offset::ZERO { Offset(i64::MAX) } else { end });
            }
            (LeaderQuery::Offset { .. } | LeaderQuery::Verify(..), LeaderReply::Offset(resolved)) => {
                partition.verified_end = partition.verified_end.max(resolved);
                if let Some(stream) = &mut stream {
                    resolve_position(stream, partition, job.query, resolved);
                }
            }
        }
        if let LeaderQuery::Records(offset) = job.query
            && failure.is_some()
        {
            partition.failed_fetch_offset = Some(offset);
        }
        let Some(stream) = stream else { return };
        stream.end_job(index);
        if let Some(code) = failure
            && stream.pinned.contains_key(&index)
        {
            stream.record_stall(index, StallCause::Unreadable(code), self.context.now);
        }
        self.context.effects.push(HubEffect::Wake(job.stream.serial));
    }
}

/// Updates a stream's position from `resolved`, the offset that the leader returned for `query`. Does nothing
/// if the stream has moved since the query.
///
/// After a timestamp lookup, the stream moves to `resolved`. After a `Verify` query, the stream keeps its
/// offset and adopts the current leader epoch, unless the offset is beyond `resolved`. In that case a
/// truncation gap is queued, which later moves the stream back to `resolved`.
fn resolve_position(stream: &mut HubStream, partition: &FeedPartition, query: LeaderQuery, resolved: Offset) {
    let index = partition.id.partition;
    match (query, stream.pinned.get(&index).copied()) {
        (LeaderQuery::Offset { .. }, Some(StreamPosition::Lookup(_) | StreamPosition::Before(..))) => {
            stream.move_to(partition, resolved, PrecedingRecord::Unknown);
        }
        (LeaderQuery::Verify(from, epoch), Some(StreamPosition::At(offset, position_epoch, preceding)))
            if offset == from && position_epoch == epoch =>
        {
            if guard!(StreamPositionEpoch, from <= resolved) {
                stream.move_to(partition, from, preceding);
            } else {
                stream.subscription.is_replay = true;
                stream.pending_truncations.push(OffsetGap {
                    partition: index,
                    from,
                    to: resolved,
                    cause: GapCause::Truncated,
                });
            }
        }
        _ => {}
    }
}
