//! Acquires records, runs a command for each, and acknowledges the outcome to the group.

use super::attempts::Attempts;
use super::command::{CommandResult, Fault};
use super::pool::WorkerPool;
use super::retries::{RetryDecision, RetryQueue, Task};
use super::{OutcomeCounts, WorkArgs};
use highwater_broker::runtime::os::ProcessSignal;
use highwater_client::{AcknowledgeType, ClientError, ShareConsumer, ShareOptions, SharedRecord};
use highwater_command_support::hangup::Hangup;
use highwater_command_support::output::{count, note};
use highwater_core::log_limiter::LogRateLimiter;
use highwater_core::time::Instant as CoreInstant;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::random::random;
use highwater_protocol::Uuid;
use std::io;
use std::time::{Duration, Instant};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// How long a fetch waits at a broker that has no records.
const WAIT: Duration = Duration::from_millis(250);

/// How long to wait for an unresponsive group when there is already an error to report.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// One run of `highwater work`.
pub(super) struct Session<'a> {
    args: &'a WorkArgs,
    consumer: ShareConsumer,
    pool: WorkerPool,
    attempts: Attempts,
    counts: &'a mut OutcomeCounts,
    retries: RetryQueue,
    /// Records whose commands stopped the session without an outcome for the record.
    unprocessed: Vec<SharedRecord>,
    log_limiter: LogRateLimiter<String>,
    is_fault_reported: bool,
    started_at: Instant,
    /// When the default backoff of the last released record ends.
    retry_due_at: Instant,
    signals: ShutdownSignals,
}

impl<'a> Session<'a> {
    /// Joins the group.
    pub(super) fn begin(
        args: &'a WorkArgs,
        cluster: Client,
        pool: WorkerPool,
        attempts: Attempts,
        counts: &'a mut OutcomeCounts,
    ) -> Result<Self, CliError> {
        let signals = ShutdownSignals::install()
            .map_err(|error| CliError::new(format!("signals cannot be heard: {error}")))?;
        let options = ShareOptions {
            wait_max: WAIT,
            accepts_by_polling: false,
            // A command may take as long as it likes.
            renews_locks: true,
            ..ShareOptions::of_group(&args.group, Uuid(random()?).to_string())
        };
        let consumer = ShareConsumer::subscribe(cluster, options, [args.topic.clone()]);
        consumer.prefer_earliest();
        let (retries, log_limiter) = (RetryQueue::default(), LogRateLimiter::default());
        let started_at = Instant::now();
        Ok(Self {
            args,
            consumer,
            pool,
            attempts,
            counts,
            retries,
            unprocessed: Vec::new(),
            log_limiter,
            is_fault_reported: false,
            started_at,
            retry_due_at: started_at,
            signals,
        })
    }

    /// Processes records until a signal arrives, `--idle` expires, or no command works.
    pub(super) async fn work(mut self) -> Result<(), CliError> {
        let outcome = self.take_records().await;
        // Stop fetching first. Acquiring a returned record again would count as an attempt.
        for record in self.consumer.stop_taking().await {
            self.consumer.give_back(&record);
        }
        for record in std::mem::take(&mut self.unprocessed) {
            self.give_back(&record);
        }
        // Records that wait for a retry have no outcome yet.
        while let Some(task) = self.retries.take_next() {
            self.give_back(&task.record);
        }
        self.wait_for_commands().await;
        let Self { args, consumer, pool, mut signals, .. } = self;
        pool.shut_down().await;
        // Even after an error, the group must learn which records this member returns unprocessed.
        let deadline = if outcome.is_ok() { None } else { Some(Instant::now() + LEAVE_TIMEOUT) };
        let left = tokio::select! {
            biased;
            () = signals.next() => {
                note("ended before the group has confirmed everything: some records may be worked on twice");
                Ok(())
            }
            left = leave(consumer) => left.map_err(|error| group_error(args, &error)),
            () = sleep_until(deadline) => Ok(()),
        };
        outcome.and(left)
    }

    async fn take_records(&mut self) -> Result<(), CliError> {
        let idle_max = self.args.idle.map(Duration::from_secs);
        let mut busy_at = Instant::now();
        loop {
            let idle = self.pool.idle();
            let takes_more = idle > 0 && self.retries.allows_more(self.args.workers as usize);
            let next_try = self.retries.next_try().filter(|_| idle > 0);
            tokio::select! {
                biased;
                () = self.signals.next() => return Ok(()),
                (task, outcome) = self.pool.done(), if self.pool.busy() > 0 => {
                    busy_at = Instant::now();
                    self.handle_result(task, outcome)?;
                }
                () = sleep_until(next_try), if next_try.is_some() => {
                    if let Some(task) = self.retries.take_next() {
                        self.pool.submit(task);
                    }
                }
                polled = self.consumer.poll_at_most(idle), if takes_more => {
                    for record in polled.map_err(|error| group_error(self.args, &error))? {
                        self.pool.submit(Task::new(record));
                        busy_at = Instant::now();
                    }
                }
            }
            let has_idled = idle_max.is_some_and(|max| busy_at.max(self.retry_due_at).elapsed() >= max);
            if has_idled && self.pool.busy() == 0 && self.retries.is_empty() {
                return Ok(());
            }
        }
    }

