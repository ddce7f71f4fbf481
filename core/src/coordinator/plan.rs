//! [`CoordinatorPlan`], the output of one coordinator decision: records, replies, timer changes and events,
//! each in the order in which the coordinator added them.

use super::transaction::TransactionDecision;
use super::{Coordinator, CoordinatorRecord, ProducerIdAndEpoch};
use crate::ids::{LeaderEpoch, Token, TopicPartition};
use crate::time::Instant;
use std::time::Duration;

/// When a coordinator's reply may be sent: immediately, or after the records on which it depends are committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplyTiming {
    /// Send the reply immediately. It reveals nothing that depends on uncommitted records (heartbeats,
    /// rejections, volatile state).
    Immediate,
    /// Send the reply once all records that the coordinator has produced so far, including those produced
    /// together with this reply, are committed.
    AfterCommit,
}

/// A reply that a coordinator has planned, with its recipient and the point at which it may be sent.
#[derive(Debug)]
pub(crate) struct PlannedReply<R> {
    /// The token that identifies the request to which this is the reply.
    pub(crate) token: Token,
    /// The reply to deliver to the requester.
    pub(crate) reply: R,
    pub(crate) timing: ReplyTiming,
}

/// A coordinator's request to arm or cancel one of its timers. It is part of a `CoordinatorPlan`, and takes
/// effect when that plan is executed. `T` is the key that identifies a timer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TimerChange<T> {
    /// Sets the deadline of the given timer, replacing its previous deadline.
    Arm(T, Instant),
    /// Cancels the given timer, if it is armed.
    Cancel(T),
}

/// The records, replies, timer changes and events that result from one decision of a coordinator. The
/// coordinator fills the plan, and `CoordinatorShard` then executes all of it before it handles any other
/// input.
#[derive(Debug)]
pub struct CoordinatorPlan<C: Coordinator> {
    pub(super) epoch: LeaderEpoch,
    pub(super) records: Vec<CoordinatorRecord>,
    pub(super) producer: Option<ProducerIdAndEpoch>,
    pub(super) decisions: Vec<(TransactionDecision, Vec<TopicPartition>)>,
    pub(super) replies: Vec<PlannedReply<C::Reply>>,
    pub(super) timers: Vec<TimerChange<C::Timer>>,
    pub(super) postponement: Option<Duration>,
    pub(super) events: Vec<C::Event>,
}

impl<C: Coordinator> Default for CoordinatorPlan<C> {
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

impl<C: Coordinator> CoordinatorPlan<C> {
    /// Adds a record to be appended to the coordinator's log. The records of one plan are appended in the same
    /// batch if they fit in one.
    pub fn append(&mut self, record: CoordinatorRecord) {
        self.records.push(record);
    }

    /// Makes all records that this plan appends part of the given producer's transaction, as for
    /// TxnOffsetCommit.
    pub(crate) const fn set_transactional_producer(&mut self, producer: ProducerIdAndEpoch) {
        self.producer = Some(producer);
    }

    /// Schedules the transaction markers for `decision` to be sent to `partitions` once all records that the
    /// coordinator has produced so far, including this plan's, are committed.
    pub(crate) fn send_markers(&mut self, decision: TransactionDecision, partitions: Vec<TopicPartition>) {
        self.decisions.push((decision, partitions));
    }

    /// Returns the leader epoch of the internal topic's partition on which the coordinator runs.
    pub const fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// Adds a reply to the request `token` that is sent immediately, without waiting for a commit. The reply
    /// must not depend on uncommitted records.
    pub(crate) fn reply_now(&mut self, token: Token, reply: C::Reply) {
        self.replies.push(PlannedReply { token, reply, timing: ReplyTiming::Immediate });
    }

    /// Adds a reply to the request `token` that is sent once all records that the coordinator has produced so
    /// far, including this plan's, are committed.
    pub fn reply_after_commit(&mut self, token: Token, reply: C::Reply) {
        self.replies.push(PlannedReply { token, reply, timing: ReplyTiming::AfterCommit });
    }

    /// Sets the deadline of `timer`, replacing its previous deadline.
    pub fn arm(&mut self, timer: C::Timer, deadline: Instant) {
        self.timers.push(TimerChange::Arm(timer, deadline));
    }

    /// Cancels `timer`, if it is armed.
    pub fn cancel(&mut self, timer: C::Timer) {
        self.timers.push(TimerChange::Cancel(timer));
    }

    /// Postpones by `delay` all of the coordinator's timers that are already armed, but not those that this
    /// plan arms. Tests use this to advance the clock without expiring sessions.
    pub(crate) const fn postpone(&mut self, delay: Duration) {
        self.postponement = Some(delay);
    }

    /// Adds an event that the node logs for the operator.
    pub fn log_event(&mut self, event: C::Event) {
        self.events.push(event);
    }

    /// Returns the records that this plan will append to the coordinator's log.
    pub fn records(&self) -> &[CoordinatorRecord] {
        &self.records
    }
}
