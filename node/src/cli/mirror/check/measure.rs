//! Measures a source's size and throughput, and checks that its first batches can be copied.

use crate::cli::mirror::reading::{self, Logs, partition_label};
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use highwater_command_support::output::{note, progress};
use highwater_core::batch;
use highwater_core::client::producer::Lane;
use highwater_core::ids::{LeaderEpoch, Offset, PartitionIndex};
use highwater_core::sorted::SortedMap;
use highwater_mirror::catalog::SourceTopic;
use highwater_mirror::copy::BATCH_BYTES_MAX;
use highwater_mirror::error::SourceError;
use highwater_mirror_link::source::SourceClient;
use highwater_protocol::messages::DescribeLogDirsRequest;
use serde::Serialize;
use std::cmp::Reverse;
use std::ops::Range;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

const SAMPLE_BYTES: i32 = 64 << 10;
const SAMPLES_AT_ONCE: usize = 16;
/// Above this number of partitions, sampling takes long enough to warrant a notice.
const QUIET_PARTITIONS_MAX: usize = 1000;

const TIMED_FOR: Duration = Duration::from_secs(2);
const TIMED_PARTITIONS: usize = 8;
const TIMED_FETCH_BYTES: i32 = 1 << 20;

/// The size of one source topic. `None` means unknown.
#[derive(Serialize)]
pub(super) struct TopicSize {
    pub(super) name: String,
    pub(super) partitions: i32,
    /// The number of offsets, including transaction markers and records removed by compaction.
    pub(super) records: Option<i64>,
    /// The size of one replica.
    pub(super) bytes: Option<u64>,
    /// Whether `bytes` is extrapolated from the first batches.
    pub(super) is_estimated: bool,
}

pub(super) struct Measured {
    pub(super) topics: Vec<TopicSize>,
    pub(super) bytes_per_second: Option<u64>,
    pub(super) problems: Vec<String>,
}

/// The result of one fetch.
struct Sample {
    bytes: u64,
    next: Offset,
}

/// The bytes of all topics.
pub(super) fn sum(topics: &[TopicSize]) -> Option<u64> {
    topics.iter().try_fold(0_u64, |sum, topic| Some(sum.saturating_add(topic.bytes?)))
}

impl Measured {
    /// How long the first copy takes at the measured speed.
    pub(super) fn copy_ms(&self) -> Option<i64> {
        match sum(&self.topics)? {
            0 => Some(0),
            bytes => i64::try_from(bytes.saturating_mul(1000).checked_div(self.bytes_per_second?)?).ok(),
        }
    }
}

fn partitions_of(topic: &SourceTopic) -> impl Iterator<Item = Lane> {
    reading::partitions(&topic.name, usize::try_from(topic.partitions).unwrap_or_default())
}

pub(super) async fn measure(source: &SourceClient, topics: &[SourceTopic]) -> Result<Measured, SourceError> {
    let topic_partitions = Vec::from_iter(topics.iter().flat_map(partitions_of));
    let logs = reading::logs(source, &topic_partitions).await?;
    let silent = topic_partitions.iter().filter(|topic_partition| !logs.contains_key(*topic_partition));
    let mut problems = Vec::from_iter(silent.map(|topic_partition| {
        format!("{}: no leader at the source answers.", partition_label(topic_partition))
    }));
    let estimates = estimates(source, &logs, &mut problems).await;
    let on_disk = sizes_on_disk(source).await;

    let size = |topic: &SourceTopic| {
        let bytes_in = |sizes: &SortedMap<Lane, u64>| {
            partitions_of(topic).try_fold(0_u64, |sum, topic_partition| {
                Some(sum.saturating_add(*sizes.get(&topic_partition)?))
            })
        };
        // The disks of a tiered topic have only its newest part.
        let is_tiered = topic.setting("remote.storage.enable") == Some("true");
        let exact = if is_tiered { None } else { bytes_in(&on_disk) };
        let offsets =
            |topic_partition| logs.get(&topic_partition).map(|log| log.end.0.saturating_sub(log.start.0));
        TopicSize {
            name: topic.name.clone(),
            partitions: topic.partitions,
            records: partitions_of(topic)
                .try_fold(0_i64, |sum, topic_partition| Some(sum.saturating_add(offsets(topic_partition)?))),
            bytes: exact.or_else(|| bytes_in(&estimates)),
            is_estimated: exact.is_none(),
        }
    };
    let topics = topics.iter().map(size).collect();
    Ok(Measured { topics, bytes_per_second: speed(source, &logs, &estimates).await, problems })
}

