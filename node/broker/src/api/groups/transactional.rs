//! The handler for TxnOffsetCommit (28), which commits offsets that take effect once their transaction commits.
//! The handler converts the request to an OffsetCommit for the group coordinator.

use super::offsets::{resolve_commit_topics, with_rejected};
use super::{OFFSETS, RequestCall};
use crate::api::authorization::Operation::Read;
use crate::api::transactions;
use highwater_core::coordinator::CoordinatorRequest;
use highwater_core::coordinator::group::requests::TxnOffsetCommit;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponse,
    OffsetCommitResponsePartition, TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition,
    TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};

/// The first TxnOffsetCommit version whose producers understand TRANSACTION_ABORTABLE.
const ABORTABLE_SINCE: i16 = 4;
/// The first TxnOffsetCommit version that implicitly performs AddOffsetsToTxn (KIP-890).
const IMPLICIT_ADD_OFFSETS_SINCE: i16 = 5;
/// The first TxnOffsetCommit version that identifies topics by id instead of by name (KIP-1319).
const TOPIC_IDS_SINCE: i16 = 6;

/// Handles TxnOffsetCommit: authorizes the transactional id, the group and the topics, and has the group's
/// coordinator commit the offsets as part of the producer's transaction. They take effect when the transaction
/// commits.
pub(in crate::api) fn txn_offset_commit(call: RequestCall<'_>, mut request: TxnOffsetCommitRequest) {
    let (version, id) = (call.responder.version(), std::mem::take(&mut request.transactional_id));
    let transaction = transactions::authorize_transaction(&call, &id, IMPLICIT_ADD_OFFSETS_SINCE);
    let producer = transactions::producer(request.producer_id, request.producer_epoch);
    let mut commit = to_offset_commit(request);
    let group_id = commit.group_id.clone();
    let (transaction, coordinator) = match transaction
        .and_then(|transaction| Ok((transaction, call.coordinator(Read, &OFFSETS, &group_id)?)))
    {
        Ok(allowed) => allowed,
        Err(code) => {
            return call.responder.send(&to_txn_response(
                TxnOffsetCommit(producer, version, commit).into_error_reply(code),
                version,
            ));
        }
    };
    let rejected = resolve_commit_topics(call.broker, &mut commit, version >= TOPIC_IDS_SINCE);
    let partition = match commit.group_id.is_empty() || commit.topics.is_empty() {
        true => Err(ErrorCode::InvalidGroupId),
        false => {
            transactions::check_id_may_exist(call.broker, &id).and_then(|()| coordinator.local_partition())
        }
    };
    let (commit, responder) = (TxnOffsetCommit(producer, version, commit), call.responder);
    let respond =
        move |response| responder.send(&to_txn_response(with_rejected(response, rejected), version));
    match partition {
        Ok(partition) => partition.commit_offsets_in_transaction(transaction, commit, respond),
        Err(code) => respond(commit.into_error_reply(code)),
    }
}

fn to_offset_commit(request: TxnOffsetCommitRequest) -> OffsetCommitRequest {
    let partition = |partition: TxnOffsetCommitRequestPartition| OffsetCommitRequestPartition {
        partition_index: partition.partition_index,
        committed_offset: partition.committed_offset,
        committed_leader_epoch: partition.committed_leader_epoch,
        committed_metadata: partition.committed_metadata,
    };
    let topics = request.topics.into_iter().map(|topic| OffsetCommitRequestTopic {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: topic.partitions.into_iter().map(partition).collect(),
    });
    OffsetCommitRequest {
        group_id: request.group_id,
        generation_id_or_member_epoch: request.generation_id,
        member_id: request.member_id,
        group_instance_id: request.group_instance_id,
        topics: topics.collect(),
        ..Default::default()
    }
}

fn to_txn_response(response: OffsetCommitResponse, version: i16) -> TxnOffsetCommitResponse {
    let partition = |partition: OffsetCommitResponsePartition| TxnOffsetCommitResponsePartition {
        partition_index: partition.partition_index,
        error_code: transactions::downgrade_abortable(partition.error_code, version >= ABORTABLE_SINCE),
    };
    let topics = response.topics.into_iter().map(|topic| TxnOffsetCommitResponseTopic {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: topic.partitions.into_iter().map(partition).collect(),
    });
    TxnOffsetCommitResponse { topics: topics.collect(), ..Default::default() }
}
