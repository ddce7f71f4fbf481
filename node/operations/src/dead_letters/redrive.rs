//! Sends dead letters back.
//!
//! Letters stay where they are, and [`memory`](super::memory) remembers which were sent back: the next redrive leaves them out.

use super::ledger::{CLAIM_MS, Claim, Standing};
use super::memory::{Memory, Pen};
use super::reading::{Letter, Reading, Selection};
use super::sent::Sent;
use super::way::Way;
use crate::CliError;
use crate::client::Client;
use crate::words::{count, note};
use clap::Args;
use highwater_core::ids::PartitionIndex;
use highwater_core::sorted::SortedMap;
use indicatif::ProgressBar;
use serde::Serialize;
use std::time::Duration;

/// How often a record is sent back.
const REDRIVES_MAX: u32 = 3;

/// How many letters are claimed and sent back at once. A redrive that is killed may have sent so many that nobody remembers.
const STEP: usize = 200;

/// How long to wait before letters are looked at again that another redrive has claimed.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// What is to go back, and how.
#[derive(Debug, Args)]
pub struct Redrive {
    /// Name of the topic with the dead letters
    #[arg(value_name = "TOPIC")]
    pub topic: String,
    #[command(flatten)]
    selection: Selection,
    /// Also send back dead-letter records that were sent back before
    #[arg(long)]
    all: bool,
    /// Only say what would be sent back
    #[arg(long)]
    dry_run: bool,
    /// Send back at most N records per second
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Leave records alone that were sent back N times before
    #[arg(long, value_name = "N", default_value_t = REDRIVES_MAX)]
    redrives_max: u32,
}

/// What became of the letters.
#[derive(Debug, Default, Serialize)]
pub struct Redriven {
    /// How many went back, or would.
    pub records: u64,
    /// Letters that were sent back before.
    skipped: u64,
    /// Letters about records that another letter has sent back.
    repeated: u64,
    /// Records that were sent back too often before.
    given_up: u64,
    /// Letters without their record: the group has `errors.deadletterqueue.copy.record.enable=false`.
    empty: u64,
    /// By the partition that they come from.
    pub partitions: SortedMap<String, u64>,
    /// Letters that could not go back, by the partition that they come from and the reason.
    pub failed: Vec<Failure>,
    /// Records of the topic that are no dead letters.
    #[serde(skip)]
    pub others: u64,
}

/// Letters that could not go back.
#[derive(Debug, Serialize)]
pub struct Failure {
    /// The partition that they were to go back to.
    pub partition: String,
    /// The reason, for people.
    pub why: String,
    /// How many letters it concerns.
    pub letters: u64,
    /// The first of them, as `--at` takes it.
    pub first: String,
}

impl Redrive {
    /// Letters of a topic; see [`Selection::of`].
    pub fn of(topic: String, group: Option<String>, places: Vec<(i32, i64)>) -> Self {
        let selection = Selection::of(group, places);
        Self { topic, selection, all: false, dry_run: false, rate: None, redrives_max: REDRIVES_MAX }
    }

    /// Sends them back, and remembers it.
    pub async fn run(&self, cluster: &Client, bar: Option<ProgressBar>) -> Result<Redriven, CliError> {
        let memory = Memory::open(cluster, &self.topic).await?;
        let sent = memory.sent();
        let begin = if self.all || self.selection.is_some() { &SortedMap::new() } else { &sent };
        let mut reading = Reading::begin(cluster, &self.topic, begin, &self.selection).await?;
        let tells = bar.is_some();
        let mut run = Run {
            args: self,
            way: Way::new(cluster, self.rate, bar.unwrap_or_else(ProgressBar::hidden), tells).await?,
            memory,
            pen: None,
            sent,
            mine: SortedMap::new(),
            step: Vec::new(),
            taken: Vec::new(),
            next: reading.bounds.iter().map(|(partition, (_, begin, _))| (*partition, *begin)).collect(),
            sum: Redriven::default(),
        };
        while let Some(letters) = reading.next().await? {
            for letter in letters {
                run.take(letter).await?;
            }
        }
        run.sum.others = reading.others;
        run.end(&reading.bounds).await
    }

