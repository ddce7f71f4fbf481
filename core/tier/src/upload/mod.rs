//! What one replica does with the object store, apart from reads of clients.
//!
//! ```text
//!  leader:    get list ─▶ read log ─▶ put piece ─▶ put list ─▶ propose ─▶ the metadata have the pointer    (pieces)
//!             get list ─▶ drop what has expired ─▶ put list ─▶ propose                                      (expiry)
//!  everyone:  get list ─▶ keep its border ─▶ delete uploaded segments, or start over at the store's end     (border)
//!  elected:   get list ─▶ get blocks ─▶ append them                                                         (download)
//! ```
//!
//! An [`Uploader`] has one job at a time, and a job has one [`Task`] at a time. The host calls [`Uploader::next`] under the
//! cell's lock, carries the task out without it, and passes the outcome to [`Uploader::done`], which may take some time.
//!
//! Nothing outlives a job but the pauses after failures. [`choose`] finds the next one from pointer, log and settings alone, so
//! a new leader, a restart and a failure all take the same way. What a job has left in the store is the sweep's.

mod border;
mod choose;
mod download;
mod exchange;
mod expiry;
mod pieces;
mod proposal;
mod request;
mod rules;

pub use exchange::{Failure, Local, LocalLog, Rest, Task};
pub use request::{Request, Shortfall};
pub use rules::Rules;

use bytes::Bytes;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::random::SplitMix64;
use highwater_core::replica::Replica;
use highwater_core::tier::{ObjectId, Pointer};
use highwater_core::time::{Instant, Now};
use std::fmt;
use std::time::Duration;

/// How often a job that has come far repeats a request before it gives up.
const ATTEMPTS_MAX: u32 = 4;

/// How soon a job looks again at a replica whose disk has not finished.
const DISK_PAUSE: Duration = Duration::from_millis(20);

/// Work of several steps.
trait Job: fmt::Debug + Send {
    /// The next step. It runs under the cell's lock.
    fn next(&mut self, now: Now, local: &Local<'_>) -> Step;

    /// Takes the bytes that the last task has given, if it has any.
    fn done(&mut self, bytes: Bytes) -> Result<(), Failure>;

    /// Whether it uploads a whole compacted log, which the cleaner must not change meanwhile.
    fn is_rewriting(&self) -> bool {
        false
    }
}

/// What a job does next.
#[derive(Debug)]
enum Step {
    Do(Task),
    Wait(Instant),
    /// Another job goes on with what this one has made.
    Then(Box<dyn Job>),
    Done,
    /// Its reason has gone, or its work is void. The next job of its kind waits a little.
    GiveUp,
    /// As `GiveUp`, for a reason that an operator is to hear of.
    Fail(Failure),
}

/// Kinds of jobs. One kind that fails again and again does not hold up the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// Brings something from the store to this replica.
    Following,
    /// Changes the pointer alone, and needs no store.
    Pointing,
    Expiring,
    Uploading,
}

/// The pause of one kind of job.
#[derive(Clone, Copy, Debug, Default)]
struct Pause {
    until: Instant,
    failures: u32,
}

/// One replica's uploads, downloads and local deletions; see the [module](self).
#[derive(Debug)]
pub struct Uploader {
    partition: TopicPartition,
    random: SplitMix64,
    job: Option<(Kind, Box<dyn Job>)>,
    pauses: [Pause; 4],
    /// The last request to the store, and how often it has failed. Kept only for a job that is worth repeating it.
    request: Option<(Task, u32)>,
    /// The last task has failed.
    has_failed: bool,
    wishes: Wishes,
    /// The list of the pointer when the job began.
    list: Option<ObjectId>,
}

/// What an uploader does beyond its rules.
#[derive(Clone, Copy, Debug, Default)]
struct Wishes {
    /// Records before this offset do not wait for a piece to fill.
    until: Offset,
    /// The list that names an object which is missing or damaged, and how often that was found.
    broken: Option<(ObjectId, u32)>,
    /// Whether that list may be replaced although the disk lacks some of its records.
    gives_up_cold: bool,
}

impl Wishes {
    /// Whether the objects of this pointer cannot be relied on.
    fn is_broken(&self, pointer: &Pointer) -> bool {
        self.broken.is_some_and(|(list, times)| pointer.list == Some(list) && times >= ATTEMPTS_MAX)
    }
}

