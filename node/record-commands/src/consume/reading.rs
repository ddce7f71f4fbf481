//! Polls, prints and commits.
//!
//! The consumer's positions run ahead of the output. So a group commits them only after the output has taken the records, and
//! goes back to the first record in doubt if the output fails.

use super::ConsumeArgs;
use super::continuity::Continuity;
use super::printer::Printer;
use super::selection::Selection;
use highwater_client::{ClientError, ConsumedRecord, Consumer};
use highwater_command_support::hangup::Hangup;
use highwater_command_support::output::note;
use highwater_command_support::waiting::Rarely;
use highwater_core::client::producer::Lane;
use highwater_core::ids::Offset;
use highwater_core::sorted::SortedMap;
use highwater_operations::CliError;
use highwater_operations::client::Route;
use highwater_records::codec::DecodedRecord;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

const COMMIT_EVERY: Duration = Duration::from_secs(1);
/// How long a member without any partition waits for one before it gives up.
const IDLE_MAX: Duration = Duration::from_secs(10);
/// How long a reader that has had enough takes to end.
const LEAVING_TIME: Duration = Duration::from_millis(50);
/// This number of polls with records between two commits shows a backlog. That is not held up for [`LEAVING_TIME`].
const BACKLOG_POLLS_MIN: u32 = 5;

/// The offsets that are wanted.
pub(super) struct Span {
    /// Only those that lie beyond the end of their partition.
    pub(super) begins: SortedMap<Lane, Offset>,
    /// The first that are not; `None` with `--follow`.
    pub(super) ends: Option<SortedMap<Lane, Offset>>,
}

impl Span {
    /// A partition that was added meanwhile had no records when the command began.
    fn end(&self, lane: &Lane) -> Offset {
        self.ends.as_ref().map_or(Offset(i64::MAX), |ends| ends.get(lane).copied().unwrap_or(Offset::ZERO))
    }
}

pub(super) struct Reading<'a> {
    consumer: Consumer<Route>,
    group: Option<&'a str>,
    span: Span,
    continuity: Continuity,
    skips_lost: bool,
    /// Why the output is not all that was asked for, although the reading has gone on.
    gap: Option<CliError>,
    /// How many records may still be printed.
    left: u64,
    selection: Selection<'a>,
    printer: Printer<'a>,
    /// In each partition of a group, the first record that was fetched and may not have reached the reader.
    in_doubt: SortedMap<Lane, Offset>,
    interrupted: Arc<AtomicBool>,
}

/// What ends the reading early.
enum Failure {
    Output(io::Error),
    Other(CliError),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Output(error)
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        Self::Other(match &error {
            ClientError::Lost(lost) => {
                CliError::new(format!("{lost}\n  --skip-lost continues at offset {}", lost.next))
            }
            error => CliError::call("records cannot be read", error),
        })
    }
}

impl<'a> Reading<'a> {
    pub(super) fn new(
        args: &'a ConsumeArgs,
        consumer: Consumer<Route>,
        span: Span,
        continuity: Continuity,
        selection: Selection<'a>,
        printer: Printer<'a>,
    ) -> Self {
        let left = args.count.unwrap_or(u64::MAX);
        Self {
            consumer,
            group: args.group.as_deref(),
            span,
            continuity,
            skips_lost: args.skip_lost,
            gap: None,
            left,
            selection,
            printer,
            in_doubt: SortedMap::new(),
            interrupted: interrupted(),
        }
    }

    /// Reads to the end, and leaves the group.
    pub(super) async fn run(mut self) -> Result<(), CliError> {
        let (read, printed) = match self.read().await {
            Ok(()) => (self.selection.check_complete(), self.confirm(LEAVING_TIME).await),
            Err(Failure::Other(error)) => (Err(error), self.confirm(LEAVING_TIME).await),
            Err(Failure::Output(error)) => (Ok(()), Err(error)),
        };
        let read = read.and(self.gap.take().map_or(Ok(()), Err));
        // A closed pipe is no failure, so it must not hide one.
        read.and(self.leave().await).and(printed.map_err(CliError::from))
    }

