//! Where a group's offsets are moved to.

use crate::CliError;
use crate::client::Client;
use crate::offsets::{self, PartitionName};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_input::datetime;

/// The target of an offset reset, as the user specifies it.
#[derive(Debug)]
pub enum Destination {
    /// The first record in the log.
    Earliest,
    /// The end of the log.
    Latest,
    /// The committed offset; without one, past the last record.
    Current,
    /// This offset.
    Offset(i64),
    /// The first record at or after this timestamp.
    Time(Timestamp),
    /// The committed offset plus this number.
    Shift(i64),
    /// An offset for each partition.
    Listed(SortedMap<PartitionName, i64>),
}

/// The offset to which a reset moves a group in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Target {
    /// The new offset, clamped to the log's range.
    pub(super) offset: i64,
    /// The requested offset, if it is out of range.
    pub(super) outside: Option<i64>,
    /// Whether the requested timestamp is later than every record.
    is_late: bool,
}

impl Destination {
    /// The requested timestamp, if any.
    fn time(&self) -> Option<Timestamp> {
        if let Self::Time(time) = self { Some(*time) } else { None }
    }

    /// Returns warnings about targets that differ from the request.
    pub(super) fn notes(&self, targets: &SortedMap<PartitionName, Target>) -> Vec<String> {
        let outside = targets
            .iter()
            .filter_map(|(topic_partition, target)| Some((topic_partition, target.outside?, target.offset)));
        let mut notes: Vec<_> = outside
            .map(|(topic_partition, requested, nearest)| {
                format!(
                    "offset {requested} is outside of the log of {topic_partition}; the nearest is {nearest}"
                )
            })
            .collect();
        let time = self.time().filter(|_| targets.values().all(|target| target.is_late));
        notes.extend(time.map(|time| {
            let time = datetime::format(time);
            format!("there is no record from {time} on; the group goes to the end")
        }));
        notes
    }

    /// Resolves the target of each partition.
    pub(super) async fn targets(
        &self,
        cluster: &Client,
        topic_partitions: &[PartitionName],
        committed: &SortedMap<PartitionName, i64>,
    ) -> Result<SortedMap<PartitionName, Target>, CliError> {
        let starts = offsets::list(cluster, topic_partitions, offsets::EARLIEST).await?;
        let ends = offsets::list(cluster, topic_partitions, offsets::LATEST).await?;
        let by_time = match self.time() {
            Some(timestamp) => offsets::list(cluster, topic_partitions, timestamp).await?,
            None => SortedMap::new(),
        };
        let mut targets = SortedMap::new();
        for topic_partition in topic_partitions {
            let (Some(&start), Some(&end)) = (starts.get(topic_partition), ends.get(topic_partition)) else {
                continue;
            };
            let requested = match self {
                Self::Earliest => start,
                Self::Latest => end,
                Self::Current => committed.get(topic_partition).copied().unwrap_or(end),
                Self::Offset(offset) => *offset,
                // If every record is older, move to the end of the log.
                Self::Time(_) => by_time.get(topic_partition).copied().unwrap_or(end),
                Self::Shift(records) => {
                    let Some(at) = committed.get(topic_partition) else {
                        let reason =
                            format!("--shift-by: the group has committed nothing for {topic_partition}");
                        return Err(CliError::new(reason));
                    };
                    at.saturating_add(*records)
                }
                Self::Listed(listed) => listed.get(topic_partition).copied().unwrap_or(end),
            };
            let offset = requested.clamp(start, end);
            let outside = (offset != requested).then_some(requested);
            let is_late = self.time().is_some() && !by_time.contains_key(topic_partition);
            targets.insert(topic_partition.clone(), Target { offset, outside, is_late });
        }
        Ok(targets)
    }
}
