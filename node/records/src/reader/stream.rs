//! Polls a consumer within bounds, and detects concurrent changes to the logs: deleted records, new partitions, and
//! topics that are deleted and created again.

use super::{Gap, GapCause, OffsetRanges, PartitionRecords, RecordReader, partitions_of, with_isolation};
use highwater_client::{ClientError, Consumer, Lane, MembershipOptions, PartitionBatches, Reset};
use highwater_cluster_client::CliError;
use highwater_cluster_client::client::Route;
use highwater_cluster_client::offsets::EARLIEST;
use highwater_core::ids::Offset;
use highwater_core::replica::Isolation;
use highwater_core::sorted::SortedMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long a poll waits for a topic's metadata. The consumer itself waits for a topic that is missing.
const METADATA_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a stream checks for new partitions.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(5);

/// The records of some partitions, up to fixed offsets or without an end.
#[derive(Debug)]
pub struct RecordStream {
    reader: RecordReader,
    consumer: Consumer<Route>,
    /// The start offsets that were beyond their log's end. A broker rejects those, so the stream skips to them.
    future_starts: SortedMap<Lane, i64>,
    /// The first offset to exclude in each partition, or `None` if the stream follows the logs.
    ends: Option<SortedMap<Lane, i64>>,
    is_group_member: bool,
    /// When to check for new partitions next, if the stream includes them.
    next_discovery: Option<Instant>,
    /// The time spent in polls since the last one that advanced.
    stalled: Duration,
}

/// The result of one poll.
#[derive(Debug, Default)]
pub struct Fetch {
    pub partitions: Vec<PartitionRecords>,
    pub gaps: Vec<Gap>,
    /// The topics that were deleted and created again. Only an endless stream reads the new topic, from its start.
    pub recreated: Vec<Arc<str>>,
    /// Whether a topic has grown. A group member rejoins in the next poll, and then resumes at its committed offsets.
    pub has_new_partitions: bool,
}

impl RecordReader {
    /// Creates a stream of the records in `ranges`.
    pub fn stream(&self, ranges: &OffsetRanges) -> RecordStream {
        self.follow(ranges).ending_at(ranges)
    }

    /// Creates an endless stream from the starts of `ranges`, whose ends must be the current ends of the logs.
    pub fn follow(&self, ranges: &OffsetRanges) -> RecordStream {
        let positions = ranges
            .iter()
            .map(|(partition, range)| (partition.clone(), Some(Offset(range.start.min(range.end)))));
        let consumer =
            Consumer::assign(self.client.clone(), self.consumer_options(Reset::Earliest), positions);
        let future = ranges.iter().filter(|(_, range)| range.start > range.end);
        let future_starts = future.map(|(partition, range)| (partition.clone(), range.start)).collect();
        RecordStream { future_starts, ..RecordStream::new(self, consumer) }
    }

    /// Creates an endless stream for a group member. `reset` applies to partitions without a committed offset.
    pub fn join(&self, membership: MembershipOptions, reset: Reset) -> RecordStream {
        let topics = self.topics.keys().map(ToString::to_string);
        let consumer =
            Consumer::subscribe(self.client.clone(), self.consumer_options(reset), membership, topics);
        RecordStream {
            is_group_member: true,
            ..RecordStream::new(self, consumer.when_out_of_range(Reset::Earliest))
        }
    }
}

impl RecordStream {
    fn new(reader: &RecordReader, consumer: Consumer<Route>) -> Self {
        Self {
            reader: reader.clone(),
            consumer: with_isolation(consumer, reader.options.isolation),
            future_starts: SortedMap::new(),
            ends: None,
            is_group_member: false,
            next_discovery: None,
            stalled: Duration::ZERO,
        }
    }

    /// Stops the stream at the ends of `ranges`. Partitions without a range are not read.
    #[must_use]
    pub fn ending_at(self, ranges: &OffsetRanges) -> Self {
        Self {
            ends: Some(ranges.iter().map(|(partition, range)| (partition.clone(), range.end)).collect()),
            ..self
        }
    }

    /// Adds each further partition of the topics to the stream, from its start.
    #[must_use]
    pub fn with_new_partitions(self) -> Self {
        Self { next_discovery: Some(Instant::now() + DISCOVERY_INTERVAL), ..self }
    }