impl Uploader {
    /// An uploader that has done nothing yet. The names of its objects follow from `seed`, which no other process may have.
    pub const fn new(partition: TopicPartition, seed: u64) -> Self {
        Self {
            partition,
            random: SplitMix64::new(seed),
            job: None,
            pauses: [Pause { until: Instant::ZERO, failures: 0 }; 4],
            request: None,
            has_failed: false,
            wishes: Wishes { until: Offset::ZERO, broken: None, gives_up_cold: false },
            list: None,
        }
    }

    /// Takes a request. It needs a turn afterwards.
    pub fn request(&mut self, request: Request) {
        self.wishes.until = self.wishes.until.max(request.until);
        if let Some(list) = request.replaces {
            self.wishes.broken = Some((list, ATTEMPTS_MAX));
            self.wishes.gives_up_cold = request.gives_up_cold;
        }
        // The store may work again.
        self.pauses[Kind::Uploading as usize].until = Instant::ZERO;
    }

    /// Whether it uploads a compacted log anew. The cleaner should wait, for its work would make that begin again.
    pub fn is_rewriting(&self) -> bool {
        self.job.as_ref().is_some_and(|(_, job)| job.is_rewriting())
    }

    /// What to do now. After a task that [has an outcome](Task::has_outcome), [`Uploader::done`] comes first.
    pub fn next(&mut self, now: Now, local: &Local<'_>) -> Task {
        assert_eq!(local.replica.partition(), self.partition, "an uploader belongs to one partition");
        if std::mem::take(&mut self.has_failed) {
            if let Some((task, failures)) = &mut self.request
                && *failures + 1 < ATTEMPTS_MAX
            {
                *failures += 1;
                return task.repeated().expect("only requests are kept");
            }
            self.give_up(now, local.rules);
        }
        self.request = None;
        loop {
            let Some((kind, job)) = &mut self.job else {
                match choose::choose(now, local, &self.pauses, self.wishes, &mut self.random) {
                    Ok(chosen) => (self.job, self.list) = (Some(chosen), local.replica.pointer().list),
                    Err(rest) => return Task::Rest(rest),
                }
                continue;
            };
            match job.next(now, local) {
                Step::Do(task) => {
                    if job.is_rewriting() {
                        self.request = task.repeated().map(|task| (task, 0));
                    }
                    return task;
                }
                Step::Wait(until) => return Task::Rest(Rest { until: Some(until), after_bytes: None }),
                Step::Then(next) => *job = next,
                Step::Done => {
                    self.pauses[*kind as usize] = Pause::default();
                    self.job = None;
                }
                Step::GiveUp => self.give_up(now, local.rules),
                Step::Fail(failure) => {
                    self.give_up(now, local.rules);
                    return Task::Report(failure);
                }
            }
        }
    }

    /// Takes the outcome of the last task: the bytes that it has read, or none. Returns the failure that an operator is to hear of.
    pub fn done(&mut self, outcome: Result<Bytes, Failure>) -> Result<(), Failure> {
        let (_, job) = self.job.as_mut().expect("only a job has tasks with an outcome");
        let result = outcome.and_then(|bytes| job.done(bytes));
        self.has_failed = result.is_err();
        if let (Err(Failure::Object { .. }), Some(list)) = (&result, self.list) {
            let before = self.wishes.broken.filter(|(known, _)| *known == list);
            self.wishes.gives_up_cold &= before.is_some();
            self.wishes.broken = Some((list, before.map_or(1, |(_, times)| times.saturating_add(1))));
        }
        result
    }

    /// Ends the job. Each failure in a row doubles the pause, and up to a fifth is added so that partitions spread out.
    fn give_up(&mut self, now: Now, rules: &Rules) {
        let Some((kind, _)) = self.job.take() else { return };
        let pause = &mut self.pauses[kind as usize];
        let length = rules.backoff.saturating_mul(1 << pause.failures.min(16)).min(rules.backoff_max);
        let jitter = length / 500 * (self.random.next_u64() % 100) as u32;
        pause.until = now.mono + (length + jitter).max(Duration::from_millis(1));
        pause.failures += 1;
    }
}

/// The first offset that is still to be uploaded.
pub fn first_pending(replica: &Replica) -> Offset {
    let pointer = replica.pointer();
    if pointer.has_records() || pointer.is_tiered() {
        pointer.end.max(replica.local_start())
    } else {
        replica.local_start()
    }
}

#[cfg(test)]
mod tests;
