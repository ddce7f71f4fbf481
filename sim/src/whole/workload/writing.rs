//! Simple writes of a single record to a partition's leader, with acks=all.

use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use crate::whole::history::PartitionKey;
use bytes::Bytes;
use highwater_broker::runtime::clock::Clock;
use highwater_core::batch::{BatchBuilder, Codec};
use highwater_core::time::Timestamp;
use highwater_protocol::messages::{PartitionProduceData, ProduceRequest, TopicProduceData};

/// Builds an acks=all Produce request with one record. `builder` supplies the batch's codec and producer
/// fields.
pub fn produce_request(topic: &TopicInfo, index: i32, builder: BatchBuilder, value: &[u8]) -> ProduceRequest {
    produce_request_at(topic, index, builder, value, Clock::wall())
}

/// Like [`produce_request`], for a record with the given `timestamp`.
pub(crate) fn produce_request_at(
    topic: &TopicInfo,
    index: i32,
    mut builder: BatchBuilder,
    value: &[u8],
    timestamp: Timestamp,
) -> ProduceRequest {
    builder.push(timestamp, None, Some(value), &[]);
    batch_request(topic, index, builder)
}

/// Returns a Produce request with acks=all for the records of `builder`.
pub(crate) fn batch_request(topic: &TopicInfo, index: i32, builder: BatchBuilder) -> ProduceRequest {
    let partition_data = vec![PartitionProduceData { index, records: Some(builder.build().bytes().clone()) }];
    let topic_data = vec![TopicProduceData { name: topic.name.clone(), topic_id: topic.id, partition_data }];
    ProduceRequest { acks: -1, timeout_ms: 2000, topic_data, transactional_id: None }
}

/// Sends a single-record Produce request once, and returns the record's offset if it was acknowledged.
pub async fn send(client: &mut SimClient, partition: PartitionKey, request: &ProduceRequest) -> Option<i64> {
    let response = client
        .send(RequestTarget::Leader(partition), request)
        .await?
        .responses
        .pop()?
        .partition_responses
        .pop()?;
    client.check_success(response.error_code).map(|()| response.base_offset)
}

/// Writes one record without a producer id and without retries, and returns its offset if it was acknowledged.
pub async fn write(client: &mut SimClient, topic: &TopicInfo, partition: i32, value: &Bytes) -> Option<i64> {
    let request = produce_request(topic, partition, BatchBuilder::new(Codec::None), value);
    send(client, topic.key(partition), &request).await
}
