//! Computes the lag of groups for the metrics. The coordinator knows each group's progress, and queries the partition
//! leaders for the backlog.

use highwater_broker::maintenance::survey::coordinated_groups;
use highwater_broker::node::Node;
use highwater_broker::runtime::clock::Clock;
use highwater_broker::share::query_backlogs;
use highwater_core::share::PartitionBacklog;
use highwater_core::sorted::SortedMap;
use highwater_operations::groups::lag::Lag;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The lag of each group that has committed offsets and whose lag is fully known.
pub(crate) type GroupLags = SortedMap<Arc<str>, Lag>;

/// Returns the lag of each group that this broker coordinates. Omits a group if the backlog of any partition is not
/// available in time, because a partial sum would be misleading.
pub(crate) async fn coordinated_group_lags(node: &Node) -> GroupLags {
    let positions = coordinated_groups(node.view()).positions.into_iter();
    let (groups, queries): (Vec<Arc<str>>, Vec<_>) =
        positions.map(|it| (it.group_id.into(), (it.partition, it.unfinished))).unzip();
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
