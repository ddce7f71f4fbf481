//! The decision logic of the node's shared producer: which batches to send to which broker, and when each HTTP
//! request is complete.
//!
//! The client's `Accumulator` is not used here, because it serves a single application: there, a failed batch
//! stops all partitions and fails neighbouring records too. Here, unrelated callers share the batches.

use super::partition_queue::{BatchAttempt, BatchReply, PartitionQueue, ProducerSequence};
use super::{NewRecord, RecordOutcome};
use highwater_core::batch::TimestampType;
use highwater_core::guard;
use highwater_core::ids::{BrokerId, PartitionIndex, ProducerId, Token, TopicId, TopicPartition};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Instant;
use std::sync::Arc;
use std::time::Duration;

/// The interval at which the HTTP server must call [`ProduceQueues::tick`] while produce requests are open. It
/// is also the retry backoff.
pub const TICK_INTERVAL: Duration = Duration::from_millis(50);

/// The maximum total memory of the HTTP requests that wait for stalled partitions. A partition is stalled if it
/// has pending records, but has stored none for `STALLED_AFTER`. Above this limit, the oldest of these requests
/// fail before their deadline.
pub const STALLED_BYTES_MAX: usize = 32 << 20;

/// A partition with pending records counts as stalled after it has stored none for this long. An idle partition
/// never counts as stalled.
const STALLED_AFTER: Duration = Duration::from_secs(2);

/// The size at which a Produce request is full, and no further batch is added.
const PRODUCE_BYTES_MAX: usize = 1 << 20;

/// The maximum number of in-flight Produce requests per connection.
const IN_FLIGHT_MAX: usize = 4;

/// The interval at which the producer sequences of deleted topics are dropped.
const PRUNE_INTERVAL: Duration = Duration::from_secs(60);

/// The validated records of one HTTP request, each assigned to a partition.
#[derive(Debug)]
pub struct ProduceSubmission {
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
pub enum LeaderStatus {
    /// The broker with this id leads the partition.
    Leader(BrokerId),
    /// The partition has no leader.
    Leaderless,
    /// The partition's topic was deleted.
    Deleted,
}

/// A callback that looks up a partition's leader in the latest metadata.
pub type LeaderLookup<'a> = &'a dyn Fn(TopicPartition) -> LeaderStatus;

/// Identifies one of the producer's two connections to a broker. One carries the batches of healthy partitions.
/// The other, the connection for retries, serves partitions that recently had an error or no leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProduceLink {
    /// The destination broker.
    pub broker: BrokerId,
    /// Whether this is the connection for retries. A connection responds in request order, so a partition that
    /// is waiting for a follower must not share a connection with healthy partitions.
    pub is_for_retries: bool,
}

/// The batches to send in one Kafka Produce request.
#[derive(Debug)]
pub struct OutgoingProduce {
    /// The connection on which to send the request.
    pub link: ProduceLink,
    /// The batches to send, ordered by partition, with at most one per partition.
    pub attempts: Vec<BatchAttempt>,
    bytes: usize,
}

/// Identifies a record by its HTTP request and its index within that request.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordRef {
    pub(super) request: Token,
    index: usize,
}

#[derive(Debug)]
struct OpenRequest {
    submission: ProduceSubmission,
    deadline: Instant,
    outcomes: Vec<RecordOutcome>,
    /// The number of records that have no outcome yet.
    pending_records: usize,
}

/// The HTTP produce requests that still have records without an outcome, and the outcomes of completed requests
/// that `take_completed` has not returned yet.
#[derive(Debug, Default)]
pub(super) struct RequestTable {
    open: SortedMap<Token, OpenRequest>,
    completed: Vec<(Token, Vec<RecordOutcome>)>,
}

impl RequestTable {
    pub(super) fn is_open(&self, request: Token) -> bool {
        self.open.contains_key(&request)
    }

    pub(super) fn record(&self, record_ref: RecordRef) -> Option<&NewRecord> {
        Some(&self.open.get(&record_ref.request)?.submission.records[record_ref.index].1)
    }

    /// Sets a record's outcome, and completes the request if this was its last pending record. Must be called
    /// only once per record.
    pub(super) fn complete_record(&mut self, record_ref: RecordRef, outcome: RecordOutcome) {
        let Some(request) = self.open.get_mut(&record_ref.request) else { return };
        debug_assert_eq!(request.outcomes[record_ref.index], RecordOutcome::Skipped, "an outcome is final");
        request.outcomes[record_ref.index] = outcome;
        request.pending_records -= 1;
        if request.pending_records == 0 {
            self.completed.push((record_ref.request, std::mem::take(&mut request.outcomes)));
            self.open.remove(&record_ref.request);
        }
    }
}

