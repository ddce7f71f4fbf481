//! Handles the requests with which operators inspect and abort transactions (KIP-664): ListTransactions (66),
//! DescribeTransactions (65) and WriteTxnMarkers (27).

use super::filter::send_matching;
use super::{ask, producer};
use crate::api::authorization::Operation::{Alter, ClusterAction, Describe};
use crate::api::{Call, Responder};
use crate::partition::Waiter;
use crate::requests::gathering::{Answer, Gathering, collect};
use highwater_core::batch::{Marker, TransactionNumber};
use highwater_core::coordinator::internal_topics::TRANSACTIONS;
use highwater_core::coordinator::transaction::{ListFilter, questions};
use highwater_core::guard;
use highwater_core::ids::LeaderEpoch;
use highwater_core::replica::{ProduceError, Produced};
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
pub(in crate::api) fn list(call: Call<'_>, request: &ListTransactionsRequest) {
    let (partitions, broker, responder) =
        (call.broker.coordinators(&TRANSACTIONS), call.broker.clone(), call.responder);
    let pattern = request.transactional_id_pattern.clone().filter(|pattern| !pattern.is_empty());
    let (filter, unknown_state_filters) = ListFilter::of(request);
    let gathering = collect(partitions.len(), Vec::new(), move |parts: Vec<Result<Vec<_>, _>>| {
        let mut response = ListTransactionsResponse { unknown_state_filters, ..Default::default() };
        for part in parts {
            match part {
                Ok(listed) => response.transaction_states.extend(listed),
                Err(_) => response.error_code = ErrorCode::CoordinatorLoadInProgress,
            }
        }
        response.transaction_states.retain(|listed| {
            broker.allows(Describe, Resource(ResourceType::TransactionalId, &listed.transactional_id))
        });
        match pattern {
            Some(pattern) => send_matching(broker, pattern, response, responder),
            None => responder.send(&response),
        }
    });
    for partition in partitions {
        let part = gathering.clone();
        partition.ask(questions::List(filter.clone()), move |listed| part.complete(vec![listed]));
    }
}

/// Serves DescribeTransactions.
pub(in crate::api) fn describe(call: Call<'_>, request: DescribeTransactionsRequest) {
    // Deduplicate the ids, because a description may be far larger than the id that requests it.
    let (ids, responder) = (SortedSet::from_iter(request.transactional_ids), call.responder);
    let gathering = collect(ids.len(), Vec::new(), |transaction_states| {
        responder.send(&DescribeTransactionsResponse { transaction_states, ..Default::default() });
    });
    for id in ids {
        let (part, broker, transactional_id) = (gathering.clone(), call.broker.clone(), id.clone());
        ask(call.broker, Describe, &id, questions::Describe(id.clone()), move |answer| {
            let refused = |error_code| DescribeTransactionsResponseTransactionState {
                error_code,
                transactional_id,
                ..Default::default()
            };
            let mut described = answer.unwrap_or_else(refused);
            described.topics.retain(|topic| broker.shows(&topic.topic));
            part.complete(vec![described]);
        });
    }
}

/// Serves WriteTxnMarkers, with which an operator ends a hanging transaction that no coordinator knows.
/// Highwater's coordinators do not send this request.
pub(in crate::api) fn write_markers(call: Call<'_>, request: WriteTxnMarkersRequest) {
    let gathering = Gathering::new();
    let mut markers: Vec<WritableTxnMarkerResult> = Vec::new();
    for marker in request.markers {
        let mut topics = Vec::new();
        for topic in &marker.topics {
            let mut partitions = Vec::new();
            for &partition_index in &topic.partition_indexes {
                let (place, part) = ([markers.len(), topics.len(), partitions.len()], gathering.clone());
                let waiter = || {
                    part.expect_one();
                    Waiter::Produced(Box::new(move |result| part.complete((place, code_of(result)))))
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
    gathering.start_until(
        Marking(call.responder, WriteTxnMarkersResponse { markers }),
        deadline,
        call.broker.timers(),
    );
}

/// Submits a transaction marker to one partition. Returns `Ok` with the partition's provisional error code
/// (REQUEST_TIMED_OUT while the write is pending), or `Err` if the marker was rejected before it was submitted.
fn write_marker(
    call: &Call<'_>,
    asked: &WritableTxnMarker,
    (topic, index): (&str, i32),
    waiter: impl FnOnce() -> Waiter,
) -> Result<ErrorCode, ErrorCode> {
    let broker = call.broker.widened(Alter).widened(ClusterAction);
    broker.cluster(Alter)?;
    let partition = broker.partition(Alter, TopicRef::Name(topic), index)?;
    if !call.broker.serves_transactions() {
        return Err(super::REFUSAL);
    }
    if asked.producer_id < 0 || asked.producer_epoch < 0 {
        return Err(ErrorCode::InvalidRequest);
    }
    let producer = producer(asked.producer_id, asked.producer_epoch);
    let open_in = partition.inspect(|replica, _| {
        replica.producers().get(producer.id).and_then(|known| known.open_transaction.and(Some(known.epoch)))
    })?;
    // From transaction version 2 each transaction has its own epoch, so a marker with the open transaction's
    // epoch is a late one (KIP-1228).
    if asked.transaction_version >= 2 && !guard!(MarkerOnce, open_in != Some(producer.epoch)) {
        return Err(ErrorCode::InvalidProducerEpoch);
    }
    let marker = if asked.transaction_result { Marker::Commit } else { Marker::Abort };
    if open_in.is_some() {
        let client = format!("{}@{}", call.caller.name(), call.conn.info.peer.ip());
        let producer_id = asked.producer_id;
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
        coordinator_epoch: LeaderEpoch(asked.coordinator_epoch),
        number: TransactionNumber::UNNUMBERED,
    };
    Ok(partition
        .write_marker(producer, marker, transaction_number, waiter)
        .map_or(ErrorCode::RequestTimedOut, code_of))
}

fn code_of(result: Result<Produced, ProduceError>) -> ErrorCode {
    result.map_or_else(|error| error.code, |_| ErrorCode::None)
}

/// A WriteTxnMarkers response that waits for some of its markers to be committed.
struct Marking(Responder, WriteTxnMarkersResponse);

impl Answer for Marking {
    type Contribution = ([usize; 3], ErrorCode);

    fn add(&mut self, ([marker, topic, partition], code): Self::Contribution) {
        self.1.markers[marker].topics[topic].partitions[partition].error_code = code;
    }

    fn finish(self) {
        self.0.send(&self.1);
    }
}