    /// Acknowledges or retries a record, according to the result of its command.
    fn handle_result(&mut self, task: Task, outcome: CommandResult) -> Result<(), CliError> {
        match outcome {
            CommandResult::Done => self.settle(&task.record, AcknowledgeType::Accept),
            CommandResult::Failed(failure) => {
                let is_final = self.args.reject && !failure.is_temporary();
                let kind = if is_final { AcknowledgeType::Reject } else { AcknowledgeType::Release };
                let outcome = self.attempts.outcome(&task.record, kind);
                if outcome == AcknowledgeType::Reject {
                    self.report(format!("{} is given up: {failure}", describe_record(&task.record)));
                } else {
                    let due_at = Instant::now() + self.attempts.default_backoff(&task.record);
                    self.retry_due_at = self.retry_due_at.max(due_at);
                }
                self.consumer.acknowledge_failed(&task.record, kind, failure.reason());
                self.counts.count(outcome);
            }
            CommandResult::Faulted(fault) => return self.handle_fault(task, fault),
            CommandResult::OutputClosed => {
                self.unprocessed.push(task.record);
                return Err(io::Error::from(io::ErrorKind::BrokenPipe).into());
            }
        }
        self.worked_on(&task);
        Ok(())
    }

    /// Records that a command has completed, and reports the recovery from an earlier fault.
    fn worked_on(&mut self, task: &Task) {
        self.retries.record_completion(Instant::now());
        if task.is_retry() && self.retries.is_empty() && std::mem::take(&mut self.is_fault_reported) {
            note(format!("{} works again", self.args.command[0]));
        }
    }

    fn handle_fault(&mut self, task: Task, fault: Fault) -> Result<(), CliError> {
        let next = self.retries.record_fault(task, &fault, Instant::now());
        let (Fault::Unstarted(cause) | Fault::Interrupted(cause)) = fault;
        match next {
            RetryDecision::Retry if self.retries.has_worked() => {
                self.report(format!("{cause}\n  trying again for a minute"));
                self.is_fault_reported = true;
            }
            RetryDecision::Retry => {}
            RetryDecision::GiveBack(task) => {
                self.report(format!(
                    "{} goes back to the group, because the command works for other records: {cause}",
                    describe_record(&task.record)
                ));
                self.settle(&task.record, AcknowledgeType::Release);
            }
            RetryDecision::End(task) => {
                self.unprocessed.push(task.record);
                return Err(CliError::new(format!(
                    "{cause}\n  the records went back to group {}",
                    self.args.group
                )));
            }
        }
        Ok(())
    }

    /// Waits for the running commands. Their failures no longer count, because the service's shutdown may cause them.
    async fn wait_for_commands(&mut self) {
        if self.pool.busy() > 0 {
            let commands = count(self.pool.busy() as u64, "command", "commands");
            note(format!("waiting for {commands}; Ctrl-C ends them"));
        }
        let mut next_signal = ProcessSignal::Terminate;
        while self.pool.busy() > 0 {
            tokio::select! {
                biased;
                () = self.signals.next() => {
                    self.pool.signal(next_signal);
                    next_signal = ProcessSignal::Kill;
                }
                (task, outcome) = self.pool.done() => {
                    match outcome {
                        CommandResult::Done => self.settle(&task.record, AcknowledgeType::Accept),
                        _ => self.give_back(&task.record),
                    }
                }
            }
        }
    }

    fn settle(&mut self, record: &SharedRecord, kind: AcknowledgeType) {
        self.consumer.acknowledge(record, kind);
        self.counts.count(self.attempts.outcome(record, kind));
    }

    /// Returns a record to the group without counting an attempt.
    fn give_back(&mut self, record: &SharedRecord) {
        self.consumer.give_back(record);
        self.counts.count(AcknowledgeType::Release);
    }

    /// Prints `text`, subject to the rate limit for repeated messages.
    fn report(&mut self, text: String) {
        let nanos = u64::try_from(self.started_at.elapsed().as_nanos()).unwrap_or(u64::MAX);
        if let Some(suppressed) = self.log_limiter.try_log(CoreInstant::from_nanos(nanos), text.clone()) {
            let more = if suppressed > 0 {
                format!(" ({suppressed} more lines like this were left out)")
            } else {
                String::new()
            };
            note(text + &more);
        }
    }
}

/// The signals that stop the session: SIGINT, SIGTERM and SIGHUP.
struct ShutdownSignals {
    interrupted: Signal,
    terminated: Signal,
    hung_up: Hangup,
}

impl ShutdownSignals {
    fn install() -> io::Result<Self> {
        let hung_up = Hangup::listen()?;
        let (interrupted, terminated) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
        Ok(Self { interrupted, terminated, hung_up })
    }

    /// Waits for the next signal.
    async fn next(&mut self) {
        tokio::select! {
            biased;
            _ = self.interrupted.recv() => {}
            _ = self.terminated.recv() => {}
            () = self.hung_up.recv() => {}
        }
    }
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at.into()).await,
        None => std::future::pending().await,
    }
}

/// Commits the acknowledgements, and leaves the group.
async fn leave(mut consumer: ShareConsumer) -> Result<(), ClientError> {
    let lost = consumer.commit().await?;
    let lost: i64 = lost.iter().map(|lost| lost.last.0 - lost.first.0 + 1).sum();
    if let Ok(lost @ 1..) = u64::try_from(lost) {
        let records = count(lost, "record", "records");
        note(format!("{records} may be worked on twice: no broker has confirmed what became of them"));
    }
    consumer.close().await
}

fn group_error(args: &WorkArgs, error: &ClientError) -> CliError {
    CliError::call(format!("group {}", args.group), error)
}

/// Identifies a record in messages, by its offset and partition.
fn describe_record(record: &SharedRecord) -> String {
    format!("record {} of {}-{}", record.offset, record.lane.topic, record.lane.partition)
}
