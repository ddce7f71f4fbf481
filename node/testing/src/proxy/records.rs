//! Requests that write and read records.

use super::watched::{Context, ResponseSummary, Watched};
use crate::Request;
use crate::timeline::{Excerpt, Fact, Place, RECORDS_MAX, Stored, Write};
use bytes::Bytes;
use highwater_core::batch::{complete_batches, records};
use highwater_core::sorted::SortedMap;
use highwater_protocol::{ErrorCode, Uuid, messages as wire};

const READ_UNCOMMITTED: i8 = 0;
const ACCEPT: i8 = 1;

impl Watched for wire::ProduceRequest {
    const KIND: Request = Request::Produce;

    fn is_answered(&self) -> bool {
        self.acks != 0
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

    fn outcome(&self, answer: &Self::Response, context: &mut Context) -> ResponseSummary {
        let (mut outcome, mut batches) = (ResponseSummary::default(), SortedMap::new());
        for topic in &self.topic_data {
            batches.extend(
                topic
                    .partition_data
                    .iter()
                    .map(|it| (context.place(&topic.name, topic.topic_id, it.index), &it.records)),
            );
        }
        for topic in &answer.responses {
            for it in &topic.partition_responses {
                let stored = match it.error_code {
                    ErrorCode::None if it.base_offset >= 0 => Stored::At(it.base_offset),
                    // A leader that is deposed while it waits for its followers answers so, too.
                    ErrorCode::NotLeaderOrFollower
                    | ErrorCode::None
                    | ErrorCode::RequestTimedOut
                    | ErrorCode::DuplicateSequenceNumber
                    | ErrorCode::NotEnoughReplicasAfterAppend => Stored::Perhaps,
                    _ => Stored::No,
                };
                let place = context.place(&topic.name, topic.topic_id, it.index);
                let batch = batches.remove(&place).and_then(Option::as_ref);
                outcome.add(
                    it.error_code,
                    batch.and_then(|batch| write(place, stored, batch, self.is_answered())),
                );
            }
        }
        outcome
    }
}

fn write(place: Place, stored: Stored, batch: &Bytes, awaits_answer: bool) -> Option<Fact> {
    let records = records(batch).ok()?;
    let header = records.batch();
    let is_idempotent = header.has_producer_id();
    Some(Fact::Wrote(Write {
        place,
        stored,
        is_idempotent,
        is_transactional: header.attributes.is_transactional(),
        is_first_of_producer: is_idempotent && header.base_sequence.0 == 0,
        producer_id: header.producer_id.0,
        producer_epoch: header.producer_epoch.0,
        awaits_answer,
        records: records.map_while(Result::ok).take(RECORDS_MAX + 1).map(|it| Excerpt::of(&it)).collect(),
    }))
}

impl Watched for wire::FetchRequest {
    const KIND: Request = Request::Fetch;

    fn refusal(&self, error_code: ErrorCode) -> Self::Response {
        if self.session_epoch > 0 {
            // The client names all its partitions in the next fetch.
            return wire::FetchResponse {
                error_code: ErrorCode::FetchSessionIdNotFound,
                ..Default::default()
            };
        }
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

    fn outcome(&self, answer: &Self::Response, context: &mut Context) -> ResponseSummary {
        if self.session_epoch <= 0 {
            context.positions.clear();
        }
        for topic in &self.topics {
            for it in &topic.partitions {
                context
                    .positions
                    .insert(context.place(&topic.topic, topic.topic_id, it.partition), it.fetch_offset);
            }
        }
        let takes_aborted = Some(self.isolation_level == READ_UNCOMMITTED);
        let mut outcome = ResponseSummary::of(answer.error_code, None);
        for topic in &answer.responses {
            for it in &topic.partitions {
                let place = context.place(&topic.topic, topic.topic_id, it.partition_index);
                let batches = complete_batches(it.records.clone().unwrap_or_default());
                let span = batches
                    .filter(|(batch, _)| !batch.attributes.is_control())
                    .map(|(batch, _)| (batch.base_offset.0, batch.last_offset().0))
                    .reduce(|(first, _), (_, last)| (first, last));
                // A client skips the records of a batch before its position.
                let position = context.positions.get(&place).copied().unwrap_or(0);
                let offsets =
                    span.map(|(first, last)| first.max(position)..=last).filter(|it| !it.is_empty());
                outcome
                    .add(it.error_code, offsets.map(|offsets| Fact::Read { place, offsets, takes_aborted }));
            }
        }
        outcome
    }
}

fn acknowledged(place: Place, batches: &[wire::AcknowledgementBatch]) -> impl Iterator<Item = Fact> {
    batches.iter().map(move |batch| {
        let verb = match batch.acknowledge_types[..] {
            [ACCEPT] => "accepts",
            [2] => "releases",
            [3] => "rejects",
            [4] => "renews the lock of",
            _ => "acknowledges",
        };
        Fact::Acknowledged {
            place: place.clone(),
            offsets: batch.first_offset..=batch.last_offset,
            verb,
            is_accepted: batch.acknowledge_types == [ACCEPT],
        }
    })
}

impl Watched for wire::ShareFetchRequest {
    const KIND: Request = Request::ShareFetch;

    fn member(&self) -> Option<(&str, &str)> {
        self.group_id.as_deref().zip(self.member_id.as_deref())
    }

    fn refusal(&self, error_code: ErrorCode) -> Self::Response {
        wire::ShareFetchResponse { error_code, ..Default::default() }
    }

    fn outcome(&self, answer: &Self::Response, context: &mut Context) -> ResponseSummary {
        let place = |id: Uuid, partition| context.place("", id, partition);
        let asked =
            self.topics.iter().flat_map(|topic| topic.partitions.iter().map(|it| (topic.topic_id, it)));
        let facts = asked
            .flat_map(|(id, it)| acknowledged(place(id, it.partition_index), &it.acknowledgement_batches));
        let mut outcome = ResponseSummary::of(answer.error_code, facts);
        for topic in &answer.responses {
            for it in &topic.partitions {
                let reads = it.acquired_records.iter().map(|got| Fact::Read {
                    place: place(topic.topic_id, it.partition_index),
                    offsets: got.first_offset..=got.last_offset,
                    takes_aborted: None,
                });
                outcome.add(it.acknowledge_error_code, None);
                outcome.add(it.error_code, reads);
            }
        }
        outcome
    }
}

impl Watched for wire::ShareAcknowledgeRequest {
    const KIND: Request = Request::ShareAcknowledge;

    fn member(&self) -> Option<(&str, &str)> {
        self.group_id.as_deref().zip(self.member_id.as_deref())
    }

    fn refusal(&self, error_code: ErrorCode) -> Self::Response {
        wire::ShareAcknowledgeResponse { error_code, ..Default::default() }
    }

    fn outcome(&self, answer: &Self::Response, context: &mut Context) -> ResponseSummary {
        let asked =
            self.topics.iter().flat_map(|topic| topic.partitions.iter().map(|it| (topic.topic_id, it)));
        let facts = asked.flat_map(|(id, it)| {
            acknowledged(context.place("", id, it.partition_index), &it.acknowledgement_batches)
        });
        let mut errors = answer.responses.iter().flat_map(|topic| &topic.partitions).map(|it| it.error_code);
        ResponseSummary::of(errors.find(|code| code.is_error()).unwrap_or(answer.error_code), facts)
    }
}
