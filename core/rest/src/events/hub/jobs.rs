//! Schedules the requests that lagging streams need to send to partition leaders. A few worker tasks per leader
//! serve all streams.
//!
//! A stream enqueues only its id and partition. The request is determined when a worker dequeues that entry,
//! and by then the response for another stream has often made it unnecessary. Thousands of streams that resume
//! together therefore cause only a few fetches.

use super::feed::Partition;
use super::pages::{Origin, Page};
use super::stream::{Need, Stream, need};
use super::{Effect, Hub, Source, StreamId, WaitCause, current_feed};
use crate::events::{Gap, GapCause, Place};
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_protocol::ErrorCode;
use std::collections::VecDeque;
use std::sync::Arc;

const WORKERS_MAX: usize = 4;

/// Identifies a job queue. Each queue has its own worker tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueueId {
    pub leader: BrokerId,
    /// Whether the queue serves streams that replay old records. Replays may wait for an object store, and must
    /// not delay streams that are resuming or following a leader change.
    pub is_for_replays: bool,
}

/// A request that a worker sends to a partition leader on behalf of a lagging stream.
#[derive(Debug)]
pub struct Job {
    pub source: Source,
    pub question: Question,
    stream: StreamId,
}

/// The information that a [`LeaderJob`] requests from a partition leader.
#[derive(Clone, Copy, Debug)]
pub enum Question {
    /// Fetches the records starting at this offset.
    Records(Offset),
    /// Looks up the offset for `time`, or uses `head` if all records are older. The result is then moved `back`
    /// offsets earlier, but not before the log start offset.
    Offset { time: Timestamp, head: Offset, back: i32 },
    /// Looks up the end offset of this leader epoch in the leader's log.
    EpochEnd(LeaderEpoch),
    /// Checks whether the current leader can have served this offset and epoch. If so, the reply is its log end
    /// offset. If not, the cluster was restored from a copy and is reusing epochs, and the reply is the start
    /// offset of the current epoch.
    Verify(Offset, LeaderEpoch),
}

/// A partition leader's reply to a [`LeaderQuery`].
#[derive(Debug)]
pub enum Answer {
    Page(Page),
    /// The requested offset, or −1 if there is none. If a fetch was out of range, this is the log start offset.
    Offset(Offset),
    Failed(ErrorCode),
}

#[derive(Debug, Default)]
pub(super) struct Queues(SortedMap<QueueId, Queue>);

type Ticket = (StreamId, PartitionIndex);

#[derive(Debug, Default)]
struct Queue {
    /// The clients that have queued jobs, in the order in which workers will serve them.
    turns: VecDeque<Arc<str>>,
    tickets: SortedMap<Arc<str>, VecDeque<Ticket>>,
    workers: usize,
}

impl Queues {
    pub(super) fn push(
        &mut self,
        id: QueueId,
        client: &Arc<str>,
        stream: StreamId,
        partition: PartitionIndex,
    ) -> Option<Effect> {
        let queue = self.0.entry(id).or_default();
        let tickets = queue.tickets.entry(client.clone()).or_default();
        if tickets.is_empty() {
            queue.turns.push_back(client.clone());
        }
        tickets.push_back((stream, partition));
        if queue.workers == WORKERS_MAX {
            return None;
        }
        queue.workers += 1;
        Some(Effect::StartWorker(id))
    }

    /// Dequeues the next job, rotating between clients. On `None`, the calling worker is counted as exited.
    fn pop(&mut self, id: QueueId) -> Option<Ticket> {
        let queue = self.0.get_mut(&id)?;
        let Some(client) = queue.turns.pop_front() else {
            queue.workers -= 1;
            return None;
        };
        let tickets = queue.tickets.get_mut(&client).expect("every client in the rotation has queued jobs");
        let ticket = tickets.pop_front();
        if tickets.is_empty() {
            queue.tickets.remove(&client);
        } else {
            queue.turns.push_back(client);
        }
        ticket
    }
}

