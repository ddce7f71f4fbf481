//! Resolves the start and end positions of a read to offsets.

use super::window::Windows;
use super::{OffsetRanges, Order, ReaderOptions, RecordReader, ScanEvent};
use highwater_client::Lane;
use highwater_cluster_client::CliError;
use highwater_cluster_client::offsets::{EARLIEST, LATEST, PartitionName};
use highwater_core::replica::Isolation;
use highwater_core::sorted::SortedMap;
use highwater_core::text::format_name_list;
use highwater_input::datetime;
use highwater_input::position::{EndPosition, LogPosition};
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;

/// An offset of this size that is outside the log is probably a Unix timestamp: it counts seconds from 2001 on.
const TIMESTAMP_MIN: i64 = 1_000_000_000;
/// The number of offsets after a time position, in all partitions together, that are checked for earlier timestamps.
const LOOKAHEAD_OFFSETS: i64 = 100_000;
/// How long an auxiliary scan waits for a partition if the reader itself has no stall timeout.
const AUXILIARY_STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The offsets between two positions.
#[derive(Debug)]
pub struct ResolvedRange {
    /// The offsets to read. A start can be beyond its end, if the user names an offset that does not exist yet.
    pub offsets: OffsetRanges,
    /// The readable offsets after the end position.
    pub beyond_end: OffsetRanges,
    /// The offsets that an open transaction hides from a reader of committed records.
    pub unstable: OffsetRanges,
    /// Warnings about the positions.
    pub notes: Vec<String>,
}

impl ResolvedRange {
    /// Returns the first part of [`Self::beyond_end`], in which a reader looks for records with earlier timestamps.
    pub fn lookahead(&self) -> OffsetRanges {
        let length = (LOOKAHEAD_OFFSETS / self.beyond_end.len().max(1) as i64).max(1);
        Windows::new(&self.beyond_end, Order::OldestFirst, length, length).take(|_| true).unwrap_or_default()
    }

    /// Moves the ends to those of `following`, which is a part of [`Self::beyond_end`].
    pub fn extend(&mut self, following: &OffsetRanges) {
        for (partition, range) in &mut self.offsets {
            range.end = following.get(partition).map_or(range.end, |following| following.end);
        }
    }
}

impl RecordReader {
    /// Finds the offsets from `start` to `end` in each partition. `-N` counts records, and counts back from `end`.
    pub async fn resolve(
        &self,
        partitions: &[Lane],
        start: LogPosition,
        end: EndPosition,
    ) -> Result<ResolvedRange, CliError> {
        let logs = self.log_ranges(partitions).await?;
        let mut resolved = self.resolve_end(partitions, &logs, end).await?;
        let mut first_at_time = SortedMap::new();
        match start {
            LogPosition::BeforeEnd(count @ 1..) => {
                self.retain_last(&mut resolved, count).await?;
                return Ok(resolved);
            }
            LogPosition::Offset(offset) => resolved.notes.extend(describe_outside(offset, &logs)),
            LogPosition::Time(time) => {
                first_at_time = self.list_offsets(partitions, time, Isolation::ReadUncommitted).await?;
                if first_at_time.is_empty() {
                    resolved.notes.push(format!("there is no record from {} on", datetime::format(time)));
                }
            }
            _ => {}
        }
        for (partition, range) in &mut resolved.offsets {
            range.start = range.start.max(match start {
                LogPosition::Earliest => range.start,
                LogPosition::Latest | LogPosition::BeforeEnd(_) => range.end,
                LogPosition::Offset(offset) => offset,
                LogPosition::AfterStart(distance) => range.start.saturating_add(distance),
                LogPosition::Time(_) => first_at_time.get(partition).copied().unwrap_or(logs[partition].end),
            });
            if let Some(unstable) = resolved.unstable.get_mut(partition) {
                unstable.start = unstable.start.max(range.start);
            }
        }
        Ok(resolved)
    }

    /// Returns the range from the log start offset to the high watermark of each partition.
    pub async fn log_ranges(&self, partitions: &[Lane]) -> Result<OffsetRanges, CliError> {
        let ends = self.list_offsets(partitions, LATEST, Isolation::ReadUncommitted).await?;
        let starts = self.list_offsets(partitions, EARLIEST, Isolation::ReadUncommitted).await?;
        Ok(ends
            .iter()
            .map(|(partition, end)| (partition.clone(), starts.get(partition).copied().unwrap_or(0)..*end))
            .collect())
    }

    /// Returns a reader for a scan that only supports the actual read, and so neither fails on damage nor hangs.
    pub fn auxiliary(&self) -> Self {
        let stall_timeout = self.options.stall_timeout.or(Some(AUXILIARY_STALL_TIMEOUT));
        Self { options: ReaderOptions { skip_damaged: true, stall_timeout, ..self.options }, ..self.clone() }
    }

