//! Redrives dead letters to their source topics.
//!
//! Dead letters stay in their topic. [`history`](super::history) tracks the redriven ones, so that the next redrive skips
//! them.

use super::history::{EntryWriter, RedriveHistory};
use super::ledger::{CLAIM_TIMEOUT_MS, ClaimConflicts, ClaimOutcome};
use super::offset_set::OffsetSet;
use super::reader::{DeadLetter, DeadLetterReader, Selection};
use super::sender::RedriveSender;
use crate::CliError;
use crate::client::Client;
use crate::words::{count, note};
use clap::Args;
use highwater_core::ids::PartitionIndex;
use highwater_core::sorted::SortedMap;
use indicatif::ProgressBar;
use serde::Serialize;
use std::time::Duration;

/// The default limit on how often one record is redriven.
const REDRIVES_MAX: u32 = 3;

/// How many dead letters are claimed and sent at once. A killed redrive may have sent this many without recording them.
const BATCH_SIZE_MAX: usize = 200;

/// The delay before retrying dead letters that another redrive has claimed.
const CLAIM_RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// The selection and options of a redrive.
#[derive(Debug, Args)]
pub struct Redrive {
    /// Name of the dead-letter topic
    #[arg(value_name = "TOPIC")]
    pub topic: String,
    #[command(flatten)]
    selection: Selection,
    /// Include dead-letter records that an earlier redrive has already sent back
    #[arg(long)]
    all: bool,
    /// Only show what would be sent back
    #[arg(long)]
    dry_run: bool,
    /// Send back at most N records per second
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Skip records that have already been sent back N times and have failed again
    #[arg(long, value_name = "N", default_value_t = REDRIVES_MAX)]
    redrives_max: u32,
}

/// The outcome of a redrive.
#[derive(Debug, Default, Serialize)]
pub struct RedriveSummary {
    /// The number of records that were redriven, or would be in a dry run.
    pub records: u64,
    /// Dead letters that had already been redriven.
    skipped: u64,
    /// Duplicate dead letters, whose record was redriven through another dead letter.
    repeated: u64,
    /// Records that have reached the redrive limit.
    pub given_up: u64,
    /// Dead letters without a copy of the record: the group has `errors.deadletterqueue.copy.record.enable=false`.
    pub empty: u64,
    /// The number of redriven records by source partition.
    pub partitions: SortedMap<String, u64>,
    /// The failures, grouped by source partition and reason.
    pub failed: Vec<Failure>,
    /// The number of scanned records that are not dead letters.
    #[serde(skip)]
    pub others: u64,
}

/// Dead letters that could not be redriven.
#[derive(Debug, Serialize)]
pub struct Failure {
    /// Their source partition.
    pub partition: String,
    /// A human-readable reason.
    #[serde(rename = "why")]
    pub reason: String,
    /// The number of affected dead letters.
    #[serde(rename = "letters")]
    pub dead_letters: u64,
    /// The first of them, as `--at` takes it.
    pub first: String,
}

impl Redrive {
    /// Creates a redrive with the default options; see [`Selection::of`].
    pub fn of(topic: String, group: Option<String>, positions: Vec<(i32, i64)>) -> Self {
        let selection = Selection::of(group, positions);
        Self { topic, selection, all: false, dry_run: false, rate: None, redrives_max: REDRIVES_MAX }
    }

    /// Redrives the selected dead letters, and records their offsets.
    pub async fn run(&self, cluster: &Client, bar: Option<ProgressBar>) -> Result<RedriveSummary, CliError> {
        let history = RedriveHistory::open(cluster, &self.topic).await?;
        let sent = history.sent();
        let begin = if self.all || self.selection.is_some() { &SortedMap::new() } else { &sent };
        let mut reader = DeadLetterReader::begin(cluster, &self.topic, begin, &self.selection).await?;
        let should_report = bar.is_some();
        let mut run = RedriveRun {
            args: self,
            sender: RedriveSender::new(
                cluster,
                self.rate,
                bar.unwrap_or_else(ProgressBar::hidden),
                should_report,
            )
            .await?,
            history,
            writer: None,
            sent,
            sent_by_this_run: SortedMap::new(),
            batch: Vec::new(),
            contended: Vec::new(),
            next: reader.bounds.iter().map(|(partition, (_, begin, _))| (*partition, *begin)).collect(),
            summary: RedriveSummary::default(),
        };
        while let Some(dead_letters) = reader.next().await? {
            for dead_letter in dead_letters {
                run.take(dead_letter).await?;
            }
        }
        run.summary.others = reader.others;
        run.end(&reader.bounds).await
    }

