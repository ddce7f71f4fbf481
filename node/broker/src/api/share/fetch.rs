//! Handles ShareFetch (78), with which share group members acquire records and acknowledge earlier ones.

use super::super::RequestCall;
use super::acknowledge::acknowledge_partition;
use super::pending::PendingShareFetch;
use super::{RENEW_SINCE, bind_session_to_connection, session_key, topic_partition_of};

use highwater_core::cell::ShareFetchParams;
use highwater_core::config::ShareOffsetReset::{Earliest, Latest};
use highwater_core::ids::TopicPartition;
use highwater_core::share::AcquireLimits;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{ShareFetchRequest, ShareFetchResponse};
use std::time::Duration;

/// The value of `share_acquire_mode` that makes `max_records` a strict limit (KIP-1206).
const RECORD_LIMIT: i8 = 1;

/// Serves ShareFetch: updates the member's share session, submits the acknowledgements in the request, and
/// acquires records, waiting up to `max_wait_ms` for them. A session's final request and a request that renews
/// locks acquire nothing.
pub(in crate::api) fn fetch(mut call: RequestCall<'_>, request: ShareFetchRequest) {
    let reject = |call: RequestCall<'_>, error_code: ErrorCode, message: Option<&str>| {
        let error_message = message.map(str::to_owned);
        call.responder.send(&ShareFetchResponse { error_code, error_message, ..Default::default() });
    };
    let key = match session_key(call.broker, request.group_id, request.member_id) {
        Ok(key) => key,
        Err((code, message)) => return reject(call, code, Some(message)),
    };
    let has_acknowledgements = request.topics.iter().flat_map(|topic| &topic.partitions);
    let has_acknowledgements =
        has_acknowledgements.into_iter().any(|partition| !partition.acknowledgement_batches.is_empty());
    if has_acknowledgements && request.share_session_epoch == 0 {
        let message = "The first request of a session has nothing to acknowledge.";
        return reject(call, ErrorCode::InvalidRequest, Some(message));
    }
    let partitions_of = |topic: &highwater_protocol::messages::ShareFetchRequestFetchTopic| {
        let topic_id = topic.topic_id;
        topic
            .partitions
            .iter()
            .map(move |p| topic_partition_of(topic_id, p.partition_index))
            .collect::<Vec<_>>()
    };
    let requested: Vec<TopicPartition> = request.topics.iter().flat_map(partitions_of).collect();
    let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| {
        topic.partitions.iter().map(|index| topic_partition_of(topic.topic_id, *index)).collect::<Vec<_>>()
    });
    let forgotten: Vec<TopicPartition> = forgotten.collect();
    let shares = call.broker.shares().clone();
    let sessions_max = usize::try_from(call.broker.broker_config().share.sessions_max).unwrap_or(0);
    let connection = call.conn.info.id.0;
    let epoch = request.share_session_epoch;
    let session = match shares.fetch((key.clone(), connection), epoch, &requested, &forgotten, sessions_max) {
        Ok(session) => session,
        Err(code) => return reject(call, code, None),
    };
    bind_session_to_connection(&mut call, &key);
    // A request that renews acquisition locks fetches no records (KIP-1222).
    let is_renewal = call.responder.version() >= RENEW_SINCE && request.is_renew_ack;
    let should_read = !session.is_last && !is_renewal;
    let positive = |n: i32| usize::try_from(n).unwrap_or(0);
    let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    let params = ShareFetchParams {
        holder: session.holder,
        partitions: if should_read { session.partitions } else { Vec::new() },
        limits: AcquireLimits {
            records_max: positive(request.max_records).max(1),
            is_strict: request.share_acquire_mode == RECORD_LIMIT,
        },
        bytes_min: positive(request.min_bytes).max(1),
        bytes_max: positive(request.max_bytes)
            .min(call.caller.fetch_bytes_max(call.broker.fetch_bytes_max()))
            .max(1),
        deadline: call.received_at + if should_read { wait } else { Duration::ZERO },
    };
    let default_reset = if request.prefers_earliest { Earliest } else { Latest };
    let pending = PendingShareFetch::new(&call, key.0.clone(), default_reset, params);
    let broker = call.broker;
    for topic in &request.topics {
        for partition in topic.partitions.iter().filter(|p| !p.acknowledgement_batches.is_empty()) {
            let topic_partition = topic_partition_of(topic.topic_id, partition.partition_index);
            let on_result = pending.expect_acknowledgement(topic_partition);
            acknowledge_partition(
                broker,
                &key.0,
                topic_partition,
                session.holder,
                &partition.acknowledgement_batches,
                is_renewal,
                on_result,
            );
        }
    }
    if session.is_last {
        shares.end_session(&key);
    }
    if !pending.start(call.responder) {
        call.conn.state.track_share_fetch(pending);
    }
}
