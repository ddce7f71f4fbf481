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
    FetchOutcome, FetcherEffect, FetcherInput, LeaderFetchOutcome, LeaderFetchResult, PartitionFetchReply,
    ReplicaFetch, ReplicaFetcher,
};
use crate::time::Now;
use std::collections::VecDeque;

/// An action that the broker executes for a replica fetcher. `P` contains the fetched batches of one partition.
#[derive(Debug)]
pub enum FetcherTask<P> {
    /// Send this fetch to the leader.
    Send(ReplicaFetch),
    /// Deliver the leader's result to its partition. The second field is `None` if the result announces no
    /// batches, and `Some(None)` if the announced batches are missing from the reply.
    Deliver(PartitionFetchReply, Option<Option<P>>),
}

/// A follower's state machine for fetching from one leader, together with the queue of sends and deliveries
/// that the caller must execute for it.
#[derive(Debug)]
pub struct FetcherCell<P> {
    machine: ReplicaFetcher,
    outbox: Outbox<FetcherEffect>,
    tasks: VecDeque<FetcherTask<P>>,
    /// Whether a thread is currently executing the queued tasks.
    is_draining: bool,
}

impl<P: Clone> FetcherCell<P> {
    /// Wraps a replica fetcher's state machine, with an empty task queue.
    pub fn new(machine: ReplicaFetcher) -> Self {
        Self { machine, outbox: Outbox::new(), tasks: VecDeque::new(), is_draining: false }
    }

    /// Returns the fetcher's state machine.
    pub const fn fetcher(&self) -> &ReplicaFetcher {
        &self.machine
    }

    /// Passes an input to the replica fetcher's state machine. `payload` contains the batches if the input is a
    /// fetch reply. The resulting tasks are queued with their batches in the same call, so that any thread can
    /// execute them.
    pub fn handle_input(&mut self, now: Now, input: FetcherInput, payload: &[P]) {
        self.machine.handle(now, input, &mut self.outbox);
        self.queue_tasks(payload);
    }

    /// If the replica fetcher's deadline has passed, runs its timeout and queues the resulting tasks. Returns
    /// whether the deadline had passed.
    pub fn handle_timeout(&mut self, now: Now) -> bool {
        let is_due = self.machine.next_timeout().is_some_and(|at| at <= now.mono);
        if is_due {
            self.machine.handle_timeout(now, &mut self.outbox);
            self.queue_tasks(&[]);
        }
        is_due
    }

    fn queue_tasks(&mut self, payload: &[P]) {
        let task = |effect| match effect {
            FetcherEffect::Send(fetch) => FetcherTask::Send(fetch),
            FetcherEffect::Deliver { partition_reply: result, payload_index } => FetcherTask::Deliver(
                result,
                payload_index.map(|payload_index| payload.get(payload_index).cloned()),
            ),
        };
        self.tasks.extend(self.outbox.drain().map(task));
        #[cfg(any(debug_assertions, sim))]
        self.machine.assert_invariants();
    }

    /// Takes all queued tasks. Returns `None` if there are none, or if another thread is draining the queue.
    ///
    /// `is_drainer` tracks whether the caller is the draining thread. It starts as `false`, is set when tasks
    /// are returned, and is cleared when the queue is empty.
    pub fn take_tasks(&mut self, is_drainer: &mut bool) -> Option<VecDeque<FetcherTask<P>>> {
        if !*is_drainer && self.is_draining {
            return None;
        }
        let tasks = std::mem::take(&mut self.tasks);
        *is_drainer = !tasks.is_empty();
        self.is_draining = *is_drainer;
        is_drainer.then_some(tasks)
    }

    /// Lets another thread drain the task queue, even if tasks remain.
    pub const fn stop_draining(&mut self) {
        self.is_draining = false;
    }
}

/// Converts a leader's fetch result for one partition, with its batches if any, into the input for the
/// follower's replica.
///
/// # Panics
/// Panics if the result is a rejection, which the fetcher never delivers.
pub fn to_replicated(
    leader: BrokerId,
    result: &PartitionFetchReply,
    batches: Vec<StampedBatch>,
) -> LeaderFetchResult {
    let PartitionFetchReply { leader_epoch, offset, last_epoch, .. } = *result;
    let outcome = match result.outcome {
        FetchOutcome::Data { high_watermark, log_start, .. } => {
            LeaderFetchOutcome::Data { high_watermark, log_start, batches }
        }
        FetchOutcome::Diverging(end) => LeaderFetchOutcome::Diverging(end),
        FetchOutcome::OutOfRange { log_start, log_end } => {
            LeaderFetchOutcome::OutOfRange { log_start, log_end }
        }
        FetchOutcome::InStore => LeaderFetchOutcome::InStore,
        FetchOutcome::Rejected(_) => unreachable!("the fetcher never delivers a rejection"),
    };
    LeaderFetchResult { leader, leader_epoch, offset, last_epoch, outcome }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{BrokerEpoch, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
    use crate::replica::{
        FetchPartitionChange, FetchPosition, FetcherConfig, ReplicaFetchBody, ReplicaFetchReply,
    };
    use crate::time::{Instant, Timestamp};
    use std::time::Duration;

    /// A task that delivers a fetch result to its partition must contain the fetched batches, because the
    /// thread that executes the task may not be the thread that received the leader's reply.
    #[test]
    fn delivery_task_carries_its_batches_to_any_thread() {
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
        let timeout = Duration::from_secs(3);
        let config = FetcherConfig { response_timeout: timeout, backoff_max: timeout };
        let mut cell = FetcherCell::new(ReplicaFetcher::new(config, BrokerEpoch(1), 0));
        let follow = FetchPartitionChange::Follow { partition, position };
        cell.handle_input(now, FetcherInput::Changed(vec![follow]), &[]);
        let mut is_first_drainer = false;
        let tasks = cell.take_tasks(&mut is_first_drainer).expect("a fetch is queued");
        let Some(FetcherTask::Send(fetch)) = tasks.front() else { panic!("a fetch is queued") };
        assert!(
            cell.take_tasks(&mut is_first_drainer).is_none() && !is_first_drainer,
            "the queue is drained"
        );

        let outcome = FetchOutcome::Data { high_watermark: start, log_start: start, bytes: 5 };
        let result =
            PartitionFetchReply { partition, leader_epoch, offset: start, last_epoch: leader_epoch, outcome };
        let reply = ReplicaFetchReply {
            broker_epoch: BrokerEpoch(2),
            session: fetch.session,
            sequence: fetch.sequence,
            body: ReplicaFetchBody::Partitions(vec![result]),
        };
        cell.handle_input(now, FetcherInput::Reply(reply), &["batch"]);

        let (mut is_fetcher_drainer, mut is_other_drainer) = (false, false);
        let tasks = cell.take_tasks(&mut is_fetcher_drainer).expect("there is a result to deliver");
        assert!(matches!(&tasks[0], FetcherTask::Deliver(_, Some(Some("batch")))));
        cell.handle_input(
            now,
            FetcherInput::Changed(vec![FetchPartitionChange::Moved { partition, position }]),
            &[],
        );
        assert!(
            cell.take_tasks(&mut is_other_drainer).is_none(),
            "only one thread drains, so that fetches are sent in order"
        );
        assert_eq!(
            cell.take_tasks(&mut is_fetcher_drainer).map(|tasks| tasks.len()),
            Some(1),
            "the draining thread takes tasks that were queued while it was draining"
        );
        cell.stop_draining();
        assert!(!cell.is_draining, "another thread may drain the queue");
    }
}
