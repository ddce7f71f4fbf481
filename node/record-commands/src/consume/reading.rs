//! Polls, prints and commits.
//!
//! The consumer's positions run ahead of the output. So a group commits them only after the output has taken the records, and
//! goes back to the first record in doubt if the output fails.

use super::ConsumeArgs;
use super::printer::Printer;
use crate::interruption::{IgnoredSigint, Interruption};
use highwater_command_support::output::{count, note};
use highwater_command_support::registry::Decoding;
use highwater_command_support::waiting::ReportBackoff;
use highwater_core::client::producer::Lane;
use highwater_core::ids::Offset;
use highwater_core::sorted::SortedMap;
use highwater_operations::CliError;
use highwater_records::codec::{DataFormat, DecodedRecord, RecordPart};
use highwater_records::filter::Selector;
use highwater_records::reader::{Chunk, Fetch, GapCause, PartitionRecords, RecordReader, RecordStream};
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

const COMMIT_EVERY: Duration = Duration::from_secs(1);
/// How long a member without any partition waits for one before it gives up.
const IDLE_MAX: Duration = Duration::from_secs(10);
/// The time allowed for a pipe's reader, such as `head`, to exit once it has enough input.
const READER_EXIT_DELAY: Duration = Duration::from_millis(50);
/// This many non-empty polls between two commits indicate a backlog. The commit then skips [`READER_EXIT_DELAY`].
const BACKLOG_POLLS_MIN: u32 = 5;

pub(super) struct Reading<'a> {
    args: &'a ConsumeArgs,
    reader: RecordReader,
    stream: RecordStream,
    /// The number of records of aborted transactions that were skipped.
    aborted: u64,
    /// The error to return at the end if the read continued past missing or undecodable records.
    gap: Option<CliError>,
    /// How many records may still be printed.
    left: u64,
    selector: Option<Selector>,
    /// `None` if the output has the stored bytes.
    decoding: Option<Decoding>,
    printer: Printer<'a>,
    /// In each partition of a group, the first record that was fetched and may not have reached the reader.
    in_doubt: SortedMap<Lane, Offset>,
    interruption: Interruption,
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

impl From<CliError> for Failure {
    fn from(error: CliError) -> Self {
        Self::Other(error)
    }
}

impl<'a> Reading<'a> {
    pub(super) fn new(
        args: &'a ConsumeArgs,
        reader: RecordReader,
        stream: RecordStream,
        selector: Option<Selector>,
        decoding: Option<Decoding>,
        printer: Printer<'a>,
    ) -> Self {
        let interruption = Interruption::new();
        interruption.listen(IgnoredSigint::Handle);
        Self {
            args,
            reader,
            stream,
            aborted: 0,
            gap: None,
            left: args.count.unwrap_or(u64::MAX),
            selector,
            decoding,
            printer,
            in_doubt: SortedMap::new(),
            interruption,
        }
    }

