//! What partitions have on the disk and in the object store, and why a broker cannot use that store.

use crate::client::Client;
use crate::offsets::EARLIEST;
use highwater_core::ids::BrokerId;
use highwater_core::sorted::SortedMap;
use highwater_protocol::messages::{
    BrokerActivity, DescribeLogDirsRequest, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
    MetadataResponsePartition, PartitionTiers,
};
use serde::Serialize;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// How long a broker may take to answer. One that does not hides no other's answer.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// What the store is to a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum StoreUse {
    /// Old records leave the disk.
    Tiering,
    /// The disk keeps all records.
    Backup,
    /// The replicas download a backup.
    Restoring,
}

/// What a partition has on its leader's disk and in the store.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Tiers {
    /// What the store is to it.
    #[serde(rename = "use")]
    pub store_use: StoreUse,
    /// The first offset on the disk.
    pub local_start_offset: i64,
    /// The size of the log on the disk.
    pub local_bytes: u64,
    /// The first offset in the store; `None` if it has no records.
    pub store_start_offset: Option<i64>,
    /// The offset behind the last one in the store.
    pub store_end_offset: Option<i64>,
    /// The size of the batches in the store.
    pub store_bytes: u64,
    /// The size of those that wait for their upload. Open transactions do not count.
    pub upload_lag_bytes: u64,
    /// How long the first of them has waited; `None` if that is unknown.
    pub upload_lag_seconds: Option<f64>,
}

impl Tiers {
    /// Reads a broker's answer, which has one element if the partition uses the store.
    pub fn of(told: &[PartitionTiers]) -> Option<Self> {
        let told = told.first()?;
        let known = |figure: i64| (figure >= 0).then_some(figure);
        let size = |bytes: i64| u64::try_from(bytes).unwrap_or(0);
        Some(Self {
            store_use: match told.kind {
                0 => StoreUse::Tiering,
                1 => StoreUse::Backup,
                2 => StoreUse::Restoring,
                _ => return None,
            },
            local_start_offset: told.local_start,
            local_bytes: size(told.local_bytes),
            store_start_offset: known(told.store_start),
            store_end_offset: known(told.store_end),
            store_bytes: size(told.store_bytes),
            upload_lag_bytes: size(told.lag_bytes),
            upload_lag_seconds: known(told.lag_ms).map(|ms| ms as f64 / 1000.0),
        })
    }
}

/// Asks the leaders of a topic's partitions, all at once. The answer lacks partitions that do not use the store, and those whose
/// leaders do not tell: Kafka's, older ones and stopped ones.
pub async fn of_topic(
    cluster: &Client,
    topic: &str,
    partitions: &[MetadataResponsePartition],
) -> SortedMap<i32, Tiers> {
    let mut by_leader: SortedMap<i32, Vec<ListOffsetsPartition>> = SortedMap::new();
    for partition in partitions.iter().filter(|partition| partition.leader_id >= 0) {
        by_leader.entry(partition.leader_id).or_default().push(ListOffsetsPartition {
            partition_index: partition.partition_index,
            timestamp: EARLIEST.0,
            ..Default::default()
        });
    }
    let mut asked = JoinSet::new();
    for (leader, partitions) in by_leader {
        let topics = vec![ListOffsetsTopic { name: topic.to_owned(), partitions }];
        let request =
            ListOffsetsRequest { replica_id: -1, topics, include_tiers: true, ..Default::default() };
        let cluster = cluster.clone();
        asked.spawn(async move {
            timeout(ANSWER_MAX, cluster.send_to(BrokerId(leader), &request)).await.ok()?.ok()
        });
    }
    let answers = asked.join_all().await.into_iter().flatten();
    let partitions = answers.flat_map(|answer| answer.topics).flat_map(|topic| topic.partitions);
    partitions.filter_map(|told| Some((told.partition_index, Tiers::of(&told.tiers)?))).collect()
}

/// What each of these brokers says of itself, such as why it cannot use the store. One that does not answer is left out.
pub async fn activities(cluster: &Client, brokers: &[i32]) -> SortedMap<i32, BrokerActivity> {
    let mut asked = JoinSet::new();
    for id in brokers.iter().copied() {
        let cluster = cluster.clone();
        asked.spawn(async move {
            let request = DescribeLogDirsRequest { topics: Some(Vec::new()), include_activity: true };
            let answer = timeout(ANSWER_MAX, cluster.send_to(BrokerId(id), &request)).await.ok()?.ok()?;
            Some((id, answer.results.into_iter().next()?.activity.into_iter().next()?))
        });
    }
    asked.join_all().await.into_iter().flatten().collect()
}
