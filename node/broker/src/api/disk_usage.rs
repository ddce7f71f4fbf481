//! Reports the sizes of a node's partitions and the free space on its disk, for DescribeLogDirs and the web UI.

use crate::node::Node;
use crate::partition::Partition;
use crate::tiering::partition_tiers;
use highwater_core::sorted::SortedMap;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    BrokerActivity, DescribableLogDirTopic, DescribeLogDirsPartition, DescribeLogDirsResult,
    DescribeLogDirsTopic,
};
use highwater_protocol::topics::TopicRef;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Builds the DescribeLogDirs result for the node's log directory: the disk's total and usable space, and the
/// sizes of the online partitions in `topics`, or of all online partitions if `topics` is `None`.
/// `include_activity` adds Highwater's own fields: traffic counters, and the high watermark and tiered storage
/// status of each partition that this node leads.
pub fn log_dir(
    node: &Node,
    topics: Option<Vec<DescribableLogDirTopic>>,
    include_activity: bool,
) -> DescribeLogDirsResult {
    let partitions: Vec<Arc<Partition>> = match topics {
        None => node.partition_table().all(),
        Some(topics) => topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|index| (TopicRef::Name(&topic.topic), *index)))
            .filter_map(|(topic, index)| node.partition_table().find(topic, index).ok())
            .collect(),
    };
    let (image, config) = (node.image(), node.broker_config());
    let mut topics: SortedMap<Arc<str>, Vec<DescribeLogDirsPartition>> = SortedMap::new();
    for partition in partitions {
        let Ok(size) = partition.size_bytes() else { continue };
        let high_watermark = if include_activity { leader_high_watermark(&partition) } else { None };
        let tiers = high_watermark.and_then(|_| partition_tiers(&partition, &image, &config.tiering));
        topics.entry(partition.topic().clone()).or_default().push(DescribeLogDirsPartition {
            partition_index: partition.id().partition.0,
            partition_size: i64::try_from(size).unwrap_or(i64::MAX),
            offset_lag: 0,
            is_future_key: false,
            high_watermark: high_watermark.unwrap_or(-1),
            tiers: Vec::from_iter(tiers),
        });
    }
    let as_bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    let (total_bytes, usable_bytes) = match node.data_dir().space() {
        // The little space that remains on a full disk is reserved for metadata.
        Ok(space) if !node.data_dir().spare_space().has_free_space() => (as_bytes(space.total), 0),
        Ok(space) => (as_bytes(space.total), as_bytes(space.available)),
        Err(_) => (-1, -1),
    };
    DescribeLogDirsResult {
        error_code: ErrorCode::None,
        log_dir: node.data_dir().path().display().to_string(),
        topics: topics
            .into_iter()
            .map(|(name, partitions)| DescribeLogDirsTopic { name: name.to_string(), partitions })
            .collect(),
        total_bytes,
        usable_bytes,
        activity: include_activity.then(|| activity(node)).into_iter().collect(),
        ..Default::default()
    }
}

/// Returns the partition's high watermark, or `None` if this node is not its leader.
fn leader_high_watermark(partition: &Partition) -> Option<i64> {
    let high_watermark =
        partition.inspect(|replica, _| replica.leader_epoch().map(|_| replica.high_watermark().0));
    high_watermark.ok().flatten()
}

fn activity(node: &Node) -> BrokerActivity {
    let counters = node.counters();
    let read = |counter: &AtomicU64| i64::try_from(counter.load(Relaxed)).unwrap_or(i64::MAX);
    BrokerActivity {
        connections: read(&counters.connections),
        produced_bytes: read(&counters.bytes_in),
        fetched_bytes: read(&counters.bytes_out),
        store_trouble: node.bucket().fault_message().unwrap_or_default(),
        release: env!("CARGO_PKG_VERSION").to_owned(),
    }
}
