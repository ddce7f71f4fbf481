//! The lag of groups for metrics. A group's coordinator knows what it has done, and asks the leaders of what it reads what is
//! left.

use highwater_broker::node::Node;
use highwater_broker::runtime::clock::Clock;
use highwater_broker::share::query_backlogs;
use highwater_core::coordinator::internal_topics::{OFFSETS_TOPIC, SHARE_STATE_TOPIC};
use highwater_core::coordinator::share_state::{ShareStateCoordinator, collect_progress};
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::share::{BacklogOffsets, PartitionBacklog, REDRIVES_GROUP};
use highwater_core::sorted::SortedMap;
use highwater_operations::groups::lag::Lag;
use std::sync::Arc;
use tokio::sync::oneshot;

/// By group; only those that have committed something, and of which all is known.
pub(crate) type GroupLags = SortedMap<Arc<str>, Lag>;

/// What groups are not done with.
type Positions = SortedMap<String, Vec<(TopicPartition, BacklogOffsets)>>;

/// The lag of each group that this broker coordinates. One of which a part cannot be known in time is left out: the rest would be
/// a wrong figure.
pub(crate) async fn of_coordinator(node: &Node) -> GroupLags {
    let mut positions = committed(node);
    positions.extend(shared(node));
    let (groups, asked): (Vec<_>, Vec<_>) = positions
        .into_iter()
        .flat_map(|(group, undone)| {
            let group: Arc<str> = group.into();
            undone.into_iter().map(move |at| (group.clone(), at))
        })
        .unzip();
    let (tell, told) = oneshot::channel();
    // Whoever asked may have gone.
    query_backlogs(node.shares().state_client(), (node.view(), node.shell()), asked, move |left| {
        drop(tell.send(left));
    });
    match told.await {
        Ok(left) => of(groups.into_iter().zip(left)),
        // The node stops.
        Err(_) => GroupLags::new(),
    }
}

fn of(answers: impl Iterator<Item = (Arc<str>, Option<PartitionBacklog>)>) -> GroupLags {
    let (mut lags, now) = (GroupLags::new(), Clock::wall());
    for (group, left) in answers {
        let age_ms =
            |left: &PartitionBacklog| left.oldest_timestamp.map(|written| (now.0 - written.0).max(0));
        let lag = left.map_or(Lag::UNKNOWN, |left| Lag::new(left.records, age_ms(&left)));
        lags.entry(group).and_modify(|sum| *sum = sum.and(lag)).or_insert(lag);
    }
    lags.retain(|_, lag| lag.records.is_some());
    lags
}

/// Offsets of all groups that are coordinated here.
fn committed(node: &Node) -> Positions {
    let image = node.image();
    let topic = image.topic(OFFSETS_TOPIC).map(|topic| node.partition_table().topic_partitions(topic.id));
    let mut committed = Positions::new();
    for partition in topic.unwrap_or_default() {
        partition.inspect_coordinator(|shard, _| {
            let groups = shard.durable().into_iter().flat_map(|groups| &groups.offsets);
            for (group, topics) in groups.filter(|(group, _)| *group != REDRIVES_GROUP) {
                // A group remembers deleted topics for a while.
                let there =
                    topics.iter().filter_map(|(topic, offsets)| Some((image.topic(topic)?.id, offsets)));
                let undone = there.flat_map(|(topic_id, offsets)| {
                    offsets.iter().map(move |(partition, value)| {
                        let at = TopicPartition { topic_id, partition: *partition };
                        (at, BacklogOffsets::starting_at(Offset(value.offset)))
                    })
                });
                committed.entry(group.clone()).or_default().extend(undone);
            }
        });
    }
    committed
}

/// The same of share groups, whose states are kept by another coordinator.
fn shared(node: &Node) -> Positions {
    let image = node.image();
    let topic = image.topic(SHARE_STATE_TOPIC).map(|topic| node.partition_table().topic_partitions(topic.id));
    let mut shared = Positions::new();
    for partition in topic.unwrap_or_default() {
        // Without its log there is nothing to tell.
        let _ = partition.inspect_coordinators(|coordinators, _| {
            let states = coordinators.get::<ShareStateCoordinator>().and_then(|shard| shard.durable());
            for (key, kept) in collect_progress(states.into_iter().flatten(), &image) {
                if let Some(state) = kept.state()
                    && image.topic_by_id(key.partition.topic_id).is_some()
                {
                    shared.entry(key.group_id).or_default().push((key.partition, state.backlog()));
                }
            }
        });
    }
    shared
}
