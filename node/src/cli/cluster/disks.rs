//! What brokers say of their own disks. The controller hears of a dead broker or a failed log later, or never.

use highwater_core::ids::BrokerId;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_operations::client::Client;
use highwater_operations::offsets::Place;
use highwater_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// How long a broker may take to answer.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// Why a broker can take no replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unfit {
    Full,
    Silent,
}

/// Those of these brokers that can take no replicas now.
pub(super) async fn unfit(client: &Client, ids: impl Iterator<Item = i32>) -> SortedMap<i32, Unfit> {
    let mut asked = JoinSet::new();
    for id in ids {
        let client = client.clone();
        asked.spawn(async move {
            let request = DescribeLogDirsRequest { topics: Some(Vec::new()), ..Default::default() };
            let Some(answer) = ask(&client, id, &request).await else { return Some((id, Unfit::Silent)) };
            answer.results.iter().any(|dir| dir.usable_bytes == 0).then_some((id, Unfit::Full))
        });
    }
    asked.join_all().await.into_iter().flatten().collect()
}

/// The partitions whose logs a broker has open; `None` if it does not tell.
pub(super) async fn open_logs(client: &Client, id: i32) -> Option<SortedSet<Place>> {
    let answer = ask(client, id, &DescribeLogDirsRequest { topics: None, ..Default::default() }).await?;
    if answer.results.is_empty() {
        return None;
    }
    let topics = answer.results.iter().flat_map(|dir| &dir.topics);
    let places = topics.flat_map(|topic| {
        topic.partitions.iter().map(|partition| Place::new(&topic.name, partition.partition_index))
    });
    Some(places.collect())
}

async fn ask(client: &Client, id: i32, request: &DescribeLogDirsRequest) -> Option<DescribeLogDirsResponse> {
    timeout(ANSWER_MAX, client.send_to(BrokerId(id), request)).await.ok()?.ok()
}
