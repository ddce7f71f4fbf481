//! Takes records, has commands run for them, and tells the group what became of each.

use super::attempts::Attempts;
use super::command::{CommandResult, Hindrance};
use super::crew::Crew;
use super::troubles::{Next, Task, Troubles};
use super::{WorkArgs, Worked};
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

/// How long a broker without records is asked for some.
const WAIT: Duration = Duration::from_millis(250);

/// How long a group that gives no answer is waited for, once there is an error to tell.
const FAREWELL_MAX: Duration = Duration::from_secs(5);

/// One run of `highwater work`.
pub(super) struct Shift<'a> {
    args: &'a WorkArgs,
    consumer: ShareConsumer,
    crew: Crew,
    attempts: Attempts,
    worked: &'a mut Worked,
    troubles: Troubles,
    /// Records whose commands ended the work without a verdict.
    hindered: Vec<SharedRecord>,
    told: LogRateLimiter<String>,
    is_trouble_told: bool,
    begun: Instant,
    ends: Ends,
}

impl<'a> Shift<'a> {
    /// Joins the group.
    pub(super) fn begin(
        args: &'a WorkArgs,
        cluster: Client,
        crew: Crew,
        attempts: Attempts,
        worked: &'a mut Worked,
    ) -> Result<Self, CliError> {
        let ends =
            Ends::hear().map_err(|error| CliError::new(format!("signals cannot be heard: {error}")))?;
        let options = ShareOptions {
            wait_max: WAIT,
            accepts_by_polling: false,
            // A command may take as long as it likes.
            renews_locks: true,
            ..ShareOptions::of_group(&args.group, Uuid(random()?).to_string())
        };
        let consumer = ShareConsumer::subscribe(cluster, options, [args.topic.clone()]);
        let (troubles, told) = (Troubles::default(), LogRateLimiter::default());
        let begun = Instant::now();
        Ok(Self {
            args,
            consumer,
            crew,
            attempts,
            worked,
            troubles,
            hindered: Vec::new(),
            told,
            is_trouble_told: false,
            begun,
            ends,
        })
    }

    /// Works until it is told to end, nothing comes any more, or nothing works.
    pub(super) async fn work(mut self) -> Result<(), CliError> {
        let outcome = self.take_records().await;
        // What we give back must not come to us again: that would count as an attempt.
        for record in self.consumer.stop_taking().await {
            self.consumer.give_back(&record);
        }
        for record in std::mem::take(&mut self.hindered) {
            self.give_back(&record);
        }
        // What waits for another try has had no verdict.
        while let Some(task) = self.troubles.take_next() {
            self.give_back(&task.record);
        }
        self.wait_for_commands().await;
        let Self { args, consumer, crew, mut ends, .. } = self;
        crew.dismiss().await;
        // Whatever ended the work, the group must hear which records come back, and that they were not worked on.
        let patience = if outcome.is_ok() { None } else { Some(Instant::now() + FAREWELL_MAX) };
        let left = tokio::select! {
            biased;
            () = ends.next() => {
                note("ended before the group has confirmed everything: some records may be worked on twice");
                Ok(())
            }
            left = leave(consumer) => left.map_err(|error| group_error(args, &error)),
            () = sleep_until(patience) => Ok(()),
        };
        outcome.and(left)
    }

    async fn take_records(&mut self) -> Result<(), CliError> {
        let idle_max = self.args.idle.map(Duration::from_secs);
        let mut busy_at = Instant::now();
        loop {
            let idle = self.crew.idle();
            let takes_more = idle > 0 && self.troubles.allows_more(self.args.workers as usize);
            let next_try = self.troubles.next_try().filter(|_| idle > 0);
            tokio::select! {
                biased;
                () = self.ends.next() => return Ok(()),
                (task, outcome) = self.crew.done(), if self.crew.busy() > 0 => {
                    busy_at = Instant::now();
                    self.heed(task, outcome)?;
                }
                () = sleep_until(next_try), if next_try.is_some() => {
                    if let Some(task) = self.troubles.take_next() {
                        self.crew.work_on(task);
                    }
                }
                polled = self.consumer.poll_at_most(idle), if takes_more => {
                    for record in polled.map_err(|error| group_error(self.args, &error))? {
                        self.crew.work_on(Task::new(record));
                        busy_at = Instant::now();
                    }
                }
            }
            let has_idled = idle_max.is_some_and(|max| busy_at.elapsed() >= max);
            if has_idled && self.crew.busy() == 0 && self.troubles.is_empty() {
                return Ok(());
            }
        }
    }

