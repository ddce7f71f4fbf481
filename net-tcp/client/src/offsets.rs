//! ListOffsets, as a consumer and the command line need it.

use super::cluster::Brokers;
use super::{Call, ClientError, Cluster, Dial, Topic};
use highwater_core::client::producer::Lane;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex};
use highwater_core::replica::Isolation;
use highwater_core::time::Timestamp;
use highwater_protocol::messages::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Asks for the end of the log (the high watermark).
pub const LATEST: Timestamp = Timestamp(-1);
/// Asks for the first offset there is.
pub const EARLIEST: Timestamp = Timestamp(-2);

/// What ListOffsets found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoundOffset {
    /// The offset; −1 if no record is that young.
    pub offset: Offset,
    /// The record's timestamp, if one was asked for.
    pub timestamp: Timestamp,
    /// The epoch the record was written in.
    pub leader_epoch: LeaderEpoch,
}

/// What was found of several partitions in one attempt.
#[derive(Debug, Default)]
pub struct FoundOffsets {
    /// By partition; without those that nobody leads, or whose leader did not tell.
    pub offsets: BTreeMap<Lane, FoundOffset>,
    /// Why the others are not there.
    pub failed: Option<ClientError>,
}

/// The offset of the first record of `timestamp` or later, or of [`LATEST`] or [`EARLIEST`]; with retries.
pub async fn list<D: Dial>(
    cluster: &Cluster<D>,
    lane: &Lane,
    timestamp: Timestamp,
) -> Result<FoundOffset, ClientError> {
    cluster
        .retry(|| async {
            let mut found = list_all(cluster, [lane], timestamp).await?;
            let offset = found.offsets.remove(lane);
            offset.ok_or_else(|| found.failed.unwrap_or(ClientError::Correlation))
        })
        .await
}

/// The same of many partitions, asked for in one request to each leader, once.
pub async fn list_all<'a, D: Dial>(
    cluster: &Cluster<D>,
    lanes: impl IntoIterator<Item = &'a Lane>,
    timestamp: Timestamp,
) -> Result<FoundOffsets, ClientError> {
    list_readable(cluster, lanes, timestamp, Isolation::ReadUncommitted).await
}

/// As [`list_all`]. For a reader of committed records the log ends at the last stable offset.
pub async fn list_readable<'a, D: Dial>(
    cluster: &Cluster<D>,
    lanes: impl IntoIterator<Item = &'a Lane>,
    timestamp: Timestamp,
    isolation: Isolation,
) -> Result<FoundOffsets, ClientError> {
    let lanes = Vec::from_iter(lanes);
    list_boxed(&cluster.brokers, lanes, timestamp, isolation).await
}

pub(crate) fn list_boxed<'a>(
    cluster: &'a Brokers,
    lanes: Vec<&'a Lane>,
    timestamp: Timestamp,
    isolation: Isolation,
) -> Call<'a, FoundOffsets> {
    Box::pin(ask_leaders(cluster, lanes, timestamp, isolation))
}

async fn ask_leaders(
    cluster: &Brokers,
    lanes: Vec<&Lane>,
    timestamp: Timestamp,
    isolation: Isolation,
) -> Result<FoundOffsets, ClientError> {
    let mut found = FoundOffsets::default();
    let mut requests: BTreeMap<BrokerId, ListOffsetsRequest> = BTreeMap::new();
    let mut topic: Option<Arc<Topic>> = None;
    for lane in lanes {
        let known = match topic.take_if(|topic| *topic.name == *lane.topic) {
            Some(known) => known,
            None => cluster.topic(&lane.topic).await?,
        };
        match known.leader(lane.partition) {
            Ok((leader, leader_epoch)) => {
                let request = requests.entry(leader).or_insert_with(|| of_a_client(isolation));
                add(request, lane, leader_epoch, timestamp);
            }
            Err(error) => found.fail(cluster, &lane.topic, error),
        }
        topic = Some(known);
    }
    let mut begun = Vec::new();
    for (leader, request) in requests {
        let pending = match cluster.broker(leader).await {
            Ok(broker) => broker.begin(&request).await,
            Err(error) => Err(error),
        };
        begun.push((request, pending));
    }
    for (request, pending) in begun {
        let answer = match pending {
            Ok(pending) => pending.answer().await,
            Err(error) => Err(error),
        };
        match answer {
            Ok(answer) => found.take(cluster, answer),
            Err(error) => {
                request.topics.iter().for_each(|topic| found.fail(cluster, &topic.name, error.clone()));
            }
        }
    }
    Ok(found)
}

fn of_a_client(isolation: Isolation) -> ListOffsetsRequest {
    ListOffsetsRequest { replica_id: -1, isolation_level: isolation.level(), ..Default::default() }
}

fn add(request: &mut ListOffsetsRequest, lane: &Lane, leader_epoch: LeaderEpoch, timestamp: Timestamp) {
    if request.topics.last().is_none_or(|topic| *topic.name != *lane.topic) {
        request.topics.push(ListOffsetsTopic { name: lane.topic.to_string(), partitions: Vec::new() });
    }
    let partitions = &mut request.topics.last_mut().expect("just put there").partitions;
    partitions.push(ListOffsetsPartition {
        partition_index: lane.partition.0,
        current_leader_epoch: leader_epoch.0,
        timestamp: timestamp.0,
        ..Default::default()
    });
}

impl FoundOffsets {
    fn take(&mut self, cluster: &Brokers, answer: ListOffsetsResponse) {
        for topic in answer.topics {
            let name: Arc<str> = topic.name.into();
            for partition in topic.partitions {
                if partition.error_code.is_error() {
                    self.fail(cluster, &name, ClientError::kafka(partition.error_code));
                    continue;
                }
                let lane = Lane { topic: name.clone(), partition: PartitionIndex(partition.partition_index) };
                let offset = FoundOffset {
                    offset: Offset(partition.offset),
                    timestamp: Timestamp(partition.timestamp),
                    leader_epoch: LeaderEpoch(partition.leader_epoch),
                };
                self.offsets.insert(lane, offset);
            }
        }
    }

    /// Notes why a partition is not there. The next attempt asks who leads.
    fn fail(&mut self, cluster: &Brokers, topic: &str, error: ClientError) {
        cluster.forget(topic);
        self.failed.get_or_insert(error);
    }
}