    /// How many letters are sent back at once: no more than a quarter of a second's.
    fn step(&self) -> usize {
        self.rate.map_or(STEP, |rate| (rate as usize / 4).clamp(1, STEP))
    }
}

/// A redrive under way.
struct Run<'a> {
    args: &'a Redrive,
    way: Way,
    memory: Memory,
    /// Writes what is to be remembered, once there is something.
    pen: Option<Pen>,
    /// Which letters were sent back before, as far as it is known.
    sent: SortedMap<PartitionIndex, Sent>,
    /// Which letters this redrive has sent back.
    mine: SortedMap<PartitionIndex, Sent>,
    /// Letters that are to go back next.
    step: Vec<Letter>,
    /// Letters that another redrive has claimed.
    taken: Vec<Letter>,
    /// Up to where each partition was looked at.
    next: SortedMap<PartitionIndex, i64>,
    sum: Redriven,
}

impl Run<'_> {
    /// Has a letter go back, if it is to.
    async fn take(&mut self, letter: Letter) -> Result<(), CliError> {
        let (partition, offset) = (letter.record.lane.partition, letter.record.offset.0);
        self.pass(partition, offset).await?;
        let is_same =
            |other: &Letter| (other.record.lane.partition, other.first()) == (partition, letter.first());
        if letter.is_in(&self.mine) || self.step.iter().chain(&self.taken).any(is_same) {
            self.sum.repeated += 1;
            return self.done(partition, offset, offset).await;
        }
        if !self.args.all && letter.is_in(&self.sent) {
            self.sum.skipped += 1;
            return self.done(partition, offset, offset).await;
        }
        // A tombstone has a key at least.
        if letter.record.value.is_none() && letter.record.key.is_none() {
            self.sum.empty += 1;
            return Ok(());
        }
        if letter.from.redrives >= self.args.redrives_max {
            self.sum.given_up += 1;
            return Ok(());
        }
        if self.args.dry_run {
            self.way.count(&letter, &mut self.sum);
            self.mine.entry(partition).or_default().add(letter.first());
            return Ok(());
        }
        self.step.push(letter);
        if self.step.len() >= self.args.step() { self.send_back().await } else { Ok(()) }
    }

    /// Between two letters are records that are none. When all letters are looked at, nobody need look at these again.
    async fn pass(&mut self, partition: PartitionIndex, to: i64) -> Result<(), CliError> {
        let from = self.next.insert(partition, to + 1).unwrap_or(to);
        if self.args.selection.is_some() || from >= to {
            return Ok(());
        }
        self.done(partition, from, to - 1).await
    }

    /// Remembers that nothing is to be done with these offsets. It is written with the next letters that go back.
    async fn done(&mut self, partition: PartitionIndex, first: i64, last: i64) -> Result<(), CliError> {
        let is_known = self.sent.get(&partition).is_some_and(|sent| sent.next_left(first) > last);
        if !self.args.dry_run && !is_known {
            self.pen().await?.add(partition, first, last);
        }
        Ok(())
    }

    async fn pen(&mut self) -> Result<&mut Pen, CliError> {
        let pen = self.take_pen().await?;
        Ok(self.pen.insert(pen))
    }

    /// The pen for somebody who needs the memory beside it.
    async fn take_pen(&mut self) -> Result<Pen, CliError> {
        match self.pen.take() {
            Some(pen) => Ok(pen),
            None => Pen::new(&mut self.memory).await,
        }
    }

    /// Claims letters, sends those back that are this redrive's, and remembers it.
    async fn send_back(&mut self) -> Result<(), CliError> {
        let letters = std::mem::take(&mut self.step);
        if letters.is_empty() {
            return Ok(());
        }
        let mut pen = self.take_pen().await?;
        let standing = match self.args.all {
            // They go back whatever others do.
            true => Standing::default(),
            false => pen.claim(&mut self.memory, letters.iter().flat_map(places)).await?,
        };
        let mut held = Vec::with_capacity(letters.len());
        for letter in letters {
            let standing = places(&letter).map(|(partition, offset)| standing.of(partition, offset));
            match standing.into_iter().max().unwrap_or(Claim::Holds) {
                Claim::Holds => held.push(letter),
                Claim::IsTaken => self.taken.push(letter),
                Claim::IsSent => self.sum.skipped += 1,
            }
        }
        let arrived = self.way.send_back(held, &pen, &mut self.sum).await?;
        for (partition, offset) in arrived.iter().flat_map(places) {
            pen.add(partition, offset, offset);
            self.mine.entry(partition).or_default().add(offset);
        }
        let again = |error: CliError| {
            let records = count(arrived.len() as u64, "record", "records");
            error.context(format!("{records} went back, and the next redrive sends them again"))
        };
        pen.settle().await.map_err(again)?;
        self.pen = Some(pen);
        Ok(())
    }

    /// Sends the last letters back, and those that another redrive had and did not finish.
    async fn end(
        mut self,
        bounds: &SortedMap<PartitionIndex, (i64, i64, i64)>,
    ) -> Result<Redriven, CliError> {
        self.send_back().await?;
        let mut is_told = false;
        while !self.taken.is_empty() {
            if self.way.tells && !std::mem::replace(&mut is_told, true) {
                note(format!(
                    "another redrive has {}: waiting until it is done, or has been silent for {} seconds",
                    count(
                        self.taken.len() as u64,
                        "of these dead-letter records",
                        "of these dead-letter records"
                    ),
                    CLAIM_MS / 1000
                ));
            }
            tokio::time::sleep(LOOK_AGAIN).await;
            for letter in std::mem::take(&mut self.taken) {
                self.step.push(letter);
                if self.step.len() >= self.args.step() {
                    self.send_back().await?;
                }
            }
            self.send_back().await?;
        }
        for (partition, (_, _, end)) in bounds {
            self.pass(*partition, *end).await?;
        }
        if !self.args.dry_run && (self.pen.is_some() || !self.memory.foreign().is_empty()) {
            let pen = self.take_pen().await?;
            let starts = bounds.iter().map(|(partition, (start, ..))| (*partition, *start)).collect();
            pen.finish(&mut self.memory, &starts).await?;
        }
        Ok(self.sum)
    }
}

