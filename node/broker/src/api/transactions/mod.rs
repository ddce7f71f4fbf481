//! Transactions: requests to the coordinator of a transactional id, in the cell of its partition of `__transaction_state`.
//!
//! This file has InitProducerId (22) and EndTxn (26), and what all requests of transactional producers share.

mod add;
mod admin;
mod filter;

pub(super) use add::{add_offsets, add_partitions};
pub(super) use admin::{describe, list, write_markers};

use super::Call;
use crate::api::authorization::Access;
use crate::api::authorization::Operation::{self, Write};
use highwater_core::batch::Marker;
use highwater_core::cell::InTransaction;
use highwater_core::coordinator::internal_topics::TRANSACTIONS;
use highwater_core::coordinator::transaction::questions::{
    Applicant, End, Init, NEEDS_PRODUCER_ID, TransactionResult,
};
use highwater_core::coordinator::{Producer, Question};
use highwater_core::ids::{ProducerEpoch, ProducerId};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    EndTxnRequest, EndTxnResponse, InitProducerIdRequest, InitProducerIdResponse,
};

/// From these versions producers know PRODUCER_FENCED: in InitProducerId, and in the other requests (KIP-588).
const INIT_FENCED_SINCE: i16 = 4;
const FENCED_SINCE: i16 = 2;
/// From this version the answer to EndTxn has the producer's next epoch (KIP-890).
const NEXT_EPOCH_SINCE: i16 = 5;

const NOBODY: Producer = producer(-1, -1);

/// The error that a transactional producer gets from a cluster at `transaction.version` 0. An authorization error would make
/// operators look for a missing ACL.
pub(super) const REFUSAL: ErrorCode = ErrorCode::UnsupportedVersion;

/// The error for FindCoordinator in that case. librdkafka retries for ever after any error but one of authorization. With that
/// error it gives up and shows our message.
pub(super) const fn coordinator_refusal(is_librdkafka: bool) -> ErrorCode {
    if is_librdkafka { ErrorCode::ClusterAuthorizationFailed } else { REFUSAL }
}

/// The message that goes with these errors, in responses that have a field for one.
pub(super) const NOT_SERVED: &str = "this cluster has no transactions yet: its operator turns them on with \
     `highwater cluster features upgrade transaction.version=2`";

/// Writes to the log that a transactional producer is refused.
pub(super) fn tell_refusal(broker: &Access, transactional_id: &str) {
    if let Some(suppressed) = broker.notice_is_due(format!("transactional.id {transactional_id}")) {
        tracing::warn!(transactional_id, suppressed, "a transactional producer is refused: {NOT_SERVED}");
    }
}

pub(super) const fn producer(id: i64, epoch: i16) -> Producer {
    Producer { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
}

/// The transaction in which a request writes. The partition's cell asks the coordinator, so the request passes that door here.
pub(super) fn named<'a>(
    call: &Call<'_>,
    id: &'a str,
    implied_since: i16,
) -> Result<InTransaction<'a>, ErrorCode> {
    call.broker.coordinator(Write, &TRANSACTIONS, id)?;
    Ok(InTransaction { id, is_implied: call.responder.version() >= implied_since })
}

/// Refuses an id for good if no coordinator can have given it to a producer.
pub(super) fn may_exist(broker: &Access, id: &str) -> Result<(), ErrorCode> {
    match () {
        () if id.is_empty() => Err(ErrorCode::InvalidRequest),
        () if broker.has(&TRANSACTIONS) || broker.serves_transactions() => Ok(()),
        () => Err(ErrorCode::InvalidProducerIdMapping),
    }
}

/// An error as a client takes it that may not know TRANSACTION_ABORTABLE.
pub(super) fn abortable(error: ErrorCode, is_known: bool) -> ErrorCode {
    if error == ErrorCode::TransactionAbortable && !is_known { ErrorCode::InvalidTxnState } else { error }
}

