//! The handler for DeleteRecords (21), which advances log start offsets (KIP-107).
//!
//! The response is sent once every in-sync replica has advanced its log start offset and the new offsets would
//! survive a crash. If a partition's replicas take longer than the request's timeout, the partition gets
//! REQUEST_TIMED_OUT even though its records are deleted.

use super::{RequestCall, Responder};
use crate::api::authorization::BrokerAccess;
use crate::api::authorization::Operation::Delete;
use crate::partition::PartitionWaiter;
use crate::requests::response_collector::{PartialResponse, ResponseCollector};
use highwater_core::ids::Offset;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopicResult,
};
use highwater_protocol::topics::TopicRef;

/// Handles DeleteRecords: advances the log start offset of each requested partition. Responds once the in-sync
/// replicas have followed or the request has timed out, and the new offsets are persisted. Internal topics are
/// rejected.
pub(super) fn handle(call: RequestCall<'_>, request: DeleteRecordsRequest) {
    let collector = ResponseCollector::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for (t, topic) in request.topics.iter().enumerate() {
        let is_internal = call.metadata().image().topic(&topic.name).is_some_and(|topic| topic.is_internal());
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for (p, requested) in topic.partitions.iter().enumerate() {
            let lookup = call.partition(Delete, TopicRef::Name(&topic.name), requested.partition_index);
            let immediate_result = match lookup {
                Err(code) => Some(Err(code)),
                // Clients may not delete records from the broker's internal topics.
                Ok(_) if is_internal => Some(Err(ErrorCode::InvalidTopicException)),
                Ok(partition) => partition.delete_records(Offset(requested.offset), || {
                    collector.expect_one();
                    let collector = collector.clone();
                    PartitionWaiter::DeleteRecords(Box::new(move |result| {
                        collector.complete(((t, p), result));
                    }))
                }),
            };
            partitions.push(partition_result(
                requested.partition_index,
                immediate_result.unwrap_or(Err(ErrorCode::RequestTimedOut)),
            ));
        }
        topics.push(DeleteRecordsTopicResult { name: topic.name.clone(), partitions });
    }
    let deadline = call.deadline(request.timeout_ms);
    let response = PendingDeleteRecords { broker: call.broker.clone(), responder: call.responder, topics };
    collector.start_until(response, deadline, call.broker.timers());
}

fn partition_result(partition_index: i32, result: Result<Offset, ErrorCode>) -> DeleteRecordsPartitionResult {
    let (low_watermark, error_code) = match result {
        Ok(offset) => (offset.0, ErrorCode::None),
        Err(code) => (-1, code),
    };
    DeleteRecordsPartitionResult { partition_index, low_watermark, error_code }
}

/// The incomplete response to a DeleteRecords request, while some partitions wait for their replicas.
struct PendingDeleteRecords {
    broker: BrokerAccess,
    responder: Responder,
    topics: Vec<DeleteRecordsTopicResult>,
}

impl PartialResponse for PendingDeleteRecords {
    /// The indexes of a topic and a partition within the request, and that partition's new low watermark or
    /// error.
    type Contribution = ((usize, usize), Result<Offset, ErrorCode>);

    fn add(&mut self, ((t, p), result): Self::Contribution) {
        let slot = &mut self.topics[t].partitions[p];
        *slot = partition_result(slot.partition_index, result);
    }

    /// Persists the new log start offsets on a thread that may block, and then sends the response. If the write
    /// fails, each successful partition gets `KafkaStorageError` instead.
    fn finish(self) {
        let Self { broker, responder, topics } = self;
        let recovery_points = broker.data_dir().recovery_points().clone();
        broker.jobs().submit(move || {
            let mut response = DeleteRecordsResponse { topics, ..Default::default() };
            if let Err(error) = recovery_points.write() {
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
