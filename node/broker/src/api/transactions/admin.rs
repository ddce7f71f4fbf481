//! Handles the requests with which operators inspect and abort transactions (KIP-664): ListTransactions (66),
//! DescribeTransactions (65) and WriteTxnMarkers (27).

use super::filter::send_matching;
use super::{producer, send_to_coordinator};
use crate::api::authorization::Operation::{Alter, ClusterAction, Describe};
use crate::api::{RequestCall, Responder};
use crate::partition::PartitionWaiter;
use crate::requests::response_collector::{PartialResponse, ResponseCollector, collect};
use highwater_core::batch::{TransactionMarker, TransactionNumber};
use highwater_core::coordinator::internal_topics::TRANSACTIONS;
use highwater_core::coordinator::transaction::{TransactionListFilter, requests};
use highwater_core::guard;
use highwater_core::ids::LeaderEpoch;
use highwater_core::replica::{ProduceError, ProduceResult};
use highwater_core::security::{Resource, ResourceType};
use highwater_core::sorted::SortedSet;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, DescribeTransactionsResponseTransactionState,
    ListTransactionsRequest, ListTransactionsResponse, WritableTxnMarker, WritableTxnMarkerPartitionResult,
    WritableTxnMarkerResult, WritableTxnMarkerTopicResult, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use highwater_protocol::topics::TopicRef;

/// Serves ListTransactions from all `__transaction_state` partitions that this broker leads. If any of them is
/// still loading, the response carries a retriable error.
pub(in crate::api) fn list(call: RequestCall<'_>, request: &ListTransactionsRequest) {
    let (partitions, broker, responder) =
        (call.broker.coordinator_partitions(&TRANSACTIONS), call.broker.clone(), call.responder);
    let pattern = request.transactional_id_pattern.clone().filter(|pattern| !pattern.is_empty());
    let (filter, unknown_state_filters) = TransactionListFilter::from_request(request);
    let collector = collect(partitions.len(), Vec::new(), move |parts: Vec<Result<Vec<_>, _>>| {
        let mut response = ListTransactionsResponse { unknown_state_filters, ..Default::default() };
        for shared_collector in parts {
            match shared_collector {
                Ok(listed) => response.transaction_states.extend(listed),
                Err(_) => response.error_code = ErrorCode::CoordinatorLoadInProgress,
            }
        }
        response.transaction_states.retain(|listed| {
            broker.is_allowed(Describe, Resource(ResourceType::TransactionalId, &listed.transactional_id))
        });
        match pattern {
            Some(pattern) => send_matching(broker, pattern, response, responder),
            None => responder.send(&response),
        }
    });
    for partition in partitions {
        let shared_collector = collector.clone();
        partition.request_coordinator(requests::List(filter.clone()), move |listed| {
            shared_collector.complete(vec![listed]);
        });
    }
}

/// Serves DescribeTransactions: collects each transactional id's state from its coordinator on this broker, and
/// omits the topics that the caller may not describe.
pub(in crate::api) fn describe(call: RequestCall<'_>, request: DescribeTransactionsRequest) {
    // Deduplicate the ids, because a description may be far larger than the id that requests it.
    let (ids, responder) = (SortedSet::from_iter(request.transactional_ids), call.responder);
    let collector = collect(ids.len(), Vec::new(), |transaction_states| {
        responder.send(&DescribeTransactionsResponse { transaction_states, ..Default::default() });
    });
    for id in ids {
        let (shared_collector, broker, transactional_id) =
            (collector.clone(), call.broker.clone(), id.clone());
        send_to_coordinator(call.broker, Describe, &id, requests::Describe(id.clone()), move |reply| {
            let error_state = |error_code| DescribeTransactionsResponseTransactionState {
                error_code,
                transactional_id,
                ..Default::default()
            };
            let mut described = reply.unwrap_or_else(error_state);
            described.topics.retain(|topic| broker.can_describe_topic(&topic.topic));
            shared_collector.complete(vec![described]);
        });
    }
}

