//! Handles the requests of transactional clients on a simulated node, in place of the real node's request
//! handlers.

use super::cell::{Cell, Cells, Waiter, coordinate};
use super::store::whole;
use crate::direct::env::Env;
use crate::direct::message::{Caller, Response};
use crate::shared::transactions::{Ask, COPIERS, NamedPartition, PAYMENTS, Read, TIMEOUT_MS, Told, What};
use highwater_core::cell::{InTransaction, Origin};
use highwater_core::coordinator::Question;
use highwater_core::coordinator::group::may_tell_offsets;
use highwater_core::coordinator::group::questions::{StableOffsetFetch, TxnOffsetCommit};
use highwater_core::coordinator::internal_topics::{OFFSETS, TRANSACTIONS};
use highwater_core::coordinator::transaction::questions::{
    Add, Addition, AdditionKind, Applicant, End, Init, TransactionResult,
};
use highwater_core::fetch::ReadLimit;
use highwater_core::ids::{Offset, PartitionIndex, ProducerId, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::replica::{Acks, FetchFrom, Isolation};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetFetchRequestGroup,
    OffsetFetchRequestTopics, OffsetFetchResponseGroup,
};

fn find(image: &MetadataImage, (topic, index): NamedPartition) -> Option<TopicPartition> {
    Some(TopicPartition { topic_id: image.topic(topic)?.id, partition: PartitionIndex(index) })
}

/// Returns the partition whose leader must handle a transactional client's request, or `None` if its topic does
/// not exist.
pub(crate) fn partition_of(image: &MetadataImage, ask: &Ask) -> Option<TopicPartition> {
    match ask.what {
        What::Init | What::Add(_) | What::AddGroup | What::End(_) => TRANSACTIONS.partition_of(image, ask.id),
        What::Hold { .. } | What::Offset(_) => OFFSETS.partition_of(image, COPIERS),
        What::Write(lane, ..) | What::Read(lane, _) => find(image, lane),
    }
}

fn respond(env: &mut Env, caller: Caller, answer: Result<Told, ErrorCode>) {
    env.respond(caller, Response::Transactional(Box::new(answer)));
}

pub(super) fn serve(env: &mut Env, cells: &mut Cells, image: &MetadataImage, caller: Caller, ask: Ask) {
    let cell = partition_of(image, &ask).and_then(|at| cells.get_mut(&at));
    if cell.and_then(|cell| serve_at(env, cell, image, caller, ask)).is_none() {
        respond(env, caller, Err(ErrorCode::NotCoordinator));
    }
}

/// Handles a transactional client's request in the cell that is responsible for it. Returns `None`, without
/// responding, if this node cannot serve the request.
fn serve_at(
    env: &mut Env,
    cell: &mut Cell,
    image: &MetadataImage,
    caller: Caller,
    Ask { id, producer, is_old, what }: Ask,
) -> Option<()> {
    let (transaction, unused) =
        (InTransaction { id, is_implied: !is_old }, Some(ProducerId(env.fresh() as i64)));
    let add = |partitions| {
        Add(
            id.to_owned(),
            Addition { producer, partitions, metadata_offset: image.offset(), kind: AdditionKind::Announced },
        )
    };
    match what {
        What::Init => {
            let applicant = Applicant {
                was: (producer.id != ProducerId::NONE).then_some(producer),
                timeout_ms: TIMEOUT_MS,
                client: String::new(),
            };
            ask(env, cell, caller, Init(id.to_owned(), applicant, unused), |answer| {
                answer.map(Told::Producer)
            });
        }
        What::Add(lanes) => {
            let partitions = lanes.into_iter().map(|lane| Some((find(image, lane)?, lane.0.to_owned())));
            ask(env, cell, caller, add(partitions.collect::<Option<_>>()?), |answer| {
                answer.map(|_| Told::Done)
            });
        }
        What::AddGroup => {
            let partitions = vec![(OFFSETS.partition_of(image, COPIERS)?, OFFSETS.name.to_owned())];
            ask(env, cell, caller, add(partitions), |answer| answer.map(|_| Told::Done));
        }
        What::End(marker) => {
            let end = End(id.to_owned(), TransactionResult { producer, marker, ends_epoch: !is_old }, unused);
            ask(env, cell, caller, end, |answer| answer.map(Told::Producer));
        }
        What::Write(.., batch) => {
            let token = cell.wait(Waiter::Producer { caller, acks: Acks::All, records: 1 });
            cell.step(env, |core, now| core.produce_in(now, transaction, token, batch, Acks::All));
        }
        What::Hold { partition, offset, is_stranger } => cell.step(env, |core, now| {
            let commit = TxnOffsetCommit(producer, 5, commit(partition, offset, is_stranger));
            core.commit_offsets_in(now, transaction, commit, move |env, answer| {
                respond(env, caller, Told::Done.unless(answer.topics[0].partitions[0].error_code));
            });
        }),
        What::Offset(_) if !may_tell_offsets(env.here.holds_lease) => return None,
        What::Offset(partition) => ask(env, cell, caller, stable_offset(partition), offset_of),
        What::Read(_, offset) => {
            let read = read(env, cell, offset);
            respond(env, caller, read);
        }
    }
    Some(())
}

