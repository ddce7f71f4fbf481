//! ListOffsets for many partitions at once, one request per leader.

use crate::CliError;
use crate::client::Client;
use highwater_client::{ClientError, Lane};
use highwater_core::ids::{BrokerId, PartitionIndex};
use highwater_core::replica::Isolation;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Timestamp;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsTopic,
};

pub use highwater_client::offsets::{EARLIEST, LATEST};

/// A topic name and a partition index.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
pub struct PartitionName {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: PartitionIndex,
}

impl PartitionName {
    /// The partition with this index.
    pub fn new(topic: &str, partition: i32) -> Self {
        Self { topic: topic.to_owned(), partition: PartitionIndex(partition) }
    }

    /// Converts to the client's type for a partition.
    pub fn to_lane(&self) -> Lane {
        Lane { topic: self.topic.as_str().into(), partition: self.partition }
    }
}

impl From<&Lane> for PartitionName {
    fn from(partition: &Lane) -> Self {
        Self::new(&partition.topic, partition.partition.0)
    }
}

impl std::fmt::Display for PartitionName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// A topic, or some of its partitions, in command-line syntax: `orders`, or `orders:0,2`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scope {
    /// The topic's name.
    pub topic: String,
    /// The selected partitions. An empty list selects all.
    pub partitions: Vec<i32>,
}

impl Scope {
    /// Parses `TOPIC` or `TOPIC:0,1`.
    pub fn parse(text: &str) -> Result<Self, CliError> {
        let Some((topic, partitions)) = text.split_once(':') else {
            return Ok(Self { topic: text.to_owned(), partitions: Vec::new() });
        };
        let partitions = partitions.split(',').map(|number| match number.parse() {
            Ok(partition) if partition >= 0 => Ok(partition),
            _ => Err(CliError::usage(format!("{number:?} is no partition; write TOPIC or TOPIC:0,1"))),
        });
        Ok(Self { topic: topic.to_owned(), partitions: partitions.collect::<Result<_, _>>()? })
    }
}

/// Returns each partition's first offset at or after `timestamp`, which may also be [`LATEST`] or [`EARLIEST`]. Omits
/// partitions that have no such record.
pub async fn list(
    cluster: &Client,
    topic_partitions: &[PartitionName],
    timestamp: Timestamp,
) -> Result<SortedMap<PartitionName, i64>, CliError> {
    list_readable(cluster, topic_partitions, timestamp, Isolation::ReadUncommitted).await
}

/// As [`list`]. For a reader of committed records the log ends at the last stable offset.
pub async fn list_readable(
    cluster: &Client,
    topic_partitions: &[PartitionName],
    timestamp: Timestamp,
    isolation: Isolation,
) -> Result<SortedMap<PartitionName, i64>, CliError> {
    let found = cluster.retry(|| async {
        let found = list_once(cluster, topic_partitions, timestamp, isolation).await;
        if found.is_err() {
            for topic_partition in topic_partitions {
                cluster.forget(&topic_partition.topic);
            }
        }
        found
    });
    let error = match found.await {
        Ok(found) => return Ok(found),
        Err(error) => error,
    };
    // A missing leader surfaces as a timeout, whose message would blame a healthy broker.
    Err(match leaderless(cluster, topic_partitions).await {
        Some(topic_partition) => CliError::new(format!(
            "offsets cannot be listed: {topic_partition} has no leader\n  `highwater cluster nodes` shows which nodes \
             are down"
        )),
        None => CliError::call("offsets cannot be listed", &error),
    })
}

/// Returns the first of these partitions that has no leader, or `None` if the metadata does not arrive quickly.
async fn leaderless(cluster: &Client, topic_partitions: &[PartitionName]) -> Option<PartitionName> {
    const RESPONSE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(1);
    let names: SortedSet<&str> =
        topic_partitions.iter().map(|topic_partition| topic_partition.topic.as_str()).collect();
    let names = Vec::from_iter(names);
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, cluster.refresh(Some(&names))).await.ok()?.ok()?;
    response.topics.iter().find_map(|topic| {
        let name = topic.name.as_deref()?;
        let offline = topic.partitions.iter().filter(|partition| partition.leader_id < 0);
        offline
            .map(|partition| PartitionName::new(name, partition.partition_index))
            .find(|topic_partition| topic_partitions.contains(topic_partition))
    })
}

async fn list_once(
    cluster: &Client,
    topic_partitions: &[PartitionName],
    timestamp: Timestamp,
    isolation: Isolation,
) -> Result<SortedMap<PartitionName, i64>, ClientError> {
    let topic_partitions = topic_partitions.iter().map(|topic_partition| (topic_partition, NO_AGE));
    let responses = query_leaders(cluster, topic_partitions, timestamp, isolation, NO_GROUP).await?;
    Ok(responses
        .into_iter()
        .map(|(topic_partition, response)| (topic_partition, response.offset))
        .filter(|(_, at)| *at >= 0)
        .collect())
}

