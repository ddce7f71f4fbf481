//! Handles the requests of transactional clients on a simulated node, in place of the real node's request
//! handlers.

use super::cell::{PartitionCells, SimPartitionCell, SimPartitionWaiter, coordinate};
use super::sim_log::batch_bytes;
use super::tiering::ColdReader;
use crate::direct::env::SimEnv;
use crate::direct::message::{ClientRequestId, SimResponse};
use crate::shared::transactions::{
    COPIER_GROUP, CommittedFetch, NamedPartition, PAYMENTS, TIMEOUT_MS, TransactionOperation,
    TransactionRequest, TransactionResponse,
};
use highwater_core::cell::{RecordSource, TransactionContext};
use highwater_core::coordinator::CoordinatorRequest;
use highwater_core::coordinator::group::can_serve_offsets;
use highwater_core::coordinator::group::requests::{StableOffsetFetch, TxnOffsetCommit};
use highwater_core::coordinator::internal_topics::{OFFSETS, TRANSACTIONS};
use highwater_core::coordinator::transaction::requests::{
    Add, AdditionKind, End, EndTxnParams, Init, InitProducerParams, PartitionAddition,
};
use highwater_core::fetch::ReadLimit;
use highwater_core::ids::{Offset, PartitionIndex, ProducerId, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::replica::{Acks, ConsumerFetchParams, Isolation};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetFetchRequestGroup,
    OffsetFetchRequestTopics, OffsetFetchResponseGroup,
};

fn resolve_partition(image: &MetadataImage, (topic, index): NamedPartition) -> Option<TopicPartition> {
    Some(TopicPartition { topic_id: image.topic(topic)?.id, partition: PartitionIndex(index) })
}

/// Returns the partition whose leader must handle a transactional client's request, or `None` if its topic does
/// not exist.
pub(crate) fn partition_of(image: &MetadataImage, request: &TransactionRequest) -> Option<TopicPartition> {
    match request.operation {
        TransactionOperation::InitProducerId
        | TransactionOperation::AddPartitions(_)
        | TransactionOperation::AddOffsets
        | TransactionOperation::EndTransaction(_) => TRANSACTIONS.partition_for_key(image, request.id),
        TransactionOperation::CommitOffset { .. } | TransactionOperation::FetchOffset(_) => {
            OFFSETS.partition_for_key(image, COPIER_GROUP)
        }
        TransactionOperation::Produce(name, ..) | TransactionOperation::Fetch(name, _) => {
            resolve_partition(image, name)
        }
    }
}

fn respond(env: &mut SimEnv, caller: ClientRequestId, result: Result<TransactionResponse, ErrorCode>) {
    env.respond(caller, SimResponse::Transactional(Box::new(result)));
}

pub(super) fn serve(
    env: &mut SimEnv,
    cells: &mut PartitionCells,
    image: &MetadataImage,
    caller: ClientRequestId,
    request: TransactionRequest,
) {
    let cell = partition_of(image, &request).and_then(|id| cells.get_mut(&id));
    if cell.and_then(|cell| serve_in_cell(env, cell, image, caller, request)).is_none() {
        respond(env, caller, Err(ErrorCode::NotCoordinator));
    }
}