    /// Draws the conclusion from what came of a command.
    fn heed(&mut self, task: Task, outcome: CommandResult) -> Result<(), CliError> {
        let kind = match outcome {
            CommandResult::Done => AcknowledgeType::Accept,
            CommandResult::Later => AcknowledgeType::Release,
            CommandResult::Failed(failure) => {
                let kind = if self.args.reject { AcknowledgeType::Reject } else { AcknowledgeType::Release };
                let outcome = self.attempts.outcome(&task.record, kind);
                if outcome == AcknowledgeType::Reject {
                    self.tell(format!("{} is given up: {failure}", place(&task.record)));
                }
                self.worked_on(&task);
                self.consumer.acknowledge_failed(&task.record, kind, failure.reason());
                self.worked.count(outcome);
                return Ok(());
            }
            CommandResult::Hindered(hindrance) => return self.heed_hindrance(task, hindrance),
            CommandResult::Unread => {
                self.hindered.push(task.record);
                return Err(io::Error::from(io::ErrorKind::BrokenPipe).into());
            }
        };
        self.worked_on(&task);
        self.settle(&task.record, kind);
        Ok(())
    }

    /// A command has come to its own end.
    fn worked_on(&mut self, task: &Task) {
        self.troubles.worked(Instant::now());
        if task.had_trouble() && self.troubles.is_empty() && std::mem::take(&mut self.is_trouble_told) {
            note(format!("{} works again", self.args.command[0]));
        }
    }

    fn heed_hindrance(&mut self, task: Task, hindrance: Hindrance) -> Result<(), CliError> {
        let next = self.troubles.hindered(task, &hindrance, Instant::now());
        let (Hindrance::Unstarted(why) | Hindrance::Interrupted(why)) = hindrance;
        match next {
            Next::Again if self.troubles.has_worked() => {
                self.tell(format!("{why}\n  trying again for a minute"));
                self.is_trouble_told = true;
            }
            Next::Again => {}
            Next::GiveBack(task) => {
                self.tell(format!(
                    "{} goes back to the group, because the command works for other records: {why}",
                    place(&task.record)
                ));
                self.settle(&task.record, AcknowledgeType::Release);
            }
            Next::End(task) => {
                self.hindered.push(task.record);
                return Err(CliError::new(format!(
                    "{why}\n  the records went back to group {}",
                    self.args.group
                )));
            }
        }
        Ok(())
    }

    /// The end of a service may be why a command fails now, so that no failure counts any more.
    async fn wait_for_commands(&mut self) {
        if self.crew.busy() > 0 {
            let commands = count(self.crew.busy() as u64, "command", "commands");
            note(format!("waiting for {commands}; Ctrl-C ends them"));
        }
        let mut last_word = ProcessSignal::Terminate;
        while self.crew.busy() > 0 {
            tokio::select! {
                biased;
                () = self.ends.next() => {
                    self.crew.signal(last_word);
                    last_word = ProcessSignal::Kill;
                }
                (task, outcome) = self.crew.done() => {
                    match outcome {
                        CommandResult::Done => self.settle(&task.record, AcknowledgeType::Accept),
                        CommandResult::Later => self.settle(&task.record, AcknowledgeType::Release),
                        _ => self.give_back(&task.record),
                    }
                }
            }
        }
    }

    fn settle(&mut self, record: &SharedRecord, kind: AcknowledgeType) {
        self.consumer.acknowledge(record, kind);
        self.worked.count(self.attempts.outcome(record, kind));
    }

    /// This was no attempt.
    fn give_back(&mut self, record: &SharedRecord) {
        self.consumer.give_back(record);
        self.worked.count(AcknowledgeType::Release);
    }

    /// Says so, unless it was said a moment ago.
    fn tell(&mut self, text: String) {
        let nanos = u64::try_from(self.begun.elapsed().as_nanos()).unwrap_or(u64::MAX);
        if let Some(untold) = self.told.try_log(CoreInstant::from_nanos(nanos), text.clone()) {
            let more = if untold > 0 {
                format!(" ({untold} more lines like this were left out)")
            } else {
                String::new()
            };
            note(text + &more);
        }
    }
}

/// What ends our work: Ctrl-C, the end of a service, or that of the terminal.
struct Ends {
    interrupted: Signal,
    terminated: Signal,
    hung_up: Hangup,
}

impl Ends {
    fn hear() -> io::Result<Self> {
        let hung_up = Hangup::hear()?;
        let (interrupted, terminated) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
        Ok(Self { interrupted, terminated, hung_up })
    }

    /// Waits for the next of them.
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

/// Waits until the group knows what became of the records.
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

/// As people find it again.
fn place(record: &SharedRecord) -> String {
    format!("record {} of {}-{}", record.offset, record.lane.topic, record.lane.partition)
}