/// The state of the producer that all HTTP produce requests of a node share.
///
/// The HTTP server reports events through [`submit`](Self::submit), [`handle_replies`](Self::handle_replies),
/// [`tick`](Self::tick) and [`set_producer_id`](Self::set_producer_id). It then calls
/// [`take_sendable`](Self::take_sendable), [`take_completed`](Self::take_completed) and
/// [`needs_producer_id`](Self::needs_producer_id) to learn what to do.
#[derive(Debug, Default)]
pub struct ProduceQueues {
    requests: RequestTable,
    /// The queues of the partitions that have records without an outcome.
    busy: SortedMap<TopicPartition, PartitionQueue>,
    /// The producer id, epoch and next sequence number of each partition, saved when its queue became empty.
    /// The partition's next batch continues from there.
    idle: SortedMap<TopicPartition, ProducerSequence>,
    /// The partitions that may send a batch, in the order in which they will be served.
    ready: Vec<TopicPartition>,
    in_flight: SortedMap<ProduceLink, usize>,
    producer_id: Option<ProducerId>,
    /// The counter that supplies unique ids for HTTP requests and for attempts to send a batch.
    counter: u64,
    pruned_at: Instant,
}

impl ProduceQueues {
    /// Enqueues the records of an HTTP request, and returns a token that identifies the request. The request
    /// completes no later than the first call of `tick` after `deadline`. Panics if the request has no records.
    pub fn submit(&mut self, submission: ProduceSubmission, now: Instant, deadline: Instant) -> Token {
        let pending_records = submission.records.len();
        assert!(pending_records > 0, "a request without records would never complete");
        self.counter += 1;
        let request = Token(self.counter);
        for (index, (partition, _)) in submission.records.iter().enumerate() {
            let partition = TopicPartition { topic_id: submission.topic_id, partition: *partition };
            let queue = self.busy.entry(partition).or_insert_with(|| {
                self.ready.push(partition);
                let producer = self.idle.get(&partition).copied().unwrap_or(ProducerSequence::NONE);
                PartitionQueue::new(submission.topic.clone(), partition, producer, now)
            });
            queue.batch_bytes_max = submission.batch_bytes_max;
            queue.timestamp_type = submission.timestamp_type;
            queue.waiting.push_back(RecordRef { request, index });
        }
        let outcomes = vec![RecordOutcome::Skipped; pending_records];
        self.requests.open.insert(request, OpenRequest { submission, deadline, outcomes, pending_records });
        request
    }

    /// Returns whether there are no open requests.
    pub const fn is_empty(&self) -> bool {
        self.requests.open.is_empty()
    }

    /// Returns whether the caller should request a producer id from the controller, because requests are open
    /// and the producer has no usable id.
    pub const fn needs_producer_id(&self) -> bool {
        self.producer_id.is_none() && !self.is_empty()
    }

    /// Sets the newly allocated producer id, and schedules the partitions that were waiting for it.
    pub fn set_producer_id(&mut self, id: ProducerId) {
        self.producer_id = Some(id);
        self.schedule_partitions();
    }

    /// Returns the Produce requests to send now. The caller must pass each of them back to
    /// [`Self::handle_replies`], with its replies.
    pub fn take_sendable(&mut self, leaders: LeaderLookup<'_>) -> Vec<OutgoingProduce> {
        let mut produces: Vec<OutgoingProduce> = Vec::new();
        for partition in std::mem::take(&mut self.ready) {
            let Some(queue) = self.busy.get_mut(&partition).filter(|queue| queue.in_flight.is_none()) else {
                continue;
            };
            let LeaderStatus::Leader(broker) = leaders(partition) else {
                queue.stall_reason = Some("it has no leader".to_owned());
                continue;
            };
            if queue.producer.needs_producer_id() {
                self.producer_id.take_if(|id| *id == queue.producer.id);
                let Some(id) = self.producer_id else {
                    queue.stall_reason =
                        Some("the controller has not given this node a producer id".to_owned());
                    continue;
                };
                queue.producer = ProducerSequence::new(id);
                queue.stall_reason = None;
            }
            let link = ProduceLink { broker, is_for_retries: queue.stall_reason.is_some() };
            let unfilled = produces
                .iter()
                .rposition(|unfilled| unfilled.link == link && unfilled.bytes < PRODUCE_BYTES_MAX);
            let index = unfilled.unwrap_or(produces.len());
            if unfilled.is_none() {
                let in_flight = self.in_flight.entry(link).or_default();
                if *in_flight == IN_FLIGHT_MAX {
                    self.ready.push(partition);
                    continue;
                }
                *in_flight += 1;
                produces.push(OutgoingProduce { link, attempts: Vec::new(), bytes: 0 });
            }
            self.counter += 1;
            let attempt = queue.send(broker, self.counter, &self.requests);
            let OutgoingProduce { attempts, bytes, .. } = &mut produces[index];
            *bytes += attempt.bytes.len();
            attempts.insert(attempts.partition_point(|other| other.partition < partition), attempt);
        }
        debug_assert!(
            produces.iter().all(|produce| produce.attempts.is_sorted_by(|a, b| a.partition < b.partition)),
            "a Produce request has at most one batch per partition, in partition order"
        );
        produces
    }

