//! Requests that write and read records.

use super::watched::{ConnectionContext, ObservedRequest, ResponseSummary};
use crate::Request;
use crate::timeline::{Excerpt, Fact, PartitionName, RECORDS_MAX, Stored, Write};
use bytes::Bytes;
use highwater_core::batch::{complete_batches, records};
use highwater_core::sorted::SortedMap;
use highwater_protocol::{ErrorCode, Uuid, messages as wire};

const READ_UNCOMMITTED: i8 = 0;
const ACCEPT: i8 = 1;

impl ObservedRequest for wire::ProduceRequest {
    const KIND: Request = Request::Produce;

    fn has_response(&self) -> bool {
        self.acks != 0
    }

    fn has_weak_acks(&self) -> bool {
        matches!(self.acks, 0 | 1)
    }

    fn refusal(&self, error_code: ErrorCode) -> Self::Response {
        let partition = |it: &wire::PartitionProduceData| wire::PartitionProduceResponse {
            index: it.index,
            error_code,
            base_offset: -1,
            ..Default::default()
        };
        let topics = self.topic_data.iter().map(|topic| wire::TopicProduceResponse {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partition_responses: topic.partition_data.iter().map(partition).collect(),
        });
        wire::ProduceResponse { responses: topics.collect(), ..Default::default() }
    }

    fn summarize(&self, response: &Self::Response, context: &mut ConnectionContext) -> ResponseSummary {
        let mut summary = ResponseSummary::default();
        let mut batches = SortedMap::new();
        for topic in &self.topic_data {
            batches.extend(
                topic
                    .partition_data
                    .iter()
                    .map(|it| (context.partition_name(&topic.name, topic.topic_id, it.index), &it.records)),
            );
        }
        for topic in &response.responses {
            for it in &topic.partition_responses {
                let stored = match it.error_code {
                    ErrorCode::None if it.base_offset >= 0 => Stored::At(it.base_offset),
                    // A leader also returns this error if it is deposed while it waits for its followers.
                    ErrorCode::NotLeaderOrFollower
                    | ErrorCode::None
                    | ErrorCode::RequestTimedOut
                    | ErrorCode::DuplicateSequenceNumber
                    | ErrorCode::NotEnoughReplicasAfterAppend => Stored::Unknown,
                    _ => Stored::No,
                };
                let partition = context.partition_name(&topic.name, topic.topic_id, it.index);
                let batch = batches.remove(&partition).and_then(Option::as_ref);
                summary
                    .add(it.error_code, batch.and_then(|batch| write(partition, stored, self.acks, batch)));
            }
        }
        summary
    }
}

fn write(partition: PartitionName, stored: Stored, acks: i16, batch: &Bytes) -> Option<Fact> {
    let records = records(batch).ok()?;
    let header = records.batch();
    let is_idempotent = header.has_producer_id();
    Some(Fact::Wrote(Write {
        acks,
        partition,
        stored,
        is_idempotent,
        is_transactional: header.attributes.is_transactional(),
        is_first_of_producer: is_idempotent && header.base_sequence.0 == 0,
        producer_id: header.producer_id.0,
        records: records.map_while(Result::ok).take(RECORDS_MAX + 1).map(|it| Excerpt::of(&it)).collect(),
    }))
}

impl ObservedRequest for wire::FetchRequest {
    const KIND: Request = Request::Fetch;

    fn refusal(&self, error_code: ErrorCode) -> Self::Response {
        let partition = |it: &wire::FetchPartition| wire::PartitionData {
            partition_index: it.partition,
            error_code,
            high_watermark: -1,
            records: Some(Bytes::new()),
            ..Default::default()
        };
        let topics = self.topics.iter().map(|topic| wire::FetchableTopicResponse {
            topic: topic.topic.clone(),
            topic_id: topic.topic_id,
            partitions: topic.partitions.iter().map(partition).collect(),
        });
        wire::FetchResponse { responses: topics.collect(), ..Default::default() }
    }

