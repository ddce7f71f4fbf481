//! Schedules retries for records whose command hit a fault in the environment, and decides when to give up.
//!
//! If a command cannot start or is killed for lack of memory, its record may be fine. This member keeps the record
//! acquired and retries the command. If other records succeed in that time, the record may be the cause after all.

use super::command::Fault;
use highwater_client::SharedRecord;
use std::time::{Duration, Instant};

/// How long to retry a command that has worked before.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to retry a command that has never worked. The user who has just started it is waiting for the error.
const INITIAL_RETRY_TIMEOUT: Duration = Duration::from_secs(2);
/// The delay before the first retry. It doubles with each further retry.
const BACKOFF: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// The maximum number of records that wait for a retry while others succeed.
const WAITING_MAX: usize = 100;

/// A record to work on.
#[derive(Debug)]
pub(super) struct Task {
    pub(super) record: SharedRecord,
    /// The time of the first fault, and the number of attempts so far.
    retry_state: Option<(Instant, u32)>,
}

impl Task {
    /// Creates the task for a record's first attempt.
    pub(super) const fn new(record: SharedRecord) -> Self {
        Self { record, retry_state: None }
    }

    /// Whether an earlier attempt hit a fault.
    pub(super) const fn is_retry(&self) -> bool {
        self.retry_state.is_some()
    }
}

/// How to handle a record whose command hit a fault.
#[derive(Debug)]
pub(super) enum RetryDecision {
    /// The task is queued for a retry.
    Retry,
    /// Release the record to the group, because other records succeed.
    GiveBack(Task),
    /// No command works. Return the record to the group, and exit with an error.
    End(Task),
}

#[derive(Debug)]
struct Waiting {
    task: Task,
    since: Instant,
    until: Instant,
    /// Whether the command started. If so, it may succeed for another record.
    is_started: bool,
}

/// All records that wait for another try.
#[derive(Debug, Default)]
pub(super) struct RetryQueue {
    /// When a command last completed without a fault in the environment.
    worked_at: Option<Instant>,
    waiting: Vec<Waiting>,
}

impl RetryQueue {
    /// Records that a command has completed without a fault in the environment.
    pub(super) const fn record_completion(&mut self, now: Instant) {
        self.worked_at = Some(now);
    }

    /// Whether any command has ever completed.
    pub(super) const fn has_worked(&self) -> bool {
        self.worked_at.is_some()
    }

    /// Queues `task` for a retry after a fault, or returns it if its timeout has expired.
    pub(super) fn record_fault(&mut self, mut task: Task, fault: &Fault, now: Instant) -> RetryDecision {
        let (since, tries) = task.retry_state.unwrap_or((now, 0));
        let is_started = matches!(fault, Fault::Interrupted(_));
        let others_work = is_started && self.worked_at.is_some_and(|at| at > since);
        if others_work && now - since >= RETRY_TIMEOUT {
            return RetryDecision::GiveBack(task);
        }
        let quiet_since = self.worked_at.map_or(since, |at| at.max(since));
        let timeout = if self.worked_at.is_some() { RETRY_TIMEOUT } else { INITIAL_RETRY_TIMEOUT };
        if now - quiet_since >= timeout {
            return RetryDecision::End(task);
        }
        task.retry_state = Some((since, tries + 1));
        let until = now + BACKOFF.saturating_mul(1 << tries.min(10)).min(BACKOFF_MAX);
        self.waiting.push(Waiting { task, since, until, is_started });
        RetryDecision::Retry
    }

    /// When the next retry is due.
    pub(super) fn next_try(&self) -> Option<Instant> {
        self.waiting.iter().map(|waiting| waiting.until).min()
    }

    /// Removes the task whose retry is due first.
    pub(super) fn take_next(&mut self) -> Option<Task> {
        let next = self.waiting.iter().enumerate().min_by_key(|(_, waiting)| waiting.until)?.0;
        Some(self.waiting.swap_remove(next).task)
    }

