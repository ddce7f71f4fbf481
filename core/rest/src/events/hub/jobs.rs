//! What streams that are behind ask of leaders. A few workers for each leader serve them all.
//!
//! A stream queues only its name. What it needs is decided when its turn comes, and often another stream's answer has brought
//! that already. So thousands of streams that resume together cost a few fetches.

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

/// Names a queue of jobs, which has its own workers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueueId {
    pub leader: BrokerId,
    /// Replays may wait for an object store. Streams that resume, or have a new leader, must not wait behind them.
    pub is_for_replays: bool,
}

/// One request to a leader.
#[derive(Debug)]
pub struct Job {
    pub source: Source,
    pub question: Question,
    stream: StreamId,
}

/// What a job asks.
#[derive(Clone, Copy, Debug)]
pub enum Question {
    /// The records from this offset on.
    Records(Offset),
    /// The offset of a timestamp, or `head` if no record is that young; then `back` offsets earlier, within the log.
    Offset { time: Timestamp, head: Offset, back: i32 },
    /// Where this epoch ends in the leader's log.
    EpochEnd(LeaderEpoch),
    /// Whether this leader can have served this place. If so, the answer is the end of its log. If not, the cluster was
    /// restored from a copy and uses epochs a second time: the answer is where the present epoch begins.
    Verify(Offset, LeaderEpoch),
}

/// What a leader has answered.
#[derive(Debug)]
pub enum Answer {
    Page(Page),
    /// The offset that was asked for, or −1 for none. For records that are out of range, it is the start of the log.
    Offset(Offset),
    Failed(ErrorCode),
}

#[derive(Debug, Default)]
pub(super) struct Queues(SortedMap<QueueId, Queue>);

type Ticket = (StreamId, PartitionIndex);

#[derive(Debug, Default)]
struct Queue {
    /// The clients that have tickets, in the order of their turns.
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

    /// A worker that gets no ticket has ended.
    fn pop(&mut self, id: QueueId) -> Option<Ticket> {
        let queue = self.0.get_mut(&id)?;
        let Some(client) = queue.turns.pop_front() else {
            queue.workers -= 1;
            return None;
        };
        let tickets = queue.tickets.get_mut(&client).expect("only clients with tickets have a turn");
        let ticket = tickets.pop_front();
        if tickets.is_empty() {
            queue.tickets.remove(&client);
        } else {
            queue.turns.push_back(client);
        }
        ticket
    }
}

/// What workers call.
impl Hub {
    /// The next job for a worker of this queue. `None` ends the worker.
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
                // What lies beyond the head is the reader's to bring.
                page.truncate(partition.head.unwrap_or(page.start));
                self.shared.pages.insert(partition.id, page, Origin::Backlog, self.shared.now);
            }
            (Question::Records(offset), Answer::Offset(log_start)) if offset < log_start => {
                partition.log_start = partition.log_start.max(log_start);
            }
            (Question::Records(_), Answer::Offset(_)) => failure = Some(ErrorCode::OffsetOutOfRange),
            (Question::EpochEnd(epoch), Answer::Offset(end)) => {
                // A log that knows nothing of the epoch gives no reason to go back.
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

/// Takes an answer about one stream's place, unless the stream has left that place.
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