    /// Applies the leader's replies to the batches of a Produce request: completes, retries or fails their
    /// records, and schedules the next batch of each healthy partition. Replies to abandoned attempts are
    /// ignored. Panics unless `replies` has one reply per attempt; they must be in the same order.
    pub fn handle_replies(&mut self, produce: OutgoingProduce, replies: Vec<BatchReply>, now: Instant) {
        assert_eq!(produce.attempts.len(), replies.len(), "each attempt has a reply");
        *self.in_flight.entry(produce.link).or_default() -= 1;
        for (BatchAttempt { partition, number, .. }, reply) in produce.attempts.into_iter().zip(replies) {
            let Some(queue) = self.busy.get_mut(&partition) else { continue };
            let is_awaited = queue.in_flight.is_some_and(|attempt| {
                guard!(HttpReplyMatchesAttempt, attempt == (produce.link.broker, number))
            });
            if !is_awaited {
                continue;
            }
            queue.handle_reply(reply, now, &mut self.requests);
            if queue.is_empty() {
                self.idle.insert(partition, queue.producer);
                self.busy.remove(&partition);
            } else if queue.stall_reason.is_none() {
                self.ready.push(partition);
            }
        }
    }

    /// Applies timeouts and leader changes to the open HTTP requests:
    ///
    /// - Fails the requests whose deadline has passed or whose topic was deleted.
    /// - Fails the oldest requests that wait for partitions without progress for `STALLED_AFTER`, if such
    ///   requests together exceed `STALLED_BYTES_MAX`.
    /// - Abandons attempts to former leaders, and schedules failed batches for retry.
    /// - Periodically drops the producer sequences of deleted topics.
    pub fn tick(&mut self, now: Instant, leaders: LeaderLookup<'_>) {
        let mut expired = SortedSet::new();
        let mut stalled = SortedSet::new();
        for (partition, queue) in &mut self.busy {
            let leadership = leaders(*partition);
            // Stop waiting for a former leader, because a frozen broker would never respond.
            queue.in_flight.take_if(|(broker, _)| leadership != LeaderStatus::Leader(*broker));
            if leadership == LeaderStatus::Deleted {
                queue.stall_reason = Some("the topic was deleted meanwhile".to_owned());
                expired.extend(queue.records().map(|record_ref| record_ref.request));
            } else if now.since(queue.last_progress_at) >= STALLED_AFTER {
                stalled.extend(queue.records().map(|record_ref| record_ref.request));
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
                expired.insert(*token);
            } else {
                stalled_bytes += bytes;
            }
        }
        if !expired.is_empty() {
            self.fail_requests(&expired);
        }
        self.schedule_partitions();
        if now.since(self.pruned_at) >= PRUNE_INTERVAL {
            self.idle.retain(|partition, _| leaders(*partition) != LeaderStatus::Deleted);
            self.pruned_at = now;
        }
        if cfg!(debug_assertions) {
            self.assert_invariants();
        }
    }

    /// Panics if the queues and the open requests are inconsistent. The cost is linear in the number of records.
    fn assert_invariants(&self) {
        let is_open = |record_ref: &RecordRef| self.requests.is_open(record_ref.request);
        let mut queued = 0;
        for queue in self.busy.values() {
            assert!(!queue.is_empty(), "a partition without records is idle");
            assert!(queue.waiting.iter().all(is_open), "a completed request has no waiting records");
            assert!(
                queue.records().is_sorted_by_key(|record_ref| (record_ref.request, record_ref.index)),
                "retries preserve the order in which records were submitted"
            );
            queued += queue.records().copied().filter(is_open).count();
        }
        let pending: usize = self.requests.open.values().map(|request| request.pending_records).sum();
        assert_eq!(queued, pending, "each record without an outcome is queued once");
    }

    fn fail_requests(&mut self, expired: &SortedSet<Token>) {
        for queue in self.busy.values() {
            let outcome = queue.unknown_outcome();
            for record_ref in queue.records().filter(|record_ref| expired.contains(&record_ref.request)) {
                self.requests.complete_record(*record_ref, outcome.clone());
            }
        }
        debug_assert!(
            !expired.iter().any(|request| self.requests.is_open(*request)),
            "expired requests complete"
        );
        self.busy.retain(|partition, queue| {
            queue.drop_completed(&self.requests);
            if queue.is_empty() {
                self.idle.insert(*partition, queue.producer);
            }
            !queue.is_empty()
        });
    }

    /// Adds each partition that has pending records and no batch in flight to `ready`, the list of partitions
    /// that may send a batch, unless it is already there.
    fn schedule_partitions(&mut self) {
        let ready: SortedSet<_> = self.ready.iter().copied().collect();
        for (partition, queue) in &self.busy {
            if queue.in_flight.is_none() && !ready.contains(partition) {
                self.ready.push(*partition);
            }
        }
    }

    /// Returns the requests that have completed since the last call, each with the outcomes of its records.
    pub fn take_completed(&mut self) -> Vec<(Token, Vec<RecordOutcome>)> {
        std::mem::take(&mut self.requests.completed)
    }
}
