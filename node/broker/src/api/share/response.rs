//! Builds the ShareFetch response, and the leader hints that it has in common with the ShareAcknowledge
//! response. Headers are encoded, while record batches are referenced and not copied.

use crate::api::Responder;
use crate::api::fetch::{FetchResponsePart, send_parts};
use crate::runtime::traffic::TopicTraffic;
use crate::share::BatchLocation;
use highwater_core::cell::ShareFetchResults;
use highwater_core::ids::{BrokerId, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::SortedSet;
use highwater_protocol::messages::{
    AcquiredRecords, NodeEndpoint, ShareFetchResponse, ShareFetchResponseLeaderIdAndEpoch,
    ShareFetchResponsePartitionData, ShareFetchableTopicResponse,
};
use highwater_protocol::share_fetch::share_fetch_frame;
use highwater_protocol::{ErrorCode, Uuid};
use std::sync::Arc;
use std::time::Duration;

/// The record batches that a ShareFetch returns from one partition.
#[derive(Debug, Default)]
pub(crate) struct ShareFetchRecords {
    pub(super) stored: Vec<BatchLocation>,
    /// The traffic counters to which the batches are added if they are sent.
    pub(super) traffic: Option<Arc<TopicTraffic>>,
}

impl ShareFetchRecords {
    pub(super) fn size_bytes(&self) -> usize {
        self.stored.iter().map(BatchLocation::size_bytes).sum()
    }

    pub(super) fn count_as_fetched(&self) {
        if let Some(traffic) = &self.traffic {
            traffic.count_fetched(self.size_bytes());
        }
    }
}

/// A partition's leader id and leader epoch, as reported in the `current_leader` field of a response.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LeaderHint {
    pub(super) id: i32,
    pub(super) epoch: i32,
}

/// Returns the partition's current leader (-1 if unknown) if `error` is NOT_LEADER_OR_FOLLOWER, and the default
/// value otherwise.
pub(super) fn leader_hint(
    image: &MetadataImage,
    topic_partition: TopicPartition,
    error: ErrorCode,
) -> LeaderHint {
    if error != ErrorCode::NotLeaderOrFollower {
        return LeaderHint::default();
    }
    let unknown = LeaderHint { id: -1, epoch: -1 };
    image.partition(topic_partition).map_or(unknown, |state| LeaderHint {
        id: state.leader.map_or(-1, |leader| leader.0),
        epoch: state.leader_epoch.0,
    })
}

/// Returns the endpoints of the brokers in `leaders` for clients of `listener`, without duplicates. Omits
/// brokers that are unknown or lack that listener.
pub(super) fn endpoints(
    image: &MetadataImage,
    listener: &str,
    leaders: impl IntoIterator<Item = i32>,
) -> Vec<NodeEndpoint> {
    let leaders: SortedSet<i32> = leaders.into_iter().collect();
    let endpoint = |id: i32| {
        let broker = image.broker(BrokerId(id))?;
        let endpoint = broker.endpoint(listener)?;
        Some(NodeEndpoint {
            node_id: id,
            host: endpoint.host.clone(),
            port: i32::from(endpoint.port),
            rack: broker.rack.clone(),
        })
    };
    leaders.into_iter().filter_map(endpoint).collect()
}

/// Encodes and sends the response to a ShareFetch.
pub(super) fn send(
    responder: Responder,
    image: &MetadataImage,
    listener: &str,
    lock_duration: Duration,
    results: ShareFetchResults<ShareFetchRecords>,
    throttle: Duration,
) {
    let mut responses: Vec<ShareFetchableTopicResponse> = Vec::new();
    let (mut records, mut leaders) = (Vec::new(), Vec::new());
    for (topic_partition, results) in results {
        let is_not_leader =
            [results.error, results.acknowledge_error].contains(&ErrorCode::NotLeaderOrFollower);
        let error = if is_not_leader { ErrorCode::NotLeaderOrFollower } else { results.error };
        let LeaderHint { id, epoch } = leader_hint(image, topic_partition, error);
        leaders.extend(is_not_leader.then_some(id));
        let acquired = results.acquired.iter().map(|run| AcquiredRecords {
            first_offset: run.first.0,
            last_offset: run.last.0,
            delivery_count: i16::try_from(run.deliveries).unwrap_or(i16::MAX),
        });
        let partition = ShareFetchResponsePartitionData {
            partition_index: topic_partition.partition.0,
            error_code: results.error,
            acknowledge_error_code: results.acknowledge_error,
            current_leader: ShareFetchResponseLeaderIdAndEpoch { leader_id: id, leader_epoch: epoch },
            acquired_records: acquired.collect(),
            ..Default::default()
        };
        records.push(results.records.stored.into_iter().map(to_response_part).collect::<Vec<_>>());
        let topic_id = Uuid(topic_partition.topic_id.0);
        match responses.last_mut().filter(|topic| topic.topic_id == topic_id) {
            Some(topic) => topic.partitions.push(partition),
            None => responses.push(ShareFetchableTopicResponse { topic_id, partitions: vec![partition] }),
        }
    }
    let response = ShareFetchResponse {
        throttle_time_ms: i32::try_from(throttle.as_millis()).unwrap_or(i32::MAX),
        acquisition_lock_timeout_ms: i32::try_from(lock_duration.as_millis()).unwrap_or(i32::MAX),
        responses,
        node_endpoints: endpoints(image, listener, leaders),
        ..Default::default()
    };
    let frame = share_fetch_frame(responder.header(), &response, records);
    send_parts(responder, frame, throttle);
}

fn to_response_part(stored: BatchLocation) -> FetchResponsePart {
    match stored {
        BatchLocation::File(region) => FetchResponsePart::Region(region),
        BatchLocation::Cold(bytes) => FetchResponsePart::Bytes(bytes),
    }
}
