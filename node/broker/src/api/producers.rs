//! Handlers for InitProducerId (22) and DescribeProducers (61), which allocate producer ids and report the
//! state of idempotent producers.

use super::{RequestCall, transactions};
use crate::api::authorization::Operation::Read;
use highwater_core::metadata::validate_topic_name;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DescribeProducersRequest, DescribeProducersResponse, InitProducerIdRequest, InitProducerIdResponse,
    PartitionResponse, ProducerState, TopicResponse,
};
use highwater_protocol::topics::TopicRef;

/// Handles InitProducerId. An idempotent producer gets its id from this broker (KIP-98), and a transactional
/// producer from its coordinator.
pub(super) fn init_producer_id(call: RequestCall<'_>, request: &InitProducerIdRequest) {
    let error_response = |error_code| InitProducerIdResponse {
        error_code,
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    };

    if (request.producer_id == -1) != (request.producer_epoch == -1) {
        return call.responder.send(&error_response(ErrorCode::InvalidRequest));
    }
    if let Some(id) = &request.transactional_id {
        return transactions::init(call, id, request);
    }
    let response = match call.broker.allocate_producer_id() {
        Ok(id) => InitProducerIdResponse { producer_id: id.0, producer_epoch: 0, ..Default::default() },

        Err(code) => error_response(code),
    };

    call.responder.send(&response);
}

/// Handles DescribeProducers: returns the producer state of each requested partition (KIP-664).
pub(super) fn describe(call: RequestCall<'_>, request: DescribeProducersRequest) {
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let describe_one = |index: &i32| describe_partition(&call, &topic.name, *index);
        let partitions = topic.partition_indexes.iter().map(describe_one).collect();
        topics.push(TopicResponse { name: topic.name, partitions });
    }
    call.responder.send(&DescribeProducersResponse { topics, ..Default::default() });
}

fn describe_partition(call: &RequestCall<'_>, topic: &str, partition_index: i32) -> PartitionResponse {
    let lookup = call.partition(Read, TopicRef::Name(topic), partition_index);
    match lookup.and_then(|partition| partition.active_producers()) {
        Err(error_code) => {
            let (error_code, message) = match validate_topic_name(topic) {
                Err(error) => (ErrorCode::InvalidTopicException, Some(error.to_string())),
                Ok(()) if error_code == ErrorCode::UnknownTopicOrPartition => {
                    (error_code, Some("There is no such topic or partition.".to_owned()))
                }
                Ok(()) => (error_code, None),
            };
            PartitionResponse { partition_index, error_code, error_message: message, ..Default::default() }
        }
        Ok(producers) => PartitionResponse {
            partition_index,
            active_producers: producers
                .into_iter()
                .map(|producer| ProducerState {
                    producer_id: producer.id.0,
                    producer_epoch: i32::from(producer.epoch.0),
                    last_sequence: producer.last_sequence.0,
                    last_timestamp: producer.last_timestamp.0,
                    coordinator_epoch: producer.coordinator_epoch.0,
                    current_txn_start_offset: producer.transaction_start.0,
                })
                .collect(),
            ..Default::default()
        },
    }
}
