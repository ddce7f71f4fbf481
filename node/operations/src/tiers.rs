//! What partitions have on the disk and in the object store, and why a broker cannot use that store.

use crate::change::distinct;
use crate::client::Client;
use crate::offsets::{EARLIEST, PartitionName};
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

/// The timeout for each broker, so that an unresponsive one does not block the results of the others.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// How a partition uses the object store.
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

/// A partition's offsets and sizes on its leader's disk and in the object store.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Tiers {
    /// How the partition uses the object store.
    #[serde(rename = "use")]
    pub store_use: StoreUse,
    /// The first offset on the disk.
    pub local_start_offset: i64,
    /// The size of the log on the disk.
    pub local_bytes: u64,
    /// The first offset in the store; `None` if it has no records.
    pub store_start_offset: Option<i64>,
    /// The offset after the last one in the store.
    pub store_end_offset: Option<i64>,
    /// The size of the batches in the store.
    pub store_bytes: u64,
    /// The size of the batches that await upload. Open transactions do not count.
    pub upload_lag_bytes: u64,
    /// How long the oldest pending batch has awaited upload; `None` if that is unknown.
    pub upload_lag_seconds: Option<f64>,
}

impl Tiers {
    /// Converts a broker's response, which has one element if the partition uses the store.
    pub fn of(reported: &[PartitionTiers]) -> Option<Self> {
        let reported = reported.first()?;
        let known = |value: i64| (value >= 0).then_some(value);
        let size = |bytes: i64| u64::try_from(bytes).unwrap_or(0);
        Some(Self {
            store_use: match reported.kind {
                0 => StoreUse::Tiering,
                1 => StoreUse::Backup,
                2 => StoreUse::Restoring,
                _ => return None,
            },
            local_start_offset: reported.local_start,
            local_bytes: size(reported.local_bytes),
            store_start_offset: known(reported.store_start),
            store_end_offset: known(reported.store_end),
            store_bytes: size(reported.store_bytes),
            upload_lag_bytes: size(reported.lag_bytes),
            upload_lag_seconds: known(reported.lag_ms).map(|ms| ms as f64 / 1000.0),
        })
    }
}

/// Queries the leaders of a topic's partitions concurrently. Omits partitions that do not use the store, and those
/// whose leader runs Kafka, runs an older release, or is down.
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
    let mut requests = JoinSet::new();
    for (leader, partitions) in by_leader {
        let topics = vec![ListOffsetsTopic { name: topic.to_owned(), partitions }];
        let request =
            ListOffsetsRequest { replica_id: -1, topics, include_tiers: true, ..Default::default() };
        let cluster = cluster.clone();
        requests.spawn(async move {
            timeout(RESPONSE_TIMEOUT, cluster.send_to(BrokerId(leader), &request)).await.ok()?.ok()
        });
    }
    let responses = requests.join_all().await.into_iter().flatten();
    let partitions = responses.flat_map(|response| response.topics).flat_map(|topic| topic.partitions);
    partitions.filter_map(|reported| Some((reported.partition_index, Tiers::of(&reported.tiers)?))).collect()
}

/// Runs [`of_topic`] for several topics concurrently. Omits topics whose metadata are unavailable.
pub async fn of_topics(cluster: &Client, topics: &[String]) -> SortedMap<PartitionName, Tiers> {
    let topics = distinct(topics);
    let names = Vec::from_iter(topics.iter().map(String::as_str));
    let Ok(metadata) = cluster.refresh(Some(&names)).await else { return SortedMap::new() };
    let mut requests = JoinSet::new();
    for topic in metadata.topics {
        let (cluster, name, partitions) = (cluster.clone(), topic.name.unwrap_or_default(), topic.partitions);
        requests.spawn(async move {
            let found = of_topic(&cluster, &name, &partitions).await;
            Vec::from_iter(found.into_iter().map(|(index, tiers)| (PartitionName::new(&name, index), tiers)))
        });
    }
    requests.join_all().await.into_iter().flatten().collect()
}

/// Queries each broker's activity, which includes object store errors. Omits brokers that do not respond.
pub async fn activities(cluster: &Client, brokers: &[i32]) -> SortedMap<i32, BrokerActivity> {
    let mut requests = JoinSet::new();
    for id in brokers.iter().copied() {
        let cluster = cluster.clone();
        requests.spawn(async move {
            let request = DescribeLogDirsRequest { topics: Some(Vec::new()), include_activity: true };
            let response =
                timeout(RESPONSE_TIMEOUT, cluster.send_to(BrokerId(id), &request)).await.ok()?.ok()?;
            Some((id, response.results.into_iter().next()?.activity.into_iter().next()?))
        });
    }
    requests.join_all().await.into_iter().flatten().collect()
}
