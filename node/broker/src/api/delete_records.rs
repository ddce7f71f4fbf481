//! The handler for DeleteRecords (21), which advances log start offsets (KIP-107).
//!
//! The response is sent once every in-sync replica has advanced its log start offset and the new offsets would
//! survive a crash. If a partition's replicas take longer than the request's timeout, the partition gets
//! REQUEST_TIMED_OUT even though its records are deleted.

use super::{Call, Responder};
use crate::api::authorization::Access;
use crate::api::authorization::Operation::Delete;
use crate::partition::Waiter;
use crate::requests::gathering::{Answer, Gathering};
use highwater_core::ids::Offset;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopicResult,
};
use highwater_protocol::topics::TopicRef;

/// Handles DeleteRecords.
pub(super) fn handle(call: Call<'_>, request: DeleteRecordsRequest) {
    let pending = Gathering::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for (t, topic) in request.topics.iter().enumerate() {
        let is_internal = call.metadata().image().topic(&topic.name).is_some_and(|topic| topic.is_internal());
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for (p, asked) in topic.partitions.iter().enumerate() {
            let found = call.partition(Delete, TopicRef::Name(&topic.name), asked.partition_index);
            let done = match found {
                Err(code) => Some(Err(code)),
                // Clients may not delete records from the broker's internal topics.
                Ok(_) if is_internal => Some(Err(ErrorCode::InvalidTopicException)),
                Ok(partition) => partition.delete_records(Offset(asked.offset), || {
                    pending.expect_one();
                    let pending = pending.clone();
                    Waiter::Deleted(Box::new(move |result| pending.complete(((t, p), result))))
                }),
            };
            partitions.push(answer(asked.partition_index, done.unwrap_or(Err(ErrorCode::RequestTimedOut))));
        }
        topics.push(DeleteRecordsTopicResult { name: topic.name.clone(), partitions });
    }
    let deadline = call.deadline(request.timeout_ms);
    let answer = Pending { broker: call.broker.clone(), responder: call.responder, topics };
    pending.start_until(answer, deadline, call.broker.timers());
}

fn answer(partition_index: i32, result: Result<Offset, ErrorCode>) -> DeleteRecordsPartitionResult {
    let (low_watermark, error_code) = match result {
        Ok(low) => (low.0, ErrorCode::None),
        Err(code) => (-1, code),
    };
    DeleteRecordsPartitionResult { partition_index, low_watermark, error_code }
}

/// The incomplete response to a DeleteRecords request, while some partitions wait for their replicas.
struct Pending {
    broker: Access,
    responder: Responder,
    topics: Vec<DeleteRecordsTopicResult>,
}

impl Answer for Pending {
    /// The indexes of a topic and a partition within the request, and that partition's new low watermark or
    /// error.
    type Contribution = ((usize, usize), Result<Offset, ErrorCode>);

    fn add(&mut self, ((t, p), result): Self::Contribution) {
        let slot = &mut self.topics[t].partitions[p];
        *slot = answer(slot.partition_index, result);
    }

    /// Persists the new log start offsets on a thread that may block, and then sends the response.
    fn finish(self) {
        let Self { broker, responder, topics } = self;
        let points = broker.data_dir().recovery_points().clone();
        broker.jobs().submit(move || {
            let mut response = DeleteRecordsResponse { topics, ..Default::default() };
            if let Err(error) = points.write() {
                tracing::error!(%error, "failed to persist the new log start offsets");
                for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                    if partition.error_code == ErrorCode::None {
                        partition.error_code = ErrorCode::KafkaStorageError;
                    }
                }
            }
            responder.send(&response);
        });
    }
}
