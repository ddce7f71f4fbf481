//! Queries partition leaders for a group's backlog, which they compute in [`crate::requests::backlog`].

use crate::partition::PartitionShell;
use crate::requests::response_collector::{CollectedParts, ResponseCollector};
use crate::share::ShareStateClient;
use crate::view::NodeView;
use highwater_core::coordinator::share_state::peer::{SharePeerReply, SharePeerRequest};
use highwater_core::ids::{BrokerId, Offset, TopicPartition};
use highwater_core::share::{BacklogOffsets, PartitionBacklog};
use highwater_core::sorted::SortedMap;
use highwater_protocol::ErrorCode;
use std::time::Duration;

/// The maximum number of partitions in one backlog query to a leader.
const PARTITIONS_PER_QUERY_MAX: usize = 10_000;
/// How long a backlog query waits for the partition leaders. It is short because a user is typically waiting
/// for the result.
const LEADER_REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// Queries the leaders of the `requested` partitions, possibly including this broker, for a group's backlog
/// (its unfinished records) in each. `on_complete` receives the backlogs in the same order, with `None` where
/// there is no leader, or the leader failed or did not reply in time.
pub fn query_backlogs(
    share_client: &ShareStateClient,
    (view, shell): (&NodeView, &PartitionShell),
    requested: Vec<(TopicPartition, BacklogOffsets)>,
    on_complete: impl FnOnce(Vec<Option<PartitionBacklog>>) + Send + 'static,
) {
    let image = view.image();
    let mut by_leader: SortedMap<BrokerId, Vec<usize>> = SortedMap::new();
    for (index, (topic_partition, _)) in requested.iter().enumerate() {
        if let Some(leader) = image.partition(*topic_partition).and_then(|state| state.leader) {
            by_leader.entry(leader).or_default().push(index);
        }
    }
    let collector = ResponseCollector::new();
    for (leader, indices) in &by_leader {
        for indices in indices.chunks(PARTITIONS_PER_QUERY_MAX).map(<[usize]>::to_vec) {
            collector.expect_one();
            let leader_partitions: Vec<_> = indices.iter().map(|index| requested[*index].clone()).collect();
            let collector_handle = collector.clone();
            let request = SharePeerRequest::Backlog(leader_partitions.clone());
            share_client.send_to_broker(*leader, request, move |reply| {
                collector_handle.complete(
                    indices.into_iter().zip(backlogs_from_reply(&leader_partitions, reply)).collect(),
                );
            });
        }
    }
    let count = requested.len();
    let reply = CollectedParts::new(move |parts: Vec<(usize, Option<PartitionBacklog>)>| {
        let mut backlogs = vec![None; count];
        parts.into_iter().for_each(|(index, backlog)| backlogs[index] = backlog);
        on_complete(backlogs);
    });
    collector.start_until(reply, shell.clock.mono() + LEADER_REPLY_TIMEOUT, &shell.timers);
}

/// Extracts the backlogs from a leader's reply; the list is empty after an error. A leader that runs the first
/// release with share groups reports only end offsets, from which the backlogs are estimated.
fn backlogs_from_reply(
    requested: &[(TopicPartition, BacklogOffsets)],
    reply: Result<SharePeerReply, ErrorCode>,
) -> Vec<Option<PartitionBacklog>> {
    match reply {
        Ok(SharePeerReply::Backlog(estimate)) => estimate,
        Ok(SharePeerReply::HighWatermarks(ends)) => {
            let ends: SortedMap<TopicPartition, Offset> = ends.into_iter().collect();
            let estimate = |(topic_partition, unfinished): &(TopicPartition, BacklogOffsets)| {
                let end = *ends.get(topic_partition)?;
                Some(PartitionBacklog {
                    end,
                    records: unfinished.count_within(Offset::ZERO, end),
                    oldest_timestamp: None,
                })
            };
            requested.iter().map(estimate).collect()
        }
        _ => Vec::new(),
    }
}
