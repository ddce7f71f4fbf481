//! Checks that a topic's keys are placed by murmur2 before a record is partitioned that way. librdkafka uses CRC32 by
//! default, and a record in another partition neither follows nor deletes the earlier records of its key.

use super::{PAGE_OPTIONS, RecordQuery, select_page};
use crate::page::viewer::Viewer;
use highwater_client::Topic;
use highwater_core::client::partitioner::partition_for_key;
use highwater_core::security::{Operation, Resource};
use highwater_core::sorted::SortedSet;
use highwater_core::text::format_name_list;
use highwater_operations::CliError;
use serde::Deserialize;
use std::time::Duration;
use tokio::time::timeout;

const SAMPLE_RECORDS: usize = 200;

/// What happens to a record that has a key and no partition, if murmur2 may not be the topic's partitioner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(in crate::page) enum PlacementCheck {
    /// Sends the record without reading the topic.
    #[default]
    Skip,
    Warn,
    Refuse,
}

/// The placement of a topic's newest records.
#[derive(Default)]
struct Sample {
    has_misplaced_keys: bool,
    /// The partitions that contain the new record's key.
    key_partitions: SortedSet<i32>,
}

impl PlacementCheck {
    /// Returns a note for the receipt, or fails if the user must choose the partition.
    pub(in crate::page) async fn run(
        self,
        viewer: &Viewer,
        topic: &Topic,
        partition: Option<i32>,
        key: Option<&[u8]>,
    ) -> Result<Option<String>, CliError> {
        let Some(time_limit) = self.time_limit() else { return Ok(None) };
        let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        let (None, Some(key), 2..) = (partition, key, count) else { return Ok(None) };
        if !viewer.allows(Operation::Read, Resource::topic(&topic.name)) {
            let note = "The key was placed by murmur2. Comparing that with the topic's records needs the Read permission.";
            return Ok((self == Self::Refuse).then(|| note.to_owned()));
        }
        let reason = match timeout(time_limit, Sample::read(viewer, &topic.name, count, key)).await {
            Ok(Ok(sample)) if !sample.has_misplaced_keys => return Ok(None),
            Ok(Ok(sample)) => sample.describe_mismatch(),
            Ok(Err(error)) => format!("The placement of this topic's keys could not be checked: {error}."),
            Err(_) => "The placement of this topic's keys could not be checked in time.".to_owned(),
        };
        let hashed = partition_for_key(key, count);
        match self {
            Self::Skip => Ok(None),
            Self::Warn => Ok(Some(format!(
                "{reason} murmur2 chose partition {hashed}, because the request named none."
            ))),
            Self::Refuse => Err(CliError::usage(format!(
                "Choose a partition; nothing was sent. {reason} murmur2 would choose partition {hashed}."
            ))),
        }
    }

    /// `None` if no check runs. A check that only warns must not delay the record for long.
    const fn time_limit(self) -> Option<Duration> {
        match self {
            Self::Skip => None,
            Self::Warn => Some(Duration::from_secs(2)),
            Self::Refuse => Some(Duration::from_secs(10)),
        }
    }
}

impl Sample {
    async fn read(viewer: &Viewer, topic: &str, partition_count: i32, key: &[u8]) -> Result<Self, CliError> {
        let query = RecordQuery::newest(topic, SAMPLE_RECORDS);
        let mut open = query.open(viewer, PAGE_OPTIONS).await?;
        let (mut page, _) = select_page(&query, &mut open).await?;
        let mut records = open.reader.load(&mut page);
        let mut sample = Self::default();
        while let Some(record) = records.next().await? {
            let Some(sampled) = record.key.as_deref() else { continue };
            sample.has_misplaced_keys |= partition_for_key(sampled, partition_count) != record.lane.partition;
            if sampled == key {
                sample.key_partitions.insert(record.lane.partition.0);
            }
        }
        Ok(sample)
    }

    fn describe_mismatch(&self) -> String {
        let partitions = Vec::from_iter(self.key_partitions.iter().map(ToString::to_string));
        let advice = if partitions.is_empty() {
            "Search for this key to find its partition.".to_owned()
        } else {
            format!("Recent records with this key are in partition {}.", format_name_list(&partitions))
        };
        format!(
            "This topic's recent keys are not placed by murmur2: a producer uses another partitioner, such as \
             librdkafka's CRC32, or partitions were added. {advice}"
        )
    }
}
