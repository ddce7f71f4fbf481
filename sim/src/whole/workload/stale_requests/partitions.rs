//! Stale requests to a partition's leader.

use super::auditor::{AuditResult, Auditor, OK, expect};
use crate::whole::client::{RequestTarget, TopicInfo};
use crate::whole::workload::reading::{EARLIEST, LATEST};
use crate::whole::workload::writing::produce_request;
use highwater_core::batch::{BatchBuilder, Codec};
use highwater_core::ids::{ProducerEpoch, ProducerId, Sequence};
use highwater_protocol::ErrorCode::{InvalidFetchSessionEpoch, InvalidProducerEpoch, OffsetOutOfRange};
use highwater_protocol::messages as wire;

/// Returns a builder for a batch of the idempotent producer `id`.
pub(super) fn idempotent_batch(id: i64, epoch: i16, sequence: i32) -> BatchBuilder {
    BatchBuilder::new(Codec::None).idempotent(ProducerId(id), ProducerEpoch(epoch), Sequence(sequence))
}

/// Builds a request with one record whose value is unique to `label`, and records the value as sent.
pub(super) fn produce(
    auditor: &Auditor,
    topic: &TopicInfo,
    builder: BatchBuilder,
    label: &str,
) -> wire::ProduceRequest {
    auditor.client.world.history().record_send(topic, label);
    produce_request(topic, 0, builder, label.as_bytes())
}

/// An idempotent producer gives up on a batch and bumps its epoch. The batch then arrives.
pub(super) async fn check_stale_producer_epoch(auditor: &mut Auditor) -> AuditResult {
    let topic = auditor.topic_with_records(0).await?;
    let init = wire::InitProducerIdRequest { transactional_id: None, ..Default::default() };
    let id = auditor.send("a producer id", RequestTarget::Any, &init, OK).await?.producer_id;
    for (what, epoch, sequence, expected) in [
        ("the first batch", 0, 0, OK),
        ("a batch of the next epoch", 1, 0, OK),
        ("a late batch of the old epoch", 0, 1, InvalidProducerEpoch),
        ("a late retry of the first batch", 0, 0, InvalidProducerEpoch),
    ] {
        let request = produce(auditor, &topic, idempotent_batch(id, epoch, sequence), what);
        auditor.send(what, RequestTarget::Leader(topic.key(0)), &request, expected).await?;
    }
    auditor.expect_offset(&topic, LATEST, 2).await
}

/// An operator deletes records up to an offset that was valid for an earlier topic of the same name.
pub(super) async fn check_deletion_beyond_the_end(auditor: &mut Auditor) -> AuditResult {
    let topic = auditor.topic_with_records(1).await?;
    for (offset, expected, log_start) in
        [(2, OffsetOutOfRange, 0), (-2, OffsetOutOfRange, 0), (1, OK, 1), (0, OK, 1)]
    {
        let partitions = vec![wire::DeleteRecordsPartition { partition_index: 0, offset }];
        let topics = vec![wire::DeleteRecordsTopic { name: topic.name.clone(), partitions }];
        let request = wire::DeleteRecordsRequest { topics, timeout_ms: 2000 };
        let what = format!("a deletion before offset {offset} in a log that ends at 1");
        auditor.send(&what, RequestTarget::Leader(topic.key(0)), &request, expected).await?;
        auditor.expect_offset(&topic, EARLIEST, log_start).await?;
    }
    Ok(())
}

/// A consumer loses a fetch response, and repeats the request with the same session epoch.
pub(super) async fn check_repeated_fetch(auditor: &mut Auditor) -> AuditResult {
    let topic = auditor.topic_with_records(0).await?;
    let leader = RequestTarget::Leader(topic.key(0));
    let partitions = vec![wire::FetchPartition { partition_max_bytes: 4096, ..Default::default() }];
    let topics = vec![wire::FetchTopic { topic: topic.name.clone(), topic_id: topic.id, partitions }];
    let full = wire::FetchRequest { session_epoch: 0, topics, ..Default::default() };
    let session_id = auditor.send("a full fetch", leader, &full, OK).await?.session_id;
    if session_id == 0 {
        return Ok(()); // the broker has no free slot for a session
    }
    let incremental = |session_epoch| wire::FetchRequest { session_id, session_epoch, ..Default::default() };
    auditor.send("an incremental fetch", leader, &incremental(1), OK).await?;
    auditor.write(&topic).await?;
    let forgotten =
        wire::ForgottenTopic { topic: topic.name.clone(), topic_id: topic.id, partitions: vec![0] };
    let repeated = wire::FetchRequest { forgotten_topics_data: vec![forgotten], ..incremental(1) };
    auditor.send("a fetch with a used epoch", leader, &repeated, InvalidFetchSessionEpoch).await?;
    let response = auditor.send("the next fetch", leader, &incremental(2), OK).await?;
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let high_watermarks = Vec::from_iter(partitions.map(|partition| partition.high_watermark));
    expect("the high watermarks in the session", high_watermarks, vec![1])
}
