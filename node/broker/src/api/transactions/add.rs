//! Handles AddPartitionsToTxn (24) and AddOffsetsToTxn (25), with which a producer announces the partitions
//! that its transaction will write to.

use super::{FENCED_SINCE, abortable, ask, code_of, may_exist, producer};
use crate::api::authorization::Access;
use crate::api::authorization::Operation::{ClusterAction, Read, Write};
use crate::api::{Call, Responder};
use crate::requests::gathering::collect;
use highwater_core::coordinator::internal_topics::{OFFSETS, TRANSACTIONS};
use highwater_core::coordinator::transaction::questions::{Add, Addition, AdditionKind};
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

/// Serves AddPartitionsToTxn.
pub(in crate::api) fn add_partitions(call: Call<'_>, request: AddPartitionsToTxnRequest) {
    let (broker, version, responder) = (call.broker, call.responder.version(), call.responder);
    if version < BATCHED_SINCE {
        let only = AddPartitionsToTxnTransaction {
            transactional_id: request.v3_and_below_transactional_id,
            producer_id: request.v3_and_below_producer_id,
            producer_epoch: request.v3_and_below_producer_epoch,
            verify_only: false,
            topics: request.v3_and_below_topics,
        };
        return add(broker, broker.metadata().image(), version, only, |result| {
            responder.send(&AddPartitionsToTxnResponse {
                results_by_topic_v3_and_below: result.topic_results,
                ..Default::default()
            });
        });
    }
    if let Err(error_code) = broker.cluster(ClusterAction) {
        return responder.send(&AddPartitionsToTxnResponse { error_code, ..Default::default() });
    }
    let (broker, image) = (&broker.widened(ClusterAction), broker.metadata().image());
    let gathering = collect(request.transactions.len(), Vec::new(), |results_by_transaction| {
        responder.send(&AddPartitionsToTxnResponse { results_by_transaction, ..Default::default() });
    });
    for transaction in request.transactions {
        let part = gathering.clone();
        add(broker, image.clone(), version, transaction, move |result| part.complete(vec![result]));
    }
}

fn find(image: &MetadataImage, topic: &str, index: i32) -> Option<TopicPartition> {
    let at = TopicPartition { topic_id: image.topic(topic)?.id, partition: PartitionIndex(index) };
    image.partition(at).map(|_| at)
}

/// Adds all requested partitions to one transaction, or none: if a partition is unknown or unauthorized, the
/// others fail with OPERATION_NOT_ATTEMPTED.
fn add(
    broker: &Access,
    image: Arc<MetadataImage>,
    version: i16,
    asked: AddPartitionsToTxnTransaction,
    then: impl FnOnce(AddPartitionsToTxnResult) + Send + 'static,
) {
    let refusal = broker.coordinator(Write, &TRANSACTIONS, &asked.transactional_id).err();
    let denied = SortedSet::from_iter(
        asked.topics.iter().filter(|topic| broker.denies(Write, &topic.name)).map(|topic| topic.name.clone()),
    );
    let named =
        asked.topics.iter().flat_map(|topic| topic.partitions.iter().map(|index| (&topic.name, *index)));
    let found: Option<SortedMap<_, _>> =
        named.map(|(name, index)| Some((find(&image, name, index)?, name))).collect();
    let addition = found.filter(|_| refusal.is_none() && denied.is_empty()).map(|found| Addition {
        producer: producer(asked.producer_id, asked.producer_epoch),
        partitions: found.into_iter().map(|(at, name)| (at, name.clone())).collect(),
        metadata_offset: image.offset(),
        kind: if asked.verify_only { AdditionKind::Verified } else { AdditionKind::Announced },
    });
    let id = asked.transactional_id.clone();
    let answer = move |answer| {
        let code = abortable(code_of(answer, version >= FENCED_SINCE), version >= ABORTABLE_SINCE);
        let result = |topic: &str, partition_index| AddPartitionsToTxnPartitionResult {
            partition_index,
            partition_error_code: match refusal {
                Some(refusal) => refusal,
                None if denied.contains(topic) => ErrorCode::TopicAuthorizationFailed,
                None => {
                    find(&image, topic, partition_index).map_or(ErrorCode::UnknownTopicOrPartition, |_| code)
                }
            },
        };
        let topics = asked.topics.into_iter().map(|topic| AddPartitionsToTxnTopicResult {
            results_by_partition: topic.partitions.iter().map(|index| result(&topic.name, *index)).collect(),
            name: topic.name,
        });
        then(AddPartitionsToTxnResult {
            transactional_id: asked.transactional_id,
            topic_results: topics.collect(),
        });
    };
    match addition {
        Some(addition) => ask(broker, Write, &id, Add(id.clone(), addition), answer),
        None => answer(Err(ErrorCode::OperationNotAttempted)),
    }
}

/// Serves AddOffsetsToTxn, which adds the group's partition of `__consumer_offsets` to the transaction.
pub(in crate::api) fn add_offsets(call: Call<'_>, request: AddOffsetsToTxnRequest) {
    let (broker, id) = (call.broker.clone(), request.transactional_id);
    if let Err(error_code) = broker
        .coordinator(Write, &TRANSACTIONS, &id)
        .and_then(|_| broker.coordinator(Read, &OFFSETS, &request.group_id))
    {
        return call.responder.send(&AddOffsetsToTxnResponse { error_code, ..Default::default() });
    }
    let is_first_group = !broker.has(&OFFSETS) && may_exist(&broker, &id).is_ok();
    let add = move |responder: Responder| {
        let answer = move |answer| {
            let error_code = code_of(answer, responder.version() >= FENCED_SINCE);
            responder.send(&AddOffsetsToTxnResponse { error_code, ..Default::default() });
        };
        let Some(at) = broker
            .coordinator(Read, &OFFSETS, &request.group_id)
            .ok()
            .and_then(|coordinator| coordinator.partition())
        else {
            return answer(may_exist(&broker, &id).and(Err(ErrorCode::CoordinatorLoadInProgress)));
        };
        let addition = Addition {
            producer: producer(request.producer_id, request.producer_epoch),
            partitions: vec![(at, OFFSETS.name.to_owned())],
            metadata_offset: broker.metadata().image().offset(),
            kind: AdditionKind::Announced,
        };
        ask(&broker, Write, &id, Add(id.clone(), addition), answer);
    };
    if is_first_group { call.create_then(vec![OFFSETS.name.to_owned()], add) } else { add(call.responder) }
}