/// Partition and offset of a letter, and of the first one about the same record.
fn places(letter: &Letter) -> [(PartitionIndex, i64); 2] {
    let partition = letter.record.lane.partition;
    [(partition, letter.first()), (partition, letter.record.offset.0)]
}

impl Redriven {
    /// What people are told.
    pub fn text(&self, args: &Redrive) -> String {
        let records = count(self.records, "record", "records");
        let mut text = match args.dry_run {
            true => format!("{records} would go back\n"),
            false => format!("{records} went back\n"),
        };
        for (partition, records) in &self.partitions {
            text.push_str(&format!("  {partition}: {records}\n"));
        }
        for Failure { partition, why, letters, first } in &self.failed {
            let letters = count(*letters, "dead-letter record", "dead-letter records");
            text.push_str(&format!(
                "{letters} of {partition} did not go back, the first at {first}: {why}\n"
            ));
        }
        if self.skipped > 0 {
            let letters = count(self.skipped, "dead-letter record was", "dead-letter records were");
            text.push_str(&format!("{letters} sent back before: --all sends them again\n"));
        }
        if self.repeated > 0 {
            let letters = count(self.repeated, "dead-letter record is", "dead-letter records are");
            text.push_str(&format!(
                "{letters} about a record that went back with its first dead-letter record\n"
            ));
        }
        if self.given_up > 0 {
            let records = count(self.given_up, "record stays", "records stay");
            text.push_str(&format!("{records}: sent back {} times before\n", args.redrives_max));
        }
        if self.empty > 0 {
            let letters = count(self.empty, "dead-letter record has", "dead-letter records have");
            text.push_str(&format!(
                "{letters} no copy of the original record: errors.deadletterqueue.copy.record.enable was false\n"
            ));
        }
        text
    }
}