/// Serves WriteTxnMarkers, with which an operator ends a hanging transaction that no coordinator knows.
/// Highwater's coordinators do not send this request.
pub(in crate::api) fn write_markers(call: RequestCall<'_>, request: WriteTxnMarkersRequest) {
    let collector = ResponseCollector::new();
    let mut markers: Vec<WritableTxnMarkerResult> = Vec::new();
    for marker in request.markers {
        let mut topics = Vec::new();
        for topic in &marker.topics {
            let mut partitions = Vec::new();
            for &partition_index in &topic.partition_indexes {
                let (position, shared_collector) =
                    ([markers.len(), topics.len(), partitions.len()], collector.clone());
                let waiter = || {
                    shared_collector.expect_one();
                    PartitionWaiter::Produce(Box::new(move |result| {
                        shared_collector.complete((position, error_code_for(result)));
                    }))
                };
                let (Ok(error_code) | Err(error_code)) =
                    write_marker(&call, &marker, (&topic.name, partition_index), waiter);
                partitions.push(WritableTxnMarkerPartitionResult { partition_index, error_code });
            }
            topics.push(WritableTxnMarkerTopicResult { name: topic.name.clone(), partitions });
        }
        markers.push(WritableTxnMarkerResult { producer_id: marker.producer_id, topics });
    }
    let deadline = call.deadline(call.broker.broker_config().request_timeout_ms);
    collector.start_until(
        PendingWriteTxnMarkers(call.responder, WriteTxnMarkersResponse { markers }),
        deadline,
        call.broker.timers(),
    );
}

/// Submits a transaction marker to one partition. Returns `Ok` with the partition's provisional error code
/// (REQUEST_TIMED_OUT while the write is pending), or `Err` if the marker was rejected before it was submitted.
fn write_marker(
    call: &RequestCall<'_>,
    request: &WritableTxnMarker,
    (topic, index): (&str, i32),
    waiter: impl FnOnce() -> PartitionWaiter,
) -> Result<ErrorCode, ErrorCode> {
    let broker = call.broker.with_cluster_override(Alter).with_cluster_override(ClusterAction);
    broker.cluster(Alter)?;
    let partition = broker.partition(Alter, TopicRef::Name(topic), index)?;
    if !call.broker.can_serve_transactions() {
        return Err(super::DISABLED_ERROR);
    }
    if request.producer_id < 0 || request.producer_epoch < 0 {
        return Err(ErrorCode::InvalidRequest);
    }
    let producer = producer(request.producer_id, request.producer_epoch);
    let open_epoch = partition.inspect(|replica, _| {
        replica.producers().get(producer.id).and_then(|state| state.open_transaction.and(Some(state.epoch)))
    })?;
    // From transaction version 2 each transaction has its own epoch, so a marker with the open transaction's
    // epoch is a late one (KIP-1228).
    if request.transaction_version >= 2 && !guard!(MarkerOnce, open_epoch != Some(producer.epoch)) {
        return Err(ErrorCode::InvalidProducerEpoch);
    }
    let marker =
        if request.transaction_result { TransactionMarker::Commit } else { TransactionMarker::Abort };
    if open_epoch.is_some() {
        let client = format!("{}@{}", call.caller.client_id_or_empty(), call.conn.info.peer.ip());
        let producer_id = request.producer_id;
        tracing::info!(
            topic,
            partition = index,
            producer_id,
            ?marker,
            client,
            "a client requested to end an open transaction with its own marker"
        );
    }
    let transaction_number = TransactionNumber {
        coordinator_epoch: LeaderEpoch(request.coordinator_epoch),
        number: TransactionNumber::UNNUMBERED,
    };
    Ok(partition
        .write_marker(producer, marker, transaction_number, waiter)
        .map_or(ErrorCode::RequestTimedOut, error_code_for))
}

fn error_code_for(result: Result<ProduceResult, ProduceError>) -> ErrorCode {
    result.map_or_else(|error| error.code, |_| ErrorCode::None)
}

/// A WriteTxnMarkers response that waits for some of its markers to be committed.
struct PendingWriteTxnMarkers(Responder, WriteTxnMarkersResponse);

impl PartialResponse for PendingWriteTxnMarkers {
    type Contribution = ([usize; 3], ErrorCode);

    fn add(&mut self, ([marker, topic, partition], code): Self::Contribution) {
        self.1.markers[marker].topics[topic].partitions[partition].error_code = code;
    }

    fn finish(self) {
        self.0.send(&self.1);
    }
}