/// The code of an answer as a client takes it that may not know PRODUCER_FENCED.
fn code_of<T>(answer: Result<T, ErrorCode>, knows_fenced: bool) -> ErrorCode {
    match answer {
        Ok(_) => ErrorCode::None,
        Err(ErrorCode::ProducerFenced) if !knows_fenced => ErrorCode::InvalidProducerEpoch,
        Err(error) => error,
    }
}

fn ask<Q: Question>(
    broker: &Access,
    operation: Operation,
    id: &str,
    question: Q,
    then: impl FnOnce(Q::Answer) + Send + 'static,
) {
    match broker
        .coordinator(operation, &TRANSACTIONS, id)
        .and_then(|coordinator| may_exist(broker, id).and(coordinator.here()))
    {
        Ok(partition) => partition.ask(question, then),
        Err(code) => then(question.refused(code)),
    }
}

/// Asks for a producer's next epoch, and once more with an unused producer id if the coordinator needs one.
fn ask_for_epoch<Q: Question<Answer = Result<Producer, ErrorCode>>>(
    broker: &Access,
    id: &str,
    question: impl Fn(String, Option<ProducerId>) -> Q + Send + 'static,
    then: impl FnOnce(Q::Answer) + Send + 'static,
) {
    let kept = (broker.clone(), id.to_owned());
    ask(broker, Write, id, question(id.to_owned(), None), move |answer| {
        if answer != Err(NEEDS_PRODUCER_ID) {
            return then(answer);
        }
        let (broker, id) = kept;
        match broker
            .coordinator(Write, &TRANSACTIONS, &id)
            .ok()
            .and_then(|coordinator| coordinator.unused_producer_id())
        {
            None => then(Err(ErrorCode::CoordinatorLoadInProgress)),
            unused => ask(&broker, Write, &id, question(id.clone(), unused), then),
        }
    });
}

/// Serves InitProducerId for a transactional id.
pub(super) fn init(call: Call<'_>, id: &str, request: &InitProducerIdRequest) {
    let applicant = Applicant {
        was: Some(producer(request.producer_id, request.producer_epoch)).filter(|was| *was != NOBODY),
        timeout_ms: request.transaction_timeout_ms,
        client: format!("{}@{}", call.caller.name(), call.conn.info.peer.ip()),
    };
    let responder = call.responder;
    let answer = move |answer: Result<Producer, ErrorCode>| {
        let error_code = code_of(answer, responder.version() >= INIT_FENCED_SINCE);
        let Producer { id, epoch } = answer.unwrap_or(NOBODY);
        responder.send(&InitProducerIdResponse {
            error_code,
            producer_id: id.0,
            producer_epoch: epoch.0,
            ..Default::default()
        });
    };
    if !id.is_empty() && !call.broker.serves_transactions() {
        tell_refusal(call.broker, id);
        return answer(Err(REFUSAL));
    }
    ask_for_epoch(call.broker, id, move |id, unused| Init(id, applicant.clone(), unused), answer);
}

/// Serves EndTxn. It is answered when the decision is committed; the markers may follow.
pub(super) fn end(call: Call<'_>, request: &EndTxnRequest) {
    let responder = call.responder;
    let outcome = TransactionResult {
        producer: producer(request.producer_id, request.producer_epoch),
        marker: if request.committed { Marker::Commit } else { Marker::Abort },
        ends_epoch: responder.version() >= NEXT_EPOCH_SINCE,
    };
    let answer = move |answer: Result<Producer, ErrorCode>| {
        let error_code = code_of(answer, responder.version() >= FENCED_SINCE);
        let Producer { id, epoch } = answer.unwrap_or(NOBODY);
        responder.send(&EndTxnResponse {
            error_code,
            producer_id: id.0,
            producer_epoch: epoch.0,
            ..Default::default()
        });
    };
    ask_for_epoch(call.broker, &request.transactional_id, move |id, unused| End(id, outcome, unused), answer);
}
