//! What a coordinator decided: records, replies, timer changes and events, in the order decided.

use super::transaction::Decision;
use super::{Coordinator, Producer, Record};
use crate::ids::{LeaderEpoch, Token, TopicPartition};
use crate::time::Instant;
use std::time::Duration;

/// When a planned reply may leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplyWhen {
    /// At once: it tells nothing that only the log makes true (heartbeats, refusals, volatile state).
    Now,
    /// Once all that is replayed so far, this plan's records included, is committed.
    Committed,
}

/// A reply of a plan.
#[derive(Debug)]
pub(crate) struct PlannedReply<R> {
    /// Who waits for it.
    pub(crate) token: Token,
    /// What they are told.
    pub(crate) reply: R,
    pub(crate) when: ReplyWhen,
}

/// A change of the shard's deadlines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TimerChange<T> {
    /// Sets or moves the deadline of this purpose.
    Arm(T, Instant),
    /// Forgets it.
    Cancel(T),
}

/// The outcome of one decision. The shard carries it out as a whole.
#[derive(Debug)]
pub struct Plan<C: Coordinator> {
    pub(super) epoch: LeaderEpoch,
    pub(super) records: Vec<Record>,
    pub(super) producer: Option<Producer>,
    pub(super) decisions: Vec<(Decision, Vec<TopicPartition>)>,
    pub(super) replies: Vec<PlannedReply<C::Reply>>,
    pub(super) timers: Vec<TimerChange<C::Timer>>,
    pub(super) postponement: Option<Duration>,
    pub(super) events: Vec<C::Event>,
}

impl<C: Coordinator> Default for Plan<C> {
    fn default() -> Self {
        Self {
            epoch: LeaderEpoch::NONE,
            producer: None,
            decisions: Vec::new(),
            records: Vec::new(),
            replies: Vec::new(),
            timers: Vec::new(),
            postponement: None,
            events: Vec::new(),
        }
    }
}

impl<C: Coordinator> Plan<C> {
    /// Adds a record. The records of one plan are appended as one batch, as long as they fit into one.
    pub fn append(&mut self, record: Record) {
        self.records.push(record);
    }

    /// Makes the records of this plan part of a producer's transaction.
    pub(crate) const fn in_transaction_of(&mut self, producer: Producer) {
        self.producer = Some(producer);
    }

    /// Has markers sent to these partitions, once all that is replayed so far is committed.
    pub(crate) fn send_markers(&mut self, decision: Decision, partitions: Vec<TopicPartition>) {
        self.decisions.push((decision, partitions));
    }

    /// The leader epoch in which the coordinator plans.
    pub const fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// Answers at once.
    pub(crate) fn reply_now(&mut self, token: Token, reply: C::Reply) {
        self.replies.push(PlannedReply { token, reply, when: ReplyWhen::Now });
    }

    /// Answers when the state that the answer was made from is committed.
    pub fn reply_committed(&mut self, token: Token, reply: C::Reply) {
        self.replies.push(PlannedReply { token, reply, when: ReplyWhen::Committed });
    }

    /// Sets or moves a deadline.
    pub fn arm(&mut self, timer: C::Timer, at: Instant) {
        self.timers.push(TimerChange::Arm(timer, at));
    }

    /// Forgets a deadline.
    pub fn cancel(&mut self, timer: C::Timer) {
        self.timers.push(TimerChange::Cancel(timer));
    }

    /// Moves all deadlines that were set before this plan.
    pub(crate) const fn postpone(&mut self, by: Duration) {
        self.postponement = Some(by);
    }

    /// Tells the operator.
    pub fn event(&mut self, event: C::Event) {
        self.events.push(event);
    }

    /// The records decided so far.
    pub fn records(&self) -> &[Record] {
        &self.records
    }
}
