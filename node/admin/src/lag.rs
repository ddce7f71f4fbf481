//! Computes the lag of groups for the metrics. The coordinator knows each group's progress, and queries the partition
//! leaders for the backlog.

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

/// The lag of each group that has committed offsets and whose lag is fully known.
pub(crate) type GroupLags = SortedMap<Arc<str>, Lag>;

/// The unprocessed offsets of each group.
type Positions = SortedMap<String, Vec<(TopicPartition, BacklogOffsets)>>;

/// Returns the lag of each group that this broker coordinates. Omits a group if the backlog of any partition is not
/// available in time, because a partial sum would be misleading.
pub(crate) async fn coordinated_group_lags(node: &Node) -> GroupLags {
    let mut positions = committed(node);
    positions.extend(share_positions(node));
    let (groups, queries): (Vec<_>, Vec<_>) = positions
        .into_iter()
        .flat_map(|(group, pending)| {
            let group: Arc<str> = group.into();
            pending.into_iter().map(move |at| (group.clone(), at))
        })
        .unzip();
    let (sender, receiver) = oneshot::channel();
    // The caller may have dropped the receiver.
    query_backlogs(node.shares().state_client(), (node.view(), node.shell()), queries, move |backlog| {
        drop(sender.send(backlog));
    });
    match receiver.await {
        Ok(backlog) => sum_by_group(groups.into_iter().zip(backlog)),
        // The node is shutting down.
        Err(_) => GroupLags::new(),
    }
}

fn sum_by_group(backlogs: impl Iterator<Item = (Arc<str>, Option<PartitionBacklog>)>) -> GroupLags {
    let (mut lags, now) = (GroupLags::new(), Clock::wall());
    for (group, backlog) in backlogs {
        let age_ms =
            |backlog: &PartitionBacklog| backlog.oldest_timestamp.map(|written| (now.0 - written.0).max(0));
        let lag = backlog.map_or(Lag::UNKNOWN, |backlog| Lag::new(backlog.records, age_ms(&backlog)));
        lags.entry(group).and_modify(|sum| *sum = sum.and(lag)).or_insert(lag);
    }
    lags.retain(|_, lag| lag.records.is_some());
    lags
}

/// Returns the committed offsets of the consumer groups that this broker coordinates.
fn committed(node: &Node) -> Positions {
    let image = node.image();
    let topic = image.topic(OFFSETS_TOPIC).map(|topic| node.partition_table().topic_partitions(topic.id));
    let mut committed = Positions::new();
    for partition in topic.unwrap_or_default() {
        partition.inspect_coordinator(|shard, _| {
            let groups = shard.durable().into_iter().flat_map(|groups| &groups.offsets);
            for (group, topics) in groups.filter(|(group, _)| *group != REDRIVES_GROUP) {
                // A group retains the offsets of deleted topics for a while.
                let existing =
                    topics.iter().filter_map(|(topic, offsets)| Some((image.topic(topic)?.id, offsets)));
                let pending = existing.flat_map(|(topic_id, offsets)| {
                    offsets.iter().map(move |(partition, value)| {
                        let at = TopicPartition { topic_id, partition: *partition };
                        (at, BacklogOffsets::starting_at(Offset(value.offset)))
                    })
                });
                committed.entry(group.clone()).or_default().extend(pending);
            }
        });
    }
    committed
}

/// Returns the unprocessed offsets of share groups, which the share state coordinator stores.
fn share_positions(node: &Node) -> Positions {
    let image = node.image();
    let topic = image.topic(SHARE_STATE_TOPIC).map(|topic| node.partition_table().topic_partitions(topic.id));
    let mut share_positions = Positions::new();
    for partition in topic.unwrap_or_default() {
        // A partition whose log is unavailable has no state to report.
        let _ = partition.inspect_coordinators(|coordinators, _| {
            let states = coordinators.get::<ShareStateCoordinator>().and_then(|shard| shard.durable());
            for (key, progress) in collect_progress(states.into_iter().flatten(), &image) {
                if let Some(state) = progress.state()
                    && image.topic_by_id(key.partition.topic_id).is_some()
                {
                    share_positions.entry(key.group_id).or_default().push((key.partition, state.backlog()));
                }
            }
        });
    }
    share_positions
}