/// Fetches once. `None` if retention has just deleted that offset.
async fn sample(
    source: &SourceClient,
    topic_partition: &Lane,
    from: Offset,
    bytes_max: i32,
) -> Result<Option<Sample>, SourceError> {
    let Some(bytes) = reading::fetch(source, topic_partition, from, bytes_max).await? else {
        return Ok(None);
    };
    let found = batch::parse_foreign_batches(&bytes, LeaderEpoch::NONE, BATCH_BYTES_MAX);
    let next = found.batches.last().map_or(from, |last| last.header.next_offset());
    if let Some(fault) = found.error {
        return Err(SourceError::Unusable(format!("the batch at offset {next} cannot be copied: {fault}")));
    }
    let bytes = found.batches.iter().map(|batch| batch.size_bytes() as u64).sum();
    Ok((next > from).then_some(Sample { bytes, next }))
}

/// Reads the first batches of each partition, and projects its size from them.
async fn estimates(source: &SourceClient, logs: &Logs, problems: &mut Vec<String>) -> SortedMap<Lane, u64> {
    let bar = progress(Some(logs.len() as u64), "{wide_bar} {pos} of {len} partitions");
    if bar.is_hidden() && logs.len() > QUIET_PARTITIONS_MAX {
        note(format!("reading the first batches of {} partitions", logs.len()));
    }
    let samples = stream::iter(logs.iter()).map(|(topic_partition, log)| async move {
        (topic_partition, estimate(source, topic_partition, log).await)
    });
    let mut samples = samples.buffered(SAMPLES_AT_ONCE);
    let mut estimates = SortedMap::new();
    while let Some((topic_partition, estimate)) = samples.next().await {
        bar.inc(1);
        match estimate {
            Ok(bytes) => estimates.extend(bytes.map(|bytes| (topic_partition.clone(), bytes))),
            Err(reason) => problems.push(format!("{}: {reason}.", partition_label(topic_partition))),
        }
    }
    bar.finish_and_clear();
    estimates
}

async fn estimate(
    source: &SourceClient,
    topic_partition: &Lane,
    log: &Range<Offset>,
) -> Result<Option<u64>, SourceError> {
    if log.is_empty() {
        return Ok(Some(0));
    }
    let Some(Sample { bytes, next }) = sample(source, topic_partition, log.start, SAMPLE_BYTES).await? else {
        return Ok(None);
    };
    let all = u128::from(log.end.0.abs_diff(log.start.0));
    let sampled = u128::from(next.0.abs_diff(log.start.0));
    Ok(u64::try_from(u128::from(bytes) * all / sampled).ok())
}

/// Returns the size of each partition's largest replica. Empty without the describe permission on the cluster.
async fn sizes_on_disk(source: &SourceClient) -> SortedMap<Lane, u64> {
    let request = DescribeLogDirsRequest { topics: None, ..DescribeLogDirsRequest::default() };
    let mut sizes = SortedMap::new();
    let brokers = source.cluster().brokers().into_keys();
    for response in
        join_all(brokers.map(|broker| source.cluster().send_to(broker, &request))).await.into_iter().flatten()
    {
        for topic in response.results.into_iter().flat_map(|directory| directory.topics) {
            for partition in topic.partitions {
                let topic_partition = Lane {
                    topic: topic.name.as_str().into(),
                    partition: PartitionIndex(partition.partition_index),
                };
                let size: &mut u64 = sizes.entry(topic_partition).or_default();
                *size = u64::try_from(partition.partition_size).unwrap_or_default().max(*size);
            }
        }
    }
    sizes
}

/// Briefly reads the largest partitions concurrently. Returns the throughput in bytes per second.
async fn speed(source: &SourceClient, logs: &Logs, sizes: &SortedMap<Lane, u64>) -> Option<u64> {
    let mut largest = Vec::from_iter(sizes.iter().filter(|(_, bytes)| **bytes > 0));
    largest.sort_by_key(|(_, bytes)| Reverse(**bytes));
    let largest = largest
        .into_iter()
        .filter_map(|(topic_partition, _)| Some((topic_partition, logs.get(topic_partition)?.clone())));
    let started = Instant::now();
    let reads = stream::iter(largest)
        .map(|(topic_partition, log)| read_until(source, topic_partition, log, started + TIMED_FOR));
    let bytes: Vec<u64> = reads.buffer_unordered(TIMED_PARTITIONS).collect().await;
    let bytes = u128::from(bytes.iter().sum::<u64>());
    u64::try_from(bytes * 1_000_000 / started.elapsed().as_micros().max(1)).ok().filter(|rate| *rate > 0)
}

/// Reads `log` until its end, an error or `deadline`. Returns the number of bytes received.
async fn read_until(
    source: &SourceClient,
    topic_partition: &Lane,
    mut log: Range<Offset>,
    deadline: Instant,
) -> u64 {
    let mut bytes = 0;
    while !log.is_empty() && Instant::now() < deadline {
        let fetched =
            timeout_at(deadline, sample(source, topic_partition, log.start, TIMED_FETCH_BYTES)).await;
        let Ok(Ok(Some(fetched))) = fetched else { break };
        bytes += fetched.bytes;
        log.start = fetched.next;
    }
    bytes
}