    async fn resolve_end(
        &self,
        partitions: &[Lane],
        logs: &OffsetRanges,
        end: EndPosition,
    ) -> Result<ResolvedRange, CliError> {
        let limits = match end {
            EndPosition::Latest => SortedMap::new(),
            EndPosition::Offset(offset) => {
                partitions.iter().map(|partition| (partition.clone(), offset)).collect()
            }
            EndPosition::Time(time) => {
                self.list_offsets(partitions, time, Isolation::ReadUncommitted).await?
            }
        };
        let stable = match self.options.isolation {
            Isolation::ReadCommitted => {
                self.list_offsets(partitions, LATEST, Isolation::ReadCommitted).await?
            }
            Isolation::ReadUncommitted => SortedMap::new(),
        };
        let notes = match end {
            EndPosition::Offset(offset @ TIMESTAMP_MIN..) => Vec::from_iter(describe_outside(offset, logs)),
            _ => Vec::new(),
        };
        let mut resolved = ResolvedRange {
            offsets: logs.clone(),
            beyond_end: OffsetRanges::new(),
            unstable: OffsetRanges::new(),
            notes,
        };
        for (partition, range) in &mut resolved.offsets {
            let requested = limits.get(partition).map_or(range.end, |limit| range.end.min(*limit));
            let readable = stable.get(partition).map_or(range.end, |stable| range.end.min(*stable));
            range.end = requested.min(readable);
            if readable < requested {
                resolved.unstable.insert(partition.clone(), readable..requested);
            } else if requested < readable {
                resolved.beyond_end.insert(partition.clone(), requested..readable);
            }
        }
        Ok(resolved)
    }

    /// Narrows each range to its last `count` records. Markers, aborted records and compaction leave offsets without
    /// a record, so this reads the logs backwards. A reader with a stall timeout counts for at most that time.
    async fn retain_last(&self, resolved: &mut ResolvedRange, count: i64) -> Result<(), CliError> {
        let deadline = self.options.stall_timeout.map(|limit| Instant::now() + limit);
        let longer = resolved.offsets.iter().filter(|(_, range)| range.end - range.start > count);
        let mut missing: SortedMap<Lane, i64> =
            longer.map(|(partition, _)| (partition.clone(), count)).collect();
        let mut windows = Windows::new(&resolved.offsets, Order::NewestFirst, count, i64::MAX);
        while let Some(round) =
            windows.take(|partition| missing.get(partition).is_some_and(|count| *count > 0))
        {
            let runs = self.record_runs(&round, deadline).await?;
            for (partition, window) in &round {
                let range = resolved.offsets.get_mut(partition).expect("a window lies in a range");
                let missing = missing.get_mut(partition).expect("only these partitions have windows");
                let runs = runs.as_ref().and_then(|runs| runs.get(partition)).map_or(&[][..], Vec::as_slice);
                range.start = count_backwards(runs, missing).unwrap_or(window.start);
            }
            if runs.is_none() {
                resolved.notes.push(format!(
                    "the last {count} records could not be counted in time, so their number may differ"
                ));
                break;
            }
        }
        Ok(())
    }

    /// Returns the runs of consecutive offsets that have a record, or `None` if `ranges` cannot be read in time.
    async fn record_runs(
        &self,
        ranges: &OffsetRanges,
        deadline: Option<Instant>,
    ) -> Result<Option<SortedMap<Lane, Vec<Range<i64>>>>, CliError> {
        let mut all_runs: SortedMap<Lane, Vec<Range<i64>>> = SortedMap::new();
        let mut scan = self.auxiliary().scan(ranges);
        while let Some(event) = scan.next().await? {
            let records = match event {
                _ if deadline.is_some_and(|deadline| Instant::now() >= deadline) => return Ok(None),
                ScanEvent::Gap(gap) if gap.cause.is_transient() => return Ok(None),
                ScanEvent::Gap(_) => continue,
                ScanEvent::Records(chunk) => chunk.records,
            };
            for run in records.chunk_by(|record, next| record.offset.plus(1) == next.offset) {
                let start = run[0].offset.0;
                all_runs.entry(run[0].lane.clone()).or_default().push(start..start + run.len() as i64);
            }
        }
        Ok(Some(all_runs))
    }
}

/// Subtracts the offsets in `runs` from `missing`, starting at the last. Returns the offset at which it reaches zero.
fn count_backwards(runs: &[Range<i64>], missing: &mut i64) -> Option<i64> {
    runs.iter().rev().find_map(|run| {
        let taken = (run.end - run.start).min(*missing);
        *missing -= taken;
        (*missing == 0).then_some(run.end - taken)
    })
}

/// Returns a warning if any partition has deleted `offset`, or if no partition has reached it.
fn describe_outside(offset: i64, logs: &OffsetRanges) -> Option<String> {
    let is_in_future = logs.values().all(|log| offset > log.end);
    let outside = logs.iter().filter(|(_, log)| is_in_future || offset < log.start);
    let outside = Vec::from_iter(outside.map(|(partition, log)| {
        format!("{} has {} to {}", PartitionName::from(partition), log.start, log.end)
    }));
    let advice = if offset >= TIMESTAMP_MIN { format!("; a time is @{offset}") } else { String::new() };
    (!outside.is_empty())
        .then(|| format!("offset {offset} is outside of the log: {}{advice}", format_name_list(&outside)))
}