    async fn read(&mut self) -> Result<(), Failure> {
        let mut committed_at = Instant::now();
        let mut assigned_at = Instant::now();
        let mut busy_polls = 0_u32;
        let mut rarely = Rarely::new();
        while self.left > 0 && !self.is_at_end() {
            if self.interrupted.load(Relaxed) {
                let unfinished = || Failure::Other(CliError::new("interrupted before the last record"));
                return if self.span.ends.is_some() { Err(unfinished()) } else { Ok(()) };
            }
            // As `tail -f` does: the next record, which would fail to be printed, may never come.
            self.printer.check_reader()?;
            self.pause_finished();
            let records = self.poll().await?;
            busy_polls = busy_polls.saturating_add(u32::from(!records.is_empty()));
            self.consumer.take_lost().iter().for_each(note);
            self.print(&records).await?;
            self.tell_deleted().await.map_err(Failure::Other)?;
            self.tell_unreadable(&mut rarely);
            if self.consumer.positions().next().is_some() {
                assigned_at = Instant::now();
            } else if self.span.ends.is_some() && assigned_at.elapsed() > IDLE_MAX {
                note("the group's other members have all partitions");
                break;
            }
            if self.group.is_some() && committed_at.elapsed() > COMMIT_EVERY {
                let has_backlog = std::mem::take(&mut busy_polls) >= BACKLOG_POLLS_MIN;
                self.confirm(if has_backlog { Duration::ZERO } else { LEAVING_TIME }).await?;
                committed_at = Instant::now();
                // A rebalance may be under way; the next commit, or the one at the end, will do.
                if let Err(error) = self.consumer.commit().await {
                    note(format!("offsets were not committed: {error}"));
                }
            }
        }
        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<ConsumedRecord>, Failure> {
        self.continuity.before_poll(&self.consumer);
        let mut records = self.consumer.poll().await?;
        for topic in self.rewind_recreated().await {
            records.retain(|record| *record.lane.topic != *topic);
            let what = format!("topic {topic} was deleted and created anew");
            if let Some(ends) = &mut self.span.ends {
                ends.retain(|lane, _| *lane.topic != *topic);
                self.gap = Some(CliError::new(format!(
                    "{what} before its last record\n  the same command reads the new topic"
                )));
            } else {
                note(format!("{what}; reading the new one from its start"));
            }
        }
        Ok(records)
    }

    /// Offsets of a deleted topic must be neither read nor committed in its namesake. Answers the names of such topics.
    async fn rewind_recreated(&mut self) -> Vec<String> {
        let topics = self.continuity.recreated().await;
        for topic in &topics {
            let lanes = self.consumer.positions().map(|(lane, _)| lane.clone());
            for lane in Vec::from_iter(lanes.filter(|lane| *lane.topic == **topic)) {
                self.consumer.seek(&lane, Offset::ZERO);
                self.in_doubt.remove(&lane);
                self.span.begins.remove(&lane);
            }
        }
        topics
    }

    async fn tell_deleted(&mut self) -> Result<(), CliError> {
        for (lane, deleted) in self.continuity.deleted(&self.consumer).await? {
            let first = deleted.start.0;
            let last = deleted.end.min(self.span.end(&lane)).0 - 1;
            if first > last {
                continue;
            }
            // From here, so that a further deletion is told, too.
            self.consumer.seek(&lane, deleted.end);
            note(format!(
                "offsets {first} to {last} of {}-{} were deleted before they were read",
                lane.topic, lane.partition
            ));
            if self.span.ends.is_some() && !self.skips_lost {
                self.gap = Some(CliError::new(
                    "the output lacks deleted records\n  --skip-lost makes this no error",
                ));
            }
        }
        Ok(())
    }

    /// Makes sure that what was printed has reached a reader who stays for `watch`.
    async fn confirm(&mut self, watch: Duration) -> io::Result<()> {
        if self.in_doubt.is_empty() {
            return Ok(());
        }
        self.printer.wait_until_taken(&self.interrupted).await?;
        // A reader may leave once it has the --count that it asked for.
        if self.left > 0 {
            self.printer.watch_reader(watch).await?;
        }
        self.in_doubt.clear();
        Ok(())
    }

    async fn leave(mut self) -> Result<(), CliError> {
        let Some(group) = self.group else { return Ok(()) };
        if !self.in_doubt.is_empty() {
            note(format!(
                "the output ended early, so group {group} gets the records since its last commit again\n  \
                 --count N prints and commits exactly N records"
            ));
        }
        self.rewind_recreated().await;
        // These are committed, too: without an offset, a new group would begin at the end once more.
        for (lane, offset) in &self.in_doubt {
            self.consumer.seek(lane, *offset);
        }
        let committed = self.consumer.commit().await;
        let closed = self.consumer.close().await;
        committed.and(closed).map_err(|error| CliError::call("the group was not left in order", &error))
    }

    fn tell_unreadable(&self, rarely: &mut Rarely) {
        let Some((Lane { topic, partition }, time)) = self.consumer.unreadable() else {
            *rarely = Rarely::new();
            return;
        };
        if rarely.is_due(time) {
            note(format!(
                "waiting for partition {partition} of topic {topic}: its broker cannot read the records from its object store \
                 or its disk (KAFKA_STORAGE_ERROR). The broker's log says why"
            ));
        }
    }

    /// Whether every partition has been read to its end.
    fn is_at_end(&self) -> bool {
        let mut positions = self.consumer.positions().peekable();
        if positions.peek().is_none() {
            return self.group.is_none();
        }
        positions.all(|(lane, position)| position >= Some(self.span.end(lane)))
    }

    /// Each poll would otherwise fetch the records behind their ends again.
    fn pause_finished(&mut self) {
        let finished =
            self.consumer.positions().filter(|(lane, position)| *position >= Some(self.span.end(lane)));
        for lane in Vec::from_iter(finished.map(|(lane, _)| lane.clone())) {
            self.consumer.pause(&lane);
        }
    }

    /// Prints one poll's records, among which those of a partition stand together.
    async fn print(&mut self, records: &[ConsumedRecord]) -> io::Result<()> {
        let partitions = Vec::from_iter(records.chunk_by(|one, next| one.lane == next.lane));
        if self.group.is_some() {
            for first in partitions.iter().map(|records| &records[0]) {
                self.in_doubt.entry(first.lane.clone()).or_insert(first.offset);
            }
        }
        for records in partitions {
            self.print_partition(&records[0].lane, records).await?;
        }
        self.printer.flush()
    }

    async fn print_partition(&mut self, lane: &Lane, records: &[ConsumedRecord]) -> io::Result<()> {
        let begin = self.span.begins.get(lane).copied().unwrap_or(Offset::ZERO);
        let end = self.span.end(lane);
        let undecoded = DecodedRecord::default();
        for record in records.iter().skip_while(|record| record.offset < begin) {
            if self.left == 0 || record.offset >= end {
                // The group's next reader begins with it.
                self.consumer.seek(lane, record.offset);
                break;
            }
            if self.selection.is_plain(record) {
                self.printer.print(record, &undecoded)?;
            } else {
                let Some(decoded) = self.selection.select(record).await else { continue };
                self.printer.print(record, &decoded)?;
            }
            self.left -= 1;
        }
        Ok(())
    }
}

/// Becomes true at Ctrl-C, SIGTERM or the end of the terminal. A second one ends the process at once.
fn interrupted() -> Arc<AtomicBool> {
    use tokio::signal::unix::{SignalKind, signal};
    let flag = Arc::new(AtomicBool::new(false));
    let raised = flag.clone();
    tokio::spawn(async move {
        // Without a handler the signal ends the process as ever.
        let (Ok(mut terminate), Ok(mut hangup)) = (signal(SignalKind::terminate()), Hangup::hear()) else {
            return;
        };
        loop {
            tokio::select! {
                biased;
                _ = terminate.recv() => {}
                () = hangup.recv() => {}
                interrupt = tokio::signal::ctrl_c() => if interrupt.is_err() { return },
            }
            if raised.swap(true, Relaxed) {
                std::process::exit(130);
            }
        }
    });
    flag
}
