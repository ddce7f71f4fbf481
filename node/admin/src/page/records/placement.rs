//! Checks that a topic's keys are placed by murmur2 before a record is partitioned that way.

use crate::page::viewer::Viewer;
use highwater_client::Topic;
use highwater_core::client::partitioner::partition_for_key;
use highwater_core::client::producer::NewRecord;
use highwater_core::security::{Operation, Resource};
use highwater_core::text::format_name_list;
use highwater_operations::CliError;
use highwater_records::sample::TopicSample;
use serde::Deserialize;
use std::sync::Arc;

/// What happens to a record that has a key and no partition, if murmur2 may not be the topic's partitioner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(in crate::page) enum PlacementCheck {
    /// Sends a value without reading the topic. A tombstone is checked as with `Refuse`, because it would delete nothing.
    #[default]
    Skip,
    Warn,
    Refuse,
}

impl PlacementCheck {
    /// Returns a note for the receipt, or fails if the user must choose the partition.
    pub(in crate::page) async fn run(
        self,
        viewer: &Viewer,
        topic: &Arc<Topic>,
        partition: Option<i32>,
        record: &NewRecord,
    ) -> Result<Option<String>, CliError> {
        if self == Self::Skip && record.value.is_some() {
            return Ok(None);
        }
        let only_warns = self == Self::Warn;
        let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        let (None, Some(key), 2..) = (partition, record.key.as_deref(), count) else { return Ok(None) };
        if !viewer.allows(Operation::Read, Resource::topic(&topic.name)) {
            let note = "The key was placed by murmur2. Comparing that with the topic's records needs the Read permission.";
            return Ok((!only_warns).then(|| note.to_owned()));
        }
        let time_limit = if only_warns { TopicSample::SHORT_TIME_LIMIT } else { TopicSample::TIME_LIMIT };
        let sample = TopicSample::read(viewer.client()?, topic, Some(key), time_limit).await;
        let Some(reason) = TopicSample::placement_conflict(&sample) else { return Ok(None) };
        let partitions =
            Vec::from_iter(sample.unwrap_or_default().key_partitions.iter().map(ToString::to_string));
        let advice = if partitions.is_empty() {
            "Search for this key to find its partition.".to_owned()
        } else {
            format!("Recent records with this key are in partition {}.", format_name_list(&partitions))
        };
        let hashed = partition_for_key(key, count);
        if only_warns {
            return Ok(Some(format!(
                "{reason} {advice} murmur2 chose partition {hashed}, because the request named none."
            )));
        }
        Err(CliError::usage(format!(
            "Choose a partition; nothing was sent. {reason} {advice} murmur2 would choose partition {hashed}."
        )))
    }
}