    /// Whether to fetch more records. Returns `false` if they would probably hit the same fault.
    pub(super) fn allows_more(&self, workers: usize) -> bool {
        let unresolved = self.waiting.iter().filter(|waiting| self.is_unresolved(waiting));
        let (mut unresolved_count, mut are_started) = (0, true);
        for waiting in unresolved {
            unresolved_count += 1;
            are_started &= waiting.is_started;
        }
        are_started && unresolved_count <= workers && self.waiting.len() < WAITING_MAX
    }

    /// Whether no command has completed since this task's first fault.
    fn is_unresolved(&self, waiting: &Waiting) -> bool {
        self.worked_at.is_none_or(|at| at <= waiting.since)
    }

    /// Whether no record waits.
    pub(super) const fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::client::producer::Lane;
    use highwater_core::client::share::Delivery;
    use highwater_core::ids::{Offset, PartitionIndex};
    use highwater_core::time::Timestamp;

    fn task() -> Task {
        Task::new(SharedRecord {
            lane: Lane { topic: "orders".into(), partition: PartitionIndex(0) },
            offset: Offset(0),
            timestamp: Timestamp(0),
            key: None,
            value: None,
            headers: Vec::new(),
            delivery_count: 1,
            delivery: Delivery::default(),
        })
    }

    /// Retries a command that always faults until the queue gives up. Returns the elapsed time and the decision.
    fn retry_until_timeout(
        retries: &mut RetryQueue,
        fault: &Fault,
        started_at: Instant,
    ) -> (Duration, RetryDecision) {
        let (mut task, mut now) = (task(), started_at);
        loop {
            match retries.record_fault(task, fault, now) {
                RetryDecision::Retry => {
                    now = retries.next_try().expect("it waits");
                    task = retries.take_next().expect("it waits");
                }
                next => return (now - started_at, next),
            }
        }
    }

    #[test]
    fn a_command_that_worked_before_is_tried_again_for_a_minute() {
        let (started_at, full) = (Instant::now(), Fault::Unstarted("no more processes".to_owned()));
        let mut retries = RetryQueue::default();
        let (time, next) = retry_until_timeout(&mut retries, &full, started_at);
        assert!(
            matches!(next, RetryDecision::End(_)) && time >= INITIAL_RETRY_TIMEOUT && time < RETRY_TIMEOUT,
            "{time:?}"
        );
        retries.record_completion(started_at);
        let (time, next) = retry_until_timeout(&mut retries, &full, started_at);
        assert!(
            matches!(next, RetryDecision::End(_))
                && time >= RETRY_TIMEOUT
                && time <= RETRY_TIMEOUT + BACKOFF_MAX,
            "{time:?}"
        );
    }

    #[test]
    fn a_record_whose_command_alone_is_killed_goes_back_in_the_end() {
        let (started_at, killed) = (Instant::now(), Fault::Interrupted("killed".to_owned()));
        let mut retries = RetryQueue::default();
        retries.record_completion(started_at);
        assert!(matches!(retries.record_fault(task(), &killed, started_at), RetryDecision::Retry));
        assert!(retries.allows_more(1), "another record may do better");
        assert!(matches!(retries.record_fault(task(), &killed, started_at), RetryDecision::Retry));
        assert!(!retries.allows_more(1), "two have not");
        retries.record_completion(started_at + Duration::from_secs(1));
        assert!(retries.allows_more(1), "and one has");
        let task = retries.take_next().expect("it waits");
        assert!(matches!(
            retries.record_fault(task, &killed, started_at + RETRY_TIMEOUT),
            RetryDecision::GiveBack(_)
        ));
    }

    #[test]
    fn nothing_is_taken_for_a_command_that_cannot_start() {
        let mut retries = RetryQueue::default();
        assert!(retries.allows_more(4));
        let missing = Fault::Unstarted("there is no command bill.sh".to_owned());
        assert!(matches!(retries.record_fault(task(), &missing, Instant::now()), RetryDecision::Retry));
        assert!(!retries.allows_more(4));
    }
}
