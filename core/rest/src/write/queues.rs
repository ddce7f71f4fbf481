//! The decision logic of the node's shared producer: which batches to send to which broker, and when each HTTP
//! request is complete.
//!
//! The client's `Accumulator` is not used here, because it serves a single application: there, a failed batch
//! stops all partitions and fails neighbouring records too. Here, unrelated callers share the batches.

use super::partition_queue::{Attempt, PartitionQueue, Reply, Session};
use super::{NewRecord, Outcome};
use highwater_core::batch::TimestampType;
use highwater_core::ids::{BrokerId, PartitionIndex, ProducerId, Token, TopicId, TopicPartition};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Instant;
use std::sync::Arc;
use std::time::Duration;

/// The interval at which the host must call [`ProduceQueues::tick`] while requests are open. It is also the
/// retry backoff.
pub const TICK: Duration = Duration::from_millis(50);

/// The maximum total memory of the requests that wait for stalled partitions. Above this limit, the oldest
/// requests fail before their deadline.
pub const STALLED_BYTES_MAX: usize = 32 << 20;

/// A partition counts as stalled after it has stored no record for this long.
const STALLED_AFTER: Duration = Duration::from_secs(2);

/// The size at which a Produce request is full, and no further batch is added.
const SHIPMENT_BYTES_MAX: usize = 1 << 20;

/// The maximum number of in-flight Produce requests per connection.
const SHIPMENTS_MAX: usize = 4;

/// The interval at which the producer sequences of deleted topics are dropped.
const PRUNE_INTERVAL: Duration = Duration::from_secs(60);

/// The validated records of one HTTP request, each assigned to a partition.
#[derive(Debug)]
pub struct Submission {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The topic's id. It ensures that a recreated topic does not receive records that were validated against
    /// the deleted topic.
    pub topic_id: TopicId,
    /// The topic's maximum batch size.
    pub batch_bytes_max: usize,
    /// Whether the topic stores the producer's timestamp or the leader's append time.
    pub timestamp_type: TimestampType,
    /// The estimated memory that the request occupies.
    pub memory_bytes: usize,
    /// The records and their partitions. Must not be empty.
    pub records: Vec<(PartitionIndex, NewRecord)>,
}

/// A partition's leader status according to the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leadership {
    /// This broker is the partition's leader.
    Led(BrokerId),
    /// The partition has no leader.
    Leaderless,
    /// The partition's topic was deleted.
    Deleted,
}

/// A callback that looks up a partition's leader in the latest metadata.
pub type Leaders<'a> = &'a dyn Fn(TopicPartition) -> Leadership;

/// Identifies one of the producer's two connections to a broker: one for first attempts and one for retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Link {
    /// The destination broker.
    pub broker: BrokerId,
    /// Whether this is the connection for retries. A connection responds in request order, so a partition that
    /// is waiting for a follower must not share a connection with healthy partitions.
    pub is_for_retries: bool,
}

/// The batches to send in one Kafka Produce request.
#[derive(Debug)]
pub struct Shipment {
    /// The connection on which to send the request.
    pub link: Link,
    /// The batches to send, ordered by partition, with at most one per partition.
    pub attempts: Vec<Attempt>,
    bytes: usize,
}

/// Identifies a record by its HTTP request and its index within that request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Member {
    pub(super) request: Token,
    index: usize,
}

#[derive(Debug)]
struct Request {
    submission: Submission,
    deadline: Instant,
    outcomes: Vec<Outcome>,
    /// The number of records that have no outcome yet.
    missing: usize,
}

/// The open HTTP requests, and the outcomes of completed requests that the host has not collected yet.
#[derive(Debug, Default)]
pub(super) struct Requests {
    open: SortedMap<Token, Request>,
    ended: Vec<(Token, Vec<Outcome>)>,
}

impl Requests {
    pub(super) fn is_open(&self, request: Token) -> bool {
        self.open.contains_key(&request)
    }

    pub(super) fn record(&self, member: Member) -> Option<&NewRecord> {
        Some(&self.open.get(&member.request)?.submission.records[member.index].1)
    }

