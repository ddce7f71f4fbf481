//! Handles AddPartitionsToTxn (24) and AddOffsetsToTxn (25), with which a producer announces the partitions
//! that its transaction will write to.

use super::{
    FENCED_SINCE, check_id_may_exist, downgrade_abortable, error_code_for, producer, send_to_coordinator,
};
use crate::api::authorization::BrokerAccess;
use crate::api::authorization::Operation::{ClusterAction, Read, Write};
use crate::api::{RequestCall, Responder};
use crate::requests::response_collector::collect;
use highwater_core::coordinator::internal_topics::{OFFSETS, TRANSACTIONS};
use highwater_core::coordinator::transaction::requests::{Add, AdditionKind, PartitionAddition};
use highwater_core::ids::{PartitionIndex, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnPartitionResult,
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnResult,
    AddPartitionsToTxnTopicResult, AddPartitionsToTxnTransaction,
};
use std::sync::Arc;

/// The first version of AddPartitionsToTxn that carries many transactions. Kafka's brokers send it (KIP-890).
const BATCHED_SINCE: i16 = 4;
/// The first AddPartitionsToTxn version whose senders understand TRANSACTION_ABORTABLE.
const ABORTABLE_SINCE: i16 = 5;

/// Serves AddPartitionsToTxn: has the coordinator add partitions to a producer's transaction, or only verify
/// that they are in it. The batched versions, which brokers send, require the ClusterAction permission.
pub(in crate::api) fn add_partitions(call: RequestCall<'_>, request: AddPartitionsToTxnRequest) {
    let (broker, version, responder) = (call.broker, call.responder.version(), call.responder);
    if version < BATCHED_SINCE {
        let single_transaction = AddPartitionsToTxnTransaction {
            transactional_id: request.v3_and_below_transactional_id,
            producer_id: request.v3_and_below_producer_id,
            producer_epoch: request.v3_and_below_producer_epoch,
            verify_only: false,
            topics: request.v3_and_below_topics,
        };
        return add(broker, broker.metadata().image(), version, single_transaction, |result| {
            responder.send(&AddPartitionsToTxnResponse {
                results_by_topic_v3_and_below: result.topic_results,
                ..Default::default()
            });
        });
    }
    if let Err(error_code) = broker.cluster(ClusterAction) {
        return responder.send(&AddPartitionsToTxnResponse { error_code, ..Default::default() });
    }
    let (broker, image) = (&broker.with_cluster_override(ClusterAction), broker.metadata().image());
    let collector = collect(request.transactions.len(), Vec::new(), |results_by_transaction| {
        responder.send(&AddPartitionsToTxnResponse { results_by_transaction, ..Default::default() });
    });
    for transaction in request.transactions {
        let transaction_collector = collector.clone();
        add(broker, image.clone(), version, transaction, move |result| {
            transaction_collector.complete(vec![result]);
        });
    }
}

fn find_partition(image: &MetadataImage, topic: &str, index: i32) -> Option<TopicPartition> {
    let topic_partition =
        TopicPartition { topic_id: image.topic(topic)?.id, partition: PartitionIndex(index) };
    image.partition(topic_partition).map(|_| topic_partition)
}