    fn summarize(&self, response: &Self::Response, context: &mut ConnectionContext) -> ResponseSummary {
        if self.session_epoch <= 0 {
            context.positions.clear();
        }
        for topic in &self.topics {
            for it in &topic.partitions {
                context.positions.insert(
                    context.partition_name(&topic.topic, topic.topic_id, it.partition),
                    it.fetch_offset,
                );
            }
        }
        let includes_aborted = Some(self.isolation_level == READ_UNCOMMITTED);
        let mut summary = ResponseSummary::of(response.error_code, None);
        for topic in &response.responses {
            for it in &topic.partitions {
                let partition = context.partition_name(&topic.topic, topic.topic_id, it.partition_index);
                let batches = complete_batches(it.records.clone().unwrap_or_default());
                let span = batches
                    .filter(|(batch, _)| !batch.attributes.is_control())
                    .map(|(batch, _)| (batch.base_offset.0, batch.last_offset().0))
                    .reduce(|(first, _), (_, last)| (first, last));
                // A client skips the records of a batch before its position.
                let position = context.positions.get(&partition).copied().unwrap_or(0);
                let offsets =
                    span.map(|(first, last)| first.max(position)..=last).filter(|it| !it.is_empty());
                summary.add(
                    it.error_code,
                    offsets.map(|offsets| Fact::Read { partition, offsets, includes_aborted }),
                );
            }
        }
        summary
    }
}

fn acknowledged(
    partition: PartitionName,
    batches: &[wire::AcknowledgementBatch],
) -> impl Iterator<Item = Fact> {
    batches.iter().map(move |batch| {
        let verb = match batch.acknowledge_types[..] {
            [ACCEPT] => "accepts",
            [2] => "releases",
            [3] => "rejects",
            [4] => "renews the lock of",
            _ => "acknowledges",
        };
        Fact::Acknowledged {
            partition: partition.clone(),
            offsets: batch.first_offset..=batch.last_offset,
            verb,
            is_accepted: batch.acknowledge_types == [ACCEPT],
        }
    })
}

impl ObservedRequest for wire::ShareFetchRequest {
    const KIND: Request = Request::ShareFetch;

    fn member(&self) -> Option<(&str, &str)> {
        self.group_id.as_deref().zip(self.member_id.as_deref())
    }

    fn refusal(&self, error_code: ErrorCode) -> Self::Response {
        wire::ShareFetchResponse { error_code, ..Default::default() }
    }

    fn summarize(&self, response: &Self::Response, context: &mut ConnectionContext) -> ResponseSummary {
        let partition = |id: Uuid, index| context.partition_name("", id, index);
        let requested =
            self.topics.iter().flat_map(|topic| topic.partitions.iter().map(|it| (topic.topic_id, it)));
        let facts = requested.flat_map(|(id, it)| {
            acknowledged(partition(id, it.partition_index), &it.acknowledgement_batches)
        });
        let mut summary = ResponseSummary::of(response.error_code, facts);
        for topic in &response.responses {
            for it in &topic.partitions {
                let reads = it.acquired_records.iter().map(|acquired| Fact::Read {
                    partition: partition(topic.topic_id, it.partition_index),
                    offsets: acquired.first_offset..=acquired.last_offset,
                    includes_aborted: None,
                });
                summary.add(it.acknowledge_error_code, None);
                summary.add(it.error_code, reads);
            }
        }
        summary
    }
}

impl ObservedRequest for wire::ShareAcknowledgeRequest {
    const KIND: Request = Request::ShareAcknowledge;

    fn member(&self) -> Option<(&str, &str)> {
        self.group_id.as_deref().zip(self.member_id.as_deref())
    }

    fn refusal(&self, error_code: ErrorCode) -> Self::Response {
        wire::ShareAcknowledgeResponse { error_code, ..Default::default() }
    }

    fn summarize(&self, response: &Self::Response, context: &mut ConnectionContext) -> ResponseSummary {
        let requested =
            self.topics.iter().flat_map(|topic| topic.partitions.iter().map(|it| (topic.topic_id, it)));
        let facts = requested.flat_map(|(id, it)| {
            acknowledged(context.partition_name("", id, it.partition_index), &it.acknowledgement_batches)
        });
        let mut errors =
            response.responses.iter().flat_map(|topic| &topic.partitions).map(|it| it.error_code);
        ResponseSummary::of(errors.find(|code| code.is_error()).unwrap_or(response.error_code), facts)
    }
}
