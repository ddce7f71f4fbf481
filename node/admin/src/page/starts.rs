//! Where the topics' logs begin. With their ends, that gives the number of records.

use super::cluster::Flow;
use super::shared::{Seen, next};
use super::viewer::{ANSWER_MAX, Viewer};
use highwater_core::ids::TopicId;
use highwater_core::metadata::{MetadataImage, Topic};
use highwater_core::sorted::SortedMap;
use highwater_operations::offsets::{self, EARLIEST, Place};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::timeout;

/// How long a view waits for the first look, before it goes without the numbers.
const FIRST_LOOK_MAX: Duration = Duration::from_millis(500);

/// The sum of each topic's log start offsets, where all its leaders have answered.
#[derive(Debug, Default)]
pub(super) struct Starts {
    sums: SortedMap<TopicId, i64>,
    /// The metadata when the client last learned the leaders.
    image: Weak<MetadataImage>,
}

/// Takes the next look, while the node runs.
pub(super) async fn look(viewer: Weak<Viewer>, last: Option<Arc<Starts>>) -> Option<Starts> {
    let viewer = viewer.upgrade()?;
    let image = viewer.node().ok()?.image();
    let places = |topic: &Topic| {
        Vec::from_iter((0..topic.partition_count()).map(|index| Place::new(&topic.name, index)))
    };
    let is_led = |topic: &&Arc<Topic>| topic.partitions.values().all(|state| state.leader.is_some());
    let asked = Vec::from_iter(image.topics().filter(is_led).flat_map(|topic| places(topic)));
    let knows_leaders = last.is_some_and(|last| last.image.as_ptr() == Arc::as_ptr(&image));
    let listed = timeout(ANSWER_MAX, async {
        let client = viewer.client().ok()?;
        if !knows_leaders {
            // Otherwise the client would ask for one topic after another.
            client.refresh(None).await.ok()?;
        }
        offsets::list(&client, &asked, EARLIEST).await.ok()
    });
    let Ok(Some(starts)) = listed.await else { return Some(Starts::default()) };
    let sum = |topic: &Topic| places(topic).iter().map(|place| starts.get(place)).sum::<Option<i64>>();
    let sums = image.topics().filter_map(|topic| Some((topic.id, sum(topic)?))).collect();
    Some(Starts { sums, image: Arc::downgrade(&image) })
}

impl Starts {
    pub(super) async fn latest(seen: &mut Seen<Self>) -> Arc<Self> {
        let latest = seen.borrow().clone();
        match latest {
            Some(latest) => latest,
            None => timeout(FIRST_LOOK_MAX, next(seen)).await.ok().flatten().unwrap_or_default(),
        }
    }

    /// The offsets between start and end. Compaction and the markers of transactions leave fewer records than that.
    pub(super) fn records(&self, topic: TopicId, flow: &Flow) -> Option<i64> {
        let end: i64 = flow.partitions.iter().map(|(end, _)| end).sum();
        Some((end - self.sums.get(&topic)?).max(0))
    }
}
