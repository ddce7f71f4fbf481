//! How much a source has, whether its first batches can be copied, and how fast it sends.

use crate::cli::mirror::reading::{self, Logs, place};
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
/// With more partitions than this, the samples take long enough to speak of them.
const QUIET_PARTITIONS_MAX: usize = 1000;

const TIMED_FOR: Duration = Duration::from_secs(2);
const TIMED_PARTITIONS: usize = 8;
const TIMED_FETCH_BYTES: i32 = 1 << 20;

/// One topic at the source. `None` is unknown.
#[derive(Serialize)]
pub(super) struct TopicSize {
    pub(super) name: String,
    pub(super) partitions: i32,
    /// Its offsets. Markers of transactions, and records that a cleaner has removed, count too.
    pub(super) records: Option<i64>,
    /// Of one replica.
    pub(super) bytes: Option<u64>,
    /// Whether the bytes are projected from the first batches.
    pub(super) is_estimated: bool,
}

pub(super) struct Measured {
    pub(super) topics: Vec<TopicSize>,
    pub(super) bytes_per_second: Option<u64>,
    pub(super) problems: Vec<String>,
}

/// What one fetch has brought.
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

fn lanes_of(topic: &SourceTopic) -> impl Iterator<Item = Lane> {
    reading::partitions(&topic.name, usize::try_from(topic.partitions).unwrap_or_default())
}

pub(super) async fn measure(source: &SourceClient, topics: &[SourceTopic]) -> Result<Measured, SourceError> {
    let lanes = Vec::from_iter(topics.iter().flat_map(lanes_of));
    let logs = reading::logs(source, &lanes).await?;
    let silent = lanes.iter().filter(|lane| !logs.contains_key(*lane));
    let mut problems =
        Vec::from_iter(silent.map(|lane| format!("{}: no leader at the source answers.", place(lane))));
    let estimates = estimates(source, &logs, &mut problems).await;
    let on_disk = sizes_on_disk(source).await;

    let size = |topic: &SourceTopic| {
        let bytes_in = |sizes: &SortedMap<Lane, u64>| {
            lanes_of(topic).try_fold(0_u64, |sum, lane| Some(sum.saturating_add(*sizes.get(&lane)?)))
        };
        // The disks of a tiered topic have only its newest part.
        let is_tiered = topic.setting("remote.storage.enable") == Some("true");
        let exact = if is_tiered { None } else { bytes_in(&on_disk) };
        let offsets = |lane| logs.get(&lane).map(|log| log.end.0.saturating_sub(log.start.0));
        TopicSize {
            name: topic.name.clone(),
            partitions: topic.partitions,
            records: lanes_of(topic).try_fold(0_i64, |sum, lane| Some(sum.saturating_add(offsets(lane)?))),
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
    lane: &Lane,
    from: Offset,
    bytes_max: i32,
) -> Result<Option<Sample>, String> {
    let Some(bytes) = reading::fetch(source, lane, from, bytes_max).await.map_err(|why| why.to_string())?
    else {
        return Ok(None);
    };
    let found = batch::parse_foreign_batches(&bytes, LeaderEpoch::NONE, BATCH_BYTES_MAX);
    let next = found.batches.last().map_or(from, |last| last.header.next_offset());
    if let Some(fault) = found.error {
        return Err(format!("the batch at offset {next} cannot be copied: {fault}"));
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
    let samples =
        stream::iter(logs.iter()).map(|(lane, log)| async move { (lane, estimate(source, lane, log).await) });
    let mut samples = samples.buffered(SAMPLES_AT_ONCE);
    let mut estimates = SortedMap::new();
    while let Some((lane, estimate)) = samples.next().await {
        bar.inc(1);
        match estimate {
            Ok(bytes) => estimates.extend(bytes.map(|bytes| (lane.clone(), bytes))),
            Err(why) => problems.push(format!("{}: {why}.", place(lane))),
        }
    }
    bar.finish_and_clear();
    estimates
}

async fn estimate(source: &SourceClient, lane: &Lane, log: &Range<Offset>) -> Result<Option<u64>, String> {
    if log.is_empty() {
        return Ok(Some(0));
    }
    let Some(Sample { bytes, next }) = sample(source, lane, log.start, SAMPLE_BYTES).await? else {
        return Ok(None);
    };
    let all = u128::from(log.end.0.abs_diff(log.start.0));
    let sampled = u128::from(next.0.abs_diff(log.start.0));
    Ok(u64::try_from(u128::from(bytes) * all / sampled).ok())
}

/// The size of the largest replica of each partition. It is empty without the right describe on the cluster.
async fn sizes_on_disk(source: &SourceClient) -> SortedMap<Lane, u64> {
    let request = DescribeLogDirsRequest { topics: None, ..DescribeLogDirsRequest::default() };
    let mut sizes = SortedMap::new();
    let brokers = source.cluster().brokers().into_keys();
    for answer in
        join_all(brokers.map(|broker| source.cluster().send_to(broker, &request))).await.into_iter().flatten()
    {
        for topic in answer.results.into_iter().flat_map(|directory| directory.topics) {
            for partition in topic.partitions {
                let lane = Lane {
                    topic: topic.name.as_str().into(),
                    partition: PartitionIndex(partition.partition_index),
                };
                let size: &mut u64 = sizes.entry(lane).or_default();
                *size = u64::try_from(partition.partition_size).unwrap_or_default().max(*size);
            }
        }
    }
    sizes
}

/// Reads the largest partitions side by side for a moment. Returns the bytes a second.
async fn speed(source: &SourceClient, logs: &Logs, sizes: &SortedMap<Lane, u64>) -> Option<u64> {
    let mut largest = Vec::from_iter(sizes.iter().filter(|(_, bytes)| **bytes > 0));
    largest.sort_by_key(|(_, bytes)| Reverse(**bytes));
    let largest = largest.into_iter().filter_map(|(lane, _)| Some((lane, logs.get(lane)?.clone())));
    let begun = Instant::now();
    let reads = stream::iter(largest).map(|(lane, log)| read_until(source, lane, log, begun + TIMED_FOR));
    let bytes: Vec<u64> = reads.buffer_unordered(TIMED_PARTITIONS).collect().await;
    let bytes = u128::from(bytes.iter().sum::<u64>());
    u64::try_from(bytes * 1_000_000 / begun.elapsed().as_micros().max(1)).ok().filter(|rate| *rate > 0)
}

/// Returns how many bytes have come.
async fn read_until(source: &SourceClient, lane: &Lane, mut log: Range<Offset>, deadline: Instant) -> u64 {
    let mut bytes = 0;
    while !log.is_empty() && Instant::now() < deadline {
        let fetched = timeout_at(deadline, sample(source, lane, log.start, TIMED_FETCH_BYTES)).await;
        let Ok(Ok(Some(fetched))) = fetched else { break };
        bytes += fetched.bytes;
        log.start = fetched.next;
    }
    bytes
}
