//! Queries brokers directly about their disks. The controller learns of a dead broker or a failed log later, or never.

use highwater_core::ids::BrokerId;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_operations::client::Client;
use highwater_operations::offsets::PartitionName;
use highwater_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// How long a broker may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why a broker cannot accept replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unavailability {
    Full,
    Silent,
}

/// Returns the brokers among `ids` that cannot accept replicas now.
pub(super) async fn unfit(client: &Client, ids: impl Iterator<Item = i32>) -> SortedMap<i32, Unavailability> {
    let mut queries = JoinSet::new();
    for id in ids {
        let client = client.clone();
        queries.spawn(async move {
            let request = DescribeLogDirsRequest { topics: Some(Vec::new()), ..Default::default() };
            let Some(response) = describe_log_dirs(&client, id, &request).await else {
                return Some((id, Unavailability::Silent));
            };
            response.results.iter().any(|dir| dir.usable_bytes == 0).then_some((id, Unavailability::Full))
        });
    }
    queries.join_all().await.into_iter().flatten().collect()
}

/// Returns the partitions whose logs a broker has open, or `None` if the broker does not report them.
pub(super) async fn open_logs(client: &Client, id: i32) -> Option<SortedSet<PartitionName>> {
    let response =
        describe_log_dirs(client, id, &DescribeLogDirsRequest { topics: None, ..Default::default() }).await?;
    if response.results.is_empty() {
        return None;
    }
    let topics = response.results.iter().flat_map(|dir| &dir.topics);
    let partitions = topics.flat_map(|topic| {
        topic.partitions.iter().map(|partition| PartitionName::new(&topic.name, partition.partition_index))
    });
    Some(partitions.collect())
}

async fn describe_log_dirs(
    client: &Client,
    id: i32,
    request: &DescribeLogDirsRequest,
) -> Option<DescribeLogDirsResponse> {
    timeout(RESPONSE_TIMEOUT, client.send_to(BrokerId(id), request)).await.ok()?.ok()
}