    /// The batch size. With a rate limit, a batch covers at most a quarter of a second.
    fn batch_size(&self) -> usize {
        self.rate.map_or(BATCH_SIZE_MAX, |rate| (rate as usize / 4).clamp(1, BATCH_SIZE_MAX))
    }
}

/// The state of a running redrive.
struct RedriveRun<'a> {
    args: &'a Redrive,
    sender: RedriveSender,
    history: RedriveHistory,
    /// Writes this redrive's progress. Created on first use.
    writer: Option<EntryWriter>,
    /// The offsets that were known to be redriven when this redrive started.
    sent: SortedMap<PartitionIndex, OffsetSet>,
    /// The offsets that this redrive has sent.
    sent_by_this_run: SortedMap<PartitionIndex, OffsetSet>,
    /// The dead letters to send next.
    batch: Vec<DeadLetter>,
    /// Dead letters that another redrive has claimed.
    contended: Vec<DeadLetter>,
    /// The next offset to process in each partition.
    next: SortedMap<PartitionIndex, i64>,
    summary: RedriveSummary,
}

impl RedriveRun<'_> {
    /// Adds a dead letter to the batch if it is eligible, and sends the batch once it is full.
    async fn take(&mut self, dead_letter: DeadLetter) -> Result<(), CliError> {
        let (partition, offset) = (dead_letter.record.lane.partition, dead_letter.record.offset.0);
        self.advance_past(partition, offset).await?;
        let is_same = |other: &DeadLetter| {
            (other.record.lane.partition, other.first()) == (partition, dead_letter.first())
        };
        if dead_letter.is_in(&self.sent_by_this_run) || self.batch.iter().chain(&self.contended).any(is_same)
        {
            self.summary.repeated += 1;
            return self.mark_done(partition, offset, offset).await;
        }
        if !self.args.all && dead_letter.is_in(&self.sent) {
            self.summary.skipped += 1;
            return self.mark_done(partition, offset, offset).await;
        }
        // A tombstone has a key at least.
        if dead_letter.record.value.is_none() && dead_letter.record.key.is_none() {
            self.summary.empty += 1;
            return Ok(());
        }
        if dead_letter.from.redrives >= self.args.redrives_max {
            self.summary.given_up += 1;
            return Ok(());
        }
        if self.args.dry_run {
            self.sender.count(&dead_letter, &mut self.summary);
            self.sent_by_this_run.entry(partition).or_default().add(dead_letter.first());
            return Ok(());
        }
        self.batch.push(dead_letter);
        if self.batch.len() >= self.args.batch_size() { self.send_back().await } else { Ok(()) }
    }

    /// Advances past `to`. Without a filter, the skipped offsets hold no dead letters, so this marks them as done.
    async fn advance_past(&mut self, partition: PartitionIndex, to: i64) -> Result<(), CliError> {
        let from = self.next.insert(partition, to + 1).unwrap_or(to);
        if self.args.selection.is_some() || from >= to {
            return Ok(());
        }
        self.mark_done(partition, from, to - 1).await
    }

    /// Marks these offsets as done. The mark is persisted with the next batch.
    async fn mark_done(&mut self, partition: PartitionIndex, first: i64, last: i64) -> Result<(), CliError> {
        let is_known = self.sent.get(&partition).is_some_and(|sent| sent.next_unsent(first) > last);
        if !self.args.dry_run && !is_known {
            self.writer().await?.add(partition, first, last);
        }
        Ok(())
    }

    async fn writer(&mut self) -> Result<&mut EntryWriter, CliError> {
        let writer = self.take_writer().await?;
        Ok(self.writer.insert(writer))
    }

    /// Takes or creates the writer, so that the caller can borrow `self.memory` at the same time.
    async fn take_writer(&mut self) -> Result<EntryWriter, CliError> {
        match self.writer.take() {
            Some(writer) => Ok(writer),
            None => EntryWriter::new(&mut self.history).await,
        }
    }

    /// Claims the batch, sends the dead letters whose claims were granted, and records their offsets.
    async fn send_back(&mut self) -> Result<(), CliError> {
        let dead_letters = std::mem::take(&mut self.batch);
        if dead_letters.is_empty() {
            return Ok(());
        }
        let mut writer = self.take_writer().await?;
        let conflicts = match self.args.all {
            // `--all` ignores other redrives.
            true => ClaimConflicts::default(),
            false => writer.claim(&mut self.history, dead_letters.iter().flat_map(claim_positions)).await?,
        };
        let mut granted = Vec::with_capacity(dead_letters.len());
        for dead_letter in dead_letters {
            let outcomes =
                claim_positions(&dead_letter).map(|(partition, offset)| conflicts.of(partition, offset));
            match outcomes.into_iter().max().unwrap_or(ClaimOutcome::Granted) {
                ClaimOutcome::Granted => granted.push(dead_letter),
                ClaimOutcome::Contended => self.contended.push(dead_letter),
                ClaimOutcome::AlreadySent => self.summary.skipped += 1,
            }
        }
        let delivered = self.sender.send_back(granted, &writer, &mut self.summary).await?;
        for (partition, offset) in delivered.iter().flat_map(claim_positions) {
            writer.add(partition, offset, offset);
            self.sent_by_this_run.entry(partition).or_default().add(offset);
        }
        let again = |error: CliError| {
            let records = count(delivered.len() as u64, "record", "records");
            error.context(format!("{records} went back, and the next redrive sends them again"))
        };
        writer.settle().await.map_err(again)?;
        self.writer = Some(writer);
        Ok(())
    }

    /// Sends the last batch, and the dead letters that another redrive claimed but did not send.
    async fn end(
        mut self,
        bounds: &SortedMap<PartitionIndex, (i64, i64, i64)>,
    ) -> Result<RedriveSummary, CliError> {
        self.send_back().await?;
        let mut is_reported = false;
        while !self.contended.is_empty() {
            if self.sender.should_report && !std::mem::replace(&mut is_reported, true) {
                note(format!(
                    "another redrive has {}: waiting until it is done, or has been silent for {} seconds",
                    count(
                        self.contended.len() as u64,
                        "of these dead-letter records",
                        "of these dead-letter records"
                    ),
                    CLAIM_TIMEOUT_MS / 1000
                ));
            }
            tokio::time::sleep(CLAIM_RETRY_BACKOFF).await;
            for dead_letter in std::mem::take(&mut self.contended) {
                self.batch.push(dead_letter);
                if self.batch.len() >= self.args.batch_size() {
                    self.send_back().await?;
                }
            }
            self.send_back().await?;
        }
        for (partition, (_, _, end)) in bounds {
            self.advance_past(*partition, *end).await?;
        }
        if !self.args.dry_run && (self.writer.is_some() || !self.history.legacy_only().is_empty()) {
            let writer = self.take_writer().await?;
            let starts = bounds.iter().map(|(partition, (start, ..))| (*partition, *start)).collect();
            writer.finish(&mut self.history, &starts).await?;
        }
        Ok(self.summary)
    }
}

