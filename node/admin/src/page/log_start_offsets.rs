//! The topics' log start offsets. Together with the end offsets, they give the number of records.

use super::cluster::TopicStats;
use super::shared::{Subscription, next};
use super::viewer::{RESPONSE_TIMEOUT, Viewer};
use highwater_core::ids::TopicId;
use highwater_core::metadata::{MetadataImage, Topic};
use highwater_core::sorted::SortedMap;
use highwater_operations::offsets::{self, EARLIEST, PartitionName};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::timeout;

/// How long a view waits for the first snapshot before it omits the record counts.
const FIRST_SNAPSHOT_TIMEOUT: Duration = Duration::from_millis(500);

/// The sum of the log start offsets of each topic whose leaders have all responded.
#[derive(Debug, Default)]
pub(super) struct LogStartOffsets {
    sums: SortedMap<TopicId, i64>,
    /// The metadata when the client last learned the leaders.
    image: Weak<MetadataImage>,
}

/// Takes the next snapshot. Returns `None` once the node has stopped.
pub(super) async fn take_snapshot(
    viewer: Weak<Viewer>,
    last: Option<Arc<LogStartOffsets>>,
) -> Option<LogStartOffsets> {
    let viewer = viewer.upgrade()?;
    let image = viewer.node().ok()?.image();
    let partitions_of = |topic: &Topic| {
        Vec::from_iter((0..topic.partition_count()).map(|index| PartitionName::new(&topic.name, index)))
    };
    let has_all_leaders = |topic: &&Arc<Topic>| topic.partitions.values().all(|state| state.leader.is_some());
    let requested =
        Vec::from_iter(image.topics().filter(has_all_leaders).flat_map(|topic| partitions_of(topic)));
    let has_current_metadata = last.is_some_and(|last| last.image.as_ptr() == Arc::as_ptr(&image));
    let listed = timeout(RESPONSE_TIMEOUT, async {
        let client = viewer.client().ok()?;
        if !has_current_metadata {
            // Otherwise the client would request each topic's metadata separately.
            client.refresh(None).await.ok()?;
        }
        offsets::list(&client, &requested, EARLIEST).await.ok()
    });
    let Ok(Some(start_offsets)) = listed.await else { return Some(LogStartOffsets::default()) };
    let sum = |topic: &Topic| {
        partitions_of(topic).iter().map(|partition| start_offsets.get(partition)).sum::<Option<i64>>()
    };
    let sums = image.topics().filter_map(|topic| Some((topic.id, sum(topic)?))).collect();
    Some(LogStartOffsets { sums, image: Arc::downgrade(&image) })
}

impl LogStartOffsets {
    pub(super) async fn latest(subscription: &mut Subscription<Self>) -> Arc<Self> {
        let latest = subscription.borrow().clone();
        match latest {
            Some(latest) => latest,
            None => {
                timeout(FIRST_SNAPSHOT_TIMEOUT, next(subscription)).await.ok().flatten().unwrap_or_default()
            }
        }
    }

    /// Returns the number of offsets in the topic. Compaction and transaction markers make the record count lower.
    pub(super) fn records(&self, topic: TopicId, stats: &TopicStats) -> Option<i64> {
        let end: i64 = stats.partitions.iter().map(|(end, _)| end).sum();
        Some((end - self.sums.get(&topic)?).max(0))
    }
}