    /// Returns the consumer. Its positions are past all polled records, whether or not the caller has decoded them.
    pub const fn consumer(&mut self) -> &mut Consumer<Route> {
        &mut self.consumer
    }

    pub fn into_consumer(self) -> Consumer<Route> {
        self.consumer
    }

    /// Returns the next offset to fetch in each partition for which that is known.
    pub fn positions(&self) -> SortedMap<Lane, i64> {
        self.consumer
            .positions()
            .filter_map(|(partition, offset)| Some((partition.clone(), offset?.0)))
            .collect()
    }

    /// Whether every partition has reached its end. A group member without partitions is still waiting for some.
    pub fn is_finished(&self) -> bool {
        let is_unassigned = self.is_group_member && self.consumer.positions().next().is_none();
        !is_unassigned
            && self
                .consumer
                .positions()
                .all(|(partition, offset)| offset >= Some(Offset(self.end(partition))))
    }

    fn end(&self, partition: &Lane) -> i64 {
        self.ends.as_ref().map_or(i64::MAX, |ends| ends.get(partition).copied().unwrap_or(0))
    }

    /// Fetches from all unfinished partitions once. The result may be empty. Not cancel-safe.
    pub async fn poll(&mut self) -> Result<Fetch, CliError> {
        let previous = self.positions();
        for (partition, offset) in &previous {
            if *offset >= self.end(partition) {
                self.consumer.pause(partition);
            }
        }
        let started = Instant::now();
        let Some(mut fetched) = self.poll_until_stalled().await? else {
            return Ok(self.abandon(previous).await);
        };
        let recreated = self.rewind_recreated().await;
        fetched.retain(|batches| !recreated.contains(&batches.partition.topic));
        let partitions = Vec::from_iter(fetched.into_iter().filter_map(|batches| self.bound(batches)));
        let gaps = self.find_gaps(&previous).await?;
        let has_advanced = !partitions.is_empty() || !gaps.is_empty();
        self.stalled = if has_advanced { Duration::ZERO } else { self.stalled + started.elapsed() };
        let has_new_partitions = self.discover_partitions().await;
        Ok(Fetch { partitions, gaps, recreated, has_new_partitions })
    }

    /// Polls the consumer. Returns `None` if the stall timeout of a bounded stream expires first.
    async fn poll_until_stalled(&mut self) -> Result<Option<Vec<PartitionBatches>>, CliError> {
        let polled = match self.ends.as_ref().and(self.reader.options.stall_timeout) {
            Some(limit) if self.stalled >= limit => None,
            Some(limit) => timeout(limit - self.stalled, self.consumer.poll_batches()).await.ok(),
            None => Some(self.consumer.poll_batches().await),
        };
        polled.transpose().map_err(|error| match &error {
            ClientError::Lost(lost) => CliError::new(format!(
                "{lost}\n  `highwater consume` with --skip-lost continues at offset {}",
                lost.next
            )),
            error => CliError::call("records cannot be read", error),
        })
    }

    /// Reports the offsets of a stalled stream from `positions` on as gaps. One unreachable leader stalls the
    /// consumer's fetches from all leaders, so the stream then continues with the partitions of the other leaders.
    async fn abandon(&mut self, positions: SortedMap<Lane, i64>) -> Fetch {
        let cause =
            if self.consumer.unreadable().is_some() { GapCause::StorageError } else { GapCause::TimedOut };
        let unfinished = positions.iter().filter(|(partition, offset)| **offset < self.end(partition));
        let unfinished = Vec::from_iter(unfinished.map(|(partition, _)| partition.clone()));
        let unreachable = self.reader.unreachable_partitions(&unfinished).await;
        self.stalled = Duration::ZERO;
        let mut fetch = Fetch::default();
        for (partition, offset) in positions {
            if !unreachable.is_empty() && !unreachable.contains(&partition) {
                // The cancelled poll may have advanced past records that it never returned.
                self.consumer.seek(&partition, Offset(offset));
                continue;
            }
            let offsets = offset..self.end(&partition);
            self.consumer.seek(&partition, Offset(offsets.end));
            if !offsets.is_empty() {
                fetch.gaps.push(Gap { partition, offsets, cause });
            }
        }
        fetch
    }

