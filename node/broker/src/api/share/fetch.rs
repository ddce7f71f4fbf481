//! Handles ShareFetch (78), with which share group members acquire records and acknowledge earlier ones.

use super::super::Call;
use super::acknowledge::acknowledge_one;
use super::pending::Pending;
use super::{RENEW_SINCE, partition_of, remember, session_of};

use highwater_core::cell::ShareWanted;
use highwater_core::ids::TopicPartition;
use highwater_core::share::AcquireLimits;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{ShareFetchRequest, ShareFetchResponse};
use std::time::Duration;

/// The value of `share_acquire_mode` that makes `max_records` a strict limit (KIP-1206).
const RECORD_LIMIT: i8 = 1;

/// Serves a ShareFetch.
pub(in crate::api) fn fetch(mut call: Call<'_>, request: ShareFetchRequest) {
    let refuse = |call: Call<'_>, error_code: ErrorCode, why: Option<&str>| {
        let error_message = why.map(str::to_owned);
        call.responder.send(&ShareFetchResponse { error_code, error_message, ..Default::default() });
    };
    let key = match session_of(call.broker, request.group_id, request.member_id) {
        Ok(key) => key,
        Err((code, why)) => return refuse(call, code, Some(why)),
    };
    let acknowledges = request.topics.iter().flat_map(|topic| &topic.partitions);
    let acknowledges =
        acknowledges.into_iter().any(|partition| !partition.acknowledgement_batches.is_empty());
    if acknowledges && request.share_session_epoch == 0 {
        let why = "The first request of a session has nothing to acknowledge.";
        return refuse(call, ErrorCode::InvalidRequest, Some(why));
    }
    let partitions_of = |topic: &highwater_protocol::messages::ShareFetchRequestFetchTopic| {
        let topic_id = topic.topic_id;
        topic.partitions.iter().map(move |p| partition_of(topic_id, p.partition_index)).collect::<Vec<_>>()
    };
    let named: Vec<TopicPartition> = request.topics.iter().flat_map(partitions_of).collect();
    let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| {
        topic.partitions.iter().map(|index| partition_of(topic.topic_id, *index)).collect::<Vec<_>>()
    });
    let forgotten: Vec<TopicPartition> = forgotten.collect();
    let shares = call.broker.shares().clone();
    let sessions_max = usize::try_from(call.broker.broker_config().share.sessions_max).unwrap_or(0);
    let connection = call.conn.info.id.0;
    let epoch = request.share_session_epoch;
    let turn = match shares.fetch((key.clone(), connection), epoch, &named, &forgotten, sessions_max) {
        Ok(turn) => turn,
        Err(code) => return refuse(call, code, None),
    };
    remember(&mut call, &key);
    // A request that renews acquisition locks fetches no records (KIP-1222).
    let is_renewal = call.responder.version() >= RENEW_SINCE && request.is_renew_ack;
    let reads = !turn.is_last && !is_renewal;
    let positive = |n: i32| usize::try_from(n).unwrap_or(0);
    let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    let wanted = ShareWanted {
        holder: turn.holder,
        partitions: if reads { turn.partitions } else { Vec::new() },
        limits: AcquireLimits {
            records_max: positive(request.max_records).max(1),
            is_strict: request.share_acquire_mode == RECORD_LIMIT,
        },
        bytes_min: positive(request.min_bytes).max(1),
        bytes_max: positive(request.max_bytes).min(call.broker.fetch_bytes_max()).max(1),
        deadline: call.received_at + if reads { wait } else { Duration::ZERO },
    };
    let pending = Pending::new(&call, key.0.clone(), wanted);
    let broker = call.broker;
    for topic in &request.topics {
        for partition in topic.partitions.iter().filter(|p| !p.acknowledgement_batches.is_empty()) {
            let at = partition_of(topic.topic_id, partition.partition_index);
            let then = pending.expect_acknowledgement(at);
            acknowledge_one(
                broker,
                &key.0,
                at,
                turn.holder,
                &partition.acknowledgement_batches,
                is_renewal,
                then,
            );
        }
    }
    if turn.is_last {
        shares.end_session(&key);
    }
    if !pending.start(call.responder) {
        call.conn.state.remember_share_fetch(pending);
    }
}