/// The partition and offset of the first dead letter for the same original record, and those of this one.
fn claim_positions(dead_letter: &DeadLetter) -> [(PartitionIndex, i64); 2] {
    let partition = dead_letter.record.lane.partition;
    [(partition, dead_letter.first()), (partition, dead_letter.record.offset.0)]
}

impl RedriveSummary {
    /// Formats the outcome for the terminal.
    pub fn text(&self, args: &Redrive) -> String {
        let records = count(self.records, "record", "records");
        let mut text = match args.dry_run {
            true => format!("{records} would go back\n"),
            false => format!("{records} went back\n"),
        };
        for (partition, records) in &self.partitions {
            text.push_str(&format!("  {partition}: {records}\n"));
        }
        for Failure { partition, reason, dead_letters, first } in &self.failed {
            let dead_letters = count(*dead_letters, "dead-letter record", "dead-letter records");
            text.push_str(&format!(
                "{dead_letters} of {partition} did not go back, the first at {first}: {reason}\n"
            ));
        }
        if self.skipped > 0 {
            let dead_letters = count(self.skipped, "dead-letter record was", "dead-letter records were");
            text.push_str(&format!("{dead_letters} sent back before: --all sends them again\n"));
        }
        if self.repeated > 0 {
            let dead_letters = count(self.repeated, "dead-letter record is", "dead-letter records are");
            text.push_str(&format!(
                "{dead_letters} about a record that went back with its first dead-letter record\n"
            ));
        }
        if self.given_up > 0 {
            let records = count(self.given_up, "record stays", "records stay");
            text.push_str(&format!("{records}: sent back {} times before\n", args.redrives_max));
        }
        if self.empty > 0 {
            let dead_letters = count(self.empty, "dead-letter record has", "dead-letter records have");
            text.push_str(&format!(
                "{dead_letters} no copy of the original record: errors.deadletterqueue.copy.record.enable was false\n"
            ));
        }
        text
    }
}