    /// Restricts fetched batches to the stream's bounds. Returns `None` if no offset remains.
    fn bound(&mut self, fetched: PartitionBatches) -> Option<PartitionRecords> {
        let PartitionBatches { partition, offsets, batches, .. } = fetched;
        let end = Offset(self.end(&partition)).clamp(offsets.start, offsets.end);
        if end < offsets.end {
            // A group must not commit the records beyond the end.
            self.consumer.seek(&partition, end);
        }
        let start = offsets.start.0.max(self.future_starts.get(&partition).copied().unwrap_or(0));
        (start < end.0).then(|| PartitionRecords::new(partition, start..end.0, batches))
    }

    /// Returns the offsets that the last poll has skipped or found missing. `previous` has the positions before it.
    async fn find_gaps(&mut self, previous: &SortedMap<Lane, i64>) -> Result<Vec<Gap>, CliError> {
        let damaged = self.consumer.take_lost().into_iter();
        let mut gaps = Vec::from_iter(damaged.map(|lost| Gap {
            partition: lost.lane,
            offsets: lost.first.0..lost.next.0,
            cause: GapCause::Damaged,
        }));
        // The consumer discards a position that is outside the log.
        let discarded = self
            .consumer
            .positions()
            .filter(|(partition, offset)| offset.is_none() && previous.contains_key(*partition));
        let discarded = Vec::from_iter(discarded.map(|(partition, _)| partition.clone()));
        if discarded.is_empty() {
            return Ok(gaps);
        }
        for (partition, log_start) in
            self.reader.list_offsets(&discarded, EARLIEST, Isolation::ReadUncommitted).await?
        {
            let position = previous[&partition];
            let end = self.end(&partition);
            if position < log_start {
                self.consumer.seek(&partition, Offset(log_start));
                gaps.push(Gap { partition, offsets: position..log_start.min(end), cause: GapCause::Deleted });
            } else if self.ends.is_some() && !self.is_group_member {
                self.consumer.seek(&partition, Offset(end));
                gaps.push(Gap { partition, offsets: position..end, cause: GapCause::Truncated });
            }
        }
        gaps.retain(|gap| !gap.offsets.is_empty());
        Ok(gaps)
    }

    /// Rewinds the topics whose id has changed, so that no offset of a deleted topic is read or committed in its
    /// successor. Returns their names. Sends no request while the client's cached metadata are valid.
    pub async fn rewind_recreated(&mut self) -> Vec<Arc<str>> {
        let mut recreated = Vec::new();
        for (name, known) in &mut self.reader.topics {
            if let Ok(Ok(topic)) = timeout(METADATA_TIMEOUT, self.reader.client.topic(name)).await
                && topic.id != known.id
            {
                known.id = topic.id;
                recreated.push(name.clone());
            }
        }
        let affected =
            self.consumer.positions().filter(|(partition, _)| recreated.contains(&partition.topic));
        for partition in Vec::from_iter(affected.map(|(partition, _)| partition.clone())) {
            self.consumer.seek(&partition, Offset::ZERO);
            self.future_starts.remove(&partition);
            if let Some(ends) = &mut self.ends {
                ends.remove(&partition);
            }
        }
        recreated
    }

    /// Adds new partitions to the consumer if a check is due, and returns whether there are any.
    async fn discover_partitions(&mut self) -> bool {
        let Some(due) = self.next_discovery.as_mut().filter(|due| **due <= Instant::now()) else {
            return false;
        };
        let mut has_grown = false;
        *due = Instant::now() + DISCOVERY_INTERVAL;
        let client = &self.reader.client;
        for (name, known) in &mut self.reader.topics {
            let lookup = async {
                client.refresh(Some(&[name])).await?;
                client.topic(name).await
            };
            // After an error, the next check finds the partitions.
            if let Ok(Ok(topic)) = timeout(METADATA_TIMEOUT, lookup).await {
                partitions_of(&topic)
                    .skip(known.partition_count)
                    .for_each(|partition| self.consumer.add_partition(partition));
                has_grown |= topic.partitions.len() > known.partition_count;
                known.partition_count = topic.partitions.len().max(known.partition_count);
            }
        }
        has_grown
    }
}
