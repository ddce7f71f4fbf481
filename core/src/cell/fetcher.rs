//! A fetcher's cell: what its machine asks for, in that order, each answer with its batches.
//!
//! The host hands inputs in, takes the tasks, and does them without the lock that it keeps the cell behind. One thread does
//! tasks at a time, and the others leave theirs to it: fetches leave in the order of their numbers.

use crate::batch::StampedBatch;
use crate::ids::BrokerId;
use crate::machine::{Machine, Outbox};
use crate::replica::{
    FetchOutcome, Fetcher, FetcherEffect, FetcherInput, PartitionAnswer, ReplicaFetch, Replicated,
    ReplicatedOutcome,
};
use crate::time::Now;
use std::collections::VecDeque;

/// Something to do for the machine. `P` holds the batches of one answer.
#[derive(Debug)]
pub enum FetcherTask<P> {
    /// Send this to the leader.
    Send(ReplicaFetch),
    /// An answer for its partition. The second part is there if the answer promises batches, and empty if the reply was
    /// shorter than it said.
    Deliver(PartitionAnswer, Option<Option<P>>),
}

/// The machine of one leader's fetcher, with its tasks.
#[derive(Debug)]
pub struct FetcherCell<P> {
    machine: Fetcher,
    outbox: Outbox<FetcherEffect>,
    tasks: VecDeque<FetcherTask<P>>,
    /// Somebody does the tasks.
    has_turn: bool,
}

impl<P: Clone> FetcherCell<P> {
    /// A fetcher that has asked for nothing yet.
    pub fn new(machine: Fetcher) -> Self {
        Self { machine, outbox: Outbox::new(), tasks: VecDeque::new(), has_turn: false }
    }

    /// The machine.
    pub const fn fetcher(&self) -> &Fetcher {
        &self.machine
    }

    /// Hands an input in, with the batches of a reply. What the machine asks for then is noted in the same step, so that
    /// whoever does it has them, too.
    pub fn input(&mut self, now: Now, input: FetcherInput, payload: &[P]) {
        self.machine.handle(now, input, &mut self.outbox);
        self.note(payload);
    }

    /// Lets the machine see whether a deadline has passed. Whether one has.
    pub fn due(&mut self, now: Now) -> bool {
        let is_due = self.machine.next_timeout().is_some_and(|at| at <= now.mono);
        if is_due {
            self.machine.handle_timeout(now, &mut self.outbox);
            self.note(&[]);
        }
        is_due
    }

    fn note(&mut self, payload: &[P]) {
        let task = |effect| match effect {
            FetcherEffect::Send(fetch) => FetcherTask::Send(fetch),
            FetcherEffect::Deliver { answer, part } => {
                FetcherTask::Deliver(answer, part.map(|part| payload.get(part).cloned()))
            }
        };
        self.tasks.extend(self.outbox.drain().map(task));
        #[cfg(any(debug_assertions, sim))]
        self.machine.assert_invariants();
    }

    /// The next tasks; none if there are none, or if another thread has its turn. `is_mine` tells whether it is the caller's,
    /// and ends with the tasks.
    pub fn take_tasks(&mut self, is_mine: &mut bool) -> Option<VecDeque<FetcherTask<P>>> {
        if !*is_mine && self.has_turn {
            return None;
        }
        let tasks = std::mem::take(&mut self.tasks);
        *is_mine = !tasks.is_empty();
        self.has_turn = *is_mine;
        is_mine.then_some(tasks)
    }

    /// Gives the turn back although tasks may be left.
    pub const fn end_turn(&mut self) {
        self.has_turn = false;
    }
}

/// A leader's answer as the replica takes it, with its batches if it has some.
pub fn replicated(leader: BrokerId, answer: &PartitionAnswer, batches: Vec<StampedBatch>) -> Replicated {
    let PartitionAnswer { leader_epoch, offset, last_epoch, .. } = *answer;
    let outcome = match answer.outcome {
        FetchOutcome::Data { high_watermark, log_start, .. } => {
            ReplicatedOutcome::Data { high_watermark, log_start, batches }
        }
        FetchOutcome::Diverging(end) => ReplicatedOutcome::Diverging(end),
        FetchOutcome::OutOfRange { log_start, log_end } => {
            ReplicatedOutcome::OutOfRange { log_start, log_end }
        }
        FetchOutcome::InStore => ReplicatedOutcome::InStore,
        FetchOutcome::Refused(_) => unreachable!("the fetcher delivers no refusal"),
    };
    Replicated { leader, leader_epoch, offset, last_epoch, outcome }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{BrokerEpoch, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
    use crate::replica::{
        FetchPosition, FetcherConfig, PartitionChange, ReplicaFetchBody, ReplicaFetchReply,
    };
    use crate::time::{Instant, Timestamp};
    use std::time::Duration;

    /// The connection's thread hands a reply in, and the fetcher's own is faster to look what is to be done.
    #[test]
    fn whoever_delivers_an_answer_has_its_batches() {
        let partition = TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(0) };
        let (leader_epoch, start) = (LeaderEpoch(1), Offset(0));
        let position = FetchPosition {
            leader_epoch,
            offset: start,
            safe_end: start,
            last_epoch: leader_epoch,
            log_start: start,
        };
        let now = Now { mono: Instant::ZERO, wall: Timestamp(0) };
        let pause = Duration::from_secs(3);
        let config = FetcherConfig { response_max: pause, backoff_max: pause };
        let mut cell = FetcherCell::new(Fetcher::new(config, BrokerEpoch(1), 0));
        let follow = PartitionChange::Follow { partition, position };
        cell.input(now, FetcherInput::Changed(vec![follow]), &[]);
        let mut is_first = false;
        let tasks = cell.take_tasks(&mut is_first).expect("it fetches");
        let Some(FetcherTask::Send(fetch)) = tasks.front() else { panic!("it fetches") };
        assert!(cell.take_tasks(&mut is_first).is_none() && !is_first, "its turn is over");

        let outcome = FetchOutcome::Data { high_watermark: start, log_start: start, bytes: 5 };
        let answer =
            PartitionAnswer { partition, leader_epoch, offset: start, last_epoch: leader_epoch, outcome };
        let reply = ReplicaFetchReply {
            broker_epoch: BrokerEpoch(2),
            session: fetch.session,
            sequence: fetch.sequence,
            body: ReplicaFetchBody::Answers(vec![answer]),
        };
        cell.input(now, FetcherInput::Reply(reply), &["batch"]);

        let (mut is_faster, mut is_other) = (false, false);
        let tasks = cell.take_tasks(&mut is_faster).expect("there is an answer to deliver");
        assert!(matches!(&tasks[0], FetcherTask::Deliver(_, Some(Some("batch")))));
        cell.input(now, FetcherInput::Changed(vec![PartitionChange::Moved { partition, position }]), &[]);
        assert!(
            cell.take_tasks(&mut is_other).is_none(),
            "one thread at a time, so that fetches leave in order"
        );
        assert_eq!(
            cell.take_tasks(&mut is_faster).map(|tasks| tasks.len()),
            Some(1),
            "it does what came meanwhile"
        );
        cell.end_turn();
        assert!(!cell.has_turn, "the next one has its turn");
    }
}