fn ask<Q: Question>(
    env: &mut Env,
    cell: &mut Cell,
    caller: Caller,
    question: Q,
    told: fn(Q::Answer) -> Result<Told, ErrorCode>,
) {
    coordinate::<Q::Coordinator>(env, Some(cell), question.into_request(), move |env, reply| {
        respond(env, caller, told(Q::answer(reply)));
    });
}

fn commit(partition_index: i32, offset: Offset, is_stranger: bool) -> OffsetCommitRequest {
    let partitions = vec![OffsetCommitRequestPartition {
        partition_index,
        committed_offset: offset.0,
        ..Default::default()
    }];
    OffsetCommitRequest {
        group_id: COPIERS.to_owned(),
        generation_id_or_member_epoch: if is_stranger { 1 } else { -1 },
        topics: vec![OffsetCommitRequestTopic {
            name: PAYMENTS.to_owned(),
            partitions,
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn stable_offset(partition: i32) -> StableOffsetFetch {
    let topic = OffsetFetchRequestTopics {
        name: PAYMENTS.to_owned(),
        partition_indexes: vec![partition],
        ..Default::default()
    };
    StableOffsetFetch(OffsetFetchRequestGroup {
        group_id: COPIERS.to_owned(),
        topics: Some(vec![topic]),
        ..Default::default()
    })
}

fn offset_of(answer: OffsetFetchResponseGroup) -> Result<Told, ErrorCode> {
    let partition = &answer.topics.first().ok_or(answer.error_code)?.partitions[0];
    Told::Offset(Offset(partition.committed_offset)).unless(partition.error_code)
}

fn read(env: &mut Env, cell: &mut Cell, offset: Offset) -> Result<Told, ErrorCode> {
    let from = FetchFrom { offset, isolation: Isolation::ReadCommitted, ..FetchFrom::default() };
    let (fetched, aborted) =
        cell.fetch_with_aborted(env, from, ReadLimit { bytes_max: 4000, at_least_one_batch: true })?;
    if matches!(fetched.origin, Origin::Later | Origin::StoreFails) {
        // These reads do not wait for the object store. After the error, the client retries the same offset.
        return Err(ErrorCode::KafkaStorageError);
    }
    Ok(Told::Read(Read {
        batches: Vec::from_iter(fetched.records.iter().map(|stored| whole(&stored.batch))).concat().into(),
        aborted: aborted.iter().map(|aborted| (aborted.first_offset, aborted.producer_id)).collect(),
        last_stable_offset: fetched.bounds.last_stable_offset,
        high_watermark: fetched.bounds.high_watermark,
    }))
}
