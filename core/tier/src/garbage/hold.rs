//! The object with which `restore --topic` keeps the sweep away from a topic that the cluster does not have yet.

use crate::names::{split_topic, topic_prefix};
use crate::store::{Store, StoreError};
use highwater_core::ids::{Offset, TopicId};
use highwater_core::time::Timestamp;
use std::time::Duration;

/// It sorts behind the numbers of all partitions.
const STEM: &str = "restored-";

/// `topics/{topic id}/restored-{generation}-{metadata offset}-{time}`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hold {
    /// The generation of the cluster that gets the topic back.
    pub generation: u32,
    /// An offset of its metadata at which the topic is deleted already.
    pub metadata_offset: Offset,
    /// When the restore began.
    pub time: Timestamp,
}

impl Hold {
    /// How long after [`Hold::time`] the controller must have the topic. Later the sweep takes the restore for failed.
    pub fn time_max(delete_delay: Duration) -> Duration {
        delete_delay.min(Duration::from_secs(3600))
    }

    /// The name of its object.
    pub fn name(&self, topic_id: TopicId) -> String {
        let Self { generation, metadata_offset, time } = self;
        format!("{}{STEM}{generation:04}-{}-{}", topic_prefix(topic_id), metadata_offset.0, time.0)
    }

    /// Reads a name. `None` for any that we would not have written.
    pub fn parse(name: &str) -> Option<(TopicId, Self)> {
        let (topic_id, rest) = split_topic(name)?;
        let mut fields = rest.strip_prefix(STEM)?.split('-');
        let hold = Self {
            generation: fields.next()?.parse().ok()?,
            metadata_offset: Offset(fields.next()?.parse().ok()?),
            time: Timestamp(fields.next()?.parse().ok()?),
        };
        (hold.name(topic_id) == name).then_some((topic_id, hold))
    }

    /// The holds of a topic.
    pub async fn list(store: &dyn Store, topic_id: TopicId) -> Result<Vec<Self>, StoreError> {
        let prefix = topic_prefix(topic_id);
        let mut after = format!("{prefix}{STEM}");
        let mut holds = Vec::new();
        loop {
            let mut page = store.list(&prefix, Some(&after)).await?;
            holds.extend(page.iter().filter_map(|listed| Self::parse(&listed.name)).map(|(_, hold)| hold));
            let Some(last) = page.pop() else { return Ok(holds) };
            after = last.name;
        }
    }
}