/// Has the coordinator add the requested partitions to one transaction, or with `verify_only` check that they
/// are in it, and calls `on_result` with each partition's error code. If a partition is unknown or
/// unauthorized, nothing is added, and the others fail with OPERATION_NOT_ATTEMPTED. `version` is the version
/// of the AddPartitionsToTxn request.
fn add(
    broker: &BrokerAccess,
    image: Arc<MetadataImage>,
    version: i16,
    request: AddPartitionsToTxnTransaction,
    on_result: impl FnOnce(AddPartitionsToTxnResult) + Send + 'static,
) {
    let rejection = broker.coordinator(Write, &TRANSACTIONS, &request.transactional_id).err();
    let denied = SortedSet::from_iter(
        request
            .topics
            .iter()
            .filter(|topic| broker.is_topic_denied(Write, &topic.name))
            .map(|topic| topic.name.clone()),
    );
    let requested =
        request.topics.iter().flat_map(|topic| topic.partitions.iter().map(|index| (&topic.name, *index)));
    let resolved: Option<SortedMap<_, _>> =
        requested.map(|(name, index)| Some((find_partition(&image, name, index)?, name))).collect();
    let addition =
        resolved.filter(|_| rejection.is_none() && denied.is_empty()).map(|resolved| PartitionAddition {
            producer: producer(request.producer_id, request.producer_epoch),
            partitions: resolved
                .into_iter()
                .map(|(topic_partition, name)| (topic_partition, name.clone()))
                .collect(),
            metadata_offset: image.offset(),
            kind: if request.verify_only { AdditionKind::VerifyOnly } else { AdditionKind::AddByProducer },
        });
    let id = request.transactional_id.clone();
    let on_reply = move |on_reply| {
        let code = downgrade_abortable(
            error_code_for(on_reply, version >= FENCED_SINCE),
            version >= ABORTABLE_SINCE,
        );
        let result = |topic: &str, partition_index| AddPartitionsToTxnPartitionResult {
            partition_index,
            partition_error_code: match rejection {
                Some(rejection) => rejection,
                None if denied.contains(topic) => ErrorCode::TopicAuthorizationFailed,
                None => find_partition(&image, topic, partition_index)
                    .map_or(ErrorCode::UnknownTopicOrPartition, |_| code),
            },
        };
        let topics = request.topics.into_iter().map(|topic| AddPartitionsToTxnTopicResult {
            results_by_partition: topic.partitions.iter().map(|index| result(&topic.name, *index)).collect(),
            name: topic.name,
        });
        on_result(AddPartitionsToTxnResult {
            transactional_id: request.transactional_id,
            topic_results: topics.collect(),
        });
    };
    match addition {
        Some(addition) => send_to_coordinator(broker, Write, &id, Add(id.clone(), addition), on_reply),
        None => on_reply(Err(ErrorCode::OperationNotAttempted)),
    }
}

/// Serves AddOffsetsToTxn, which adds the group's partition of `__consumer_offsets` to the transaction.
pub(in crate::api) fn add_offsets(call: RequestCall<'_>, request: AddOffsetsToTxnRequest) {
    let (broker, id) = (call.broker.clone(), request.transactional_id);
    if let Err(error_code) = broker
        .coordinator(Write, &TRANSACTIONS, &id)
        .and_then(|_| broker.coordinator(Read, &OFFSETS, &request.group_id))
    {
        return call.responder.send(&AddOffsetsToTxnResponse { error_code, ..Default::default() });
    }
    let must_create_offsets_topic =
        !broker.has_coordinator_topic(&OFFSETS) && check_id_may_exist(&broker, &id).is_ok();
    let add = move |responder: Responder| {
        let on_reply = move |on_reply| {
            let error_code = error_code_for(on_reply, responder.version() >= FENCED_SINCE);
            responder.send(&AddOffsetsToTxnResponse { error_code, ..Default::default() });
        };
        let Some(topic_partition) = broker
            .coordinator(Read, &OFFSETS, &request.group_id)
            .ok()
            .and_then(|coordinator| coordinator.partition())
        else {
            return on_reply(check_id_may_exist(&broker, &id).and(Err(ErrorCode::CoordinatorLoadInProgress)));
        };
        let addition = PartitionAddition {
            producer: producer(request.producer_id, request.producer_epoch),
            partitions: vec![(topic_partition, OFFSETS.name.to_owned())],
            metadata_offset: broker.metadata().image().offset(),
            kind: AdditionKind::AddByProducer,
        };
        send_to_coordinator(&broker, Write, &id, Add(id.clone(), addition), on_reply);
    };
    if must_create_offsets_topic {
        call.create_topics_then(vec![OFFSETS.name.to_owned()], add);
    } else {
        add(call.responder);
    }
}