    /// Sets a record's outcome, and completes the request if this was its last pending record. Must be called
    /// only once per record.
    pub(super) fn conclude(&mut self, member: Member, outcome: Outcome) {
        let Some(request) = self.open.get_mut(&member.request) else { return };
        request.outcomes[member.index] = outcome;
        request.missing -= 1;
        if request.missing == 0 {
            self.ended.push((member.request, std::mem::take(&mut request.outcomes)));
            self.open.remove(&member.request);
        }
    }
}

/// The state of the producer that all HTTP produce requests of a node share.
///
/// The host reports events through [`submit`](Self::submit), [`handle_replies`](Self::handle_replies),
/// [`tick`](Self::tick) and [`set_producer_id`](Self::set_producer_id). It then calls
/// [`take_sendable`](Self::take_sendable), [`take_completed`](Self::take_completed) and
/// [`needs_producer_id`](Self::needs_producer_id) to learn what to do.
#[derive(Debug, Default)]
pub struct Queues {
    requests: Requests,
    /// The queues of the partitions that have records without an outcome.
    busy: SortedMap<TopicPartition, PartitionQueue>,
    /// The producer sequences saved when a partition's queue became empty. The partition's next batch continues
    /// from there.
    idle: SortedMap<TopicPartition, Session>,
    /// The partitions that may send a batch, in the order in which they will be served.
    ready: Vec<TopicPartition>,
    under_way: SortedMap<Link, usize>,
    producer_id: Option<ProducerId>,
    /// The counter from which request tokens and attempt numbers are drawn.
    counter: u64,
    pruned: Instant,
}

impl Queues {
    /// Enqueues the records of a request, and returns a token that identifies the request. The request
    /// completes no later than the first tick after `deadline`.
    pub fn submit(&mut self, submission: Submission, now: Instant, deadline: Instant) -> Token {
        let missing = submission.records.len();
        assert!(missing > 0, "a request without records would never complete");
        self.counter += 1;
        let request = Token(self.counter);
        for (index, (partition, _)) in submission.records.iter().enumerate() {
            let partition = TopicPartition { topic_id: submission.topic_id, partition: *partition };
            let queue = self.busy.entry(partition).or_insert_with(|| {
                self.ready.push(partition);
                let session = self.idle.get(&partition).copied().unwrap_or(Session::NONE);
                PartitionQueue::new(submission.topic.clone(), partition, session, now)
            });
            queue.batch_bytes_max = submission.batch_bytes_max;
            queue.timestamp_type = submission.timestamp_type;
            queue.waiting.push_back(Member { request, index });
        }
        let outcomes = vec![Outcome::Skipped; missing];
        self.requests.open.insert(request, Request { submission, deadline, outcomes, missing });
        request
    }

    /// Returns whether there are no open requests.
    pub const fn is_empty(&self) -> bool {
        self.requests.open.is_empty()
    }

    /// Returns whether the host should request a new producer id.
    pub const fn wants_producer_id(&self) -> bool {
        self.producer_id.is_none() && !self.is_empty()
    }

    /// Sets the newly allocated producer id, and schedules the partitions that were waiting for it.
    pub fn identify(&mut self, id: ProducerId) {
        self.producer_id = Some(id);
        self.wake();
    }

    /// Returns the Produce requests to send now. The host must pass each of them back to
    /// [`Self::handle_replies`].
    pub fn ship(&mut self, leaders: Leaders<'_>) -> Vec<Shipment> {
        let mut shipments: Vec<Shipment> = Vec::new();
        for partition in std::mem::take(&mut self.ready) {
            let Some(queue) = self.busy.get_mut(&partition).filter(|queue| queue.sent.is_none()) else {
                continue;
            };
            let Leadership::Led(broker) = leaders(partition) else {
                queue.obstacle = Some("it has no leader".to_owned());
                continue;
            };
            if queue.session.is_spent() {
                self.producer_id.take_if(|id| *id == queue.session.id);
                let Some(id) = self.producer_id else {
                    queue.obstacle = Some("the controller has not given this node a producer id".to_owned());
                    continue;
                };
                queue.session = Session::new(id);
                queue.obstacle = None;
            }
            let link = Link { broker, is_for_retries: queue.obstacle.is_some() };
            let open =
                shipments.iter().rposition(|open| open.link == link && open.bytes < SHIPMENT_BYTES_MAX);
            let place = open.unwrap_or(shipments.len());
            if open.is_none() {
                let under_way = self.under_way.entry(link).or_default();
                if *under_way == SHIPMENTS_MAX {
                    self.ready.push(partition);
                    continue;
                }
                *under_way += 1;
                shipments.push(Shipment { link, attempts: Vec::new(), bytes: 0 });
            }
            self.counter += 1;
            let attempt = queue.send(broker, self.counter, &self.requests);
            let Shipment { attempts, bytes, .. } = &mut shipments[place];
            *bytes += attempt.bytes.len();
            attempts.insert(attempts.partition_point(|other| other.partition < partition), attempt);
        }
        shipments
    }