    /// Reads to the end, and leaves the group.
    pub(super) async fn run(mut self) -> Result<(), CliError> {
        let (read, printed) = match self.read().await {
            Ok(()) => (self.check_complete(), self.confirm(READER_EXIT_DELAY).await),
            Err(Failure::Other(error)) => (Err(error), self.confirm(READER_EXIT_DELAY).await),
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
        let mut backoff = ReportBackoff::new();
        while self.left > 0 && !self.stream.is_finished() {
            if self.interruption.is_requested() {
                let unfinished = || Failure::Other(CliError::new("interrupted before the last record"));
                return if self.args.follow { Ok(()) } else { Err(unfinished()) };
            }
            // Check on every poll, as `tail -f` does. The next record, whose write would fail, may never arrive.
            self.printer.check_reader()?;
            let fetch = self.stream.poll().await?;
            busy_polls = busy_polls.saturating_add(u32::from(!fetch.partitions.is_empty()));
            self.report_gaps(&fetch);
            self.print(fetch.partitions).await?;
            self.report_unreadable(&mut backoff);
            if self.stream.consumer().positions().next().is_some() {
                assigned_at = Instant::now();
            } else if !self.args.follow && assigned_at.elapsed() > IDLE_MAX {
                let message = "the group's other members have all partitions\n  --follow waits for one";
                return Err(CliError::new(message).into());
            }
            let is_commit_due = fetch.has_new_partitions || committed_at.elapsed() > COMMIT_EVERY;
            if self.args.group.is_some() && is_commit_due {
                let has_backlog = std::mem::take(&mut busy_polls) >= BACKLOG_POLLS_MIN;
                self.confirm(if has_backlog { Duration::ZERO } else { READER_EXIT_DELAY }).await?;
                committed_at = Instant::now();
                // A rebalance may be in progress. The next or the final commit covers these offsets.
                if let Err(error) = self.stream.consumer().commit().await {
                    note(format!("offsets were not committed: {error}"));
                }
            }
        }
        Ok(())
    }

    fn report_gaps(&mut self, fetch: &Fetch) {
        self.in_doubt.retain(|partition, _| !fetch.recreated.contains(&partition.topic));
        for topic in &fetch.recreated {
            let change = format!("topic {topic} was deleted and created anew");
            if self.args.follow {
                note(format!("{change}; reading the new one from its start"));
            } else {
                self.gap = Some(CliError::new(format!(
                    "{change} before its last record\n  the same command reads the new topic"
                )));
            }
        }
        for gap in &fetch.gaps {
            note(gap);
            if !self.args.skip_lost {
                let cause = if gap.cause == GapCause::Deleted { "deleted" } else { "lost" };
                self.gap = Some(CliError::new(format!(
                    "the output lacks {cause} records\n  --skip-lost ignores this error"
                )));
            }
        }
    }

    /// Reports the omitted records, and fails if the filter may have rejected a record that matches.
    fn check_complete(&self) -> Result<(), CliError> {
        // A script that requests committed records expects this omission, and may treat any message as a failure.
        if self.aborted > 0 && io::stderr().is_terminal() {
            note(format!("{} skipped", count(self.aborted, "aborted record was", "aborted records were")));
        }
        if let Some(missing_fields) = self.selector.as_ref().and_then(Selector::missing_fields_note) {
            note(missing_fields);
        }
        let Some((undecoded, error)) = self.selector.as_ref().and_then(Selector::undecoded) else {
            return Ok(());
        };
        self.args.report_omission(format!(
            "the filter left out {} that could not be decoded and may match: {error}\n  \
             --schema-registry URL names another registry; --key-format and --value-format name other formats; \
             --raw filters the bytes alone",
            count(undecoded, "record", "records")
        ))
    }

    /// Confirms that the reader has consumed the output, and is still there after `watch`.
    async fn confirm(&mut self, watch: Duration) -> io::Result<()> {
        if self.in_doubt.is_empty() {
            return Ok(());
        }
        self.printer.wait_until_drained(&self.interruption).await?;
        // A reader may leave once it has the --count that it asked for.
        if self.left > 0 {
            self.printer.watch_reader(watch).await?;
        }
        self.in_doubt.clear();
        Ok(())
    }

    async fn leave(mut self) -> Result<(), CliError> {
        let Some(group) = &self.args.group else { return Ok(()) };
        if !self.in_doubt.is_empty() {
            note(format!(
                "the output ended early, so group {group} gets the records since its last commit again\n  \
                 --count N prints and commits exactly N records"
            ));
        }
        let recreated = self.stream.rewind_recreated().await;
        self.in_doubt.retain(|partition, _| !recreated.contains(&partition.topic));
        // These are committed, too: without an offset, a new group would begin at the end once more.
        for (lane, offset) in &self.in_doubt {
            self.stream.consumer().seek(lane, *offset);
        }
        let committed = self.stream.consumer().commit().await;
        let closed = self.stream.into_consumer().close().await;
        committed.and(closed).map_err(|error| CliError::call("the group was not left in order", &error))
    }

    fn report_unreadable(&mut self, backoff: &mut ReportBackoff) {
        let Some((Lane { topic, partition }, time)) = self.stream.consumer().unreadable() else {
            *backoff = ReportBackoff::new();
            return;
        };
        if backoff.is_due(time) {
            note(format!(
                "waiting for partition {partition} of topic {topic}: its broker cannot read the records from its object store \
                 or its disk (KAFKA_STORAGE_ERROR). The broker's log says why"
            ));
        }
    }

    /// Prints the records of one poll, and moves the consumer back to the first unprinted record of each partition.
    async fn print(&mut self, partitions: Vec<PartitionRecords>) -> Result<(), Failure> {
        let mut result = Ok(());
        for mut records in partitions {
            if self.args.group.is_some() {
                self.in_doubt.entry(records.partition.clone()).or_insert(Offset(records.offsets.start));
            }
            if result.is_ok() {
                result = self.print_partition(&mut records).await;
            }
            self.aborted += records.aborted;
            if !records.offsets.is_empty() {
                self.stream.consumer().seek(&records.partition, Offset(records.offsets.start));
            }
        }
        self.printer.flush()?;
        result
    }

    /// Prints records until `--count` is reached. Afterwards, `records.offsets` has the unprinted offsets.
    async fn print_partition(&mut self, records: &mut PartitionRecords) -> Result<(), Failure> {
        while self.left > 0
            && let Some(mut chunk) = records.next_chunk()?
        {
            if let Some(selector) = &mut self.selector {
                for record in std::mem::take(&mut chunk.records) {
                    if (chunk.records.len() as u64) < self.left && selector.matches(&record).await {
                        chunk.records.push(record);
                    }
                }
            }
            let limit = usize::try_from(self.left).unwrap_or(usize::MAX);
            if let Some(unprinted) = chunk.records.get(limit) {
                records.offsets.start = unprinted.offset.0;
                chunk.records.truncate(limit);
            }
            self.print_chunk(&chunk).await?;
            self.left -= chunk.records.len() as u64;
        }
        Ok(())
    }

    async fn print_chunk(&mut self, chunk: &Chunk) -> io::Result<()> {
        let states = if self.printer.is_json() { self.reader.chunk_states(chunk).await } else { Vec::new() };
        let undecoded = DecodedRecord::default();
        for (index, record) in chunk.records.iter().enumerate() {
            let state = states.get(index).copied().flatten();
            match &mut self.decoding {
                Some(decoding) if decoding.decoder.is_needed_for(record) => {
                    let decoded = decoding.decode(record).await;
                    self.printer.print(record, &decoded, state)?;
                    // JSON has the stored bytes in any case, and marks each failure.
                    if !self.printer.is_json() && lacks_requested_form(self.args, &decoded) {
                        self.gap = Some(CliError::new(
                            "the output has records that could not be decoded\n  --json marks each; --raw prints bytes",
                        ));
                    }
                }
                _ => self.printer.print(record, &undecoded, state)?,
            }
        }
        Ok(())
    }
}

/// Whether a part has failed to decode although a flag demands it. `--decode` demands only values, because numeric keys
/// often start like a schema id.
fn lacks_requested_form(args: &ConsumeArgs, record: &DecodedRecord) -> bool {
    let is_requested =
        |part| args.codec.format(part) != DataFormat::Auto || (args.decode && part == RecordPart::Value);
    record.parts().any(|(part, decoded)| decoded.json.is_err() && is_requested(part))
}
