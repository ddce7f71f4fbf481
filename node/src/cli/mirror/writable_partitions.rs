//! Finds the offsets of promoted and failed-over partitions that only the target has.

use highwater_core::ids::Offset;
use highwater_mirror::deletion::{DeletionImpact, TargetOnlyOffsets};
use highwater_mirror::status::TopicStatus;
use highwater_operations::client::Client;
use highwater_operations::offsets::{self, EARLIEST, LATEST, PartitionName};
use std::ops::Range;
use std::time::Duration;
use tokio::time::timeout;

/// The longest that one query delays a deletion.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

/// A partition of a promoted or failed-over topic.
pub(super) struct WritablePartition {
    pub(super) name: PartitionName,
    /// Whether its leader has reported its offsets.
    is_readable: bool,
    target_only: TargetOnlyOffsets,
}

impl WritablePartition {
    /// Whether the partition has copied records that the source has not confirmed.
    pub(super) const fn has_unconfirmed_copies(&self) -> bool {
        !self.target_only.copied.is_empty()
    }

    /// Whether the partition still has the first record that was produced to the target.
    pub(super) const fn has_first_produced(&self) -> bool {
        self.target_only.has_first_produced
    }

    /// Lists the copied offsets that the source has not confirmed.
    pub(super) fn describe_copied(&self) -> Option<String> {
        self.describe(self.target_only.copied.iter())
    }

    /// Lists the offsets that producers have written to the target.
    pub(super) fn describe_produced(&self) -> Option<String> {
        self.describe(self.target_only.produced.iter())
    }

    /// Lists all offsets that a new copy may not bring back.
    pub(super) fn describe_all(&self) -> Option<String> {
        self.describe(self.target_only.copied.iter().chain(&self.target_only.produced))
    }

    /// Returns a line that lists `ranges`, or `None` if there is nothing to report.
    fn describe<'a>(&self, ranges: impl Iterator<Item = &'a Range<Offset>>) -> Option<String> {
        let name = format!("{} partition {}", self.name.topic, self.name.partition.0);
        if !self.is_readable {
            return Some(format!("{name}: its offsets could not be read"));
        }
        let ranges = Vec::from_iter(ranges.map(|it| format!("{} to {}", it.start, it.end.plus(-1))));
        (!ranges.is_empty()).then(|| format!("{name}: offsets {}", ranges.join(" and ")))
    }
}

/// Reads the offsets of the writable ones among `topics`, and compares them with those of the source.
pub(super) async fn writable_partitions(
    client: &Client,
    topics: &[TopicStatus],
    impact: &DeletionImpact,
) -> Vec<WritablePartition> {
    let writable = topics.iter().filter(|topic| topic.phase.is_writable());
    let partitions = Vec::from_iter(writable.flat_map(|topic| {
        topic.partitions.iter().map(|it| PartitionName { topic: topic.name.clone(), partition: it.index })
    }));
    let list = |position| timeout(QUERY_TIMEOUT, offsets::list(client, &partitions, position));
    let starts = list(EARLIEST).await.ok().and_then(Result::ok).unwrap_or_default();
    let ends = list(LATEST).await.ok().and_then(Result::ok).unwrap_or_default();
    let compared = partitions.iter().filter_map(|name| {
        let topic = topics.iter().find(|topic| topic.name == name.topic)?;
        let log = starts.get(name).zip(ends.get(name)).map(|(&start, &end)| Offset(start)..Offset(end));
        let is_readable = log.is_some();
        let target_only = impact.target_only_offsets(topic, name.partition, log);
        Some(WritablePartition { name: name.clone(), is_readable, target_only })
    });
    compared.collect()
}
