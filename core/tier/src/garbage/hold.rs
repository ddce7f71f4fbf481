//! The marker object with which `restore --topic` protects a topic from garbage collection until the cluster
//! has the topic again.

use crate::names::{split_topic, topic_prefix};
use crate::store::{Store, StoreError};
use highwater_core::ids::{Offset, TopicId};
use highwater_core::time::Timestamp;
use std::time::Duration;

/// The start of the object name of a [`RestoreHold`], after its topic's prefix. It sorts after all partition
/// numbers, so a listing can skip the topic's other objects.
const NAME_PREFIX: &str = "restored-";

/// A marker object that protects a topic from garbage collection during a restore. Its name is
/// `topics/{topic id}/restored-{generation}-{metadata offset}-{time}`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoreHold {
    /// The generation of the cluster into which the topic is restored. Generations number the successive
    /// clusters that have owned the store.
    pub generation: u32,
    /// An offset in the cluster's metadata log at which the topic to restore does not exist. If later metadata
    /// contains the topic, the restore has completed.
    pub metadata_offset: Offset,
    /// The time at which this marker was written. A long restore renews its protection by writing further
    /// markers.
    pub time: Timestamp,
}

impl RestoreHold {
    /// Returns the period after [`RestoreHold::time`] within which the controller must have restored the topic.
    /// After it, garbage collection treats the restore as failed.
    pub fn restore_timeout(delete_delay: Duration) -> Duration {
        delete_delay.min(Duration::from_secs(3600))
    }

    /// Returns the name of the marker object that protects the topic `topic_id` during this restore.
    pub fn name(&self, topic_id: TopicId) -> String {
        let Self { generation, metadata_offset, time } = self;
        format!("{}{NAME_PREFIX}{generation:04}-{}-{}", topic_prefix(topic_id), metadata_offset.0, time.0)
    }

    /// Parses the name of a marker object that protects a topic during a restore. Returns `None` for any name
    /// that [`RestoreHold::name`] would not have produced.
    pub fn parse(name: &str) -> Option<(TopicId, Self)> {
        let (topic_id, rest) = split_topic(name)?;
        let mut fields = rest.strip_prefix(NAME_PREFIX)?.split('-');
        let hold = Self {
            generation: fields.next()?.parse().ok()?,
            metadata_offset: Offset(fields.next()?.parse().ok()?),
            time: Timestamp(fields.next()?.parse().ok()?),
        };
        (hold.name(topic_id) == name).then_some((topic_id, hold))
    }

    /// Lists the marker objects in the store that protect the topic from garbage collection during a restore.
    pub async fn list(store: &dyn Store, topic_id: TopicId) -> Result<Vec<Self>, StoreError> {
        let prefix = topic_prefix(topic_id);
        let mut after = format!("{prefix}{NAME_PREFIX}");
        let mut holds = Vec::new();
        loop {
            let mut page = store.list(&prefix, Some(&after)).await?;
            holds.extend(page.iter().filter_map(|listed| Self::parse(&listed.name)).map(|(_, hold)| hold));
            let Some(last) = page.pop() else { return Ok(holds) };
            after = last.name;
        }
    }
}
