//! Offset lookups by time and by leader epoch, for the consumer and the command line.

use super::cluster::ClusterClient;
use super::{ClientError, ClientFuture, Cluster, Connection, Dial, Topic};
use highwater_core::client::producer::Lane;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex};
use highwater_core::replica::{Isolation, special_timestamps};
use highwater_core::time::Timestamp;
use highwater_protocol::messages::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The special ListOffsets timestamp that requests the end of the log: the high watermark, or the last stable
/// offset with `read_committed` isolation.
pub const LATEST: Timestamp = Timestamp(special_timestamps::LATEST);
/// The special timestamp that requests the log start offset.
pub const EARLIEST: Timestamp = Timestamp(special_timestamps::EARLIEST);

/// The result of a ListOffsets lookup for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoundOffset {
    /// The offset that was found, or −1 if no record has the requested timestamp or a later one.
    pub offset: Offset,
    /// The timestamp of the record that was found. It is meaningful only if the lookup was by timestamp and
    /// found a record.
    pub timestamp: Timestamp,
    /// The leader epoch that the broker reports for `offset`. After a lookup by timestamp, it is the epoch in
    /// which the record was written.
    pub leader_epoch: LeaderEpoch,
}

/// The results of one ListOffsets attempt for several partitions.
#[derive(Debug, Default)]
pub struct FoundOffsets {
    /// The offset found for each partition. Partitions without a leader, or whose lookup failed, are omitted.
    pub offsets: BTreeMap<Lane, FoundOffset>,
    /// The first error that caused a partition to be omitted from `offsets`.
    pub failed: Option<ClientError>,
}

/// Looks up the offset of the first record at or after `timestamp`, which may also be [`LATEST`] or
/// [`EARLIEST`]. Retries after retriable errors.
pub async fn list<D: Dial>(
    cluster: &Cluster<D>,
    topic_partition: &Lane,
    timestamp: Timestamp,
) -> Result<FoundOffset, ClientError> {
    cluster
        .retry(|| async {
            let mut found = list_all(cluster, [topic_partition], timestamp).await?;
            let offset = found.offsets.remove(topic_partition);
            offset.ok_or_else(|| found.failed.unwrap_or(ClientError::Correlation))
        })
        .await
}

/// Returns the offset at which a leader epoch ends in the log of `leader`, or -1 if that broker does not know the epoch.
#[doc(hidden)]
pub async fn epoch_end(
    leader: &Connection,
    topic: &str,
    partition: OffsetForLeaderPartition,
) -> Result<Offset, ClientError> {
    let topics = vec![OffsetForLeaderTopic { topic: topic.to_owned(), partitions: vec![partition] }];
    let response = leader.send(&OffsetForLeaderEpochRequest { replica_id: -1, topics }).await?;
    let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    let found = partitions.next().ok_or(ClientError::Correlation)?;
    if found.error_code.is_error() {
        return Err(ClientError::kafka(found.error_code));
    }
    Ok(Offset(found.end_offset))
}

/// Looks up the offset for `timestamp` in many partitions, like [`list`], with one ListOffsets request to each
/// leader. Failed lookups are not retried: the result omits those partitions and holds the first error. The
/// whole call fails only if a topic's metadata cannot be fetched.
pub async fn list_all<'a, D: Dial>(
    cluster: &Cluster<D>,
    partitions: impl IntoIterator<Item = &'a Lane>,
    timestamp: Timestamp,
) -> Result<FoundOffsets, ClientError> {
    list_readable(cluster, partitions, timestamp, Isolation::ReadUncommitted).await
}

/// Like [`list_all`], with an isolation level. With `ReadCommitted`, the log ends at the last stable offset.
pub async fn list_readable<'a, D: Dial>(
    cluster: &Cluster<D>,
    partitions: impl IntoIterator<Item = &'a Lane>,
    timestamp: Timestamp,
    isolation: Isolation,
) -> Result<FoundOffsets, ClientError> {
    let partitions = Vec::from_iter(partitions);
    list_boxed(&cluster.brokers, partitions, timestamp, isolation).await
}

