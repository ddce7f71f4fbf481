//! Handles ShareAcknowledge (79), with which share group members acknowledge the records that they acquired.

use super::super::RequestCall;
use super::response::{LeaderHint, endpoints, leader_hint};
use super::{
    RENEW_SINCE, bind_session_to_connection, parse_acknowledgements, session_key, topic_partition_of,
};
use crate::api::Responder;
use crate::api::authorization::BrokerAccess;

use crate::requests::response_collector::{PartialResponse, ResponseCollector};
use highwater_core::ids::TopicPartition;
use highwater_core::share::{AcknowledgementError, HolderId};
use highwater_core::sorted::SortedMap;
use highwater_protocol::messages::{
    AcknowledgementBatch, ShareAcknowledgeRequest, ShareAcknowledgeResponse,
    ShareAcknowledgeResponseLeaderIdAndEpoch, ShareAcknowledgeResponsePartitionData,
    ShareAcknowledgeTopicResponse,
};
use highwater_protocol::{ErrorCode, Uuid};
use std::sync::Arc;

/// Serves ShareAcknowledge: submits the member's acknowledgements to the share partitions, and responds when
/// all have a result. Ends the share session if this is its final request.
pub(in crate::api) fn acknowledge(mut call: RequestCall<'_>, request: ShareAcknowledgeRequest) {
    let reject = |responder: Responder, error_code: ErrorCode, message: Option<&str>| {
        responder.send(&ShareAcknowledgeResponse {
            error_code,
            error_message: message.map(str::to_owned),
            ..Default::default()
        });
    };
    let key = match session_key(call.broker, request.group_id, request.member_id) {
        Ok(key) => key,
        Err((code, message)) => return reject(call.responder, code, Some(message)),
    };
    let shares = call.broker.shares().clone();
    let session = match shares.acknowledge(&key, request.share_session_epoch) {
        Ok(session) => session,
        Err(code) => return reject(call.responder, code, None),
    };
    bind_session_to_connection(&mut call, &key);
    call.conn.state.expedite_share_fetches();
    let may_renew = call.responder.version() >= RENEW_SINCE && request.is_renew_ack;
    let collector = ResponseCollector::new();
    for topic in request.topics {
        for partition in topic.partitions {
            collector.expect_one();
            let partition_collector = collector.clone();
            let topic_partition = topic_partition_of(topic.topic_id, partition.partition_index);
            let batches = &partition.acknowledgement_batches;
            acknowledge_partition(
                call.broker,
                &key.0,
                topic_partition,
                session.holder,
                batches,
                may_renew,
                move |result| {
                    partition_collector.complete((topic_partition, result));
                },
            );
        }
    }
    let lock_duration = shares.lock_duration(&key.0);
    if session.is_last {
        shares.end_session(&key);
    }
    collector.start(PendingShareAcknowledge {
        broker: call.broker.clone(),
        listener: call.conn.info.listener.clone(),
        responder: call.responder,
        lock_timeout_ms: i32::try_from(lock_duration.as_millis()).unwrap_or(i32::MAX),
        results: SortedMap::new(),
    });
}

/// Submits one partition's acknowledgements to its share partition on this broker, and calls `on_result` with
/// the result.
pub(super) fn acknowledge_partition(
    broker: &BrokerAccess,
    group_id: &str,
    topic_partition: TopicPartition,
    holder: HolderId,
    batches: &[AcknowledgementBatch],
    may_renew: bool,
    on_result: impl FnOnce(Result<(), ErrorCode>) + Send + 'static,
) {
    if let Err(code) = super::authorize_read(broker, topic_partition) {
        return on_result(Err(code));
    }
    let Some(acknowledgements) = parse_acknowledgements(batches, may_renew) else {
        return on_result(Err(ErrorCode::InvalidRequest));
    };
    match broker.shares().existing_cell(group_id, topic_partition) {
        Some(cell) => cell.acknowledge(holder, acknowledgements, move |result| {
            on_result(result.map_err(AcknowledgementError::code));
        }),
        None => on_result(Err(
            match broker.metadata().image().partition(topic_partition).map(|state| state.leader) {
                Some(leader) if leader == Some(broker.id()) => ErrorCode::InvalidRecordState,
                Some(_) => ErrorCode::NotLeaderOrFollower,
                None => ErrorCode::UnknownTopicOrPartition,
            },
        )),
    }
}

/// A ShareAcknowledge request that collects the results of its partitions before it responds.
struct PendingShareAcknowledge {
    broker: BrokerAccess,
    listener: Arc<str>,
    responder: Responder,
    lock_timeout_ms: i32,
    results: SortedMap<TopicPartition, Result<(), ErrorCode>>,
}

impl PartialResponse for PendingShareAcknowledge {
    type Contribution = (TopicPartition, Result<(), ErrorCode>);

    fn add(&mut self, (topic_partition, result): Self::Contribution) {
        self.results.insert(topic_partition, result);
    }

    fn finish(self) {
        let image = self.broker.metadata().image();
        let mut responses: Vec<ShareAcknowledgeTopicResponse> = Vec::new();
        let mut leaders = Vec::new();
        for (topic_partition, result) in self.results {
            let error_code = result.err().unwrap_or_default();
            let LeaderHint { id, epoch } = leader_hint(&image, topic_partition, error_code);
            leaders.extend((error_code == ErrorCode::NotLeaderOrFollower).then_some(id));
            let partition = ShareAcknowledgeResponsePartitionData {
                partition_index: topic_partition.partition.0,
                error_code,
                error_message: None,
                current_leader: ShareAcknowledgeResponseLeaderIdAndEpoch {
                    leader_id: id,
                    leader_epoch: epoch,
                },
            };
            let topic_id = Uuid(topic_partition.topic_id.0);
            match responses.last_mut().filter(|topic| topic.topic_id == topic_id) {
                Some(topic) => topic.partitions.push(partition),
                None => {
                    responses.push(ShareAcknowledgeTopicResponse { topic_id, partitions: vec![partition] });
                }
            }
        }
        self.responder.send(&ShareAcknowledgeResponse {
            acquisition_lock_timeout_ms: self.lock_timeout_ms,
            responses,
            node_endpoints: endpoints(&image, &self.listener, leaders),
            ..Default::default()
        });
    }
}