/// Carries out a transactional client's request on `cell`, the local replica of the partition or coordinator
/// that is responsible for it. Returns `None`, without responding, if a named topic does not exist. Also
/// returns `None` for an offset fetch if the broker holds no lease, that is, no recent heartbeat guarantees
/// that it is still unfenced.
fn serve_in_cell(
    env: &mut SimEnv,
    cell: &mut SimPartitionCell,
    image: &MetadataImage,
    caller: ClientRequestId,
    TransactionRequest { id, producer, is_legacy, operation }: TransactionRequest,
) -> Option<()> {
    let (transaction, fresh_producer_id) =
        (TransactionContext { id, has_implicit_add: !is_legacy }, Some(ProducerId(env.next_id() as i64)));
    let add = |partitions| {
        Add(
            id.to_owned(),
            PartitionAddition {
                producer,
                partitions,
                metadata_offset: image.offset(),
                kind: AdditionKind::AddByProducer,
            },
        )
    };
    match operation {
        TransactionOperation::InitProducerId => {
            let params = InitProducerParams {
                previous_producer: (producer.id != ProducerId::NONE).then_some(producer),
                timeout_ms: TIMEOUT_MS,
                client: String::new(),
            };
            call_coordinator(env, cell, caller, Init(id.to_owned(), params, fresh_producer_id), |result| {
                result.map(TransactionResponse::Producer)
            });
        }
        TransactionOperation::AddPartitions(names) => {
            let partitions =
                names.into_iter().map(|name| Some((resolve_partition(image, name)?, name.0.to_owned())));
            call_coordinator(env, cell, caller, add(partitions.collect::<Option<_>>()?), |result| {
                result.map(|_| TransactionResponse::Done)
            });
        }
        TransactionOperation::AddOffsets => {
            let partitions = vec![(OFFSETS.partition_for_key(image, COPIER_GROUP)?, OFFSETS.name.to_owned())];
            call_coordinator(env, cell, caller, add(partitions), |result| {
                result.map(|_| TransactionResponse::Done)
            });
        }
        TransactionOperation::EndTransaction(marker) => {
            let end = End(
                id.to_owned(),
                EndTxnParams { producer, marker, should_bump_epoch: !is_legacy },
                fresh_producer_id,
            );
            call_coordinator(env, cell, caller, end, |result| result.map(TransactionResponse::Producer));
        }
        TransactionOperation::Produce(.., batch) => {
            let token = cell.add_waiter(SimPartitionWaiter::Producer { caller, acks: Acks::All, records: 1 });
            cell.step(env, |core, now| {
                core.produce_in_transaction(now, transaction, token, batch, Acks::All);
            });
        }
        TransactionOperation::CommitOffset { partition, offset, is_unknown_member } => {
            cell.step(env, |core, now| {
                let commit =
                    TxnOffsetCommit(producer, 5, offset_commit_request(partition, offset, is_unknown_member));
                core.commit_offsets_in_transaction(now, transaction, commit, move |env, result| {
                    respond(
                        env,
                        caller,
                        TransactionResponse::Done.unless_error(result.topics[0].partitions[0].error_code),
                    );
                });
            });
        }
        TransactionOperation::FetchOffset(_) if !can_serve_offsets(env.current_node.holds_lease) => {
            return None;
        }
        TransactionOperation::FetchOffset(partition) => {
            call_coordinator(env, cell, caller, stable_offset_fetch(partition), to_offset_response);
        }
        TransactionOperation::Fetch(_, offset) => {
            let read = read_committed(env, cell, ColdReader::Client(caller.0), offset);
            respond(env, caller, read);
        }
    }
    Some(())
}

fn call_coordinator<Q: CoordinatorRequest>(
    env: &mut SimEnv,
    cell: &mut SimPartitionCell,
    caller: ClientRequestId,
    request: Q,
    to_response: fn(Q::Reply) -> Result<TransactionResponse, ErrorCode>,
) {
    coordinate::<Q::Coordinator>(env, Some(cell), request.into_request(), move |env, reply| {
        respond(env, caller, to_response(Q::from_reply(reply)));
    });
}

fn offset_commit_request(
    partition_index: i32,
    offset: Offset,
    is_unknown_member: bool,
) -> OffsetCommitRequest {
    let partitions = vec![OffsetCommitRequestPartition {
        partition_index,
        committed_offset: offset.0,
        ..Default::default()
    }];
    OffsetCommitRequest {
        group_id: COPIER_GROUP.to_owned(),
        generation_id_or_member_epoch: if is_unknown_member { 1 } else { -1 },
        topics: vec![OffsetCommitRequestTopic {
            name: PAYMENTS.to_owned(),
            partitions,
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn stable_offset_fetch(partition: i32) -> StableOffsetFetch {
    let topic = OffsetFetchRequestTopics {
        name: PAYMENTS.to_owned(),
        partition_indexes: vec![partition],
        ..Default::default()
    };
    StableOffsetFetch(OffsetFetchRequestGroup {
        group_id: COPIER_GROUP.to_owned(),
        topics: Some(vec![topic]),
        ..Default::default()
    })
}

fn to_offset_response(result: OffsetFetchResponseGroup) -> Result<TransactionResponse, ErrorCode> {
    let partition = &result.topics.first().ok_or(result.error_code)?.partitions[0];
    TransactionResponse::Offset(Offset(partition.committed_offset)).unless_error(partition.error_code)
}

fn read_committed(
    env: &mut SimEnv,
    cell: &mut SimPartitionCell,
    reader: ColdReader,
    offset: Offset,
) -> Result<TransactionResponse, ErrorCode> {
    let from =
        ConsumerFetchParams { offset, isolation: Isolation::ReadCommitted, ..ConsumerFetchParams::default() };
    let (fetched, aborted) =
        cell.fetch_with_aborted(env, reader, from, ReadLimit { bytes_max: 4000, at_least_one_batch: true })?;
    if matches!(fetched.source, RecordSource::StorePending | RecordSource::StoreFailed) {
        // These reads do not wait for the object store. After the error, the client retries the same offset.
        return Err(ErrorCode::KafkaStorageError);
    }
    Ok(TransactionResponse::Fetched(CommittedFetch {
        batches: Vec::from_iter(fetched.records.iter().map(|stored| batch_bytes(&stored.batch)))
            .concat()
            .into(),
        aborted: aborted.iter().map(|aborted| (aborted.first_offset, aborted.producer_id)).collect(),
        last_stable_offset: fetched.bounds.last_stable_offset,
        high_watermark: fetched.bounds.high_watermark,
    }))
}
