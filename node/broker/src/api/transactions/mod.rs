//! Handles requests to the coordinator of a transactional id, which runs on the leader of the id's
//! `__transaction_state` partition.
//!
//! This file contains InitProducerId (22), EndTxn (26), and the code that all requests of transactional
//! producers share.

mod add;
mod admin;
mod filter;

pub(super) use add::{add_offsets, add_partitions};
pub(super) use admin::{describe, list, write_markers};

use super::RequestCall;
use crate::api::authorization::BrokerAccess;
use crate::api::authorization::Operation::{self, Write};
use highwater_core::batch::TransactionMarker;
use highwater_core::cell::TransactionContext;
use highwater_core::coordinator::internal_topics::TRANSACTIONS;
use highwater_core::coordinator::transaction::requests::{
    End, EndTxnParams, Init, InitProducerParams, NEEDS_PRODUCER_ID,
};
use highwater_core::coordinator::{CoordinatorRequest, ProducerIdAndEpoch};
use highwater_core::ids::{ProducerEpoch, ProducerId};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    EndTxnRequest, EndTxnResponse, InitProducerIdRequest, InitProducerIdResponse,
};

/// The first InitProducerId version whose clients understand PRODUCER_FENCED (KIP-588).
const INIT_FENCED_SINCE: i16 = 4;
/// The first version of AddPartitionsToTxn, AddOffsetsToTxn and EndTxn whose clients understand PRODUCER_FENCED
/// (KIP-588).
const FENCED_SINCE: i16 = 2;
/// The first EndTxn version whose response contains the producer's next epoch (KIP-890).
const NEXT_EPOCH_SINCE: i16 = 5;

const NO_PRODUCER: ProducerIdAndEpoch = producer(-1, -1);

/// The error that a transactional producer receives from a cluster at `transaction.version` 0. An authorization
/// error would make operators look for a missing ACL.
pub(super) const DISABLED_ERROR: ErrorCode = ErrorCode::UnsupportedVersion;

/// Returns the FindCoordinator error for a cluster in which transactions are disabled. librdkafka retries
/// forever after any error except an authorization error, after which it gives up and shows the broker's
/// message.
pub(super) const fn find_coordinator_disabled_error(is_librdkafka: bool) -> ErrorCode {
    if is_librdkafka { ErrorCode::ClusterAuthorizationFailed } else { DISABLED_ERROR }
}

/// The error message for a cluster in which transactions are disabled, for responses that have a message field.
pub(super) const DISABLED_MESSAGE: &str = "this cluster has no transactions yet: its operator turns them on with \
     `highwater cluster features upgrade transaction.version=2`";

/// Logs a rate-limited warning that a transactional producer was rejected because transactions are disabled.
pub(super) fn log_rejection(broker: &BrokerAccess, transactional_id: &str) {
    if let Some(suppressed) = broker.check_log_rate_limit(format!("transactional.id {transactional_id}")) {
        tracing::warn!(
            transactional_id,
            suppressed,
            "a transactional producer is refused: {DISABLED_MESSAGE}"
        );
    }
}

pub(super) const fn producer(id: i64, epoch: i16) -> ProducerIdAndEpoch {
    ProducerIdAndEpoch { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
}

/// Checks that the caller may write to the transactional id, and returns the context for a transactional
/// append. The check is needed here because the partition later contacts the coordinator without the caller's
/// identity. Request versions from `implicit_add_since` add the partition to the transaction implicitly
/// (KIP-890).
pub(super) fn authorize_transaction<'a>(
    call: &RequestCall<'_>,
    id: &'a str,
    implicit_add_since: i16,
) -> Result<TransactionContext<'a>, ErrorCode> {
    call.broker.coordinator(Write, &TRANSACTIONS, id)?;
    Ok(TransactionContext { id, has_implicit_add: call.responder.version() >= implicit_add_since })
}

/// Returns a non-retriable error if no coordinator can have registered the transactional id: the id is empty,
/// or transactions are disabled and their topic does not exist.
pub(super) fn check_id_may_exist(broker: &BrokerAccess, id: &str) -> Result<(), ErrorCode> {
    match () {
        () if id.is_empty() => Err(ErrorCode::InvalidRequest),
        () if broker.has_coordinator_topic(&TRANSACTIONS) || broker.can_serve_transactions() => Ok(()),
        () => Err(ErrorCode::InvalidProducerIdMapping),
    }
}

/// Maps TRANSACTION_ABORTABLE to INVALID_TXN_STATE for a client that does not support the former.
pub(super) fn downgrade_abortable(error: ErrorCode, supports_abortable: bool) -> ErrorCode {
    if error == ErrorCode::TransactionAbortable && !supports_abortable {
        ErrorCode::InvalidTxnState
    } else {
        error
    }
}

