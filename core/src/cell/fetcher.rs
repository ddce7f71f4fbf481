//! The cell of a replica fetcher, which queues the effects of the fetcher's state machine as tasks, in order,
//! and attaches the fetched batches to each partition's result.
//!
//! The host passes inputs in, takes the tasks, and executes them after releasing the cell's lock. Only one
//! thread drains the task queue at a time, and other threads leave their tasks to it, so that fetches are sent
//! in sequence order.

use crate::batch::StampedBatch;
use crate::ids::BrokerId;
use crate::machine::{Machine, Outbox};
use crate::replica::{
    FetchOutcome, Fetcher, FetcherEffect, FetcherInput, PartitionAnswer, ReplicaFetch, Replicated,
    ReplicatedOutcome,
};
use crate::time::Now;
use std::collections::VecDeque;

/// An action that the host executes for a replica fetcher. `P` contains the fetched batches of one partition.
#[derive(Debug)]
pub enum FetcherTask<P> {
    /// Send this fetch to the leader.
    Send(ReplicaFetch),
    /// Deliver the leader's result to its partition. The second field is `None` if the result announces no
    /// batches, and `Some(None)` if the announced batches are missing from the reply.
    Deliver(PartitionAnswer, Option<Option<P>>),
}

/// The state machine that fetches from one leader, together with its queue of tasks for the host.
#[derive(Debug)]
pub struct FetcherCell<P> {
    machine: Fetcher,
    outbox: Outbox<FetcherEffect>,
    tasks: VecDeque<FetcherTask<P>>,
    /// Whether a thread is currently executing the queued tasks.
    has_turn: bool,
}

impl<P: Clone> FetcherCell<P> {
    /// Creates a cell with an empty task queue.
    pub fn new(machine: Fetcher) -> Self {
        Self { machine, outbox: Outbox::new(), tasks: VecDeque::new(), has_turn: false }
    }

    /// Returns the fetcher's state machine.
    pub const fn fetcher(&self) -> &Fetcher {
        &self.machine
    }

    /// Passes an input to the state machine. `payload` contains the batches if the input is a reply. The
    /// resulting tasks are queued with their batches in the same step, so that any thread can execute them.
    pub fn input(&mut self, now: Now, input: FetcherInput, payload: &[P]) {
        self.machine.handle(now, input, &mut self.outbox);
        self.note(payload);
    }

    /// Runs the state machine's timeout if its deadline has passed. Returns whether it had passed.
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

    /// Takes all queued tasks. Returns `None` if there are none, or if another thread is draining the queue.
    ///
    /// `is_drainer` tracks whether the caller is the draining thread. It starts as `false`, is set when tasks
    /// are returned, and is cleared when the queue is empty.
    pub fn take_tasks(&mut self, is_mine: &mut bool) -> Option<VecDeque<FetcherTask<P>>> {
        if !*is_mine && self.has_turn {
            return None;
        }
        let tasks = std::mem::take(&mut self.tasks);
        *is_mine = !tasks.is_empty();
        self.has_turn = *is_mine;
        is_mine.then_some(tasks)
    }

    /// Lets another thread drain the task queue, even if tasks remain.
    pub const fn end_turn(&mut self) {
        self.has_turn = false;
    }
}

/// Converts a leader's fetch result for one partition, with its batches if any, into the input for the
/// follower's replica.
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
        FetchOutcome::Refused(_) => unreachable!("the fetcher never delivers a rejection"),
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

    /// The connection's thread passes a reply in, but the fetcher's thread takes the resulting task first.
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
        let tasks = cell.take_tasks(&mut is_first).expect("a fetch is queued");
        let Some(FetcherTask::Send(fetch)) = tasks.front() else { panic!("a fetch is queued") };
        assert!(cell.take_tasks(&mut is_first).is_none() && !is_first, "the queue is drained");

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
        let tasks = cell.take_tasks(&mut is_faster).expect("there is a result to deliver");
        assert!(matches!(&tasks[0], FetcherTask::Deliver(_, Some(Some("batch")))));
        cell.input(now, FetcherInput::Changed(vec![PartitionChange::Moved { partition, position }]), &[]);
        assert!(
            cell.take_tasks(&mut is_other).is_none(),
            "only one thread drains, so that fetches are sent in order"
        );
        assert_eq!(
            cell.take_tasks(&mut is_faster).map(|tasks| tasks.len()),
            Some(1),
            "the draining thread takes tasks that were queued meanwhile"
        );
        cell.end_turn();
        assert!(!cell.has_turn, "another thread may drain the queue");
    }
}