/// Queries each partition's leader for the age of the record at an offset, and for the stats of `share_group`.
pub async fn lag_details(
    cluster: &Client,
    offsets: &SortedMap<PartitionName, i64>,
    share_group: &str,
) -> Result<Vec<(PartitionName, ListOffsetsPartitionResponse)>, CliError> {
    let query = cluster.retry(|| async {
        let topic_partitions = offsets.iter().map(|(topic_partition, offset)| (topic_partition, *offset));
        let responses =
            query_leaders(cluster, topic_partitions, LATEST, Isolation::ReadUncommitted, share_group).await;
        if responses.is_err() {
            offsets.keys().for_each(|topic_partition| cluster.forget(&topic_partition.topic));
        }
        responses
    });
    query.await.map_err(|error| CliError::call("offsets cannot be listed", &error))
}

/// The `age_at` value that requests no record age.
const NO_AGE: i64 = -1;
/// The `share_group` value that requests no share group stats.
pub const NO_GROUP: &str = "";

/// Sends one request to each leader. Each partition comes with the offset whose record age to query, or [`NO_AGE`].
async fn query_leaders(
    cluster: &Client,
    topic_partitions: impl Iterator<Item = (&PartitionName, i64)>,
    timestamp: Timestamp,
    isolation: Isolation,
    share_group: &str,
) -> Result<Vec<(PartitionName, ListOffsetsPartitionResponse)>, ClientError> {
    let mut by_leader: SortedMap<BrokerId, SortedMap<&str, Vec<ListOffsetsPartition>>> = SortedMap::new();
    for (topic_partition, age_at) in topic_partitions {
        let (leader, leader_epoch) =
            cluster.leader(&topic_partition.topic, topic_partition.partition).await?;
        let partitions = by_leader.entry(leader).or_default().entry(&topic_partition.topic).or_default();
        partitions.push(ListOffsetsPartition {
            partition_index: topic_partition.partition.0,
            current_leader_epoch: leader_epoch.0,
            timestamp: timestamp.0,
            age_at,
        });
    }
    let mut responses = Vec::new();
    for (leader, topics) in by_leader {
        let topic = |(name, partitions): (&str, _)| ListOffsetsTopic { name: name.to_owned(), partitions };
        let request = ListOffsetsRequest {
            replica_id: -1,
            isolation_level: isolation.level(),
            topics: topics.into_iter().map(topic).collect(),
            share_group: share_group.to_owned(),
            ..Default::default()
        };
        for topic in cluster.send_to(leader, &request).await?.topics {
            for partition in topic.partitions {
                match partition.error_code {
                    ErrorCode::None => {
                        responses
                            .push((PartitionName::new(&topic.name, partition.partition_index), partition));
                    }
                    code => return Err(ClientError::kafka(code)),
                }
            }
        }
    }
    Ok(responses)
}

/// Returns the end offset of each partition, or `None` if it has no leader. Omits deleted topics, whose offsets a group
/// retains for a while.
pub async fn ends(
    cluster: &Client,
    topic_partitions: &SortedSet<&PartitionName>,
) -> Result<SortedMap<PartitionName, Option<i64>>, CliError> {
    let names: SortedSet<&str> =
        topic_partitions.iter().map(|topic_partition| topic_partition.topic.as_str()).collect();
    if names.is_empty() {
        return Ok(SortedMap::new());
    }
    let topics = match cluster.refresh(Some(&Vec::from_iter(names))).await {
        Ok(response) => response.topics,
        // The only requested topic has been deleted.
        Err(ClientError::Kafka(ErrorCode::UnknownTopicOrPartition, _)) => Vec::new(),
        Err(error) => return Err(CliError::call("topics cannot be listed", &error)),
    };
    let existing = (topics.iter())
        .filter_map(|topic| Some((topic.name.as_deref()?, &topic.partitions)))
        .flat_map(|(name, partitions)| {
            let topic_partition = move |index| PartitionName::new(name, index);
            partitions.iter().map(move |at| (topic_partition(at.partition_index), at.leader_id >= 0))
        })
        .filter(|(topic_partition, _)| topic_partitions.contains(topic_partition));
    let (led, leaderless): (Vec<_>, Vec<_>) = existing.partition(|(_, is_led)| *is_led);
    let led: Vec<PartitionName> = led.into_iter().map(|(topic_partition, _)| topic_partition).collect();
    let ends = list(cluster, &led, LATEST).await?;
    let known = ends.into_iter().map(|(topic_partition, end)| (topic_partition, Some(end)));
    Ok(known.chain(leaderless.into_iter().map(|(topic_partition, _)| (topic_partition, None))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scopes_are_read() {
        let scope = |topic: &str, partitions: &[i32]| {
            Some(Scope { topic: topic.to_owned(), partitions: partitions.to_vec() })
        };
        assert_eq!(Scope::parse("orders").ok(), scope("orders", &[]));
        assert_eq!(Scope::parse("orders:0,2").ok(), scope("orders", &[0, 2]));
        assert!(Scope::parse("orders:").is_err());
        assert!(Scope::parse("orders:-1").is_err());
    }
}