/// Returns the error code of a coordinator's reply. Maps PRODUCER_FENCED to INVALID_PRODUCER_EPOCH for a client
/// that does not support the former.
fn error_code_for<T>(reply: Result<T, ErrorCode>, supports_fenced: bool) -> ErrorCode {
    match reply {
        Ok(_) => ErrorCode::None,
        Err(ErrorCode::ProducerFenced) if !supports_fenced => ErrorCode::InvalidProducerEpoch,
        Err(error) => error,
    }
}

/// Authorizes `operation` on the transactional id and sends `request` to the id's coordinator on this broker.
/// Calls `on_reply` with the reply or the rejection.
pub(super) fn send_to_coordinator<Q: CoordinatorRequest>(
    broker: &BrokerAccess,
    operation: Operation,
    id: &str,
    request: Q,
    on_reply: impl FnOnce(Q::Reply) + Send + 'static,
) {
    match broker
        .coordinator(operation, &TRANSACTIONS, id)
        .and_then(|coordinator| check_id_may_exist(broker, id).and(coordinator.local_partition()))
    {
        Ok(partition) => partition.request_coordinator(request, on_reply),
        Err(code) => on_reply(request.into_error_reply(code)),
    }
}

/// Sends an InitProducerId or EndTxn operation, built by `make_request`, to the transaction coordinator, and
/// calls `on_reply` with the producer's resulting id and epoch. If the coordinator needs a new producer id,
/// allocates one and repeats the request with it.
fn request_next_epoch<Q: CoordinatorRequest<Reply = Result<ProducerIdAndEpoch, ErrorCode>>>(
    broker: &BrokerAccess,
    id: &str,
    make_request: impl Fn(String, Option<ProducerId>) -> Q + Send + 'static,
    on_reply: impl FnOnce(Q::Reply) + Send + 'static,
) {
    let retry_state = (broker.clone(), id.to_owned());
    send_to_coordinator(broker, Write, id, make_request(id.to_owned(), None), move |reply| {
        if reply != Err(NEEDS_PRODUCER_ID) {
            return on_reply(reply);
        }
        let (broker, id) = retry_state;
        match broker
            .coordinator(Write, &TRANSACTIONS, &id)
            .ok()
            .and_then(|coordinator| coordinator.allocate_producer_id())
        {
            None => on_reply(Err(ErrorCode::CoordinatorLoadInProgress)),
            unused_id => {
                send_to_coordinator(&broker, Write, &id, make_request(id.clone(), unused_id), on_reply);
            }
        }
    });
}

/// Serves InitProducerId for a transactional id: responds with the producer id and new epoch that the
/// transaction coordinator assigns.
pub(super) fn init(call: RequestCall<'_>, id: &str, request: &InitProducerIdRequest) {
    let params = InitProducerParams {
        previous_producer: Some(producer(request.producer_id, request.producer_epoch))
            .filter(|previous| *previous != NO_PRODUCER),
        timeout_ms: request.transaction_timeout_ms,
        client: format!("{}@{}", call.caller.client_id_or_empty(), call.conn.info.peer.ip()),
    };
    let responder = call.responder;
    let reply = move |reply: Result<ProducerIdAndEpoch, ErrorCode>| {
        let error_code = error_code_for(reply, responder.version() >= INIT_FENCED_SINCE);
        let ProducerIdAndEpoch { id, epoch } = reply.unwrap_or(NO_PRODUCER);
        responder.send(&InitProducerIdResponse {
            error_code,
            producer_id: id.0,
            producer_epoch: epoch.0,
            ..Default::default()
        });
    };
    if !id.is_empty() && !call.broker.can_serve_transactions() {
        log_rejection(call.broker, id);
        return reply(Err(DISABLED_ERROR));
    }
    request_next_epoch(call.broker, id, move |id, unused_id| Init(id, params.clone(), unused_id), reply);
}

/// Serves EndTxn, which commits or aborts a transaction. The broker responds when the decision is committed to
/// the transaction log; the markers may be written later.
pub(super) fn end(call: RequestCall<'_>, request: &EndTxnRequest) {
    let responder = call.responder;
    let params = EndTxnParams {
        producer: producer(request.producer_id, request.producer_epoch),
        marker: if request.committed { TransactionMarker::Commit } else { TransactionMarker::Abort },
        should_bump_epoch: responder.version() >= NEXT_EPOCH_SINCE,
    };
    let respond = move |respond: Result<ProducerIdAndEpoch, ErrorCode>| {
        let error_code = error_code_for(respond, responder.version() >= FENCED_SINCE);
        let ProducerIdAndEpoch { id, epoch } = respond.unwrap_or(NO_PRODUCER);
        responder.send(&EndTxnResponse {
            error_code,
            producer_id: id.0,
            producer_epoch: epoch.0,
            ..Default::default()
        });
    };
    request_next_epoch(
        call.broker,
        &request.transactional_id,
        move |id, unused_id| End(id, params, unused_id),
        respond,
    );
}