pub(crate) fn list_boxed<'a>(
    cluster: &'a ClusterClient,
    partitions: Vec<&'a Lane>,
    timestamp: Timestamp,
    isolation: Isolation,
) -> ClientFuture<'a, FoundOffsets> {
    Box::pin(query_leaders(cluster, partitions, timestamp, isolation))
}

async fn query_leaders(
    cluster: &ClusterClient,
    partitions: Vec<&Lane>,
    timestamp: Timestamp,
    isolation: Isolation,
) -> Result<FoundOffsets, ClientError> {
    let mut found = FoundOffsets::default();
    let mut requests: BTreeMap<BrokerId, ListOffsetsRequest> = BTreeMap::new();
    let mut topic: Option<Arc<Topic>> = None;
    for topic_partition in partitions {
        let metadata = match topic.take_if(|topic| *topic.name == *topic_partition.topic) {
            Some(metadata) => metadata,
            None => cluster.topic(&topic_partition.topic).await?,
        };
        match metadata.leader(topic_partition.partition) {
            Ok((leader, leader_epoch)) => {
                let request = requests.entry(leader).or_insert_with(|| consumer_request(isolation));
                add_partition(request, topic_partition, leader_epoch, timestamp);
            }
            Err(error) => found.record_failure(cluster, &topic_partition.topic, error),
        }
        topic = Some(metadata);
    }
    let mut in_flight = Vec::new();
    for (leader, request) in requests {
        let pending = match cluster.broker(leader).await {
            Ok(broker) => broker.begin(&request).await,
            Err(error) => Err(error),
        };
        in_flight.push((request, pending));
    }
    for (request, pending) in in_flight {
        let response = match pending {
            Ok(pending) => pending.answer().await,
            Err(error) => Err(error),
        };
        match response {
            Ok(response) => found.add_response(cluster, response),
            Err(error) => {
                request
                    .topics
                    .iter()
                    .for_each(|topic| found.record_failure(cluster, &topic.name, error.clone()));
            }
        }
    }
    Ok(found)
}

fn consumer_request(isolation: Isolation) -> ListOffsetsRequest {
    ListOffsetsRequest { replica_id: -1, isolation_level: isolation.level(), ..Default::default() }
}

fn add_partition(
    request: &mut ListOffsetsRequest,
    topic_partition: &Lane,
    leader_epoch: LeaderEpoch,
    timestamp: Timestamp,
) {
    if request.topics.last().is_none_or(|topic| *topic.name != *topic_partition.topic) {
        request
            .topics
            .push(ListOffsetsTopic { name: topic_partition.topic.to_string(), partitions: Vec::new() });
    }
    let partitions = &mut request.topics.last_mut().expect("the topic entry exists").partitions;
    partitions.push(ListOffsetsPartition {
        partition_index: topic_partition.partition.0,
        current_leader_epoch: leader_epoch.0,
        timestamp: timestamp.0,
        ..Default::default()
    });
}

impl FoundOffsets {
    fn add_response(&mut self, cluster: &ClusterClient, response: ListOffsetsResponse) {
        for topic in response.topics {
            let name: Arc<str> = topic.name.into();
            for partition in topic.partitions {
                if partition.error_code.is_error() {
                    self.record_failure(cluster, &name, ClientError::kafka(partition.error_code));
                    continue;
                }
                let topic_partition =
                    Lane { topic: name.clone(), partition: PartitionIndex(partition.partition_index) };
                let offset = FoundOffset {
                    offset: Offset(partition.offset),
                    timestamp: Timestamp(partition.timestamp),
                    leader_epoch: LeaderEpoch(partition.leader_epoch),
                };
                self.offsets.insert(topic_partition, offset);
            }
        }
    }

    /// Records the error of a failed lookup, and discards the topic's metadata so that the next attempt
    /// refreshes its leaders.
    fn record_failure(&mut self, cluster: &ClusterClient, topic: &str, error: ClientError) {
        cluster.forget(topic);
        self.failed.get_or_insert(error);
    }
}