    /// Handles the replies to a Produce request. `replies` must contain one reply per attempt, in the same
    /// order.
    pub fn settle(&mut self, shipment: Shipment, replies: Vec<Reply>, now: Instant) {
        assert_eq!(shipment.attempts.len(), replies.len(), "each attempt has a reply");
        *self.under_way.entry(shipment.link).or_default() -= 1;
        for (Attempt { partition, number, .. }, reply) in shipment.attempts.into_iter().zip(replies) {
            let Some(queue) = self.busy.get_mut(&partition) else { continue };
            let is_awaited = queue.sent == Some((shipment.link.broker, number));
            if !is_awaited {
                continue;
            }
            queue.settle(reply, now, &mut self.requests);
            if queue.is_empty() {
                self.idle.insert(partition, queue.session);
                self.busy.remove(&partition);
            } else if queue.obstacle.is_none() {
                self.ready.push(partition);
            }
        }
    }

    /// Fails the requests that cannot wait any longer, abandons attempts to former leaders, and schedules
    /// failed batches for retry.
    pub fn tick(&mut self, now: Instant, leaders: Leaders<'_>) {
        let mut ending = SortedSet::new();
        let mut stalled = SortedSet::new();
        for (partition, queue) in &mut self.busy {
            let leadership = leaders(*partition);
            // Stop waiting for a former leader, because a frozen broker would never respond.
            queue.sent.take_if(|(broker, _)| leadership != Leadership::Led(*broker));
            if leadership == Leadership::Deleted {
                queue.obstacle = Some("the topic was deleted meanwhile".to_owned());
                ending.extend(queue.members().map(|member| member.request));
            } else if now.since(queue.progressed) >= STALLED_AFTER {
                stalled.extend(queue.members().map(|member| member.request));
            }
        }
        let mut stalled_bytes = 0;
        for (token, request) in self.requests.open.iter().rev() {
            // Cap the size, so that a single request may wait regardless of how large it is.
            let bytes = if stalled.contains(token) {
                request.submission.memory_bytes.min(STALLED_BYTES_MAX)
            } else {
                0
            };
            if request.deadline <= now || stalled_bytes + bytes > STALLED_BYTES_MAX {
                ending.insert(*token);
            } else {
                stalled_bytes += bytes;
            }
        }
        if !ending.is_empty() {
            self.give_up(&ending);
        }
        self.wake();
        if now.since(self.pruned) >= PRUNE_INTERVAL {
            self.idle.retain(|partition, _| leaders(*partition) != Leadership::Deleted);
            self.pruned = now;
        }
    }

    fn give_up(&mut self, ending: &SortedSet<Token>) {
        for queue in self.busy.values() {
            let doubt = queue.doubt();
            for member in queue.members().filter(|member| ending.contains(&member.request)) {
                self.requests.conclude(*member, doubt.clone());
            }
        }
        self.busy.retain(|partition, queue| {
            queue.drop_ended(&self.requests);
            if queue.is_empty() {
                self.idle.insert(*partition, queue.session);
            }
            !queue.is_empty()
        });
    }

    /// Adds each partition that has pending records and no in-flight attempt to `ready`, unless it is already
    /// there.
    fn wake(&mut self) {
        let ready: SortedSet<_> = self.ready.iter().copied().collect();
        for (partition, queue) in &self.busy {
            if queue.sent.is_none() && !ready.contains(partition) {
                self.ready.push(*partition);
            }
        }
    }

    /// Returns the requests that have completed since the last call, each with the outcomes of its records.
    pub fn take_ended(&mut self) -> Vec<(Token, Vec<Outcome>)> {
        std::mem::take(&mut self.requests.ended)
    }
}
