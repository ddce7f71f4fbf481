//! What the node's producer decides: which batches leave for which broker, and when a request is answered.
//!
//! It is not the client's `Accumulator`, which serves one program: there a batch that fails stops all partitions, and
//! takes its neighbours with it. Here strangers share the batches.

use super::partition_queue::{Attempt, PartitionQueue, Reply, Session};
use super::{NewRecord, Outcome};
use highwater_core::batch::TimestampType;
use highwater_core::ids::{BrokerId, PartitionIndex, ProducerId, Token, TopicId, TopicPartition};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Instant;
use std::sync::Arc;
use std::time::Duration;

/// How often [`Queues::tick`] is due while requests are open. It is also the pause before another attempt.
pub const TICK: Duration = Duration::from_millis(50);

/// The most memory of requests that wait for stalled partitions. Beyond it the oldest are answered early.
pub const STALLED_BYTES_MAX: usize = 32 << 20;

/// The time without a stored record after which a partition counts as stalled.
const STALLED_AFTER: Duration = Duration::from_secs(2);

/// A shipment takes no further batch beyond this size.
const SHIPMENT_BYTES_MAX: usize = 1 << 20;

/// The most shipments under way on one link.
const SHIPMENTS_MAX: usize = 4;

/// How often the sequences of deleted topics are dropped.
const PRUNE_INTERVAL: Duration = Duration::from_secs(60);

/// The records of one request, checked and with their partitions.
#[derive(Debug)]
pub struct Submission {
    /// The topic's name.
    pub topic: Arc<str>,
    /// A topic that is made anew does not get records that were checked against the old one.
    pub topic_id: TopicId,
    /// The topic's limit.
    pub batch_bytes_max: usize,
    /// Whose time the topic stores.
    pub timestamp_type: TimestampType,
    /// What the request takes in memory.
    pub memory_bytes: usize,
    /// At least one.
    pub records: Vec<(PartitionIndex, NewRecord)>,
}

/// What the metadata say of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leadership {
    /// This broker leads it.
    Led(BrokerId),
    /// Nobody does.
    Leaderless,
    /// Its topic is deleted.
    Deleted,
}

/// Looks a partition up in the newest metadata.
pub type Leaders<'a> = &'a dyn Fn(TopicPartition) -> Leadership;

/// One of two connections to a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Link {
    /// Where to.
    pub broker: BrokerId,
    /// A connection answers in order, so a partition that waits for a follower must not share one with healthy partitions.
    pub is_for_retries: bool,
}

/// The batches of one Produce request.
#[derive(Debug)]
pub struct Shipment {
    /// Where it goes.
    pub link: Link,
    /// Ordered by partition, and at most one for each.
    pub attempts: Vec<Attempt>,
    bytes: usize,
}

/// A record of a request.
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
    /// How many outcomes are not known yet.
    missing: usize,
}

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

    /// Notes a record's outcome, once. The last one ends its request.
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

/// The host calls [`submit`](Self::submit), [`settle`](Self::settle), [`tick`](Self::tick) and
/// [`identify`](Self::identify) as things happen. Then it asks [`ship`](Self::ship), [`take_ended`](Self::take_ended) and
/// [`wants_producer_id`](Self::wants_producer_id) what to do.
#[derive(Debug, Default)]
pub struct Queues {
    requests: Requests,
    /// The partitions that have records without an outcome.
    busy: SortedMap<TopicPartition, PartitionQueue>,
    /// The others that have had a batch.
    idle: SortedMap<TopicPartition, Session>,
    /// The partitions that may send, in the order of their turns.
    ready: Vec<TopicPartition>,
    under_way: SortedMap<Link, usize>,
    producer_id: Option<ProducerId>,
    /// Numbers requests and attempts.
    counter: u64,
    pruned: Instant,
}

impl Queues {
    /// Takes a request. It ends at the first tick after `deadline` at the latest.
    pub fn submit(&mut self, submission: Submission, now: Instant, deadline: Instant) -> Token {
        let missing = submission.records.len();
        assert!(missing > 0, "a request without records would never end");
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

    /// Whether no request is open.
    pub const fn is_empty(&self) -> bool {
        self.requests.open.is_empty()
    }

    /// Whether the host is to get a new producer id.
    pub const fn wants_producer_id(&self) -> bool {
        self.producer_id.is_none() && !self.is_empty()
    }

    /// Takes a new producer id.
    pub fn identify(&mut self, id: ProducerId) {
        self.producer_id = Some(id);
        self.wake();
    }

    /// What is to be sent now. The host hands each shipment back to [`Self::settle`].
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

    /// Takes a reply for each attempt of a shipment.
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

    /// Ends the requests that cannot wait any longer, follows new leaders, and lets failed batches leave again.
    pub fn tick(&mut self, now: Instant, leaders: Leaders<'_>) {
        let mut ending = SortedSet::new();
        let mut stalled = SortedSet::new();
        for (partition, queue) in &mut self.busy {
            let leadership = leaders(*partition);
            // A leader that has frozen never answers.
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
            // A single request may wait, however large it is.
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

    /// Gives a turn to each partition that has none, and no attempt under way.
    fn wake(&mut self) {
        let ready: SortedSet<_> = self.ready.iter().copied().collect();
        for (partition, queue) in &self.busy {
            if queue.sent.is_none() && !ready.contains(partition) {
                self.ready.push(*partition);
            }
        }
    }

    /// The requests that have ended since the last call, with an outcome for each record.
    pub fn take_ended(&mut self) -> Vec<(Token, Vec<Outcome>)> {
        std::mem::take(&mut self.requests.ended)
    }
}
