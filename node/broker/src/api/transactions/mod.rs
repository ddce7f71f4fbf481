//! Handles requests to the coordinator of a transactional id, which runs in the cell of the id's
//! `__transaction_state` partition.
//!
//! This file contains InitProducerId (22), EndTxn (26), and the code that all requests of transactional
//! producers share.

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

/// The first InitProducerId version whose clients understand PRODUCER_FENCED (KIP-588).
const INIT_FENCED_SINCE: i16 = 4;
/// The first version of the other transaction requests whose clients understand PRODUCER_FENCED (KIP-588).
const FENCED_SINCE: i16 = 2;
/// The first EndTxn version whose response contains the producer's next epoch (KIP-890).
const NEXT_EPOCH_SINCE: i16 = 5;

const NOBODY: Producer = producer(-1, -1);

/// The error that a transactional producer receives from a cluster at `transaction.version` 0. An authorization
/// error would make operators look for a missing ACL.
pub(super) const REFUSAL: ErrorCode = ErrorCode::UnsupportedVersion;

/// Returns the FindCoordinator error for a cluster in which transactions are disabled. librdkafka retries
/// forever after any error except an authorization error, after which it gives up and shows the broker's
/// message.
pub(super) const fn coordinator_refusal(is_librdkafka: bool) -> ErrorCode {
    if is_librdkafka { ErrorCode::ClusterAuthorizationFailed } else { REFUSAL }
}

/// The error message for a cluster in which transactions are disabled, for responses that have a message field.
pub(super) const NOT_SERVED: &str = "this cluster has no transactions yet: its operator turns them on with \
     `highwater cluster features upgrade transaction.version=2`";

/// Logs a rate-limited warning that a transactional producer was rejected because transactions are disabled.
pub(super) fn tell_refusal(broker: &Access, transactional_id: &str) {
    if let Some(suppressed) = broker.notice_is_due(format!("transactional.id {transactional_id}")) {
        tracing::warn!(transactional_id, suppressed, "a transactional producer is refused: {NOT_SERVED}");
    }
}

pub(super) const fn producer(id: i64, epoch: i16) -> Producer {
    Producer { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
}

/// Authorizes a write to the transactional id and returns the context for a transactional append. The check
/// happens here because the partition's cell later contacts the coordinator on the request's behalf.
pub(super) fn named<'a>(
    call: &Call<'_>,
    id: &'a str,
    implied_since: i16,
) -> Result<InTransaction<'a>, ErrorCode> {
    call.broker.coordinator(Write, &TRANSACTIONS, id)?;
    Ok(InTransaction { id, is_implied: call.responder.version() >= implied_since })
}

/// Returns a non-retriable error if no coordinator can have registered the transactional id: the id is empty,
/// or transactions are disabled and their topic does not exist.
pub(super) fn may_exist(broker: &Access, id: &str) -> Result<(), ErrorCode> {
    match () {
        () if id.is_empty() => Err(ErrorCode::InvalidRequest),
        () if broker.has(&TRANSACTIONS) || broker.serves_transactions() => Ok(()),
        () => Err(ErrorCode::InvalidProducerIdMapping),
    }
}

/// Maps TRANSACTION_ABORTABLE to INVALID_TXN_STATE for a client that does not support the former.
pub(super) fn abortable(error: ErrorCode, is_known: bool) -> ErrorCode {
    if error == ErrorCode::TransactionAbortable && !is_known { ErrorCode::InvalidTxnState } else { error }
}

/// Returns the error code of a coordinator's reply. Maps PRODUCER_FENCED to INVALID_PRODUCER_EPOCH for a client
/// that does not support the former.
fn code_of<T>(answer: Result<T, ErrorCode>, knows_fenced: bool) -> ErrorCode {
    match answer {
        Ok(_) => ErrorCode::None,
        Err(ErrorCode::ProducerFenced) if !knows_fenced => ErrorCode::InvalidProducerEpoch,
        Err(error) => error,
    }
}

/// Authorizes `operation` on the transactional id and sends `request` to the id's coordinator on this broker.
/// Calls `on_reply` with the reply or the rejection.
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

/// Requests a producer's next epoch from the transaction coordinator. Repeats the request with an unused
/// producer id if the coordinator needs one.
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

/// Serves EndTxn. The broker responds when the decision is committed to the transaction log; the markers may be
/// written later.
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
