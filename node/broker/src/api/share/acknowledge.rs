//! Handles ShareAcknowledge (79), with which share group members acknowledge the records that they acquired.

use super::super::Call;
use super::response::{Leader, endpoints, leader_of};
use super::{RENEW_SINCE, acknowledgements, partition_of, remember, session_of};
use crate::api::Responder;
use crate::api::authorization::Access;

use crate::requests::gathering::{Answer, Gathering};
use highwater_core::ids::TopicPartition;
use highwater_core::share::{AcknowledgementError, Holder};
use highwater_core::sorted::SortedMap;
use highwater_protocol::messages::{
    AcknowledgementBatch, ShareAcknowledgeRequest, ShareAcknowledgeResponse,
    ShareAcknowledgeResponseLeaderIdAndEpoch, ShareAcknowledgeResponsePartitionData,
    ShareAcknowledgeTopicResponse,
};
use highwater_protocol::{ErrorCode, Uuid};
use std::sync::Arc;

/// Serves a ShareAcknowledge.
pub(in crate::api) fn acknowledge(mut call: Call<'_>, request: ShareAcknowledgeRequest) {
    let refuse = |responder: Responder, error_code: ErrorCode, why: Option<&str>| {
        responder.send(&ShareAcknowledgeResponse {
            error_code,
            error_message: why.map(str::to_owned),
            ..Default::default()
        });
    };
    let key = match session_of(call.broker, request.group_id, request.member_id) {
        Ok(key) => key,
        Err((code, why)) => return refuse(call.responder, code, Some(why)),
    };
    let shares = call.broker.shares().clone();
    let turn = match shares.acknowledge(&key, request.share_session_epoch) {
        Ok(turn) => turn,
        Err(code) => return refuse(call.responder, code, None),
    };
    remember(&mut call, &key);
    call.conn.state.hurry_share_fetches();
    let may_renew = call.responder.version() >= RENEW_SINCE && request.is_renew_ack;
    let gathering = Gathering::new();
    for topic in request.topics {
        for partition in topic.partitions {
            gathering.expect_one();
            let part = gathering.clone();
            let at = partition_of(topic.topic_id, partition.partition_index);
            let batches = &partition.acknowledgement_batches;
            acknowledge_one(call.broker, &key.0, at, turn.holder, batches, may_renew, move |result| {
                part.complete((at, result));
            });
        }
    }
    let lock_duration = shares.lock_duration(&key.0);
    if turn.is_last {
        shares.end_session(&key);
    }
    gathering.start(Acknowledged {
        broker: call.broker.clone(),
        listener: call.conn.info.listener.clone(),
        responder: call.responder,
        lock_timeout_ms: i32::try_from(lock_duration.as_millis()).unwrap_or(i32::MAX),
        results: SortedMap::new(),
    });
}

/// Submits one partition's acknowledgements to its share partition on this broker, and calls `on_result` with
/// the result.
pub(super) fn acknowledge_one(
    broker: &Access,
    group_id: &str,
    at: TopicPartition,
    holder: Holder,
    batches: &[AcknowledgementBatch],
    may_renew: bool,
    then: impl FnOnce(Result<(), ErrorCode>) + Send + 'static,
) {
    if let Err(code) = super::may_read(broker, at) {
        return then(Err(code));
    }
    let Some(acknowledgements) = acknowledgements(batches, may_renew) else {
        return then(Err(ErrorCode::InvalidRequest));
    };
    match broker.shares().known_cell(group_id, at) {
        Some(cell) => cell.acknowledge(holder, acknowledgements, move |result| {
            then(result.map_err(AcknowledgementError::code));
        }),
        None => then(Err(match broker.metadata().image().partition(at).map(|state| state.leader) {
            Some(leader) if leader == Some(broker.id()) => ErrorCode::InvalidRecordState,
            Some(_) => ErrorCode::NotLeaderOrFollower,
            None => ErrorCode::UnknownTopicOrPartition,
        })),
    }
}

/// A ShareAcknowledge request that collects the results of its partitions before it responds.
struct Acknowledged {
    broker: Access,
    listener: Arc<str>,
    responder: Responder,
    lock_timeout_ms: i32,
    results: SortedMap<TopicPartition, Result<(), ErrorCode>>,
}

impl Answer for Acknowledged {
    type Contribution = (TopicPartition, Result<(), ErrorCode>);

    fn add(&mut self, (at, result): Self::Contribution) {
        self.results.insert(at, result);
    }

    fn finish(self) {
        let image = self.broker.metadata().image();
        let mut responses: Vec<ShareAcknowledgeTopicResponse> = Vec::new();
        let mut leaders = Vec::new();
        for (at, result) in self.results {
            let error_code = result.err().unwrap_or_default();
            let Leader { id, epoch } = leader_of(&image, at, error_code);
            leaders.extend((error_code == ErrorCode::NotLeaderOrFollower).then_some(id));
            let partition = ShareAcknowledgeResponsePartitionData {
                partition_index: at.partition.0,
                error_code,
                error_message: None,
                current_leader: ShareAcknowledgeResponseLeaderIdAndEpoch {
                    leader_id: id,
                    leader_epoch: epoch,
                },
            };
            let topic_id = Uuid(at.topic_id.0);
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
