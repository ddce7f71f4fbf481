//! Requests about committed offsets and transactions.

use super::watched::{ConnectionContext, ObservedRequest, ResponseSummary};
use crate::Request;
use crate::timeline::{Fact, Identity};
use highwater_protocol::{ErrorCode, messages as wire};

/// The two kinds of commit differ in their types only.
macro_rules! commit {
    ($kind:ident, $request:ident, $topic:ident, $partition:ident, $sender:expr) => {
        impl ObservedRequest for wire::$request {
            const KIND: Request = Request::$kind;

            fn member(&self) -> Option<(&str, &str)> {
                Some((&self.group_id, &self.member_id))
            }

            fn refusal(&self, error_code: ErrorCode) -> Self::Response {
                let refused = |partition_index| wire::$partition { partition_index, error_code };
                let topics = self.topics.iter().map(|topic| wire::$topic {
                    name: topic.name.clone(),
                    topic_id: topic.topic_id,
                    partitions: topic.partitions.iter().map(|it| refused(it.partition_index)).collect(),
                });
                Self::Response { topics: topics.collect(), throttle_time_ms: 0 }
            }

            fn summarize(
                &self,
                response: &Self::Response,
                context: &mut ConnectionContext,
            ) -> ResponseSummary {
                let mut summary = ResponseSummary::default();
                let mut offsets = highwater_core::sorted::SortedMap::new();
                for topic in &self.topics {
                    for it in &topic.partitions {
                        let partition =
                            context.partition_name(&topic.name, topic.topic_id, it.partition_index);
                        offsets.insert(partition, it.committed_offset);
                    }
                }
                let sender: fn(&Self) -> Option<Identity> = $sender;
                let sender = sender(self);
                for topic in &response.topics {
                    for it in &topic.partitions {
                        let partition =
                            context.partition_name(&topic.name, topic.topic_id, it.partition_index);
                        let next = offsets.remove(&partition);
                        let is_stored = !it.error_code.is_error();
                        let sender = sender.clone();
                        let fact = next.map(|next| Fact::Committed { partition, next, is_stored, sender });
                        summary.add(it.error_code, fact);
                    }
                }
                summary
            }
        }
    };
}

commit!(
    OffsetCommit,
    OffsetCommitRequest,
    OffsetCommitResponseTopic,
    OffsetCommitResponsePartition,
    |commit| Identity::member(&commit.member_id)
);
commit!(
    TxnOffsetCommit,
    TxnOffsetCommitRequest,
    TxnOffsetCommitResponseTopic,
    TxnOffsetCommitResponsePartition,
    |commit| Some(Identity::Producer(commit.producer_id))
);

impl ObservedRequest for wire::OffsetFetchRequest {
    const KIND: Request = Request::OffsetFetch;

    fn member(&self) -> Option<(&str, &str)> {
        Some((self.groups.first().map_or(&self.group_id, |group| &group.group_id), ""))
    }

    fn refusal(&self, error_code: ErrorCode) -> Self::Response {
        // Version 1 has no error but those of partitions.
        let partition = |index: &i32| wire::OffsetFetchResponsePartition {
            partition_index: *index,
            committed_offset: -1,
            error_code,
            ..Default::default()
        };
        let topics = self.topics.iter().flatten().map(|topic| wire::OffsetFetchResponseTopic {
            name: topic.name.clone(),
            partitions: topic.partition_indexes.iter().map(partition).collect(),
        });
        let groups = self.groups.iter().map(|it| wire::OffsetFetchResponseGroup {
            group_id: it.group_id.clone(),
            topics: Vec::new(),
            error_code,
        });
        wire::OffsetFetchResponse {
            throttle_time_ms: 0,
            topics: topics.collect(),
            error_code,
            groups: groups.collect(),
        }
    }

    fn summarize(&self, response: &Self::Response, _: &mut ConnectionContext) -> ResponseSummary {
        ResponseSummary::of(
            response.groups.first().map_or(response.error_code, |group| group.error_code),
            None,
        )
    }
}

impl ObservedRequest for wire::InitProducerIdRequest {
    const KIND: Request = Request::InitProducerId;

    fn refusal(&self, error_code: ErrorCode) -> Self::Response {
        wire::InitProducerIdResponse { error_code, ..Default::default() }
    }

    fn summarize(&self, response: &Self::Response, _: &mut ConnectionContext) -> ResponseSummary {
        ResponseSummary::of(
            response.error_code,
            [Fact::ProducerInitialized {
                producer_id: response.producer_id,
                is_stored: !response.error_code.is_error(),
            }],
        )
    }
}

impl ObservedRequest for wire::EndTxnRequest {
    const KIND: Request = Request::EndTxn;

    fn refusal(&self, error_code: ErrorCode) -> Self::Response {
        wire::EndTxnResponse { error_code, ..Default::default() }
    }

    fn summarize(&self, response: &Self::Response, _: &mut ConnectionContext) -> ResponseSummary {
        ResponseSummary::of(
            response.error_code,
            [Fact::TransactionEnded {
                producer_id: self.producer_id,
                is_commit: self.committed,
                is_stored: !response.error_code.is_error(),
            }],
        )
    }
}