/// Methods that worker tasks call.
impl Hub {
    /// Returns the next job for a worker of `queue`. `None` means that the worker must exit.
    pub fn next_job(&mut self, queue: QueueId) -> Option<Job> {
        loop {
            let (id, index) = self.shared.queues.pop(queue)?;
            let Some(feed) = self.feeds.get_mut(&id.topic) else { continue };
            let Some(stream) = feed.streams.get_mut(&id.serial) else { continue };
            let partition = &feed.partitions[index.0 as usize];
            if partition.leadership.leader != Some(queue.leader) {
                continue;
            }
            let need = stream.pinned.get(&index).map(|place| need(*place, partition, &self.shared.pages));
            if let Some(Need::Answer(question) | Need::Election(question)) = need {
                return Some(Job { source: partition.source(&feed.name), question, stream: id });
            }
            stream.end_job(index);
            self.shared.effects.push(Effect::Wake(id.serial));
        }
    }

    pub fn finish_job(&mut self, job: &Job, answer: Answer) {
        let Some(feed) = current_feed(&mut self.feeds, &job.source) else { return };
        let index = job.source.partition.partition;
        let partition = &mut feed.partitions[index.0 as usize];
        let mut stream = feed.streams.get_mut(&job.stream.serial);
        let mut failure = None;
        match (job.question, answer) {
            (_, Answer::Failed(code)) => failure = Some(code),
            (_, Answer::Page(page)) if page.start == page.end => failure = Some(ErrorCode::RequestTimedOut),
            (_, Answer::Page(mut page)) => {
                if let Some(stream) = stream.as_mut().filter(|it| it.subscription.pays_for_search) {
                    stream.fetched_bytes += page.buffer_bytes;
                }
                // Drop the records beyond the head, because only the reader may advance the head.
                page.truncate(partition.head.unwrap_or(page.start));
                self.shared.pages.insert(partition.id, page, Origin::Backlog, self.shared.now);
            }
            (Question::Records(offset), Answer::Offset(log_start)) if offset < log_start => {
                partition.log_start = partition.log_start.max(log_start);
            }
            (Question::Records(_), Answer::Offset(_)) => failure = Some(ErrorCode::OffsetOutOfRange),
            (Question::EpochEnd(epoch), Answer::Offset(end)) => {
                // If the leader does not know the epoch, there is no evidence of truncation.
                partition.epoch_ends.insert(epoch, if end < Offset::ZERO { Offset(i64::MAX) } else { end });
            }
            (Question::Offset { .. } | Question::Verify(..), Answer::Offset(found)) => {
                partition.verified_end = partition.verified_end.max(found);
                if let Some(stream) = &mut stream {
                    settle_place(stream, partition, job.question, found);
                }
            }
        }
        let Some(stream) = stream else { return };
        stream.end_job(index);
        if let Some(code) = failure
            && stream.pinned.contains_key(&index)
        {
            stream.note_obstacle(index, WaitCause::Unreadable(code), self.shared.now);
        }
        self.shared.effects.push(Effect::Wake(job.stream.serial));
    }
}

/// Applies the result of an offset lookup or verification to a stream's position, unless the stream has moved
/// in the meantime.
fn settle_place(stream: &mut Stream, partition: &Partition, question: Question, found: Offset) {
    let index = partition.id.partition;
    match (question, stream.pinned.get(&index).copied()) {
        (Question::Offset { .. }, Some(Place::Lookup(_) | Place::Before(..))) => {
            stream.move_to(partition, found);
        }
        (Question::Verify(from, epoch), Some(place)) if place == Place::At(from, epoch) => {
            if found < from {
                stream.subscription.is_replay = true;
                stream.setbacks.push(Gap { partition: index, from, to: found, cause: GapCause::Truncated });
            } else {
                stream.move_to(partition, from);
            }
        }
        _ => {}
    }
}
